//! Time and randomness, which the core gets from outside.

use std::fs::File;
use std::io::{self, Read};
use std::sync::OnceLock;

use electrode_driver::Secret;
use electrode_vr::{Nonce, SplitMix64, Time, UnixTime};
use rustix::time::{ClockId, clock_gettime};

/// Nanoseconds in a millisecond.
pub(crate) const MS: u64 = 1_000_000;

/// The boot clock: it is monotonic, and goes on while the machine is suspended, so that no lease
/// outlasts a suspension.
pub(crate) fn now() -> Time {
    read(ClockId::Boottime)
}

/// The wall clock.
pub(crate) fn wall() -> UnixTime {
    UnixTime(read(ClockId::Realtime).0 / MS)
}

/// The clock that the kernel's programs read: the machine's monotonic one, also where the process
/// lives in a time namespace whose clocks have an offset (time_namespaces(7)).
pub(crate) fn programs() -> Time {
    static OFFSET: OnceLock<i64> = OnceLock::new();
    let offset = OFFSET.get_or_init(|| own_offset("monotonic"));
    let here = read(ClockId::Monotonic).0;
    Time(here.saturating_add_signed(offset.saturating_neg()))
}

/// By how much [`now`] is ahead of the machine's boot clock, in nanoseconds.
pub(crate) fn boot_offset() -> i64 {
    static OFFSET: OnceLock<i64> = OnceLock::new();
    *OFFSET.get_or_init(|| own_offset("boottime"))
}

/// A clock's offset in this process. That can't change its namespace's offsets, so each is read once.
/// Kernels without such namespaces have no file.
fn own_offset(clock: &str) -> i64 {
    let offsets = std::fs::read_to_string("/proc/self/timens_offsets");
    let offset = offsets.ok().and_then(|offsets| offset_of(clock, &offsets));
    offset.unwrap_or(0)
}

/// By how much the boot clock is ahead of the programs', in nanoseconds.
pub(crate) fn programs_to_boot() -> i64 {
    now().0.wrapping_sub(programs().0).cast_signed()
}

/// A clock's offset in nanoseconds, from lines of a clock's name, seconds and
/// nanoseconds.
fn offset_of(clock: &str, offsets: &str) -> Option<i64> {
    let mut lines = offsets.lines().map(str::split_whitespace);
    let mut line = lines.find(|line| line.clone().next() == Some(clock))?;
    let (seconds, nanoseconds): (i64, i64) =
        (line.nth(1)?.parse().ok()?, line.next()?.parse().ok()?);
    seconds.checked_mul(1_000_000_000)?.checked_add(nanoseconds)
}

fn read(clock: ClockId) -> Time {
    let time = clock_gettime(clock);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanoseconds = u64::try_from(time.tv_nsec).unwrap_or(0);
    Time(
        seconds
            .saturating_mul(1_000_000_000)
            .saturating_add(nanoseconds),
    )
}

/// A stream of nonces: seeded once by the kernel, then without system calls. Nonces tell answers
/// apart and spread time-outs; they needn't be secret.
#[derive(Debug)]
pub(crate) struct Entropy(SplitMix64);

/// The random secret by which cookies are made.
pub(crate) fn secret() -> io::Result<Secret> {
    let mut secret = [0; 16];
    File::open("/dev/urandom")?.read_exact(&mut secret)?;
    Ok(Secret(secret))
}

impl Entropy {
    /// Seeds the stream.
    pub(crate) fn from_kernel() -> io::Result<Entropy> {
        let mut seed = [0; 8];
        File::open("/dev/urandom")?.read_exact(&mut seed)?;
        Ok(Entropy(SplitMix64(u64::from_ne_bytes(seed))))
    }

    /// The next nonce, never 0.
    pub(crate) fn next(&mut self) -> Nonce {
        Nonce(self.0.next().max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_goes_forward() {
        let before = now();
        assert!(before.0 > 0 && now() >= before);
    }

    #[test]
    fn the_offset_of_a_time_namespace_is_read() {
        let offset = |text| offset_of("monotonic", text);
        assert_eq!(
            offset("monotonic        1000         5\nboottime  7  0\n"),
            Some(1_000_000_000_005)
        );
        assert_eq!(
            offset("boottime  7  0\nmonotonic  -2  500000000\n"),
            Some(-1_500_000_000)
        );
        for none in [
            "",
            "monotonic",
            "monotonic x 0",
            "monotonic 99999999999999 0",
        ] {
            assert_eq!(offset(none), None, "{none:?}");
        }
    }

    #[test]
    fn nonces_differ_and_are_never_zero() {
        let mut entropy = Entropy(SplitMix64(7));
        let nonces: std::collections::HashSet<_> = (0..1000).map(|_| entropy.next()).collect();
        assert_eq!(nonces.len(), 1000);
        assert!(!nonces.contains(&Nonce(0)));
    }
}
