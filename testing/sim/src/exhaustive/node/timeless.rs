//! The system below the driver while all states are explored. Nothing takes time, and nothing has
//! bytes. If something may happen in more than one way, it happens in all of them.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use electrode_driver::{
    Clock, Door, Driver, Fallible, Happened, Kernel, Network, Observer, Received, ReplyTo, Stopped,
    Storage, Wait, Waiting,
};
use electrode_fastpath::abi::RECORD_NOTICE;
use electrode_fastpath::host::Host;
use electrode_vr::message::{PreVote, PrepareHeld, PrepareOk};
use electrode_vr::{
    ClientId, Effect, Epoch, FastPathCommand, LifeSign, Message, Nonce, Note, OpNumber, Prepare,
    Promise, ReplicaId, Reply, RequestNumber, Role, Snapshot, Status, TailWrite, Time, UnixTime,
    View, Write,
};
use electrode_wire::admission::Refusal;

use super::Seen;
use super::log_disk::{LogDisk, WRITTEN};
use crate::checks::{Rule, Violation, acks, durable, promises};
use crate::exhaustive::choices::Choices;
use crate::exhaustive::memory::{Armed, Shared};

pub(super) const STOPS: Rule = Rule {
    name: "the driver never has to stop",
    source: "docs/internals/fast-path.md R1",
};

/// Claims of one event. More means that user space asks for ever.
const CLAIMS: usize = 64;
/// The first claims of an event may be lost to a record that doesn't come at once.
const IMPATIENT_CLAIMS: usize = 2;

/// The results of an event so far; taken apart when it ends.
#[derive(Default)]
pub(super) struct Making {
    /// The questions that were open when the event began.
    pub(super) asked: (Nonce, Option<Nonce>),
    pub(super) sent: Vec<(ReplicaId, Message)>,
    pub(super) seen: Vec<Seen>,
    pub(super) pre_vote: Option<View>,
    pub(super) broken: Option<Violation>,
    pub(super) claims: usize,
    /// A promise that isn't on disk yet.
    pub(super) promise: Option<Promise>,
    /// The same of an epoch.
    pub(super) epoch: Option<Arc<Epoch>>,
    /// How many observations there were before the latest step of the core.
    pub(super) step_began: usize,
    /// Whether it may die in the middle.
    pub(super) may_die: bool,
    /// The disk's report, until the driver asks for it.
    pub(super) persisted: Option<(View, OpNumber)>,
    /// The core before the input that it is being given.
    pub(super) before: Option<Snapshot>,
}

/// Why an event ends early.
pub(super) enum Ended {
    Died,
    /// The driver would stop with this.
    Stopped(String),
    /// A rule was broken. Later steps would only hide that.
    Broken,
}

/// A replica's memory and disk, amid an event.
pub(super) struct Timeless<'a> {
    pub(super) now: Time,
    /// The datagram that woke the driver, if one did.
    pub(super) received: Option<Received>,
    pub(super) host: &'a mut Host<Shared>,
    pub(super) has_programs: bool,
    pub(super) disk: &'a mut Option<Promise>,
    /// The epoch on disk, unless it is the first.
    pub(super) epoch: &'a mut Option<Arc<Epoch>>,
    /// In disk mode.
    pub(super) log_disk: Option<&'a mut LogDisk>,
    pub(super) making: &'a mut Making,
    pub(super) choices: &'a Rc<Choices>,
    /// How many messages were sent since the last flush.
    pub(super) waiting: usize,
}

impl Making {
    /// Keeps the first violation.
    pub(super) fn require(&mut self, rule: Rule, verdict: Result<(), String>) {
        if let Err(text) = verdict
            && self.broken.is_none()
        {
            self.broken = Some(Violation { rule, text });
        }
    }

    fn unbroken(&self) -> Result<(), Ended> {
        match self.broken {
            Some(_) => Err(Ended::Broken),
            None => Ok(()),
        }
    }

