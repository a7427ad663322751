//! The archive of a cluster: a directory with an archive `shard-NUMBER-GROUP` for each group that has been a shard.
//!
//! It belongs to one cluster. Once it has a group, it takes another only if an archived group knows that one as a shard.
//! A cluster that has started again, empty or from a backup, has the same name and addresses, but no archived group.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use electrode_config::Config;
use electrode_replica::query::ask_group;
use electrode_replica::saved::{group_of, now};
use electrode_store::cluster::{Report, Shard};
use electrode_vr::GroupId;
use electrode_wire::Keys;

use super::follower::RETENTION_MS;
use super::manifest::{self, Manifest};
use super::moment::millis;
use super::replicas::OtherGroup;
use super::writer::Directory;
use super::{Access, Filter, Metrics, Reader, Settings};

/// The pause between two looks at the shards, and that after a shard's archive has failed.
const LOOK: Duration = Duration::from_millis(500);
const RETRY: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
#[error(
    "{} is the archive of another cluster: it has none of the groups that answer. A new or restored cluster needs a new directory; --renew follows a restored one",
    .0.display()
)]
pub(super) struct OtherCluster(PathBuf);

/// What the archiver of a cluster is started with.
pub struct ClusterSettings<'a> {
    /// Reads the files, and asks the cluster. Returns all shards' addresses, the keys, and the present shards if the
    /// cluster names them.
    pub load: &'a mut dyn FnMut() -> Result<(Config, Keys, Vec<Shard>)>,
    /// Requests the report of the group with this configuration. `None`: it sends none.
    pub report: &'a dyn Fn(&Config, Keys) -> Option<Report>,
    /// `None`: as stored in the archive.
    pub retention: Option<Duration>,
}

/// The directory of a group's archive.
fn part_of(directory: &Path, shard: Shard, group: GroupId) -> PathBuf {
    directory.join(format!("shard-{shard}-{:016x}", group.0))
}

/// The archives of groups in a directory, in order.
#[must_use]
pub fn parts(directory: &Path) -> Vec<(Shard, PathBuf)> {
    let mut all = of_shards(directory, |name| {
        let (shard, group) = name.split_once('-')?;
        u64::from_str_radix(group, 16)
            .ok()
            .filter(|_| group.len() == 16)?;
        Some(shard)
    });
    all.sort();
    all
}

/// The files of `electrode backup --cluster` in a directory.
pub(super) fn backups(directory: &Path) -> Vec<(Shard, PathBuf)> {
    of_shards(directory, |name| name.strip_suffix(".backup"))
}

/// The entries `shard-NAME` of a directory for which `number_in` finds a shard's number in NAME.
fn of_shards(directory: &Path, number_in: fn(&str) -> Option<&str>) -> Vec<(Shard, PathBuf)> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let numbered = entries.filter_map(|entry| {
        let name = entry.file_name().into_string().ok()?;
        let number = number_in(name.strip_prefix("shard-")?)?;
        Some((number.parse().ok()?, entry.path()))
    });
    numbered.collect()
}

/// Whether a directory is the archive or the backup of a cluster.
#[must_use]
pub fn is_of_cluster(directory: &Path) -> bool {
    let has_shards = !parts(directory).is_empty() || !backups(directory).is_empty();
    has_shards && !directory.join(manifest::NAME).exists()
}

/// Those of its archives that can restore some moment.
pub(super) fn readers(directory: &Path) -> Result<Vec<(Shard, Reader)>> {
    let begun = parts(directory)
        .into_iter()
        .filter(|(_, path)| fs::read_dir(path).is_ok_and(|mut it| it.next().is_some()));
    let mut all: Vec<_> = begun
        .map(|(shard, path)| Ok((shard, Reader::open(&path)?)))
        .collect::<Result<_>>()?;
    all.retain(|(_, reader)| !reader.manifest.checkpoints.is_empty());
    ensure!(
        !all.is_empty(),
        "{} has no checkpoint of any shard yet",
        directory.display()
    );
    Ok(all)
}

/// Prints the archived writes of one shard after the other.
pub fn list(directory: &Path, filter: &Filter<'_>) -> Result<()> {
    for (shard, reader) in readers(directory)? {
        let first = reader.manifest.checkpoints[0];
        if !filter
            .until
            .is_some_and(|it| it.is_before(first.op, first.time))
        {
            let prefix = &format!("{shard}:");
            super::list(&reader, &Filter { prefix, ..*filter })
                .with_context(|| format!("shard {shard}"))?;
        }
    }
    Ok(())
}

