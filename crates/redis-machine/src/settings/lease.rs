//! The lease that lets one operator's command at a time change a cluster's shards or machines.

use super::ports::parsed;
use super::request::{Reply, State, array};

/// The field with the last holder's token, the end of its lease, and its command line.
const LEASE: &str = "command lease";

/// The longest lease, in milliseconds. One that ends later is of another clock, as after a restore.
const LONGEST: u64 = 60_000;

/// Takes the words after `config lease`: `take` or `renew`, a token, milliseconds, and a command line. The reply is empty,
/// or has the command line that holds the lease. A renewal also fails if another command has had the lease meanwhile.
pub(super) fn take(state: &mut State<'_>, [verb, token, time, line]: [&[u8]; 4]) -> Reply {
    let (now, token) = (state.0.now(), parsed::<u64>(token)?);
    let stored = state.get(LEASE).unwrap_or_default();
    if let [holder, end, other] = stored.splitn(3, ' ').collect::<Vec<_>>()[..]
        && holder.parse() != Ok(token)
        && (verb == b"renew"
            || end
                .parse()
                .is_ok_and(|end| (now + 1..=now + LONGEST).contains(&end)))
    {
        return array(&[other.to_owned()]);
    }
    let end = now + parsed::<u64>(time)?.min(LONGEST);
    state.set(
        LEASE,
        &format!("{token} {end} {}", String::from_utf8_lossy(line)),
    );
    array(&[])
}
