//! One moment of a whole cluster. Each shard is cut by its own clock. Then cuts move back until each move of slots is
//! wholly before or after them, so that every slot has one owner, with all its keys.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use electrode_replica::saved::{self, About};
use electrode_store::Kv;
use electrode_store::cluster::{Cluster, Holding, Ranges, Shard};
use electrode_store::slot::SLOTS;
use electrode_vr::{Context, OpNumber, RestoreError, SavedState, StateMachine, UnixTime};

use super::cluster::{backups, readers};
use super::moment::shown;
use super::{Moment, Place, Places, Reader};

/// A cut moves back by at most so many milliseconds.
const MOST_MS: u64 = 60_000;

enum Source {
    Archive(Reader),
    Backup(PathBuf),
}

/// The slots that a shard has from an op on.
#[derive(Clone, Debug)]
struct Point {
    op: OpNumber,
    time: UnixTime,
    holdings: Vec<Holding>,
}

/// A shard's part of the moment.
pub struct Cut {
    /// Its number.
    pub shard: Shard,
    /// The time, by its clock.
    pub time: UnixTime,
    /// The slots that it owns after a restore.
    pub slots: Ranges,
    /// What it reports of lost keys.
    pub loss: Option<String>,
    source: Source,
    op: OpNumber,
    /// The place before which it was first cut. That may be within its last op.
    before: Option<Place>,
    /// Up to that op.
    points: Vec<Point>,
    /// Its state when it was first cut.
    cluster: Option<Cluster>,
    /// Whether its archive ends before the moment.
    has_ended: bool,
}

/// A store that records the changes of its slots.
struct Recording<'a> {
    store: Kv,
    version: u64,
    points: &'a RefCell<Vec<Point>>,
}

fn holdings(store: &Kv) -> Vec<Holding> {
    (store.cluster().filter(|it| it.is_member())).map_or(Vec::new(), Cluster::holdings)
}

impl StateMachine for Recording<'_> {
    type Snapshot = Kv;

    fn apply(&mut self, context: &Context, op: &[u8]) -> Vec<u8> {
        let result = self.store.apply(context, op);
        if std::mem::replace(&mut self.version, self.store.cluster_version()) != self.version {
            let (points, holdings) = (&mut *self.points.borrow_mut(), holdings(&self.store));
            if points.last().is_none_or(|it| it.holdings != holdings) {
                points.push(Point {
                    op: context.log_op,
                    time: context.time,
                    holdings,
                });
            }
        }
        result
    }

    fn advance(&mut self, context: &Context) {
        self.store.advance(context);
    }

    fn level(&self) -> u32 {
        self.store.level()
    }

    fn snapshot(&self) -> Kv {
        self.store.snapshot()
    }

    fn restore(&mut self, snapshot: Kv) -> Result<(), RestoreError> {
        self.store.restore(snapshot)?;
        self.points.borrow_mut()[0].holdings = holdings(&self.store);
        Ok(())
    }
}

impl Cut {
    fn of(shard: Shard, source: Source, state: SavedState, time: UnixTime) -> Result<Cut> {
        let (op, first) = (
            state.op(),
            Point {
                op: state.checkpoint.op,
                time: UnixTime(0),
                holdings: Vec::new(),
            },
        );
        let (store, points) = (Kv::default(), RefCell::new(vec![first]));
        let cluster = state
            .execute(Recording {
                store,
                version: 0,
                points: &points,
            })?
            .cluster()
            .cloned();
        if let Some(other) = cluster.as_ref().filter(|it| it.shard != shard) {
            bail!(
                "its state is that of shard {}: give each file its shard's number",
                other.shard
            );
        }
        Ok(Cut {
            shard,
            time,
            slots: Ranges::default(),
            loss: cluster.as_ref().and_then(Cluster::loss),
            source,
            op,
            before: None,
            points: points.into_inner(),
            cluster,
            has_ended: false,
        })
    }

