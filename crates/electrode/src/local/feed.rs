//! The replica's position, the queue of each follower, and the tasks that wait for either.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, Weak};

use electrode_replica::Progress;
use smol::channel::{Sender, bounded};

use super::held::Held;
use super::{Change, Gap, LocalError, Position};
use crate::lock;

/// The most changes that wait for one follower, and the most bytes of their ops and results.
const MAX_PENDING: usize = 65_536;
const MAX_PENDING_BYTES: usize = 32 << 20;

/// The changes that one follower hasn't taken.
#[derive(Debug, Default)]
pub(super) struct Queue {
    changes: VecDeque<Change>,
    bytes: usize,
}

impl Queue {
    fn push(&mut self, change: Change) {
        let is_full = self.changes.len() >= MAX_PENDING || self.bytes >= MAX_PENDING_BYTES;
        if is_full {
            self.clear();
            self.changes.push_back(Change::Gap(Gap::Lagged));
        }
        self.bytes += bytes_of(&change);
        self.changes.push_back(change);
    }

    pub(super) fn pop(&mut self) -> Option<Change> {
        let change = self.changes.pop_front()?;
        self.bytes -= bytes_of(&change);
        Some(change)
    }

    pub(super) fn clear(&mut self) {
        *self = Queue::default();
    }
}

fn bytes_of(change: &Change) -> usize {
    match change {
        Change::Applied {
            command, output, ..
        } => command.len() + output.len(),
        Change::Advanced(_) | Change::Gap(_) => 0,
    }
}

/// What a replica publishes. It is locked after the state, and a queue after it.
#[derive(Debug, Default)]
pub(super) struct Feed(Mutex<Shared>);

#[derive(Debug, Default)]
struct Shared {
    position: Position,
    has_caught_up: bool,
    is_stopped: bool,
    queues: Vec<Weak<Mutex<Queue>>>,
    /// Whether something was published since the waiting tasks were last woken.
    has_news: bool,
    /// One for each waiting task, which wakes when it is dropped.
    waiting: Vec<Sender<()>>,
}

impl Feed {
    /// `None` once the replica has stopped.
    pub(super) fn position(&self) -> Option<Position> {
        let shared = lock(&self.0);
        (!shared.is_stopped).then_some(shared.position)
    }

    /// The position, if the state may be shown.
    pub(super) fn shown_position(&self) -> Result<Position, LocalError> {
        let shared = lock(&self.0);
        if shared.is_stopped {
            return Err(LocalError::Stopped);
        }
        (shared.has_caught_up.then_some(shared.position)).ok_or(LocalError::Starting)
    }

    pub(super) fn has_caught_up(&self) -> bool {
        lock(&self.0).has_caught_up
    }

    /// A new follower's queue.
    pub(super) fn subscribe(&self) -> Arc<Mutex<Queue>> {
        let mut queue = Queue::default();
        queue.push(Change::Gap(Gap::Started));
        let queue = Arc::new(Mutex::new(queue));
        let mut shared = lock(&self.0);
        shared.queues.retain(|queue| queue.strong_count() > 0);
        shared.queues.push(Arc::downgrade(&queue));
        queue
    }

    /// The state has changed, and is still locked.
    pub(super) fn publish(&self, position: Position, change: impl Fn() -> Change) {
        let mut shared = lock(&self.0);
        shared.position = position;
        if !shared.has_caught_up {
            // Replayed ops are no news. Each follower begins with a gap.
            return;
        }
        shared.has_news = true;
        for queue in shared.queues.iter().filter_map(Weak::upgrade) {
            lock(&queue).push(change());
        }
    }

    /// The replica has ended a turn. Its position counts ops that change no state too. Waking the tasks only
    /// now takes one system call for a whole batch of ops.
    pub(super) fn end_turn(&self, progress: &Progress<'_>, has_other_news: bool) {
        let position = Position::of(&progress.last);
        let mut shared = lock(&self.0);
        let has_news = std::mem::take(&mut shared.has_news) || has_other_news;
        if has_news || shared.position != position || shared.has_caught_up != progress.has_caught_up
        {
            shared.position = position;
            shared.has_caught_up = progress.has_caught_up;
            let waiting = std::mem::take(&mut shared.waiting);
            drop(shared);
            drop(waiting);
        }
    }

    pub(super) fn stop(&self) {
        let mut shared = lock(&self.0);
        shared.is_stopped = true;
        shared.waiting.clear();
    }

    /// Calls `check` now and after all news, until it returns `Some` or the replica has stopped.
    pub(super) async fn wait_for<R>(
        &self,
        mut check: impl FnMut() -> Option<R>,
    ) -> Result<R, LocalError> {
        Held::refuse()?;
        if let Some(result) = check() {
            return Ok(result);
        }
        loop {
            let (sender, woken) = bounded(1);
            let is_stopped = {
                let mut shared = lock(&self.0);
                shared.waiting.retain(|sender| !sender.is_closed());
                shared.waiting.push(sender);
                shared.is_stopped
            };
            // News from before the registration wake nobody, so this checks after it.
            match check() {
                Some(result) => return Ok(result),
                None if is_stopped => return Err(LocalError::Stopped),
                None => woken.recv().await.unwrap_or(()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClientId, Context, OpNumber, UnixTime};

    /// The changes that wait after so many ops of this length.
    fn pending(ops: usize, length: usize) -> Vec<Change> {
        let mut queue = Queue::default();
        for op in 1..=ops as u64 {
            queue.push(Change::Applied {
                context: Context::new(OpNumber(op), ClientId(1), UnixTime(0)),
                command: vec![0; length],
                output: Vec::new(),
            });
        }
        std::iter::from_fn(|| queue.pop()).collect()
    }

    #[test]
    fn a_full_queue_becomes_a_gap_before_the_newest_op() {
        for (ops, length) in [(MAX_PENDING, 0), (32, 1 << 20)] {
            assert_eq!(pending(ops, length).len(), ops);
            let overflowed = pending(ops + 1, length);
            let [Change::Gap(Gap::Lagged), Change::Applied { context, .. }] = &overflowed[..]
            else {
                panic!("{} changes wait", overflowed.len());
            };
            assert_eq!(context.op, OpNumber(ops as u64 + 1));
        }
    }
}
