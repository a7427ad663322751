//! Reads the log of a saved state in batches. An archive's log may be larger than a replica's memory limit.

use std::sync::Arc;

use electrode_vr::{Entry, RestoreError, Source, Tail};
use serde::de::DeserializeOwned;

use super::PIECE;
use crate::record::CUT_SHORT;

/// The entries of an encoded [`Tail`], about one record of the file at a time.
#[derive(Clone, Debug)]
pub struct Batches {
    content: Arc<dyn Source>,
    /// The next byte to read.
    offset: u64,
    /// Bytes that were read, and how many of them are decoded.
    buffer: Vec<u8>,
    decoded: usize,
    entries: u64,
}

impl Default for Batches {
    fn default() -> Batches {
        Batches {
            content: Arc::new(Vec::new()),
            offset: 0,
            buffer: Vec::new(),
            decoded: 0,
            entries: 0,
        }
    }
}

impl Batches {
    /// The tail at this offset without its entries, and those. Reads all of it once; `None` if it is no tail.
    pub(super) fn open(content: Arc<dyn Source>, offset: u64) -> Option<(Tail, Batches)> {
        let mut batches = Batches {
            content,
            offset,
            ..Batches::default()
        };
        batches.entries = batches.decode().ok()?;
        let mut end = batches.clone();
        end.try_for_each(|batch| batch.map(drop)).ok()?;
        // The other fields follow the entries.
        let rest = end.content.read(end.offset, usize::MAX).ok()?;
        let no_entries = [0];
        let tail = Tail::decode(&[&no_entries, &end.buffer[end.decoded..], &rest].concat())?;
        Some((tail, batches))
    }

    /// The number of entries that are left.
    #[must_use]
    pub fn entries(&self) -> u64 {
        self.entries
    }

    fn decode<T: DeserializeOwned>(&mut self) -> Result<T, RestoreError> {
        loop {
            match postcard::take_from_bytes(&self.buffer[self.decoded..]) {
                Ok((value, rest)) => {
                    self.decoded = self.buffer.len() - rest.len();
                    return Ok(value);
                }
                Err(CUT_SHORT) if self.offset < self.content.length() => {}
                Err(CUT_SHORT) => {
                    return Err(RestoreError(
                        "the saved log is damaged: it ends inside an entry".into(),
                    ));
                }
                Err(error) => {
                    return Err(RestoreError(format!("the saved log is damaged: {error}")));
                }
            }
            self.buffer.drain(..std::mem::take(&mut self.decoded));
            let to_end_of_record = u64::from(PIECE) - self.offset % u64::from(PIECE);
            let more = self.content.read(self.offset, to_end_of_record as usize)?;
            self.offset += to_end_of_record;
            self.buffer.extend(more);
        }
    }
}

impl Iterator for Batches {
    type Item = Result<Vec<Entry>, RestoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        let (mut batch, offset) = (Vec::new(), self.offset);
        while self.entries > 0 && self.offset == offset {
            match self.decode() {
                Ok(entry) => batch.push(entry),
                Err(error) => {
                    self.entries = 0;
                    return Some(Err(error));
                }
            }
            self.entries -= 1;
        }
        (!batch.is_empty()).then_some(Ok(batch))
    }
}
