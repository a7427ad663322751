//! The session on smol. There is one connected UDP socket for each replica, so that the
//! kernel checks the source of replies, and reports if no process listens there.

use std::collections::HashMap;
use std::future::Future;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use electrode_config::Resolver;
use electrode_transport::Endpoint;
use electrode_vr::{Epoch, MAX_REPLICAS, OpNumber, ReplicaId, SyncReply, SyncRequest, Time};
use electrode_wire::pack::{is_train, join};
use electrode_wire::{ClientKey, MAX_DATAGRAM, decode_challenge, open_reply, peek};
use futures_channel::oneshot;
use smol::channel::{Receiver, Sender};
use smol::future::FutureExt;

use crate::RequestError;
use crate::datagrams::{any_source, never_fragment, parts_of_client};
use crate::load::Load;
use crate::routes::Routes;
use crate::session::{Session, Settings, Wanted};
use crate::tcp::Tcp;
use crate::train::send_train;
use crate::unbatched::Unbatched;

/// How long all replicas may be silent before their names are resolved again, and the least time between
/// two attempts, in nanoseconds.
const RESOLVE_AFTER: u64 = 1_000_000_000;

/// The result of a request, and its op's number if the reply has one.
type Outcome = Result<(Vec<u8>, Option<OpNumber>), RequestError>;

/// The callers that wait, by their requests' tokens. Those are consecutive numbers, so the hash needs no key.
type Waiting = HashMap<u64, oneshot::Sender<Outcome>, foldhash::fast::FixedState>;

/// The settings of a client.
#[derive(Clone, Debug)]
pub struct Options {
    /// The replicas' addresses, in the order of the configuration; all of one family.
    pub replicas: Vec<SocketAddr>,
    /// A request that isn't answered within this time fails.
    pub deadline: Duration,
    /// Most requests in flight at once; others wait.
    pub window: usize,
    /// The key to sign requests with, if the group wants one. Replies have to be signed with it, too.
    pub key: Option<ClientKey>,
    /// Gives the addresses again while no replica answers or one has no address, if they come from names.
    pub resolver: Option<Resolver>,
}

impl Options {
    /// A deadline of 5 seconds, a window of 64.
    #[must_use]
    pub fn new(replicas: Vec<SocketAddr>) -> Options {
        Options {
            replicas,
            deadline: Duration::from_secs(5),
            window: 64,
            key: None,
            resolver: None,
        }
    }

    /// The same for the group whose names this resolver follows.
    #[must_use]
    pub fn following(resolver: Resolver) -> Options {
        let replicas = resolver.addresses();
        Options {
            resolver: resolver.config().has_names().then_some(resolver),
            ..Options::new(replicas)
        }
    }
}

/// The replica that gets a read first. The primary gets those that it can't answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    /// The primary.
    Primary,
    /// The voter with the shortest round trip.
    Nearest,
    /// This voter.
    Replica(ReplicaId),
}

/// Why a client can't be created.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// No replicas, or more than a group can have.
    #[error("{0} replicas, expected 1 to {MAX_REPLICAS}")]
    Replicas(usize),
    /// The kernel provides no socket for this replica.
    #[error("no socket for replica {address}: {error}")]
    Socket {
        /// The replica.
        address: SocketAddr,
        /// The kernel's error.
        error: io::Error,
    },
}

/// A client of one group. Several tasks may send requests at once; clones share the session.
///
/// Tasks on smol's global executor receive replies and retry. They end when the last clone is
/// dropped, and so does the session.
#[derive(Clone, Debug)]
pub struct Client {
    shared: Arc<Shared>,
    deadline: Duration,
    reader: Reader,
    waits_for_disks: bool,
    /// The tasks; dropping one ends it.
    _tasks: Arc<Tasks>,
    _closer: Arc<Closer>,
}

/// Closes the session when the last clone of a client is dropped. It never waits.
#[derive(Debug)]
struct Closer(Arc<Shared>);

