//! The client's half of the protocol (VR Revisited, section 4.1, steps 1 and 7), without I/O, clock
//! or randomness.
//!
//! A session begins with its registration. It is named by that registration's op number. A random
//! token proves that the session is this client's, and identifies a repeated registration. The
//! session numbers its requests from 1 without a gap, and keeps up to a window of them in flight.
//! An unanswered request is sent again, first to the supposed primary, then to all replicas. When a
//! request's deadline has passed, the caller gets an error, but the session goes on sending it as
//! long as later requests are in flight: the replicas may hold those back until it arrives.
//! Afterwards a new session begins.

mod close;
mod evidence;
mod members;
mod nearest;
mod reads;
mod registration;

use std::collections::VecDeque;

use electrode_vr::{
    ClientId, GroupId, MAX_REPLICAS, Members, OpNumber, Payload, ReplicaId, RequestNumber,
    SplitMix64, Time, Token, View,
};
use electrode_wire::{
    ClientKey, Cookie, Envelope, FLAG_AGAIN, FLAG_KERNEL, FLAG_NUMBER, FLAG_PACKS, Question,
    ReplyRef, ReplyView, encode_request,
};

use crate::RequestError;
use evidence::Evidence;
use registration::Registration;

const MS: u64 = 1_000_000;

/// A client sees the members as a replica would that isn't one of them.
const NO_REPLICA: ReplicaId = ReplicaId(MAX_REPLICAS as u8);

/// The bounds and times of a session.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The group's size when it began.
    pub replicas: usize,
    /// Most requests in flight; not more than the replicas keep replies for (64 unless they are
    /// configured otherwise).
    pub window: usize,
    /// Most requests that wait for the window.
    pub queue: usize,
    /// The longest operation, in bytes.
    pub op_bytes: usize,
    /// The wait before the first retry of a request, in nanoseconds. It doubles with each retry.
    pub retry: u64,
    /// The longest wait before a retry, in nanoseconds.
    pub retry_most: u64,
}

impl Settings {
    /// Settings for a group of `replicas` on a LAN. Retries are so frequent that clients notice a
    /// new primary soon.
    #[must_use]
    pub fn new(replicas: usize) -> Settings {
        Settings {
            replicas,
            window: 64,
            queue: 4096,
            op_bytes: 1 << 20,
            retry: 50 * MS,
            retry_most: 100 * MS,
        }
    }
}

/// The client's sessions, one after the other. The caller's `token` identifies its requests.
#[derive(Debug)]
pub struct Session {
    settings: Settings,
    entropy: SplitMix64,
    /// The last cookie from each replica. It proves that this client receives at its source
    /// address.
    cookies: Vec<Cookie>,
    /// Whether a replica takes packs, as far as its answers show.
    packs: [bool; MAX_REPLICAS],
    token: Token,
    /// The session's name; None before it is registered.
    client: Option<ClientId>,
    /// The registration, while requests wait for a session.
    registration: Option<Registration>,
    /// A random name for reads, which belong to no session.
    reader: ClientId,
    next: RequestNumber,
    /// Whether a number will never be executed, so that no later one can be: the next request
    /// begins a new session.
    spent: bool,
    group: GroupId,
    view: View,
    /// The last view whose primary has called this client.
    called: Option<View>,
    /// The view that has sent this client away, until a request is done again.
    left: Option<View>,
    /// The members that it knows, and the number of their epoch.
    members: Members,
    epoch: u32,
    news: members::News,
    nearest: nearest::Nearest,
    evidence: Evidence,
    pending: VecDeque<Pending>,
    /// Reads in flight, at most as many as may wait in the queue. They have numbers of their own,
    /// and belong to no session.
    reads: VecDeque<Pending>,
    next_read: u64,
    queue: VecDeque<Queued>,
    failed: VecDeque<Failed>,
    /// Whether a request has wanted its op's number. All later ones ask for it, so that they can share a
    /// datagram.
    numbers: bool,
    /// Whether other sessions of this process have requests in flight.
    crowded: bool,
    /// How long the last request or registration took, if deadlines follow that.
    latency_ns: Option<u64>,
}

