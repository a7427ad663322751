//! The rate of transfers in the example's ledger, on Electrode and on openraft.

use std::cell::Cell;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use argh::FromArgs;
use electrode::typed;
use futures_util::future::try_join_all;

use crate::ledger::{Command, Ledger};
use crate::peer;
use crate::processes::{Group, Side};

const SIDES: [Side; 4] = [Side::Pipelined, Side::Batched, Side::Adaptive, Side::Disk];
const ACCOUNTS: u64 = 1000;
const WARM_UP: Duration = Duration::from_millis(300);

/// Measure a typed ledger beside the same ledger on openraft.
#[derive(FromArgs)]
#[argh(subcommand, name = "ledger")]
pub(crate) struct Arguments {
    /// numbers of clients; 1, 8 and 64 by default
    #[argh(option)]
    clients: Vec<u64>,
    /// let all clients share one session or connection
    #[argh(switch)]
    shared: bool,
    /// rounds, in each of which every side runs once
    #[argh(option, default = "5")]
    rounds: usize,
    /// seconds of one measurement
    #[argh(option, default = "2.0")]
    seconds: f64,
    /// a directory on the disk for the logs
    #[argh(option, default = "std::env::temp_dir()")]
    directory: PathBuf,
}

enum Client {
    Electrode(typed::Client<Ledger>),
    Openraft(peer::Client),
}

impl Client {
    async fn connect(side: Side, group: &Group) -> Result<Client> {
        if matches!(side, Side::Pipelined | Side::Batched) {
            return Ok(Client::Openraft(
                peer::Client::connect(group.addresses()?[0]).await?,
            ));
        }
        Ok(Client::Electrode(typed::Client::connect(&group.config)?))
    }

    async fn execute(&self, command: Command) -> Result<()> {
        let output = match self {
            Client::Electrode(client) => client.execute(command).await?,
            Client::Openraft(client) => client.execute(command).await?,
        };
        output.map_err(|rejected| anyhow!("the ledger says {rejected:?}"))
    }
}

pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    ensure!(arguments.rounds > 0, "--rounds must be 1 or more");
    ensure!(
        !arguments.clients.contains(&0),
        "--clients must be 1 or more"
    );
    let duration = Duration::try_from_secs_f64(arguments.seconds)?;
    let counts = match &arguments.clients[..] {
        [] => &[1, 8, 64],
        counts => counts,
    };
    println!("| clients | openraft | adaptive | ratio | disk | ratio |");
    println!("| ---: | ---: | ---: | ---: | ---: | ---: |");
    for &clients in counts {
        let mut rates = [const { Vec::new() }; SIDES.len()];
        for round in 0..arguments.rounds {
            // Each round begins with another side.
            for side in (0..SIDES.len()).map(|turn| (round + turn) % SIDES.len()) {
                rates[side].push(measure(SIDES[side], clients, duration, arguments).await?);
            }
        }
        let [pipelined, batched, adaptive, disk] = &rates;
        let (peer, name) = if median(pipelined) > median(batched) {
            (pipelined, "pipelined")
        } else {
            (batched, "batched")
        };
        let ratios = |ours: &[f64]| {
            ours.iter()
                .zip(peer)
                .map(|(a, b)| a / b)
                .collect::<Vec<_>>()
        };
        println!(
            "| {clients} | {}, {name} | {} | {} | {} | {} |",
            summary(peer, 0),
            summary(adaptive, 0),
            summary(&ratios(adaptive), 2),
            summary(disk, 0),
            summary(&ratios(disk), 2),
        );
    }
    Ok(())
}

fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[sorted.len() / 2]
}

/// The median and the range.
fn summary(values: &[f64], digits: usize) -> String {
    let median = median(values);
    let least = values.iter().copied().fold(median, f64::min);
    let most = values.iter().copied().fold(median, f64::max);
    format!("{median:.digits$} ({least:.digits$}–{most:.digits$})")
}

fn account(number: u64) -> String {
    format!("account-{}", number % ACCOUNTS)
}

/// Transfers per second in a new group. Each client waits for its reply before it sends the next.
async fn measure(side: Side, count: u64, duration: Duration, arguments: &Arguments) -> Result<f64> {
    let group = Group::start(side, &arguments.directory)?;
    let mut clients = Vec::new();
    for _ in 0..if arguments.shared { 1 } else { count } {
        clients.push(Client::connect(side, &group).await?);
    }
    let deposits = (0..ACCOUNTS).map(|number| {
        clients[0].execute(Command::Deposit {
            to: account(number),
            amount: 1 << 40,
        })
    });
    try_join_all(deposits).await?;

    let start = Instant::now() + WARM_UP;
    let done = &Cell::new(0_u32);
    let loops = (0..count).zip(clients.iter().cycle());
    let loops = loops.map(|(mut number, client)| async move {
        loop {
            number += count;
            let transfer = Command::Transfer {
                from: account(number * 7),
                to: account(number * 13 + 1),
                amount: 1,
            };
            client.execute(transfer).await?;
            match Instant::now().checked_duration_since(start) {
                Some(since) if since >= duration => return anyhow::Ok(()),
                Some(_) => done.set(done.get() + 1),
                None => {}
            }
        }
    });
    try_join_all(loops).await?;
    Ok(f64::from(done.get()) / duration.as_secs_f64())
}
