//! The clients. Each sends a request and waits for its answer before it sends another.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::{Duration, Instant};

use electrode_client::RequestError;
use electrode_client::datagrams::parts_of_client;
use electrode_client::session::Done;
use electrode_client::tcp::Tcp;
use electrode_parts::SMALL;
use electrode_transport::Endpoint;
use electrode_vr::{ReplicaId, Time};
use electrode_wire::pack::unpack;
use electrode_wire::{HEADER_BYTES, Kind, decode_challenge, open_reply, peek};

use super::client::{Asker, Client};
use super::load::Plan;
use super::recorder::Recorder;
use super::schedule::{Schedule, Timing, nanos};
use super::socket::Sender;

/// All clients, and their outgoing messages.
pub(super) struct Clients {
    plan: Plan,
    started: Instant,
    sender: Sender,
    /// Messages longer than a packet.
    endpoint: Endpoint,
    tcp: Tcp,
    message: Vec<u8>,
    clients: Vec<Client>,
    /// The clients by the names in their questions.
    by_asker: HashMap<Asker, usize>,
    /// The clients that wait for a request to be due. The one that has waited longest is asked
    /// first, so that all are registered by the time that all are needed.
    idle: VecDeque<usize>,
    schedule: Schedule,
    /// The shared keys that are still to be written before the measurement.
    unwritten: Range<u32>,
    recorder: Recorder,
    /// The number of requests that have neither an answer nor an error.
    open: usize,
    /// Whether any request has been answered.
    answered: bool,
}

/// Gives the sessions back.
impl Drop for Clients {
    fn drop(&mut self) {
        let key = self.plan.key.as_ref();
        for close in self.clients.iter_mut().filter_map(|it| it.session.close()) {
            (self.sender).push(close.to.index(), |datagram| close.encode(key, datagram));
        }
        self.sender.flush();
    }
}

impl Clients {
    pub(super) fn new(plan: Plan, sender: Sender, tcp: Tcp) -> Clients {
        let mut endpoint = Endpoint::new(parts_of_client());
        endpoint.set_key(plan.key.as_ref());
        plan.replicas.iter().for_each(|it| endpoint.add(*it));
        let random = RandomState::new();
        let clients = (0..plan.clients).map(|index| Client::new(&plan, random.hash_one(index)));
        Clients {
            clients: clients.collect(),
            by_asker: HashMap::new(),
            idle: (0..plan.clients).collect(),
            schedule: Schedule::new(Time(0), &Timing::default()),
            unwritten: 0..0,
            plan,
            started: Instant::now(),
            sender,
            endpoint,
            tcp,
            message: Vec::new(),
            recorder: Recorder::new(),
            open: 0,
            answered: false,
        }
    }

    /// Begins a run.
    pub(super) fn begin(&mut self, schedule: Schedule) {
        self.schedule = schedule;
    }

    /// The next requests write the shared keys up to this number, each key once.
    pub(super) fn preload(&mut self, keys: u32) {
        self.unwritten = 0..keys;
    }

    /// All shared keys have a value from now on.
    pub(super) fn expect_values(&mut self) {
        for client in &mut self.clients {
            client.workload.expect_values();
        }
    }

    /// Ends a run, and returns its measurements.
    pub(super) fn finish(&mut self) -> Recorder {
        self.recorder.finish(self.schedule.unsent());
        std::mem::replace(&mut self.recorder, Recorder::new())
    }

    /// Whether the run goes on.
    pub(super) fn are_busy(&self, now: Time) -> bool {
        self.open > 0 || !(self.idle.is_empty() || self.schedule.is_over(now))
    }

    /// Gives idle clients the requests that are due.
    pub(super) fn wake(&mut self, now: Time) {
        while !self.idle.is_empty() && self.schedule.has_due(now) {
            if let Some(index) = self.idle.pop_front() {
                self.ask(index, now, Vec::new());
            }
        }
    }

    /// Sends a client's next request, if one is due. `op` is a buffer to reuse.
    fn ask(&mut self, index: usize, now: Time, mut op: Vec<u8>) {
        let Some(due) = self.schedule.take(now) else {
            self.idle.push_back(index);
            return;
        };
        let client = &mut self.clients[index];
        match self.unwritten.next() {
            Some(key) => client.workload.preload(key, &mut op),
            None => client.workload.next(&mut op),
        }
        client.due = due;
        client.session.set_crowded(self.open > 0);
        let deadline = now.plus(nanos(self.plan.timing.deadline));
        if let Err(error) = client.submit(now, op, deadline) {
            // This can't happen: the value's size was checked, and the only place in the queue is
            // free.
            self.fail(index, now, &error);
            return;
        }
        self.open += 1;
        self.transmit(index, now);
    }

    fn transmit(&mut self, index: usize, now: Time) {
        let Clients {
            sender,
            endpoint,
            message,
            plan,
            clients,
            by_asker,
            ..
        } = self;
        let client = &mut clients[index];
        client.session.transmit(now, |transmit| {
            let to = transmit.to.index();
            // A replica without an address is down.
            if plan.replicas[to].port() == 0 {
                return;
            }
            let asker = Asker::of(&transmit.question);
            client.names.note(asker, index, by_asker);
            let encode = |datagram: &mut Vec<u8>| transmit.encode(plan.key.as_ref(), datagram);
            if HEADER_BYTES + transmit.op.len() <= SMALL && endpoint.all_full() {
                sender.push(to, encode);
                if transmit.packs {
                    sender.pack();
                }
                return;
            }
            encode(message);
            endpoint.send(now, plan.replicas[to], message, sender);
        });
    }

