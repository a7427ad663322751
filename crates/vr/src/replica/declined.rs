//! The optional parts of the protocol that a replica's process has declined.

/// Those parts. They stay declined in every view, until the process ends.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Declined {
    lease: bool,
    receipts: bool,
    is_stopping: bool,
}

impl Declined {
    pub(super) fn decline_lease(&mut self) {
        self.lease = true;
    }

    pub(super) fn decline_receipts(&mut self) {
        self.receipts = true;
    }

    /// The process is about to end.
    pub(super) fn stop(&mut self) {
        self.is_stopping = true;
    }

    pub(super) fn is_stopping(self) -> bool {
        self.is_stopping
    }

    /// Whether a backup asks for a read lease. Writes would wait for a holder that has stopped.
    pub(super) fn takes_lease(self) -> bool {
        !self.lease && !self.is_stopping
    }

    /// Whether a primary may ask for receipts.
    pub(super) fn asks_for_receipts(self) -> bool {
        !self.receipts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_declines_the_lease_and_each_other_call_only_its_own_part() {
        let after = |call: fn(&mut Declined)| {
            let mut declined = Declined::default();
            call(&mut declined);
            (declined.takes_lease(), declined.asks_for_receipts())
        };
        assert_eq!(after(|_| ()), (true, true));
        assert_eq!(after(Declined::stop), (false, true));
        assert_eq!(after(Declined::decline_lease), (false, true));
        assert_eq!(after(Declined::decline_receipts), (true, false));
    }
}
