//! Servers that speak Redis's protocol, and the work that clients give them.

use std::any::Any;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use electrode_lab::Host;
use electrode_load::Load;
use electrode_vr::SplitMix64;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::time::ClockId;
use nix::unistd::Pid;
use tempfile::TempDir;

use super::connections::{Connections, Steps};
use super::moving::Running;
use super::production::Variant;
use super::production::side::{Files, PASSWORD, Side};
use crate::Options;
use crate::measured::{Measured, until_started};
use crate::network::{Link, Network};
use crate::peers::Peers;

pub(super) const PORT: u16 = 6379;
const TLS_PORT: u16 = 6380;

/// A single peer on the clients' host.
pub(super) const SOURCE: &str = "127.0.0.1:6390";

pub(super) const KEYS: usize = 10_000;
/// From so many on, keys have 37 bytes, as those of sessions do.
pub(super) const MANY_KEYS: usize = 2_000_000;
pub(super) const VALUE_BYTES: usize = 64;

/// The scripts' counter starts here, so that every reply has the same length.
const COUNTER: &str = "1000000000000000";

/// The peer: Valkey if it is installed, otherwise Debian's Redis. The package redis-tools has the server
/// under this name, and starts no service.
const PEERS: [&str; 2] = ["valkey-server", "redis-check-rdb"];

/// Which servers run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Setup {
    Ours,
    OursPlain,
    OursWithLeases,
    /// With read leases, and with the default of `--accelerate`.
    OursAsShipped,
    OursWithBackupLeases,
    OursOnDisk,
    OursAdaptive,
    OursEncrypted,
    /// As in docs/operating/production.md. Clients log in.
    OursInProduction,
    Peer,
    /// With an AOF that is synced every second.
    PeerWithLog,
    PeerOnDisk,
    /// Replication is encrypted, and clients aren't.
    PeerWithTls,
}

/// What clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    Set,
    /// Writes that a replica has when the last reply comes.
    SetAndWait,
    Get,
    Eval,
    EvalAndWait,
    /// MULTI, INCR and EXEC.
    Transaction,
    TransactionAndWait,
    /// MULTI, SET of a key that the store didn't have before the round, and EXEC.
    Creation,
}

impl Work {
    pub(super) fn name(self) -> &'static str {
        match self {
            Work::Set | Work::SetAndWait => "SET",
            Work::Get => "GET",
            Work::Eval | Work::EvalAndWait => "EVAL",
            Work::Transaction | Work::TransactionAndWait => "MULTI, INCR, EXEC",
            Work::Creation => "MULTI, SET of a new key, EXEC",
        }
    }

    /// The same work with a WAIT behind each pipeline of writes.
    pub(super) fn and_wait(self) -> Work {
        match self {
            Work::Set => Work::SetAndWait,
            Work::Eval => Work::EvalAndWait,
            Work::Transaction => Work::TransactionAndWait,
            work => work,
        }
    }

    /// The value that its keys need at the start.
    pub(super) fn first_value(self, bytes: usize) -> String {
        match self {
            Work::Transaction | Work::TransactionAndWait => COUNTER.to_owned(),
            _ => "v".repeat(bytes),
        }
    }

    /// Pipelines with keys at random.
    pub(super) fn steps(self, pipeline: usize, sizes: (usize, usize)) -> Steps {
        self.steps_of(0, pipeline, sizes)
    }

    /// The same for one of several rounds.
    pub(super) fn steps_of(
        self,
        round: usize,
        pipeline: usize,
        (keys, bytes): (usize, usize),
    ) -> Steps {
        let (value, mut random) = ("v".repeat(bytes), SplitMix64(1));
        let mut next = || match (self, key(random.next() as usize % keys, keys)) {
            (Work::Set | Work::SetAndWait, key) => command(&["SET", &key, &value]),
            (Work::Get, key) => command(&["GET", &key]),
            (Work::Eval | Work::EvalAndWait, _) => {
                command(&["EVAL", "return redis.call('incr', KEYS[1])", "1", "counter"])
            }
            (Work::Transaction | Work::TransactionAndWait, key) => [
                command(&["MULTI"]),
                command(&["INCR", &key]),
                command(&["EXEC"]),
            ]
            .concat(),
            (Work::Creation, key) => [
                command(&["MULTI"]),
                command(&["SET", &format!("{key}:{round}"), &value]),
                command(&["EXEC"]),
            ]
            .concat(),
        };
        let answer = match self {
            Work::Set | Work::SetAndWait => "+OK\r\n".to_owned(),
            Work::Get => format!("${bytes}\r\n{value}\r\n"),
            Work::Eval | Work::EvalAndWait => format!(":{}\r\n", "?".repeat(COUNTER.len())),
            Work::Transaction | Work::TransactionAndWait => {
                format!("+OK\r\n+QUEUED\r\n*1\r\n:{}\r\n", "?".repeat(COUNTER.len()))
            }
            Work::Creation => "+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n".to_owned(),
        };
        let (wait, waited) = match self {
            Work::SetAndWait | Work::EvalAndWait | Work::TransactionAndWait => {
                (command(&["WAIT", "1", "0"]), ":#\r\n")
            }
            _ => (String::new(), ""),
        };
        let step = |_| (0..pipeline).map(|_| next()).collect::<String>() + &wait;
        Steps {
            commands: (0..(2 * keys).min(keys.max(MANY_KEYS)).div_ceil(pipeline))
                .map(step)
                .collect(),
            answers: answer.repeat(pipeline) + waited,
        }
    }
}