    /// Forgets the core's latest step: it is lost before any other replica or a client hears of it.
    /// Acks and replies have left, so they stay.
    fn forget_step(&mut self) {
        let said = |seen: &Seen| {
            matches!(
                seen,
                Seen::Acknowledged { .. }
                    | Seen::Held { .. }
                    | Seen::Replied { .. }
                    | Seen::ReadBegan
                    | Seen::ReadEnded { .. }
            )
        };
        let mut latest = self.seen.split_off(self.step_began);
        latest.retain(said);
        self.seen.append(&mut latest);
    }

    /// A message leaves, by user space or by a program.
    pub(super) fn leaves(&mut self, to: ReplicaId, mut message: Message) {
        // A sign of life decides only when timers end, and there is no time here.
        if let Some(sign) = message.sign_mut() {
            *sign = LifeSign(0);
        }
        if let Message::PrepareOk(PrepareOk { view, last_op, .. }) = message
            && last_op > OpNumber(0)
        {
            let op = last_op;
            self.seen.push(Seen::Acknowledged { view, op });
        }
        if let Message::PrepareHeld(PrepareHeld(PrepareOk {
            view, last_op: op, ..
        })) = message
        {
            self.seen.push(Seen::Held { view, op });
        }
        self.sent.push((to, message));
    }
}

impl Fallible for Timeless<'_> {
    type Error = Ended;
}

impl Clock for Timeless<'_> {
    fn now(&mut self) -> Time {
        self.now
    }

    fn wall(&mut self) -> UnixTime {
        UnixTime(0)
    }

    fn entropy(&mut self) -> Nonce {
        Nonce(0)
    }

    fn programs_clock(&mut self) -> Time {
        self.now
    }

    fn on_own_clock(&mut self, at: Time) -> Time {
        at
    }
}

impl Network for Timeless<'_> {
    fn receive(&mut self) -> Result<usize, Ended> {
        Ok(usize::from(self.received.is_some()))
    }

    fn received(&mut self, _door: &mut Door, _index: usize) -> Result<Received, Refusal> {
        self.received.take().ok_or(Refusal::NoSource)
    }

    fn send(&mut self, _door: &mut Door, _flags: u8, message: &Message, to: &[ReplicaId]) {
        match message {
            // Messages that put a doubt off make no difference here. Pre-votes aren't sent, since
            // any backup may begin a view change at any time.
            Message::Alive(_) | Message::AliveOk(_) => {}
            Message::PreVote(PreVote { view }) => self.making.pre_vote = Some(*view),
            message => {
                for to in to {
                    self.waiting += 1;
                    self.making.leaves(*to, message.clone());
                }
            }
        }
    }

    fn reply(&mut self, _door: &mut Door, _to: SocketAddr, _reply: ReplyTo<'_>) {
        unreachable!("clients have no addresses here")
    }

    fn flush(&mut self, _door: &mut Door) -> usize {
        std::mem::take(&mut self.waiting)
    }

    fn answer_status(&mut self, _: &Driver<'_>, _: Nonce, _: bool) -> Result<Vec<u8>, Refusal> {
        unreachable!("nobody asks here")
    }

    fn answer(&mut self, _door: &mut Door, _to: SocketAddr, _message: Vec<u8>) {
        unreachable!("nobody asks here")
    }
}

impl Storage for Timeless<'_> {
    fn store(&mut self, promise: Promise) -> Result<(), Ended> {
        // Earlier messages have left. Later ones wait until the promise is on disk.
        self.making.promise = Some(promise);
        Ok(())
    }

    fn remember(&mut self, epoch: &Arc<Epoch>) {
        self.making.epoch = Some(Arc::clone(epoch));
    }

    fn write(&mut self, write: Write, _: Option<electrode_vr::LogEnd>) -> Result<(), Ended> {
        let Some(disk) = &mut self.log_disk else {
            unreachable!("groups in memory mode write no log")
        };
        disk.write(write);
        Ok(())
    }

    fn copy_tail(&mut self, write: TailWrite) -> bool {
        self.log_disk
            .as_mut()
            .map(|disk| disk.copy_tail(write))
            .is_some()
    }

    /// A replica that waits for its disk waits until the disk has everything, or dies meanwhile.
    fn settled(&mut self) -> Result<bool, Ended> {
        self.die_or_go_on()?;
        self.sync_all();
        if let Some(promise) = self.making.promise.take() {
            *self.disk = Some(promise);
            // The epoch is on disk with the first promise in it.
            if let Some(epoch) = self.making.epoch.take() {
                *self.epoch = Some(epoch);
            }
            self.host.memory().state_mut().promised = promise.view;
        }
        Ok(true)
    }

    fn save_outvoted(&mut self, _: electrode_vr::GroupId, _: electrode_vr::SavedState) {
        // Nothing reads that file.
    }

    fn outvoted_saved(&mut self) -> bool {
        true
    }

    fn persisted(&mut self) -> Result<Option<(View, OpNumber)>, Ended> {
        Ok(self.making.persisted.take())
    }
}