/// What the caller wants to hear of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// The state machine's result.
    Result,
    /// That it is committed. It gets the result too, unless the primary's kernel answers.
    Commit,
    /// The same, and the op's number.
    Number,
}

/// A datagram to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transmit<'a> {
    /// The receiver.
    pub to: ReplicaId,
    /// Its envelope.
    pub envelope: Envelope,
    /// The question that it asks.
    pub question: Question,
    /// The receiver's last cookie.
    pub cookie: Cookie,
    /// The operation.
    pub op: &'a [u8],
    /// The same, if it was submitted as a payload.
    pub payload: Option<&'a Payload>,
    /// Whether it may leave in a pack with others ([`electrode_wire::pack`]): the receiver takes
    /// packs.
    pub packs: bool,
}

impl Transmit<'_> {
    /// One without an operation, with the receiver's cookie among these.
    fn bare(to: ReplicaId, envelope: Envelope, question: Question, cookies: &[Cookie]) -> Self {
        Transmit {
            to,
            envelope,
            question,
            cookie: cookies[to.index()],
            op: &[],
            payload: None,
            packs: false,
        }
    }

    /// Encodes it in place of what is in `datagram`, signed if there is a key.
    pub fn encode(&self, key: Option<&ClientKey>, datagram: &mut Vec<u8>) {
        let (envelope, question, cookie) = (&self.envelope, self.question, self.cookie);
        match key {
            Some(key) => key.encode_request(envelope, question, cookie, self.op, datagram),
            None => encode_request(envelope, question, cookie, self.op, datagram),
        }
    }
}

/// A request that was executed, once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Done<'a> {
    /// The caller's token.
    pub token: u64,
    /// The state machine's result; empty if the primary's kernel answered a request that wanted none.
    pub result: &'a [u8],
    /// The op's number, if the request wanted it or the kernel answered.
    pub number: Option<OpNumber>,
    /// The operation, returned so that its buffer can be used again.
    pub op: Vec<u8>,
}

/// A request that failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failed {
    /// The caller's token.
    pub token: u64,
    /// The reason.
    pub error: RequestError,
}

/// The operation of a request.
#[derive(Debug)]
enum Op {
    /// A buffer, which [`Done`] returns.
    Buffer(Vec<u8>),
    /// Bytes that a replica in the same process can keep.
    Shared(Payload),
}

impl std::ops::Deref for Op {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Op::Buffer(buffer) => buffer,
            Op::Shared(payload) => payload,
        }
    }
}

impl Op {
    fn payload(&self) -> Option<&Payload> {
        match self {
            Op::Buffer(_) => None,
            Op::Shared(payload) => Some(payload),
        }
    }

    fn into_buffer(self) -> Vec<u8> {
        match self {
            Op::Buffer(buffer) => buffer,
            Op::Shared(_) => Vec::new(),
        }
    }
}

/// A request without a number yet.
#[derive(Debug)]
struct Queued {
    token: u64,
    op: Op,
    wanted: Wanted,
    since: Time,
    deadline: Time,
}

/// A request in flight.
#[derive(Debug)]
struct Pending {
    number: RequestNumber,
    asked: Queued,
    /// Whether its caller has got an error already.
    abandoned: bool,
    /// Number of retries.
    retries: u32,
    retry_at: Time,
    due: Due,
    /// Whether the kernel was allowed to answer it.
    offered: bool,
    /// Whether a reply lacked the number that it wants.
    unnumbered: bool,
    /// The replica that has this read in the primary's place.
    near: Option<ReplicaId>,
}

impl Pending {
    fn new(number: RequestNumber, asked: Queued, now: Time) -> Pending {
        Pending {
            number,
            asked,
            abandoned: false,
            retries: 0,
            retry_at: now,
            due: Due::Primary,
            offered: false,
            unnumbered: false,
            near: None,
        }
    }

    fn retry_if_due(&mut self, now: Time) {
        // A request that is due already hasn't been sent yet.
        if self.due == Due::Nobody && self.retry_at <= now {
            self.retries += 1;
            self.due = if self.retries > 1 {
                Due::All
            } else {
                Due::Primary
            };
        }
    }
}

