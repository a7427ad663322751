//! The leases that a primary has granted to backups (docs/internals/reads.md, "Leases for backups").

use alloc::vec::Vec;

use crate::ids::{Nonce, OpNumber, ReplicaId, Time};
use crate::rules::{Rule, kept};

/// A holder that has stalled writes gets no lease for so many times the longest grant.
const BACKOFF: u64 = 20;

/// How often that time doubles at most.
const MAX_DOUBLINGS: u32 = 5;

/// A holder may delay each commit by this part of the longest grant: 2.5 ms of 50.
const FREE_DELAY: u64 = 20;

/// Beyond that its delays may take this part of the time, and a burst of so many times the longest grant.
const DELAY_SHARE: u64 = 20;
const DELAY_BURST: u64 = 4;

/// One backup's lease.
#[derive(Clone, Copy, Debug, Default, Hash)]
struct Grant {
    to: ReplicaId,
    /// The process that asked.
    nonce: Nonce,
    /// Commits wait for it until then. `None`: that time was seen to pass.
    until: Option<Time>,
    /// The last op of its receipts.
    received: OpNumber,
    /// An op that a quorum has and the holder lacks, and since when.
    lacks: Option<(OpNumber, Time)>,
    /// Whether the Prepare with that op was sent to it again.
    is_resent: bool,
    /// When its share of the time will have paid for its delays so far.
    paid_at: Time,
    /// How often in a row it has stalled writes, and until when it is refused for that.
    stalls: u32,
    refused_until: Time,
    /// The last stall doesn't count if it has this op by this time. Then the primary itself was paused.
    excuse: Option<(OpNumber, Time)>,
}

/// The grants of one view.
#[derive(Clone, Debug, Default, Hash)]
pub(in crate::replica) struct Grants {
    each: Vec<Grant>,
    /// The longest grant, in nanoseconds.
    longest: u64,
    /// Before this time nothing is granted.
    paused_until: Time,
}

impl Grant {
    fn holds(&self, now: Time) -> bool {
        self.until.is_some_and(|until| now < until)
    }

    fn has_delayed_for(&self, time: u64, now: Time) -> bool {
        let is_late = self.lacks.is_some_and(|(_, since)| since.plus(time) <= now);
        is_late && kept(Rule::LateHolderRefused)
    }

    fn refuse(&mut self, now: Time, longest: u64) {
        let backoff = longest.saturating_mul(BACKOFF);
        if self.refused_until.plus(backoff.saturating_mul(10)) <= now {
            self.stalls = 0;
        }
        self.refused_until = now.plus(backoff << self.stalls.min(MAX_DOUBLINGS));
        self.stalls = self.stalls.saturating_add(1);
    }

    /// It has delayed a commit from this time until now.
    fn charge(&mut self, since: Time, now: Time, longest: u64) {
        let delay = (now.0 - since.0)
            .min(longest)
            .saturating_sub(longest / FREE_DELAY);
        self.paid_at = self.paid_at.max(now).plus(delay * DELAY_SHARE);
        if self.paid_at > now.plus(longest.saturating_mul(DELAY_BURST * DELAY_SHARE))
            && self.refused_until <= now
        {
            self.refuse(now, longest);
            (self.refused_until, self.excuse) = (
                self.refused_until.max(self.paid_at),
                Some((OpNumber(u64::MAX), now)),
            );
        }
    }

    fn expire(&mut self, now: Time, longest: u64) {
        if self.has_delayed_for(longest / 4, now) {
            self.refuse(now, longest);
            self.excuse = self.lacks.map(|(op, _)| (op, now.plus(longest / 8)));
        }
        (self.until, self.lacks) = (None, None);
    }
}

impl Grants {
    /// Grants of at most so many nanoseconds.
    pub(in crate::replica) fn new(longest: u64) -> Grants {
        Grants {
            longest,
            ..Grants::default()
        }
    }