impl Drop for Closer {
    fn drop(&mut self) {
        let state = &mut *self.0.state();
        if let Some(close) = state.session.close()
            && let Some(peer) = &state.peers[close.to.index()]
        {
            close.encode(state.key.as_ref(), &mut state.datagram);
            let _ = peer.socket.get_ref().send(&state.datagram);
        }
    }
}

/// The task that keeps the time, those that receive, by replica, and the one for the streams.
#[derive(Debug, Default)]
struct Tasks(Mutex<Vec<Option<smol::Task<()>>>>);

/// A replica's address, and the socket that is connected to it.
#[derive(Clone, Debug)]
struct Peer {
    address: SocketAddr,
    socket: Arc<smol::Async<std::net::UdpSocket>>,
}

#[derive(Debug)]
struct Shared {
    started: Instant,
    state: Mutex<State>,
    /// The tasks end with the client, and not before.
    tasks: Weak<Tasks>,
    /// Wakes the timer when its sleep has become too long.
    sooner: Sender<()>,
    resolver: Option<Resolver>,
}

#[derive(Debug)]
struct State {
    session: Session,
    key: Option<ClientKey>,
    /// The replicas, by index.
    peers: Vec<Option<Peer>>,
    routes: Routes,
    /// Before this time no names are resolved.
    resolve_at: Time,
    /// Whether a request was due for a member without an address since names were last resolved.
    lacks_address: bool,
    endpoint: Endpoint,
    tcp: Tcp,
    waiting: Waiting,
    next_token: u64,
    load: Load,
    /// The end of the timer's sleep; None: it sleeps until it is woken.
    sleeps_until: Option<Time>,
    datagram: Vec<u8>,
    /// Requests that leave together.
    pack: Vec<u8>,
}

impl Client {
    /// Opens the sockets. Nothing is sent yet, and the replicas needn't run.
    ///
    /// # Errors
    /// No replicas or too many, or no socket for one of them.
    pub fn connect(options: Options) -> Result<Client, ConnectError> {
        let count = options.replicas.len();
        if !(1..=MAX_REPLICAS).contains(&count) {
            return Err(ConnectError::Replicas(count));
        }
        let peers = options.replicas.iter().map(|address| {
            let address = *address;
            // There needn't be a replica with each index.
            (address.port() != 0)
                .then(|| Peer::connect(address))
                .transpose()
        });
        let peers = peers.collect::<Result<Vec<_>, _>>()?;
        let settings = Settings {
            window: options.window.max(1),
            ..Settings::new(count)
        };
        let mut session = Session::new(settings, RandomState::new().hash_one(std::process::id()));
        let mut first = Epoch::first(&options.replicas);
        // A replica whose name doesn't resolve still counts in the order of the primaries.
        let unresolved = options.resolver.as_ref().map(Resolver::unresolved);
        let unresolved = unresolved.unwrap_or_default();
        first.members.retain(|member| {
            let index = member.replica.index();
            peers[index].is_some() || unresolved.contains(&index)
        });
        if (1..count).contains(&first.members.len()) {
            session.set_members(&first);
        }
        let address = options.replicas[0];
        let (tcp, events) = streams().map_err(|error| ConnectError::Socket { address, error })?;
        let (sooner, told) = smol::channel::bounded(1);
        let tasks = Arc::new(Tasks::default());
        let mut endpoint = Endpoint::new(parts_of_client());
        endpoint.set_key(options.key.as_ref());
        let shared = Arc::new(Shared {
            started: Instant::now(),
            tasks: Arc::downgrade(&tasks),
            state: Mutex::new(State {
                session,
                key: options.key,
                peers: vec![None; MAX_REPLICAS],
                routes: Routes::new(&options.replicas),
                resolve_at: Time(0),
                lacks_address: false,
                endpoint,
                tcp,
                waiting: HashMap::default(),
                next_token: 0,
                load: Load::default(),
                sleeps_until: None,
                datagram: Vec::new(),
                pack: Vec::new(),
            }),
            sooner,
            resolver: options.resolver,
        });
        let time = smol::spawn(keep_time(shared.clone(), told));
        tasks.lock().resize_with(1 + MAX_REPLICAS, || None);
        tasks.lock()[0] = Some(time);
        let streams = smol::spawn(follow_streams(shared.clone(), events));
        tasks.lock().push(Some(streams));
        for (replica, peer) in (0..).map(ReplicaId).zip(peers) {
            shared.reach(&mut shared.state(), replica, peer);
        }
        Ok(Client {
            _closer: Arc::new(Closer(shared.clone())),
            shared,
            deadline: options.deadline,
            reader: Reader::Primary,
            waits_for_disks: false,
            _tasks: tasks,
        })
    }

