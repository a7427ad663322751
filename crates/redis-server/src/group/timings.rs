//! Gives the statistics and the slow log the times that commands took to execute, without their waits.

use std::collections::VecDeque;

use electrode_store::stopwatch::{Lap, Stopwatch};

use super::writes::Sent;
use crate::service::Service;

/// So many ops are remembered. A backup executes its own op only after the reply.
const REMEMBERED: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Timings {
    /// For reads outside the log.
    pub(super) of_reads: Stopwatch,
    /// This server's last ops that its store hasn't timed: the seed, and the client of each unit or 0.
    sent: VecDeque<(u64, Vec<u64>)>,
}

impl Timings {
    pub(super) fn on_sent(&mut self, seed: u64, units: &[Sent]) {
        if self.sent.len() == REMEMBERED {
            self.sent.pop_front();
        }
        let clients = units.iter().map(|unit| match unit {
            Sent::Request { id, .. } | Sent::Follower { id, .. } => *id,
            _ => 0,
        });
        self.sent.push_back((seed, clients.collect()));
    }

    /// Counts the reads that a client has just made.
    pub(super) fn count_reads(&mut self, service: &mut Service, id: u64) {
        for lap in self.of_reads.take() {
            show_calls(service, &lap);
            service.statistics.count_lap(&lap);
            if !lap.slow.is_empty() {
                service
                    .statistics
                    .log_slow(service.hub.clients.get(id), lap);
            }
        }
    }

    /// Counts what the store has executed. A slow command delays all clients, so it is logged wherever it came from.
    pub(super) fn count_ops(&mut self, service: &mut Service) {
        let machine = service.machine.clone();
        let (mut store, mut own) = (machine.store_mut(), None::<(u64, Vec<u64>)>);
        let mut commands = 0;
        for lap in store.stopwatch().take() {
            show_calls(service, &lap);
            commands += if lap.is_in_script {
                0
            } else {
                lap.calls as usize
            };
            own = own.filter(|(seed, _)| *seed == lap.seed).or_else(|| {
                let at = self.sent.iter().rposition(|(seed, _)| *seed == lap.seed)?;
                self.sent.remove(at)
            });
            if own.is_some() || lap.is_in_script {
                service.statistics.count_lap(&lap);
            }
            if !lap.slow.is_empty() {
                let id = own.as_ref().and_then(|(_, clients)| clients.get(lap.unit));
                service
                    .statistics
                    .log_slow(id.and_then(|id| service.hub.clients.get(*id)), lap);
            }
        }
        (service.op_size).observe(commands, machine.time_slice().last(), &store);
    }
}

/// Shows the monitors the calls of a script.
fn show_calls(service: &mut Service, lap: &Lap) {
    for (db, words) in &lap.monitored {
        service.show_to_monitors((*db, &"lua"), words.iter().map(Vec::as_slice));
    }
}
