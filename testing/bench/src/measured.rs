//! A group that is measured, in a lab of its own, and its clients.

use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result};
use electrode_client::encryption::random;
use electrode_client::{Client, Options};
use electrode_lab::{Group, Launch, Watch, are_ready};
use electrode_load::{Load, Replies, median};
use electrode_replica::StatusReport;
use electrode_store::KvOp;

use crate::network::{Link, Network};
use crate::table::Cell;

/// Replicas of a group.
pub(crate) const REPLICAS: usize = 3;

/// The longest time for servers to start, or to recover.
pub(crate) const STARTS: Duration = Duration::from_secs(120);

/// A request without a reply for this long ends the benchmark with an error.
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);

/// The number of clients, and the size of their values.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    pub(crate) clients: usize,
    pub(crate) value_bytes: usize,
}

/// A group of three, and a host for its clients. Fields are dropped in this order.
pub(crate) struct Measured {
    watch: Watch,
    pub(crate) group: Group,
    pub(crate) network: Network,
}

impl Measured {
    /// Starts a group. Returns when all replicas are normal, and armed if they have programs.
    pub(crate) fn start(launch: &Launch) -> Result<Measured> {
        Measured::on(Link::Lan, launch)
    }

    /// The same over other links.
    pub(crate) fn on(link: Link, launch: &Launch) -> Result<Measured> {
        Measured::within(Network::new(link)?, launch, false)
    }

    /// The same with a replica on each server, and perhaps with a group key and encryption.
    pub(crate) fn within(network: Network, launch: &Launch, encrypts: bool) -> Result<Measured> {
        let mut group = Group::new(
            network.lab.scratch(),
            &network.servers,
            &network.client,
            false,
            launch,
        )?;
        if encrypts {
            let key = network.lab.scratch().join("group-key");
            fs::write(&key, format!("{:032x}", u128::from_le_bytes(random()?)))?;
            fs::write(
                group.config(),
                fs::read_to_string(group.config())? + "encrypt\n",
            )?;
            for index in 0..network.servers.len() {
                let flag = ["--group-key-file".to_owned(), key.display().to_string()];
                group.launch_mut(index).arguments.extend(flag);
            }
        }
        let mut measured = Measured {
            watch: Watch::start(
                network.observer.clone(),
                group.addresses.clone(),
                group.key(0),
            )?,
            group,
            network,
        };
        measured.group.start_all()?;
        measured.wait()?;
        Ok(measured)
    }

    /// Starts the clients; each puts values under a key of its own.
    pub(crate) fn load(&self, plan: Plan) -> Result<Load> {
        let mut load = Load::default();
        for number in 0..plan.clients {
            let (key, value) = (format!("key-{number}"), vec![7; plan.value_bytes]);
            let key = key.as_bytes();
            let (client, op) = (self.connect()?, KvOp::Put { key, value: &value }.encode());
            let request = move || Ok(smol::block_on(client.request(op.clone())).map(drop)?);
            load.add(Box::new(request))?;
        }
        Ok(load)
    }

    /// A client on the clients' host.
    fn connect(&self) -> Result<Client> {
        let options = Options {
            deadline: DEADLINE,
            ..Options::new(self.group.addresses.clone())
        };
        Ok((self.group.client).in_namespace(|| Client::connect(options))??)
    }

    /// Waits until all replicas are normal in one view, and armed if they have programs. Returns
    /// the primary's index.
    pub(crate) fn wait(&self) -> Result<usize> {
        let programs = self.group.launch(0).accelerate != "none";
        let reports = self.group.wait("a ready group", STARTS, |reports| {
            let armed = |report: &StatusReport| report.accelerated.armed == programs;
            are_ready(reports) && reports.iter().all(armed)
        })?;
        let primary = reports.iter().position(|report| report.role == "primary");
        primary.context("the group has no primary")
    }

    /// Starts a killed replica again, and waits until all are ready.
    pub(crate) fn revive(&mut self, index: usize) -> Result<()> {
        self.group.start(index)?;
        self.wait().map(drop)
    }

    /// The process of a replica that runs.
    pub(crate) fn pid(&self, index: usize) -> Result<u32> {
        let pid = self.group.pid(index);
        pid.with_context(|| format!("replica {index} is down"))
    }

    /// View changes that were seen so far.
    pub(crate) fn view_changes(&self) -> u64 {
        self.watch.seen().view_changes
    }
}

/// Lets a load run for so long, and ends it.
pub(crate) fn run_for(load: Load, length: Duration) -> Result<Replies> {
    thread::sleep(length);
    load.end()
}

/// Repeats `attempt` until a server that is starting answers it.
pub(crate) fn until_started(name: &str, mut attempt: impl FnMut() -> Result<()>) -> Result<()> {
    let deadline = Instant::now() + STARTS;
    while let Err(error) = attempt() {
        if Instant::now() > deadline {
            return Err(error.context(format!("{name} doesn't start")));
        }
        thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

/// The results of one setting over all rounds.
#[derive(Debug, Default)]
pub(crate) struct Rounds {
    rates: Vec<f64>,
    /// The longest time in which no client got a reply.
    gap: Duration,
    /// The highest latency.
    slowest: Duration,
}

impl Rounds {
    /// Adds a round.
    pub(crate) fn add(&mut self, replies: &Replies) {
        self.rates.push(replies.rate());
        self.gap = self.gap.max(replies.longest_gap());
        self.slowest = self.slowest.max(replies.latency(1000));
    }

    /// The median of the rounds' replies per second.
    pub(crate) fn rate(&self) -> f64 {
        median(self.rates.iter().copied())
    }

    /// A row: the name, the rate, its share of the baseline's, the gap and the highest latency.
    pub(crate) fn row(&self, name: &str, baseline: &Rounds) -> Vec<Cell> {
        vec![
            Cell::text(name),
            Cell::whole(self.rate()),
            Cell::Number(self.rate() / baseline.rate(), 2),
            Cell::ms(self.gap),
            Cell::ms(self.slowest),
        ]
    }
}
