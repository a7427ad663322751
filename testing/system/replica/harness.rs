//! Replicas with any options, as threads or as processes, and a client that speaks the wire directly.

use std::io;
use std::net::SocketAddr;
use std::ops::Deref;
use std::os::unix::thread::JoinHandleExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use electrode_client::datagrams::Datagrams;
use electrode_lab::{HostOptions, Launch, TestGroup, patience};
use electrode_replica::{Accelerate, Options, RunError, Stop, run};
use electrode_store::Null;
use electrode_vr::{
    ClientId, Durability, GroupId, Limits, Message, Pieces, ReplicaId, Reply, RequestNumber,
    StateMachine, Timing, Token,
};
use electrode_wire::{CLIENT, Cookie, Envelope, Key, Packet, Question, decode, encode};
use nix::sys::pthread::pthread_kill;
use nix::sys::signal::Signal;

/// The environment variable by which this test binary, started again, becomes a replica: see
/// [`Group::spawn`].
pub(crate) const CHILD: &str = "ELECTRODE_TEST_REPLICA";

/// What a status shows as the state after so many ops, each executed once.
pub(crate) fn state_after(ops: u64) -> String {
    let state = ops.to_le_bytes().to_vec();
    format!("{:016x}", state.digest().0)
}

/// A replica in a thread, and the handle that stops it.
type Thread = (Stop, JoinHandle<Result<(), RunError>>);

/// A group whose replicas are threads of the test, or this test binary in processes of their own.
pub(crate) struct Group {
    threads: Vec<Option<Thread>>,
    processes: TestGroup,
    pub(crate) key: Key,
    pub(crate) durability: Durability,
    pub(crate) checkpoint_ops: u64,
    pub(crate) timeout_factor: u32,
}

impl Deref for Group {
    type Target = TestGroup;

    fn deref(&self) -> &TestGroup {
        &self.processes
    }
}

/// A replica's process is this test binary. So a machine needs nothing else to run these tests.
fn launch() -> Launch {
    Launch::new(std::env::current_exe().unwrap())
}

impl Group {
    /// Addresses for `n` replicas on loopback, none of which runs yet.
    pub(crate) fn idle(n: usize, ipv6: bool) -> Group {
        Group::of(TestGroup::on_loopback(n, ipv6, &launch()))
    }

    /// The same in namespaces; None without root. Clients have to be on the client's host.
    pub(crate) fn on_hosts(
        n: usize,
        ipv6: bool,
        options: HostOptions,
        accelerate: &str,
    ) -> Option<Group> {
        let launch = launch().accelerate(accelerate);
        TestGroup::in_namespaces(n, ipv6, options, &launch).map(Group::of)
    }

    fn of(processes: TestGroup) -> Group {
        Group {
            threads: (0..processes.size()).map(|_| None).collect(),
            processes,
            key: Key::UNKEYED,
            durability: Durability::Memory,
            checkpoint_ops: Limits::default().checkpoint_ops,
            timeout_factor: crate::timeout_factor(),
        }
    }

    /// Three replicas in threads, normal.
    pub(crate) fn start() -> Group {
        let mut group = Group::idle(3, false);
        group.start_all();
        group
    }

    /// Starts the replicas that don't run in threads, and waits for all to be normal.
    pub(crate) fn start_all(&mut self) {
        for index in 0..self.size() {
            if self.threads[index].is_none() && self.pid(index).is_none() {
                self.thread(self.options(index));
            }
        }
        self.wait_normal();
    }

    pub(crate) fn wait_normal(&self) {
        self.processes.wait_normal(self.size());
    }

    pub(crate) fn timing(&self) -> Timing {
        Timing::default().slower(self.timeout_factor)
    }

    pub(crate) fn options(&self, index: usize) -> Options {
        let index_id = ReplicaId(u8::try_from(index).unwrap());
        Options {
            keys: self.key.into(),
            insecure: true,
            accelerate: Accelerate::None,
            durability: self.durability,
            limits: Limits {
                checkpoint_ops: self.checkpoint_ops,
                ..Limits::default()
            },
            timing: self.timing(),
            stop: Some(Stop::new().unwrap()),
            ..Options::new(self.addresses.clone(), index_id, self.state_dir(index))
        }
    }

    /// Runs a replica that echoes in a thread.
    pub(crate) fn thread(&mut self, options: Options) {
        self.thread_with(options, Null::default());
    }

    /// Runs a replica in a thread.
    pub(crate) fn thread_with(
        &mut self,
        options: Options,
        machine: impl StateMachine + Send + 'static,
    ) {
        let index = options.index.index();
        let stop = options
            .stop
            .clone()
            .expect("threads are stopped by their handle");
        let thread = thread::Builder::new()
            .name(format!("replica {index}"))
            .spawn(move || run(options, machine));
        self.threads[index] = Some((stop, thread.unwrap()));
    }

