//! A start reads gigabytes. Another thread reads and verifies them, while the caller uses what came before.

use std::sync::mpsc::{Receiver, sync_channel};

use crate::files::Files;

/// Runs `produce` on a thread with its own handle to the files. It passes each result to a function, which waits while
/// `depth` of them are unused, and returns false once the receiver is gone. `None`: the caller has to read by itself.
pub(crate) fn read_ahead<F: Files, T: Send + 'static>(
    files: &F,
    depth: usize,
    produce: impl FnOnce(F, &dyn Fn(T) -> bool) + Send + 'static,
) -> Option<Receiver<T>> {
    let files = files.reads_ahead().then(|| files.another())?;
    let (sender, receiver) = sync_channel(depth);
    let thread = std::thread::Builder::new().name("read-ahead".into());
    let work = move || produce(files, &|result| sender.send(result).is_ok());
    thread.spawn(work).ok().map(|_| receiver)
}
