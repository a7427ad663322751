//! The interface between the driver and the system that it runs on, with hooks for an observer.

use std::net::SocketAddr;
use std::sync::Arc;

use electrode_fastpath::host::{Host, Memory};
use electrode_vr::{
    Effect, Epoch, GroupId, Input, LogBounds, LogEnd, Message, Nonce, Note, OpNumber, Prepare,
    Promise, ReplicaId, Reply, SavedState, Time, UnixTime, View, Write,
};
use electrode_wire::Question;
use electrode_wire::admission::Refusal;

use crate::{Door, Driver, Received, Taken};

/// Nanoseconds in a millisecond.
const MS: u64 = 1_000_000;
/// How long a record that the kernel promised may take to come out of the ring, in nanoseconds.
const FENCE_PATIENCE: u64 = 1000 * MS;
/// The same after a lost claim, where the core asks again anyway.
const CLAIM_PATIENCE: u64 = 10 * MS;

/// A machine that a replica runs on: everything that differs between Linux and a simulated one. It
/// has several parts, each a trait of its own, and is implemented for whatever has all of them.
pub trait System: Clock + Network + Storage + Kernel + Observer {}

impl<Y: Clock + Network + Storage + Kernel + Observer> System for Y {}

/// A part of a system that may fail.
pub trait Fallible {
    /// The error with which a driver on this system ends.
    type Error: From<crate::Stopped>;
}

/// Time and randomness.
pub trait Clock {
    /// The clock: it goes on while the machine is suspended, and never back.
    fn now(&mut self) -> Time;
    /// The wall clock, which people may set: for the time of ops. 0 where there is none.
    fn wall(&mut self) -> UnixTime;
    /// Fresh randomness, for jitter and nonces.
    fn entropy(&mut self) -> Nonce;
    /// The programs' clock: it may stand still while the machine is suspended.
    fn programs_clock(&mut self) -> Time;
    /// A time on the programs' clock, on the clock of [`Clock::now`].
    fn on_own_clock(&mut self, at: Time) -> Time;
    /// Lets other threads run for a moment. This one has done work that no client waits for, from
    /// `since` until `now`.
    fn make_way(&mut self, _since: Time, _now: Time) {}
    /// By how many nanoseconds [`Clock::now`] is ahead of the kernel's boot clock.
    fn boot_offset(&mut self) -> i64 {
        0
    }
}

/// The socket. A system that has bytes passes them through the [`Door`] that it is given; one
/// without bytes needn't.
pub trait Network: Fallible {
    /// Receives up to [`BATCH`](crate::BATCH) datagrams, and says how many messages they have. Fewer
    /// than [`BATCH`](crate::BATCH) means that no more are there.
    ///
    /// # Errors
    /// The system refuses a call that it should never refuse.
    fn receive(&mut self) -> Result<usize, Self::Error>;
    /// The `index`-th message of the last batch, admitted by `door`.
    ///
    /// # Errors
    /// The message is refused; [`Network::refused`] is told.
    fn received(&mut self, door: &mut Door, index: usize) -> Result<Received, Refusal>;
    /// The `index`-th message of the last batch was refused.
    fn refused(&mut self, _index: usize, _refusal: Refusal) {}
    /// A message goes to these replicas; it leaves with [`Network::flush`] at the latest. A message
    /// that is longer than a packet leaves in parts: [`Door::goes_whole`].
    fn send(&mut self, door: &mut Door, flags: u8, message: &Message, to: &[ReplicaId]);
    /// Sends a Prepare to all other replicas behind long ones that are on their way on streams. False:
    /// there are none, and nothing was sent.
    fn send_behind(&mut self, _door: &mut Door, _message: &Message) -> bool {
        false
    }
    /// A replica whose stream has brought bytes since this was last said, and what they belong to.
    fn take_arriving(&mut self) -> Option<(SocketAddr, electrode_vr::Arriving)> {
        None
    }
    /// A reply goes to a client; it leaves with [`Network::flush`] at the latest.
    fn reply(&mut self, door: &mut Door, to: SocketAddr, reply: ReplyTo<'_>);
    /// Sends everything that is waiting, in order, and the parts that the door has
    /// ([`Door::give_parts`]). Returns how many datagrams left.
    fn flush(&mut self, door: &mut Door) -> usize;
    /// The encoded answer to a question about this replica's status. Without `sees_all` it has only the public part.
    ///
    /// # Errors
    /// The question isn't answered.
    fn answer_status(
        &mut self,
        driver: &Driver<'_>,
        nonce: Nonce,
        sees_all: bool,
    ) -> Result<Vec<u8>, Refusal>;
    /// An encoded answer goes to the address that asked.
    fn answer(&mut self, door: &mut Door, to: SocketAddr, message: Vec<u8>);
}

/// The disk of the promise, and in disk mode of the log.
pub trait Storage: Fallible {
    /// Begins to make the promise durable, and every write before it; [`Storage::settled`] says when
    /// it survives a crash.
    ///
    /// # Errors
    /// The replica ends. A promise that can't be written just now is no error: the system tries
    /// again, and the promise isn't settled meanwhile.
    fn store(&mut self, promise: Promise) -> Result<(), Self::Error>;
    /// The group has entered this epoch: every promise from now on is stored together with it.
    fn remember(&mut self, epoch: &Arc<Epoch>);
    /// Takes a write to the log, in disk mode. For an Enter, and all before it, [`Storage::settled`]
    /// says when it is durable. The log is committed up to `committed`.
    ///
    /// # Errors
    /// The log can't be written: the replica ends.
    fn write(&mut self, write: Write, committed: Option<LogEnd>) -> Result<(), Self::Error>;
    /// Changes the copy of the log's tail at once. Returns whether that has worked.
    fn copy_tail(&mut self, _write: electrode_vr::TailWrite) -> bool {
        false
    }