    /// Grants a lease of at most `lease` nanoseconds. Returns its length, which is 0 if it is refused.
    pub(in crate::replica) fn grant(
        &mut self,
        to: ReplicaId,
        nonce: Nonce,
        now: Time,
        lease: u64,
    ) -> u64 {
        let at = self.each.iter().position(|grant| grant.to == to);
        let at = at.unwrap_or_else(|| {
            self.each.push(Grant {
                to,
                ..Grant::default()
            });
            self.each.len() - 1
        });
        let (grant, longest) = (&mut self.each[at], self.longest);
        if !grant.holds(now) {
            grant.expire(now, longest);
            if grant.nonce != nonce {
                (grant.nonce, grant.received) = (nonce, OpNumber(0));
            }
        }
        let is_refused = now < self.paused_until.max(grant.refused_until)
            || grant.nonce != nonce
            || grant.has_delayed_for(longest / 2, now);
        if is_refused {
            return 0;
        }
        let lease = lease.min(longest);
        grant.until = grant.until.max(Some(now.plus(lease)));
        lease
    }

    /// For how many more nanoseconds this backup is refused because it has stalled writes. It is returned once.
    pub(in crate::replica) fn take_refusal(&mut self, of: ReplicaId, now: Time) -> Option<u64> {
        let grant = self.each.iter_mut().find(|grant| grant.to == of)?;
        grant.excuse.take_if(|(_, by)| *by < now)?;
        grant.refused_until.0.checked_sub(now.0)
    }

    /// Grants nothing before this time.
    pub(in crate::replica) fn pause(&mut self, until: Time) {
        self.paused_until = until;
    }

    /// Takes a holder's receipt.
    pub(in crate::replica) fn on_receipt(&mut self, from: ReplicaId, nonce: Nonce, op: OpNumber) {
        let mut grants = self.each.iter_mut();
        if let Some(grant) = grants.find(|grant| (grant.to, grant.nonce) == (from, nonce)) {
            grant.received = grant.received.max(op);
        }
    }

    /// The last op up to `decided` that every holder has.
    pub(in crate::replica) fn limit(
        &mut self,
        now: Time,
        decided: OpNumber,
        acked: impl Fn(ReplicaId) -> OpNumber,
    ) -> OpNumber {
        let mut limit = decided;
        for grant in &mut self.each {
            let has = grant.received.max(acked(grant.to));
            if (grant.excuse)
                .take_if(|(op, by)| *op <= has && now <= *by)
                .is_some()
            {
                (grant.refused_until, grant.stalls) = (now, grant.stalls - 1);
            }
            if let Some((_, since)) = grant.lacks.take_if(|(op, _)| *op <= has) {
                grant.charge(since, now, self.longest);
            }
            grant.is_resent &= grant.lacks.is_some();
            if !grant.holds(now) {
                grant.expire(now, self.longest);
            } else if has < decided && kept(Rule::CommitWaitsForHolders) {
                grant.lacks.get_or_insert((decided, now));
                limit = limit.min(has);
            }
        }
        limit
    }

    /// Each holder that commits wait for, the last op of its receipts, and since when. It isn't listed after [`Grants::resent`].
    pub(in crate::replica) fn awaited(&self) -> impl Iterator<Item = (ReplicaId, OpNumber, Time)> {
        let open = self.each.iter().filter(|grant| !grant.is_resent);
        open.filter_map(|grant| Some((grant.to, grant.received, grant.lacks?.1)))
    }

    /// This holder was sent again what it lacks.
    pub(in crate::replica) fn resent(&mut self, to: ReplicaId) {
        self.each
            .iter_mut()
            .for_each(|grant| grant.is_resent |= grant.to == to);
    }

    /// The holders, as a bit for each index.
    pub(in crate::replica) fn holders(&self, now: Time) -> u16 {
        let held = self.each.iter().filter(|grant| grant.holds(now));
        held.fold(0, |bits, grant| bits | 1 << grant.to.0)
    }

