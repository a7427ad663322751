//! A long string that commands change in place: a tree of chunks, which snapshots share.
//!
//! Its digest is not that of the same bytes in one piece. So this form is part of the state: only commands of
//! level 4 give it to a string, and a snapshot says which strings have it.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::ops::Range;
use std::sync::OnceLock;

use triomphe::Arc;
use twox_hash::XxHash3_64;

use super::Bytes;
use super::short::CHUNK_OVERHEAD;
use crate::data::allocated::{Allocated, of_shared};
use crate::data::defrag::{Pass, Relocate};
use crate::data::element::Writer;
use crate::data::tree::{Raw, Row, Tree, size_class};
use crate::kv::MAX_GROWN_STRING_BYTES;

/// The bytes of each chunk but the last. With its header a chunk is a page. Digests depend on this number.
pub(crate) const CHUNK: usize = 4080;

const _: () = assert!(
    size_class(CHUNK_OVERHEAD + CHUNK) == CHUNK_OVERHEAD + CHUNK,
    "a chunk fills its size class"
);

/// Clones share the chunks.
#[derive(Clone, Debug, Default)]
pub(crate) struct Chunked(Arc<Content>);

#[derive(Clone, Debug, Default)]
struct Content {
    chunks: Tree<Chunk>,
    /// A sum with a term for each chunk.
    digest: u64,
    /// All bytes in one piece, if [`Kv::value`](crate::Kv::value) has lent them since the last change.
    joined: OnceLock<Bytes>,
}

/// A row that is all spill.
#[derive(Clone, Debug)]
struct Chunk;

impl Row for Chunk {
    type View<'a> = &'a Bytes;
    type Spill = Bytes;

    fn read(raw: Raw<'_, Bytes>) -> &Bytes {
        raw.spill.expect("every chunk is spilled")
    }

    fn write(chunk: &Bytes, _: &mut Writer) -> Option<Bytes> {
        Some(chunk.clone())
    }

    fn bytes(raw: Raw<'_, Bytes>) -> u64 {
        Chunk::read(raw).len() as u64
    }
}

impl Allocated for Chunked {
    fn allocated(&self) -> usize {
        of_shared::<Content>() + self.0.chunks.allocated()
    }
}

impl Relocate for Chunked {
    fn relocate(&mut self, pass: &mut Pass) {
        pass.within(&mut self.0, |pass, content| content.chunks.relocate(pass));
    }
}

/// Strings in one piece, for as long as one reply needs them: a trie by their digests.
#[derive(Debug, Default)]
pub(crate) struct Joined(OnceCell<Box<JoinedNode>>);

/// A string unless the bytes are others, those bytes, and the nodes below.
type JoinedNode = (Option<Chunked>, Vec<u8>, [Joined; 2]);

impl Joined {
    /// Keeps other bytes for as long.
    pub(crate) fn keep(&self, bytes: Vec<u8>) -> &[u8] {
        let mut node = self;
        while let Some(known) = node.0.get() {
            node = &known.2[0];
        }
        let new = Box::new((None, bytes, Default::default()));
        &node.0.get_or_init(|| new).1
    }

    #[inline]
    pub(crate) fn of<'a>(&'a self, text: Text<'a>) -> &'a [u8] {
        let Ok(bytes) = self.try_of(text, |_| Ok::<(), std::convert::Infallible>(()));
        bytes
    }

    /// The same, unless `admit` refuses the length of a string that isn't joined yet.
    #[inline]
    pub(crate) fn try_of<'a, E>(
        &'a self,
        text: Text<'a>,
        mut admit: impl FnMut(usize) -> Result<(), E>,
    ) -> Result<&'a [u8], E> {
        let chunked = match text {
            Text::Whole(bytes) => return Ok(bytes),
            Text::Chunked(chunked) => chunked,
        };
        let address = Arc::as_ptr(&chunked.0).addr();
        let (mut node, mut path) = (self, XxHash3_64::oneshot(&address.to_le_bytes()));
        loop {
            if node.0.get().is_none() {
                admit(text.len())?;
            }
            let join = || {
                Box::new((
                    Some(chunked.clone()),
                    text.bytes().into_owned(),
                    Default::default(),
                ))
            };
            let (known, bytes, next) = &**node.0.get_or_init(join);
            if known
                .as_ref()
                .is_some_and(|known| Arc::ptr_eq(&known.0, &chunked.0))
            {
                return Ok(bytes);
            }
            (node, path) = (&next[(path % 2) as usize], path.rotate_right(1));
        }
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
            return self.chunks.insert(&place, &chunk);
        }
        self.digest = self
            .digest
            .wrapping_sub(term(position, self.chunks.item(&place)));
        self.chunks.replace(&place, &chunk);
    }
}

impl From<&[u8]> for Chunked {
    fn from(bytes: &[u8]) -> Chunked {
        let mut content = Content::default();
        (bytes.chunks(CHUNK).enumerate())
            .for_each(|(position, chunk)| content.set(position, Bytes::chunk(chunk)));
        Chunked(Arc::new(content))
    }
}

impl Chunked {
    /// What the chunk at a position adds to the digest.
    pub(crate) fn term(position: usize, chunk: &[u8]) -> u64 {
        term(position, &Bytes::chunk(&chunk[..chunk.len().min(CHUNK)]))
    }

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
            content.set(content.chunks.len(), Bytes::chunk(chunk));
        }
        fits
    }

    pub(crate) fn digest(&self) -> u64 {
        self.0.digest
    }

    /// Its bytes in one piece. They stay in memory until the next change, so ops and reads use [`Joined`].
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
                let zeros = zeros.get_or_insert_with(|| Bytes::chunk(&[0; CHUNK]));
                content.set(position, zeros.clone());
                continue;
            }
            let mut chunk = [0; CHUNK];
            let known = content.chunks.get(position).map_or(&[][..], |known| known);
            chunk[..known.len()].copy_from_slice(known);
            let written = offset.max(start)..end.min(start + CHUNK);
            if !written.is_empty() {
                let part = &bytes[written.start - offset..written.end - offset];
                chunk[written.start - start..written.end - start].copy_from_slice(part);
            }
            let length = CHUNK.min(old.max(end) - start);
            content.set(position, Bytes::chunk(&chunk[..length]));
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

    /// Whether it has these bytes.
    pub(crate) fn is(self, other: &[u8]) -> bool {
        self.len() == other.len() && *self.bytes() == *other
    }

    /// The byte at an offset; 0 behind the end.
    pub(crate) fn byte(self, offset: usize) -> u8 {
        let byte = match self {
            Text::Whole(bytes) => bytes.get(offset),
            Text::Chunked(chunked) => {
                (chunked.0.chunks.get(offset / CHUNK)).and_then(|it| it.get(offset % CHUNK))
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
        let cut = move |(chunk, start): (&'a Bytes, usize)| {
            &chunk[range.start.saturating_sub(start)..chunk.len().min(range.end - start)]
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
