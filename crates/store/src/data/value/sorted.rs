//! A set whose members have scores: found by name, by score and by rank.

use std::cmp::Ordering;
use std::ops::Range;

use super::packed::{Cells, Form, MOST_REORDERED, Packed, Row, Rows};
use super::{LENGTH, Name, ShortBytes, hash_of, hash_pair};
use crate::data::tree::{Item, Key, SortKey, Together, Tree};

/// A sorted set. Its digest is a sum with a term for each member. The packed form has the members
/// by rank.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sorted(pub(super) Form<Trees>);

#[derive(Clone, Debug)]
pub(super) struct Trees {
    /// By the members' hashes.
    members: Tree<Member>,
    /// By score; members with equal scores by their bytes.
    ranks: Tree<Ranked>,
}

impl PartialEq for Sorted {
    fn eq(&self, other: &Sorted) -> bool {
        self.digest() == other.digest() && self.ranks().iter().eq(other.ranks().iter())
    }
}

/// A number that isn't NaN; -0 is 0.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Score(f64);

impl Score {
    pub(crate) fn new(number: f64) -> Option<Score> {
        (!number.is_nan()).then_some(Score(number + 0.0))
    }

    pub(crate) fn number(self) -> f64 {
        self.0
    }
}

impl Eq for Score {}

impl PartialOrd for Score {
    fn partial_cmp(&self, other: &Score) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Score {
    fn cmp(&self, other: &Score) -> Ordering {
        self.0.total_cmp(&other.0)
    }
}

/// A member with its score.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank<'a> {
    pub(crate) score: Score,
    pub(crate) member: &'a [u8],
}

/// A member in the order of the hashes.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    name: Name,
    score: Score,
}

impl Item for Member {
    type Key = Name;

    fn key(&self) -> &Name {
        &self.name
    }

    fn bytes(&self) -> u64 {
        (LENGTH + size_of::<f64>() + self.name.bytes.len()) as u64
    }
}

impl Row for Member {
    type View<'a> = Rank<'a>;
    const CELLS: usize = 2;
    const UNPACKED: usize = LENGTH - 2;

    fn view(&self) -> Rank<'_> {
        let (score, member) = (self.score, &*self.name.bytes);
        Rank { score, member }
    }

    fn own(Rank { score, member }: Rank<'_>) -> Member {
        let name = Name::new(member);
        Member { name, score }
    }

    fn unpack<'a>(cells: &mut Cells<'a>) -> Option<Rank<'a>> {
        let score = Score(f64::from_le_bytes(*cells.next()?.first_chunk()?));
        cells.next().map(|member| Rank { score, member })
    }
}

/// A member in the order of the ranks.
#[derive(Clone, Debug)]
pub(crate) struct Ranked {
    score: Score,
    member: ShortBytes,
}

impl Key for Ranked {
    #[inline]
    fn sort_key(&self) -> SortKey<'_> {
        by_rank(self.score, &self.member)
    }
}

impl Item for Ranked {
    type Key = Ranked;

    fn key(&self) -> &Ranked {
        self
    }

    /// A snapshot has the members only once.
    fn bytes(&self) -> u64 {
        0
    }
}

impl Row for Ranked {
    type View<'a> = Rank<'a>;
    const CELLS: usize = 2;

    fn view(&self) -> Rank<'_> {
        let (score, member) = (self.score, &*self.member);
        Rank { score, member }
    }

    fn own(Rank { score, member }: Rank<'_>) -> Ranked {
        let member = member.into();
        Ranked { score, member }
    }

    fn unpack<'a>(cells: &mut Cells<'a>) -> Option<Rank<'a>> {
        Member::unpack(cells)
    }
}

/// What a member with this hash adds to the digest.
fn term(hash: u64, score: Score) -> u64 {
    hash_pair(hash, &score.0.to_le_bytes())
}

/// A member's rank and score.
fn find_packed(packed: &Packed, member: &[u8]) -> Option<(usize, Score)> {
    let mut ranks = Rows::<Ranked>::Packed(packed).iter().enumerate();
    ranks.find_map(|(at, rank)| (rank.member == member).then_some((at, rank.score)))
}