/// One of so many keys.
pub(super) fn key(number: usize, keys: usize) -> String {
    match keys {
        MANY_KEYS.. => format!(
            "shop:session:{:016x}{number:08x}",
            SplitMix64(number as u64).next()
        ),
        _ => format!("key:{number:012}"),
    }
}

pub(super) fn command(words: &[&str]) -> String {
    let words = words
        .iter()
        .map(|word| format!("${}\r\n{word}\r\n", word.len()));
    format!("*{}\r\n{}", words.len(), words.collect::<String>())
}

/// The peer's program and its version; `None` if there is none.
pub(super) fn peer() -> Option<(&'static str, String)> {
    PEERS.into_iter().find_map(|program| {
        let output = Command::new(program).arg("--version").output().ok()?;
        let text = String::from_utf8_lossy(&output.stdout);
        Some((
            program,
            text.split(' ')
                .take_while(|it| !it.starts_with("sha="))
                .collect::<Vec<_>>()
                .join(" "),
        ))
    })
}

pub(super) fn peer_version() -> String {
    let missing = "missing: install conda-forge's valkey-server, or Debian's redis-tools";
    peer().map_or(missing.into(), |peer| peer.1.trim().to_owned())
}

/// Makes a certificate in `directory`. Returns the peer's flags for replication with it.
fn tls_flags(directory: &TempDir) -> Result<String> {
    let request = "req -x509 -newkey ed25519 -nodes -subj /CN=peer -keyout key -out certificate";
    let mut openssl = Command::new("openssl");
    let made = openssl
        .args(request.split(' '))
        .current_dir(directory)
        .output();
    let made = made.context("running openssl, which the rows with TLS need")?;
    ensure!(
        made.status.success(),
        "openssl: {}",
        made.stderr.escape_ascii()
    );
    let at = directory.path().display();
    Ok(format!(
        "--tls-port {TLS_PORT} --tls-replication yes --tls-key-file '{at}/key' \
         --tls-cert-file '{at}/certificate' --tls-ca-cert-file '{at}/certificate'"
    ))
}

/// Three servers, each on a host of its own. Dropping this kills them.
pub(super) struct Servers {
    pub(super) setup: Setup,
    /// Where clients connect, the primary first.
    pub(super) addresses: Vec<SocketAddr>,
    client: Host,
    /// The servers' hosts, by index.
    hosts: Vec<Host>,
    processes: Box<dyn Any>,
    /// The file of users, if clients have to log in.
    users: Option<Files>,
}

impl Servers {
    pub(super) fn ours(options: &Options, setup: Setup) -> Result<Servers> {
        Servers::ours_on(Link::Lan, options, setup)
    }

