//! The store through Redis's protocol, beside Redis itself with two replicas, and beside etcd.
//!
//! Redis answers a write before its replicas have it. With `WAIT 1 0` behind the write one of them
//! has it, as with a group of three. All keep their data in memory.

mod connections;

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use electrode_lab::{Child, Host, Lab};
use tempfile::TempDir;

use super::etcd::Etcd;
use super::load::{Load, Plan};
use super::measured::REPLICAS;
use super::table::{Cell, Table};
use super::{Options, median, mode};
use connections::{Connection, Step, rate};

const PORT: u16 = 6379;

const PLAN: Plan = Plan {
    clients: 50,
    value_bytes: 64,
};

/// How many commands a client sends before it reads the answers.
const PIPELINES: [usize; 2] = [1, 16];

/// The longest time for servers to start.
const STARTS: Duration = Duration::from_secs(60);

/// What clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Work {
    Set,
    /// A write that a replica has when it is answered.
    SetAndWait,
    Get,
    /// No work but the connection's: no server can answer anything faster.
    Ping,
}

impl Work {
    fn name(self) -> &'static str {
        match self {
            Work::Set => "SET",
            Work::SetAndWait => "SET and WAIT 1 0",
            Work::Get => "GET",
            Work::Ping => "PING",
        }
    }

    /// What a client sends at once. GET finds the value that SET has written before.
    fn step(self, client: usize, pipeline: usize) -> Step {
        let key = format!("key-{client:05}");
        let value = "v".repeat(PLAN.value_bytes);
        let set = command(&["SET", &key, &value]);
        let bulk = format!("${}\r\n{value}\r\n", value.len());
        let (commands, answers) = match self {
            Work::Set => (set, "+OK\r\n"),
            Work::SetAndWait => (set + &command(&["WAIT", "1", "0"]), "+OK\r\n:#\r\n"),
            Work::Get => (command(&["GET", &key]), &*bulk),
            Work::Ping => (command(&["PING"]), "+PONG\r\n"),
        };
        Step {
            commands: commands.repeat(pipeline),
            answers: answers.repeat(pipeline),
        }
    }
}

fn command(words: &[&str]) -> String {
    let words = words
        .iter()
        .map(|word| format!("${}\r\n{word}\r\n", word.len()));
    format!("*{}\r\n{}", words.len(), words.collect::<String>())
}

/// Servers that speak Redis's protocol, each on a host of its own. Dropping this kills them.
struct Servers {
    name: &'static str,
    works: &'static [Work],
    processes: Vec<Child>,
    /// Where clients connect.
    addresses: Vec<SocketAddr>,
    client: Host,
    _data: TempDir,
    _lab: Arc<Lab>,
}

impl Servers {
    fn begin(
        name: &'static str,
        works: &'static [Work],
        start: impl Fn(&Host, usize, &[Host], &Path) -> Result<Command>,
    ) -> Result<Servers> {
        let lab = Arc::new(Lab::new("store").context("making network namespaces")?);
        let hosts = (0..REPLICAS).map(|index| lab.host(&format!("s{index}")));
        let hosts: Vec<Host> = hosts.collect::<Result<_, _>>()?;
        let client = lab.host("client")?;
        let data = TempDir::new()?;
        let mut servers = Servers {
            name,
            works,
            processes: Vec::new(),
            addresses: Vec::new(),
            client,
            _data: data,
            _lab: lab,
        };
        for (index, host) in hosts.iter().enumerate() {
            let mut command = start(host, index, &hosts, servers._data.path())?;
            command
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::null());
            servers.processes.push(host.spawn(command)?);
            servers.addresses.push(SocketAddr::new(host.ip(), PORT));
        }
        Ok(servers)
    }

    /// A group of replicas; clients use all of them.
    fn ours(binary: &Path, programs: &'static str) -> Result<Servers> {
        let servers = Servers::begin(
            mode(programs),
            &[Work::Set, Work::Get, Work::Ping],
            |host, index, hosts, data| {
                let config = data.join("config.txt");
                if index == 0 {
                    let lines = hosts
                        .iter()
                        .map(|host| format!("replica {}:7077\n", host.ip()));
                    fs::write(&config, lines.collect::<String>())?;
                }
                let mut command = host.command(binary);
                command
                    .args([
                        "replica",
                        "--app",
                        "kv",
                        "--accelerate",
                        programs,
                        "--log",
                        "off",
                    ])
                    .args(["--index", &index.to_string()])
                    .args(["--resp", &format!("{}:{PORT}", host.ip())])
                    .arg("--config")
                    .arg(config)
                    .arg("--state-dir")
                    .arg(data.join(index.to_string()));
                Ok(command)
            },
        )?;
        servers.wait(Work::Set)?;
        Ok(servers)
    }

    /// Redis with replicas; clients use the master. `None` if it isn't installed.
    fn redis() -> Result<Option<Servers>> {
        // The package redis-tools has the server under this name, and starts no service.
        let program = "redis-check-rdb";
        if Command::new(program).arg("--version").output().is_err() {
            return Ok(None);
        }
        let works = &[Work::Set, Work::SetAndWait, Work::Get, Work::Ping];
        let mut servers = Servers::begin("Redis", works, |host, index, hosts, data| {
            // A program chooses what it does by its name, which only bash can give it.
            let mut command = host.command("bash");
            let replica = match index {
                0 => String::new(),
                _ => format!("--replicaof {} {PORT}", hosts[0].ip()),
            };
            command.arg("-c").arg(format!(
                "exec -a redis-server {program} --port {PORT} --bind {} --save '' --protected-mode no --dir {} {replica}",
                host.ip(),
                data.display()
            ));
            Ok(command)
        })?;
        servers.addresses.truncate(1);
        servers.wait(Work::SetAndWait)?;
        Ok(Some(servers))
    }

    /// Waits until they do this.
    fn wait(&self, work: Work) -> Result<()> {
        let give_up = Instant::now() + STARTS;
        loop {
            let tried = self
                .connect(0, work, 1)
                .and_then(|connection| rate(vec![connection], Duration::ZERO));
            match tried {
                Ok(_) => return Ok(()),
                Err(error) if Instant::now() > give_up => {
                    return Err(error.context(format!("{} doesn't start", self.name)));
                }
                Err(_) => thread::sleep(Duration::from_millis(100)),
            }
        }
    }

    fn connect(&self, number: usize, work: Work, pipeline: usize) -> Result<Connection> {
        let address = self.addresses[number % self.addresses.len()];
        let stream = self.client.in_namespace(|| TcpStream::connect(address))??;
        Connection::new(stream, work.step(number, pipeline))
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        for process in &mut self.processes {
            // It may have ended by itself.
            let _ = process.kill();
        }
    }
}