    /// The same session, whose reads go to this replica first.
    #[must_use]
    pub fn with_reader(self, reader: Reader) -> Client {
        Client { reader, ..self }
    }

    /// The same session, whose writes end only when they are on a quorum's disks; or not.
    #[must_use]
    pub fn with_synced_writes(self, waits_for_disks: bool) -> Client {
        Client {
            waits_for_disks,
            ..self
        }
    }

    /// Whether they do.
    #[must_use]
    pub fn has_synced_writes(&self) -> bool {
        self.waits_for_disks
    }

    /// The replica that gets its reads first.
    #[must_use]
    pub fn reader(&self) -> Reader {
        self.reader
    }

    /// Asks the group to execute `op`, and waits for the result until the deadline at most.
    /// Dropping the future doesn't cancel the request.
    ///
    /// # Errors
    /// See [`RequestError`]; [`RequestError::outcome_unknown`] tells whether the op may have been
    /// executed.
    pub fn request(
        &self,
        op: Vec<u8>,
    ) -> impl Future<Output = Result<Vec<u8>, RequestError>> + Send + use<> {
        self.request_within(op, self.deadline)
    }

    /// As [`Client::request`], with a deadline of its own.
    ///
    /// # Errors
    /// As [`Client::request`].
    pub fn request_within(
        &self,
        op: Vec<u8>,
        deadline: Duration,
    ) -> impl Future<Output = Result<Vec<u8>, RequestError>> + Send + use<> {
        let outcome = self.ask(op, deadline, Some(Wanted::Result));
        async move { Ok(outcome.await?.0) }
    }

    /// As [`Client::request_within`], but the primary's kernel may answer as soon as the op is committed.
    /// The result is empty then.
    ///
    /// # Errors
    /// As [`Client::request`].
    pub fn write_within(
        &self,
        op: Vec<u8>,
        deadline: Duration,
    ) -> impl Future<Output = Result<Vec<u8>, RequestError>> + Send + use<> {
        let outcome = self.ask(op, deadline, Some(Wanted::Commit));
        async move { Ok(outcome.await?.0) }
    }

    /// As [`Client::write_within`], but returns the op's number.
    ///
    /// # Errors
    /// As [`Client::request`], and [`RequestError::NoNumber`].
    pub fn append_within(
        &self,
        op: Vec<u8>,
        deadline: Duration,
    ) -> impl Future<Output = Result<OpNumber, RequestError>> + Send + use<> {
        let outcome = self.ask(op, deadline, Some(Wanted::Number));
        async move { outcome.await?.1.ok_or(RequestError::NoNumber) }
    }

    /// Sends a request, or with `None` a read.
    fn ask(
        &self,
        op: Vec<u8>,
        deadline: Duration,
        wanted: Option<Wanted>,
    ) -> impl Future<Output = Outcome> + Send + use<> {
        let sync = (self.waits_for_disks && wanted.is_some()).then(|| {
            (
                Arc::clone(&self.shared),
                self.shared.state().session.token(),
                Instant::now(),
            )
        });
        let answer = self.shared.submit(op, deadline, wanted, self.reader);
        async move {
            let result = answer?.await.unwrap_or(Err(RequestError::Closed))?;
            if let Some((shared, token, begun)) = sync {
                shared
                    .await_disks(SyncRequest(token), deadline.saturating_sub(begun.elapsed()))
                    .await?;
            }
            Ok(result)
        }
    }

