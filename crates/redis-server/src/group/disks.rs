//! Tells the group when this replica's disk is nearly full, and when it has room again.

use electrode_driver::Local;
use electrode_redis_machine::settings::disks::Disks;
use electrode_store::level;
use electrode_vr::{MAX_REPLICAS, Members, ReplicaId, Time};

use super::{Front, MS};

/// The pause between two reports, in nanoseconds.
const RETRY: u64 = 50 * MS;

/// What a report depends on: the disk, the unresponsive voters, the role, the epoch, and the settings' version.
type Sources = (bool, u16, bool, u32, Option<u64>);

#[derive(Debug, Default)]
pub(super) struct DiskReports {
    /// Those with which the state needed no report.
    reported: Option<Sources>,
    /// The seed of the last report, and the earliest time of the next.
    sent: u64,
    pub(super) retry_at: Option<Time>,
}

impl Front {
    fn disk_sources(&self, replica: &Local<'_>) -> Sources {
        let version = self.service.machine.store().settings_version();
        let (down, epoch) = (replica.unresponsive, replica.epoch.number);
        (replica.disk_is_low, down, replica.leads, epoch, version)
    }

    pub(super) fn is_disk_reported(&self, replica: &Local<'_>) -> bool {
        self.disks.reported == Some(self.disk_sources(replica))
    }

    /// Sends a report if the state lacks something of it.
    pub(super) fn send_disk_report(&mut self, replica: &Local<'_>) {
        let now = self.now();
        self.disks.retry_at.take_if(|at| *at <= now);
        if self.is_disk_reported(replica) || self.disks.retry_at.is_some() || !replica.has_quorum {
            return;
        }
        let disks = Disks {
            replica: self.standing.index.0,
            is_low: replica.disk_is_low,
            voters: Members::of(replica.epoch, ReplicaId(MAX_REPLICAS as u8)).voting(),
            down: replica.unresponsive,
        };
        let sources = self.disk_sources(replica);
        let has_settings = sources.4.is_some() && self.standing.level >= level::SETTINGS;
        if !has_settings || !disks.is_news_to(&self.service.machine.store(), replica.leads) {
            self.disks.reported = Some(sources);
            return;
        }
        self.disks.retry_at = Some(now.plus(RETRY));
        if !self.is_under_way(self.disks.sent) {
            self.disks.sent = self.send_admin(&disks.command());
        }
    }
}
