//! The thread that lets the marker follow the log. No commit waits for it.

use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use electrode_journal::{Files, Mark, Marker};

use super::Shared;
use crate::lock;

/// The newest mark that the thread hasn't taken.
type Pending = Mutex<Option<Mark>>;

pub(super) struct Marking {
    pending: Arc<Pending>,
    /// Gets a message whenever `pending` is filled. The thread ends when this is dropped.
    wake: Sender<()>,
    thread: JoinHandle<()>,
}

impl Marking {
    /// The thread collects marks for `delay`, and writes the last of them.
    pub(super) fn start<F: Files>(
        marker: Marker<F>,
        delay: Duration,
        shared: Arc<Shared>,
    ) -> io::Result<Marking> {
        let (pending, (wake, woken)) = (Arc::default(), channel());
        let theirs = Arc::clone(&pending);
        let thread = thread::Builder::new().name("marker".into());
        let thread = thread.spawn(move || run(marker, delay, &theirs, &woken, &shared))?;
        Ok(Marking {
            pending,
            wake,
            thread,
        })
    }

    /// This much of the log is durable.
    pub(super) fn follow(&self, mark: Mark) {
        if lock(&self.pending).replace(mark).is_none() {
            // A thread that has ended has reported why.
            let _ = self.wake.send(());
        }
    }

    /// Returns when the thread writes no more.
    pub(super) fn stop(self) {
        drop(self.wake);
        let _ = self.thread.join();
    }
}

fn run<F: Files>(
    mut marker: Marker<F>,
    delay: Duration,
    pending: &Pending,
    woken: &Receiver<()>,
    shared: &Shared,
) {
    let mut unwritten = None;
    while unwritten.is_some() || woken.recv().is_ok() {
        if woken.recv_timeout(delay) == Err(RecvTimeoutError::Disconnected) {
            return;
        }
        let Some(mark) = lock(pending).take().or(unwritten.take()) else {
            continue;
        };
        match marker.write(mark) {
            Ok(()) => {}
            // A copy-on-write file system needs room even for this. The log waits for it too.
            Err(error) if error.is_full() => unwritten = Some(mark),
            // The log's thread notices that, and writes the marker with the new log.
            Err(error) if error.vanished().is_some() => {}
            Err(error) => return shared.fail(error),
        }
    }
}