    /// The archive has a checkpoint from before that time.
    fn of_archive(shard: Shard, reader: Reader, until: Option<UnixTime>) -> Result<Cut> {
        let (manifest, is_early) = (&reader.manifest, |time: UnixTime| {
            until.is_none_or(|it| time <= it)
        });
        let span = *manifest
            .spans()
            .iter()
            .rfind(|it| is_early(it.first.time))
            .expect("it has one");
        let time = until.map_or(span.until, |it| it.min(span.until));
        let mut checkpoints = manifest
            .checkpoints
            .iter()
            .filter(|it| it.op >= span.first.op);
        let first = *checkpoints
            .rfind(|it| it.time.0 + MOST_MS <= time.0)
            .unwrap_or(&span.first);
        let (about, state, has_later) =
            reader.state_from(first, until.map_or(Moment::Op(span.end), Moment::Time))?;
        let has_ended = match until {
            Some(until) => !has_later && span.until < until,
            None => manifest.ends_with_gap(),
        };
        let cut = Cut::of(shard, Source::Archive(reader), state, time.max(about.saved))?;
        Ok(Cut { has_ended, ..cut })
    }

    /// The shard's state there.
    pub fn state(&self) -> Result<(About, SavedState)> {
        match &self.source {
            Source::Archive(reader) => match self.before.filter(|place| place.op == self.op) {
                Some(place) => reader.state_before(place),
                None => reader.state_at(Some(Moment::Op(self.op))),
            },
            Source::Backup(file) => Ok(saved::open(file)?),
        }
    }

    fn incarnation(&self) -> Option<u64> {
        self.cluster.as_ref().map(|it| it.own.incarnation)
    }

    fn has_slots(&self) -> bool {
        self.points.last().is_some_and(|it| !it.holdings.is_empty())
    }
}

/// Each shard's latest group with a checkpoint from before that time.
fn of_archives(directory: &Path, until: Option<UnixTime>) -> Result<Vec<Cut>> {
    let (mut all, mut cuts) = (readers(directory)?, Vec::<Cut>::new());
    let earliest = all
        .iter()
        .map(|(_, it)| it.manifest.checkpoints[0].time)
        .min();
    all.retain(|(_, it)| until.is_none_or(|until| it.manifest.checkpoints[0].time <= until));
    all.sort_by_key(|(_, it)| {
        let spans = it.manifest.spans();
        std::cmp::Reverse(
            spans
                .iter()
                .rfind(|it| until.is_none_or(|until| it.first.time <= until))
                .map(|it| it.until),
        )
    });
    for (shard, reader) in all {
        if cuts.iter().any(|it| it.shard == shard) {
            continue;
        }
        let describe = reader.manifest.describe();
        let cut =
            Cut::of_archive(shard, reader, until).with_context(|| format!("shard {shard}"))?;
        // A group that stopped long before, and that the latest one doesn't know, has left the cluster.
        let has_left = cuts.first().is_some_and(|latest| {
            let known = latest
                .cluster
                .as_ref()
                .and_then(|it| it.incarnation_of(shard));
            known != cut.incarnation()
                && (cut.has_ended || until.is_none() && cut.time.0 + 5000 < latest.time.0)
        });
        ensure!(
            has_left || !(cut.has_ended && cut.has_slots()),
            "shard {shard} lacks that moment: {describe}. Choose another one with --until"
        );
        cuts.extend((!has_left).then_some(cut));
    }
    ensure!(
        !cuts.is_empty(),
        "the archive starts at {}",
        shown(earliest.unwrap_or_default())
    );
    Ok(cuts)
}

/// The place of the shard that owns a slot, or else of the one whose cut has to move back, if any can help.
fn owner(timelines: &[&[Point]], slot: u16) -> Result<usize, Option<usize>> {
    let held = |point: &Point| {
        let holding = point.holdings.iter().find(|it| it.slots.contains(&slot));
        holding.map(|it| (it.epoch, it.is_released))
    };
    let all = || timelines.iter().enumerate();
    let holders: Vec<_> = all()
        .filter_map(|(at, points)| Some((held(points.last()?)?, at)))
        .collect();
    match holders.iter().max() {
        Some((_, latest))
            if holders
                .iter()
                .all(|((_, is_released), at)| at == latest || *is_released) =>
        {
            Ok(*latest)
        }
        Some((_, latest)) => Err(Some(*latest)),
        None => Err(all()
            .filter_map(|(at, points)| Some((points.iter().filter_map(held).max()?, at)))
            .max()
            .map(|it| it.1)),
    }
}

