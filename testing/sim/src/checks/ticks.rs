//! A core gets its ticks however well things go. Only a tick tells it the wall clock, and ends what
//! it keeps for a limited time.

use electrode_vr::{Input, Time};

use super::{Rule, Verdict};
use crate::plan::MS;

pub(super) const RULE: Rule = Rule {
    name: "a replica that works gets a tick every second",
    source: "docs/internals/protocol.md rule 30",
};

/// Of the time between two inputs only so much counts: the process may have stood still.
const LONGEST_GAP: u64 = 50 * MS;

/// A second, and some gaps for the inputs that come before the tick in its turn.
const LONGEST: u64 = 1000 * MS + 4 * LONGEST_GAP;

/// For how long a core has taken other inputs since its last tick, in nanoseconds.
#[derive(Clone, Debug, Default)]
pub(super) struct SinceTick(u64);

impl SinceTick {
    /// The core takes an input, `gap` nanoseconds after the last one.
    pub(super) fn taking(&mut self, input: &Input, gap: u64, node: usize) -> Verdict {
        self.0 = match input {
            Input::Tick { .. } => 0,
            _ => self.0 + gap.min(LONGEST_GAP),
        };
        if self.0 > LONGEST {
            return Err(format!("replica {node} had none for {} ms", self.0 / MS));
        }
        Ok(())
    }
}

pub(super) const MOVES_DEADLINE: Rule = Rule {
    name: "a tick does what is due, so a replica doesn't spin",
    source: "docs/internals/protocol.md rule 20",
};

/// So many ticks in a row may leave a deadline in the past.
const MOST_IN_VAIN: u32 = 1000;

/// The latest ticks that left their core's deadline in the past.
#[derive(Clone, Debug, Default)]
pub(super) struct TicksInVain {
    last_tick: Time,
    count: u32,
}

impl TicksInVain {
    /// The core takes a tick at `now`, and has this deadline before it.
    pub(super) fn ticking(&mut self, now: Time, deadline: Time, node: usize) -> Verdict {
        let was_due = deadline <= std::mem::replace(&mut self.last_tick, now);
        self.count = if was_due { self.count + 1 } else { 0 };
        if self.count > MOST_IN_VAIN {
            let ms = (now.0 - deadline.0) / MS;
            return Err(format!("replica {node} has a deadline of {ms} ms ago"));
        }
        Ok(())
    }
}
