//! Which heartbeats count, and how long a replica may be silent (protocol.md, rules 21 and 22).

use crate::config::Config;
use crate::ids::{LifeSign, Time, View};
use crate::replica::reads::lease::DRIFT;
use crate::rules::{Rule, kept};

/// A heartbeat that is older than so many times `Timing::view_change` doesn't count, even if it is
/// new here: the packet was kept back.
const AGE: u64 = 8;

/// The learned jitter is forgotten within so many times `Timing::starved`.
const FORGOTTEN: u64 = 10;

/// The heartbeats that a replica has received from the primary of a view.
#[derive(Clone, Copy, Debug, Hash)]
struct Heartbeats {
    view: View,
    /// The highest number, and when it arrived.
    latest: LifeSign,
    at: Time,
    /// The least delay of one: its arrival on this clock less its number, which is a time on the
    /// primary's clock.
    least_delay: i64,
}

/// The longest silence of a replica that turned out to be alive, and when it ended.
#[derive(Clone, Copy, Debug, Default, Hash)]
struct Jitter {
    silence: u64,
    at: Time,
}

/// A replica's failure detector.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Detector {
    heartbeats: Option<Heartbeats>,
    jitter: Jitter,
}

impl Detector {
    /// Takes a heartbeat of the primary of `view`. Returns whether it shows that this primary has been alive
    /// since its last one, and not too long ago. The first of a view always does, and the delays of later
    /// ones are compared with its delay.
    pub(super) fn on_heartbeat(
        &mut self,
        view: View,
        number: LifeSign,
        now: Time,
        config: &Config,
    ) -> bool {
        let delay = now.0.wrapping_sub(number.0).cast_signed();
        let mut heartbeats = Heartbeats {
            view,
            latest: number,
            at: now,
            least_delay: delay,
        };
        if let Some(before) = self.heartbeats.filter(|before| before.view == view) {
            if number <= before.latest {
                return !kept(Rule::SignsCountOnce);
            }
            let silence = now.0.saturating_sub(before.at.0);
            let drifted = before.least_delay.saturating_add_unsigned(silence / DRIFT);
            heartbeats.least_delay = drifted.min(delay);
            self.learn_silence(silence, now, config);
        }
        self.heartbeats = Some(heartbeats);
        let age = delay.saturating_sub(heartbeats.least_delay).cast_unsigned();
        age <= config.timing.view_change.saturating_mul(AGE)
    }

    /// The highest number from the primary of this view, which a backup echoes.
    pub(super) fn echo(&self, view: View) -> LifeSign {
        let heartbeats = self.heartbeats.filter(|known| known.view == view);
        heartbeats.map_or(LifeSign(0), |known| known.latest)
    }

    /// The next heartbeat is the first of its view again.
    pub(super) fn forget_heartbeats(&mut self) {
        self.heartbeats = None;
    }

    /// The election timeout: `Timing::view_change`. Without a fast path no kernel replies for a process, so it is
    /// twice the longest silence that ended lately, if that is more, and at most `Timing::starved`. The learned
    /// part shrinks evenly.
    pub(super) fn timeout(&self, now: Time, config: &Config) -> u64 {
        let timing = &config.timing;
        let least = timing.view_change;
        let most = timing.starved.max(least);
        let wanted = self.jitter.silence.saturating_mul(2).min(most);
        let Some(more @ 1..) = wanted.checked_sub(least) else {
            return least;
        };
        let memory = timing.starved.saturating_mul(FORGOTTEN).max(1);
        let since = now.0.saturating_sub(self.jitter.at.0).min(memory);
        let left = u128::from(more) * u128::from(memory - since) / u128::from(memory);
        least + u64::try_from(left).unwrap_or(more)
    }

    /// Learns from the silence of a replica that turned out to be alive. One longer than `Timing::starved` was
    /// no jitter.
    pub(super) fn learn_silence(&mut self, silence: u64, now: Time, config: &Config) {
        let is_jitter = !config.fast_path && silence <= config.timing.starved;
        if is_jitter && silence.saturating_mul(2) > self.timeout(now, config) {
            self.jitter = Jitter { silence, at: now };
        }
    }

    /// Returns to the configured timeout.
    pub(super) fn forget_jitter(&mut self) {
        self.jitter = Jitter::default();
    }
}

#[cfg(test)]
mod tests {
    use alloc::sync::Arc;

    use super::*;
    use crate::config::{Durability, Limits, Timing};
    use crate::epoch::Epoch;
    use crate::ids::ReplicaId;

    fn config(fast_path: bool) -> Config {
        Config {
            epoch: Arc::new(Epoch::first(0..3)),
            own: ReplicaId(1),
            timing: Timing {
                view_change: 100,
                starved: 1000,
                ..Timing::default()
            },
            limits: Limits::default(),
            fast_path,
            lease_reads: false,
            backup_leases: false,
            durability: Durability::Memory,
            terms: None,
        }
    }

    #[test]
    fn a_heartbeat_counts_once_and_only_while_it_is_fresh() {
        let mut detector = Detector::default();
        let mut counts = |view, number, now| {
            detector.on_heartbeat(View(view), LifeSign(number), Time(now), &config(true))
        };
        assert!(counts(1, 10, 5000));
        assert!(!counts(1, 10, 5001), "a duplicate");
        assert!(counts(1, 20, 5010));
        assert!(!counts(1, 30, 7000), "it was kept back");
        assert!(counts(2, 1, 9000), "the first of a view");
        assert_eq!(detector.echo(View(2)), LifeSign(1));
        assert_eq!(detector.echo(View(1)), LifeSign(0));
    }

    #[test]
    fn the_timeout_follows_jitter_only_without_a_fast_path_and_shrinks_again() {
        for (fast_path, silence, timeouts) in [
            (false, 250, [500, 300, 100]),
            (false, 900, [1000, 550, 100]),
            (false, 1001, [100; 3]),
            (true, 250, [100; 3]),
        ] {
            let config = config(fast_path);
            let mut detector = Detector::default();
            detector.learn_silence(silence, Time(0), &config);
            let at = |now| detector.timeout(Time(now), &config);
            assert_eq!([0, 5000, 10_000].map(at), timeouts, "{silence}");
        }
    }
}