/// The replicas that a request has to be sent to now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Due {
    Nobody,
    Primary,
    All,
    /// A replica that has sent a cookie.
    Only(ReplicaId),
}

impl Due {
    fn is_for(self, to: ReplicaId, primary: ReplicaId) -> bool {
        match self {
            Due::Nobody => false,
            Due::Primary => to == primary,
            Due::All => true,
            Due::Only(one) => to == one,
        }
    }
}

impl Session {
    /// A session that hasn't begun. `entropy` must be random and secret, since the session's token
    /// is made from it.
    #[must_use]
    pub fn new(settings: Settings, entropy: u64) -> Session {
        let count = settings.replicas;
        let mut session = Session {
            evidence: Evidence::default(),
            cookies: vec![Cookie(0); MAX_REPLICAS],
            packs: [false; MAX_REPLICAS],
            settings,
            entropy: SplitMix64(entropy),
            token: Token(0),
            client: None,
            registration: None,
            reader: ClientId(0),
            next: RequestNumber(1),
            spent: true,
            group: GroupId(0),
            view: View(0),
            called: None,
            left: None,
            members: Members::new(count, NO_REPLICA),
            epoch: 0,
            news: members::News::default(),
            nearest: nearest::Nearest::default(),
            pending: VecDeque::new(),
            reads: VecDeque::new(),
            next_read: RequestNumber::READS,
            queue: VecDeque::new(),
            failed: VecDeque::new(),
            numbers: false,
            crowded: false,
            latency_ns: None,
        };
        session.reader = ClientId(session.random() | RequestNumber::READS);
        session.renew();
        session
    }

    /// Takes a request. It ends as [`Done`] or [`Failed`] by `deadline`. Call [`Session::transmit`]
    /// afterwards.
    ///
    /// # Errors
    /// [`RequestError::TooLarge`] and [`RequestError::QueueFull`]: the request was not taken.
    pub fn submit(
        &mut self,
        now: Time,
        token: u64,
        op: Vec<u8>,
        deadline: Time,
    ) -> Result<(), RequestError> {
        self.submit_for(Wanted::Result, now, token, op, deadline)
    }

    /// As [`Session::submit`], for a caller in a replica's process.
    ///
    /// # Errors
    /// As [`Session::submit`].
    pub fn submit_shared(
        &mut self,
        now: Time,
        token: u64,
        op: Payload,
        deadline: Time,
    ) -> Result<(), RequestError> {
        self.enqueue(Wanted::Result, now, token, Op::Shared(op), deadline)
    }

    /// As [`Session::submit`], for a caller that may want less than the result.
    ///
    /// # Errors
    /// As [`Session::submit`].
    pub fn submit_for(
        &mut self,
        wanted: Wanted,
        now: Time,
        token: u64,
        op: Vec<u8>,
        deadline: Time,
    ) -> Result<(), RequestError> {
        self.enqueue(wanted, now, token, Op::Buffer(op), deadline)
    }

    fn enqueue(
        &mut self,
        wanted: Wanted,
        now: Time,
        token: u64,
        op: Op,
        deadline: Time,
    ) -> Result<(), RequestError> {
        self.numbers |= wanted == Wanted::Number;
        self.check_limits(op.len(), self.queue.len())?;
        self.queue.push_back(Queued {
            token,
            op,
            wanted,
            since: now,
            deadline,
        });
        self.admit(now);
        Ok(())
    }

    /// Refuses an operation of this length that would wait behind so many others.
    fn check_limits(&self, length: usize, waiting: usize) -> Result<(), RequestError> {
        let limit = self.settings.op_bytes;
        if length > limit {
            return Err(RequestError::TooLarge { length, limit });
        }
        if waiting >= self.settings.queue {
            return Err(RequestError::QueueFull { waiting });
        }
        Ok(())
    }

    /// Says whether other sessions that share this one's datagrams have requests in flight. A request is
    /// offered to the primary's kernel only while it is alone: several are cheaper in one datagram.
    pub fn set_crowded(&mut self, crowded: bool) {
        self.crowded = crowded;
    }

