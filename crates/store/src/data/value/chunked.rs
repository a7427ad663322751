//! A long string that commands change in place: a tree of chunks, which snapshots share.
//!
//! Its digest is not that of the same bytes in one piece. So this form is part of the state: only commands of
//! level 4 give it to a string, and a snapshot says which strings have it.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::OnceLock;

use triomphe::Arc;
use twox_hash::XxHash3_64;

use super::Bytes;
use crate::data::tree::{Item, Tree};
use crate::kv::MAX_GROWN_STRING_BYTES;

/// The bytes of each chunk but the last. With its header a chunk is a page. Digests depend on this number.
pub(crate) const CHUNK: usize = 4080;

/// Clones share the chunks.
#[derive(Clone, Debug, Default)]
pub(crate) struct Chunked(Arc<Content>);

#[derive(Clone, Debug, Default)]
struct Content {
    chunks: Tree<Chunk>,
    /// A sum with a term for each chunk.
    digest: u64,
    /// All bytes in one piece, if a reader has needed that since the last change.
    joined: OnceLock<Bytes>,
}

#[derive(Clone, Debug, PartialEq)]
struct Chunk(Bytes);

impl Item for Chunk {
    type Key = ();

    fn key(&self) -> &() {
        &()
    }

    fn bytes(&self) -> u64 {
        self.0.len() as u64
    }
}

impl PartialEq for Chunked {
    fn eq(&self, other: &Chunked) -> bool {
        self.digest() == other.digest() && self.0.chunks == other.0.chunks
    }
}

fn term(position: usize, chunk: &Bytes) -> u64 {
    XxHash3_64::oneshot(
        [position as u64, chunk.checksum()]
            .map(u64::to_le_bytes)
            .as_flattened(),
    )
}

impl Content {
    /// Replaces the chunk at a position, or adds the next one.
    fn set(&mut self, position: usize, chunk: Bytes) {
        let place = self.chunks.place(position);
        self.digest = self.digest.wrapping_add(term(position, &chunk));
        if position == self.chunks.len() {
            return self.chunks.insert(&place, Chunk(chunk));
        }
        let old = (self.chunks).update(&place, |old| std::mem::replace(&mut old.0, chunk));
        self.digest = self.digest.wrapping_sub(term(position, &old));
    }
}

impl From<&[u8]> for Chunked {
    fn from(bytes: &[u8]) -> Chunked {
        let mut content = Content::default();
        (bytes.chunks(CHUNK).enumerate())
            .for_each(|(position, chunk)| content.set(position, chunk.into()));
        Chunked(Arc::new(content))
    }
}

impl Chunked {
    pub(crate) fn len(&self) -> usize {
        usize::try_from(self.0.chunks.bytes()).expect("it is in memory")
    }

    /// The number of its chunks.
    pub(crate) fn count(&self) -> usize {
        self.0.chunks.len()
    }

    /// Adds a chunk behind whole ones. False: it can't be the next.
    pub(crate) fn push(&mut self, chunk: &[u8]) -> bool {
        let fits = self.len().is_multiple_of(CHUNK)
            && (1..=CHUNK).contains(&chunk.len())
            && self.len() + chunk.len() <= MAX_GROWN_STRING_BYTES;
        if fits {
            let content = Arc::make_mut(&mut self.0);
            content.joined.take();
            content.set(content.chunks.len(), chunk.into());
        }
        fits
    }

    pub(crate) fn digest(&self) -> u64 {
        self.0.digest
    }

    /// Its bytes in one piece. They stay in memory until the next change, so prefer [`Text`].
    pub(crate) fn joined(&self) -> &Bytes {
        self.0
            .joined
            .get_or_init(|| (*Text::Chunked(self).bytes()).into())
    }

    /// Overwrites bytes from an offset on. A shorter string is filled with zeros up to there.
    pub(crate) fn write(&mut self, offset: usize, bytes: &[u8]) {
        let (old, end) = (self.len(), offset + bytes.len());
        if bytes.is_empty() && end <= old {
            return;
        }
        if self.0.joined.get().is_some() {
            let (chunks, digest, joined) = (self.0.chunks.clone(), self.0.digest, OnceLock::new());
            self.0 = Arc::new(Content {
                chunks,
                digest,
                joined,
            });
        }
        let (content, mut zeros) = (Arc::make_mut(&mut self.0), None);
        for position in offset.min(old) / CHUNK..end.div_ceil(CHUNK) {
            let start = position * CHUNK;
            if start >= old && start + CHUNK <= offset {
                let zeros = zeros.get_or_insert_with(|| Bytes::from(&[0; CHUNK][..]));
                content.set(position, zeros.clone());
                continue;
            }
            let mut chunk = [0; CHUNK];
            let known = content
                .chunks
                .get(position)
                .map_or(&[][..], |known| &known.0);
            chunk[..known.len()].copy_from_slice(known);
            let written = offset.max(start)..end.min(start + CHUNK);
            if !written.is_empty() {
                let part = &bytes[written.start - offset..written.end - offset];
                chunk[written.start - start..written.end - start].copy_from_slice(part);
            }
            content.set(position, chunk[..CHUNK.min(old.max(end) - start)].into());
        }
    }
}

