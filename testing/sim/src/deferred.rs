//! A snapshot that behaves as if another thread encoded and decoded it, like those of the library's
//! `background_snapshots`. It is ready after it has been asked a few times.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use electrode_vr::pieces::Needed;
use electrode_vr::{Digest, Pieces, RestoreError, StoredCheckpoint};

thread_local! {
    /// Whether a checker reads a snapshot. That must not make it ready for its replica.
    static IS_CHECKING: Cell<bool> = const { Cell::new(false) };
}

/// The checkpoint as a file would have it: a deferred one becomes its bytes and their digest.
pub(crate) fn as_written(mut checkpoint: StoredCheckpoint) -> StoredCheckpoint {
    IS_CHECKING.set(true);
    if let Some(digest) = checkpoint.content.deferred_digest() {
        let bytes = checkpoint.content.read(0, usize::MAX);
        checkpoint.content = Arc::new(bytes.expect("it is in memory"));
        checkpoint.digest = digest;
    }
    IS_CHECKING.set(false);
    checkpoint
}

/// A snapshot that may be deferred. Clones share its progress.
#[derive(Clone, Debug, Default)]
pub(crate) struct Deferred<P> {
    pub(crate) content: P,
    encoding: Option<Arc<Work>>,
    decoding: Option<Arc<Work>>,
}

/// Work that is done after so many polls.
#[derive(Debug)]
struct Work {
    needed: u64,
    polls: AtomicU64,
}

impl Work {
    fn of(needed: Option<u64>) -> Option<Arc<Work>> {
        let polls = AtomicU64::new(0);
        needed.map(|needed| Arc::new(Work { needed, polls }))
    }

    fn poll(&self) -> bool {
        IS_CHECKING.get() || self.polls.fetch_add(1, Relaxed) >= self.needed
    }
}

impl<P: Pieces> Deferred<P> {
    /// A replica's own snapshot, which takes so many polls to encode. `None`: it isn't deferred.
    pub(crate) fn taken(content: P, polls: Option<u64>) -> Deferred<P> {
        Deferred {
            content,
            encoding: Work::of(polls),
            decoding: None,
        }
    }

    /// An empty snapshot, which takes so many polls to decode once it is received.
    pub(crate) fn to_receive(content: P, polls: Option<u64>) -> Deferred<P> {
        Deferred {
            content,
            encoding: None,
            decoding: Work::of(polls),
        }
    }

    /// The content, for a caller that waits for the encoding. A disk's thread may do that, and it polls first.
    fn encoded(&self) -> &P {
        if let Some(work) = &self.encoding
            && !IS_CHECKING.get()
        {
            let polls = work.polls.fetch_max(work.needed, Relaxed);
            assert!(
                polls > 0,
                "the replica's thread waits for a deferred snapshot"
            );
        }
        &self.content
    }
}

impl<P: Pieces> Pieces for Deferred<P> {
    fn length(&self) -> u64 {
        self.encoded().length()
    }

    fn piece(&self, offset: u64, count: usize) -> Vec<u8> {
        self.encoded().piece(offset, count)
    }

    fn piece_to_send(&self, offset: u64, count: usize) -> Option<Vec<u8>> {
        self.encoded().piece_to_send(offset, count)
    }

    fn add(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        self.content.add(piece)
    }

    fn is_ready_to_restore(&self) -> bool {
        self.content.is_ready_to_restore() && self.decoding.as_deref().is_none_or(Work::poll)
    }

    fn digest(&self) -> Digest {
        self.encoded().digest()
    }

    /// The estimate is wrong, so that nothing can rely on it.
    fn deferred_length(&self) -> Option<u64> {
        self.encoding.as_ref().map(|_| self.content.length() / 2)
    }

    fn prepare(&self, _: Needed) -> bool {
        self.encoding.as_deref().is_none_or(Work::poll)
    }
}
