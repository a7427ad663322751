//! Holds the replies to changes of a cluster's catalog until every shard has them.

use electrode_redis_machine::settings::catalog::receipt;
use electrode_store::batch::{self, Results};

use super::RedisServer;
use crate::cluster::{Change, Times};
use crate::request::Outcome;

/// Who waits for a change.
#[derive(Clone, Copy, Debug)]
pub(super) enum Origin {
    /// A connection, for so many of its commands.
    Client { id: u64, commands: u32 },
    /// This replica's report with this seed.
    Report(u64),
}

impl RedisServer {
    /// Takes the answers to a connection's first commands.
    #[inline]
    pub(super) fn on_executed(&mut self, id: u64, commands: u32, answers: &[u8]) {
        let change = receipt(answers, commands).and_then(|_| {
            let list = self.slots.get(&id)?.connection.request.commands.list();
            let user = &self.service.hub.clients[id].details.user;
            Change::after(
                list,
                batch::Outcome::Executed { commands, answers },
                Some(user),
            )
        });
        match change {
            Some(change) => self
                .sharding
                .changes
                .push((Origin::Client { id, commands }, change)),
            None => self.end(id, Outcome::Executed { commands, answers }),
        }
    }

    /// Takes the result of an op. False: it isn't this replica's report.
    pub(super) fn on_reported(&mut self, seed: u64, result: &[u8]) -> bool {
        let Some(commands) = self.own.commands_of(seed) else {
            return false;
        };
        let outcome = Results::decode(result).and_then(|mut outcomes| outcomes.next());
        match (
            outcome.and_then(|outcome| Change::after(commands.list(), outcome, None)),
            outcome,
        ) {
            (Some(change), _) => self.sharding.changes.push((Origin::Report(seed), change)),
            (None, Some(batch::Outcome::Executed { answers, .. })) => {
                self.own.on_report(&context!(self), seed, Some(answers))
            }
            (None, _) => self.own.on_report(&context!(self), seed, None),
        }
        true
    }

    pub(super) fn poll_changes(&mut self) {
        for (origin, mut change) in std::mem::take(&mut self.sharding.changes) {
            let clock = (self.now(), Times(self.timeout()));
            match (
                &change.poll(&mut self.sharding.calls, clock, self.service.plan.as_ref()),
                origin,
            ) {
                (None, _) => self.sharding.changes.push((origin, change)),
                (Some(answers), Origin::Client { id, commands }) => {
                    self.end(id, Outcome::Executed { commands, answers })
                }
                (Some(answers), Origin::Report(seed)) => {
                    self.own.on_report(&context!(self), seed, Some(answers))
                }
            }
        }
    }
}
