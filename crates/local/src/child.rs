//! A process on a host.

use std::process::{Command, ExitStatus, Output};
use std::sync::Arc;

use crate::LabError;
use crate::keeper::Keeper;

/// A process on a host. It is killed and waited for when this is dropped, and killed by the lab's
/// keeper when the lab's process dies.
#[derive(Debug)]
pub struct Child {
    inner: Option<std::process::Child>,
    pid: u32,
    keeper: Arc<Keeper>,
}

impl Child {
    pub(crate) fn spawn(mut command: Command, keeper: Arc<Keeper>) -> Result<Child, LabError> {
        let inner = command
            .spawn()
            .map_err(LabError::io(format!("starting {command:?}")))?;
        let child = Child {
            pid: inner.id(),
            inner: Some(inner),
            keeper,
        };
        child.keeper.child(child.pid)?;
        Ok(child)
    }

    /// The process id of the command itself.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Its standard output, if that is piped; only the first call returns it.
    pub fn take_stdout(&mut self) -> Option<std::process::ChildStdout> {
        self.inner.as_mut()?.stdout.take()
    }

    /// Its exit status, if it has ended.
    ///
    /// # Errors
    /// The kernel can't tell.
    pub fn try_wait(&mut self) -> std::io::Result<Option<ExitStatus>> {
        let Some(inner) = self.inner.as_mut() else {
            return Ok(None);
        };
        let status = inner.try_wait()?;
        if status.is_some() {
            self.keeper.child_gone(self.pid);
        }
        Ok(status)
    }

    /// Waits until it ends; returns its exit status and its piped output.
    ///
    /// # Errors
    /// Its output can't be read.
    pub fn wait_with_output(mut self) -> std::io::Result<Output> {
        let Some(inner) = self.inner.take() else {
            return Err(std::io::ErrorKind::NotFound.into());
        };
        let output = inner.wait_with_output();
        self.keeper.child_gone(self.pid);
        output
    }

    /// Sends a signal, for example [`rustix::process::Signal::STOP`].
    ///
    /// # Errors
    /// It has ended, and was waited for.
    pub fn signal(&self, signal: rustix::process::Signal) -> std::io::Result<()> {
        if self.inner.is_none() {
            return Err(std::io::ErrorKind::NotFound.into());
        }
        let pid = i32::try_from(self.pid)
            .ok()
            .and_then(rustix::process::Pid::from_raw)
            .ok_or(std::io::ErrorKind::NotFound)?;
        Ok(rustix::process::kill_process(pid, signal)?)
    }

    /// SIGSTOP: the process stands still, but its programs in the kernel go on.
    ///
    /// # Errors
    /// As [`Child::signal`].
    pub fn pause(&self) -> std::io::Result<()> {
        self.signal(rustix::process::Signal::STOP)
    }

    /// SIGKILL, as if its machine had lost power. Returns when the process is gone.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn kill(&mut self) -> std::io::Result<()> {
        if let Some(mut inner) = self.inner.take() {
            inner.kill()?;
            self.keeper.child_gone(self.pid);
            inner.wait()?;
        }
        Ok(())
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        let _ = self.kill();
    }
}
