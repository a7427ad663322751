//! Sends the commands of an import to the group, in batches. The client repeats a request across a
//! failover, and the group executes it once.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::{self, JoinHandle};

use anyhow::{Context as _, anyhow, bail};
use electrode::Client;
use electrode_store::answer::{Answer, Answers};
use electrode_store::batch::{self, Commands, Header, Kind, Marks, Outcome, Results, Unit};
use electrode_store::rdb::{Restore, libraries};

/// A batch is sent when it has so many bytes or commands.
const BATCH_BYTES: usize = 256 << 10;
const BATCH_COMMANDS: usize = 1000;

/// Commands for one database.
type Batch = (u8, Commands);

/// Batches under way at a time. The group may execute only a part of one, and the rest later. So all
/// commands of a key take the same lane.
const LANES: usize = 4;

pub(super) struct Writer {
    client: Client,
    lanes: [Lane; LANES],
    /// The lane that takes commands, and the last one's key.
    current: usize,
    key: Vec<u8>,
}

/// A thread that sends one batch after the other, while the next is read.
struct Lane {
    batch: Batch,
    queue: SyncSender<Batch>,
    sender: Option<JoinHandle<anyhow::Result<()>>>,
}

impl Lane {
    fn new(client: Client) -> Lane {
        let (queue, batches) = sync_channel::<Batch>(1);
        let send = move || {
            batches
                .into_iter()
                .try_for_each(|it| execute(&client, it, Marks::empty()).map(drop))
        };
        Lane {
            batch: Batch::default(),
            queue,
            sender: Some(thread::spawn(send)),
        }
    }

    fn flush(&mut self) -> anyhow::Result<()> {
        match self.queue.send(std::mem::take(&mut self.batch)) {
            Ok(()) => Ok(()),
            // The thread ends early only with an error.
            Err(_) => join(self.sender.take()),
        }
    }
}

impl Writer {
    pub(super) fn new(client: Client) -> Writer {
        Writer {
            lanes: std::array::from_fn(|_| Lane::new(client.clone())),
            client,
            current: 0,
            key: Vec::new(),
        }
    }

    /// The databases that have keys.
    pub(super) fn occupied_databases(&self) -> anyhow::Result<Vec<u8>> {
        let mut occupied = Vec::new();
        for database in 0..batch::DATABASES {
            let mut commands = Commands::default();
            commands.push(&[b"DBSIZE"]);
            if execute(&self.client, (database, commands), Marks::empty())? > 0 {
                occupied.push(database);
            }
        }
        Ok(occupied)
    }

    /// Loads libraries of functions, all or none.
    pub(super) fn load(&self, codes: &[Vec<u8>], replaces: bool) -> anyhow::Result<()> {
        if codes.is_empty() {
            return Ok(());
        }
        let payload = libraries::encode(codes.iter().map(Vec::as_slice));
        let policy: &[u8] = if replaces { b"REPLACE" } else { b"APPEND" };
        let mut commands = Commands::default();
        commands.push(&[b"FUNCTION", b"RESTORE", &payload, policy]);
        execute(&self.client, (0, commands), Marks::AT_PRIMARY).map(drop)
    }

    pub(super) fn add(&mut self, restore: &Restore<'_>) -> anyhow::Result<()> {
        let lane = &mut self.lanes[self.current];
        let (database, commands) = (lane.batch.0, lane.batch.1.list());
        let is_full = commands.bytes() >= BATCH_BYTES || commands.len() >= BATCH_COMMANDS;
        if is_full || database != restore.database {
            lane.flush()?;
            // A file has the commands of a key in a row.
            if restore.key != self.key {
                self.current = (self.current + 1) % LANES;
            }
        }
        restore.key.clone_into(&mut self.key);
        let batch = &mut self.lanes[self.current].batch;
        batch.0 = restore.database;
        let words = restore.words();
        let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        batch.1.push(&words);
        Ok(())
    }

    /// Waits until the group has everything.
    pub(super) fn finish(mut self) -> anyhow::Result<()> {
        self.lanes[self.current].flush()?;
        self.lanes.into_iter().try_for_each(|lane| {
            drop(lane.queue);
            join(lane.sender)
        })
    }
}

fn join(sender: Option<JoinHandle<anyhow::Result<()>>>) -> anyhow::Result<()> {
    let ended = sender.context("an earlier batch has failed")?.join();
    ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Executes all commands, or fails with the first error. Returns the last number that was answered.
fn execute(client: &Client, (db, mut commands): Batch, usual: Marks) -> anyhow::Result<i64> {
    let (mut marks, mut number) = (usual, 0);
    while !commands.list().is_empty() {
        let (kind, seed) = (Kind::Batch, RandomState::new().hash_one(0));
        let mut op = Header { kind, marks, seed }.encode().to_vec();
        Unit {
            db,
            commands: commands.list(),
            ..Unit::default()
        }
        .write(&mut op);
        let mut result = Vec::new();
        for part in batch::parts(op) {
            result = smol::block_on(client.request(part))?;
        }
        match Results::decode(&result).and_then(|mut outcomes| outcomes.next()) {
            Some(Outcome::Executed {
                commands: count @ 1..,
                answers,
            }) => {
                let answers = Answers::decode(answers, count).context("the reply is malformed")?;
                for (at, answer) in answers.enumerate() {
                    match answer {
                        Answer::Error(error) => return Err(refusal(db, commands, at, error)),
                        Answer::Integer(answered) => number = answered,
                        _ => {}
                    }
                }
                commands.skip(count as usize);
                marks = usual;
            }
            Some(Outcome::Long) if marks == usual => marks |= Marks::LONG,
            Some(Outcome::Refused(error)) => bail!("the group refused a request: {error}"),
            _ => bail!("the group is not a store, or not all of its replicas run 0.2.0 or later"),
        }
    }
    Ok(number)
}

/// The error for the command at a position.
fn refusal(database: u8, mut commands: Commands, at: usize, error: &str) -> anyhow::Error {
    commands.skip(at);
    let mut words = Vec::new();
    commands.list().next_into(&mut words);
    if words.first() == Some(&&b"FUNCTION"[..]) {
        return anyhow!("the group refused the function libraries: {error}");
    }
    let key = words.get(1).copied().unwrap_or_default();
    let key = key[..key.len().min(200)].escape_ascii();
    anyhow!("the group refused key \"{key}\" of database {database}: {error}")
}
