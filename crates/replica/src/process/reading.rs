//! Tells the service manager to wait while a start reads its state and executes its log.

use std::sync::atomic::Ordering;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

use electrode_vr::{Durability, Time};

use crate::journal::READS;
use crate::supervisor::{Supervisor, without_signals};

/// How often the progress is checked, and how much longer the start may then take, in microseconds.
const PERIOD: Duration = Duration::from_secs(2);
const EXTENSION_US: u64 = 60_000_000;

/// Extends the start's timeout while files are being read, until the result is dropped.
pub(super) fn extend_start() -> std::io::Result<Sender<()>> {
    let (alive, ended) = channel();
    let work = move || {
        let mut supervisor = Supervisor::from_environment(Time(0), (Durability::Memory, 1), None);
        let mut seen = READS.load(Ordering::Relaxed);
        while ended.recv_timeout(PERIOD) == Err(RecvTimeoutError::Timeout) {
            let reads = READS.load(Ordering::Relaxed);
            if std::mem::replace(&mut seen, reads) != reads {
                supervisor.extend(Time(0), EXTENSION_US);
            }
        }
    };
    without_signals(|| thread::Builder::new().name("start".into()).spawn(work))??;
    Ok(alive)
}