impl Kernel for Timeless<'_> {
    type Memory = Shared;

    fn host(&mut self) -> Option<&mut Host<Shared>> {
        self.has_programs.then_some(self.host)
    }

    fn take_stored(&mut self, _door: &mut Door) -> Result<Option<Prepare>, Ended> {
        self.making.unbroken()?;
        let Some(record) = self.host.memory().take_record() else {
            return Ok(None);
        };
        // The host judges the record's generation.
        let mut front = record.generation.to_ne_bytes().to_vec();
        front.extend(0u64.to_ne_bytes());
        assert!(record.generation != RECORD_NOTICE && self.host.message(&front).is_some());
        Ok(Some(record.prepare))
    }

    /// Paths close by time, and there is none here.
    fn may_have_firewall(&self) -> bool {
        false
    }

    fn reach(&mut self, _door: &Door) {}

    fn carrier(&mut self, _bytes: usize, _plain: &mut Vec<ReplicaId>) -> Option<ReplicaId> {
        None
    }

    fn pause(&mut self, waiting: &Waiting) -> bool {
        // The record may still be on its way. After a fence the driver waits as long as a program
        // that owes one can go on. After a claim it doesn't wait for ever. Repeated claims in vain
        // change nothing until the record comes, so the search allows few of them.
        let patient = waiting.wait == Wait::Fence || self.making.claims > IMPATIENT_CLAIMS;
        (patient || self.choices.choose(2) == 0) && self.host.memory().run_promised()
    }
}

impl Observer for Timeless<'_> {
    fn note(&mut self, _note: Note) {}

    fn before(&mut self, driver: &Driver<'_>, effect: &Effect) -> Result<(), Ended> {
        self.making.unbroken()?;
        let index = driver.door().index();
        match effect {
            Effect::Persist(promise) => {
                let verdict = promises::persisted(*self.disk, *promise, index.index());
                self.making.require(promises::RULE, verdict);
            }
            Effect::Send { message, .. } | Effect::Broadcast(message) => {
                let verdict = promises::sent(message, *self.disk, index.index());
                self.making.require(promises::RULE, verdict);
                if let Message::PrepareOk(PrepareOk { op, last_op, .. }) = *message {
                    let now = driver.core().snapshot();
                    let verdict = acks::by_user_space(&now, op, last_op, index.index());
                    self.making.require(acks::RULE, verdict);
                    let verdict = self.acknowledged(last_op);
                    self.making.require(durable::RULE, verdict);
                }
            }
            Effect::Reply {
                client,
                request,
                reply: Reply::Done(bytes),
                ..
            } if *client != ClientId::GROUP && request.is_read() => {
                self.making.seen.push(Seen::ReadEnded {
                    number: u8::try_from(request.0 - RequestNumber::READS).expect("few reads"),
                    ops: bytes[0],
                });
            }
            Effect::Reply {
                client,
                request,
                reply: Reply::Done(bytes),
                ..
            } if *client != ClientId::GROUP => self.making.seen.push(Seen::Replied {
                client: u8::try_from(client.0 - 1).expect("few clients"),
                number: u8::try_from(request.0).expect("few requests"),
                place: bytes[0],
            }),
            Effect::FastPath(FastPathCommand::Arm { view, primary, .. }) => {
                let verdict = promises::arming(index.index(), *view, *self.disk);
                self.making.require(promises::RULE, verdict);
                // The programs may go on as soon as the tail names the generation, so the check has
                // to know it before.
                self.host.memory().state_mut().armed = Some(Armed {
                    generation: self.host.generation().wrapping_add(1),
                    view: *view,
                    primary: *primary,
                });
            }
            Effect::FastPath(FastPathCommand::Claim { last, .. }) => {
                self.making.claims += 1;
                if self.making.claims > CLAIMS {
                    let text = format!("{CLAIMS} claims for op {last} in one event");
                    return Err(Ended::Stopped(text));
                }
            }
            Effect::Write(_)
            | Effect::Reply { .. }
            | Effect::FastPath(_)
            | Effect::Note(_)
            | Effect::Members(_)
            | Effect::Removed { .. }
            | Effect::SaveOutvoted(..)
            | Effect::CopyTail(_)
            | Effect::Unfit(_) => {}
        }
        Ok(())
    }

    fn saw(&mut self, driver: &Driver<'_>, what: Happened<'_>) {
        match what {
            Happened::Given(_) => self.making.before = Some(driver.core().snapshot()),
            Happened::Stepped => self.stepped(driver),
            Happened::Fenced { .. } => self.host.memory().state_mut().armed = None,
            _ => {}
        }
    }
}