    /// Sends everything that is due. Returns the time until something else is due.
    pub(super) fn flush(&mut self) -> Option<Duration> {
        let now = self.now();
        self.endpoint
            .flush_all(now, &mut self.sender, &mut self.tcp);
        let request = self.schedule.next().filter(|_| !self.idle.is_empty());
        let due = [self.endpoint.deadline(), request]
            .into_iter()
            .flatten()
            .min()?;
        Some(Duration::from_nanos(due.0.saturating_sub(now.0)))
    }

    pub(super) fn on_datagram(&mut self, now: Time, from: Option<SocketAddr>, bytes: &[u8]) {
        let Some(from) = from.filter(|from| self.plan.replicas.contains(from)) else {
            return;
        };
        if peek(bytes).is_ok_and(|it| it.kind == Kind::Reply as u8) && !self.endpoint.is_connected()
        {
            // Most replies are short, and needn't be copied.
            return unpack(bytes, |message| self.on_message(now, from, message));
        }
        let mut messages = Vec::new();
        (self.endpoint).on_datagram(now, from, bytes, |message| messages.push(message.to_vec()));
        for message in messages {
            self.on_message(now, from, &message);
        }
    }

    /// A descriptor that is readable when [`Clients::on_streams`] is due, if there are streams.
    pub(super) fn streams(&self) -> Option<BorrowedFd<'_>> {
        self.endpoint.is_connected().then(|| self.tcp.as_fd())
    }

    pub(super) fn on_streams(&mut self, now: Time) {
        let mut messages = Vec::new();
        let take = |from, message: &[u8]| messages.push((from, message.to_vec()));
        (self.endpoint).on_events(now, &self.tcp.events(), &mut self.tcp, take);
        for (from, message) in messages {
            self.on_message(now, from, &message);
        }
    }

    fn on_message(&mut self, now: Time, from: SocketAddr, bytes: &[u8]) {
        if let Ok((envelope, question, cookie)) = decode_challenge(bytes) {
            let replica = ReplicaId(envelope.sender);
            let known = self.plan.replicas.get(replica.index()) == Some(&from);
            let index = self.by_asker.get(&Asker::of(&question)).filter(|_| known);
            if let Some(index) = index.copied() {
                let session = &mut self.clients[index].session;
                session.on_challenge(replica, question, cookie);
                self.transmit(index, now);
            }
            return;
        }
        let mut clear = Vec::new();
        let Ok(reply) = open_reply(self.plan.key.as_ref(), bytes, &mut clear) else {
            return;
        };
        let sender = usize::from(reply.envelope.sender);
        if self.plan.replicas.get(sender) != Some(&from) {
            return;
        }
        let Some(index) = self.by_asker.get(&Asker::of(&reply.question)).copied() else {
            return;
        };
        let client = &mut self.clients[index];
        match client
            .session
            .on_reply(now, ReplicaId(reply.envelope.sender), &reply)
        {
            Some(done) => self.on_done(index, now, done),
            None => {
                self.collect_failures(index, now);
                self.transmit(index, now);
            }
        }
    }

    fn on_done(&mut self, index: usize, now: Time, done: Done<'_>) {
        self.answered = true;
        self.open -= 1;
        let client = &mut self.clients[index];
        let right = client.workload.verify(done.result);
        let due = client.due;
        if self.schedule.is_measured(due) {
            let latency = Duration::from_nanos(now.0 - due.0);
            let since = self.schedule.since(now);
            self.recorder.reply(since, latency, right);
        } else if !right {
            // A wrong answer counts at any time, even during the warm-up.
            self.recorder.wrong += 1;
        }
        self.ask(index, now, done.op);
    }

    pub(super) fn on_tick(&mut self, now: Time) -> Result<(), RequestError> {
        for index in 0..self.clients.len() {
            let session = &mut self.clients[index].session;
            if session.deadline().is_some_and(|deadline| deadline <= now) {
                session.on_time(now);
                if !self.answered
                    && let Some(failed) = session.poll_failed()
                {
                    return Err(failed.error);
                }
                self.collect_failures(index, now);
                self.transmit(index, now);
            }
        }
        Ok(())
    }

    /// After a failed request, the client goes on with the next one.
    fn collect_failures(&mut self, index: usize, now: Time) {
        while let Some(failed) = self.clients[index].session.poll_failed() {
            self.open -= 1;
            self.fail(index, now, &failed.error);
            self.ask(index, now, Vec::new());
        }
    }

    fn fail(&mut self, index: usize, now: Time, error: &RequestError) {
        if !self.unwritten.is_empty() {
            // With a key missing, the measurement would mean little.
            self.schedule.stop();
        }
        if self.schedule.is_measured(self.clients[index].due) {
            let since = self.schedule.since(now);
            self.recorder.failure(since, &error.to_string());
        }
    }

    /// The progress in the bar's units: requests or milliseconds.
    pub(super) fn progress(&self, now: Time) -> u64 {
        match self.schedule.requests() {
            Some(_) => self.recorder.ended(),
            None => nanos(self.schedule.elapsed(now)) / 1_000_000,
        }
    }

    /// The time since the clients were made.
    pub(super) fn now(&self) -> Time {
        Time(nanos(self.started.elapsed()))
    }
}