    /// Reads: asks for the result of an `op` that changes nothing, until the deadline at most. The
    /// result reflects every request that was answered before this call; requests in flight may be
    /// reflected or not. If the primary has a lease, it answers without asking the backups.
    ///
    /// # Errors
    /// As [`Client::request`], and [`RequestError::NotRead`].
    pub fn read(
        &self,
        op: Vec<u8>,
    ) -> impl Future<Output = Result<Vec<u8>, RequestError>> + Send + use<> {
        self.read_within(op, self.deadline)
    }

    /// As [`Client::read`], with a deadline of its own.
    ///
    /// # Errors
    /// As [`Client::read`].
    pub fn read_within(
        &self,
        op: Vec<u8>,
        deadline: Duration,
    ) -> impl Future<Output = Result<Vec<u8>, RequestError>> + Send + use<> {
        let outcome = self.ask(op, deadline, None);
        async move { Ok(outcome.await?.0) }
    }
}

impl State {
    /// The time when the session or the endpoint needs attention.
    fn deadline(&self) -> Option<Time> {
        let deadlines = [self.session.deadline(), self.endpoint.deadline()];
        deadlines.into_iter().flatten().min()
    }

    /// Tells the session of the datagrams that came back and that no receiving task has seen yet. A
    /// request that expires now is judged by them.
    fn collect_refusals(&mut self) {
        for (replica, peer) in (0..).map(ReplicaId).zip(&self.peers) {
            if let Some(peer) = peer
                && let Ok(Some(error)) = peer.socket.get_ref().take_error()
                && error.kind() == io::ErrorKind::ConnectionRefused
            {
                self.session.on_refused(replica);
            }
        }
    }
}

impl Tasks {
    fn lock(&self) -> MutexGuard<'_, Vec<Option<smol::Task<()>>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Peer {
    fn connect(address: SocketAddr) -> Result<Peer, ConnectError> {
        let socket = connected(address);
        let socket = socket.map_err(|error| ConnectError::Socket { address, error })?;
        let socket = Arc::new(socket);
        Ok(Peer { address, socket })
    }
}

/// Gives every datagram of one replica to the session.
async fn receive(shared: Arc<Shared>, from: ReplicaId, Peer { address, socket }: Peer) {
    let mut buffer = vec![0; MAX_DATAGRAM];
    loop {
        match socket.recv(&mut buffer).await {
            Ok(length) => {
                if !shared.on_datagram(from, address, &buffer[..length]) {
                    // No reply is due, so another call would find nothing. It reports any error.
                    let _ = socket.readable().await;
                }
            }
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                shared.state().session.on_refused(from);
            }
            Err(error) => {
                tracing::debug!(replica = from.0, %error, "receiving failed");
                // Such errors are returned at once, so without a pause this loop would spin.
                smol::Timer::after(Duration::from_millis(10)).await;
            }
        }
    }
}

/// The TCP sockets, and a descriptor that is readable while they have events.
fn streams() -> io::Result<(Tcp, smol::Async<OwnedFd>)> {
    let tcp = Tcp::new()?;
    let events = smol::Async::new(tcp.as_fd().try_clone_to_owned()?)?;
    Ok((tcp, events))
}

async fn follow_streams(shared: Arc<Shared>, events: smol::Async<OwnedFd>) {
    while events.readable().await.is_ok() {
        shared.on_events();
    }
}

/// Results for their callers. They are delivered when the state is unlocked, since a caller that wakes locks it at once.
#[derive(Default)]
struct Results(Vec<(oneshot::Sender<Outcome>, Outcome)>);

