//! The bytes of a message that are encrypted: the ops of a Prepare, and the whole body of any other.

use std::ops::Range;

use zerocopy::{FromBytes, IntoBytes};

use super::TRAILER_BYTES;
use crate::header::{ENTRY_HEADER_BYTES, EntryHeader, FLAG_ENCRYPTED, HEADER_BYTES, Header, Kind};

/// The layout of one message. The next one reuses the buffers.
#[derive(Default)]
pub(super) struct Layout {
    /// Without the trailer, which follows the last.
    secret: Vec<Range<usize>>,
    /// The header without its check, and the entries' headers.
    clear: Vec<u8>,
    gathered: Vec<u8>,
}

impl Layout {
    /// Flags a cleartext message, and makes room for its trailer. Returns the trailer's place.
    pub(super) fn add_trailer(&mut self, message: &mut Vec<u8>) -> Option<Range<usize>> {
        let end = self.find_secret(message)?;
        message.splice(end..end, [0; TRAILER_BYTES]);
        self.set_lengths(message, true)?;
        self.collect_clear(message)?;
        Some(end..end + TRAILER_BYTES)
    }

    /// The trailer's place in an encrypted message.
    pub(super) fn find_trailer(&mut self, message: &[u8]) -> Option<Range<usize>> {
        let end = self.find_secret(message)?;
        let last = self.secret.last_mut()?;
        last.end = end
            .checked_sub(TRAILER_BYTES)
            .filter(|it| *it >= last.start)?;
        let trailer = last.end..end;
        self.collect_clear(message)?;
        Some(trailer)
    }

    /// Undoes [`Layout::add_trailer`], after [`Layout::find_trailer`].
    pub(super) fn remove_trailer(&mut self, message: &mut Vec<u8>) -> Option<()> {
        let end = self.secret.last()?.end;
        message.drain(end..end + TRAILER_BYTES);
        self.set_lengths(message, false)
    }

    /// Gives `change` the associated data, and the secret bytes in one piece.
    pub(super) fn change<T>(
        &mut self,
        message: &mut [u8],
        change: impl FnOnce(&[u8], &mut [u8]) -> T,
    ) -> T {
        if let [only] = &self.secret[..] {
            return change(&self.clear, &mut message[only.clone()]);
        }
        self.gathered.clear();
        for range in &self.secret {
            self.gathered.extend_from_slice(&message[range.clone()]);
        }
        let result = change(&self.clear, &mut self.gathered);
        let mut rest = &self.gathered[..];
        for range in &self.secret {
            let piece;
            (piece, rest) = rest.split_at(range.len());
            message[range.clone()].copy_from_slice(piece);
        }
        result
    }

    /// Returns the end of the last range.
    fn find_secret(&mut self, message: &[u8]) -> Option<usize> {
        self.secret.clear();
        if !is_prepare(message)? {
            self.secret.push(HEADER_BYTES..message.len());
            return Some(message.len());
        }
        let mut at = HEADER_BYTES;
        while at < message.len() {
            let (entry, rest) = EntryHeader::ref_from_prefix(&message[at..]).ok()?;
            let op = rest.get(..usize::try_from(entry.length.get()).ok()?)?;
            at += ENTRY_HEADER_BYTES;
            self.secret.push(at..at + op.len());
            at += op.len().next_multiple_of(8);
        }
        self.secret.last().map(|last| last.end)
    }

    /// The trailer counts as a part of a Prepare's last op, so the programs find the usual entries.
    fn set_lengths(&self, message: &mut [u8], has_trailer: bool) -> Option<()> {
        if is_prepare(message)? {
            let last = self.secret.last()?;
            let (_, entry) = EntryHeader::mut_from_suffix(&mut message[..last.start]).ok()?;
            let length = last.len() + usize::from(has_trailer) * TRAILER_BYTES;
            entry.length = u32::try_from(length).ok()?.into();
        }
        let (header, body) = Header::mut_from_prefix(message).ok()?;
        header.length = u32::try_from(body.len()).ok()?.into();
        header.flags &= !FLAG_ENCRYPTED;
        header.flags |= u8::from(has_trailer) * FLAG_ENCRYPTED;
        Some(())
    }

    fn collect_clear(&mut self, message: &[u8]) -> Option<()> {
        let (mut header, _) = Header::read_from_prefix(message).ok()?;
        header.check = 0.into();
        self.clear.clear();
        self.clear.extend_from_slice(header.as_bytes());
        if is_prepare(message)? {
            for op in &self.secret {
                (self.clear).extend_from_slice(&message[op.start - ENTRY_HEADER_BYTES..op.start]);
            }
        }
        Some(())
    }
}

fn is_prepare(message: &[u8]) -> Option<bool> {
    let (header, _) = Header::ref_from_prefix(message).ok()?;
    Some(header.kind == Kind::Prepare as u8)
}
