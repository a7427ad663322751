//! A file system of a limited size. The shipped [`Space`] decides what the log may do with it.

use std::cell::RefCell;
use std::rc::Rc;

use electrode_journal::forgetful::Forgetful;
use electrode_journal::space::{Space, Usage};

#[derive(Debug, Default)]
struct Bytes {
    /// 0: it has no limit.
    capacity: u64,
    /// What another program has taken.
    foreign: u64,
    /// The reserve file.
    held: u64,
}

/// A handle to it. It outlives the processes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Volume(Rc<RefCell<Bytes>>);

impl Volume {
    pub(crate) fn is_limited(&self) -> bool {
        self.0.borrow().capacity > 0
    }

    /// An operator adds space.
    pub(crate) fn enlarge(&self, bytes: u64) {
        self.0.borrow_mut().capacity += bytes;
    }

    /// The bytes that a write finds.
    pub(crate) fn available(&self, files: &Forgetful) -> u64 {
        let Bytes {
            capacity,
            foreign,
            held,
        } = *self.0.borrow();
        if capacity == 0 {
            return u64::MAX;
        }
        let own: usize = files.disk().seen.values().map(Vec::len).sum();
        capacity.saturating_sub(foreign + held + own as u64)
    }

    /// Another program takes all but so many bytes.
    pub(crate) fn fill(&self, files: &Forgetful, left: u64) {
        let taken = self.available(files).saturating_sub(left);
        self.0.borrow_mut().foreign += taken;
    }

    /// It gives them back.
    pub(crate) fn empty(&self) {
        self.0.borrow_mut().foreign = 0;
    }

    /// Space is freed or added until so many bytes are available. The simulator can't wait within a call.
    pub(crate) fn provide(&self, files: &Forgetful, bytes: u64) {
        let lacking = bytes.saturating_sub(self.available(files));
        let mut own = self.0.borrow_mut();
        let freed = lacking.min(own.foreign);
        own.foreign -= freed;
        own.capacity += lacking - freed;
    }

    pub(crate) fn set_reserve(&self, bytes: u64) {
        self.0.borrow_mut().held = bytes;
    }

    pub(crate) fn measure(&self, files: &Forgetful) -> Option<Space> {
        let Bytes { capacity, held, .. } = *self.0.borrow();
        let available = self.is_limited().then(|| self.available(files))?;
        let disk = files.disk();
        let lengths = disk
            .seen
            .iter()
            .map(|(name, bytes)| (name, bytes.len() as u64));
        Some(Space::new(
            (capacity, available),
            Usage::of(lengths),
            Some(held),
        ))
    }
}