impl Timeless<'_> {
    /// The replica dies here, or goes on. If it dies, no other replica has heard of the core's
    /// latest step, since the messages of that step wait for this write.
    fn die_or_go_on(&mut self) -> Result<(), Ended> {
        let may_die = self.making.may_die && self.disk.is_some();
        if may_die && self.choices.choose(2) == 1 {
            self.making.forget_step();
            return Err(Ended::Died);
        }
        Ok(())
    }

    /// Everything that was written is durable.
    fn sync_all(&mut self) {
        if let Some(disk) = &mut self.log_disk {
            let synced = disk.sync_some(disk.waiting());
            let verdict = synced.map_err(|error| error.to_string());
            self.making.require(WRITTEN, verdict);
        }
    }

    /// User space acknowledges everything up to an op.
    fn acknowledged(&self, op: OpNumber) -> Result<(), String> {
        match &self.log_disk {
            Some(disk) if op > disk.op() => Err(format!(
                "op {op} is acknowledged; op {} is the last on disk",
                disk.op()
            )),
            _ => Ok(()),
        }
    }

    /// Notes the changes that the core made in this step.
    fn stepped(&mut self, driver: &Driver<'_>) {
        let Some(before) = self.making.before.take() else {
            return;
        };
        let after = driver.core().snapshot();
        let normal = after.status == Status::Normal;
        let primary = normal && after.role == Role::Primary;
        let entered = normal && (before.status != Status::Normal || before.view != after.view);
        let seen = &mut self.making.seen;
        self.making.step_began = seen.len();
        if entered && primary && driver.core().logged_loss() == Some(after.op) {
            seen.push(Seen::Lost {
                after: OpNumber(after.op.0 - 1),
            });
        }
        if entered {
            seen.push(Seen::Normal {
                view: after.view,
                digests: digests(driver, after.op),
            });
        }
        if primary {
            for (who, (_, op)) in after.peers.iter().enumerate() {
                let known = !entered && before.peers[who].1 == *op;
                if *op > OpNumber(0) && !known {
                    let who = ReplicaId(u8::try_from(who).expect("few replicas"));
                    let (view, op) = (after.view, *op);
                    seen.push(Seen::Believed { view, who, op });
                }
            }
        }
        if after.commit > before.commit {
            seen.push(Seen::Committed {
                view: after.view,
                primary,
                own: self.log_disk.as_ref().map_or(after.op, |disk| disk.op()),
                commit: after.commit,
                digests: digests(driver, after.commit),
            });
        }
        let verdict = promises::normal(&after, *self.disk, driver.door().index().index());
        self.making.require(promises::RULE, verdict);
    }
}

/// The digests of ops 1 to `end`; 0 for those that a checkpoint covers.
fn digests(driver: &Driver<'_>, end: OpNumber) -> Vec<u64> {
    let digest = |op| driver.core().log_digest_at(OpNumber(op));
    (1..=end.0)
        .map(|op| digest(op).map_or(0, |digest| digest.0))
        .collect()
}

impl From<Stopped> for Ended {
    fn from(stopped: Stopped) -> Ended {
        Ended::Stopped(stopped.to_string())
    }
}
