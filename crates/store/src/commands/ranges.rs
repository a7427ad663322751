//! Ranges of sorted sets: by rank, by score, and by the members' bytes.

use std::ops::Range;

use super::algebra::replace;
use super::numbers::span;
use super::{Call, Done, Failure, family};
use crate::answer::Answer;
use crate::command::has_option;
use crate::data::footprint::Collection;
use crate::data::keyspace::Keyspace;
use crate::data::value::{Rank, Score, Sorted, SortedRef};
use crate::level;

family! { SortedSet:
    "zcount" 4 Read(zcount) [FAST] (1 1 1) "2.0.0" "Counts the members between two scores.";
    "zlexcount" 4 Read(zlexcount) [FAST] (1 1 1) "2.8.9" "Counts the members between two members, if all scores are equal.";
    "zrange" -4 Read(zrange) [] (1 1 1) "1.2.0" "Returns the members of a range by rank, score or member."
        .level_by(level_of_range);
    "zrangebylex" -4 Read(zrangebylex) [] (1 1 1) "2.8.9" "Returns the members between two members, if all scores are equal."
        .level_by(level_of_range);
    "zrangebyscore" -4 Read(zrangebyscore) [] (1 1 1) "1.0.5" "Returns the members between two scores."
        .level_by(level_of_range);
    "zrangestore" -5 Write(zrangestore) [DENYOOM] (1 2 1) "6.2.0" "Stores the members of a range."
        .needs_first(Write, Read);
    "zremrangebylex" 4 Write(zremrangebylex) [] (1 1 1) "2.8.9" "Removes the members between two members, if all scores are equal."
        .needs(Write);
    "zremrangebyrank" 4 Write(zremrangebyrank) [] (1 1 1) "2.0.0" "Removes the members between two ranks."
        .needs(Write);
    "zremrangebyscore" 4 Write(zremrangebyscore) [] (1 1 1) "1.2.0" "Removes the members between two scores."
        .needs(Write);
    "zrevrange" -4 Read(zrevrange) [] (1 1 1) "1.2.0" "Returns the members between two ranks, the highest first."
        .level_by(level_of_range);
    "zrevrangebylex" -4 Read(zrevrangebylex) [] (1 1 1) "2.8.9" "Returns the members between two members, the highest first."
        .level_by(level_of_range);
    "zrevrangebyscore" -4 Read(zrevrangebyscore) [] (1 1 1) "2.2.0" "Returns the members between two scores, the highest first."
        .level_by(level_of_range);
}

fn level_of_range(words: &[&[u8]]) -> u32 {
    match has_option(words, 4, "xx") {
        true => level::SAFE_DEFAULTS,
        false => level::FIRST,
    }
}

/// What the ends of a range are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Member,
}

/// One end of a range.
enum Limit<T> {
    Lowest,
    Highest,
    Included(T),
    Excluded(T),
}

impl<T: Ord> Limit<T> {
    /// As the lower end: whether a value is below the range.
    fn is_after(&self, value: &T) -> bool {
        match self {
            Limit::Lowest => false,
            Limit::Highest => true,
            Limit::Included(limit) => value < limit,
            Limit::Excluded(limit) => value <= limit,
        }
    }

    /// As the upper end: whether a value isn't above the range.
    fn reaches(&self, value: &T) -> bool {
        match self {
            Limit::Lowest => false,
            Limit::Highest => true,
            Limit::Included(limit) => value <= limit,
            Limit::Excluded(limit) => value < limit,
        }
    }
}

fn score(call: &Call<'_>, word: &[u8]) -> Done<Limit<Score>> {
    let (limit, word): (fn(Score) -> Limit<Score>, _) = match word {
        [b'(', rest @ ..] => (Limit::Excluded, rest),
        _ => (Limit::Included, word),
    };
    let score = call.float(word).and_then(Score::new).map(limit);
    score.ok_or(Failure::error("ERR min or max is not a float"))
}

fn member(word: &[u8]) -> Done<Limit<&[u8]>> {
    match word {
        b"-" => Ok(Limit::Lowest),
        b"+" => Ok(Limit::Highest),
        [b'[', member @ ..] => Ok(Limit::Included(member)),
        [b'(', member @ ..] => Ok(Limit::Excluded(member)),
        _ => Err(Failure::error("ERR min or max not valid string range item")),
    }
}

/// The ends of a range.
enum Ends<'a> {
    Ranks(i64, i64),
    Scores(Limit<Score>, Limit<Score>),
    Members(Limit<&'a [u8]>, Limit<&'a [u8]>),
    /// The same below level 2.
    MembersAtLevel1(Limit<&'a [u8]>, Limit<&'a [u8]>),
}

