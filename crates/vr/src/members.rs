//! The members of a group: everything that the protocol derives from who they are.

use core::hash::Hash;

use alloc::vec::Vec;

use crate::epoch::{Epoch, Standing};
use crate::ids::{MAX_REPLICAS, ReplicaId, View};

/// The members of a group, as one of them sees it. Each set of replicas is a word, with bit `i` for
/// replica `i`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Members {
    voters: u16,
    learners: u16,
    former: u16,
    own: ReplicaId,
}

impl Members {
    /// A group of the replicas 0 to `count - 1`, seen by replica `own`. All of them vote. A client
    /// sees them as the replica [`MAX_REPLICAS`] would, which no group has.
    ///
    /// # Panics
    /// The number is 0 or above [`MAX_REPLICAS`], or the replica isn't one of them.
    #[must_use]
    pub fn new(count: usize, own: ReplicaId) -> Members {
        assert!((1..=MAX_REPLICAS).contains(&count), "1 to 15 replicas");
        let fits = own.index() < count || own.index() == MAX_REPLICAS;
        assert!(fits, "the replica is in the group");
        Members {
            voters: (1 << count) - 1,
            learners: 0,
            former: 0,
            own,
        }
    }

    /// The members of this epoch, seen by replica `own`.
    #[must_use]
    pub fn of(epoch: &Epoch, own: ReplicaId) -> Members {
        let all = |standing| {
            let members = epoch.members.iter();
            let members = members.filter(|member| member.standing == standing);
            members.fold(0, |set, member| set | bit(member.replica))
        };
        Members {
            voters: all(Standing::Voter),
            learners: all(Standing::Learner),
            former: all(Standing::Former),
            own,
        }
    }

    /// How many vote.
    #[must_use]
    #[inline]
    pub fn count(self) -> usize {
        self.voters.count_ones() as usize
    }

    /// How many of them make a quorum: any two quorums have a member in common.
    #[must_use]
    pub fn quorum(self) -> usize {
        self.count() / 2 + 1
    }

    /// How many others make a quorum together with this replica.
    #[must_use]
    pub fn support(self) -> usize {
        self.quorum() - usize::from(self.votes())
    }

    /// f: the group survives so many that fail.
    #[must_use]
    pub fn faults(self) -> usize {
        self.count() - self.quorum()
    }

    /// This replica.
    #[must_use]
    pub fn own(self) -> ReplicaId {
        self.own
    }

    /// Whether this replica votes.
    #[must_use]
    pub fn votes(self) -> bool {
        self.is_voter(self.own)
    }

    /// Whether this replica is alone in its group.
    #[must_use]
    #[inline]
    pub fn is_alone(self) -> bool {
        self.others().next().is_none()
    }

    /// Every other replica that follows: voters and learners.
    pub fn others(self) -> impl Iterator<Item = ReplicaId> {
        self.except_own(self.voters | self.learners)
    }

    /// Every other replica that votes.
    pub fn voters(self) -> impl Iterator<Item = ReplicaId> {
        self.except_own(self.voters)
    }

    /// The replicas that the latest change removed.
    pub fn former(self) -> impl Iterator<Item = ReplicaId> {
        self.except_own(self.former)
    }

    fn except_own(self, set: u16) -> impl Iterator<Item = ReplicaId> {
        let set = set & !bit(self.own);
        let all = (0..16 - set.leading_zeros() as u8).map(ReplicaId);
        all.filter(move |replica| set & bit(*replica) != 0)
    }

    /// Whether it votes.
    #[must_use]
    pub fn is_voter(self, replica: ReplicaId) -> bool {
        self.voters & bit(replica) != 0
    }

    /// Whether it follows, and isn't this replica.
    #[must_use]
    pub fn is_other(self, replica: ReplicaId) -> bool {
        (self.voters | self.learners) & !bit(self.own) & bit(replica) != 0
    }

    /// Whether it was removed by the latest change.
    #[must_use]
    pub fn is_former(self, replica: ReplicaId) -> bool {
        self.former & bit(replica) != 0
    }

