//! Sends the keys of a snapshot to the group, in batches.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::{self, JoinHandle};

use anyhow::{Context as _, Result};
use electrode::Client;
use electrode_replica::saved::now;
use electrode_store::answer::{Answer, Answers};
use electrode_store::batch::{Outcome, Unit, Words};
use electrode_store::error_kind::ErrorKind;
use electrode_store::rdb::{Restore, libraries};

use super::position::Position;
use super::target::{Batch, Refused, Target as _, outcome};

/// Batches under way at a time. The group may execute only a part of one, and the rest later. So all
/// commands of a key take the same lane.
const LANES: usize = 4;

/// A large key that was abandoned under its temporary name expires after so many milliseconds.
const ABANDONED_MS: u64 = 3_600_000;

/// What becomes of the group's keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// There should be none.
    Fresh,
    Replace,
    OnlyMissing,
    /// The group follows the source, and has this position.
    Follow(Position),
}

pub(super) struct Writer {
    client: Client,
    mode: Mode,
    lanes: [Lane; LANES],
    /// The lane that takes commands.
    current: usize,
    /// It makes the temporary name of a large key, and rises with each key.
    spare: u64,
    /// In a cluster, the hash tag by which that name belongs to this group.
    tag: String,
}

/// A thread that sends one batch after the other, while the next is read.
struct Lane {
    batch: Batch,
    queue: SyncSender<Batch>,
    /// It returns the number of keys that existed, and were kept.
    sender: Option<JoinHandle<Result<u64>>>,
}

impl Lane {
    fn new(client: Client, mode: Mode) -> Lane {
        let (queue, batches) = sync_channel::<Batch>(1);
        let send = move || batches.iter().map(|it| send(&client, &mode, &it)).sum();
        Lane {
            batch: Batch::default(),
            queue,
            sender: Some(thread::spawn(send)),
        }
    }

    fn flush(&mut self) -> Result<()> {
        match self.queue.send(std::mem::take(&mut self.batch)) {
            Ok(()) => Ok(()),
            // The thread ends early only with an error.
            Err(_) => join(self.sender.take()).map(drop),
        }
    }
}

impl Writer {
    pub(super) fn new(client: Client, mode: Mode) -> Writer {
        Writer {
            lanes: std::array::from_fn(|_| Lane::new(client.clone(), mode.clone())),
            client,
            mode,
            current: 0,
            spare: RandomState::new().hash_one(0),
            tag: String::new(),
        }
    }

    pub(super) fn tagged(self, tag: String) -> Writer {
        Writer { tag, ..self }
    }

    /// Those of the first databases that have keys.
    pub(super) fn occupied_databases(&self, count: u8) -> Result<Vec<u8>> {
        let (mut batch, mut occupied) = (Batch::default(), Vec::new());
        (0..count).for_each(|database| batch.push(database, &["DBSIZE"]));
        let mut databases = 0..;
        execute(&self.client, &batch, |_, answer| {
            if let Answer::Integer(keys) = answer {
                occupied.extend(databases.next().filter(|_| keys > 0));
            }
            false
        })?;
        Ok(occupied)
    }

    /// Loads libraries of functions: all or none, unless only the missing ones are wanted.
    pub(super) fn load(&self, codes: &[Vec<u8>]) -> Result<()> {
        let (together, policy) = match self.mode {
            Mode::OnlyMissing => (1, "APPEND"),
            Mode::Fresh => (usize::MAX, "APPEND"),
            Mode::Replace | Mode::Follow(_) => (usize::MAX, "REPLACE"),
        };
        codes.chunks(together).try_for_each(|codes| {
            let payload = libraries::encode(codes.iter().map(Vec::as_slice));
            let mut batch = Batch::default();
            batch.push(
                0,
                &[b"FUNCTION", &b"RESTORE"[..], &payload, policy.as_bytes()],
            );
            send(&self.client, &self.mode, &batch).map(drop)
        })
    }