    /// When [`Grants::limit`] has to be called again.
    pub(in crate::replica) fn deadline(&self) -> Option<Time> {
        self.each.iter().filter_map(|grant| grant.until).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: ReplicaId = ReplicaId(1);
    const LONGEST: u64 = 48;

    fn granted_at(now: u64) -> Grants {
        let mut grants = Grants::new(LONGEST);
        assert_eq!(grants.grant(ONE, Nonce(1), Time(now), 80), LONGEST);
        grants
    }

    /// What may be committed of 9 ops, if the holder has acknowledged so many.
    fn limit(grants: &mut Grants, now: u64, acked: u64) -> u64 {
        grants.limit(Time(now), OpNumber(9), |_| OpNumber(acked)).0
    }

    #[test]
    fn commits_wait_for_a_holder_until_its_lease_ends() {
        let mut grants = granted_at(0);
        assert_eq!(grants.holders(Time(47)), 0b10);
        assert_eq!(limit(&mut grants, 47, 4), 4);
        assert_eq!(grants.deadline(), Some(Time(48)));
        assert_eq!(limit(&mut grants, 48, 4), 9);
        assert_eq!((grants.holders(Time(48)), grants.deadline()), (0, None));
    }

    #[test]
    fn a_shorter_grant_doesnt_end_a_longer_one() {
        let mut grants = granted_at(0);
        assert_eq!(grants.grant(ONE, Nonce(1), Time(1), 5), 5);
        assert_eq!(limit(&mut grants, 40, 4), 4);
    }

    #[test]
    fn receipts_count_only_for_the_process_that_holds_the_lease() {
        let mut grants = granted_at(0);
        grants.on_receipt(ONE, Nonce(2), OpNumber(8));
        grants.on_receipt(ONE, Nonce(1), OpNumber(6));
        assert_eq!(limit(&mut grants, 40, 4), 6);
        assert_eq!(grants.grant(ONE, Nonce(2), Time(47), 80), 0);
        assert_eq!(grants.grant(ONE, Nonce(2), Time(48), 80), LONGEST);
        grants.on_receipt(ONE, Nonce(1), OpNumber(8));
        assert_eq!(limit(&mut grants, 49, 4), 4);
    }

    #[test]
    fn a_holder_that_stalls_writes_is_refused_for_longer_each_time() {
        let (mut grants, mut now) = (granted_at(0), 0);
        for doublings in [0, 1, 2, 3, 4, 5, 5] {
            limit(&mut grants, now, 4);
            assert_eq!(grants.grant(ONE, Nonce(1), Time(now + 24), 80), 0);
            assert_eq!(limit(&mut grants, now + LONGEST, 4), 9);
            now += LONGEST + ((BACKOFF * LONGEST) << doublings);
            assert_eq!(grants.grant(ONE, Nonce(1), Time(now - 1), 80), 0);
            assert_eq!(grants.grant(ONE, Nonce(1), Time(now), 80), LONGEST);
        }
    }

    #[test]
    fn an_acknowledgement_that_has_waited_at_the_primary_excuses_a_stall() {
        for (read_at, refusal) in [(106, None), (107, Some(950))] {
            let mut grants = granted_at(0);
            limit(&mut grants, 0, 4);
            assert_eq!(grants.grant(ONE, Nonce(1), Time(100), 80), 0);
            limit(&mut grants, read_at, 9);
            assert_eq!(grants.take_refusal(ONE, Time(110)), refusal);
            assert_eq!(grants.take_refusal(ONE, Time(110)), None);
            let lease = grants.grant(ONE, Nonce(1), Time(110), 80);
            assert_eq!(lease == 0, refusal.is_some());
        }
    }

    #[test]
    fn a_holder_that_delays_every_commit_loses_its_lease_unless_the_delays_are_short_or_rare() {
        for (delay, interval, keeps_lease) in [(2, 2, true), (10, 200, true), (10, 10, false)] {
            let mut grants = granted_at(0);
            let is_renewed = |round: u64| {
                let now = round * interval;
                let lease = grants.grant(ONE, Nonce(1), Time(now), 80);
                limit(&mut grants, now, 4);
                limit(&mut grants, now + delay, 9);
                lease > 0
            };
            assert_eq!(
                (0..100).all(is_renewed),
                keeps_lease,
                "{delay} of {interval}"
            );
        }
    }

    #[test]
    fn each_op_that_a_holder_lacks_is_resent_once() {
        let mut grants = granted_at(0);
        for now in [1, 5] {
            limit(&mut grants, now, 4);
            assert!(grants.awaited().eq([(ONE, OpNumber(0), Time(now))]));
            grants.resent(ONE);
            limit(&mut grants, now + 1, 4);
            assert_eq!(grants.awaited().count(), 0);
            limit(&mut grants, now + 2, 9);
        }
    }

    #[test]
    fn a_holder_that_keeps_up_is_renewed_unless_grants_are_paused() {
        let mut grants = granted_at(0);
        limit(&mut grants, 0, 4);
        limit(&mut grants, 20, 9);
        assert_eq!(grants.grant(ONE, Nonce(1), Time(30), 80), LONGEST);
        grants.pause(Time(100));
        assert_eq!(grants.grant(ONE, Nonce(1), Time(99), 80), 0);
        assert_eq!(grants.grant(ONE, Nonce(1), Time(100), 80), LONGEST);
    }
}