impl Results {
    fn deliver(self) {
        for (caller, outcome) in self.0 {
            // The caller may have dropped its future.
            let _ = caller.send(outcome);
        }
    }
}

/// Gives a replica's message to the session, and keeps its result for the caller.
fn take(
    (session, waiting): (&mut Session, &mut Waiting),
    results: &mut Results,
    key: Option<&ClientKey>,
    (now, from): (Time, ReplicaId),
    message: &[u8],
) {
    match open_reply(key, message, &mut Vec::new()) {
        Ok(reply) => {
            if let Some(done) = session.on_reply(now, from, &reply)
                && let Some(answer) = waiting.remove(&done.token)
            {
                results
                    .0
                    .push((answer, Ok((done.result.to_vec(), done.number))));
            }
        }
        Err(error) => match decode_challenge(message) {
            Ok((_, question, cookie)) => session.on_challenge(from, question, cookie),
            Err(_) => tracing::debug!(replica = from.0, %error, "not a reply"),
        },
    }
}

fn peer_at(peers: &[Option<Peer>], address: SocketAddr) -> Option<(ReplicaId, &Peer)> {
    let mut peers = (0..).map(ReplicaId).zip(peers);
    peers.find_map(|(replica, peer)| {
        Some((replica, peer.as_ref().filter(|it| it.address == address)?))
    })
}

/// Calls the session when it is due.
async fn keep_time(shared: Arc<Shared>, told: Receiver<()>) {
    let mut timer = smol::Timer::never();
    let mut armed = None;
    loop {
        // Under load the deadline recedes at each turn. An early timer costs less than setting it each time.
        let due = {
            let mut state = shared.state();
            state.sleeps_until = Time::earliest(&[state.deadline(), armed]);
            state.sleeps_until
        };
        if let Some(due) = due.filter(|due| Some(*due) != armed) {
            timer.set_at(shared.started + Duration::from_nanos(due.0));
        }
        let told = async {
            let _ = told.recv().await;
            due
        };
        let slept = async {
            (&mut timer).await;
            None
        };
        armed = pin!(told).or(slept).await;
        shared.on_time();
    }
}

impl Shared {
    async fn await_disks(
        &self,
        request: SyncRequest,
        deadline: Duration,
    ) -> Result<(), RequestError> {
        let reply = match self.submit(request.encode(), deadline, None, Reader::Primary) {
            Ok(answer) => answer.await.ok().and_then(Result::ok),
            Err(_) => None,
        };
        match reply.and_then(|reply| SyncReply::decode(&reply.0)) {
            Some(SyncReply::Synced) => Ok(()),
            Some(SyncReply::NoSession) => Err(RequestError::SessionLost),
            Some(SyncReply::NoDisk) | None => Err(RequestError::NotSynced),
        }
    }

    fn submit(
        &self,
        op: Vec<u8>,
        deadline: Duration,
        wanted: Option<Wanted>,
        reader: Reader,
    ) -> Result<oneshot::Receiver<Outcome>, RequestError> {
        let now = self.now();
        let deadline = now.plus(u64::try_from(deadline.as_nanos()).unwrap_or(u64::MAX));
        let (answer, receiver) = oneshot::channel();
        let mut state = self.state();
        let token = state.next_token;
        state.next_token += 1;
        match wanted {
            Some(wanted) => state.session.submit_for(wanted, now, token, op, deadline)?,
            None => {
                let near = match reader {
                    Reader::Primary => None,
                    Reader::Nearest => state.session.nearest(now),
                    Reader::Replica(replica) => Some(replica),
                };
                state
                    .session
                    .submit_read_at(near, now, token, op, deadline)?;
            }
        }
        state.waiting.insert(token, answer);
        let in_flight = state.waiting.len();
        state.load.note(now, in_flight);
        if state.load.is_high(now) {
            // Other tasks are about to ask, too. If the channel is full, the timer has been woken
            // already.
            let _ = self.sooner.try_send(());
        } else {
            self.flush(&mut state, now);
        }
        Ok(receiver)
    }

