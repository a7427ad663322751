//! Whether this thread holds a state's lock. Waiting for the replica then would stop both for good.

use std::cell::Cell;

use super::LocalError;

thread_local! {
    static IS_HELD: Cell<bool> = const { Cell::new(false) };
}

/// Marks this thread while it lives.
pub(super) struct Held(());

impl Held {
    pub(super) fn mark() -> Held {
        IS_HELD.set(true);
        Held(())
    }

    /// It fails also where nothing would hang, so that a test without load finds the mistake.
    pub(super) fn refuse() -> Result<(), LocalError> {
        if IS_HELD.get() {
            return Err(LocalError::Nested);
        }
        Ok(())
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        IS_HELD.set(false);
    }
}
