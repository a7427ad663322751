//! User space's half of a delegation ([`crate::abi::delegation`]).

use std::mem::offset_of;
use std::sync::atomic::{Ordering, fence};

use electrode_vr::OpNumber;
use zerocopy::IntoBytes;

use super::{Host, Memory, OpenSlot, Word};
use crate::abi::delegation::{
    Admitted, BUSY, Cached, Delegated, Grant, LastOrdered, OPEN, ORDERED_MASK, ORDERED_SHIFT,
    SERIAL_SHIFT, UNDECIDED, cache_index,
};
use crate::programs::Requests;

/// What the kernel has done in the last delegation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// How many ops it has ordered. Each is in the ring.
    pub ordered: u64,
    /// How many of them it has confirmed to their clients: all, or all but the last.
    pub confirmed: u64,
    /// Whether a program is ordering one more.
    pub busy: bool,
}

impl<M: Memory> Host<M> {
    /// The programs for whole requests that are loaded.
    #[must_use]
    pub fn requests(&self) -> Requests {
        self.requests
    }

    /// Says which those are.
    pub fn set_requests(&mut self, requests: Requests) {
        self.requests = requests;
    }

    /// Writes an entry of the clients. No delegation may be open, and no program busy.
    pub fn admit(&mut self, index: usize, client: &Admitted) {
        assert!(!self.delegated.1, "clients change between delegations");
        let at = offset_of!(Delegated, clients) + index * size_of::<Admitted>();
        self.memory.write_delegated(at, client.as_bytes());
    }

    /// Puts a read and the body of its reply into the cache, as [`Host::admit`] puts a client. Returns
    /// whether both are short enough.
    pub fn cache(&mut self, version: u64, read: &[u8], reply: &[u8]) -> bool {
        assert!(!self.delegated.1, "the cache changes between delegations");
        let mut cached = Cached {
            version,
            read_bytes: read.len() as u64,
            reply_bytes: reply.len() as u64,
            ..Cached::default()
        };
        let (Some(read_to), Some(reply_to)) = (
            cached.read.as_mut_bytes().get_mut(..read.len()),
            cached.reply.as_mut_bytes().get_mut(..reply.len()),
        ) else {
            return false;
        };
        read_to.copy_from_slice(read);
        reply_to.copy_from_slice(reply);
        let at = offset_of!(Delegated, cache) + cache_index(&cached.read) * size_of::<Cached>();
        self.memory.write_delegated(at, cached.as_bytes());
        true
    }

    /// Opens a delegation. All ops up to the grant's last one have to be committed.
    pub fn delegate(&mut self, grant: &Grant) {
        assert!(self.armed && self.primary, "an armed primary delegates");
        assert!(grant.ops <= ORDERED_MASK, "the word counts the ops");
        let at = offset_of!(Delegated, grant);
        self.memory.write_delegated(at, grant.as_bytes());
        self.delegated = (self.delegated.0.wrapping_add(1), true);
        let word = u64::from(self.delegated.0) << SERIAL_SHIFT | OPEN;
        self.memory.store(Word::Delegation, word);
    }

    /// Ends the delegation, if one is open. From here on no program answers a client, and none starts
    /// to order an op. One may be busy, though: see [`Host::progress`].
    pub fn recall(&mut self) {
        if std::mem::take(&mut self.delegated.1) {
            self.memory.fetch_add(Word::Delegation, OPEN.wrapping_neg());
            // A program that sees a later write has to see this one when it reads the word again.
            fence(Ordering::SeqCst);
        }
    }

    /// What the kernel has done so far. After a recall it is final, unless a program is busy.
    #[must_use]
    pub fn progress(&self) -> Progress {
        let word = self.memory.load(Word::Delegation);
        let ordered = word >> ORDERED_SHIFT & ORDERED_MASK;
        Progress {
            ordered,
            confirmed: ordered - u64::from(word & UNDECIDED != 0),
            busy: word & BUSY != 0,
        }
    }

    /// Takes over the open slot of the kernel's last op, which it hasn't confirmed. Returns a moment on
    /// the kernel's boot clock before that op was sent.
    pub fn adopt_slot(&mut self, op: OpNumber) -> u64 {
        // Every op before it is committed.
        self.open.clear();
        self.open.push_back(OpenSlot { op, reported: 0 });
        let at = offset_of!(Delegated, last) + offset_of!(LastOrdered, sent);
        self.memory.load(Word::Delegated(at))
    }
}