    /// Runs a replica in a process of its own.
    pub(crate) fn spawn(&mut self, index: usize) -> u32 {
        self.spawn_with(index, &[])
    }

    /// As [`Group::spawn`], with more in its environment.
    pub(crate) fn spawn_with(&mut self, index: usize, environment: &[(&str, &str)]) -> u32 {
        let addresses: Vec<String> = self.addresses.iter().map(SocketAddr::to_string).collect();
        let launch = self.launch(index);
        let replica = format!(
            "{index}\n{}\n{}\n{}\n{}\n{}\n{}",
            self.state_dir(index).display(),
            addresses.join(","),
            launch.accelerate,
            matches!(self.durability, Durability::Disk),
            self.checkpoint_ops,
            self.timeout_factor
        );
        let mut command = self.hosts[index].command(&launch.binary);
        command
            .args(["--exact", "replica::replica_in_a_process_of_its_own"])
            .args(["--ignored", "--test-threads=1"])
            .env(CHILD, replica)
            .envs(environment.iter().copied());
        self.processes.start_command(index, command).unwrap()
    }

    /// Ends a replica as a crash would: a process by SIGKILL, a thread by its handle.
    pub(crate) fn kill(&mut self, index: usize) {
        let Some((stop, thread)) = self.threads[index].take() else {
            return self.processes.kill(index);
        };
        stop.stop();
        thread.join().unwrap().unwrap();
    }

    /// Sends SIGTERM to a replica's thread; true when it returned as one that was told to stop.
    pub(crate) fn terminate(&mut self, index: usize) -> bool {
        self.signal(index);
        self.stopped(index)
    }

    /// Sends SIGTERM to a replica's thread.
    pub(crate) fn signal(&self, index: usize) {
        let (_, thread) = self.threads[index].as_ref().expect("it is a thread");
        pthread_kill(thread.as_pthread_t(), Signal::SIGTERM).unwrap();
    }

    /// Waits for the end of a replica's thread; true when it returned as one that was told to stop.
    pub(crate) fn stopped(&mut self, index: usize) -> bool {
        let (_, thread) = self.threads[index].take().expect("it is a thread");
        thread.join().unwrap().is_ok()
    }

    /// Waits until all replicas are normal with the same state, with `ops` ops executed, each once.
    #[track_caller]
    pub(crate) fn wait_equal(&self, ops: u64) {
        let (expected, all) = (state_after(ops), Vec::from_iter(0..self.size()));
        self.poll("the same state and log everywhere", || {
            let reports: Option<Vec<_>> = self.reports(&all).unwrap().into_iter().collect();
            reports.filter(|reports| {
                reports.iter().all(|report| {
                    report.status == "normal"
                        && report.commit == report.op
                        && report.state_digest == expected
                        && report.log_digest == reports[0].log_digest
                })
            })
        });
    }

    /// How often replica `index` refused a datagram for this reason.
    pub(crate) fn refused(&self, index: usize, reason: &str) -> u64 {
        let dropped = self.expect_status(index).driver.dropped;
        dropped.get(reason).copied().unwrap_or(0)
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        for (stop, thread) in self.threads.drain(..).flatten() {
            stop.stop();
            let _ = thread.join();
        }
    }
}

pub(crate) fn client_envelope() -> Envelope {
    Envelope {
        group: GroupId(0),
        epoch: 0,
        sender: CLIENT,
        flags: 0,
    }
}

/// A message between replicas as bytes.
pub(crate) fn message(group: u64, sender: u8, message: Message, key: &Key) -> Vec<u8> {
    let envelope = Envelope {
        group: GroupId(group),
        epoch: 0,
        sender,
        flags: 0,
    };
    let mut bytes = Vec::new();
    encode(&envelope, key, &Packet::Message(message), &mut bytes);
    bytes
}

/// A client with one session that sends one request at a time, with retries.
pub(crate) struct Client {
    socket: Datagrams,
    replicas: Vec<SocketAddr>,
    token: Token,
    /// `None` before it is registered.
    session: Option<ClientId>,
    request: u64,
    reads: u64,
    primary: usize,
    /// How long an attempt waits for its reply.
    timeout: Duration,
}

impl Client {
    pub(crate) fn new(group: &Group, session: u64) -> Client {
        let socket = Datagrams::towards(group.addresses[0]).unwrap();
        Client {
            socket,
            replicas: group.addresses.clone(),
            token: Token(session << 32 | u64::from(std::process::id())),
            session: None,
            request: 0,
            reads: 0,
            primary: 0,
            timeout: Duration::from_millis(250),
        }
    }

    /// Never gives up on an attempt.
    pub(crate) fn patient(mut self) -> Client {
        self.timeout = patience();
        self
    }

    /// Asks this replica first.
    pub(crate) fn at(mut self, index: usize) -> Client {
        self.primary = index;
        self
    }

