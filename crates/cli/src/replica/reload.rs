//! What the command reloads at SIGHUP, after the library has reloaded the keys.

use super::log::Words;

/// The callback for `Builder::on_reload`. It runs on the replica's thread, so it must be quick.
///
/// Every replica has it, also one without a file to read: the library takes SIGHUP only if it has a
/// use for it.
pub(super) fn on_sighup(words: &Words) -> impl Fn() + Send + Sync + 'static {
    let log_level = words.reload();
    move || {
        if let Some(reload) = &log_level {
            reload();
        }
        tracing::info!("SIGHUP: the reload is finished");
    }
}
