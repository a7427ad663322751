//! Reads the state machine's snapshot from a running group, without the rest of the checkpoint.

use std::net::SocketAddr;
use std::time::Duration;

use electrode_client::GroupKey;
use electrode_client::StateReader;
use electrode_vr::OpNumber;

use super::{SavedError, begin_within};

/// A checkpoint starts with its header and its sessions, each after its length in eight bytes.
const LEADING_SECTIONS: usize = 2;

/// A snapshot that a replica keeps for this reader.
#[derive(Debug)]
pub struct SnapshotReader {
    reader: StateReader,
    app: String,
    /// Bytes that have arrived and weren't returned.
    held: Vec<u8>,
    /// Bytes of the checkpoint before the snapshot.
    skipped: u64,
}

impl SnapshotReader {
    /// Has a replica take a snapshot with every op that was acknowledged before the call.
    ///
    /// # Errors
    /// No quorum answers, or no replica gives its state within the timeout.
    pub fn begin(
        addresses: &[SocketAddr],
        key: GroupKey,
        timeout: Duration,
    ) -> Result<SnapshotReader, SavedError> {
        let super::Begun { reader, source, .. } = match begin_within(addresses, key, None, timeout)
        {
            // The remedy that this error names is one for backups.
            Err(SavedError::NoQuorum { .. }) => {
                Err(electrode_client::MembershipError::Silent.into())
            }
            begun => begun,
        }?;
        let mut snapshot = SnapshotReader {
            reader,
            app: source.app,
            held: Vec::new(),
            skipped: 0,
        };
        for _ in 0..LEADING_SECTIONS {
            let length = snapshot
                .take(8)?
                .try_into()
                .expect("eight bytes were taken");
            snapshot.take(u64::from_le_bytes(length))?;
        }
        Ok(snapshot)
    }

    fn take(&mut self, count: u64) -> Result<Vec<u8>, SavedError> {
        while (self.held.len() as u64) < count {
            let chunk = self.reader.next_piece()?;
            if chunk.is_empty() {
                return Err(SavedError::Incomplete(
                    "the checkpoint is cut off".to_owned(),
                ));
            }
            self.held.extend(chunk);
        }
        self.skipped += count;
        Ok(self.held.drain(..count as usize).collect())
    }

    /// The name of the state machine.
    #[must_use]
    pub fn app(&self) -> &str {
        &self.app
    }

    /// The last op that the snapshot contains.
    #[must_use]
    pub fn op(&self) -> OpNumber {
        self.reader.checkpoint().op
    }

    /// The snapshot's length.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.reader.checkpoint().length - self.skipped
    }

    /// Its next bytes; `None` at its end.
    ///
    /// # Errors
    /// The replica doesn't keep it any more, or doesn't answer.
    pub fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, SavedError> {
        let chunk = match self.held.is_empty() {
            true => self.reader.next_piece()?,
            false => std::mem::take(&mut self.held),
        };
        Ok(Some(chunk).filter(|it| !it.is_empty()))
    }
}