    pub(super) fn ours_on(link: Link, options: &Options, setup: Setup) -> Result<Servers> {
        if setup != Setup::OursInProduction {
            return Servers::ours_in(Network::new(link)?, options, setup);
        }
        let files = Files::make(Variant::Plain)?;
        let measured = Side::group(options, &files, link, ("auto", None))?;
        Servers::of_group(measured, setup, Some(files))
    }

    pub(super) fn ours_in(network: Network, options: &Options, setup: Setup) -> Result<Servers> {
        let (programs, flags): (_, &[&str]) = match setup {
            Setup::OursPlain => ("none", &[]),
            Setup::OursWithLeases => ("all", &["--read-leases"]),
            Setup::OursAsShipped => ("auto", &["--read-leases"]),
            Setup::OursWithBackupLeases => ("all", &["--backup-leases"]),
            Setup::OursAdaptive => ("auto", &[]),
            _ => ("all", &[]),
        };
        let durability = match setup {
            Setup::OursOnDisk => "disk",
            Setup::OursAdaptive => "adaptive",
            _ => "memory",
        };
        // Each replica has a namespace of its own.
        let resp = ["--resp", &format!("0.0.0.0:{PORT}")];
        let launch = options
            .launch_in(durability, programs)?
            .with(&resp)
            .with(flags);
        let measured = Measured::within(network, &launch, setup == Setup::OursEncrypted)?;
        Servers::of_group(measured, setup, None)
    }

    fn of_group(measured: Measured, setup: Setup, users: Option<Files>) -> Result<Servers> {
        let hosts = measured.group.hosts.iter();
        // A veth device drops what exceeds its 256 packets. Thousands of connections then retry at the
        // same moments, and some would give up.
        for host in hosts.clone().chain([&measured.group.client]) {
            host.in_namespace(|| std::fs::write("/proc/sys/net/ipv4/tcp_retries2", "200"))??;
        }
        let mut addresses: Vec<SocketAddr> = hosts.map(|host| (host.ip(), PORT).into()).collect();
        let primary = measured.wait()?;
        addresses.rotate_left(primary);
        Ok(Servers {
            setup,
            addresses,
            client: measured.network.client_of(primary),
            hosts: measured.group.hosts.clone(),
            processes: Box::new(measured),
            users,
        })
    }

    pub(super) fn peer(setup: Setup) -> Result<Option<Servers>> {
        Servers::peer_on(Link::Lan, setup)
    }

    pub(super) fn peer_on(link: Link, setup: Setup) -> Result<Option<Servers>> {
        let Some((program, _)) = peer() else {
            return Ok(None);
        };
        // On the file system of our state directories.
        let disk = TempDir::new()?;
        let (tls, primary_port) = match setup {
            Setup::PeerWithTls => (tls_flags(&disk)?, TLS_PORT),
            _ => (String::new(), PORT),
        };
        let peers = Peers::start(program, (link, PORT), &|index, hosts, memory| {
            let (directory, log) = match setup {
                Setup::PeerOnDisk => (&disk, "--appendonly yes --appendfsync always"),
                Setup::PeerWithLog => (&disk, "--appendonly yes --appendfsync everysec"),
                _ => (memory, ""),
            };
            let directory = directory.path().join(index.to_string());
            let replica = match index {
                0 => String::new(),
                _ => format!("--replicaof {} {primary_port}", hosts[0].ip()),
            };
            // A program chooses what it does by its name, which only bash can give it.
            let mut command = hosts[index].command("bash");
            command.arg("-c").arg(format!(
                "mkdir \"$0\" && exec -a redis-server {program} --port {PORT} --bind {} --save '' --protected-mode no \
                 --repl-diskless-sync-delay 0 --dir \"$0\" {log} {tls} {replica}",
                hosts[index].ip(),
            ));
            command.arg(directory);
            command
        })?;
        Ok(peers.map(|peers| Servers {
            setup,
            addresses: peers.addresses.clone(),
            client: peers.client.clone(),
            hosts: peers.hosts.clone(),
            processes: Box::new((peers, disk)),
            users: None,
        }))
    }

    /// Our group.
    pub(super) fn measured(&self) -> Result<&Measured> {
        self.processes.downcast_ref().context("it is the peer")
    }

