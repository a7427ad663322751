//! The store through Redis's protocol, beside Redis itself with two replicas, and beside etcd.
//!
//! Redis answers a write before its replicas have it. With `WAIT 1 0` behind the write one of them
//! has it, as with a group of three. All keep their data in memory.

mod connections;

use std::any::Any;
use std::net::{SocketAddr, TcpStream};

use anyhow::Result;
use electrode_lab::Host;
use electrode_load::{Load, median};

use crate::etcd::Etcd;
use crate::measured::{Measured, Plan, REPLICAS, run_for, until_started};
use crate::peers::Peers;
use crate::table::{Cell, Table};
use crate::{Options, mode};
use connections::{Connections, Step};

const PORT: u16 = 6379;

const PLAN: Plan = Plan {
    clients: 50,
    value_bytes: 64,
};

/// How many commands a client sends before it reads the answers.
const PIPELINES: [usize; 2] = [1, 16];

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
    /// Where clients connect.
    addresses: Vec<SocketAddr>,
    client: Host,
    _processes: Box<dyn Any>,
}

impl Servers {
    /// A group of replicas; clients use all of them.
    fn ours(options: &Options, programs: &'static str) -> Result<Servers> {
        // Each replica has a namespace of its own.
        let resp = ["--resp", &format!("0.0.0.0:{PORT}")];
        let measured = Measured::start(&options.launch(programs)?.with(&resp))?;
        let hosts = measured.group.hosts.iter();
        let servers = Servers {
            name: mode(programs),
            works: &[Work::Set, Work::Get, Work::Ping],
            addresses: hosts.map(|host| (host.ip(), PORT).into()).collect(),
            client: measured.group.client.clone(),
            _processes: Box::new(measured),
        };
        servers.started(Work::Set)
    }

    /// Redis with replicas; clients use the master. `None` if it isn't installed.
    fn redis() -> Result<Option<Servers>> {
        // The package redis-tools has the server under this name, and starts no service.
        let program = "redis-check-rdb";
        let peers = Peers::start(program, PORT, &|index, hosts, data| {
            // A program chooses what it does by its name, which only bash can give it.
            let mut command = hosts[index].command("bash");
            let replica = match index {
                0 => String::new(),
                _ => format!("--replicaof {} {PORT}", hosts[0].ip()),
            };
            command.arg("-c").arg(format!(
                "exec -a redis-server {program} --port {PORT} --bind {} --save '' --protected-mode no --dir {} {replica}",
                hosts[index].ip(),
                data.path().display()
            ));
            command
        })?;
        let servers = peers.map(|peers| Servers {
            name: "Redis",
            works: &[Work::Set, Work::SetAndWait, Work::Get, Work::Ping],
            addresses: peers.addresses[..1].to_vec(),
            client: peers.client.clone(),
            _processes: Box::new(peers),
        });
        servers.map(|it| it.started(Work::SetAndWait)).transpose()
    }

    /// Waits until they do this.
    fn started(self, work: Work) -> Result<Servers> {
        until_started(self.name, || self.load(1, work, 1)?.end().map(drop))?;
        Ok(self)
    }

    fn load(&self, clients: usize, work: Work, pipeline: usize) -> Result<Load> {
        let mut streams = Vec::new();
        for (number, address) in (0..clients).zip(self.addresses.iter().cycle()) {
            let stream = self.client.in_namespace(|| TcpStream::connect(address))??;
            streams.push((stream, work.step(number, pipeline)));
        }
        let mut load = Load::default();
        load.add(Box::new(Connections::new(streams)?))?;
        Ok(load)
    }
}

/// Measures each server with each work and pipeline, in turn.
pub(crate) fn measure(options: &Options) -> Result<Table> {
    let (rounds, seconds) = (options.rounds(3), options.seconds(5));
    let mut servers = vec![
        Servers::ours(options, "none")?,
        Servers::ours(options, "all")?,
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
                let load = servers.load(PLAN.clients, work, pipeline)?;
                let rate = run_for(load, seconds)?.rate() * pipeline as f64;
                note(servers.name, work.name(), pipeline, rate);
            }
        }
        if let Some(etcd) = &etcd {
            let replies = run_for(etcd.load(PLAN.clients)?, seconds)?;
            note("etcd", "put", 1, replies.rate());
        }
    }
    let rows = rates.into_iter().map(|(name, work, pipeline, rates)| {
        vec![
            Cell::text(name),
            Cell::text(work),
            Cell::count(pipeline),
            Cell::whole(median(rates)),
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