    /// Gives each datagram that is due to `send`.
    pub fn transmit(&mut self, now: Time, mut send: impl FnMut(Transmit<'_>)) {
        // A request names its client's key in the epoch, if there is one (`ClientKey::sign`).
        let envelope = Envelope::of_client(self.group);
        self.transmit_news(envelope, &mut send);
        self.transmit_probe(envelope, &mut send);
        self.transmit_registration(now, envelope, &mut send);
        self.transmit_list(now, envelope, false, &mut send);
        self.transmit_list(now, envelope, true, &mut send);
    }

    fn transmit_list(
        &mut self,
        now: Time,
        envelope: Envelope,
        reads: bool,
        send: &mut impl FnMut(Transmit<'_>),
    ) {
        let primary = self.members.primary(self.view);
        let (client, token) = if reads {
            (self.reader, Token(0))
        } else {
            (self.client.unwrap_or_default(), self.token)
        };
        let alone = !self.crowded && self.pending.len() + self.reads.len() == 1;
        let mut list = std::mem::take(if reads {
            &mut self.reads
        } else {
            &mut self.pending
        });
        for pending in &mut list {
            let due = std::mem::replace(&mut pending.due, Due::Nobody);
            if due == Due::Nobody {
                continue;
            }
            pending.retry_at = now.plus(self.wait_after(pending.retries));
            // A retry leaves alone: perhaps the replica takes no packs any more.
            let first = pending.retries == 0;
            let offers = first && alone && (reads || pending.asked.wanted != Wanted::Result);
            pending.offered |= offers;
            let flag = |flag, is_set| if is_set { flag } else { 0 };
            let envelope = Envelope {
                flags: flag(FLAG_PACKS, first)
                    | flag(FLAG_KERNEL, offers)
                    | flag(FLAG_AGAIN, pending.offered && pending.retries == 1)
                    | flag(FLAG_NUMBER, self.numbers),
                ..envelope
            };
            for to in self.members.voters() {
                if due.is_for(to, primary) {
                    self.evidence.sent(to);
                    self.packs[to.index()] &= first;
                    let question = Question {
                        client,
                        token,
                        request: pending.number,
                    };
                    send(Transmit {
                        to,
                        envelope,
                        question,
                        cookie: self.cookies[to.index()],
                        op: &pending.asked.op,
                        payload: pending.asked.op.payload(),
                        packs: self.packs[to.index()],
                    });
                }
            }
        }
        if reads {
            self.reads = list;
        } else {
            self.pending = list;
        }
    }

    /// Takes a reply that arrived from the address of replica `from`. Replies to other sessions and
    /// of other groups change nothing.
    pub fn on_reply<'a>(
        &mut self,
        now: Time,
        from: ReplicaId,
        reply: &ReplyView<'a>,
    ) -> Option<Done<'a>> {
        let Question {
            client,
            token,
            request,
        } = reply.question;
        if client == ClientId::GROUP {
            self.nearest.on_reply(from, request);
            self.on_news(reply);
            return None;
        }
        let registers = client == ClientId::NOBODY;
        let reads = !registers && request.is_read();
        let mine = if reads {
            client == self.reader
        } else {
            token == self.token && (registers || self.client == Some(client))
        };
        if reply.envelope.sender != from.0 || !mine || self.ignore_group(reply) {
            return None;
        }
        self.hear_of_epoch(now, from, reply.envelope.epoch);
        self.packs[from.index()] |= reply.envelope.flags & FLAG_PACKS != 0;
        if self.is_call(from, reply) {
            self.called = Some(reply.view);
            self.ask_primary();
            return None;
        }
        if registers {
            self.on_registration_reply(now, reply);
            return None;
        }
        if reads {
            return self.on_read_reply(now, from, reply);
        }
        let mut pending = self.pending.iter();
        let index = pending.position(|pending| pending.number == request)?;
        self.learn_view(reply.view);
        self.on_request_reply(now, index, reply)
    }