impl<'a> Ends<'a> {
    fn read(call: &Call<'a>, by: By, min: usize, max: usize) -> Done<Ends<'a>> {
        let words = call.words;
        Ok(match by {
            By::Rank => Ends::Ranks(call.number(min)?, call.number(max)?),
            By::Score => Ends::Scores(score(call, words[min])?, score(call, words[max])?),
            By::Member if call.level() < level::BATCHES => {
                Ends::MembersAtLevel1(member(words[min])?, member(words[max])?)
            }
            By::Member => Ends::Members(member(words[min])?, member(words[max])?),
        })
    }

    /// The ranks in the range, from the lowest.
    fn ranks(&self, sorted: SortedRef<'_>) -> Range<usize> {
        match self {
            Ends::Ranks(start, end) => span(*start, *end, sorted.len()),
            Ends::Scores(min, max) => {
                sorted.span(|score| min.is_after(&score), |score| max.reaches(&score))
            }
            // If the scores differ, the members aren't in order. A search by position gives the same
            // result at every replica even then.
            Ends::Members(min, max) => {
                let ranks = sorted.ranks();
                let start = ranks.partition_point(|rank| min.is_after(&&*rank.member));
                start
                    ..ranks
                        .partition_point(|rank| max.reaches(&&*rank.member))
                        .max(start)
            }
            Ends::MembersAtLevel1(min, max) => {
                let start = sorted.count_at_level_1(&|member| min.is_after(&member));
                start
                    ..sorted
                        .count_at_level_1(&|member| max.reaches(&member))
                        .max(start)
            }
        }
    }
}

fn count(space: &Keyspace, call: &mut Call<'_>, by: By) -> Done {
    let ends = Ends::read(call, by, 2, 3)?;
    let sorted = space.read::<Sorted>(call.words[1])?;
    call.count(sorted.map_or(0, |sorted| ends.ranks(sorted).len()))
}

fn zcount(space: &Keyspace, call: &mut Call<'_>) -> Done {
    count(space, call, By::Score)
}

fn zlexcount(space: &Keyspace, call: &mut Call<'_>) -> Done {
    count(space, call, By::Member)
}

/// What a command asks for.
struct Query<'a> {
    ends: Ends<'a>,
    reverse: bool,
    with_scores: bool,
    /// XX: the answer for a missing key is null.
    reports_absence: bool,
    skip: usize,
    most: usize,
}

