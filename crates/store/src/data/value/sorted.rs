//! A set whose members have scores: found by name, by score and by rank.

use std::cmp::Ordering;
use std::ops::Range;

use super::form::{Flags, Form, FormRef, Iter, Rows, Source, is_tiny};
use super::{Bytes, LENGTH, by_name, hash_of, hash_pair};
use crate::data::element::{Element, Writer, take_number};
use crate::data::tree::{Purpose, Raw, Row, SortKey, Tags, Together, Tree, Written};

/// The members and the bytes at which a page becomes trees, which have each member twice.
const PAGE: (usize, usize) = (128, 10_000);

/// Most members of a [tiny](is_tiny) sorted set.
const TINY: usize = 32;

/// To remove one part in so many of a large set, or more, a pass over all members is quicker than a search for each.
const IN_ONE_PASS: usize = 16;

const SIGN: u64 = 1 << 63;

/// A sorted set. Its digest is a sum with a term for each member. A page has the members by rank.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sorted(pub(super) Form<Member, Tree<Ranked>>);

#[derive(Clone, Copy, Debug)]
pub(crate) struct SortedRef<'a>(pub(super) FormRef<'a, Member, Tree<Ranked>>);

impl PartialEq for SortedRef<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.0.digest() == other.0.digest() && self.ranks().iter().eq(other.ranks().iter())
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

    /// A number that has the order of the scores.
    #[inline]
    fn order(self) -> u64 {
        let bits = self.0.to_bits();
        if bits < SIGN { bits | SIGN } else { !bits }
    }

    #[inline]
    fn of_order(order: u64) -> Score {
        Score(f64::from_bits(if order < SIGN {
            !order
        } else {
            order - SIGN
        }))
    }

    /// Writes a whole number in the bytes that it needs, and any other in all eight.
    fn write(self, out: &mut Writer) {
        let whole = self.0 as i64;
        if whole as f64 == self.0 && whole.unsigned_abs() < 1 << 54 {
            out.number((whole << 1 ^ whole >> 63).cast_unsigned());
        } else {
            out.put(&[size_of::<f64>() as u8]);
            out.put(&self.0.to_le_bytes());
        }
    }

    #[inline(always)]
    fn read(row: &[u8]) -> Score {
        let (number, _) = take_number(row);
        Score(match usize::from(row[0]) == size_of::<f64>() {
            true => f64::from_bits(number),
            false => (number >> 1 ^ (number & 1).wrapping_neg()).cast_signed() as f64,
        })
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
    pub(crate) member: Element<'a>,
}

/// A member in the order of the hashes.
#[derive(Clone, Debug)]
pub(crate) struct Member;

impl Row for Member {
    type View<'a> = Rank<'a>;
    type Spill = Bytes;
    const TAGS: Tags = Tags::Ordered;
    /// Both trees share a longer member, which then takes less than two copies.
    const LONGEST: usize = 56;

