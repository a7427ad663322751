//! What `dev` does with the signals that it receives.

use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt;

use anyhow::{Context, Result};
use nix::fcntl::OFlag;
use nix::sys::signal::Signal;

use super::{REPLICAS, Supervisor, say};
use crate::signals::effects::{self, Effect, Receiver};
use crate::signals::is_ignored;

/// Signals that one look handles at most, so that a flood doesn't delay the replicas' restarts.
const AT_ONCE: usize = 64;

pub(super) struct Signals {
    receiver: Receiver,
    /// Whether `dev` ends with its terminal: it has one, and doesn't run under `nohup`.
    ends_with_terminal: bool,
    received_sighup: bool,
}

impl Signals {
    pub(super) fn new() -> Result<Signals> {
        Ok(Signals {
            receiver: Receiver::polling(&effects::blocked()).context("handling signals")?,
            ends_with_terminal: has_terminal() && !is_ignored(Signal::SIGHUP as i32),
            received_sighup: false,
        })
    }

    /// Handles the signals since the last call. Returns whether `dev` is to stop.
    pub(super) fn ask_to_stop(&mut self, groups: &[Supervisor]) -> Result<bool> {
        for _ in 0..AT_ONCE {
            let Some(signal) = self.receiver.receive().context("reading signals")? else {
                break;
            };
            match signal.effect() {
                Effect::Stop => return Ok(true),
                Effect::Reload => {
                    self.received_sighup = true;
                    for group in groups.iter().map(Supervisor::group) {
                        (0..REPLICAS).try_for_each(|replica| group.reload(replica))?;
                    }
                    say(&format!("forwarded {signal} to the replicas"));
                }
                Effect::Ignore => say(&format!("ignored {signal}")),
            }
        }
        // A shell that exits sends SIGHUP to its jobs before the terminal is closed.
        Ok(self.received_sighup && self.ends_with_terminal && !has_terminal())
    }
}

/// Whether this process has a controlling terminal.
fn has_terminal() -> bool {
    let mut options = OpenOptions::new();
    options.read(true).custom_flags(OFlag::O_NONBLOCK.bits());
    options.open("/dev/tty").is_ok()
}