/// Measures each server with each work and pipeline, in turn.
pub(super) fn measure(options: &Options) -> Result<Table> {
    let (rounds, seconds) = (options.rounds(3), options.seconds(5));
    let binary = options.binary()?;
    let mut servers = vec![
        Servers::ours(&binary, "none")?,
        Servers::ours(&binary, "all")?,
    ];
    let mut notes = vec![
        "Redis answers SET before any replica has it. The others, and WAIT, answer when a majority has it.".to_owned(),
    ];
    match Servers::redis()? {
        Some(redis) => servers.push(redis),
        None => notes.push("Redis isn't installed (Debian package redis-tools).".to_owned()),
    }
    let etcd = Etcd::start()?;
    if etcd.is_none() {
        notes.push("etcd isn't installed (Debian package etcd-server).".to_owned());
    }
    let mut rates: Vec<(String, &str, usize, Vec<f64>)> = Vec::new();
    let mut note = |name: &str, work: &'static str, pipeline: usize, rate: f64| {
        eprintln!("{name}, {work}, {pipeline} at a time: {rate:.0}/s");
        let known = rates
            .iter_mut()
            .find(|it| (&*it.0, it.1, it.2) == (name, work, pipeline));
        match known {
            Some(known) => known.3.push(rate),
            None => rates.push((name.to_owned(), work, pipeline, vec![rate])),
        }
    };
    for _ in 0..rounds {
        for servers in &servers {
            for (work, pipeline) in servers
                .works
                .iter()
                .flat_map(|work| PIPELINES.map(|it| (*work, it)))
            {
                let mut clients = Vec::new();
                for number in 0..PLAN.clients {
                    clients.push(servers.connect(number, work, pipeline)?);
                }
                let rate = rate(clients, seconds)? * pipeline as f64;
                note(servers.name, work.name(), pipeline, rate);
            }
        }
        if let Some(etcd) = &etcd {
            let load = Load::of_etcd(etcd, PLAN)?;
            thread::sleep(seconds);
            note("etcd", "put", 1, load.end()?.rate());
        }
    }
    let rows = rates.into_iter().map(|(name, work, pipeline, mut rates)| {
        vec![
            Cell::text(name),
            Cell::text(work),
            Cell::count(pipeline),
            Cell::whole(median(&mut rates)),
        ]
    });
    Ok(Table {
        setting: format!(
            "{REPLICAS} replicas in memory, {} connections, values of {} bytes; {rounds} rounds of {} s for each row, in turn",
            PLAN.clients,
            PLAN.value_bytes,
            seconds.as_secs()
        ),
        columns: vec!["server", "command", "at a time", "per second (median)"],
        rows: rows.collect(),
        notes,
    })
}
