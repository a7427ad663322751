//! The bytes of a large snapshot, which grow without being copied.

use electrode_vr::pieces::{Piece, RunningDigest};
use postcard::ser_flavors::Flavor;

/// The length of each chunk but the last.
const CHUNK_BYTES: usize = 256 << 10;

/// Bytes, with their length and their digest.
#[derive(Clone, Default)]
pub(super) struct Chunks {
    pub(super) digest: RunningDigest,
    /// Empty if only the digest was needed.
    chunks: Vec<Vec<u8>>,
}

impl Chunks {
    pub(super) fn add(&mut self, mut bytes: &[u8]) {
        self.digest.add(bytes);
        while !bytes.is_empty() {
            match self
                .chunks
                .last_mut()
                .filter(|last| last.len() < CHUNK_BYTES)
            {
                Some(last) => {
                    let (fitting, rest) = bytes.split_at(bytes.len().min(CHUNK_BYTES - last.len()));
                    last.extend_from_slice(fitting);
                    bytes = rest;
                }
                None => self.chunks.push(Vec::with_capacity(CHUNK_BYTES)),
            }
        }
    }

    /// As [`crate::Pieces::piece`].
    pub(super) fn piece(&self, offset: u64, count: usize) -> Vec<u8> {
        let first = usize::try_from(offset / CHUNK_BYTES as u64).unwrap_or(usize::MAX);
        let mut piece = Piece::new(offset % CHUNK_BYTES as u64, count);
        for chunk in self.chunks.iter().skip(first) {
            piece.put(chunk);
            if piece.is_full() {
                break;
            }
        }
        piece.into_bytes()
    }

    pub(super) fn concat(&self) -> Vec<u8> {
        self.chunks.concat()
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
    fn flush(&mut self) -> postcard::Result<()> {
        if self.keeps_bytes {
            self.done.add(&self.buffer);
        } else {
            self.done.digest.add(&self.buffer);
        }
        self.buffer.clear();
        ((self.is_wanted)().then_some(())).ok_or(postcard::Error::SerializeBufferFull)
    }

    fn flush_if_full(&mut self) -> postcard::Result<()> {
        if self.buffer.len() < CHUNK_BYTES {
            return Ok(());
        }
        self.flush()
    }
}

impl<W: Fn() -> bool> Flavor for Encoder<W> {
    type Output = Chunks;

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.buffer.push(byte);
        self.flush_if_full()
    }

    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        self.buffer.extend_from_slice(bytes);
        self.flush_if_full()
    }

    fn finalize(mut self) -> postcard::Result<Chunks> {
        self.flush()?;
        Ok(self.done)
    }
}
