//! Restores the state directory, its lock and its promise when they vanish under a running replica. A thread
//! checks them, since a disk may hang.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::Duration;

use electrode_journal::DiskError;

use super::{Keeper, StateDir};
use crate::journal::Directory;
use crate::lock;

/// The time between two checks of all files.
pub(crate) const CHECK_PERIOD: Duration = Duration::from_millis(250);

/// How long a replica that ends waits for the thread.
const LAST_CHECK: Duration = Duration::from_secs(2);

type RestorePromise = Box<dyn Fn() -> Result<bool, DiskError> + Send>;

struct Shared {
    files: Mutex<(StateDir, RestorePromise)>,
    /// Why they can't be restored, and whether that is so.
    trouble: Mutex<Option<String>>,
    has_trouble: AtomicBool,
}

/// The replica's end. The directory is locked as long as this lives.
pub(crate) struct Watch {
    shared: Arc<Shared>,
    /// Takes requests for a check. The thread ends when this is dropped.
    requests: Option<Sender<()>>,
    checked: Receiver<()>,
}

/// The end of the log's thread.
#[derive(Debug, Default)]
pub(crate) struct Restorer(Weak<Shared>);

impl Watch {
    pub(crate) fn start(state: StateDir, keeper: &Keeper<Directory>) -> io::Result<Watch> {
        let shared = Arc::new(Shared {
            files: Mutex::new((state, Box::new(keeper.restorer()))),
            trouble: Mutex::default(),
            has_trouble: AtomicBool::new(false),
        });
        let ((requests, requested), (done, checked)) = (channel(), channel());
        let restorer = Restorer(Arc::downgrade(&shared));
        thread::Builder::new().name("state".into()).spawn(move || {
            let _ = restorer.restore();
            while let request @ (Ok(()) | Err(RecvTimeoutError::Timeout)) =
                requested.recv_timeout(CHECK_PERIOD)
            {
                let _ = restorer.restore();
                let _ = request.map(|()| done.send(()));
            }
        })?;
        Ok(Watch {
            shared,
            requests: Some(requests),
            checked,
        })
    }

    pub(crate) fn restorer(&self) -> Restorer {
        Restorer(Arc::downgrade(&self.shared))
    }

    /// Checks at once, and waits for that unless the disk hangs.
    pub(crate) fn check(&self) {
        let _ = self.requests.as_ref().map(|requests| requests.send(()));
        let _ = self.checked.recv_timeout(LAST_CHECK);
    }

    pub(crate) fn has_trouble(&self) -> bool {
        self.shared.has_trouble.load(Relaxed)
    }

    /// Why files that have vanished can't be restored, and the remedy.
    pub(crate) fn trouble(&self) -> Option<String> {
        lock(&self.shared.trouble).clone()
    }
}

impl Drop for Watch {
    /// During a check the thread keeps the directory locked.
    fn drop(&mut self) {
        self.requests = None;
        while self.checked.recv_timeout(LAST_CHECK).is_ok() {}
    }
}

impl Restorer {
    /// Whether the replica has ended, so that the directory is no longer its own.
    pub(crate) fn has_ended(&self) -> bool {
        self.0.strong_count() == 0
    }

    /// Returns whether the directory is this replica's, and has its promise.
    pub(crate) fn restore(&self) -> bool {
        let Some(shared) = self.0.upgrade() else {
            return false;
        };
        let (state, restore_promise) = &mut *lock(&shared.files);
        let lock_restored = state.restore().map_err(|error| error.to_string());
        let restored = lock_restored
            .and_then(|was_lost| Ok(restore_promise().map_err(|error| error.cause())? || was_lost));
        let place = state.directory.display();
        if restored == Ok(true) {
            tracing::error!(
                "the lock or the promise in {place} was removed or replaced, and is written again"
            );
        }
        let trouble = restored.err().map(|cause| unrestored(place, &cause));
        let has_trouble = trouble.is_some();
        if let (false, Some(trouble)) = (shared.has_trouble.swap(has_trouble, Relaxed), &trouble) {
            tracing::error!("{trouble}");
        }
        *lock(&shared.trouble) = trouble;
        !has_trouble
    }
}

/// The message for files that have vanished, and can't be written again.
pub(crate) fn unrestored(place: impl std::fmt::Display, cause: &str) -> String {
    format!(
        "files in {place} were removed or replaced, and can't be written again ({cause}): this replica retries. \
         Repair the directory, or run `electrode backup` before you stop it"
    )
}
