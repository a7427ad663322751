//! What several sorted sets have in common, have together, or one has alone. Plain sets take part as
//! if each member had the score 1.

use std::collections::HashMap;

use foldhash::fast::RandomState;

use super::algebra::{limit, replace};
use super::list_moves::counted;
use super::{Call, Done, Failure, family};
use crate::answer::Answer;
use crate::command::counted_keys;
use crate::data::element::Element;
use crate::data::footprint::Collection;
use crate::data::keyspace::Keyspace;
use crate::data::tree::SortKey;
use crate::data::value::{Rank, Score, SetRef, Sorted, SortedRef, ValueRef, by_name};
use crate::level;

family! { SortedSet:
    "zdiff" -3 Read(zdiff) [] (0 0 0 |words| counted_keys(words, 1)) "6.2.0" "Returns the members of the first sorted set that no other has.";
    "zdiffstore" -4 Write(zdiffstore) [DENYOOM] (1 1 1 |words| counted_keys(words, 2)) "6.2.0" "Stores the members of the first sorted set that no other has."
        .needs_first(Write, Read);
    "zinter" -3 Read(zinter) [] (0 0 0 |words| counted_keys(words, 1)) "6.2.0" "Returns the members that all sorted sets have.";
    "zintercard" -3 Read(zintercard) [] (0 0 0 |words| counted_keys(words, 1)) "7.0.0" "Returns how many members all sorted sets have.";
    "zinterstore" -4 Write(zinterstore) [DENYOOM] (1 1 1 |words| counted_keys(words, 2)) "2.0.0" "Stores the members that all sorted sets have."
        .needs_first(Write, Read);
    "zunion" -3 Read(zunion) [] (0 0 0 |words| counted_keys(words, 1)) "6.2.0" "Returns the members that any of the sorted sets has.";
    "zunionstore" -4 Write(zunionstore) [DENYOOM] (1 1 1 |words| counted_keys(words, 2)) "2.0.0" "Stores the members that any of the sorted sets has."
        .needs_first(Write, Read);
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Combination {
    Difference,
    Intersection,
    Union,
}

#[derive(Clone, Copy)]
enum Source<'s> {
    Nothing,
    Set(SetRef<'s>),
    Sorted(SortedRef<'s>),
}

impl<'s> Source<'s> {
    fn read(space: &'s Keyspace, key: &[u8]) -> Done<Source<'s>> {
        match space.entry(key).map(|entry| entry.value) {
            None => Ok(Source::Nothing),
            Some(ValueRef::Set(set)) => Ok(Source::Set(set)),
            Some(ValueRef::Sorted(sorted)) => Ok(Source::Sorted(sorted)),
            Some(_) => Err(Failure::WRONG_TYPE),
        }
    }

    fn len(self) -> usize {
        match self {
            Source::Nothing => 0,
            Source::Set(set) => set.len(),
            Source::Sorted(sorted) => sorted.len(),
        }
    }

    /// Takes the steps for all members, so many times.
    fn spend(self, call: &mut Call<'_>, times: usize) -> Done {
        match self {
            Source::Nothing => Ok(()),
            Source::Set(set) => call.spend_tree(set.members(), times),
            Source::Sorted(sorted) => call.spend_tree(sorted.members(), times),
        }
    }

    fn score(self, member: SortKey<'_>) -> Option<f64> {
        match self {
            Source::Nothing => None,
            Source::Set(set) => set.has(member).then_some(1.0),
            Source::Sorted(sorted) => sorted.score_of(member).map(Score::number),
        }
    }

    fn members(self) -> Box<dyn Iterator<Item = (Element<'s>, f64)> + 's> {
        match self {
            Source::Nothing => Box::new(std::iter::empty()),
            Source::Set(set) => Box::new(set.members().iter().map(|name| (name, 1.0))),
            Source::Sorted(sorted) => {
                let members = sorted.members().iter();
                Box::new(members.map(|rank| (rank.member, rank.score.number())))
            }
        }
    }
}

/// How several scores of a member become one.
#[derive(Clone, Copy)]
enum Aggregate {
    Sum,
    Min,
    Max,
}

impl Aggregate {
    fn join(self, left: f64, right: f64) -> f64 {
        match self {
            Aggregate::Sum => number(left + right),
            Aggregate::Min => left.min(right),
            Aggregate::Max => left.max(right),
        }
    }
}

/// A score that isn't a number counts as 0: infinity less infinity, or zero times infinity.
fn number(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

/// Checks the number of keys, which is at a place.
fn check_count(call: &Call<'_>, at: usize) -> Done {
    if call.number(at)? < 1 {
        let name = String::from_utf8_lossy(call.words[0]).to_lowercase();
        let error = format!("ERR at least 1 input key is needed for '{name}' command");
        return Err(Failure::Error(error.into()));
    }
    Ok(())
}

/// What a command asks for.
struct Query<'a> {
    keys: &'a [&'a [u8]],
    weights: Vec<f64>,
    aggregate: Aggregate,
    with_scores: bool,
    /// An intersection ends after so many members.
    most: usize,
}

impl<'a> Query<'a> {
    /// Reads the keys, whose number is at a place, and the options after them.
    fn read(space: &Keyspace, call: &Call<'a>, at: usize, how: Combination) -> Done<Query<'a>> {
        check_count(call, at)?;
        // Those that store have the new key in front.
        let stores = at == 2;
        let (keys, mut at) = counted(call, at)?;
        for key in keys {
            Source::read(space, key)?;
        }
        let mut query = Query {
            keys,
            weights: vec![1.0; keys.len()],
            aggregate: Aggregate::Sum,
            with_scores: false,
            most: usize::MAX,
        };
        while at < call.words.len() {
            let weighs = how != Combination::Difference;
            if weighs && call.is(at, "weights") && at + keys.len() < call.words.len() {
                let weights = call.words[at + 1..=at + keys.len()].iter();
                let weights: Option<_> = weights.map(|word| call.float(word)).collect();
                query.weights = weights.ok_or(Failure::error("ERR weight value is not a float"))?;
                at += keys.len();
            } else if weighs && call.is(at, "aggregate") && at + 1 < call.words.len() {
                at += 1;
                query.aggregate = match call.words[at].to_ascii_lowercase().as_slice() {
                    b"sum" => Aggregate::Sum,
                    b"min" => Aggregate::Min,
                    b"max" => Aggregate::Max,
                    _ => return Err(Failure::SYNTAX),
                };
            } else if call.is(at, "withscores") && !stores {
                query.with_scores = true;
            } else {
                return Err(Failure::SYNTAX);
            }
            at += 1;
        }
        Ok(query)
    }

    /// The members that are found, in any order.
    fn sources<'s>(&self, space: &'s Keyspace) -> Done<Vec<Source<'s>>> {
        self.keys
            .iter()
            .map(|key| Source::read(space, key))
            .collect()
    }

    /// The members that all sources have, with their scores.
    fn intersection<'q, 's>(
        &'q self,
        call: &mut Call<'_>,
        sources: &'q [Source<'s>],
    ) -> Done<Box<dyn Iterator<Item = (Element<'s>, f64)> + 'q>> {
        let smallest = sources
            .iter()
            .zip(0..)
            .min_by_key(|(source, _)| source.len());
        let (smallest, own) = smallest.expect("there is at least one key");
        smallest.spend(call, sources.len())?;
        let shared = smallest.members().filter_map(move |(member, known)| {
            let name = by_name(&member);
            let score = |at: usize| {
                if at == own {
                    Some(known)
                } else {
                    sources[at].score(name)
                }
            };
            let weights = self.weights.iter().enumerate();
            let mut scores = weights.map(|(at, weight)| Some(number(score(at)? * weight)));
            let first = scores.next()??;
            let join = |left, right: Option<f64>| Some(self.aggregate.join(left, right?));
            Some((member, scores.try_fold(first, join)?))
        });
        Ok(Box::new(shared.take(self.most)))
    }

    fn find<'s>(
        &self,
        space: &'s Keyspace,
        call: &mut Call<'_>,
        how: Combination,
    ) -> Done<Vec<Rank<'s>>> {
        /// The working memory of a member that is gathered, and of one that a union also has in its hash table.
        const GATHERED_BYTES: usize = 64;
        const HASHED_BYTES: usize = 128;
        let sources = self.sources(space)?;
        let found: Vec<(Element<'s>, f64)> = match how {
            Combination::Difference => {
                sources[0].spend(call, sources.len())?;
                let others = &sources[1..];
                let alone =
                    |member: SortKey<'_>| others.iter().all(|it| it.score(member).is_none());
                let members = sources[0].members();
                call.gather(
                    members.filter(|(member, _)| alone(by_name(member))),
                    GATHERED_BYTES,
                )?
            }
            Combination::Intersection => {
                let shared = self.intersection(call, &sources)?;
                call.gather(shared, GATHERED_BYTES)?
            }
            Combination::Union => {
                sources
                    .iter()
                    .try_for_each(|source| source.spend(call, 1))?;
                let mut held = sources.iter().map(|source| source.len()).max().unwrap_or(0);
                call.hold(held, HASHED_BYTES)?;
                let mut scores = HashMap::with_capacity_and_hasher(held, RandomState::default());
                for (source, weight) in sources.iter().zip(&self.weights) {
                    for (member, score) in source.members() {
                        let score = number(score * weight);
                        let known = scores.entry(member);
                        known
                            .and_modify(|known| *known = self.aggregate.join(*known, score))
                            .or_insert(score);
                        if scores.len() > held {
                            call.hold(1, HASHED_BYTES)?;
                            held += 1;
                        }
                    }
                }
                scores.into_iter().collect()
            }
        };
        let scored = |(member, score)| Rank {
            score: Score::new(score).expect("it is a number"),
            member,
        };
        Ok(found.into_iter().map(scored).collect())
    }
}

