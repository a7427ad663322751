//! What a transaction requires before it runs: the versions of its watched keys, and its conditions.

use crate::batch::{Condition, Outcome, Unit, Words};
use crate::data::keyspace::{INTERNAL, Keyspace};
use crate::level;

const NO_STRING: &str = "EXECABORT Transaction discarded because of: WRONGTYPE Operation against a key holding the wrong kind of value";

/// One line of [`Unit::watched`].
#[derive(Clone, Copy)]
pub(super) enum Guard<'a> {
    Version(i64),
    Condition(Condition<'a>),
}

/// Each guard with its database and its key.
pub(super) fn of<'a>(
    unit: &Unit<'a>,
    level: u32,
) -> impl Iterator<Item = (u8, &'a [u8], Guard<'a>)> {
    let (mut list, mut words) = (unit.watched, Words::new());
    std::iter::from_fn(move || {
        list.next_into(&mut words).then_some(())?;
        let guard = match words[..] {
            [_, _, version] => Guard::Version(i64::from_le_bytes(version.try_into().ok()?)),
            [_, ref rest @ ..] if level >= level::SAFE_DEFAULTS => {
                Guard::Condition(Condition::read(rest)?)
            }
            _ => return None,
        };
        let &[db @ ..INTERNAL] = words[0] else {
            return None;
        };
        Some((db, words[1], guard))
    })
}

/// What WATCH returns for a key. See [`Unit::watched`].
pub(super) fn version(space: &Keyspace, key: &[u8]) -> i64 {
    match space.version(key) {
        0 => -space.changes().cast_signed() - 1,
        own => own.max(space.swap_version()).cast_signed(),
    }
}

fn is_unchanged(space: &Keyspace, key: &[u8], watched: i64) -> bool {
    match watched {
        ..0 => space.version(key) == 0 && space.swap_version() < watched.unsigned_abs(),
        0 => space.version(key) == 0,
        _ => version(space, key) == watched && !space.has_expired_fields(key),
    }
}

/// The outcome of a unit that one of its guards stops.
pub(super) fn failure(space: &Keyspace, unit: &Unit<'_>, level: u32) -> Option<Outcome<'static>> {
    of(unit, level).find_map(|(db, key, guard)| {
        space.select(db);
        let holds = match guard {
            Guard::Version(watched) => Some(is_unchanged(space, key, watched)),
            Guard::Condition(condition) => condition.holds(space),
        };
        match holds {
            Some(true) => None,
            Some(false) => Some(Outcome::Aborted),
            None => Some(Outcome::Refused(NO_STRING)),
        }
    })
}
