//! Files with the content of a checkpoint: a record that says what it is, then the content in
//! records of one length. So it is written and read in pieces, and a large state is neither in
//! memory twice nor in the way of the log.
//!
//! Such a file is written under another name, and gets its own when all of it is durable.

use std::fmt;
use std::ops::Range;
use std::sync::mpsc::Receiver;
use std::sync::{Mutex, PoisonError};

use electrode_vr::{RestoreError, Source};
use serde::Serialize;

use crate::ahead::read_ahead;
use crate::error::DiskError;
use crate::files::{Files, NamedErrors};
use crate::record::{FRONT_BYTES, Kind, decode_at, encode_bytes, encode_in, padded};

/// Bytes that are written before they are synced. More would make the log's next sync wait longer.
const SYNCED_AT_ONCE: u64 = 4 << 20;

/// A file of so many pieces is read ahead.
const MANY_PIECES: u64 = 16;

/// The threads that verify such a file. A disk is faster with several requests at a time.
const VERIFIERS: u64 = 3;

/// A record, and the place of its content from some byte on.
type Verified = Result<(Vec<u8>, Range<usize>), DiskError>;

/// A file that is being written.
#[derive(Debug)]
pub(crate) struct PieceWriter<F> {
    pub(crate) files: F,
    /// The name while it is being written.
    temporary: String,
    /// The file number that the records' checks cover.
    number: u64,
    version: u16,
    /// How long the file is.
    length: u64,
    unsynced: u64,
    buffer: Vec<u8>,
}

impl<F: Files> PieceWriter<F> {
    /// Begins the file with this record.
    pub(crate) fn begin(
        mut files: F,
        temporary: &str,
        number: u64,
        (version, kind): (u16, Kind),
        front: &impl Serialize,
    ) -> Result<PieceWriter<F>, DiskError> {
        files.try_create(temporary)?;
        let mut writer = PieceWriter {
            files,
            temporary: temporary.to_owned(),
            number,
            version,
            length: 0,
            unsynced: 0,
            buffer: Vec::new(),
        };
        encode_in((version, kind), number, 0, 0, front, &mut writer.buffer);
        writer.append()?;
        Ok(writer)
    }

    /// Writes the next piece of the content.
    pub(crate) fn put(&mut self, piece: &[u8]) -> Result<(), DiskError> {
        let (number, at) = (self.number, self.length);
        encode_bytes(
            (self.version, Kind::Piece),
            number,
            at,
            0,
            piece,
            &mut self.buffer,
        );
        self.append()?;
        if self.unsynced >= SYNCED_AT_ONCE {
            self.unsynced = 0;
            self.files.try_sync(&self.temporary)?;
        }
        Ok(())
    }

    /// The place of the next piece, for messages.
    pub(crate) fn unreadable(&self, error: &RestoreError) -> DiskError {
        let what = format!("the checkpoint can't be read any more: {error}");
        self.files.damaged(&self.temporary, self.length, &what)
    }

    fn append(&mut self) -> Result<(), DiskError> {
        self.files.try_append(&self.temporary, &self.buffer)?;
        self.length += self.buffer.len() as u64;
        self.unsynced += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    /// Makes the file durable under its own name.
    pub(crate) fn finish(&mut self, name: &str) -> Result<(), DiskError> {
        self.files.try_publish(&self.temporary, name)
    }
}

/// The content of such a file.
pub(crate) struct Content<F> {
    pub(crate) files: F,
    pub(crate) name: String,
    pub(crate) number: u64,
    /// Where the first piece begins.
    pub(crate) begin: u64,
    /// How many bytes the content has.
    pub(crate) length: u64,
    /// Bytes of the content in each record but the last.
    pub(crate) piece: u32,
    /// While all of it is read in order: the offset of the next piece, and the pieces from there on.
    pub(crate) ahead: Mutex<Option<(u64, Receiver<Verified>)>>,
}

impl<F: Files> fmt::Debug for Content<F> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.files.path(&self.name);
        formatter.debug_tuple("Content").field(&path).finish()
    }
}