    /// From now on this replica is reached in this way, or not at all.
    fn reach(self: &Arc<Shared>, state: &mut State, replica: ReplicaId, peer: Option<Peer>) {
        let receiving = peer
            .clone()
            .map(|peer| receive(self.clone(), replica, peer));
        if let Some(peer) = &peer
            && let Ok(own) = peer.socket.get_ref().local_addr()
        {
            state.tcp.connect_from(peer.address.ip(), own);
        }
        state.peers[replica.index()] = peer;
        if let Some(tasks) = self.tasks.upgrade() {
            // The task that was there may be this very one, which ends when it next waits.
            tasks.lock()[1 + replica.index()] = receiving.map(smol::spawn);
        }
    }

    /// The group has other members: sockets for the new ones, none for those that are gone.
    fn follow_members(self: &Arc<Shared>, state: &mut State) {
        let Some(epoch) = state.session.poll_members() else {
            return;
        };
        state.routes.list(&epoch);
        self.follow_routes(state);
        state.session.set_members(&epoch);
    }

    /// Opens a socket for each replica whose address has changed.
    fn follow_routes(self: &Arc<Shared>, state: &mut State) {
        for replica in (0..).take(MAX_REPLICAS).map(ReplicaId) {
            let address = state.routes.address(replica);
            let known = state.peers[replica.index()].as_ref();
            if known.map(|peer| peer.address) == address {
                continue;
            }
            match address.map(Peer::connect).transpose() {
                Ok(peer) => self.reach(state, replica, peer),
                // The next timeout tries again.
                Err(error) => tracing::debug!(%error, "a new address"),
            }
        }
    }

    /// Resolves the names again, off this thread, if no replica answers or a member has no address.
    fn resolve_if_due(self: &Arc<Shared>, state: &mut State, now: Time) {
        let silent = state.routes.silent_since();
        let is_silent = silent.is_some_and(|since| since.plus(RESOLVE_AFTER) <= now);
        let is_due = (is_silent || state.lacks_address) && state.resolve_at <= now;
        let Some(resolver) = self.resolver.as_ref().filter(|_| is_due).cloned() else {
            return;
        };
        state.resolve_at = Time(u64::MAX);
        state.lacks_address = false;
        let shared = Arc::downgrade(self);
        let resolving = smol::unblock(move || {
            let addresses = resolver.refresh();
            if let Some(shared) = shared.upgrade() {
                let mut state = shared.state();
                state.routes.configure(&addresses);
                state.resolve_at = shared.now().plus(RESOLVE_AFTER);
            }
        });
        resolving.detach();
    }

    /// Returns whether requests still wait.
    fn on_datagram(self: &Arc<Shared>, from: ReplicaId, address: SocketAddr, bytes: &[u8]) -> bool {
        let mut results = Results::default();
        let now = self.now();
        let mut state = self.state();
        // Another replica may have this address by now.
        if peek(bytes).is_ok_and(|header| header.sender == from.0) {
            state.routes.answered(from);
        }
        let State {
            session,
            key,
            endpoint,
            waiting,
            load,
            ..
        } = &mut *state;
        load.note(now, waiting.len());
        endpoint.on_datagram(now, address, bytes, |message| {
            take(
                (session, waiting),
                &mut results,
                key.as_ref(),
                (now, from),
                message,
            );
        });
        self.follow_members(&mut state);
        self.flush(&mut state, now);
        let is_waiting = !state.waiting.is_empty();
        drop(state);
        results.deliver();
        is_waiting
    }