/// A slot without one owner, as [`owner`] finds it.
fn first_fault(timelines: &[&[Point]]) -> Option<(u16, Option<usize>)> {
    let holdings = timelines
        .iter()
        .filter_map(|it| it.last())
        .flat_map(|it| &it.holdings);
    let starts: BTreeSet<u16> = holdings
        .flat_map(|it| [*it.slots.start(), it.slots.end() + 1])
        .chain([0])
        .collect();
    starts
        .range(..SLOTS)
        .find_map(|slot| Some((*slot, owner(timelines, *slot).err()?)))
}

fn adjust(cuts: &mut [Cut]) -> Result<()> {
    let limits: Vec<_> = cuts
        .iter()
        .map(|it| it.time.0.saturating_sub(MOST_MS))
        .collect();
    loop {
        let timelines: Vec<_> = cuts.iter().map(|it| &it.points[..]).collect();
        let Some((slot, culprit)) = first_fault(&timelines) else {
            let owners: Vec<_> = (0..SLOTS)
                .map(|slot| owner(&timelines, slot).ok())
                .collect();
            for (at, cut) in cuts.iter_mut().enumerate() {
                cut.slots =
                    Ranges::of((0..SLOTS).filter(|slot| owners[usize::from(*slot)] == Some(at)));
            }
            return Ok(());
        };
        let Some(at) = culprit else {
            bail!(
                "no shard has slot {slot} at that moment: a shard's files are missing, or begin later"
            );
        };
        let cut = &mut cuts[at];
        let undone = cut
            .points
            .pop()
            .filter(|it| !cut.points.is_empty() && it.time.0 >= limits[at]);
        let undone = undone.with_context(|| {
            format!(
                "shard {} and the others disagree about slot {slot}, by more than a minute or their files cover: choose \
                 a moment at which no slot moved, or restore the shards one by one",
                cut.shard
            )
        })?;
        (cut.op, cut.time) = (OpNumber(undone.op.0 - 1), undone.time);
    }
}

/// Cuts the archive of a cluster at a time, or at each shard's end; or checks the backup of a cluster.
pub fn cut(directory: &Path, moment: Option<Moment>) -> Result<Vec<Cut>> {
    let files = backups(directory);
    let of_file = |(shard, file): (Shard, PathBuf)| {
        let (about, state) = saved::open(&file)?;
        let mut cut = Cut::of(shard, Source::Backup(file), state, about.saved)
            .with_context(|| format!("shard {shard}"))?;
        cut.points.drain(..cut.points.len() - 1);
        Ok(cut)
    };
    let cuts = match (moment, files.is_empty()) {
        (None, false) => files.into_iter().map(of_file).collect::<Result<_>>()?,
        (Some(_), false) => bail!("--until needs an archive; a backup has one state"),
        (Some(Moment::Op(_)), true) => bail!("each shard counts its own ops: give --until a time"),
        (Some(Moment::Time(time)), true) => of_archives(directory, Some(time))?,
        (None, true) => of_archives(directory, None)?,
    };
    complete(cuts)
}

/// Cuts the shards that have a place before it, and the others before the earliest of those.
pub fn cut_before(directory: &Path, places: &Places) -> Result<Vec<Cut>> {
    ensure!(
        backups(directory).is_empty(),
        "--before needs an archive; a backup has one state"
    );
    let mut cuts = Vec::new();
    for (shard, place) in &places.0 {
        let shard = shard.context("each shard counts its own ops: give places as `electrode archive --list` prints them, such as 0:4711.2")?;
        let mut groups = readers(directory)?;
        groups.retain(|(number, reader)| {
            *number == shard
                && reader
                    .manifest
                    .spans()
                    .iter()
                    .any(|span| span.first.op < place.op && place.op <= span.end)
        });
        groups.sort_by_key(|(_, reader)| reader.manifest.checkpoints[0].time);
        if groups.len() > 1 {
            eprintln!(
                "warning: several groups have been shard {shard}, and the place is taken to be of the last; use --until for another"
            );
        }
        let (_, reader) = groups.pop().with_context(|| format!("the archive has no op {} of shard {shard}; `electrode archive --list` prints the places", place.op))?;
        let time = reader.state_at(Some(Moment::Op(place.op)))?.0.saved;
        let (_, state) = reader.state_before(*place)?;
        cuts.push(Cut {
            before: Some(*place),
            ..Cut::of(shard, Source::Archive(reader), state, time)?
        });
    }
    let earliest = cuts
        .iter()
        .map(|cut| UnixTime(cut.time.0.saturating_sub(1)))
        .min();
    let others = of_archives(directory, earliest)?.into_iter();
    cuts.extend(others.filter(|cut| !places.0.contains_key(&Some(cut.shard))));
    complete(cuts)
}