    pub(super) fn add(&mut self, restore: &Restore<'_>) -> Result<()> {
        let lane = &mut self.lanes[self.current];
        if self.mode == Mode::OnlyMissing {
            let spare = format!("electrode-import:{:016x}{}", self.spare, self.tag);
            let commands = restore.if_missing(spare.as_bytes(), now().0 + ABANDONED_MS);
            lane.batch.push(restore.database, &commands[0]);
            if let Some(rename) = commands.get(1) {
                // A lane ends at a batch with an error, so only a whole key is renamed.
                lane.flush()?;
                lane.batch.push(restore.database, rename);
                lane.batch.push(restore.database, &["DEL", &spare]);
            }
            self.spare = self.spare.wrapping_add(restore.is_last.into());
        } else {
            lane.batch.push(restore.database, &restore.words());
        }
        if lane.batch.is_full() {
            lane.flush()?;
            self.current = (self.current + usize::from(restore.is_last)) % LANES;
        }
        Ok(())
    }

    /// Waits until the group has everything. Returns the number of keys that existed, and were kept.
    pub(super) fn finish(mut self) -> Result<u64> {
        self.lanes[self.current].flush()?;
        let kept = self.lanes.into_iter().map(|lane| {
            drop(lane.queue);
            join(lane.sender)
        });
        kept.sum()
    }
}

fn join(sender: Option<JoinHandle<Result<u64>>>) -> Result<u64> {
    let ended = sender.context("an earlier batch has failed")?.join();
    ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Returns the number of keys that existed, and were kept.
fn send(client: &Client, mode: &Mode, batch: &Batch) -> Result<u64> {
    let mut kept = 0;
    match mode {
        Mode::Follow(position) => client.advance(position, position, batch)?,
        Mode::Fresh | Mode::Replace => execute(client, batch, |_, _| false)?,
        Mode::OnlyMissing => execute(client, batch, |name, answer| {
            let exists = match (name, answer) {
                (b"SET", Answer::Null) | (b"RENAMENX", Answer::Integer(0)) => true,
                (b"RESTORE", Answer::Error(error)) => ErrorKind::of(error) == ErrorKind::Exists,
                // The key has expired since it was read.
                (b"RENAMENX", Answer::Error(error)) => {
                    return ErrorKind::of(error) == ErrorKind::NoSuchKey;
                }
                (b"FUNCTION", Answer::Error(error)) => {
                    return ErrorKind::of(error) == ErrorKind::Exists;
                }
                _ => false,
            };
            kept += u64::from(exists);
            exists
        })?,
    }
    Ok(kept)
}

/// Executes all commands, or fails with the first error that `is_expected` doesn't accept. That function
/// gets each command's name and answer.
fn execute(
    client: &Client,
    batch: &Batch,
    mut is_expected: impl FnMut(&[u8], Answer<'_>) -> bool,
) -> Result<()> {
    let (mut commands, mut words) = (batch.commands.list(), Words::new());
    let (mut db, mut place) = (0, 0);
    while !commands.is_empty() {
        let unit = Unit {
            db,
            commands,
            ..Unit::default()
        };
        let result = client.execute(&unit, batch.marks)?;
        let answers = match outcome(&result)? {
            Outcome::Executed {
                commands: count @ 1..,
                answers,
            } => Answers::decode(answers, count),
            Outcome::Refused(error) => return Err(Refused::request(error).into()),
            _ => None,
        };
        // Each of these commands answers with one item.
        for answer in answers.context("the group's reply is malformed")? {
            commands.next_into(&mut words);
            if let [b"select", number] = words[..] {
                db = str::from_utf8(number)?.parse()?;
            }
            if let (false, Answer::Error(error)) = (is_expected(words[0], answer), answer) {
                return Err(batch.refusal(place, error));
            }
            place += 1;
        }
    }
    Ok(())
}
