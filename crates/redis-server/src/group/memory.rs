//! Reports this replica's memory to the group, when the state's count of it is off.

use electrode_driver::Local;
use electrode_store::{Measurement, Voter, level};
use electrode_vr::{MAX_REPLICAS, Members, ReplicaId, Time};

use super::MS;
use super::ops::Context;
use super::reporter::Reporter;
use crate::service::Service;

/// The pause after a report, in nanoseconds: at the primary, and at a backup. A backup gets the reply before it has
/// executed its report.
const PAUSE: (u64, u64) = (MS, 50 * MS);

#[derive(Debug, Default)]
pub(super) struct MemoryReports {
    reporter: Reporter,
}

impl MemoryReports {
    /// The report that this replica owes. One that is far behind would report data that may be gone.
    pub(super) fn due(service: &Service, replica: &Local<'_>) -> Option<Measurement> {
        let index = replica.envelope.sender;
        let members = || Members::of(replica.epoch, ReplicaId(MAX_REPLICAS as u8));
        let store = service.machine.store();
        let voter = if replica.leads {
            let members = members();
            Voter::Primary {
                index,
                quorum: members.quorum() as u8,
                backups: !replica.unresponsive & !(1 << index) & members.voting(),
            }
        } else {
            Voter::Backup(index)
        };
        store.measurement(voter).filter(|_| {
            let is_current = replica.health.has_quorum() && !replica.health.lags();
            let may_report = replica.view.is_some() && members().voting() >> index & 1 == 1;
            replica.epoch.level() >= level::PREVIOUS && may_report && is_current
        })
    }

    pub(super) fn poll(&mut self, context: &mut Context<'_>, replica: &Local<'_>) {
        let now = context.service.now;
        if !self.reporter.is_paused(now)
            && let Some(measurement) = MemoryReports::due(context.service, replica)
            && !self.reporter.is_under_way(context)
        {
            self.reporter.send_op(context, |seed| measurement.op(seed));
            self.reporter
                .pause(now, if replica.leads { PAUSE.0 } else { PAUSE.1 });
        }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.reporter.deadline()
    }
}