fn answer(space: &Keyspace, call: &mut Call<'_>, how: Combination) -> Done {
    let query = Query::read(space, call, 1, how)?;
    let mut found = query.find(space, call, how)?;
    found.sort_unstable();
    let container = if query.with_scores {
        Answer::Pairs
    } else {
        Answer::Array
    };
    call.items(container, found.len())?;
    for Rank { score, member } in found {
        if query.with_scores {
            call.answer(Answer::Pair)?;
        }
        call.bulk(&member)?;
        if query.with_scores {
            call.answer(Answer::Double(score.number()))?;
        }
    }
    Ok(())
}

fn store(space: &mut Keyspace, call: &mut Call<'_>, how: Combination) -> Done {
    let query = Query::read(space, call, 2, how)?;
    let mut found = query.find(space, call, how)?;
    found.sort_unstable();
    call.spend(2 * found.len())?;
    call.spend_bytes(found.iter().map(|rank| rank.member.len()).sum())?;
    let lengths = found.iter().map(|rank| rank.member.len());
    call.check_replacing(
        space,
        call.words[1],
        space.estimate().of_elements(Collection::Sorted, lengths),
    )?;
    let sorted = Sorted::of(found.iter().copied(), found.len());
    let count = sorted.len();
    replace(space, call.words[1], sorted, count);
    call.count(count)
}

fn zdiff(space: &Keyspace, call: &mut Call<'_>) -> Done {
    answer(space, call, Combination::Difference)
}

fn zinter(space: &Keyspace, call: &mut Call<'_>) -> Done {
    answer(space, call, Combination::Intersection)
}

fn zunion(space: &Keyspace, call: &mut Call<'_>) -> Done {
    answer(space, call, Combination::Union)
}

fn zdiffstore(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    store(space, call, Combination::Difference)
}

fn zinterstore(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    store(space, call, Combination::Intersection)
}

fn zunionstore(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    store(space, call, Combination::Union)
}

fn zintercard(space: &Keyspace, call: &mut Call<'_>) -> Done {
    if call.level() >= level::BATCHES {
        check_count(call, 1)?;
    }
    let (keys, next) = counted(call, 1)?;
    for key in keys {
        Source::read(space, key)?;
    }
    let limit = limit(call, next)?;
    let query = Query {
        keys,
        weights: vec![1.0; keys.len()],
        aggregate: Aggregate::Sum,
        with_scores: false,
        most: limit,
    };
    let sources = query.sources(space)?;
    let shared = query.intersection(call, &sources)?;
    call.count(shared.count())
}
