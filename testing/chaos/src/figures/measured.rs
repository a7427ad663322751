//! A group that is measured, in a lab of its own.

use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use electrode_lab::{Host, Lab};

use super::load::{Load, Plan};
use crate::group::{Group, Start};
use crate::plan::{Durability, Kind};
use crate::watch::Watch;

/// Replicas of a group.
pub(super) const REPLICAS: usize = 3;

/// Size of a replica's file system; unwritten bytes take no room.
const DISK_BYTES: u64 = 256 << 20;

/// The longest time for a group to start, or to be well again.
const STARTS: Duration = Duration::from_secs(60);

/// A group of three, and a host for its clients. Fields are dropped in this order.
pub(super) struct Measured {
    pub(super) watch: Watch,
    pub(super) group: Group,
    pub(super) replicas: Vec<Host>,
    pub(super) client: Host,
    start: Start,
    _lab: Arc<Lab>,
}

impl Measured {
    /// Starts a group. Returns when all replicas are normal, and armed if they have programs.
    pub(super) fn start(binary: &Path, durability: Durability, start: Start) -> Result<Measured> {
        Measured::begin(binary, durability, start, None)
    }

    /// The same in disk mode, with a file system of its own for each replica.
    pub(super) fn on_own_disks(binary: &Path, start: Start) -> Result<Measured> {
        Measured::begin(binary, Durability::Disk, start, Some(DISK_BYTES))
    }

    fn begin(
        binary: &Path,
        durability: Durability,
        start: Start,
        disk_bytes: Option<u64>,
    ) -> Result<Measured> {
        let lab = Arc::new(Lab::new("figures").context("making network namespaces")?);
        let replicas: Vec<Host> = (0..REPLICAS)
            .map(|index| lab.host(&format!("r{index}")))
            .collect::<Result<_, _>>()?;
        let (client, observer) = (lab.host("client")?, lab.host("observer")?);
        let kind = Kind {
            durability,
            ipv6: false,
            read_leases: false,
        };
        let group = Group::start(&lab, &replicas, binary, None, kind, start, disk_bytes)?;
        let watch = Watch::start(observer, group.addresses.clone())?;
        let mut measured = Measured {
            watch,
            group,
            replicas,
            client,
            start,
            _lab: lab,
        };
        measured.wait()?;
        Ok(measured)
    }

    /// Starts the clients.
    pub(super) fn load(&self, plan: Plan) -> Result<Load> {
        Load::start(&self.client, &self.group.addresses, plan)
    }

    /// Waits until all replicas are normal in one view, and armed if they have programs.
    pub(super) fn wait(&mut self) -> Result<()> {
        let give_up = Instant::now() + STARTS;
        loop {
            if self.is_well() {
                return Ok(());
            }
            if let Some(ended) = self.group.ended()?.into_iter().next() {
                bail!(ended);
            }
            if Instant::now() > give_up {
                let seen = self.watch.seen().describe();
                bail!(
                    "the group isn't well within {} s:\n{seen}",
                    STARTS.as_secs()
                );
            }
            thread::sleep(Duration::from_millis(50));
        }
    }

    fn is_well(&self) -> bool {
        let seen = self.watch.seen();
        let reports: Option<Vec<_>> = (0..self.group.len())
            .map(|index| seen.fresh(index))
            .collect();
        let programs = self.start.programs != "none";
        reports.is_some_and(|reports| {
            reports.iter().all(|report| {
                self.group.pid(report.index.into()) == Some(report.pid)
                    && report.status == "normal"
                    && report.view == reports[0].view
                    && report.accelerated.armed == programs
            })
        })
    }

    /// The primary's index.
    pub(super) fn primary(&self) -> Result<usize> {
        self.watch.seen().primary().context("nobody leads")
    }

    /// Kills a replica.
    pub(super) fn kill(&mut self, index: usize) -> Result<()> {
        self.group.kill(index)
    }

    /// Starts a killed replica again, and waits until all are well.
    pub(super) fn revive(&mut self, index: usize) -> Result<()> {
        self.group.spawn(index, self.start)?;
        self.wait()
    }

    /// View changes that were seen so far.
    pub(super) fn view_changes(&self) -> u64 {
        self.watch.seen().view_changes
    }
}