    #[inline]
    fn read(raw: Raw<'_, Bytes>) -> Rank<'_> {
        Rank {
            score: Score::read(raw.bytes),
            member: Member::name(raw),
        }
    }

    fn write(rank: Rank<'_>, out: &mut Writer) -> Option<Bytes> {
        rank.score.write(out);
        out.cell(rank.member)
    }

    fn bytes(raw: Raw<'_, Bytes>) -> u64 {
        (LENGTH + size_of::<f64>() + Element::length(take_number(raw.bytes).1, raw.spill)) as u64
    }

    fn last_string(raw: Raw<'_, Bytes>) -> Option<&[u8]> {
        raw.spill.map(|string| &**string)
    }

    fn number(raw: Raw<'_, Bytes>) -> u64 {
        Member::name(raw).order_hash()
    }

    #[inline(always)]
    fn name(raw: Raw<'_, Bytes>) -> Element<'_> {
        Element::read(take_number(raw.bytes).1, raw.spill)
    }
}

/// The same row by score; members with equal scores by their bytes.
#[derive(Clone, Debug)]
pub(crate) struct Ranked;

impl Row for Ranked {
    type View<'a> = Rank<'a>;
    type Spill = Bytes;
    const LONGEST: usize = Member::LONGEST;
    const OWNS_SPILLS: bool = false;

    #[inline]
    fn read(raw: Raw<'_, Bytes>) -> Rank<'_> {
        Member::read(raw)
    }

    fn write(rank: Rank<'_>, out: &mut Writer) -> Option<Bytes> {
        Member::write(rank, out)
    }

    /// A snapshot has the members only once.
    fn bytes(_: Raw<'_, Bytes>) -> u64 {
        0
    }

    #[inline]
    fn number(raw: Raw<'_, Bytes>) -> u64 {
        Score::read(raw.bytes).order()
    }

    #[inline]
    fn name(raw: Raw<'_, Bytes>) -> Element<'_> {
        Member::name(raw)
    }
}

/// What a member with this hash adds to the digest.
fn term(hash: u64, score: Score) -> u64 {
    hash_pair(hash, &score.0.to_le_bytes())
}

impl<'a> SortedRef<'a> {
    /// The members by their hashes.
    pub(crate) fn members(self) -> Rows<'a, Member> {
        match self.0 {
            FormRef::Small(small) => Rows::Reordered(small),
            FormRef::Large(large) => Rows::Tree(&large.rows),
        }
    }

    /// The members by their scores.
    pub(crate) fn ranks(self) -> Rows<'a, Ranked> {
        match self.0 {
            FormRef::Small(small) => Rows::Small(small),
            FormRef::Large(large) => Rows::Tree(&large.extra),
        }
    }

    /// The lengths of the members with these ranks. A number isn't turned into digits for that.
    pub(crate) fn lengths(self, ranks: &Range<usize>) -> impl Iterator<Item = usize> + use<'a> {
        let Iter::Stored(mut rows) = self.ranks().iter_from(ranks.start) else {
            unreachable!("ranks are stored in order");
        };
        let length = |raw: Raw<'_, Bytes>| Element::length(take_number(raw.bytes).1, raw.spill);
        std::iter::from_fn(move || rows.next_raw().map(length)).take(ranks.len())
    }

    pub(crate) fn score(self, member: &[u8]) -> Option<Score> {
        self.score_of(by_name(member))
    }

    /// The same for a member that is hashed [`by_name`] already.
    pub(crate) fn score_of(self, member: SortKey<'_>) -> Option<Score> {
        self.0.lookup(member).map(|rank| rank.score)
    }

    /// As [`ValueRef::prefetch_elements`](super::ValueRef::prefetch_elements). A write takes a member from its rank.
    pub(super) fn prefetch_members<'n>(
        self,
        names: impl Iterator<Item = &'n [u8]>,
        purpose: Purpose,
    ) {
        if let Rows::Tree(tree) = self.ranks()
            && let Some(members) = super::prefetch_names(self.members(), names, purpose)
            && purpose != Purpose::Read
        {
            let ranks: Together<_> = members.into_iter().flatten().map(Member::read).collect();
            let keys: Together<_> = ranks
                .iter()
                .map(|rank| by_rank(rank.score, &rank.member))
                .collect();
            tree.prefetch_leaves(&keys);
        }
    }

    /// How many members come before this one.
    pub(crate) fn rank(self, member: &[u8]) -> Option<usize> {
        Some(match self.ranks() {
            Rows::Tree(ranks) => ranks.count_below(by_rank(self.score(member)?, member)),
            _ => self.0.locate(by_name(member))?.row(),
        })
    }

    /// The ranks of the members for whose scores `before` is false and `within` true. Both have to be true
    /// up to some score.
    pub(crate) fn span(
        self,
        before: impl Fn(Score) -> bool,
        within: impl Fn(Score) -> bool,
    ) -> Range<usize> {
        let count = |holds: &dyn Fn(Score) -> bool| {
            self.ranks()
                .count_while(|order| holds(Score::of_order(order)))
        };
        let start = count(&before);
        start..count(&within).max(start)
    }

