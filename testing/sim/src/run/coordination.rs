//! The end of a run whose clients coordinate through the store: all keys expire though no client
//! writes, and a group that is restored from an early checkpoint repeats no fencing token.

use std::sync::Arc;

use electrode_vr::{
    ClientId, Config, Durability, Effect, Epoch, Input, Limits, Nonce, QuotaClass, Replica,
    ReplicaId, Reply, RequestNumber, Start, StoredCheckpoint, Time, Timing, Token, UnixTime,
};

use super::{broken, checked};
use crate::checks::{Rule, Violation};
use crate::coordination::{take_lock, token_of};
use crate::machine::{ELAPSED, Ledger, REPLY_FRONT};
use crate::plan::MS;
use crate::world::World;

const EXPIRES: Rule = Rule {
    name: "keys expire in an idle group, whatever the wall clocks do",
    source: "docs/internals/protocol.md rule 31",
};
const RESTORED: Rule = Rule {
    name: "a restored group repeats no fencing token",
    source: "docs/internals/protocol.md rule 32",
};

/// Simulated nanoseconds in which the last key has to expire: its TTL and two clock entries.
const EXPIRED_IN: u64 = 3_000 * MS;

/// All requests are answered.
pub(super) fn demand(world: &mut World) -> Result<(), Violation> {
    if !world.plan.coordination {
        return Ok(());
    }
    let waits = |world: &World| {
        let mut processes = (0..world.plan.replicas).filter_map(|node| world.process(node));
        processes.any(|process| process.core().machine().has_timers())
    };
    let deadline = world.now + EXPIRED_IN;
    while waits(world) {
        if world.now >= deadline {
            let text = format!("not within {} ms: {}", EXPIRED_IN / MS, world.describe());
            return Err(broken(EXPIRES, text));
        }
        world.run_until(world.now + 50 * MS);
        checked(world)?;
    }
    // A clock entry that was on its way commits everywhere.
    world.run_until(world.now + 300 * MS);
    checked(world)?;
    let highest = world.known.promises.tokens().max();
    let Some((highest, saved)) = highest.zip(world.checks.first_checkpoint()) else {
        return Ok(());
    };
    match first_token(saved, world.wall(0)) {
        Some(token) if token > highest => Ok(()),
        token => {
            let text = format!("it grants {token:?}, and the old group has granted {highest}");
            Err(broken(RESTORED, text))
        }
    }
}

/// The first fencing token of a group of one that is restored from this checkpoint.
fn first_token(saved: &StoredCheckpoint, wall: UnixTime) -> Option<u64> {
    let config = Config {
        epoch: Arc::new(Epoch::first([""])),
        own: ReplicaId(0),
        timing: Timing::default(),
        limits: Limits::default(),
        fast_path: false,
        durability: Durability::Memory,
        lease_reads: false,
        backup_leases: false,
        terms: None,
    };
    let (machine, now, entropy) = (Ledger::at_level(ELAPSED).wrapped(), Time(1), Nonce(1));
    let mut replica = Replica::begin_with(config, Start::New, saved, machine, now, entropy).ok()?;
    let mut reply_to = |input| {
        let mut effects = Vec::new();
        for input in [input, Input::Flush, Input::Flush] {
            replica.step(now, input, &mut effects);
        }
        effects.into_iter().find_map(|effect| match effect {
            Effect::Reply { reply, .. } => Some(reply),
            _ => None,
        })
    };
    reply_to(Input::Tick { entropy, wall });
    let (token, class) = (Token(1), QuotaClass(0));
    let Reply::Registered(client) = reply_to(Input::Register { token, class })? else {
        return None;
    };
    // The ledger knows the old group's sessions, so the op names none of them.
    let front = [1, ClientId::GROUP.0].map(u64::to_le_bytes).concat();
    let request = Input::Request {
        client,
        token,
        request: RequestNumber(1),
        op: [front, take_lock("free", "own", 1)].concat().into(),
    };
    match reply_to(request)? {
        Reply::Done(reply) => token_of(&reply[REPLY_FRONT..], "own"),
        _ => None,
    }
}