    /// Asks until the group has executed the op. Returns the result.
    #[track_caller]
    pub(crate) fn call(&mut self, op: &[u8]) -> Vec<u8> {
        self.request += 1;
        let give_up = Instant::now() + patience();
        while Instant::now() < give_up {
            match self.attempt(op) {
                Ok(Reply::Done(result)) => return result.to_vec(),
                Ok(Reply::NotPrimary) => {}
                Ok(Reply::Unavailable) => {
                    // A primary that has resigned keeps giving this answer.
                    thread::sleep(Duration::from_millis(5));
                    self.primary = (self.primary + 1) % self.replicas.len();
                }
                Ok(_) => thread::sleep(Duration::from_millis(5)),
                Err(_) => self.primary = (self.primary + 1) % self.replicas.len(),
            }
        }
        panic!(
            "request {} wasn't done within {:?}",
            self.request,
            patience()
        );
    }

    /// Reads until the group has answered. Returns the result.
    #[track_caller]
    pub(crate) fn read(&mut self, op: &[u8]) -> Vec<u8> {
        let session = self.request;
        self.request = RequestNumber::READS + self.reads;
        self.reads += 1;
        let give_up = Instant::now() + patience();
        while Instant::now() < give_up {
            match self.attempt(op) {
                Ok(Reply::Done(result)) => {
                    self.request = session;
                    return result.to_vec();
                }
                Ok(Reply::NotPrimary) => {}
                Ok(_) => thread::sleep(Duration::from_millis(5)),
                Err(_) => self.primary = (self.primary + 1) % self.replicas.len(),
            }
        }
        panic!("a read wasn't answered within {:?}", patience());
    }

    /// The next attempt is a read with this number.
    pub(crate) fn as_read(&mut self, number: u64) {
        self.request = RequestNumber::READS + number;
    }

    /// Asks this replica until it gives any answer, and returns that.
    pub(crate) fn answer(&mut self, op: &[u8]) -> Reply {
        let give_up = Instant::now() + patience();
        loop {
            match self.attempt(op) {
                Ok(reply) => return reply,
                Err(error) => assert!(Instant::now() < give_up, "no answer: {error}"),
            }
        }
    }

    /// Asks once, and for a session first if there is none. Returns any reply.
    pub(crate) fn attempt(&mut self, op: &[u8]) -> io::Result<Reply> {
        let request = RequestNumber(self.request);
        if request.is_read() {
            let reader = ClientId(self.token.0 | RequestNumber::READS);
            return self.ask(reader, Token(0), request, op);
        }
        let client = match self.session {
            Some(client) => client,
            None => match self.register()? {
                Reply::Registered(client) => *self.session.insert(client),
                other => return Ok(other),
            },
        };
        self.ask(client, self.token, request, op)
    }

    /// Asks once for a session.
    pub(crate) fn register(&mut self) -> io::Result<Reply> {
        self.register_as(self.token)
    }

    /// The same, with another token.
    pub(crate) fn register_as(&mut self, token: Token) -> io::Result<Reply> {
        self.ask(ClientId::NOBODY, token, RequestNumber(token.0), b"")
    }

    /// Asks once, with any session and any token.
    pub(crate) fn ask(
        &mut self,
        client: ClientId,
        token: Token,
        request: RequestNumber,
        op: &[u8],
    ) -> io::Result<Reply> {
        let question = Question {
            client,
            token,
            request,
        };
        let to = self.primary;
        self.send(to, question, op)?;
        let until = Instant::now() + self.timeout;
        loop {
            let answer = self.socket.receive(until)?;
            let (answer, _) = answer.ok_or(io::ErrorKind::TimedOut)?;
            match decode(&answer, &Key::UNKEYED) {
                Ok((
                    _,
                    Packet::Reply {
                        view,
                        question: to,
                        reply,
                    },
                )) if to == question => {
                    self.primary = view.primary(self.replicas.len()).index();
                    return Ok(reply);
                }
                _ => {}
            }
        }
    }

    fn send(&mut self, to: usize, question: Question, op: &[u8]) -> io::Result<()> {
        let mut bytes = Vec::new();
        let packet = Packet::Request {
            question,
            cookie: Cookie(0),
            op: op.into(),
        };
        encode(&client_envelope(), &Key::UNKEYED, &packet, &mut bytes);
        self.socket.send_to(&bytes, self.replicas[to])?;
        Ok(())
    }
}

/// A small file system, unmounted when it is dropped.
pub(crate) struct Mounted(PathBuf);

impl Mounted {
    pub(crate) fn new(path: &Path, bytes: u32) -> Mounted {
        std::fs::create_dir_all(path).unwrap();
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={bytes}"), "tmpfs"])
            .arg(path)
            .status()
            .unwrap();
        assert!(mounted.success());
        Mounted(path.to_owned())
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}
