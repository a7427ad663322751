//! Sending in a group whose feature level is below 4. One absent member can keep a group there, and it must still serve.
//!
//! | below level | what differs |
//! | --- | --- |
//! | 4 | No request begins a chain, so followers wait for their turn. |
//! | 3 | An op that the primary resolves counts as long. The primary alone computes the replies of SSCAN and ZSCAN. |
//! | 2 | There are no batches, read indexes or control records. Each request is an op of its own, a *pipeline*. |

use electrode_store::batch::{Marks, Words};
use electrode_store::level;
use electrode_store::pipeline::{Asker, Pipeline, PipelineResult};
use electrode_vr::Time;

use super::RedisServer;
use super::routing::{Conditions, NOT_READY, Route};
use super::writes::{Flight, Lane, Sent};
use crate::request::{Outcome, Request};

/// Most pipelines in flight.
const PIPELINES: usize = 32;

/// The problem of a request that needs a level which the group lacks.
pub(super) fn upgrade_to(level: u32) -> &'static str {
    match level {
        level::CHAINS.. => {
            "the command needs every replica to run 0.4.0 or later: finish the upgrade"
        }
        level::SETTINGS => {
            "the command needs every replica to run 0.3.0 or later: finish the upgrade"
        }
        _ => "the command needs every replica to run 0.2.0 or later: finish the upgrade",
    }
}

pub(super) fn has_chains(level: u32) -> bool {
    level >= level::CHAINS
}

/// Has the primary resolve a request whose replies could differ between replicas at this level. The log then has its
/// replies, and no other replica computes any.
pub(super) fn adapt_request(request: &mut Request, level: u32) {
    if level < request.deterministic_from {
        request.marks |= Marks::AT_PRIMARY;
    }
}

/// Adapts the marks of a batch. A primary of 0.2.0 gives a short run less room for replies than its effects have.
pub(super) fn adapt_marks(marks: &mut Marks, level: u32) {
    if level < level::SETTINGS && marks.contains(Marks::AT_PRIMARY) {
        *marks |= Marks::LONG;
    }
}

/// The route of a request in a group without batches.
pub(super) fn route_as_pipeline(request: &Request, conditions: &Conditions) -> Route {
    if request.is_barrier() {
        Route::Done
    } else if request.is_transaction() && !conditions.is_normal {
        // This replica may not know the group's level yet.
        Route::Hold(NOT_READY)
    } else {
        Route::Log(Lane::Alone)
    }
}

impl RedisServer {
    /// Sends pipelines while there are requests, and room and time for them.
    pub(super) fn send_pipelines(&mut self, clock: &mut dyn FnMut() -> Time, until: Time) {
        // Other servers ask for everything when they hear of this one.
        self.service.hub.peers.outbox.clear();
        while !self.lanes[Lane::Alone as usize].is_empty()
            && !self.spares_link()
            && self.under_way(Lane::Alone) < PIPELINES
        {
            self.send_pipeline();
            if self.must_pause(Lane::Alone, clock, until) {
                break;
            }
        }
    }

    /// Sends a request as the op that a group of level 1 knows.
    fn send_pipeline(&mut self) {
        let Some(id) = self.next_of(Lane::Alone, false) else {
            return;
        };
        // Only a pipeline that is sent as a read needs the time.
        let asker = Asker {
            time: 0,
            seed: self.ops.seed(),
        };
        let request = &self.slots[&id].connection.request;
        let Some(pipeline) = pipeline_of(request, asker) else {
            let error =
                "TRYAGAIN the transaction is too long until every replica runs 0.2.0 or later";
            return self.end(id, Outcome::Refused(error));
        };
        let sent = Sent::Request {
            id,
            commands: pipeline.len(),
            writes: request.writes(),
        };
        self.ops.launch(
            &self.service,
            asker.seed,
            (Lane::Alone, true),
            vec![sent],
            vec![pipeline.encode()],
        );
    }

    pub(super) fn on_pipeline(&mut self, flight: &Flight, result: &[u8]) {
        let [Sent::Request { id, .. }] = flight.units[..] else {
            return;
        };
        let outcome = match PipelineResult::decode(result) {
            Ok(PipelineResult::Executed { commands, answers }) => Outcome::Executed {
                commands,
                answers: answers.as_bytes(),
            },
            Ok(PipelineResult::Aborted) => Outcome::Aborted,
            Ok(PipelineResult::Refused(error)) => Outcome::Refused(error),
            Ok(PipelineResult::Overdue) | Err(_) => {
                Outcome::Refused("ERR the group doesn't run the store: start it with --app kv")
            }
        };
        self.end(id, outcome);
    }
}

fn pipeline_of(request: &Request, asker: Asker) -> Option<Pipeline> {
    let (mut list, mut words, mut watched) = (request.watched.list(), Words::new(), Vec::new());
    while list.next_into(&mut words) {
        let version = i64::from_le_bytes(words[2].try_into().ok()?);
        watched.push((words[1], version.max(0).cast_unsigned()));
    }
    let mut pipeline = match request.is_transaction() {
        true => Pipeline::transaction(asker, &watched),
        false => Pipeline::new(asker),
    };
    let mut list = request.commands.list();
    while list.next_into(&mut words) {
        if !pipeline.push(&words) {
            return (!request.is_transaction() && !pipeline.is_empty()).then_some(pipeline);
        }
    }
    Some(pipeline)
}
