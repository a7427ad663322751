//! A replica that is told to stop first writes those files again that have vanished.

use std::thread;
use std::time::Duration;

use electrode_driver::Ready;

use super::Process;
use super::saving::EXTENSION_US;
use crate::clock::{self, MS};
use crate::error::RunError;

/// How long that may take, in nanoseconds, and how much longer for each byte of the state: 10 MB/s.
const TIMEOUT: u64 = 20_000 * MS;
const NS_PER_BYTE: u64 = 100;

impl Process<'_> {
    /// Fails if the log has vanished, and this replica's state would end with its process.
    pub(super) fn restore_files(&mut self) -> Result<(), RunError> {
        self.linux.state.check();
        let Some(journal) = &mut self.linux.journal else {
            return Ok(());
        };
        journal.check();
        let (bytes, _) = self.driver.core().measure_state(false);
        let until = clock::now().plus(TIMEOUT + NS_PER_BYTE * bytes);
        while let Some(journal) = &self.linux.journal
            && self.driver.core().has_state()
            && let Some(reason) = self.linux.state.trouble().or(journal.vanished_reason())
        {
            let now = clock::now();
            if self.linux.state.has_trouble() || journal.cannot_rewrite() || now >= until {
                return Err(RunError::Unsaved(reason));
            }
            self.linux.supervisor.feed(now);
            self.linux.supervisor.extend(now, EXTENSION_US);
            let ready = Ready {
                socket: true,
                disk: true,
            };
            self.driver.turn(&mut self.linux, ready)?;
            thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }
}