    /// Whether the promise that was stored, or the Enter that was written last, is durable. The
    /// disk wakes a thread that waits for this.
    ///
    /// # Errors
    /// As for [`Storage::write`].
    fn settled(&mut self) -> Result<bool, Self::Error>;
    /// The last append that is durable, if there is a new one.
    ///
    /// # Errors
    /// As for [`Storage::write`].
    fn persisted(&mut self) -> Result<Option<(View, OpNumber)>, Self::Error>;
    /// Begins to write an outvoted state of this group to a backup file. A file that can't be
    /// written just now is no error: the system tries again.
    fn save_outvoted(&mut self, group: GroupId, state: SavedState);
    /// The next such state has acknowledged writes that the group has lost. The system records that
    /// before it writes the state.
    fn record_loss(&mut self) {}
    /// Whether that file is durable. The driver asks in every turn until it is.
    fn outvoted_saved(&mut self) -> bool;
    /// Whether the disk of the log was asked for something and hasn't answered for
    /// [`DISK_HANGS`](crate::DISK_HANGS).
    fn disk_hangs(&mut self, _now: Time) -> bool {
        false
    }
    /// The bounds of the log on disk have changed.
    fn bound_log(&mut self, _bounds: LogBounds) {}
    /// Whether the log's disk is short of room, which a checkpoint may free.
    fn wants_checkpoint(&mut self, _now: Time) -> bool {
        false
    }
    /// Whether files of the log have vanished, and [`Storage::rewrite`] hasn't been called since.
    fn wants_rewrite(&self) -> bool {
        false
    }
    /// Replaces the log on disk by this checkpoint and this [`Write::Enter`], which sum up all writes so far.
    fn rewrite(&mut self, _checkpoint: Option<electrode_vr::StoredCheckpoint>, _log: Write) {}
    /// Whether the log's disk has too little room for more data.
    fn disk_is_low(&self) -> bool {
        false
    }
    /// Whether the log waits for room on its disk.
    fn disk_is_full(&self) -> bool {
        false
    }
}

/// The kernel's part.
pub trait Kernel: Fallible {
    /// The memory that the fast path's programs share with user space.
    type Memory: Memory;