    /// The primary of a view.
    #[must_use]
    #[inline]
    pub fn primary(self, view: View) -> ReplicaId {
        let place = view.0 % self.count() as u64;
        let before = (0..place).fold(self.voters, |set, _| set & (set - 1));
        ReplicaId(u8::try_from(before.trailing_zeros()).expect("a word has 16 bits"))
    }

    /// Whether this replica is the primary of a view.
    #[must_use]
    #[inline]
    pub fn leads(self, view: View) -> bool {
        self.primary(view) == self.own
    }

    /// The first view from `view` on that this replica leads: how many views later that is. A replica
    /// that doesn't vote comes after all others.
    #[must_use]
    pub fn turn(self, view: View) -> usize {
        let leads = |after: &usize| self.leads(View(view.0 + *after as u64));
        (0..self.count()).find(leads).unwrap_or(self.count())
    }

    /// The set of those that vote: bit `i` is replica `i`.
    #[must_use]
    pub fn voting(self) -> u16 {
        self.voters
    }

    /// One more than the highest index of a member. Not every index below it has a replica.
    #[must_use]
    pub fn places(self) -> usize {
        let all = self.voters | self.learners | self.former | bit(self.own);
        all.bit_width() as usize
    }

    /// One `value` for each place.
    pub(crate) fn each<T: Clone>(self, value: T) -> Vec<T> {
        alloc::vec![value; self.places()]
    }
}

/// The set of one; of none, if no group can have this replica.
fn bit(replica: ReplicaId) -> u16 {
    1_u16.checked_shl(replica.0.into()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_office_goes_round() {
        let members = Members::new(5, ReplicaId(3));
        assert_eq!((members.faults(), members.is_alone()), (2, false));
        assert_eq!(members.primary(View(12)), ReplicaId(2));
        assert!(members.leads(View(13)) && !members.leads(View(12)));
        let turns: Vec<usize> = (10..15).map(|view| members.turn(View(view))).collect();
        assert_eq!(turns, [3, 2, 1, 0, 4]);
    }

    #[test]
    fn a_replica_is_none_of_the_others() {
        let members = Members::new(3, ReplicaId(1));
        let others: Vec<ReplicaId> = members.others().collect();
        assert_eq!(others, [ReplicaId(0), ReplicaId(2)]);
        let asked = (0..=255).filter(|index| members.is_other(ReplicaId(*index)));
        assert_eq!(asked.collect::<Vec<u8>>(), [0, 2]);
    }

    #[test]
    fn two_quorums_of_any_size_have_a_member_in_common() {
        for count in 1..=MAX_REPLICAS {
            let members = Members::new(count, ReplicaId(0));
            assert!(2 * members.quorum() > count);
            assert_eq!(members.support() + 1, members.quorum());
            assert_eq!(members.faults(), (count - 1) / 2);
        }
    }

    #[test]
    fn the_first_view_of_each_epoch_is_led_by_the_first_member() {
        for count in 1..=MAX_REPLICAS {
            for epoch in [0, 1, 2, 40_000] {
                let first = View::first_of(epoch);
                assert_eq!((first.epoch(), first.number()), (epoch, 0));
                let members = Members::new(count, ReplicaId(0));
                assert_eq!(members.primary(first), ReplicaId(0));
                assert_eq!(first.primary(count), ReplicaId(0));
            }
        }
    }

    #[test]
    fn learners_follow_and_have_no_office() {
        let mut epoch = Epoch::first(0..4);
        epoch.members[1].standing = Standing::Former;
        epoch.members[2].standing = Standing::Learner;
        let members = Members::of(&epoch, ReplicaId(2));
        assert_eq!((members.count(), members.quorum()), (2, 2));
        assert_eq!((members.votes(), members.support()), (false, 2));
        let leads = (0..4).map(|view| members.primary(View(view)).0);
        assert_eq!(leads.collect::<Vec<u8>>(), [0, 3, 0, 3]);
        assert_eq!(members.turn(View(1)), 2);
        let sees = |own| {
            let members = Members::of(&epoch, ReplicaId(own));
            let all = members.others().map(|replica| replica.0);
            all.collect::<Vec<u8>>()
        };
        assert_eq!((sees(0), sees(2)), ([2, 3].into(), [0, 3].into()));
        assert!(members.is_former(ReplicaId(1)) && !members.is_other(ReplicaId(1)));
    }
}
