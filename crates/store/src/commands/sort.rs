//! SORT: the elements of a list, a set or a sorted set, ordered by themselves or by other keys.

use std::ops::Range;

use super::algebra::replace;
use super::numbers::float;
use super::{Call, Done, Failure, family};
use crate::answer::Answer;
use crate::batch::MAX_BYTES;
use crate::command::{Categories, Command, Flags};
use crate::data::element::Element;
use crate::data::footprint::Collection;
use crate::data::keyspace::Keyspace;
use crate::data::value::{End, Joined, List, ValueRef};
use crate::level;

family! { Generic:
    "sort" -2 Write(sort) [DENYOOM READS_BY_PATTERN] (1 1 1 destination) "1.0.0" "Sorts a list, a set or a sorted set, and may store the result."
        .since_level(level::BATCHES).needs_first(Read, Write).in_categories(CATEGORIES).not_in(Categories::KEYSPACE);
    "sort_ro" -2 Read(sort_ro) [READS_BY_PATTERN] (1 1 1 |_| Vec::new()) "7.0.0" "Sorts a list, a set or a sorted set."
        .since_level(level::BATCHES).in_categories(CATEGORIES).not_in(Categories::KEYSPACE);
}

/// About how much memory an element of a list takes besides its bytes.
const ELEMENT_BYTES: usize = 64;

/// The working memory of an element, and what it needs besides to be sorted.
const GATHERED_BYTES: usize = 48;
const SORTED_BYTES: usize = 96;

const CATEGORIES: Categories = (Categories::LIST.union(Categories::SET))
    .union(Categories::SORTEDSET.union(Categories::DANGEROUS));

/// The options that have an argument, each with its first one.
fn arguments<'a>(words: &[&'a [u8]]) -> Vec<(&'static str, &'a [u8])> {
    let (mut found, mut at) = (Vec::new(), 2);
    while at + 1 < words.len() {
        let mut options = [("BY", 1), ("GET", 1), ("STORE", 1), ("LIMIT", 2)].into_iter();
        let option = options.find(|(name, _)| words[at].eq_ignore_ascii_case(name.as_bytes()));
        found.extend(option.map(|(name, _)| (name, words[at + 1])));
        at += 1 + option.map_or(0, |(_, count)| count);
    }
    found
}

fn destination<'a>(words: &[&'a [u8]]) -> Vec<&'a [u8]> {
    let last = arguments(words).into_iter().rfind(|it| it.0 == "STORE");
    last.map(|(_, key)| key).into_iter().collect()
}

/// The option, BY or GET, by which a call of SORT or SORT_RO may read keys that it doesn't name.
#[must_use]
pub fn pattern_option(command: &Command, words: &[&[u8]]) -> Option<&'static str> {
    if !command.flags.contains(Flags::READS_BY_PATTERN) {
        return None;
    }
    patterns(words).next().map(|it| it.0)
}

/// Those options, with their patterns.
pub(crate) fn patterns<'a>(words: &[&'a [u8]]) -> impl Iterator<Item = (&'static str, &'a [u8])> {
    let reads =
        |(name, word): &(&str, &[u8])| *name == "GET" || *name == "BY" && word.contains(&b'*');
    arguments(words).into_iter().filter(reads)
}

/// What BY or GET looks up for an element.
#[derive(Clone, Copy)]
enum Pattern<'a> {
    /// `#`
    Element,
    /// A pattern without `*`.
    Nothing,
    /// `prefix*suffix`, or `prefix*suffix->field`
    Key {
        prefix: &'a [u8],
        suffix: &'a [u8],
        field: Option<&'a [u8]>,
    },
}