/// A string in either form.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Text<'a> {
    Whole(&'a [u8]),
    Chunked(&'a Chunked),
}

impl Default for Text<'_> {
    fn default() -> Self {
        Text::Whole(&[])
    }
}

impl<'a> Text<'a> {
    #[inline]
    pub(crate) fn len(self) -> usize {
        match self {
            Text::Whole(bytes) => bytes.len(),
            Text::Chunked(chunked) => chunked.len(),
        }
    }

    /// The byte at an offset; 0 behind the end.
    pub(crate) fn byte(self, offset: usize) -> u8 {
        let byte = match self {
            Text::Whole(bytes) => bytes.get(offset),
            Text::Chunked(chunked) => {
                (chunked.0.chunks.get(offset / CHUNK)).and_then(|it| it.0.get(offset % CHUNK))
            }
        };
        byte.copied().unwrap_or(0)
    }

    /// The bytes in a range within it, chunk by chunk.
    pub(crate) fn chunks(self, range: Range<usize>) -> impl Iterator<Item = &'a [u8]> {
        let (whole, chunks) = match self {
            _ if range.is_empty() => (None, None),
            Text::Whole(bytes) => (Some(&bytes[range.clone()]), None),
            Text::Chunked(Chunked(content)) => (
                None,
                Some(
                    content
                        .chunks
                        .range(&content.chunks.place(range.start / CHUNK)),
                ),
            ),
        };
        let starts = (range.start / CHUNK * CHUNK..range.end).step_by(CHUNK);
        let cut = move |(chunk, start): (&'a Chunk, usize)| {
            &chunk.0[range.start.saturating_sub(start)..chunk.0.len().min(range.end - start)]
        };
        whole
            .into_iter()
            .chain(chunks.into_iter().flatten().zip(starts).map(cut))
    }

    /// The same in one piece.
    #[inline]
    pub(crate) fn range(self, range: Range<usize>) -> Cow<'a, [u8]> {
        match self {
            Text::Whole(bytes) => bytes[range].into(),
            Text::Chunked(_) => self.chunks(range).collect::<Vec<_>>().concat().into(),
        }
    }

    /// All of it in one piece.
    #[inline]
    pub(crate) fn bytes(self) -> Cow<'a, [u8]> {
        self.range(0..self.len())
    }
}

#[cfg(test)]
mod tests {
    use electrode_vr::SplitMix64;

    use super::*;

    #[test]
    fn writes_anywhere_give_the_bytes_and_the_digest_of_a_string_that_was_made_at_once() {
        let mut random = SplitMix64(1);
        let mut near = |most: usize| {
            let border = random.next() as usize % most / CHUNK * CHUNK;
            match random.next() % 4 {
                0 => random.next() as usize % most,
                step => (border + step as usize).saturating_sub(2),
            }
        };
        for _ in 0..20 {
            let (mut chunked, mut model) = (Chunked::default(), Vec::new());
            for round in 0..30_u8 {
                let (before, known) = (chunked.clone(), model.clone());
                let (offset, bytes) = (
                    near(model.len() + 3 * CHUNK),
                    vec![round + 1; near(3 * CHUNK)],
                );
                chunked.write(offset, &bytes);
                model.resize(model.len().max(offset + bytes.len()), 0);
                model[offset..][..bytes.len()].copy_from_slice(&bytes);
                assert!(chunked == Chunked::from(&model[..]) && **chunked.joined() == model);
                assert!(
                    **before.joined() == known
                        && (known == model) == (before.digest() == chunked.digest())
                );
                let (text, start) = (Text::Chunked(&chunked), near(model.len() + 1));
                let end = start + near(model.len() + 1 - start);
                assert!(*text.range(start..end) == model[start..end]);
                assert_eq!(text.byte(end), model.get(end).copied().unwrap_or(0));
            }
        }
    }
}
