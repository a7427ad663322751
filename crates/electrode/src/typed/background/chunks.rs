//! The bytes of a large snapshot, which grow without being copied.

use electrode_vr::pieces::{Piece, RunningDigest};
use memmap2::MmapMut;
use postcard::ser_flavors::{BufferFull, Flavor};

/// The length of each chunk but the last.
const CHUNK_BYTES: usize = 4 << 20;

/// The encoder passes on its output when it has so many bytes.
const BUFFER_BYTES: usize = 64 << 10;

/// Bytes, with their length and their digest.
#[derive(Default)]
pub(super) struct Chunks {
    pub(super) digest: RunningDigest,
    /// Empty if only the digest was needed.
    chunks: Vec<MmapMut>,
}

/// Zeroed memory that its owner returns to the system. An allocator such as mimalloc would leave that to whichever thread
/// calls it next, and a gigabyte would stop the replica's thread for a tenth of a second.
fn map(length: usize) -> MmapMut {
    MmapMut::map_anon(length)
        .unwrap_or_else(|error| panic!("no memory for {length} bytes of a snapshot: {error}"))
}

impl Chunks {
    pub(super) fn add(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (index, at) = place(self.digest.length());
            if index == self.chunks.len() {
                self.chunks.push(map(CHUNK_BYTES));
            }
            let (fitting, rest) = bytes.split_at(bytes.len().min(CHUNK_BYTES - at));
            self.chunks[index][at..][..fitting.len()].copy_from_slice(fitting);
            self.digest.add(fitting);
            bytes = rest;
        }
    }

    /// The bytes from `offset` on, chunk by chunk.
    fn slices(&self, offset: u64) -> impl Iterator<Item = &[u8]> {
        let (first, start) = place(offset.min(self.digest.length()));
        let (last, end) = place(self.digest.length());
        let chunks = self.chunks.iter().enumerate().skip(first);
        chunks.map(move |(index, chunk)| {
            let start = if index == first { start } else { 0 };
            let end = if index == last { end } else { CHUNK_BYTES };
            &chunk[start..end]
        })
    }

    /// As [`crate::Pieces::piece`].
    pub(super) fn piece(&self, offset: u64, count: usize) -> Vec<u8> {
        let mut piece = Piece::new(0, count);
        for slice in self.slices(offset) {
            piece.put(slice);
            if piece.is_full() {
                break;
            }
        }
        piece.into_bytes()
    }

    /// All bytes in one place.
    pub(super) fn concat(&self) -> MmapMut {
        let mut whole = map(self.slices(0).map(<[u8]>::len).sum());
        let mut at = 0;
        for slice in self.slices(0) {
            whole[at..][..slice.len()].copy_from_slice(slice);
            at += slice.len();
        }
        whole
    }
}

/// The index of the chunk with this byte, and its offset there.
fn place(offset: u64) -> (usize, usize) {
    let chunk = CHUNK_BYTES as u64;
    ((offset / chunk) as usize, (offset % chunk) as usize)
}

impl Clone for Chunks {
    fn clone(&self) -> Chunks {
        let mut clone = Chunks::default();
        self.slices(0).for_each(|slice| clone.add(slice));
        clone
    }
}

impl Drop for Chunks {
    fn drop(&mut self) {
        if self.chunks.len() > 1 {
            super::drop_elsewhere(std::mem::take(&mut self.chunks));
        }
    }
}

/// Takes postcard's output. It fails as soon as the result isn't wanted any more.
pub(super) struct Encoder<W> {
    done: Chunks,
    buffer: Vec<u8>,
    keeps_bytes: bool,
    is_wanted: W,
}

impl<W: Fn() -> bool> Encoder<W> {
    pub(super) fn new(keeps_bytes: bool, is_wanted: W) -> Encoder<W> {
        Encoder {
            done: Chunks::default(),
            buffer: Vec::new(),
            keeps_bytes,
            is_wanted,
        }
    }

    #[cold]
    fn flush(&mut self) -> Result<(), BufferFull> {
        if self.keeps_bytes {
            self.done.add(&self.buffer);
        } else {
            self.done.digest.add(&self.buffer);
        }
        self.buffer.clear();
        (self.is_wanted)().ok_or(BufferFull)
    }

    fn flush_if_full(&mut self) -> Result<(), BufferFull> {
        if self.buffer.len() < BUFFER_BYTES {
            return Ok(());
        }
        self.flush()
    }
}

impl<W: Fn() -> bool> Flavor for Encoder<W> {
    type Output = Chunks;
    type PushError = BufferFull;
    type FinalizeError = BufferFull;

    fn try_push(&mut self, byte: u8) -> Result<(), BufferFull> {
        self.buffer.push(byte);
        self.flush_if_full()
    }

    fn try_extend(&mut self, bytes: &[u8]) -> Result<(), BufferFull> {
        self.buffer.extend_from_slice(bytes);
        self.flush_if_full()
    }

    fn finalize(mut self) -> Result<Chunks, BufferFull> {
        self.flush()?;
        Ok(self.done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Pieces;

    #[test]
    fn chunks_have_the_pieces_and_the_digest_of_a_vector() {
        for length in [
            0,
            1,
            CHUNK_BYTES - 1,
            CHUNK_BYTES,
            CHUNK_BYTES + 1,
            2 * CHUNK_BYTES,
        ] {
            let mut bytes = b"thirteen byte".repeat(length / 13 + 1);
            bytes.truncate(length);
            let mut added = Chunks::default();
            bytes
                .chunks(CHUNK_BYTES / 3 * 2)
                .for_each(|part| added.add(part));
            let chunks = added.clone();
            assert!(chunks.concat()[..] == bytes);
            assert_eq!(chunks.digest.digest(), Pieces::digest(&bytes));
            for offset in [0, CHUNK_BYTES as u64 - 2, length as u64, u64::MAX] {
                for count in [0, 2, 5, usize::MAX] {
                    assert!(chunks.piece(offset, count) == bytes.piece(offset, count));
                }
            }
        }
    }
}