/// The members in the order of their hashes.
fn reordered(packed: &Packed) -> Rows<'_, Member> {
    let ranks = Rows::<Ranked>::Packed(packed).iter().zip(0..);
    let keys = ranks.map(|(rank, at)| (hash_of(rank.member), rank.member, at));
    let mut keys: Vec<(u64, &[u8], u8)> = keys.collect();
    keys.sort_unstable();
    let order = std::array::from_fn(|at| keys.get(at).map_or(0, |key| key.2));
    Rows::Reordered(packed, order)
}

impl Sorted {
    /// The members by their hashes.
    pub(crate) fn members(&self) -> Rows<'_, Member> {
        match &self.0 {
            Form::Packed(packed) => reordered(packed),
            Form::Trees(trees) => Rows::Tree(&trees.0.members),
        }
    }

    /// The members by their scores.
    pub(crate) fn ranks(&self) -> Rows<'_, Ranked> {
        match &self.0 {
            Form::Packed(packed) => Rows::Packed(packed),
            Form::Trees(trees) => Rows::Tree(&trees.0.ranks),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.ranks().len()
    }

    /// How many bytes the members have in a snapshot.
    pub(super) fn bytes(&self) -> u64 {
        match &self.0 {
            Form::Packed(packed) => Rows::<Member>::Packed(packed).bytes(),
            Form::Trees(trees) => trees.0.members.bytes(),
        }
    }

    pub(crate) fn digest(&self) -> u64 {
        self.0.digest()
    }

    pub(crate) fn score(&self, member: &[u8]) -> Option<Score> {
        match &self.0 {
            Form::Packed(packed) => find_packed(packed, member).map(|(_, score)| score),
            Form::Trees(trees) => {
                let found = trees
                    .0
                    .members
                    .lookup(SortKey::new(hash_of(member), member));
                found.map(|member| member.score)
            }
        }
    }

    /// As [`Value::prefetch_elements`](super::Value::prefetch_elements). A write takes a member from its rank.
    pub(super) fn prefetch_members<'a>(&self, names: impl Iterator<Item = &'a [u8]>, writes: bool) {
        if let Form::Trees(trees) = &self.0
            && let Some(members) = super::prefetch_names(self.members(), names, writes)
            && writes
        {
            let ranks = members
                .iter()
                .flatten()
                .map(|it| by_rank(it.score, &it.name.bytes));
            trees
                .0
                .ranks
                .prefetch_removals(&ranks.collect::<Together<_>>());
        }
    }

    /// How many members come before this one.
    pub(crate) fn rank(&self, member: &[u8]) -> Option<usize> {
        match &self.0 {
            Form::Packed(packed) => find_packed(packed, member).map(|(at, _)| at),
            Form::Trees(trees) => {
                let ranks = &trees.0.ranks;
                let place = ranks.find(by_rank(self.score(member)?, member));
                Some(ranks.position(&place.expect("every member has a rank")))
            }
        }
    }

    /// The ranks of the members for which `before` is false and `within` true. Both have to be true
    /// for a number of members from the first on.
    pub(crate) fn span(
        &self,
        before: impl Fn(&Rank<'_>) -> bool,
        within: impl Fn(&Rank<'_>) -> bool,
    ) -> Range<usize> {
        let count = |holds: &dyn Fn(&Rank<'_>) -> bool| match self.ranks() {
            Rows::Tree(ranks) => {
                let (Ok(place) | Err(place)) = ranks.find_by(|rank| match holds(&rank.view()) {
                    true => Ordering::Less,
                    false => Ordering::Greater,
                });
                ranks.position(&place)
            }
            // The search of a tree with one leaf, so that all forms agree on any condition.
            rows => {
                let (mut ranks, mut holding) = (rows.iter(), [false; MOST_REORDERED]);
                holding.fill_with(|| ranks.next().is_some_and(|rank| holds(&rank)));
                holding[..rows.len()].partition_point(|holds| *holds)
            }
        };
        let start = count(&before);
        start..count(&within).max(start)
    }

    /// Sets a member's score; returns its old one, if it was there.
    pub(crate) fn set(&mut self, member: &[u8], score: Score) -> Option<Score> {
        let hash = hash_of(member);
        let old = self.store(hash, Rank { score, member });
        if old != Some(score) {
            let old = old.map_or(0, |old| term(hash, old));
            self.0.replace_term(old, term(hash, score));
        }
        old
    }

    fn store(&mut self, hash: u64, new: Rank<'_>) -> Option<Score> {
        let Rank { score, member } = new;
        if let Form::Packed(packed) = &mut self.0 {
            let old = find_packed(packed, member);
            if let Some((at, _)) = old {
                packed.remove(2 * at..2 * at + 2);
            }
            // What was removed has room again.
            let at = 2 * packed.partition_point::<Ranked>(|known| known < new);
            let has_room = Rows::<Ranked>::Packed(packed).len() < MOST_REORDERED;
            if has_room && packed.splice(at..at, &[&score.0.to_le_bytes(), member]) {
                return old.map(|(_, score)| score);
            }
        }
        let Trees { members, ranks } = self.trees();
        let (old, bytes) = match members.find(SortKey::new(hash, member)) {
            Ok(place) => {
                let (old, bytes) = members.update(&place, |member| {
                    let old = std::mem::replace(&mut member.score, score);
                    (old, member.name.bytes.clone())
                });
                if old == score {
                    return Some(old);
                }
                remove_rank(ranks, old, member);
                (Some(old), bytes)
            }
            Err(place) => {
                let bytes = ShortBytes::from(member);
                let name = Name {
                    hash,
                    bytes: bytes.clone(),
                };
                members.insert(&place, Member { name, score });
                (None, bytes)
            }
        };
        let place = ranks.find(by_rank(score, member));
        let place = place.expect_err("a member has one rank");
        let member = bytes;
        ranks.insert(&place, Ranked { score, member });
        old
    }

    /// Removes a member; returns its score, if it was there.
    pub(crate) fn remove(&mut self, member: &[u8]) -> Option<Score> {
        let hash = hash_of(member);
        let score = if let Form::Packed(packed) = &mut self.0 {
            let (at, score) = find_packed(packed, member)?;
            packed.remove(2 * at..2 * at + 2);
            score
        } else {
            let Trees { members, ranks } = self.trees();
            let place = members.find(SortKey::new(hash, member)).ok()?;
            let score = members.remove(&place).score;
            remove_rank(ranks, score, member);
            score
        };
        self.0.replace_term(term(hash, score), 0);
        Some(score)
    }

    /// Removes the members with these ranks.
    pub(crate) fn remove_ranks(&mut self, ranks: Range<usize>) {
        if let Form::Packed(_) = self.0 {
            for _ in ranks.clone() {
                let member = self
                    .ranks()
                    .get(ranks.start)
                    .map(|rank| ShortBytes::from(rank.member));
                self.remove(&member.expect("it is a member's rank"));
            }
            return;
        }
        let (trees, mut terms) = (self.trees(), 0_u64);
        trees.ranks.drain(ranks, |Ranked { score, member }| {
            let hash = hash_of(&member);
            let place = trees.members.find(SortKey::new(hash, &member));
            trees
                .members
                .remove(&place.expect("every rank has a member"));
            terms = terms.wrapping_add(term(hash, score));
        });
        self.0.replace_term(terms, 0);
    }

    fn trees(&mut self) -> &mut Trees {
        self.0.trees(|packed| Trees {
            members: reordered(packed).iter().map(Member::own).collect(),
            ranks: Rows::<Ranked>::Packed(packed)
                .iter()
                .map(Ranked::own)
                .collect(),
        })
    }
}

fn remove_rank(ranks: &mut Tree<Ranked>, score: Score, member: &[u8]) {
    let place = ranks.find(by_rank(score, member));
    ranks.remove(&place.expect("every member has a rank"));
}

/// The number has the order of the scores.
fn by_rank(score: Score, member: &[u8]) -> SortKey<'_> {
    const SIGN: u64 = 1 << 63;
    let bits = score.0.to_bits();
    SortKey::new(if bits < SIGN { bits | SIGN } else { !bits }, member)
}