/// The archiver of one shard.
struct Worker {
    /// Its group's configuration and keys, which the thread rereads.
    files: Arc<Mutex<(Config, Keys)>>,
    metrics: Metrics,
    is_stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<Result<()>>>,
    /// The last error, and its time.
    failure: Option<(anyhow::Error, Instant)>,
    /// The last reason for waiting that it has logged.
    waits_for: Option<&'static str>,
}

impl Worker {
    fn files(&self) -> (Config, Keys) {
        self.files
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// The group that answers as this shard.
    fn group(&self) -> Option<GroupId> {
        let config = self.files().0;
        let answers = ask_group(&config.resolve_known().ok()?.0, None, LOOK).ok()?;
        let mut reports = answers.into_iter().filter_map(|it| it.report.ok());
        let expected = config.cluster.map(|it| (it.name, it.own));
        let found = reports.find(|it| {
            it.status == "normal" && it.cluster.clone().map(|it| (it.name, it.shard)) == expected
        });
        Some(group_of(found?.group.as_deref()))
    }

    fn join(&mut self) -> Result<()> {
        let ended = self.thread.take().map_or(Ok(Ok(())), JoinHandle::join);
        ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    fn stop(mut self) -> Result<()> {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.metrics.remove();
        self.join()
    }

    /// Notes the end of its thread. Returns whether it is time to start one.
    fn is_due(&mut self, shard: Shard) -> bool {
        if self.thread.as_ref().is_some_and(JoinHandle::is_finished) {
            match self.join() {
                Err(error) if !error.is::<OtherGroup>() => {
                    eprintln!("shard {shard}: warning: {error:#}");
                    self.failure = Some((error, Instant::now()));
                }
                _ => eprintln!("shard {shard}: another group has taken its place"),
            }
        }
        self.thread.is_none() && (self.failure.as_ref()).is_none_or(|it| it.1.elapsed() >= RETRY)
    }

    fn wait(&mut self, shard: Shard, reason: &'static str) {
        if self.waits_for.replace(reason) != Some(reason) {
            eprintln!("shard {shard}: {reason}");
        }
    }

    fn start(
        &mut self,
        directory: &Path,
        shard: Shard,
        group: GroupId,
        retention: Option<Duration>,
    ) -> Result<()> {
        let path = part_of(directory, shard, group);
        let (files, metrics, is_stopped) = (
            self.files.clone(),
            self.metrics.clone(),
            self.is_stopped.clone(),
        );
        let work = move || {
            let load = move || Ok(files.lock().unwrap_or_else(PoisonError::into_inner).clone());
            let settings = Settings {
                access: Access::read(Box::new(load))?,
                retention,
            };
            super::follow(&path, Some(group), settings, &metrics, &|| {
                is_stopped.load(Ordering::Relaxed)
            })
        };
        self.thread = Some(
            thread::Builder::new()
                .name(format!("shard {shard}"))
                .spawn(work)?,
        );
        (self.failure, self.waits_for) = (None, None);
        Ok(())
    }
}

/// The workers at whose addresses an archived group answers.
fn archived<'a>(
    workers: &'a BTreeMap<Shard, Worker>,
    directory: &Path,
) -> impl Iterator<Item = &'a Worker> {
    workers.iter().filter_map(move |(shard, worker)| {
        part_of(directory, *shard, worker.group()?)
            .exists()
            .then_some(worker)
    })
}

/// Starts the threads that are due. It fails if all shards are of another cluster.
fn start_due(
    workers: &mut BTreeMap<Shard, Worker>,
    directory: &Path,
    settings: &ClusterSettings<'_>,
) -> Result<()> {
    let report = |worker: &Worker| {
        let (config, keys) = worker.files();
        (settings.report)(&config, keys)
    };
    let due =
        (workers.iter_mut()).filter_map(|(shard, worker)| worker.is_due(*shard).then_some(*shard));
    let (is_empty, mut strangers) = (parts(directory).is_empty(), 0);
    for shard in due.collect::<Vec<_>>() {
        let is_known = |new: Report| {
            let mut reports = archived(workers, directory).filter_map(report);
            reports.any(|old| old.known.get(&shard) == Some(&new.profile.incarnation))
        };
        let group = workers[&shard].group();
        let belongs = group.is_some_and(|group| {
            is_empty
                || part_of(directory, shard, group).exists()
                || report(&workers[&shard]).is_some_and(is_known)
        });
        let worker = workers.get_mut(&shard).expect("it is due");
        match group {
            Some(group) if belongs => worker.start(directory, shard, group, settings.retention)?,
            Some(_) => {
                strangers += 1;
                worker.wait(shard, "waiting until an archived group knows the new one");
            }
            None => worker.wait(
                shard,
                "no replica answers as that shard; waiting for the group",
            ),
        }
    }
    ensure!(
        strangers == 0 || strangers < workers.len(),
        OtherCluster(directory.to_owned())
    );
    Ok(())
}

