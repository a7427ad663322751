//! A queue of bytes between two threads, without a bound. What exceeds some memory waits in a file.

use std::fs::File;
use std::io::{self, BufRead, Read};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

enum Chunk {
    Memory(Vec<u8>),
    /// An offset and a length.
    File(u64, usize),
}

struct Shared {
    file: File,
    /// The bytes that wait in memory, and those that wait in the file.
    in_memory: AtomicUsize,
    in_file: AtomicUsize,
}

pub(super) struct SpoolWriter {
    shared: Arc<Shared>,
    chunks: Sender<Chunk>,
    memory: usize,
    /// The length of the file.
    end: u64,
}

/// Its bytes end when the writer is dropped.
pub(super) struct SpoolReader {
    shared: Arc<Shared>,
    chunks: Receiver<Chunk>,
    bytes: Vec<u8>,
    at: usize,
}

/// A spool that keeps so many bytes in memory.
pub(super) fn spool(memory: usize) -> io::Result<(SpoolWriter, SpoolReader)> {
    let shared = Arc::new(Shared {
        file: tempfile::tempfile()?,
        in_memory: 0.into(),
        in_file: 0.into(),
    });
    let (sender, receiver) = channel();
    let writer = SpoolWriter {
        shared: Arc::clone(&shared),
        chunks: sender,
        memory,
        end: 0,
    };
    let reader = SpoolReader {
        shared,
        chunks: receiver,
        bytes: Vec::new(),
        at: 0,
    };
    Ok((writer, reader))
}

impl SpoolWriter {
    pub(super) fn push(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Shared {
            file,
            in_memory,
            in_file,
        } = &*self.shared;
        if self.end > 0 && in_file.load(Ordering::SeqCst) == 0 {
            file.set_len(0)?;
            self.end = 0;
        }
        let chunk = if in_memory.load(Ordering::SeqCst) < self.memory {
            in_memory.fetch_add(bytes.len(), Ordering::SeqCst);
            Chunk::Memory(bytes.to_vec())
        } else {
            let offset = self.end;
            file.write_all_at(bytes, offset)?;
            self.end += bytes.len() as u64;
            in_file.fetch_add(bytes.len(), Ordering::SeqCst);
            Chunk::File(offset, bytes.len())
        };
        self.chunks.send(chunk).map_err(io::Error::other)
    }
}

impl SpoolReader {
    /// The bytes that haven't been read.
    pub(super) fn waiting(&self) -> usize {
        let Shared {
            in_memory, in_file, ..
        } = &*self.shared;
        self.bytes.len() - self.at
            + in_memory.load(Ordering::SeqCst)
            + in_file.load(Ordering::SeqCst)
    }

    /// Waits at most so long. True: a read doesn't block.
    pub(super) fn is_ready_within(&mut self, timeout: Duration) -> io::Result<bool> {
        if self.at < self.bytes.len() {
            return Ok(true);
        }
        self.bytes = match self.chunks.recv_timeout(timeout) {
            Ok(Chunk::Memory(bytes)) => {
                (self.shared.in_memory).fetch_sub(bytes.len(), Ordering::SeqCst);
                bytes
            }
            Ok(Chunk::File(offset, length)) => {
                let mut bytes = vec![0; length];
                self.shared.file.read_exact_at(&mut bytes, offset)?;
                self.shared.in_file.fetch_sub(length, Ordering::SeqCst);
                bytes
            }
            Err(error) => return Ok(error == RecvTimeoutError::Disconnected),
        };
        self.at = 0;
        Ok(true)
    }
}

impl BufRead for SpoolReader {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.is_ready_within(Duration::MAX)?;
        Ok(&self.bytes[self.at..])
    }

    fn consume(&mut self, count: usize) {
        self.at += count;
    }
}

impl Read for SpoolReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_keep_their_order_through_memory_and_file_and_the_file_is_emptied() {
        let (mut writer, mut reader) = spool(10).unwrap();
        let bytes: Vec<u8> = (0..=255).collect();
        for _ in 0..3 {
            bytes.chunks(7).for_each(|it| writer.push(it).unwrap());
            assert_eq!((reader.waiting(), writer.end), (256, 256 - 14));
            let mut read = [0; 256];
            reader.read_exact(&mut read).unwrap();
            assert_eq!(read[..], bytes);
            assert!(!reader.is_ready_within(Duration::ZERO).unwrap());
        }
        drop(writer);
        assert!(reader.fill_buf().unwrap().is_empty());
    }
}