    /// The answer to the pending request with this index.
    fn on_request_reply<'a>(
        &mut self,
        now: Time,
        index: usize,
        reply: &ReplyView<'a>,
    ) -> Option<Done<'a>> {
        match reply.reply {
            ReplyRef::Done(result) => self.on_done(now, index, result, reply.op),
            ReplyRef::Committed(op) if self.pending[index].offered => {
                self.on_done(now, index, &[], Some(op))
            }
            ReplyRef::ResultTooLarge { length } => {
                self.on_failed(now, index, RequestError::result_too_large(length))
            }
            // The reply's view has told the primary already.
            ReplyRef::NotPrimary => None,
            ReplyRef::Busy { retry_after_ms } => {
                let wait = (u64::from(retry_after_ms) * MS).clamp(MS, self.settings.retry_most);
                self.pending[index].retry_at = now.plus(wait);
                // The primary lives, so the next retry goes to it alone.
                self.pending[index].retries = 0;
                None
            }
            // A primary that was cut off doesn't know sessions that were registered without it.
            ReplyRef::NoSession if reply.view < self.view => {
                self.pending[index].retries = self.pending[index].retries.max(1);
                None
            }
            ReplyRef::NoSession => {
                // The outcome of every request in flight is unknown.
                for pending in std::mem::take(&mut self.pending) {
                    self.fail(pending, RequestError::SessionLost);
                }
                self.spent = true;
                self.admit(now);
                None
            }
            ReplyRef::TooLarge { limit } => {
                let limit = usize::try_from(limit).unwrap_or(usize::MAX);
                let length = self.pending[index].asked.op.len();
                self.settings.op_bytes = self.settings.op_bytes.min(limit);
                // Its number will never be executed, and so no later one.
                self.spent = true;
                self.on_failed(now, index, RequestError::TooLarge { length, limit })
            }
            ReplyRef::Forbidden => {
                // Its number will never be executed, and so no later one.
                self.spent = true;
                self.on_failed(now, index, RequestError::Forbidden)
            }
            ReplyRef::Unavailable => {
                // There may be another primary already, so the next retry goes to all replicas.
                self.pending[index].retries = self.pending[index].retries.max(1);
                self.ask_all(reply.view);
                None
            }
            // The request wasn't a read or a registration, or offered to the kernel.
            ReplyRef::NotRead | ReplyRef::Registered(_) | ReplyRef::Committed(_) => None,
        }
    }

    /// The pending request with this index ends without a result.
    fn on_failed<'a>(&mut self, now: Time, index: usize, error: RequestError) -> Option<Done<'a>> {
        let pending = self.pending.remove(index)?;
        self.fail(pending, error);
        self.retire_if_nobody_waits();
        self.admit(now);
        None
    }

    /// The pending request with this index was executed, or is sure to be.
    fn on_done<'a>(
        &mut self,
        now: Time,
        index: usize,
        result: &'a [u8],
        number: Option<OpNumber>,
    ) -> Option<Done<'a>> {
        let pending = &mut self.pending[index];
        let lacks_number = pending.asked.wanted == Wanted::Number && number.is_none();
        // A new primary answers as the last request that it has seen asked it to, which may be an earlier one.
        if lacks_number && !std::mem::replace(&mut pending.unnumbered, true) {
            pending.due = Due::Primary;
            return None;
        }
        let pending = self.pending.remove(index)?;
        self.left = None;
        if let Some(latency) = &mut self.latency_ns {
            *latency = now.0.saturating_sub(pending.asked.since.0);
        }
        self.retire_if_nobody_waits();
        self.admit(now);
        if lacks_number {
            self.fail(pending, RequestError::NoNumber);
            return None;
        }
        let Queued { token, op, .. } = pending.asked;
        (!pending.abandoned).then_some(Done {
            token,
            result,
            number,
            op: op.into_buffer(),
        })
    }

    /// Takes a cookie from replica `from`, which wants proof that this client receives at its
    /// source address. The question that it didn't read is sent there again with that cookie.
    pub fn on_challenge(&mut self, from: ReplicaId, question: Question, cookie: Cookie) {
        if question.client == ClientId::GROUP {
            self.nearest.on_reply(from, question.request);
            return self.ask_news_again(from, cookie);
        }
        let list = if question == Question::registration(self.token) {
            if let (Some(asked), Some(known)) =
                (&mut self.registration, self.cookies.get_mut(from.index()))
            {
                (*known, asked.due) = (cookie, Due::Only(from));
            }
            return;
        } else if question.client == self.reader {
            &mut self.reads
        } else if (Some(question.client), question.token) == (self.client, self.token) {
            &mut self.pending
        } else {
            return;
        };
        let asked = list.iter_mut().find(|one| one.number == question.request);
        if let (Some(asked), Some(known)) = (asked, self.cookies.get_mut(from.index())) {
            *known = cookie;
            if asked.due == Due::Nobody {
                asked.due = Due::Only(from);
            }
        }
    }

    /// A datagram to this replica came back: no process listens there (ICMP port unreachable). If it
    /// was the primary, the others are asked at once, since one of them may lead by now.
    pub fn on_refused(&mut self, from: ReplicaId) {
        self.evidence.undelivered(from);
        if self.members.primary(self.view) == from {
            self.ask_all(self.view);
        }
    }

    /// Notes that a datagram from [`Session::transmit`] couldn't be sent.
    pub fn on_send_failed(&mut self, to: ReplicaId) {
        self.evidence.undelivered(to);
    }

    /// Lets time pass: expired requests fail, and unanswered ones become due again.
    pub fn on_time(&mut self, now: Time) {
        let mut queue = std::mem::take(&mut self.queue);
        queue.retain(|queued| {
            if queued.deadline <= now {
                let error = self.unsent(waited_ms(queued, now));
                self.failed.push_back(Failed {
                    token: queued.token,
                    error,
                });
            }
            queued.deadline > now
        });
        self.queue = queue;
        for index in 0..self.pending.len() {
            let pending = &mut self.pending[index];
            if !pending.abandoned && pending.asked.deadline <= now {
                pending.abandoned = true;
                let error = self
                    .evidence
                    .judge(self.group, waited_ms(&pending.asked, now));
                self.failed.push_back(Failed {
                    token: pending.asked.token,
                    error,
                });
            }
            pending.retry_if_due(now);
        }
        for mut read in std::mem::take(&mut self.reads) {
            if read.asked.deadline <= now {
                let error = self.evidence.judge(self.group, waited_ms(&read.asked, now));
                self.fail(read, error);
                continue;
            }
            read.retry_if_due(now);
            if read.retries > 0 && read.near.take().is_some() {
                self.nearest.avoid(now);
            }
            self.reads.push_back(read);
        }
        self.retire_if_nobody_waits();
        self.admit(now);
        self.ask_again(now);
    }

    /// The next request that failed.
    pub fn poll_failed(&mut self) -> Option<Failed> {
        self.failed.pop_front()
    }

    /// When to call [`Session::on_time`]; None while there are no requests.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        let pending = self.pending.iter().map(|pending| match pending.abandoned {
            true => pending.retry_at,
            false => pending.retry_at.min(pending.asked.deadline),
        });
        let reads = self.reads.iter();
        pending
            .chain(reads.map(|read| read.retry_at.min(read.asked.deadline)))
            .chain(self.queue.iter().map(|queued| queued.deadline))
            .chain(self.registration.iter().map(|asked| asked.retry_at))
            .min()
    }

    /// The present session's token; replies repeat it.
    #[must_use]
    pub fn token(&self) -> Token {
        self.token
    }

    /// The newest view that a replica has reported.
    #[must_use]
    pub fn view(&self) -> View {
        self.view
    }

    /// The group's id; 0 before the first reply.
    #[must_use]
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Whether a reply is another group's. The first reply determines the group. Later replies of
    /// other groups are ignored, but remembered for the error.
    fn ignore_group(&mut self, reply: &ReplyView<'_>) -> bool {
        if self.group == GroupId(0) {
            self.group = reply.envelope.group;
        }
        let foreign = reply.envelope.group != self.group;
        self.evidence.heard(foreign.then_some(reply.envelope.group));
        foreign
    }

    /// A newer view has another primary: sends everything in flight there at once.
    pub fn learn_view(&mut self, view: View) {
        if view <= self.view {
            return;
        }
        self.view = view;
        self.ask_primary();
    }

    /// Whether this is a call: a new primary calls the clients that it sent away before
    /// (protocol.md, rule 26). It sends a NotPrimary that names its own view. Only one call counts
    /// per view, so that no replica can make this client send for ever.
    fn is_call(&self, from: ReplicaId, reply: &ReplyView<'_>) -> bool {
        let leads = self.members.primary(reply.view) == from;
        let known = reply.view == self.view && self.called != Some(reply.view);
        leads && known && matches!(reply.reply, ReplyRef::NotPrimary)
    }

    /// This view's primary answers no more. The others are asked at once, so that the next one knows
    /// whom to call. That happens once before the next request is done.
    fn ask_all(&mut self, view: View) {
        // Replicas in different views would otherwise make it send in turn, without end.
        if view < self.view || self.left >= Some(view) {
            return;
        }
        self.left = Some(view);
        let list = self.pending.iter_mut().chain(&mut self.reads);
        for pending in list.filter(|pending| pending.due == Due::Nobody) {
            (pending.due, pending.retries) = (Due::All, pending.retries.max(1));
        }
        if let Some(asked) = &mut self.registration
            && asked.due == Due::Nobody
        {
            (asked.due, asked.retries) = (Due::All, asked.retries.max(1));
        }
    }

    /// Sends everything in flight to the primary at once.
    fn ask_primary(&mut self) {
        for pending in self.pending.iter_mut().chain(&mut self.reads) {
            pending.due = Due::Primary;
            pending.retries = 0;
        }
        if let Some(registration) = &mut self.registration {
            (registration.due, registration.retries) = (Due::Primary, 0);
        }
    }

    /// Sends requests from the queue as far as the window allows.
    fn admit(&mut self, now: Time) {
        while !self.queue.is_empty() {
            if self.spent {
                if !self.pending.is_empty() {
                    return;
                }
                self.renew();
            }
            if self.client.is_none() {
                self.registration.get_or_insert(Registration::new(now));
                return;
            }
            // The replicas keep the replies to the last numbers, so the window counts numbers, not
            // requests.
            let oldest = self
                .pending
                .front()
                .map_or(self.next, |pending| pending.number);
            if self.next.0 - oldest.0 >= self.settings.window as u64 {
                return;
            }
            let Some(mut asked) = self.queue.pop_front() else {
                return;
            };
            let timeout = asked.deadline.0.saturating_sub(asked.since.0);
            let latency = self.latency_ns().min(timeout);
            asked.deadline = asked.deadline.plus(latency.saturating_mul(2));
            let number = self.next;
            self.next = RequestNumber(number.0 + 1);
            self.pending.push_back(Pending::new(number, asked, now));
        }
    }

    /// Drops the requests in flight if all their callers have got an error. Their numbers can't be
    /// followed by others then.
    fn retire_if_nobody_waits(&mut self) {
        if !self.pending.is_empty() && self.pending.iter().all(|pending| pending.abandoned) {
            self.pending.clear();
            self.spent = true;
        }
    }

    fn fail(&mut self, pending: Pending, error: RequestError) {
        if !pending.abandoned {
            self.failed.push_back(Failed {
                token: pending.asked.token,
                error,
            });
        }
    }

    fn renew(&mut self) {
        self.token = Token(self.random());
        self.client = None;
        self.registration = None;
        self.next = RequestNumber(1);
        self.spent = false;
    }

    /// How long to wait for an answer, in nanoseconds. It doubles with each retry; up to a quarter
    /// is added at random, so that clients don't retry at the same time.
    fn wait_after(&mut self, retries: u32) -> u64 {
        let wait = self.settings.retry.saturating_mul(1 << retries.min(16));
        let wait = wait.min(self.settings.retry_most).max(MS);
        wait + self.random() % (wait / 4)
    }

    /// With a random start this is good enough for tokens and for spreading retries.
    fn random(&mut self) -> u64 {
        self.entropy.next()
    }
}

fn waited_ms(asked: &Queued, now: Time) -> u64 {
    now.0.saturating_sub(asked.since.0) / MS
}

#[cfg(test)]
mod tests;
