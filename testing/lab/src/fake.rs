//! A fake group in threads, with the real wire format: sessions, numbers in order, and views. On
//! demand it loses datagrams, refuses requests, or changes its primary. It executes ops on a state
//! machine.

use std::collections::{BTreeMap, VecDeque};
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use electrode_parts::Parts;
use electrode_vr::{
    ClientId, Context, GroupId, OpNumber, Reply, RequestNumber, StateMachine, Time, Token,
    UnixTime, View,
};
use electrode_wire::pack::{datagrams, join, unpack};
use electrode_wire::{Envelope, FLAG_PACKS, Key, Packet, Question, decode, encode_reply};
use rustix::net::sockopt::{set_socket_recv_buffer_size, set_socket_recv_buffer_size_force};

/// Faults; numbers are percentages of datagrams.
#[derive(Clone, Copy, Debug, Default)]
pub struct Trouble {
    /// Lost on the way to a replica, and again on the way back.
    pub lost: u64,
    /// Refused as busy.
    pub busy: u64,
    /// Sessions are registered, but none of their requests is ever executed.
    pub mute: bool,
    /// Each datagram has to have one message, as with release 0.1.0.
    pub no_packs: bool,
}

#[derive(Default)]
struct Session {
    token: Token,
    highest: u64,
    replies: VecDeque<(u64, Vec<u8>)>,
    held: BTreeMap<u64, Vec<u8>>,
}

struct State {
    group: GroupId,
    view: View,
    trouble: Trouble,
    sessions: BTreeMap<ClientId, Session>,
    machine: Box<dyn Machine + Send>,
    executed: u64,
    registered: u64,
    datagrams: u64,
    chance: u64,
}

/// A running fake group. Dropping it ends its threads.
pub struct FakeGroup {
    /// The replicas' addresses.
    pub addresses: Vec<SocketAddr>,
    state: Arc<Mutex<State>>,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

/// The part of a state machine that clients see.
trait Machine {
    fn apply(&mut self, context: &Context, op: &[u8]) -> Vec<u8>;
    fn read(&self, op: &[u8]) -> Option<Vec<u8>>;
}

impl<S: StateMachine> Machine for S {
    fn apply(&mut self, context: &Context, op: &[u8]) -> Vec<u8> {
        StateMachine::apply(self, context, op)
    }

    fn read(&self, op: &[u8]) -> Option<Vec<u8>> {
        StateMachine::read(self, op)
    }
}

impl FakeGroup {
    /// Starts the replicas, in view 0.
    pub fn start(
        replicas: usize,
        trouble: Trouble,
        machine: impl StateMachine + Send + 'static,
    ) -> FakeGroup {
        let sockets: Vec<UdpSocket> = (0..replicas)
            .map(|_| UdpSocket::bind("127.0.0.1:0").unwrap())
            .collect();
        let addresses = sockets
            .iter()
            .map(|socket| socket.local_addr().unwrap())
            .collect();
        let state = Arc::new(Mutex::new(State {
            group: GroupId(0xfeed),
            view: View(0),
            trouble,
            sessions: BTreeMap::new(),
            machine: Box::new(machine),
            executed: 0,
            registered: 0,
            datagrams: 0,
            chance: 1,
        }));
        let stop = Arc::new(AtomicBool::new(false));
        let threads = sockets
            .into_iter()
            .enumerate()
            .map(|(index, socket)| {
                let (state, stop) = (state.clone(), stop.clone());
                std::thread::spawn(move || serve(index as u8, replicas, &socket, &state, &stop))
            })
            .collect();
        FakeGroup {
            addresses,
            state,
            stop,
            threads,
        }
    }

    /// Moves all replicas to this view.
    pub fn enter_view(&self, view: u64) {
        self.state.lock().unwrap().view = View(view);
    }

    /// Replaces the group by one with this id.
    pub fn become_group(&self, group: u64) {
        self.state.lock().unwrap().group = GroupId(group);
    }

    /// Forgets all clients' sessions.
    pub fn forget_sessions(&self) {
        self.state.lock().unwrap().sessions.clear();
    }

    /// From now on no request is executed or answered; only registrations are.
    pub fn fall_silent(&self) {
        self.state.lock().unwrap().trouble.mute = true;
    }

    /// How many ops were executed.
    pub fn executed(&self) -> u64 {
        self.state.lock().unwrap().executed
    }

