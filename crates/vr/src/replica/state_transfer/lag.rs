//! Whether a backup reports that it is catching up.

use crate::ids::{OpNumber, Time};
use crate::rules::{Rule, kept};

/// What a backup knows of its own lag.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(in crate::replica) struct Lag {
    /// Whether it may lack committed ops, and no commit number has shown otherwise since.
    is_behind: bool,
    /// A committed op that its log lacks, and when it learned of that op.
    lacks: Option<(OpNumber, Time)>,
}

impl Lag {
    pub(in crate::replica) fn is_behind(&self) -> bool {
        self.is_behind
    }

    /// Its log is from a disk or a transfer, or its primary was silent for long.
    pub(in crate::replica) fn fall_behind(&mut self) {
        self.is_behind = true;
    }

    /// A commit number has shown that its log is current.
    pub(in crate::replica) fn catch_up(&mut self) {
        self.is_behind = false;
    }

    /// Its log ends with `op`, and `commit` is committed. It is behind once it has lacked one op for `timeout`
    /// nanoseconds. Under load it always lacks some op for a moment.
    pub(in crate::replica) fn observe(
        &mut self,
        op: OpNumber,
        commit: OpNumber,
        now: Time,
        timeout: u64,
    ) {
        self.lacks.take_if(|(lacking, _)| *lacking <= op);
        if commit > op && kept(Rule::LagIsReported) {
            let (_, since) = self.lacks.get_or_insert((commit, now));
            self.is_behind |= since.plus(timeout) <= now;
        }
    }

    /// A view begins, with a log of its own.
    pub(in crate::replica) fn enter_view(&mut self) {
        self.lacks = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_is_behind_only_if_it_lacks_the_same_op_for_the_whole_timeout() {
        let mut lag = Lag::default();
        let mut is_behind = |op, commit, now| {
            lag.observe(OpNumber(op), OpNumber(commit), Time(now), 100);
            lag.is_behind()
        };
        assert!(!is_behind(1, 5, 0));
        assert!(!is_behind(5, 9, 100));
        assert!(!is_behind(8, 20, 199));
        assert!(is_behind(8, 20, 200));
        assert!(
            is_behind(20, 20, 201),
            "until a commit number says otherwise"
        );
        lag.catch_up();
        assert!(!lag.is_behind());
    }
}
