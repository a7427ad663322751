//! The time for which a lease may rely on a replica to join no newer view (protocol.md, "Read lease").

use crate::ids::{OpNumber, Time};
use crate::rules::{Rule, kept};

/// One replica's obligation to the leases of its view.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(in crate::replica) struct Binding {
    until: Time,
    /// The last op that the replica has acknowledged in this view.
    acknowledged: Option<OpNumber>,
}

impl Binding {
    /// Binds the replica at least until this time.
    pub(in crate::replica) fn extend(&mut self, until: Time) {
        self.until = self.until.max(until);
    }

    /// The replica acknowledges everything up to `op`, which binds it until that time if the op is new in this view.
    ///
    /// A lease begins when an op was first sent, so it ends before the time for which the first acknowledgement
    /// binds. If a repeated one did too, a recorded packet would bind a backup for ever.
    pub(in crate::replica) fn acknowledge(&mut self, op: OpNumber, until: Time) {
        if self.acknowledged < Some(op) || !kept(Rule::SignsCountOnce) {
            self.acknowledged = Some(op);
            self.extend(until);
        }
    }

    /// A view begins, in which every op is new.
    pub(in crate::replica) fn enter_view(&mut self) {
        self.acknowledged = None;
    }

    /// No lease relies on the replica any more.
    pub(in crate::replica) fn release(&mut self) {
        self.until = Time(0);
    }

    pub(in crate::replica) fn holds(&self, now: Time) -> bool {
        now < self.until && kept(Rule::LeaseWaitedFor)
    }

    pub(in crate::replica) fn until(&self) -> Time {
        self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_op_binds_once_in_each_view() {
        let mut binding = Binding::default();
        binding.acknowledge(OpNumber(0), Time(10));
        binding.acknowledge(OpNumber(0), Time(20));
        assert!(binding.holds(Time(9)) && !binding.holds(Time(10)));
        binding.acknowledge(OpNumber(1), Time(30));
        assert_eq!(binding.until(), Time(30));
        binding.enter_view();
        binding.acknowledge(OpNumber(1), Time(40));
        assert_eq!(binding.until(), Time(40));
    }

    #[test]
    fn only_a_release_shortens_it() {
        let mut binding = Binding::default();
        binding.extend(Time(100));
        binding.extend(Time(50));
        assert!(binding.holds(Time(99)));
        binding.release();
        assert!(!binding.holds(Time(0)));
    }
}