    /// User space's half of the fast path, if there is one. It may arrive, fenced, between two
    /// turns, and then stays. The driver brings its group, members and keys up to date.
    fn host(&mut self) -> Option<&mut Host<Self::Memory>>;
    /// From now on copies go to the other replicas that `door` names.
    fn reach(&mut self, door: &Door);
    /// The next Prepare in the ring.
    ///
    /// # Errors
    /// It can't be read: [`Stopped::BadRecord`](crate::Stopped::BadRecord).
    fn take_stored(&mut self, door: &mut Door) -> Result<Option<Prepare>, Self::Error>;
    /// The replica to which one packet of `bytes` bytes may be sent, so that the kernel copies it
    /// to every other replica except those in `plain` (appended). `None`: all replicas get plain
    /// messages.
    fn carrier(&mut self, bytes: usize, plain: &mut Vec<ReplicaId>) -> Option<ReplicaId>;
    /// How many copies the kernel ever made of packets to a carrier; `None` on a system that
    /// doesn't count them.
    fn copies(&mut self) -> Option<u64> {
        None
    }
    /// The kernel made too few of the copies that it was asked for, and gets no more broadcasts for
    /// a while.
    fn bypassed(&mut self, _wanted: u64, _made: u64) {}
    /// The kernel makes its copies again.
    fn copies_again(&mut self) {}
    /// Whether the interface or the programs on it have changed since the last call.
    fn interface_changed(&mut self) -> bool {
        false
    }
    /// How many Prepares a backup's kernel ever took; `None` on a system that doesn't count them.
    fn taken(&mut self) -> Option<Taken> {
        None
    }
    /// The answers of this backup's kernel don't arrive, so user space answers for a while.
    fn answers_lost(&mut self) {}
    /// The kernel's answers arrive again.
    fn answers_arrive(&mut self) {}
    /// Whether programs may answer this client, whose packets they would send past the network stack.
    fn may_answer(&mut self, _client: SocketAddr) -> bool {
        true
    }
    /// Whether a firewall may filter the socket's datagrams. Only a test's system has none.
    fn may_have_firewall(&self) -> bool {
        true
    }
    /// How many datagrams the network stack ever refused to send, as it does for an output rule.
    fn refused_sends(&mut self) -> u64 {
        0
    }
    /// How many requests of clients the programs ever answered; `None` on a system that doesn't count
    /// them.
    fn answered(&mut self) -> Option<u64> {
        None
    }
    /// Waits a moment for a program that hasn't submitted its record. Returns false when the
    /// program has had time enough.
    fn pause(&mut self, waiting: &Waiting) -> bool;
}

/// The people and programs that watch a replica. All but the first method do nothing by default.
pub trait Observer: Fallible {
    /// Something that a person should know.
    fn note(&mut self, note: Note);
    /// Whether an admitted datagram reaches the core. An observer can lose it here.
    fn reaches(&mut self, _driver: &Driver<'_>, _received: &Received) -> bool {
        true
    }
    /// Called right before an effect takes place.
    ///
    /// # Errors
    /// The observer lets the replica crash here.
    fn before(&mut self, _driver: &Driver<'_>, _effect: &Effect) -> Result<(), Self::Error> {
        Ok(())
    }
    /// Called when something happened that is no effect.
    fn saw(&mut self, _driver: &Driver<'_>, _what: Happened<'_>) {}
}

/// A reply, and the question that it answers.
#[derive(Clone, Copy, Debug)]
pub struct ReplyTo<'a> {
    /// The question.
    pub question: Question,
    /// The replica's view.
    pub view: View,
    /// The answer.
    pub reply: &'a Reply,
    /// Whether it may leave in a pack ([`electrode_wire::pack`]).
    pub packs: bool,
    /// The op's number, for a client that asked for it.
    pub op: Option<OpNumber>,
}

/// An event for an observer.
#[derive(Clone, Copy, Debug)]
pub enum Happened<'a> {
    /// The core is about to get this input.
    Given(&'a Input),
    /// The core has taken the input.
    Stepped,
    /// The core is about to get acknowledgements of this op, from its quorum slot.
    Counted {
        /// The op.
        op: OpNumber,
        /// Bit `i` is replica `i`.
        acks: u16,
    },
    /// The kernel's part was armed.
    Armed {
        /// For this view.
        view: View,
        /// Whether this replica is the view's primary.
        primary: bool,
    },
    /// The kernel's part was fenced. The driver hasn't taken all accepted ops yet.
    Fenced {
        /// The last op that the kernel accepted.
        last_op: OpNumber,
    },
    /// User space was first to append these ops.
    Claimed {
        /// The log's end so far.
        after: OpNumber,
        /// The last of them.
        last: OpNumber,
    },
    /// The quorum slot of this op is open.
    SlotOpened {
        /// The op.
        op: OpNumber,
    },
    /// The group has an id now.
    Joined,
}

/// Why the driver waits for a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// After a fence: the kernel had accepted the record's ops.
    Fence,
    /// After a lost claim: the kernel was first to append.
    Claim,
}

/// The wait for a record that the kernel promised and that isn't out of the ring yet.
#[derive(Clone, Copy, Debug)]
pub struct Waiting {
    /// Why the driver waits.
    pub wait: Wait,
    /// When the wait ends.
    pub until: Time,
    /// How often the ring was looked at in vain.
    pub looks: usize,
}

impl Waiting {
    pub(crate) fn begin(wait: Wait, now: Time) -> Waiting {
        let patience = match wait {
            Wait::Fence => FENCE_PATIENCE,
            Wait::Claim => CLAIM_PATIENCE,
        };
        Waiting {
            wait,
            until: now.plus(patience),
            looks: 0,
        }
    }

    /// Waits a moment; false when the wait has ended.
    pub(crate) fn pause<Y: Kernel>(&mut self, system: &mut Y) -> bool {
        self.looks += 1;
        system.pause(self)
    }
}
