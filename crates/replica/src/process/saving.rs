//! A replica in memory mode saves its state when it is told to stop (protocol.md, rule 36).

use std::fs;
use std::io::ErrorKind;
use std::thread;
use std::time::Duration;

use electrode_driver::Ready;
use electrode_journal::saved::temporary;
use electrode_journal::stopped::{STOPPED, save_stopped};
use electrode_vr::Durability;

use super::Process;
use crate::clock::{self, MS};
use crate::error::RunError;
use crate::journal::{Directory, Journal};
use crate::saved;

/// How long a promise that is being written may take, in nanoseconds.
const PROMISE_TIMEOUT: u64 = 3_000 * MS;

/// How much longer the service manager is told to wait at each piece, in microseconds.
pub(super) const EXTENSION_US: u64 = 30_000_000;

impl Process<'_> {
    /// Returns whether the gate has opened in time.
    fn await_gate(&mut self) -> Result<bool, RunError> {
        let until = clock::now().plus(PROMISE_TIMEOUT);
        while self.driver.gate().is_some() && clock::now() < until {
            thread::sleep(Duration::from_millis(2));
            self.driver.turn(&mut self.linux, Ready::default())?;
        }
        Ok(self.driver.gate().is_none())
    }

    /// With adaptive durability a last turn gives the disk all ops, and clears the flag (rule 50).
    pub(super) fn clear_dirty_flag(&mut self) -> Result<(), RunError> {
        if self.driver.core().config().is_adaptive() {
            self.driver.stop_leasing(clock::now());
            self.await_gate()?;
            self.driver.turn(&mut self.linux, Ready::default())?;
        }
        Ok(())
    }

    /// A stop succeeds only if a reboot after it loses nothing.
    pub(super) fn sync_acknowledged(&mut self) -> Result<(), RunError> {
        if self
            .linux
            .journal
            .as_mut()
            .is_none_or(Journal::sync_acknowledged)
        {
            return Ok(());
        }
        Err(RunError::Unsynced)
    }

    /// Saves the state. A failure is an error only if `needed`: the others may not have the state.
    pub(super) fn save(&mut self, needed: bool) -> Result<(), RunError> {
        self.clear_dirty_flag()?;
        self.restore_files()?;
        if self.durability == Durability::Disk || !self.driver.core().has_state() {
            return Ok(());
        }
        match self.try_to_save()? {
            Ok(()) => Ok(()),
            Err(why) if needed => Err(RunError::Unsaved(why)),
            Err(why) => {
                tracing::warn!("the state couldn't be saved, so the next start recovers it: {why}");
                Ok(())
            }
        }
    }

    fn try_to_save(&mut self) -> Result<Result<(), String>, RunError> {
        if !self.await_gate()? {
            return Ok(Err("this replica's promise can't be written to disk".into()));
        }
        let Some(state) = self.driver.stop(&mut self.linux)? else {
            return Ok(Ok(()));
        };
        let supervisor = &mut self.linux.supervisor;
        let progress = |done, _| {
            let now = clock::now();
            supervisor.feed(now);
            if done > 0 {
                supervisor.extend(now, EXTENSION_US);
            }
        };
        let (files, about) = (
            Directory::new(&self.state_dir),
            (&*self.linux.app, saved::now()),
        );
        let written = save_stopped(files, about, &state, progress);
        if written.is_ok() {
            let path = self.state_dir.join(STOPPED);
            tracing::info!(
                "saved the state up to op {} in {}",
                state.op(),
                path.display()
            );
        }
        Ok(written.map_err(|error| error.to_string()))
    }

    /// Waits for the file of an outvoted state, if one is being written.
    pub(super) fn finish_outvoted(&mut self) {
        let supervisor = &mut self.linux.supervisor;
        self.linux.outvoted.finish(|| {
            let now = clock::now();
            supervisor.feed(now);
            supervisor.extend(now, EXTENSION_US);
        });
    }

    /// This replica is normal, so a promise has invalidated the file of the last stop.
    pub(super) fn remove_last_stop(&self) {
        for name in [STOPPED, &temporary(STOPPED)] {
            let path = self.state_dir.join(name);
            match fs::remove_file(&path) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    tracing::warn!("removing {}: {error}", path.display());
                }
                _ => {}
            }
        }
    }
}
