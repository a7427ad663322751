//! Frees large data on another thread. That takes seconds for each gigabyte, which would stall the event loop.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{Sender, channel};

type Large = Box<dyn Send>;

static PENDING: AtomicUsize = AtomicUsize::new(0);

static THREAD: LazyLock<Option<Sender<Large>>> = LazyLock::new(|| {
    let (sender, receiver) = channel::<Large>();
    let work = move || {
        for large in receiver {
            drop(large);
            PENDING.fetch_sub(1, Relaxed);
        }
    };
    let thread = std::thread::Builder::new().name("free".into());
    thread.spawn(work).ok().map(|_| sender)
});

/// Frees it on another thread; if there can be none, here.
pub fn free(large: impl Send + 'static) {
    if let Some(thread) = &*THREAD {
        PENDING.fetch_add(1, Relaxed);
        // The thread never ends.
        let _ = thread.send(Box::new(large));
    }
}

/// How many values, databases and tables of this process wait to be freed.
#[must_use]
pub fn pending() -> usize {
    PENDING.load(Relaxed)
}