    /// A subcommand for our group, on the clients' host.
    pub(super) fn electrode(&self, words: &[&str]) -> Result<Command> {
        let group = &self.measured()?.group;
        let mut command = self.client.command(&group.launch(0).binary);
        command.args(words).env("ELECTRODE_CONFIG", group.config());
        Ok(command)
    }

    /// Our group's commit number.
    pub(super) fn commit(&self) -> Result<u64> {
        let output = self.electrode(&["status", "--json"])?.output()?;
        let status: serde_json::Value = serde_json::from_slice(&output.stdout)?;
        let replicas = status["replicas"].as_array().into_iter().flatten();
        replicas
            .filter_map(|it| it["commit"].as_u64())
            .max()
            .context("no replica answers")
    }

    /// Starts the peer at [`SOURCE`].
    pub(super) fn source(&self) -> Result<Servers> {
        let (program, _) = peer().with_context(peer_version)?;
        let (address, directory): (SocketAddr, _) = (SOURCE.parse()?, TempDir::new()?);
        let mut command = self.client.command("bash");
        command.current_dir(&directory).arg("-c").arg(format!(
            "exec -a redis-server {program} --port {} --bind {} --save '' --repl-diskless-sync-delay 0 >/dev/null",
            address.port(),
            address.ip()
        ));
        let source = Servers {
            setup: Setup::Peer,
            addresses: vec![address],
            client: self.client.clone(),
            hosts: vec![self.client.clone()],
            processes: Box::new((Running(command.spawn()?), directory)),
            users: None,
        };
        until_started("the source", || source.ask(0, "PING").map(drop))?;
        Ok(source)
    }

    /// Waits until the servers work, and gives them so many keys.
    pub(super) fn filled(self, keys: usize) -> Result<Servers> {
        self.filled_with(keys, &"v".repeat(VALUE_BYTES))
    }

    /// The same with this value.
    pub(super) fn filled_with(self, keys: usize, value: &str) -> Result<Servers> {
        let connect = || self.open_primary();
        let exchange = |stream: &mut TcpStream, commands: String, due: &str| {
            stream.write_all(commands.as_bytes())?;
            let mut came = vec![0; due.len()];
            stream.read_exact(&mut came)?;
            ensure!(
                came == due.as_bytes(),
                "the reply is {}",
                came.escape_ascii()
            );
            Ok(())
        };
        let set = command(&["SET", "counter", COUNTER]);
        until_started("the servers", || match self.measured().is_err() {
            true => exchange(
                &mut connect()?,
                set.clone() + &command(&["WAIT", "2", "0"]),
                "+OK\r\n:2\r\n",
            ),
            false => exchange(&mut connect()?, set.clone(), "+OK\r\n"),
        })?;
        let mut stream = connect()?;
        for first in (0..keys).step_by(1000) {
            let commands =
                (first..first + 1000).map(|number| command(&["SET", &key(number, keys), value]));
            exchange(&mut stream, commands.collect(), &"+OK\r\n".repeat(1000))?;
        }
        Ok(self)
    }

    fn open(&self, address: SocketAddr) -> Result<BufReader<TcpStream>> {
        let stream = self.client.in_namespace(|| TcpStream::connect(address))??;
        stream.set_nodelay(true)?;
        let mut stream = BufReader::new(stream);
        if let Some(login) = self.login() {
            let (auth, mut reply) = (login.replace(':', " "), String::new());
            write!(stream.get_mut(), "AUTH {auth}\r\n")?;
            stream.read_line(&mut reply)?;
            ensure!(reply == "+OK\r\n", "the reply to AUTH is {reply:?}");
        }
        Ok(stream)
    }

    /// The user and the password with a colon between them, if clients have to log in.
    pub(super) fn login(&self) -> Option<String> {
        self.users.as_ref().map(|_| format!("app:{PASSWORD}"))
    }

    /// The index of a server's host and replica.
    pub(super) fn replica_of(&self, server: usize) -> Result<usize> {
        let is_its = |host: &Host| host.ip() == self.addresses[server].ip();
        self.hosts.iter().position(is_its).context("it has no host")
    }

