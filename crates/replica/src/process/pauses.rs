//! Notices a pause that the boot clock hasn't counted, as that of a virtual machine (docs/concepts.md, "Reads").
//!
//! The only sign that reaches a process is a wall clock that jumps ahead, when a guest agent or the hypervisor corrects it.

use electrode_vr::{Time, UnixTime};

use crate::clock::MS;

/// A lease allows for a pause of 12 ms.
const JUMP_MS: i64 = 10;

/// The wall clock minus the boot clock at the last look, in milliseconds.
#[derive(Debug, Default)]
pub(super) struct Pauses(Option<i64>);

impl Pauses {
    /// Whether the wall clock has jumped ahead since the last look.
    pub(super) fn has_jumped(&mut self, now: Time, wall: UnixTime) -> bool {
        let offset = wall.0.wrapping_sub(now.0 / MS).cast_signed();
        self.0
            .replace(offset)
            .is_some_and(|before| offset - before >= JUMP_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_jump_ahead_counts_and_only_once() {
        let mut pauses = Pauses::default();
        let looks = [(0, 500), (900, 1401), (901, 3000), (902, 3001), (903, 7)];
        let jumps = looks.map(|(ms, wall)| pauses.has_jumped(Time(ms * MS), UnixTime(wall)));
        assert_eq!(jumps, [false, false, true, false, false]);
    }
}