impl<'a> Pattern<'a> {
    fn read(word: &'a [u8]) -> Pattern<'a> {
        let Some(star) = word.iter().position(|byte| *byte == b'*') else {
            return match word {
                b"#" => Pattern::Element,
                _ => Pattern::Nothing,
            };
        };
        let rest = &word[star + 1..];
        let arrow = rest.windows(2).position(|pair| pair == b"->");
        let arrow = arrow.filter(|at| at + 2 < rest.len());
        Pattern::Key {
            prefix: &word[..star],
            suffix: &rest[..arrow.unwrap_or(rest.len())],
            field: arrow.map(|at| &rest[at + 2..]),
        }
    }

    /// Takes the steps for looking up an element.
    fn spend(self, call: &mut Call<'_>, element: &[u8]) -> Done {
        let Pattern::Key {
            prefix,
            suffix,
            field,
        } = self
        else {
            return Ok(());
        };
        call.spend(2)?;
        call.spend_bytes(prefix.len() + element.len() + suffix.len() + field.map_or(0, <[u8]>::len))
    }

    /// Looks up an element. `hold` gets the length of a string in chunks before that is joined.
    fn find<'s>(
        self,
        space: &'s Keyspace,
        joined: &'s Joined,
        element: Element<'s>,
        hold: impl FnMut(usize) -> Done,
    ) -> Done<Option<Element<'s>>> {
        let (key, field) = match self {
            Pattern::Element => return Ok(Some(element)),
            Pattern::Nothing => return Ok(None),
            Pattern::Key {
                prefix,
                suffix,
                field,
            } => ([prefix, &element, suffix].concat(), field),
        };
        Ok(match (space.entry(&key).map(|entry| entry.value), field) {
            (Some(ValueRef::Chunked(it)), None) if it.len() > crate::kv::MAX_REDIS_VALUE_BYTES => {
                return Err(Failure::error(
                    "ERR a pattern of SORT names a string of more than 64 MiB",
                ));
            }
            (Some(value), None) if let Some(text) = value.text() => {
                Some(Element::Text(joined.try_of(text, hold)?))
            }
            (Some(ValueRef::Hash(hash)), Some(field)) => hash.value_at(field, space.clocks()),
            _ => None,
        })
    }
}

struct Query<'a> {
    /// `None`: the elements keep their order.
    by: Option<Pattern<'a>>,
    get: Vec<Pattern<'a>>,
    descending: bool,
    alpha: bool,
    /// The offset and the count.
    limit: (i64, i64),
    store: Option<&'a [u8]>,
    joined: Joined,
}

impl<'a> Query<'a> {
    fn read(call: &Call<'a>, may_store: bool) -> Done<Query<'a>> {
        let mut query = Query {
            by: Some(Pattern::Element),
            get: Vec::new(),
            descending: false,
            alpha: false,
            limit: (0, -1),
            store: None,
            joined: Joined::default(),
        };
        let mut at = 2;
        while at < call.words.len() {
            let option = call.words[at].to_ascii_lowercase();
            match (option.as_slice(), &call.words[at + 1..]) {
                (b"asc", _) => query.descending = false,
                (b"desc", _) => query.descending = true,
                (b"alpha", _) => query.alpha = true,
                (b"limit", [_, _, ..]) => {
                    query.limit = (call.number(at + 1)?, call.number(at + 2)?);
                    at += 2;
                }
                (b"store", [key, ..]) if may_store => {
                    query.store = Some(key);
                    at += 1;
                }
                (b"by", [word, ..]) => {
                    let sorts = query.by.is_some() && word.contains(&b'*');
                    query.by = sorts.then(|| Pattern::read(word));
                    at += 1;
                }
                (b"get", [word, ..]) => {
                    query.get.push(Pattern::read(word));
                    at += 1;
                }
                _ => return Err(Failure::SYNTAX),
            }
            at += 1;
        }
        Ok(query)
    }

    /// The positions that LIMIT selects.
    fn window(&self, len: usize) -> Range<usize> {
        let start = usize::try_from(self.limit.0).unwrap_or(0).min(len);
        let count = usize::try_from(self.limit.1).unwrap_or(len);
        start..start + count.min(len - start)
    }

    /// The selected elements, in order.
    fn elements<'s>(&'s self, space: &'s Keyspace, call: &mut Call<'_>) -> Done<Vec<Element<'s>>> {
        let Some(entry) = space.entry(call.words[1]) else {
            return Ok(Vec::new());
        };
        let value = entry.value;
        let elements: Box<dyn Iterator<Item = Element<'_>>> = match value {
            ValueRef::List(list) => Box::new(list.elements().iter()),
            ValueRef::Set(set) => Box::new(set.members().iter()),
            ValueRef::Sorted(sorted) => Box::new(sorted.ranks().iter().map(|it| it.member)),
            _ => return Err(Failure::WRONG_TYPE),
        };
        call.spend(value.len())?;
        call.hold(value.len(), GATHERED_BYTES)?;
        let mut elements: Vec<_> = elements.collect();
        match (self.by, value) {
            (Some(by), _) => elements = self.sort(space, call, &elements, by, self.alpha)?,
            // A set has no order of its own.
            (None, ValueRef::Set(_)) => {
                elements = self.sort(space, call, &elements, Pattern::Element, true)?;
            }
            (None, _) if self.descending => elements.reverse(),
            (None, _) => {}
        }
        Ok(elements[self.window(elements.len())].to_vec())
    }

    fn sort<'s>(
        &'s self,
        space: &'s Keyspace,
        call: &mut Call<'_>,
        elements: &[Element<'s>],
        by: Pattern<'_>,
        alpha: bool,
    ) -> Done<Vec<Element<'s>>> {
        // Each element is compared about so often.
        let rounds = elements.len().max(1).ilog2() as usize + 1;
        call.spend(elements.len().saturating_mul(rounds) / 8)?;
        call.hold(elements.len(), SORTED_BYTES)?;
        let mut weighted = Vec::with_capacity(elements.len());
        for element in elements {
            by.spend(call, element)?;
            let weight = by.find(space, &self.joined, *element, |bytes| call.hold(bytes, 1))?;
            let (number, text) = match (alpha, weight) {
                (true, _) => (0.0, weight),
                (false, None) => (0.0, Some(*element)),
                (false, Some(weight)) => {
                    call.spend_bytes(weight.len())?;
                    (number(&weight)?, Some(*element))
                }
            };
            call.spend_bytes(text.unwrap_or_default().len().saturating_mul(rounds) / 8)?;
            weighted.push((number, text, *element));
        }
        weighted.sort_by(|left, right| {
            let order = left
                .0
                .total_cmp(&right.0)
                .then_with(|| left.1.cmp(&right.1));
            if self.descending {
                order.reverse()
            } else {
                order
            }
        });
        Ok(weighted.into_iter().map(|it| it.2).collect())
    }

    /// What GET makes of the selected elements, and how many those are. They may be far more than the
    /// elements, so they are looked up as they are needed.
    fn run<'s>(
        &'s self,
        space: &'s Keyspace,
        call: &mut Call<'_>,
    ) -> Done<(
        usize,
        impl Iterator<Item = Option<Element<'s>>> + Clone + use<'s, 'a>,
    )> {
        let elements = self.elements(space, call)?;
        let patterns = match self.get.as_slice() {
            [] => &[Pattern::Element],
            patterns => patterns,
        };
        let count = elements.len().saturating_mul(patterns.len());
        call.spend(count)?;
        for element in &elements {
            for pattern in patterns.iter() {
                pattern.spend(call, element)?;
                pattern.find(space, &self.joined, *element, |bytes| call.hold(bytes, 1))?;
            }
        }
        let find = move |element| {
            patterns.iter().map(move |pattern| {
                pattern
                    .find(space, &self.joined, element, |_| Ok(()))
                    .ok()
                    .flatten()
            })
        };
        Ok((count, elements.into_iter().flat_map(find)))
    }
}

