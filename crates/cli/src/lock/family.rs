//! A command with all the processes that it starts, none of which may outlive the lock.
//!
//! `electrode lock` starts itself again as a guard, and the guard starts the command. Both adopt
//! orphans, so if either is killed, the other still finds and kills every process. All stay in one
//! process group, so the command keeps the terminal.

use std::os::unix::process::{CommandExt, ExitStatusExt, parent_id};
use std::process::{Child, Command};
use std::time::Duration;
use std::{env, fs, thread};

use anyhow::{Context, Result};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

use crate::signals::StopSignal;

/// Set in the guard: the pid of the process that holds the lock.
const HOLDER: &str = "ELECTRODE_LOCK_GUARD_OF";

/// The pause between two looks at the processes.
const POLL: Duration = Duration::from_millis(10);

/// This process's only child and its descendants. Dropping this kills them, and waits for them.
pub(super) struct Family {
    child: Child,
}

impl Family {
    /// Starts the guard, with this process's arguments.
    pub(super) fn guarded(lock_number: u64) -> Result<Family> {
        // This path stays valid if the binary is replaced.
        let mut guard = Command::new("/proc/self/exe");
        guard.arg0("electrode").args(env::args_os().skip(1));
        guard.env(HOLDER, std::process::id().to_string());
        guard.env("ELECTRODE_LOCK", lock_number.to_string());
        Family::spawn(&mut guard).context("starting the command's guard")
    }

    fn spawn(command: &mut Command) -> Result<Family> {
        nix::sys::prctl::set_child_subreaper(true)?;
        let child = command.spawn()?;
        Ok(Family { child })
    }

    /// The child's exit code as a shell reports it, once it has exited.
    pub(super) fn exit_code(&mut self) -> Result<Option<u8>> {
        Ok(self.child.try_wait()?.map(|status| {
            let code = status.code().or(status.signal().map(|signal| 128 + signal));
            code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1)
        }))
    }

    /// Sends a signal to all descendants.
    pub(super) fn signal(&self, signal: Signal) {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        let all: Vec<(i32, i32)> = pids.filter_map(|pid| Some((pid, parent(pid)?))).collect();
        let mut parents = vec![Pid::this().as_raw()];
        while let Some(parent) = parents.pop() {
            for (child, _) in all.iter().filter(|(_, of)| *of == parent) {
                // It may have exited just now.
                let _ = kill(Pid::from_raw(*child), signal);
                parents.push(*child);
            }
        }
    }
}

impl Drop for Family {
    fn drop(&mut self) {
        // `waitpid` fails when no child is left.
        while let Ok(status) = waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            if status == WaitStatus::StillAlive {
                self.signal(Signal::SIGKILL);
                thread::sleep(POLL);
            }
        }
    }
}

fn parent(pid: i32) -> Option<i32> {
    // The fields are pid, (name), state and parent. The name may have any bytes.
    let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    stat.rsplit_once(") ")?.1.split(' ').nth(1)?.parse().ok()
}

/// If this process is a guard: runs the command while the holder lives, and returns its exit code.
pub(super) fn guard(words: &[String]) -> Option<Result<u8>> {
    let holder: u32 = env::var(HOLDER).ok()?.parse().ok()?;
    let (program, arguments) = words.split_first()?;
    let run = || {
        // The holder decides what these signals mean.
        StopSignal::catch()?;
        let mut command = Command::new(program);
        command.args(arguments).env_remove(HOLDER);
        let family = Family::spawn(&mut command).with_context(|| format!("running {program}"))?;
        let command = Pid::from_raw(family.child.id().try_into()?);
        while parent_id() == holder {
            // This also reaps the orphans that exit before the command.
            match waitpid(None, Some(WaitPidFlag::WNOHANG))? {
                WaitStatus::Exited(pid, code) if pid == command => return Ok(code.try_into()?),
                WaitStatus::Signaled(pid, signal, _) if pid == command => {
                    return Ok(128 + signal as u8);
                }
                WaitStatus::StillAlive => thread::sleep(POLL),
                _ => {}
            }
        }
        Ok(super::LOST)
    };
    Some(run())
}