    /// A connection to a server from its own host.
    pub(super) fn open_beside(&self, server: usize) -> Result<TcpStream> {
        let (host, address) = (
            &self.hosts[self.replica_of(server)?],
            self.addresses[server],
        );
        Ok(host.in_namespace(|| TcpStream::connect(address))??)
    }

    /// Kills one of our replicas.
    pub(super) fn kill(&mut self, server: usize) -> Result<()> {
        let replica = self.replica_of(server)?;
        let measured = self.processes.downcast_mut::<Measured>();
        Ok(measured.context("it is the peer")?.group.kill(replica)?)
    }

    /// A connection to the primary.
    pub(super) fn open_primary(&self) -> Result<TcpStream> {
        Ok(self.open(self.addresses[0])?.into_inner())
    }

    /// The same by the crate `redis`.
    pub(super) fn redis_connection(&self) -> Result<redis::Connection> {
        let login = self.login().map(|it| it + "@").unwrap_or_default();
        let client = redis::Client::open(format!("redis://{login}{}", self.addresses[0]))?;
        Ok(self.client.in_namespace(|| client.get_connection())??)
    }

    /// A tool of Redis on the clients' host, with the primary's address.
    pub(super) fn on_client(&self, program: &str) -> Command {
        let (mut command, primary) = (self.client.command(program), self.addresses[0]);
        command.args([
            "-h",
            &primary.ip().to_string(),
            "-p",
            &primary.port().to_string(),
        ]);
        command
    }

    /// Sends inline commands whose replies are numbers or states. Returns when all servers have them.
    pub(super) fn write(
        &self,
        commands: impl Iterator<Item = String>,
        pipeline: usize,
    ) -> Result<()> {
        self.write_on(1, commands, pipeline)
    }

    /// The same on so many connections, each of which has one pipeline in flight.
    pub(super) fn write_on(
        &self,
        connections: usize,
        commands: impl Iterator<Item = String>,
        pipeline: usize,
    ) -> Result<()> {
        let open = |_| anyhow::Ok((self.open(self.addresses[0])?, 0));
        let mut streams = (0..connections).map(open).collect::<Result<Vec<_>>>()?;
        let mut commands = commands.peekable();
        while commands.peek().is_some() || streams.iter().any(|(_, due)| *due > 0) {
            for (stream, due) in &mut streams {
                let mut replies = stream.lines();
                for _ in 0..*due {
                    let reply = replies.next().transpose()?.unwrap_or_default();
                    ensure!(reply.starts_with([':', '+', '$']), "the reply is {reply:?}");
                    if reply.starts_with('$') && reply != "$-1" {
                        replies.next().transpose()?;
                    }
                }
                let lines: Vec<String> = commands.by_ref().take(pipeline).collect();
                *due = lines.len();
                if *due > 0 {
                    let bytes = lines.join("\r\n") + "\r\n";
                    stream.get_mut().write_all(bytes.as_bytes())?;
                }
            }
        }
        streams.iter_mut().try_for_each(|(stream, _)| {
            stream.get_mut().write_all(b"WAIT 2 0\r\n")?;
            Ok(stream.read_line(&mut String::new()).map(drop)?)
        })
    }

    /// A connection that sends one command at each call, and waits for its replies.
    pub(super) fn writer(
        &self,
        work: Work,
        values: (usize, usize),
    ) -> Result<impl FnMut() -> Result<()>> {
        let (mut stream, steps) = (self.open(self.addresses[0])?, work.steps(1, values));
        let mut sent = 0;
        Ok(move || {
            sent += 1;
            let command = &steps.commands[sent % steps.commands.len()];
            stream.get_mut().write_all(command.as_bytes())?;
            let mut came = vec![0; steps.answers.len()];
            stream.read_exact(&mut came)?;
            ensure!(
                came.starts_with(b"+OK"),
                "the reply is {}",
                came.escape_ascii()
            );
            Ok(())
        })
    }

