//! From which replica an archive takes the committed log. The archiver and the simulator send the requests.
//!
//! One replica is the source, a backup if possible. All are asked for their state at an interval, which
//! also has them keep the log. So any of them can take over.

use electrode_vr::{LogChunk, LogEnd, LogReply, OpNumber, Time};

const MS: u64 = 1_000_000;

/// The interval at which all replicas are asked, in nanoseconds.
const PROBE: u64 = 200 * MS;

/// A replica that hasn't replied for so long is taken to be down.
const SILENT: u64 = 1000 * MS;

/// A source is left when it has given nothing for so long, though others have more. A primary is left after
/// the second time.
const LEFT_AFTER: [u64; 2] = [500 * MS, 5000 * MS];

/// A gap is certain when no replica has had the missing ops for so long.
const GAP_AFTER: u64 = 3000 * MS;

/// A primary may have been replaced for so many milliseconds before it notices.
pub const DEPOSED_MS: u64 = 1000;

/// What an archiver knows of the replicas, by their places in its list.
#[derive(Debug)]
pub struct Sources {
    latest: Vec<Option<(Time, LogReply)>>,
    /// The source, and when it was chosen.
    source: Option<(usize, Time)>,
    probed: Option<Time>,
    /// When any replica last replied.
    replied: Time,
    /// Since when a replica has ops that the source doesn't give.
    stalled: Option<Time>,
}

/// The requests that leave together.
#[derive(Debug)]
pub struct Round {
    /// Each replica that is asked, and the op after which it is to give the log.
    pub requests: Vec<(usize, Option<OpNumber>)>,
    /// When the round ends without the source's reply.
    pub until: Time,
}

/// What a round has brought.
#[derive(Debug)]
pub enum Fetched {
    /// The archive has all ops, or has to ask again.
    Nothing,
    /// The next ops.
    Chunk(LogChunk),
    /// No replica has the next ops any more. The log can go on here.
    Gap(LogEnd),
}

impl Sources {
    /// So many replicas, of which none has replied.
    #[must_use]
    pub fn new(replicas: usize, now: Time) -> Sources {
        Sources {
            latest: vec![None; replicas],
            source: None,
            probed: None,
            replied: now,
            stalled: None,
        }
    }

    /// The replicas that are up, with their places.
    fn up(&self, now: Time) -> impl Iterator<Item = (usize, &LogReply)> {
        let all = self.latest.iter().enumerate();
        all.filter_map(move |(at, latest)| {
            let (time, reply) = latest.as_ref()?;
            (now < time.plus(SILENT)).then_some((at, reply))
        })
    }

    /// The end of the longest committed log.
    #[must_use]
    pub fn commit(&self, now: Time) -> Option<LogEnd> {
        self.up(now).map(|it| it.1.commit).max_by_key(|it| it.op)
    }

    /// Whether the members of this epoch have to be found again.
    #[must_use]
    pub fn is_outdated(&self, now: Time, epoch: u32) -> bool {
        now > self.replied.plus(GAP_AFTER) || self.up(now).any(|it| it.1.epoch > epoch)
    }

    fn choose(&mut self, now: Time, end: OpNumber) {
        let is_stalled = self.stalled.is_some_and(|it| now > it.plus(LEFT_AFTER[0]));
        let usable = || self.up(now).filter(|it| it.1.base <= end);
        let stays = self.source.is_some_and(|(source, since)| {
            let is_fine =
                |it: &LogReply| it.primary_op.is_none() || now < since.plus(LEFT_AFTER[1]);
            !is_stalled && usable().any(|it| it.0 == source && is_fine(it.1))
        });
        if !stays {
            let rank = |it: &LogReply| (!is_stalled && it.primary_op.is_none(), it.commit.op);
            let best = usable().max_by_key(|it| rank(it.1));
            self.source = best.map(|it| (it.0, now));
        }
    }

    /// Asks for the ops after `end`. Without one it only learns the replicas' states.
    pub fn begin_round(&mut self, now: Time, end: Option<OpNumber>) -> Round {
        end.inspect(|end| self.choose(now, *end));
        let source = self.source.map(|it| it.0);
        let probes = self.probed.is_none_or(|it| now >= it.plus(PROBE));
        if probes {
            self.probed = Some(now);
        }
        let asked = (0..self.latest.len()).filter(|at| probes || source == Some(*at));
        Round {
            requests: asked
                .map(|at| (at, end.filter(|_| source == Some(at))))
                .collect(),
            until: now.plus(source.map_or(PROBE / 4, |_| SILENT / 2)),
        }
    }

    /// Takes a replica's reply. Returns the round's outcome if it ends the round.
    pub fn on_reply(
        &mut self,
        now: Time,
        (at, mut reply): (usize, LogReply),
        end: Option<OpNumber>,
    ) -> Option<Fetched> {
        let chunk = reply.chunk.take();
        (self.replied, self.latest[at]) = (now, Some((now, reply)));
        match chunk {
            Some(chunk) if Some(chunk.after.op) == end => {
                self.stalled = None;
                Some(Fetched::Chunk(chunk))
            }
            None if self.source.is_some_and(|it| it.0 == at) => Some(self.end_round(now, end)),
            _ => None,
        }
    }

    /// The outcome of a round that has brought no ops.
    pub fn end_round(&mut self, now: Time, end: Option<OpNumber>) -> Fetched {
        let ahead = self.commit(now);
        let ahead = ahead.filter(|it| end.is_some_and(|end| it.op > end));
        self.stalled = ahead.map(|_| self.stalled.unwrap_or(now));
        let has_next = |it: &LogReply| Some(it.base) <= end && Some(it.commit.op) > end;
        let is_kept = self.up(now).any(|it| has_next(it.1));
        let is_certain = !is_kept && self.stalled.is_some_and(|it| now > it.plus(GAP_AFTER));
        let Some(next) = ahead.filter(|_| is_certain) else {
            return Fetched::Nothing;
        };
        self.stalled = None;
        Fetched::Gap(next)
    }
}