impl<F: Files> Content<F> {
    /// The record that has the byte at `offset`, and the place of its content from that byte on.
    fn record(&self, offset: u64) -> Verified {
        let piece = u64::from(self.piece);
        let (index, skip) = (offset / piece, offset % piece);
        let content = piece.min(self.length - index * piece);
        let at = self.begin + index * padded(piece);
        let length = usize::try_from(padded(content)).expect("a record fits the memory");
        let bytes = self.files.try_read_at(&self.name, at, length)?;
        let record = decode_at(&bytes, self.number, at);
        let whole = record.filter(|record| {
            record.kind == Kind::Piece as u8 && record.payload.len() as u64 == content
        });
        match whole.map(|record| record.payload.len()) {
            Some(length) => Ok((
                bytes,
                FRONT_BYTES + usize::try_from(skip).unwrap_or(0)..FRONT_BYTES + length,
            )),
            None => {
                Err(self
                    .files
                    .damaged(&self.name, at, "it isn't the checkpoint that was written"))
            }
        }
    }

    /// Runs `work` on another thread, if the file is long.
    fn beside<T: Send + 'static>(
        &self,
        work: impl FnOnce(Content<F>, &dyn Fn(T) -> bool) + Send + 'static,
    ) -> Option<Receiver<T>> {
        let Content {
            number,
            begin,
            length,
            piece,
            ..
        } = *self;
        let name = (self.pieces() >= MANY_PIECES).then(|| self.name.clone())?;
        read_ahead(&self.files, 2, move |files, give| {
            let content = Content {
                files,
                name,
                number,
                begin,
                length,
                piece,
                ahead: Mutex::default(),
            };
            work(content, give);
        })
    }

    fn pieces(&self) -> u64 {
        self.length.div_ceil(self.piece.into())
    }

    /// Looks at every piece.
    pub(crate) fn verify(&self) -> Result<(), DiskError> {
        let share = self.pieces().div_ceil(VERIFIERS);
        let verify_part = move |content: &Content<F>, part: u64| {
            let mut pieces = part * share..content.pieces().min((part + 1) * share);
            pieces.try_for_each(|it| content.record(it * u64::from(content.piece)).map(drop))
        };
        let start = |part| self.beside(move |content, give| _ = give(verify_part(&content, part)));
        let threads: Vec<_> = (0..VERIFIERS).map(start).collect();
        (0..).zip(threads).try_for_each(|(part, thread)| {
            let result = thread.and_then(|it| it.recv().ok());
            result.unwrap_or_else(|| verify_part(self, part))
        })
    }

    /// As [`Content::record`], for a reader that wants so many bytes. One that starts with a whole piece is
    /// expected to want them all.
    fn next_record(&self, offset: u64, wanted: usize) -> Verified {
        let piece = u64::from(self.piece);
        let mut ahead = self.ahead.lock().unwrap_or_else(PoisonError::into_inner);
        if offset == 0 && wanted as u64 >= piece {
            let records = self.beside(move |content, give| {
                (0..content.pieces()).all(|it| {
                    // The state that is built from it would push the log out of the cache.
                    if it % MANY_PIECES == MANY_PIECES - 1 {
                        content.files.uncache(&content.name, it * piece);
                    }
                    give(content.record(it * piece))
                });
            });
            *ahead = records.map(|records| (0, records));
        }
        let records = ahead.take().filter(|(next, _)| *next == offset);
        let record = records
            .as_ref()
            .and_then(|(_, records)| records.recv().ok());
        *ahead = records.map(|(_, records)| (offset + piece, records));
        drop(ahead);
        record.unwrap_or_else(|| self.record(offset))
    }
}

impl<F: Files> Source for Content<F> {
    fn length(&self) -> u64 {
        self.length
    }

    fn read(&self, offset: u64, count: usize) -> Result<Vec<u8>, RestoreError> {
        let mut bytes = Vec::new();
        while bytes.len() < count && offset + (bytes.len() as u64) < self.length {
            let (record, content) = self
                .next_record(offset + bytes.len() as u64, count - bytes.len())
                .map_err(|error| RestoreError(error.to_string()))?;
            let rest = &record[content];
            bytes.extend_from_slice(&rest[..rest.len().min(count - bytes.len())]);
        }
        Ok(bytes)
    }
}
