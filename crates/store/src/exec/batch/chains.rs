//! Chains of units ([`Chain`]). A unit that isn't executed whole breaks its chain, and the store skips the units
//! that follow it, also in later ops. A key of the internal database says so, and so a checkpoint has it.

use electrode_vr::rules::{Rule, kept};

use crate::batch::{Chain, Outcome, Unit};
use crate::data::keyspace::{INTERNAL, Keyspace};
use crate::data::value::{Bytes, Value};

/// How long a chain stays broken unless it begins again, in milliseconds. A server gives up on an op after seconds.
const KEPT_MS: u64 = 24 * 3600 * 1000;

fn key(chain: Chain) -> [u8; 13] {
    let mut key = *b"chain........";
    key[5..].copy_from_slice(&chain.id.to_be_bytes());
    key
}

fn is_broken(space: &Keyspace, chain: Chain) -> bool {
    (space.database(INTERNAL).entry(&key(chain), space.clocks())).is_some()
}

/// Whether a unit is executed. One that begins a chain always is.
pub(super) fn admit(space: &mut Keyspace, unit: &Unit<'_>) -> bool {
    let Some(chain) = unit.chain.filter(|chain| is_broken(space, *chain)) else {
        return true;
    };
    if !chain.follows {
        space.within(INTERNAL, |space| space.remove(&key(chain)));
    }
    !chain.follows
}

/// Takes what became of a unit; `None`: its op has ended before it.
pub(super) fn note(space: &mut Keyspace, unit: &Unit<'_>, outcome: Option<Outcome<'_>>) {
    let Some(chain) = unit.chain else {
        return;
    };
    let is_done = match outcome {
        Some(Outcome::Executed { commands, .. }) => {
            commands as usize == unit.commands.len() || !kept(Rule::RemainderBreaksChain)
        }
        Some(Outcome::Aborted) => true,
        Some(_) => !kept(Rule::RefusalBreaksChain),
        None => !kept(Rule::EarlyEndBreaksChain),
    };
    if !is_done && !is_broken(space, chain) {
        let (mark, expires) = (
            Value::String(Bytes::default()),
            space.clocks().after(KEPT_MS),
        );
        space.within(INTERNAL, |space| space.put(&key(chain), mark, expires));
    }
}
