//! The subcommands of CLUSTER that move slots, as Valkey 9 has them.
//!
//! Older tools move one slot at a time: SETSLOT IMPORTING, SETSLOT MIGRATING, MIGRATE for each key that is left,
//! and SETSLOT NODE. Here MIGRATING moves the whole slot, so no key is left, and the others only check.

use electrode_store::answer::Answer;
use electrode_store::cluster::{Cluster, Op, Phase, Ranges, Shard};
use electrode_store::commands::integer;

use super::cluster::{shown, slot_in, text};
use super::{Connection, Purpose};
use crate::request::{self, Outcome};
use crate::service::{Listed, NOT_JOINED, Service, shard_id};

const SYNTAX: &str = "ERR syntax error";

/// valkey-cli 9.1 sends a zero byte after SLOTSRANGE.
fn is(word: &[u8], name: &str) -> bool {
    let word = word.strip_suffix(b"\0").unwrap_or(word);
    word.eq_ignore_ascii_case(name.as_bytes())
}

fn slot(word: &[u8]) -> Result<u16, &'static str> {
    integer(word)
        .and_then(slot_in)
        .ok_or("ERR Invalid or out of range slot")
}

impl Connection {
    /// The group of the replica with this ID.
    fn shard_of(&self, service: &Service, id: &[u8]) -> Result<Shard, String> {
        let found = service
            .nodes()
            .into_iter()
            .find(|it| it.id.as_bytes() == id);
        let problem = if id.len() == 40 { "Unknown" } else { "Invalid" };
        found
            .map(|it| it.shard)
            .ok_or_else(|| format!("ERR {problem} node name: {}", shown(id)))
    }

    /// Begins a subcommand that changes the cluster. False: it is another.
    pub(super) fn begin_for_cluster(&mut self, service: &mut Service, words: &[&[u8]]) -> bool {
        let op = match words[1..] {
            [sub, ref rest @ ..] if is(sub, "migrateslots") => self.moves_in(service, rest).map(|it| (Op::Migrate(it), false)),
            [sub] if is(sub, "cancelslotmigrations") => Ok((Op::Cancel, false)),
            [sub, number, action, id, ..] if is(sub, "setslot") && is(action, "migrating") => {
                self.moves_in(service, &[b"slotsrange", number, number, b"node", id]).map(|it| (Op::Migrate(it), true))
            }
            [sub, ..] if is(sub, "reset") && service.plan.is_some() => Err(
                "ERR the group would join again: first remove the `cluster` and `shard` lines at all of its replicas".into(),
            ),
            [sub, ..] if is(sub, "reset") => Ok((Op::Leave, false)),
            _ => return false,
        };
        match op {
            Ok(_) if service.users_confirmed < self.refreshed => {
                self.say(&Answer::Error(
                    &Outcome::unsent(request::UNCONFIRMED).error(false),
                ));
            }
            Ok((op, awaits_end)) => {
                self.request.kind = request::Kind::Cluster {
                    op: Box::new(op),
                    awaits_end,
                };
                self.ask(service, Purpose::Cluster);
            }
            Err(error) => self.say(&Answer::Error(&error)),
        }
        true
    }

    /// Reads `SLOTSRANGE first last ... NODE id`, once or more.
    fn moves_in(
        &self,
        service: &Service,
        mut words: &[&[u8]],
    ) -> Result<Vec<(Ranges, Shard)>, String> {
        let mut moves = Vec::new();
        while let [keyword, rest @ ..] = words {
            is(keyword, "slotsrange").ok_or(SYNTAX)?;
            let mut ranges = Vec::new();
            words = rest;
            while let [first, last, rest @ ..] = words
                && (ranges.is_empty() || !is(first, "node"))
            {
                ranges.push((slot(first)?, slot(last)?));
                words = rest;
            }
            let ([_, id, rest @ ..], false) = (words, ranges.is_empty()) else {
                return Err(SYNTAX.into());
            };
            moves.push((ranges.try_into()?, self.shard_of(service, id)?));
            words = rest;
        }
        Ok(moves)
    }

    /// The forms of SETSLOT that change nothing.
    pub(super) fn confirm_slot(
        &mut self,
        service: &Service,
        words: &[&[u8]],
    ) -> Result<(), String> {
        let slot = slot(words[2])?;
        let known = service
            .machine
            .store()
            .cluster()
            .map(|it| (it.shard, it.map.owner(slot)));
        let (own, owner) = known.ok_or(NOT_JOINED)?;
        match words[3..] {
            [action, ..] if is(action, "stable") => {}
            [action, _, ..] if is(action, "importing") && owner == own => {
                return Err(format!("ERR I'm already the owner of hash slot {slot}"));
            }
            [action, id, ..] if is(action, "importing") => drop(self.shard_of(service, id)?),
            [action, id, ..] if is(action, "node") && self.shard_of(service, id)? == owner => {}
            [action, _, ..] if is(action, "node") => {
                return Err(format!(
                    "ERR slot {slot} belongs to shard {owner}: CLUSTER MIGRATESLOTS at that group moves it"
                ));
            }
            _ => return Err("ERR Invalid CLUSTER SETSLOT action or number of arguments".into()),
        }
        self.say(&Answer::Status("OK"));
        Ok(())
    }

    /// GETSLOTMIGRATIONS. A target lists an import only while it lasts.
    pub(super) fn say_moves(&mut self, cluster: Option<&Cluster>, all: &[Listed]) {
        let Some(cluster) = cluster else {
            return self.say_array(0);
        };
        let own = cluster.shard;
        let imports = cluster.import.iter().map(|it| {
            let state = match (&it.error, it.is_sealed) {
                (Some(_), _) => "failed",
                (None, true) => "failover-requested",
                (None, false) => "receiving-snapshot",
            };
            let message = it.error.as_deref().unwrap_or_default();
            (
                it.created,
                &it.slots,
                [it.source, own],
                [it.created; 2],
                state,
                message,
            )
        });
        let exports = cluster.moves.iter().rev().map(|it| {
            let state = match it.phase {
                Phase::Queued => "connecting",
                Phase::Copying => "snapshotting",
                Phase::Frozen => "failover-paused",
                Phase::Released => "failover-granted",
                Phase::Done => "success",
                Phase::Failed => "failed",
                Phase::Cancelled => "cancelled",
            };
            (
                it.id,
                &it.slots,
                [own, it.target],
                [it.created, it.updated],
                state,
                &*it.message,
            )
        });
        let id_of = |shard| {
            all.iter()
                .find(|it| it.shard == shard)
                .map_or("", |it| &it.id)
        };
        let seconds = |ms: u64| Answer::Integer((ms / 1000).cast_signed());
        self.say_array(cluster.import.iter().len() + cluster.moves.len());
        for (number, slots, [source, target], [created, updated], state, message) in
            imports.chain(exports)
        {
            self.say_map(&[
                (
                    "name",
                    text(&shard_id(
                        &format!("{} move {number}", cluster.name),
                        source,
                    )),
                ),
                (
                    "operation",
                    text(if source == own { "EXPORT" } else { "IMPORT" }),
                ),
                ("slot_ranges", text(&slots.to_string())),
                ("target_node", text(id_of(target))),
                ("source_node", text(id_of(source))),
                ("create_time", seconds(created)),
                ("last_update_time", seconds(updated)),
                ("last_ack_time", seconds(updated)),
                ("state", text(state)),
                ("message", text(message)),
                ("cow_size", Answer::Integer(0)),
                ("remaining_repl_size", Answer::Integer(0)),
            ]);
        }
    }
}