    /// Makes a replica lose its data, and waits until it has caught up.
    pub(super) fn resync(&mut self) -> Result<()> {
        if let Some(measured) = self.processes.downcast_mut::<Measured>() {
            // After a view change the clients' replica is a backup too.
            let (primary, hosts) = (measured.wait()?, &measured.group.hosts);
            let backups = [2, 1].map(|distance| (primary + distance) % hosts.len());
            let is_unused = |index: &usize| hosts[*index].ip() != self.addresses[0].ip();
            let lost = backups.into_iter().find(is_unused).context("no backup")?;
            measured.group.kill(lost)?;
            return measured.revive(lost);
        }
        let (mut stream, primary) = (self.open(self.addresses[2])?, self.addresses[0].ip());
        // The write gives it a history of its own, which rules out a partial sync.
        let commands = format!(
            "REPLICAOF NO ONE\r\nFLUSHALL ASYNC\r\nSET a b\r\nREPLICAOF {primary} {PORT}\r\n"
        );
        stream.get_mut().write_all(commands.as_bytes())?;
        for reply in stream.lines().take(4) {
            let reply = reply?;
            ensure!(reply == "+OK", "the reply is {reply}");
        }
        self.write(["SET a c".to_owned()].into_iter(), 1)
    }

    /// The first line of a server's reply to an inline command.
    pub(super) fn ask(&self, server: usize, line: &str) -> Result<String> {
        let mut stream = self.open(self.addresses[server])?;
        stream
            .get_mut()
            .write_all(format!("{line}\r\n").as_bytes())?;
        Ok(stream.lines().next().context("the server has closed")??)
    }

    /// The process of each server, the primary first.
    pub(super) fn process_ids(&self) -> Result<Vec<u32>> {
        let of = |address: &SocketAddr| {
            let mut stream = self.open(*address)?;
            // The read makes a backup catch up.
            stream.get_mut().write_all(b"DBSIZE\r\nINFO server\r\n")?;
            let mut lines = stream.lines().map_while(Result::ok);
            let pid = lines.find_map(|line| line.strip_prefix("process_id:")?.parse().ok());
            pid.context("INFO has no process_id")
        };
        self.addresses.iter().map(of).collect()
    }

    /// The resident memory of each server, the primary first. Redis's own figure may be old.
    pub(super) fn resident_bytes(&self) -> Result<Vec<u64>> {
        let of = |pid| Ok(resident_kib(pid)? << 10);
        self.process_ids()?.into_iter().map(of).collect()
    }

    /// Our group's view changes so far.
    pub(super) fn view_changes(&self) -> Option<u64> {
        self.processes.downcast_ref().map(Measured::view_changes)
    }

    fn connect(&self, count: usize, steps: Steps) -> Result<Connections> {
        let (_, most) = getrlimit(Resource::RLIMIT_NOFILE)?;
        setrlimit(Resource::RLIMIT_NOFILE, most, most)?;
        let primary = self.addresses[0];
        let connect = || {
            (0..count)
                .map(|_| TcpStream::connect(primary))
                .collect::<Result<Vec<_>, _>>()
        };
        Connections::new(self.client.in_namespace(connect)??, steps)
    }

    /// Starts so many connections, each with pipelines of so many commands. `values` are the number of keys and a value's bytes.
    pub(super) fn load_with(
        &self,
        work: Work,
        (connections, pipeline): (usize, usize),
        values: (usize, usize),
    ) -> Result<Load> {
        self.load_of(connections, work.steps(pipeline, values))
    }

    /// The same with steps that were made before.
    pub(super) fn load_of(&self, connections: usize, steps: Steps) -> Result<Load> {
        let mut load = Load::default();
        load.add(Box::new(self.connect(connections, steps)?))?;
        Ok(load)
    }
}

/// In nanoseconds, of all threads, also those that have ended.
pub(super) fn cpu_time(pids: &[u32]) -> Result<u64> {
    let of = |pid: &u32| {
        let time = ClockId::pid_cpu_clock_id(Pid::from_raw(pid.cast_signed()))?.now()?;
        Ok(u64::try_from(Duration::from(time).as_nanos())?)
    };
    pids.iter().map(of).sum()
}

fn resident_kib(pid: u32) -> Result<u64> {
    let path = format!("/proc/{pid}/status");
    let text = std::fs::read_to_string(&path).with_context(|| path.clone())?;
    let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    kib.with_context(|| format!("{path} has no VmRSS"))
}
