//! Threads in namespaces.

use std::fs::File;
use std::path::Path;

use nix::sched::{CloneFlags, setns};

use crate::LabError;
use crate::leftovers::NAMESPACES;

/// Moves the calling thread into the network namespace `name`, for good.
pub(crate) fn enter(name: &str) -> Result<(), LabError> {
    let path = Path::new(NAMESPACES).join(name);
    let doing = format!("entering the namespace {name}");
    let file = File::open(&path).map_err(LabError::io(doing.clone()))?;
    setns(file, CloneFlags::CLONE_NEWNET)
        .map_err(std::io::Error::from)
        .map_err(LabError::io(doing))
}

/// Runs `work` in the namespace `name`, on a thread of its own.
pub(crate) fn run<R: Send>(name: &str, work: impl FnOnce() -> R + Send) -> Result<R, LabError> {
    std::thread::scope(|scope| {
        // It works for the calling thread, so it has the same name.
        let caller = std::thread::current().name().unwrap_or(name).to_owned();
        let thread = std::thread::Builder::new().name(caller);
        let thread = thread.spawn_scoped(scope, || {
            enter(name)?;
            Ok(work())
        });
        let thread = thread.map_err(LabError::io("starting a thread"))?;
        match thread.join() {
            Ok(result) => result,
            Err(panic) => std::panic::resume_unwind(panic),
        }
    })
}
