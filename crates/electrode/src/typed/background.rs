//! A typed application whose snapshots are clones, which other threads encode and decode.

mod chunks;
mod snapshot;

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use super::Release;
use crate::forward::forward_descriptions;
use crate::{Context, RestoreError, StateMachine};

pub use snapshot::BackgroundSnapshot;

/// A [`Release`] whose applications are `Clone + Send + Sync`.
pub trait Shareable: Release<Decoded: Send> + Clone + Send + Sync + 'static {}

impl<P: Release<Decoded: Send> + Clone + Send + Sync + 'static> Shareable for P {}

/// The state machine that [`Builder::background_snapshots`](crate::Builder::background_snapshots) makes.
#[derive(Debug)]
pub struct Background<P> {
    release: P,
    /// The length of the snapshot that was encoded or restored last.
    length: Arc<AtomicU64>,
}

impl<P> Background<P> {
    pub(crate) fn new(release: P) -> Background<P> {
        Background {
            release,
            length: Arc::default(),
        }
    }

    fn inner(&self) -> &P {
        &self.release
    }
}

impl<P: Release> Deref for Background<P> {
    type Target = P::Target;

    fn deref(&self) -> &P::Target {
        &self.release
    }
}

#[deny(clippy::missing_trait_methods)]
impl<P: Shareable> StateMachine for Background<P> {
    type Snapshot = BackgroundSnapshot<P>;

    forward_descriptions!();

    fn apply(&mut self, context: &Context, op: &[u8]) -> Vec<u8> {
        self.release.apply(context, op)
    }

    fn advance(&mut self, context: &Context) {
        self.release.advance(context);
    }

    fn is_read(&self, op: &[u8]) -> bool {
        self.release.is_read(op)
    }

    fn timed_read(&self, elapsed: u64, op: &[u8]) -> Option<Vec<u8>> {
        self.release.timed_read(elapsed, op)
    }

    fn keys(&self, op: &[u8], name: &mut dyn FnMut(&[u8])) -> bool {
        self.release.keys(op, name)
    }

    fn is_cacheable(&self, op: &[u8]) -> bool {
        self.release.is_cacheable(op)
    }

    fn snapshot(&self) -> BackgroundSnapshot<P> {
        BackgroundSnapshot::of(self.release.clone(), Arc::clone(&self.length))
    }

    fn before_restore(&mut self, last: &Context) {
        self.release.before_restore(last);
    }

    fn restore(&mut self, snapshot: BackgroundSnapshot<P>) -> Result<(), RestoreError> {
        let decoded = snapshot.decode()?;
        // The clone keeps the old state alive, so that it isn't freed on this thread.
        let old = self.release.clone();
        self.release.install(decoded);
        drop_elsewhere(old);
        self.length = Arc::new(crate::Pieces::length(&snapshot).into());
        Ok(())
    }
}

/// Frees a value on another thread, since a gigabyte takes up to seconds.
fn drop_elsewhere(value: impl Send + 'static) {
    smol::unblock(move || drop(value)).detach();
}
