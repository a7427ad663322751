//! Files with the content of a checkpoint: a record that says what it is, then the content in
//! records of one length. So it is written and read in pieces, and a large state is neither in
//! memory twice nor in the way of the log.
//!
//! Such a file is written under another name, and gets its own when all of it is durable.

use std::fmt;
use std::ops::Range;

use electrode_vr::{RestoreError, Source};
use serde::Serialize;

use crate::disk_log::failed;
use crate::error::DiskError;
use crate::files::Files;
use crate::record::{FRONT_BYTES, Kind, decode_at, encode_bytes, encode_in, padded};

/// Bytes that are written before they are synced. More would make the log's next sync wait longer.
const SYNCED_AT_ONCE: u64 = 4 << 20;

/// A file that is being written.
#[derive(Debug)]
pub(crate) struct PieceWriter<F> {
    files: F,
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
        files
            .create(temporary)
            .map_err(failed(&files, "creating", temporary))?;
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
            self.sync()?;
        }
        Ok(())
    }

    /// The place of the next piece, for messages.
    pub(crate) fn unreadable(&self, error: &RestoreError) -> DiskError {
        DiskError::Damaged {
            path: self.files.path(&self.temporary),
            offset: self.length,
            what: format!("the checkpoint can't be read any more: {error}"),
        }
    }

    fn append(&mut self) -> Result<(), DiskError> {
        let name = &self.temporary;
        self.files
            .append(name, &self.buffer)
            .map_err(failed(&self.files, "writing", name))?;
        self.length += self.buffer.len() as u64;
        self.unsynced += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    fn sync(&mut self) -> Result<(), DiskError> {
        self.unsynced = 0;
        let name = &self.temporary;
        self.files
            .sync(name)
            .map_err(failed(&self.files, "syncing", name))
    }

    /// Makes the file durable under its own name.
    pub(crate) fn finish(&mut self, name: &str) -> Result<(), DiskError> {
        self.sync()?;
        let temporary = &self.temporary;
        self.files
            .rename(temporary, name)
            .map_err(failed(&self.files, "renaming", temporary))?;
        self.files
            .sync_directory()
            .map_err(failed(&self.files, "syncing the directory of", name))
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
}

impl<F: Files> fmt::Debug for Content<F> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.files.path(&self.name);
        formatter.debug_tuple("Content").field(&path).finish()
    }
}

impl<F: Files> Content<F> {
    /// The record that has the byte at `offset`, and the place of its content from that byte on.
    fn record(&self, offset: u64) -> Result<(Vec<u8>, Range<usize>), DiskError> {
        let piece = u64::from(self.piece);
        let (index, skip) = (offset / piece, offset % piece);
        let content = piece.min(self.length - index * piece);
        let at = self.begin + index * padded(piece);
        let length = usize::try_from(padded(content)).expect("a record fits the memory");
        let bytes = self.files.read_at(&self.name, at, length).map_err(failed(
            &self.files,
            "reading",
            &self.name,
        ))?;
        let record = decode_at(&bytes, self.number, at);
        let whole = record.filter(|record| {
            record.kind == Kind::Piece as u8 && record.payload.len() as u64 == content
        });
        match whole.map(|record| record.payload.len()) {
            Some(length) => Ok((
                bytes,
                FRONT_BYTES + usize::try_from(skip).unwrap_or(0)..FRONT_BYTES + length,
            )),
            None => Err(DiskError::Damaged {
                path: self.files.path(&self.name),
                offset: at,
                what: "it isn't the checkpoint that was written".into(),
            }),
        }
    }

    /// Looks at every piece.
    pub(crate) fn verify(&self) -> Result<(), DiskError> {
        let mut offset = 0;
        while offset < self.length {
            let (_, piece) = self.record(offset)?;
            offset += piece.len() as u64;
        }
        Ok(())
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
                .record(offset + bytes.len() as u64)
                .map_err(|error| RestoreError(error.to_string()))?;
            let rest = &record[content];
            bytes.extend_from_slice(&rest[..rest.len().min(count - bytes.len())]);
        }
        Ok(bytes)
    }
}