/// A weight as C's `strtod` reads it: it ends at a zero byte, and an empty one is 0.
fn number(weight: &[u8]) -> Done<f64> {
    let text = weight.split(|byte| *byte == 0).next().unwrap_or_default();
    let number = match text {
        [] => Some(0.0),
        text => float(text.trim_ascii_start()),
    };
    let wrong = Failure::error("ERR One or more scores can't be converted into double");
    // The sum makes 0 of -0.
    number.map(|number| number + 0.0).ok_or(wrong)
}

fn answer(space: &Keyspace, call: &mut Call<'_>, query: &Query<'_>) -> Done {
    let (count, mut found) = query.run(space, call)?;
    call.items(Answer::Array, count)?;
    found.try_for_each(|it| call.bulk_or_null(it))
}

fn sort_ro(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let query = Query::read(call, false)?;
    answer(space, call, &query)
}

fn sort(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let query = Query::read(call, true)?;
    let Some(key) = query.store else {
        return answer(space, call, &query);
    };
    let (count, found) = query.run(space, call)?;
    let mut bytes = 0;
    for element in found.clone() {
        let length = element.unwrap_or_default().len();
        call.spend(1)?;
        call.spend_bytes(length)?;
        bytes += length + ELEMENT_BYTES;
        if bytes > MAX_BYTES && !query.get.is_empty() && call.level() >= level::SETTINGS {
            return Err(Failure::error(
                "ERR the list that SORT would store is larger than 256 MiB: use LIMIT, or fewer GET patterns",
            ));
        }
    }
    let lengths = found.clone().map(|it| it.unwrap_or_default().len());
    call.check_replacing(
        space,
        key,
        space.estimate().of_elements(Collection::List, lengths),
    )?;
    let mut list = List::default();
    found.for_each(|element| list.push(End::Right, &element.unwrap_or_default()));
    call.count(count)?;
    space.events.begin_command("sortstore");
    replace(space, key, list, count);
    Ok(())
}
