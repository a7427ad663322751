//! What the command reloads at SIGHUP, after the library has reloaded the keys.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::log::Words;

/// Whether the Redis server has to read its users file again.
#[derive(Clone, Debug, Default)]
pub(super) struct Reloads(Arc<AtomicBool>);

impl Reloads {
    pub(super) fn is_due(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn take(&self) -> bool {
        self.is_due() && self.0.swap(false, Ordering::Relaxed)
    }
}

/// The callback for `Builder::on_reload`. It runs on the replica's thread, so it must be quick.
///
/// Every replica has it, also one without a file to read: the library takes SIGHUP only if it has a
/// use for it.
pub(super) fn on_sighup(words: &Words, users: Reloads) -> impl Fn() + Send + Sync + 'static {
    let log_level = words.reload();
    move || {
        if let Some(reload) = &log_level {
            reload();
        }
        users.0.store(true, Ordering::Relaxed);
        tracing::info!("SIGHUP: the reload is finished");
    }
}