    /// How many datagrams came.
    pub fn datagrams(&self) -> u64 {
        self.state.lock().unwrap().datagrams
    }
}

impl Drop for FakeGroup {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

fn serve(index: u8, replicas: usize, socket: &UdpSocket, state: &Mutex<State>, stop: &AtomicBool) {
    socket
        .set_read_timeout(Some(Duration::from_millis(1)))
        .unwrap();
    // As a real replica's, the buffer has room for the fragments of the longest request.
    set_socket_recv_buffer_size_force(socket, 4 << 20)
        .or_else(|_| set_socket_recv_buffer_size(socket, 4 << 20))
        .unwrap();
    let (mut parts, began) = (Parts::new(index, Key::UNKEYED, [1, 2]), Instant::now());
    let mut buffer = vec![0; 65536];
    while !stop.load(Ordering::Relaxed) {
        let now = Time(u64::try_from(began.elapsed().as_nanos()).unwrap());
        parts.poll(now, |to, part| {
            let _ = socket.send_to(part, to);
        });
        let Ok((length, from)) = socket.recv_from(&mut buffer) else {
            continue;
        };
        let Some(whole) = parts.receive(now, from, &buffer[..length]) else {
            continue;
        };
        let mut state = state.lock().unwrap();
        state.datagrams += 1;
        let packs = !state.trouble.no_packs;
        let replies: Vec<Vec<u8>> = if packs {
            let mut answers = Vec::new();
            unpack(&whole, |message| {
                answers.extend(state.answer(message, index, replicas))
            });
            answers
        } else {
            state.answer(&whole, index, replicas)
        };
        let mut waiting: Vec<Vec<u8>> = Vec::new();
        for reply in replies {
            if !waiting.last_mut().is_some_and(|last| join(last, &reply)) {
                waiting.push(reply);
            }
        }
        drop(whole);
        for datagram in waiting.iter().flat_map(|it| datagrams(it)) {
            let lost = state.trouble.lost;
            if state.chance(lost) {
                continue;
            }
            if parts.fits(now, from, datagram) {
                let _ = socket.send_to(datagram, from);
            } else {
                parts.send(now, from, datagram);
            }
        }
    }
}

impl State {
    /// What replica `index` answers to a message.
    fn answer(&mut self, message: &[u8], index: u8, replicas: usize) -> Vec<Vec<u8>> {
        let Ok((asked, Packet::Request { question, op, .. })) = decode(message, &Key::UNKEYED)
        else {
            return vec![];
        };
        if self.chance(self.trouble.lost) || ![GroupId(0), self.group].contains(&asked.group) {
            return vec![];
        }
        let replies = if self.view.primary(replicas).0 == index {
            self.on_request(question, &op)
        } else {
            vec![(question.request, Reply::NotPrimary)]
        };
        let packs = !self.trouble.no_packs;
        let envelope = Envelope {
            group: self.group,
            epoch: 0,
            sender: index,
            flags: if packs { asked.flags & FLAG_PACKS } else { 0 },
        };
        let encoded = replies.iter().map(|(request, reply)| {
            let question = Question {
                request: *request,
                ..question
            };
            let mut out = Vec::new();
            let key = &Key::UNKEYED;
            encode_reply(&envelope, key, self.view, question, reply, &mut out);
            out
        });
        encoded.collect()
    }

    fn on_request(&mut self, question: Question, op: &[u8]) -> Vec<(RequestNumber, Reply)> {
        let Question {
            client,
            token,
            request,
        } = question;
        if self.trouble.mute && client != ClientId::NOBODY {
            return vec![];
        }
        if self.chance(self.trouble.busy) {
            return vec![(request, Reply::Busy { retry_after_ms: 2 })];
        }
        if client == ClientId::NOBODY {
            return vec![(request, Reply::Registered(self.register(token)))];
        }
        if request.is_read() {
            let result = self.machine.read(op);
            let reply = result.map_or(Reply::NotRead, |bytes| Reply::Done(bytes.into()));
            return vec![(request, reply)];
        }
        let session = self.sessions.get_mut(&client);
        let Some(session) = session.filter(|session| session.token == token) else {
            return vec![(request, Reply::NoSession)];
        };
        if request.0 <= session.highest {
            let kept = session
                .replies
                .iter()
                .find(|(number, _)| *number == request.0);
            let reply = kept.map_or(Reply::NoSession, |(_, reply)| {
                Reply::Done(reply.as_slice().into())
            });
            return vec![(request, reply)];
        }
        session.held.insert(request.0, op.to_vec());
        let mut replies = Vec::new();
        while let Some(op) = session.held.remove(&(session.highest + 1)) {
            session.highest += 1;
            self.executed += 1;
            let context = Context::new(OpNumber(self.executed), client, UnixTime(0));
            let result = self.machine.apply(&context, &op);
            replies.push((
                RequestNumber(session.highest),
                Reply::Done(result.as_slice().into()),
            ));
            session.replies.push_back((session.highest, result));
            if session.replies.len() > 64 {
                session.replies.pop_front();
            }
        }
        replies
    }

    fn register(&mut self, token: Token) -> ClientId {
        let known = self
            .sessions
            .iter()
            .find(|(_, session)| session.token == token);
        if let Some((client, _)) = known {
            return *client;
        }
        self.registered += 1;
        let client = ClientId(self.registered);
        self.sessions.insert(
            client,
            Session {
                token,
                ..Session::default()
            },
        );
        client
    }

    /// True for this share of calls. The generator has a fixed seed, so each run is the same.
    fn chance(&mut self, percent: u64) -> bool {
        self.chance = self
            .chance
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.chance >> 33) % 100 < percent
    }
}