/// Removes the archives of former groups whose last moment is older than the retention time. That of a present shard
/// stays until a later group has a checkpoint.
fn expire(directory: &Path, present: &[Shard], retention_ms: u64) -> Result<()> {
    let ends = parts(directory).into_iter().filter_map(|(shard, path)| {
        Some((
            shard,
            Manifest::read(&path).ok()??.spans().last()?.until,
            path,
        ))
    });
    let ends: Vec<_> = ends.collect();
    for (shard, end, path) in &ends {
        let is_former = !present.is_empty() && !present.contains(shard)
            || ends.iter().any(|it| it.0 == *shard && it.1 > *end);
        if is_former
            && end.0.saturating_add(retention_ms) < now().0
            && Directory::take(path).is_ok()
        {
            // The name of an archive never has a part of one.
            let old = path.with_extension("expired");
            let removed = fs::rename(path, &old).and_then(|()| fs::remove_dir_all(&old));
            removed.with_context(|| format!("removing {}", path.display()))?;
        }
    }
    Ok(())
}

/// The retention that the archive was last given.
pub(super) fn stored_retention(directory: &Path) -> Option<Duration> {
    let manifests = parts(directory)
        .into_iter()
        .filter_map(|(_, path)| Manifest::read(&path).ok()?);
    let latest = manifests.max_by_key(|it| it.last().complete_until)?;
    latest.retention_ms.map(Duration::from_millis)
}

/// Returns after a signal, or when the archives of all shards have failed.
pub fn run(
    path: &Path,
    mut settings: ClusterSettings<'_>,
    metrics: &Metrics,
    is_stopped: &dyn Fn() -> bool,
) -> Result<()> {
    let directory = Directory::take(path)?;
    ensure!(
        directory
            .names()?
            .iter()
            .all(|it| it.starts_with("shard-") || super::replaced::is_foreign(it))
            && backups(path).is_empty(),
        "{} has other files than those of a cluster's archive; name such an archive or an empty directory",
        path.display()
    );
    settings.retention = settings.retention.or_else(|| stored_retention(path));
    let (retention, mut workers) = (settings.retention, BTreeMap::new());
    let (mut warned, mut expired) = (None, Instant::now());
    let mut look = |workers: &mut BTreeMap<Shard, Worker>| {
        match (settings.load)() {
            Ok((config, keys, present)) => {
                follow_list(workers, (&config, keys), &present, metrics)?;
                if expired.elapsed() >= RETRY {
                    // Another cluster's list of shards must remove nothing.
                    if archived(workers, path).next().is_some() {
                        expire(path, &present, retention.map_or(RETENTION_MS, millis))?;
                    }
                    expired = Instant::now();
                }
            }
            Err(error) if warned.replace(error.to_string()) != warned => {
                eprintln!("warning: {error:#}; the earlier configuration and keys stay in use");
            }
            Err(_) => {}
        }
        start_due(workers, path, &settings)?;
        let have_failed = workers.values().all(|it| it.failure.is_some());
        let failure = workers
            .values_mut()
            .find_map(|it| it.failure.take_if(|_| have_failed));
        failure.map_or(Ok(()), |(error, _)| Err(error))
    };
    let mut result = Ok(());
    while result.is_ok() && !is_stopped() {
        result = look(&mut workers);
        thread::sleep(LOOK);
    }
    workers
        .values()
        .for_each(|it| it.is_stopped.store(true, Ordering::Relaxed));
    workers
        .into_values()
        .map(Worker::stop)
        .fold(result, Result::and)
}

/// While the cluster doesn't name its shards, all of the configuration count.
fn follow_list(
    workers: &mut BTreeMap<Shard, Worker>,
    (config, keys): (&Config, Keys),
    present: &[Shard],
    metrics: &Metrics,
) -> Result<()> {
    let is_wanted = |shard: &Shard| present.is_empty() || present.contains(shard);
    for (shard, worker) in workers.extract_if(.., |shard, _| !is_wanted(shard)) {
        eprintln!("shard {shard} isn't a part of the cluster now");
        worker.stop().with_context(|| format!("shard {shard}"))?;
    }
    let listed = config.cluster.iter().flat_map(|it| it.shards.keys());
    for shard in listed.copied().filter(is_wanted) {
        let files = (config.of_shard(shard).expect("it is listed"), keys);
        let worker = workers.entry(shard).or_insert_with(|| Worker {
            files: Arc::new(files.clone().into()),
            metrics: metrics.of(Some(shard)),
            is_stopped: Arc::default(),
            thread: None,
            failure: None,
            waits_for: None,
        });
        *worker.files.lock().unwrap_or_else(PoisonError::into_inner) = files;
    }
    metrics.remove();
    Ok(())
}