    /// The number of members from the first on for which something holds, as levels 0 and 1 search it. If the scores differ,
    /// the members aren't in order, so the comparisons are a part of the result.
    pub(crate) fn count_at_level_1(self, holds: &dyn Fn(&[u8]) -> bool) -> usize {
        const RUN: usize = 6;
        let ranks = self.ranks();
        if ranks.len() > TINY {
            return ranks.partition_point(|rank| holds(&rank.member));
        }
        let holding: Vec<_> = ranks.iter().map(|rank| holds(&rank.member)).collect();
        if ranks.is_tiny() {
            return holding.partition_point(|holds| *holds);
        }
        let start = RUN
            * holding
                .as_chunks::<RUN>()
                .0
                .iter()
                .filter(|run| run[RUN - 1])
                .count();
        start
            + holding[start..]
                .iter()
                .take(RUN - 1)
                .filter(|holds| **holds)
                .count()
    }
}

impl Sorted {
    /// What a member adds to the digest.
    pub(crate) fn term(member: &[u8], score: Score) -> u64 {
        term(hash_of(member), score)
    }

    /// The set of so many different members that come in the order of their ranks.
    pub(crate) fn of<'a>(ranks: impl Iterator<Item = Rank<'a>>, count: usize) -> Sorted {
        let mut sorted = Sorted::default();
        if count <= PAGE.0 {
            ranks.for_each(|rank| _ = sorted.set(&rank.member, rank.score));
            return sorted;
        }
        let (mut written, mut rows) = (Written::new::<Member>(), Vec::with_capacity(count));
        let mut digest = 0_u64;
        for rank in ranks {
            let hash = rank.member.order_hash();
            digest = digest.wrapping_add(term(hash, rank.score));
            // A copy of a long member has no other reference, so defragmentation can move it.
            let member = match &rank.member {
                Element::Digits { .. } => rank.member,
                text => Element::compact(text),
            };
            rows.push((hash, written.push::<Member>(Rank { member, ..rank })));
        }
        let large = sorted.0.large();
        large.extra = Tree::of_raw(rows.iter().map(|(_, row)| (0, written.raw(*row))));
        rows.sort_unstable_by_key(|(hash, _)| *hash);
        for tied in rows.chunk_by_mut(|one, other| one.0 == other.0) {
            tied.sort_unstable_by_key(|(_, row)| Member::name(written.raw(*row)));
        }
        large.rows = Tree::of_raw(rows.iter().map(|(hash, row)| (*hash, written.raw(*row))));
        sorted.0.set_digest(digest);
        sorted.0.set_flags(Flags::OUTGROWN, true);
        sorted
    }

    /// Sets a member's score; returns its old one, if it was there.
    pub(crate) fn set(&mut self, member: &[u8], score: Score) -> Option<Score> {
        self.set_from(Source::Command, member, score)
    }

    pub(crate) fn set_from(
        &mut self,
        source: Source,
        member: &[u8],
        score: Score,
    ) -> Option<Score> {
        let key = by_name(member);
        if self.0.is_full(PAGE, member.len(), source) && self.0.view().locate(key).is_none() {
            self.0.sort();
            let large = self.0.large();
            large
                .rows
                .iter()
                .for_each(|rank| insert_rank(&mut large.extra, rank));
        }
        let new = Rank {
            score,
            member: Element::compact(member),
        };
        let old = match self.0 {
            Form::Small(_) => self.set_in_page(key, new),
            Form::Large(_) => self.set_in_trees(key, new),
        };
        if old != Some(score) {
            let old = old.map_or(0, |old| term(key.number, old));
            self.0.replace_term(old, term(key.number, score));
        }
        let (count, bytes) = (self.len(), self.view().members().bytes() as usize);
        if old.is_none()
            && (count > TINY || !is_tiny(2 * count, bytes - count * LENGTH, member.len()))
        {
            self.0.set_flags(Flags::OUTGROWN, true);
        }
        old
    }

    fn set_in_page(&mut self, key: SortKey<'_>, new: Rank<'_>) -> Option<Score> {
        let place = self.0.view().locate(key);
        let old = place.map(|place| self.0.view().item(&place).score);
        if old != Some(new.score) {
            place.inspect(|place| self.0.remove(place));
            let at = self
                .view()
                .ranks()
                .count_below(by_rank(new.score, key.bytes));
            self.0.insert(&self.0.view().place(at, key.number), new);
        }
        old
    }

    fn set_in_trees(&mut self, key: SortKey<'_>, new: Rank<'_>) -> Option<Score> {
        let large = self.0.large();
        let (members, ranks) = (&mut large.rows, &mut large.extra);
        let place = members.find(key);
        let known = place.ok().map(|place| members.item(&place));
        let old = known.map(|known| known.score);
        if old != Some(new.score) {
            let spilled = known.unwrap_or(new).member.spilled(Member::LONGEST);
            let new = Rank {
                member: new.member.sharing(&spilled),
                ..new
            };
            match &place {
                Ok(place) => members.replace(place, new),
                Err(place) => members.insert(place, new),
            }
            old.inspect(|old| remove_rank(ranks, *old, key.bytes));
            insert_rank(ranks, new);
        }
        old
    }

    /// Removes a member; returns its score, if it was there.
    pub(crate) fn remove(&mut self, member: &[u8]) -> Option<Score> {
        let key = by_name(member);
        let place = self.0.view().locate(key)?;
        let score = self.0.view().item(&place).score;
        self.0.remove(&place);
        if let Form::Large(_) = self.0 {
            remove_rank(&mut self.0.large().extra, score, member);
        }
        self.follow_removal(term(key.number, score));
        Some(score)
    }

    /// Removes the members with these ranks.
    pub(crate) fn remove_ranks(&mut self, ranks: Range<usize>) {
        let mut terms = 0_u64;
        if let Form::Small(_) = self.0 {
            for Rank { score, member } in
                self.view().ranks().iter_from(ranks.start).take(ranks.len())
            {
                terms = terms.wrapping_add(term(hash_of(&member), score));
            }
            self.0.drain(ranks);
        } else if ranks.len() > self.len() / IN_ONE_PASS {
            let large = self.0.large();
            let [first, last] = [ranks.start, ranks.end - 1]
                .map(|rank| large.extra.get(rank).expect("the set has these ranks"));
            let removed = by_rank(first.score, &first.member)..=by_rank(last.score, &last.member);
            large.rows.retain(|raw| {
                let Rank { score, member } = Member::read(raw);
                let is_removed = removed.contains(&by_rank(score, &member));
                if is_removed {
                    terms = terms.wrapping_add(term(hash_of(&member), score));
                }
                !is_removed
            });
            large.extra.drain(ranks);
        } else {
            let large = self.0.large();
            for Rank { score, member } in large.extra.iter_from(ranks.start).take(ranks.len()) {
                let key = by_name(&member);
                large
                    .rows
                    .remove(&large.rows.find(key).expect("every rank has a member"));
                terms = terms.wrapping_add(term(key.number, score));
            }
            large.extra.drain(ranks);
        }
        self.follow_removal(terms);
    }

    fn follow_removal(&mut self, terms: u64) {
        self.0.replace_term(terms, 0);
        if self.0.has_shrunk() {
            self.0 = self.0.as_page(self.view().ranks().iter());
        }
    }
}

fn insert_rank(ranks: &mut Tree<Ranked>, rank: Rank<'_>) {
    let place = ranks.find(by_rank(rank.score, &rank.member));
    ranks.insert(&place.expect_err("a member has one rank"), rank);
}

fn remove_rank(ranks: &mut Tree<Ranked>, score: Score, member: &[u8]) {
    let place = ranks.find(by_rank(score, member));
    ranks.remove(&place.expect("every member has a rank"));
}

#[inline]
fn by_rank(score: Score, member: &[u8]) -> SortKey<'_> {
    SortKey::new(score.order(), member)
}