    fn on_events(self: &Arc<Shared>) {
        let mut results = Results::default();
        let now = self.now();
        let mut state = self.state();
        let State {
            session,
            key,
            peers,
            routes,
            endpoint,
            tcp,
            waiting,
            ..
        } = &mut *state;
        endpoint.on_events(now, &tcp.events(), tcp, |address, message| {
            if let Some((from, _)) = peer_at(peers, address) {
                routes.answered(from);
                take(
                    (session, waiting),
                    &mut results,
                    key.as_ref(),
                    (now, from),
                    message,
                );
            }
        });
        self.follow_members(&mut state);
        self.flush(&mut state, now);
        drop(state);
        results.deliver();
    }

    fn on_time(self: &Arc<Shared>) {
        let now = self.now();
        let mut state = self.state();
        if state.session.deadline().is_some_and(|due| due <= now) {
            state.collect_refusals();
        }
        state.session.on_time(now);
        state.routes.switch_silent(now);
        self.follow_routes(&mut state);
        self.resolve_if_due(&mut state, now);
        self.flush(&mut state, now);
    }

    /// Sends the datagrams that are due, reports failed requests, and wakes the timer if it would
    /// wake too late.
    fn flush(&self, state: &mut State, now: Time) {
        let State {
            session,
            key,
            peers,
            routes,
            endpoint,
            tcp,
            waiting,
            datagram,
            pack,
            lacks_address,
            ..
        } = state;
        let full = endpoint.all_full();
        let mut wire = Unbatched::new(|to, datagram, refusals| {
            let Some((_, peer)) = peer_at(peers, to) else {
                return;
            };
            if is_train(datagram) {
                send_train(&peer.socket, None, datagram, |pack, sent| {
                    refusals.note(to, pack, sent.map_err(io::Error::from));
                });
            } else {
                refusals.note(to, datagram, peer.socket.get_ref().send(datagram));
            }
        });
        let mut without_address = Vec::new();
        let mut send = |to: ReplicaId, datagram: &[u8]| {
            if let Some(peer) = &peers[to.index()] {
                routes.sent(to, now);
                endpoint.send(now, peer.address, datagram, &mut wire);
            } else {
                without_address.push(to);
            }
        };
        // The replica for which the pack waits.
        let mut waits = None;
        session.transmit(now, |transmit| {
            transmit.encode(key.as_ref(), datagram);
            if waits == Some(transmit.to) && join(pack, datagram) {
                return;
            }
            if let Some(to) = waits.take() {
                send(to, pack);
            }
            if transmit.packs && full {
                std::mem::swap(pack, datagram);
                waits = Some(transmit.to);
            } else {
                send(transmit.to, datagram);
            }
        });
        if let Some(to) = waits {
            send(to, pack);
        }
        endpoint.flush_all(now, &mut wire, tcp);
        for (address, error) in wire.1.failed {
            let Some((replica, _)) = peer_at(peers, address) else {
                continue;
            };
            session.on_send_failed(replica);
            // The kernel reports the fate of an earlier datagram at the next call.
            if error.kind() == io::ErrorKind::ConnectionRefused {
                session.on_refused(replica);
            }
        }
        for replica in without_address {
            // The session treats it as a replica whose port is closed.
            session.on_refused(replica);
            *lacks_address = true;
        }
        while let Some(failed) = session.poll_failed() {
            if let Some(answer) = waiting.remove(&failed.token) {
                let _ = answer.send(Err(failed.error));
            }
        }
        let due = state.deadline();
        if due.is_some_and(|due| state.sleeps_until.is_none_or(|until| due < until)) {
            state.sleeps_until = due;
            // If the channel is full, the timer has been woken already.
            let _ = self.sooner.try_send(());
        }
    }

    fn now(&self) -> Time {
        Time(u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // A session is consistent between calls, so a panic elsewhere does no harm.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn connected(address: SocketAddr) -> io::Result<smol::Async<std::net::UdpSocket>> {
    let socket = std::net::UdpSocket::bind(any_source(address))?;
    never_fragment(&socket, address.is_ipv6())?;
    socket.connect(address)?;
    smol::Async::new(socket)
}