/// Checks that the cuts are of one cluster, and gives each slot one owner.
fn complete(mut cuts: Vec<Cut>) -> Result<Vec<Cut>> {
    let identities = cuts
        .iter()
        .filter_map(|it| Some(it.cluster.as_ref()?.details.identity));
    ensure!(
        identities
            .filter(|it| *it != 0)
            .collect::<BTreeSet<_>>()
            .len()
            <= 1,
        "the shards' files are of different clusters"
    );
    cuts.sort_by_key(|it| it.shard);
    adjust(&mut cuts).map(|()| cuts)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All slots go from shard 0 to 1, to 2, and back to 0. Each step takes a second.
    fn timelines() -> [Vec<Point>; 3] {
        let mut all = [const { Vec::new() }; 3];
        let mut add = |shard: usize, step: u64, held: Option<(u32, bool)>| {
            let holding = |(epoch, is_released)| Holding {
                slots: 0..=SLOTS - 1,
                epoch,
                is_released,
            };
            let holdings = held.into_iter().map(holding).collect();
            all[shard].push(Point {
                op: OpNumber(step),
                time: UnixTime(1000 * step),
                holdings,
            });
        };
        (0..3).for_each(|shard| add(shard, 0, (shard == 0).then_some((0, false))));
        for epoch in 0..3 {
            let (source, step) = (epoch as usize, 3 * u64::from(epoch));
            add(source, step + 1, Some((epoch, true)));
            add((source + 1) % 3, step + 2, Some((epoch + 1, false)));
            add(source, step + 3, None);
        }
        all
    }

    #[test]
    fn any_cuts_move_back_until_one_shard_has_the_keys_and_equal_ones_stay() {
        for code in (0..1000).filter(|code| code % 7 == 0 || code % 111 == 0) {
            let steps = [code % 10, code / 10 % 10, code / 100];
            let cut = |(shard, (mut points, step)): (Shard, (Vec<Point>, u64))| {
                points.retain(|it| it.op.0 <= step);
                let (op, time, source) = (
                    OpNumber(step),
                    UnixTime(1000 * step),
                    Source::Backup("".into()),
                );
                Cut {
                    shard,
                    time,
                    slots: Ranges::default(),
                    loss: None,
                    source,
                    op,
                    points,
                    cluster: None,
                    before: None,
                    has_ended: false,
                }
            };
            let mut cuts: Vec<_> = (0..)
                .zip(timelines().into_iter().zip(steps))
                .map(cut)
                .collect();
            adjust(&mut cuts).unwrap();
            let serves = |cut: &&Cut| {
                cut.points
                    .last()
                    .unwrap()
                    .holdings
                    .iter()
                    .any(|it| !it.is_released)
            };
            assert!(
                cuts.iter().filter(serves).all(|it| it.slots.count() > 0),
                "{steps:?}"
            );
            let owners: Vec<_> = cuts.iter().filter(|it| it.slots.count() > 0).collect();
            assert!(matches!(owners[..], [one] if one.has_slots()), "{steps:?}");
            let first = *steps.iter().min().unwrap();
            assert!(
                cuts.iter()
                    .zip(steps)
                    .all(|(it, step)| (first..=step).contains(&it.op.0)),
                "{steps:?}"
            );
        }
    }
}