impl<'a> Query<'a> {
    /// Reads the two ends from the word at a place on, and the options after them. `fixed` says what
    /// the command's name has decided.
    fn read(call: &Call<'a>, ends: usize, fixed: Option<(By, bool)>) -> Done<Query<'a>> {
        let (mut by, mut reverse) = fixed.unwrap_or((By::Rank, false));
        let (mut with_scores, mut reports_absence, mut limit) = (false, false, None);
        let stores = call.is(0, "zrangestore");
        let mut at = ends + 2;
        while at < call.words.len() {
            if call.is(at, "withscores") && !stores {
                with_scores = true;
            } else if call.is(at, "xx") && !stores && call.level() >= level::SAFE_DEFAULTS {
                reports_absence = true;
            } else if call.is(at, "limit") && at + 2 < call.words.len() {
                limit = Some((call.number(at + 1)?, call.number(at + 2)?));
                at += 2;
            } else if fixed.is_none() && call.is(at, "byscore") && by != By::Member {
                by = By::Score;
            } else if fixed.is_none() && call.is(at, "bylex") && by != By::Score {
                by = By::Member;
            } else if fixed.is_none() && call.is(at, "rev") {
                reverse = true;
            } else {
                return Err(Failure::SYNTAX);
            }
            at += 1;
        }
        if limit.is_some() && by == By::Rank {
            return Err(Failure::error(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        }
        if with_scores && by == By::Member {
            return Err(Failure::error(
                "ERR syntax error, WITHSCORES not supported in combination with BYLEX",
            ));
        }
        // From the highest on, the higher end comes first.
        let (min, max) = if reverse && by != By::Rank {
            (ends + 1, ends)
        } else {
            (ends, ends + 1)
        };
        let (skip, most) = limit.unwrap_or((0, -1));
        Ok(Query {
            ends: Ends::read(call, by, min, max)?,
            reverse,
            with_scores,
            reports_absence,
            // Nothing is found after a negative number, and a negative length has no limit.
            skip: usize::try_from(skip).unwrap_or(usize::MAX),
            most: usize::try_from(most).unwrap_or(usize::MAX),
        })
    }

    /// The ranks in question, from the lowest.
    fn ranks(&self, sorted: SortedRef<'_>) -> Range<usize> {
        let len = sorted.len();
        let mut ranks = self.ends.ranks(sorted);
        if self.reverse && matches!(self.ends, Ends::Ranks(..)) && !ranks.is_empty() {
            ranks = len - ranks.end..len - ranks.start;
        }
        let skip = self.skip.min(ranks.len());
        let most = self.most.min(ranks.len() - skip);
        if self.reverse {
            let end = ranks.end - skip;
            end - most..end
        } else {
            let start = ranks.start + skip;
            start..start + most
        }
    }
}

/// The members with these ranks.
fn members<'s>(
    sorted: SortedRef<'s>,
    ranks: &Range<usize>,
) -> impl Iterator<Item = Rank<'s>> + use<'s> {
    sorted.ranks().iter_from(ranks.start).take(ranks.len())
}

/// Takes the steps for storing or removing the members with these ranks.
fn spend(call: &mut Call<'_>, sorted: SortedRef<'_>, ranks: &Range<usize>) -> Done {
    call.spend(2 * ranks.len())?;
    call.spend_bytes(sorted.lengths(ranks).sum())
}

fn answer(space: &Keyspace, call: &mut Call<'_>, fixed: Option<(By, bool)>) -> Done {
    let query = Query::read(call, 2, fixed)?;
    let Some(sorted) = space.read::<Sorted>(call.words[1])? else {
        return call.answer(match query.reports_absence {
            true => Answer::NullArray,
            false => Answer::Array(0),
        });
    };
    let ranks = query.ranks(sorted);
    let container = if query.with_scores {
        Answer::Pairs
    } else {
        Answer::Array
    };
    call.items(container, ranks.len())?;
    let mut answer = |rank: Rank<'_>| {
        if !query.with_scores {
            return call.bulk(&rank.member);
        }
        call.answer(Answer::Pair)?;
        call.bulk(&rank.member)?;
        call.answer(Answer::Double(rank.score.number()))
    };
    if query.reverse {
        let mut ranks = sorted.ranks().iter_back(ranks.end).take(ranks.len());
        ranks.try_for_each(answer)
    } else {
        members(sorted, &ranks).try_for_each(&mut answer)
    }
}

fn zrange(space: &Keyspace, call: &mut Call<'_>) -> Done {
    answer(space, call, None)
}

fn zrevrange(space: &Keyspace, call: &mut Call<'_>) -> Done {
    answer(space, call, Some((By::Rank, true)))
}

fn zrangebyscore(space: &Keyspace, call: &mut Call<'_>) -> Done {
    answer(space, call, Some((By::Score, false)))
}

fn zrevrangebyscore(space: &Keyspace, call: &mut Call<'_>) -> Done {
    answer(space, call, Some((By::Score, true)))
}

fn zrangebylex(space: &Keyspace, call: &mut Call<'_>) -> Done {
    answer(space, call, Some((By::Member, false)))
}

fn zrevrangebylex(space: &Keyspace, call: &mut Call<'_>) -> Done {
    answer(space, call, Some((By::Member, true)))
}

fn zrangestore(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let query = Query::read(call, 3, None)?;
    let mut part = Sorted::default();
    if let Some(sorted) = space.read::<Sorted>(call.words[2])? {
        let ranks = query.ranks(sorted);
        spend(call, sorted, &ranks)?;
        let lengths = sorted.lengths(&ranks);
        call.check_replacing(
            space,
            call.words[1],
            space.estimate().of_elements(Collection::Sorted, lengths),
        )?;
        part = Sorted::of(members(sorted, &ranks), ranks.len());
    }
    let count = part.len();
    replace(space, call.words[1], part, count);
    call.count(count)
}

fn remove(space: &mut Keyspace, call: &mut Call<'_>, by: By) -> Done {
    let ends = Ends::read(call, by, 2, 3)?;
    let Some(sorted) = space.read::<Sorted>(call.words[1])? else {
        return call.count(0);
    };
    let ranks = ends.ranks(sorted);
    if ranks.len() == sorted.len() {
        space.remove_emptied(call.words[1]);
        return call.count(ranks.len());
    }
    spend(call, sorted, &ranks)?;
    space.count_scattered(call.words[1], ranks.len())?;
    let removed = space.change_some(call.words[1], |sorted: &mut Sorted| {
        sorted.remove_ranks(ranks.clone());
        ranks.len()
    })?;
    call.count(removed)
}

fn zremrangebyrank(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    remove(space, call, By::Rank)
}

fn zremrangebyscore(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    remove(space, call, By::Score)
}

fn zremrangebylex(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    remove(space, call, By::Member)
}
