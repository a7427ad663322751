//! The SCAN commands: all elements, a page at a time.
//!
//! A cursor is a place in the order of the names' hashes. So an element that is there from the first
//! call to the last is returned, whatever comes and goes meanwhile. A cursor has 48 bits, since some
//! clients keep it in a double.

use super::sets::as_numbers;
use super::{Call, Done, Failure, family, glob, integer};
use crate::answer::{Answer, format_double};
use crate::cluster::Place;
use crate::data::element::Element;
use crate::data::keyspace::{Entry, EntryRow, Keyspace};
use crate::data::tree::Row;
use crate::data::value::{Hash, Rows, Set, Sorted, hash_of};
use crate::kv::MAX_RESULT_BYTES;
use crate::level;
use crate::slot::{SLOTS, hash_tag, slot_of, tag_of};

family! {
Generic:
    "scan" -2 Read(scan) [] (0 0 0) "2.8.0" "Iterates over the keys.";
    "clusterscan" -2 Read(cluster_scan) [CURSOR_HAS_SLOT] (0 0 0) "9.1.0" "Iterates over the keys of all groups of a cluster."
        .since_level(level::SAFE_DEFAULTS);
Hash:
    "hscan" -3 Read(hscan) [] (1 1 1) "2.8.0" "Iterates over the fields of a hash.";
Set:
    "sscan" -3 Read(sscan) [] (1 1 1) "2.8.0" "Iterates over the members of a set.";
SortedSet:
    "zscan" -3 Read(zscan) [] (1 1 1) "2.8.0" "Iterates over the members of a sorted set.";
}

/// Bits of a hash that a cursor leaves out.
const LEFT_OUT: u32 = 16;

/// Most elements that a call looks at.
const MOST: usize = 4096;

/// Elements that a call looks at unless it says COUNT.
const USUAL: usize = 10;

/// From level 2 on, a value with at most so many elements of at most so many bytes is one page, as
/// in Redis.
const FEW: usize = 128;
const SHORT: usize = 64;

/// From level 3 on, so are as many elements that have at most so many bytes in all. Every tiny
/// value is among those, so it doesn't show whether a value was ever larger.
const FEW_BYTES: u64 = 4 << 10;

const INVALID_CURSOR: Failure = Failure::error("ERR invalid cursor");

struct Options<'a> {
    cursor: u64,
    count: usize,
    pattern: Option<&'a [u8]>,
    /// Of keys: only those of this type.
    kind: Option<&'a [u8]>,
    /// Of a cluster's keys: only those of this slot.
    slot: Option<u16>,
    /// Of hashes and sorted sets: only the fields or members.
    no_values: bool,
}

impl<'a> Options<'a> {
    /// Reads the cursor at a place, and the options after it.
    fn read(call: &Call<'a>, at: usize) -> Done<Options<'a>> {
        Options::behind(call.words[at], call, at)
    }

    /// The same with the number in that cursor.
    fn behind(cursor: &[u8], call: &Call<'a>, mut at: usize) -> Done<Options<'a>> {
        let cursor = str::from_utf8(cursor).ok();
        let cursor = cursor.and_then(|cursor| cursor.parse().ok());
        let mut options = Options {
            cursor: cursor.ok_or(INVALID_CURSOR)?,
            count: USUAL,
            pattern: None,
            kind: None,
            slot: None,
            no_values: false,
        };
        let keys = at == 1;
        let hash = call.is(0, "hscan");
        let sorted = call.is(0, "zscan") && call.level() >= level::SAFE_DEFAULTS;
        at += 1;
        while at < call.words.len() {
            let value = call.words.get(at + 1).copied();
            if hash && call.is(at, "novalues") || sorted && call.is(at, "noscores") {
                options.no_values = true;
                at += 1;
                continue;
            }
            let value = value.ok_or(Failure::SYNTAX)?;
            if call.is(at, "match") {
                options.pattern = Some(value);
            } else if call.is(at, "count") {
                let count = usize::try_from(call.number(at + 1)?).unwrap_or(0);
                if count == 0 {
                    return Err(Failure::SYNTAX);
                }
                options.count = count.min(MOST);
            } else if keys && call.is(at, "type") {
                options.kind = Some(value);
            } else if call.is(0, "clusterscan") && call.is(at, "slot") {
                let slot = integer(value).and_then(|slot| u16::try_from(slot).ok());
                let slot = slot.filter(|slot| *slot < SLOTS);
                options.slot =
                    Some(slot.ok_or(Failure::error("ERR Invalid or out of range slot"))?);
            } else {
                return Err(Failure::SYNTAX);
            }
            at += 2;
        }
        Ok(options)
    }

    /// The lowest hash to look at.
    fn start(&self) -> u64 {
        self.cursor.saturating_mul(1 << LEFT_OUT)
    }

    /// As [`Options::page`], for the elements of a value.
    fn page_of<'t, T: Row>(
        &self,
        call: &mut Call<'_>,
        rows: Rows<'t, T>,
        name_and_rest: impl Fn(T::View<'t>) -> (Element<'t>, usize),
    ) -> Done<(u64, Vec<T::View<'t>>)> {
        let is_short = |(name, rest): (Element<'_>, usize)| name.len().max(rest) <= SHORT;
        let is_small = rows.len() <= FEW
            && (matches!(rows, Rows::Small(_)) && rows.is_tiny()
                || rows.iter().map(&name_and_rest).all(is_short));
        if call.level() >= level::SETTINGS
            && (is_small || rows.len() <= FEW && rows.bytes() <= FEW_BYTES)
        {
            return Options {
                count: FEW,
                ..*self
            }
            .page(call, rows.iter(), name_and_rest);
        }
        let start = self.start();
        let position = if !rows.is_tiny() {
            rows.count_while(|hash| hash < start)
        } else if call.level() >= level::BATCHES {
            // A tiny hash isn't sorted. It is one page, whatever the cursor, as in Redis.
            0
        } else {
            rows.partition_point(|row| hash_of(&name_and_rest(row).0) < start)
        };
        let count = match is_small && call.level() >= level::BATCHES {
            true => FEW,
            false => self.count,
        };
        Options { count, ..*self }.page(call, rows.iter_from(position), name_and_rest)
    }

    /// All elements of a small value that match, in their own order, as the last page.
    fn whole<'t, V: Copy>(
        &self,
        call: &mut Call<'_>,
        rows: impl Iterator<Item = V>,
        name: impl Fn(V) -> Element<'t>,
    ) -> Done<(u64, Vec<V>)> {
        let count = usize::MAX;
        // With one hash for all, no page ends among them.
        Options { count, ..*self }.page_by(call, rows, (|_| 0, |row| name(row).len()), &name)
    }

    /// Looks at the next elements, and returns those that match and where to go on. `name_and_rest`
    /// gives an element's name, and how many more bytes it has in the answer.
    fn page<V: Copy, N: AsRef<[u8]> + Copy>(
        &self,
        call: &mut Call<'_>,
        rows: impl Iterator<Item = V>,
        name_and_rest: impl Fn(V) -> (N, usize),
    ) -> Done<(u64, Vec<V>)> {
        let name = |row| name_and_rest(row).0;
        let bytes = |row| {
            let (name, rest) = name_and_rest(row);
            name.as_ref().len() + rest
        };
        self.page_by(call, rows, (|row| hash_of(name(row).as_ref()), bytes), name)
    }

    /// The same from an element's hash, its bytes in the answer, and its name. Only a pattern needs the name.
    fn page_by<V: Copy, N: AsRef<[u8]>>(
        &self,
        call: &mut Call<'_>,
        rows: impl Iterator<Item = V>,
        (hash, bytes): (impl Fn(V) -> u64, impl Fn(V) -> usize),
        name: impl Fn(V) -> N,
    ) -> Done<(u64, Vec<V>)> {
        let cursor_of = |row| hash(row) >> LEFT_OUT;
        let mut found = Vec::with_capacity(self.count.min(8 * FEW));
        let (mut room, mut last) = (MAX_RESULT_BYTES / 2, None);
        for (looked, row) in rows.enumerate() {
            // Elements that the cursor can't tell apart stay together.
            if looked >= self.count || room == 0 {
                let cursor = cursor_of(row);
                if last.map(cursor_of) != Some(cursor) {
                    return Ok((cursor, found));
                }
            }
            last = Some(row);
            call.spend(1)?;
            if let Some(pattern) = self.pattern {
                let name = name(row);
                call.spend(glob::steps(pattern, name.as_ref()))?;
                if !glob::matches(pattern, name.as_ref()) {
                    continue;
                }
            }
            room = room.saturating_sub(bytes(row));
            found.push(row);
        }
        Ok((0, found))
    }
}

fn begin(call: &mut Call<'_>, cursor: impl ToString, items: usize) -> Done {
    call.answer(Answer::Array(2))?;
    call.bulk(cursor.to_string().as_bytes())?;
    call.items(Answer::Array, items)
}

fn scan(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let options = Options::read(call, 1)?;
    scan_keys(space, call, &options, None, |cursor| cursor.to_string())
}

/// A cursor is `0-{TAG}-PLACE`. The tag has the slot of that place, so clients follow it from group to group.
fn cluster_scan(space: &Keyspace, call: &mut Call<'_>) -> Done {
    const BELOW_SLOT: u32 = u64::BITS - LEFT_OUT - SLOTS.ilog2();
    let table = space.table().ok_or(Failure::error(
        "ERR This instance has cluster support disabled",
    ))?;
    let given = call.words[1];
    let place = given.rsplit(|byte| *byte == b'-').next().unwrap_or(given);
    let options = Options::behind(place, call, 1)?;
    let slots = options.slot.map_or(0..SLOTS, |slot| slot..slot + 1);
    let first_of = |slot: u16| u64::from(slot) << BELOW_SLOT;
    let cursor_at = |place: u64| match u16::try_from(place >> BELOW_SLOT) {
        Ok(slot) if slots.contains(&slot) => format!("0-{{{}}}-{place}", tag_of(slot)),
        _ => "0".into(),
    };
    if given == b"0" {
        return begin(call, cursor_at(first_of(slots.start)), 0);
    }
    if hash_tag(given).is_none() || cursor_at(options.cursor).as_bytes() != given {
        return Err(INVALID_CURSOR);
    }
    let is_served = |slot: &u16| table.place(*slot) == Place::OWNED;
    let end = (slot_of(given) + 1..slots.end).find(|slot| !is_served(slot));
    let end = first_of(end.unwrap_or(slots.end));
    scan_keys(space, call, &options, Some(end), |next| {
        cursor_at(if next == 0 { end } else { next })
    })
}

/// Answers with a page of the keys before the cursor `end`. `cursor_of` gives the text of the next cursor, which is 0 at the end.
fn scan_keys(
    space: &Keyspace,
    call: &mut Call<'_>,
    options: &Options<'_>,
    end: Option<u64>,
    cursor_of: impl Fn(u64) -> String,
) -> Done {
    let names = space.names();
    // One more gives the cursor.
    let rows = names.rows_from(options.start(), options.count + 1);
    let rows =
        rows.take_while(|raw| end.is_none_or(|end| names.order_of_row(*raw) >> LEFT_OUT < end));
    let (cursor, mut rows) = options.page_by(
        call,
        rows,
        (
            |raw| names.order_of_row(raw),
            |raw| EntryRow::key(raw).len(),
        ),
        |raw| EntryRow::key(raw).whole(),
    )?;
    let has_deadlines = space.has_deadlines();
    let is_wanted = |entry: Entry<'_>| {
        let kind = entry.value.type_name().as_bytes();
        (options.kind).is_none_or(|wanted| wanted.eq_ignore_ascii_case(kind))
            && !entry.has_expired(space.clocks())
    };
    rows.retain(|raw| {
        (options.kind.is_none() && !has_deadlines || is_wanted(EntryRow::read(*raw)))
            && !space.hides(space.selected(), EntryRow::key(*raw))
    });
    begin(call, cursor_of(cursor), rows.len())?;
    (rows.iter()).try_for_each(|raw| call.bulk(&EntryRow::key(*raw).whole()))
}

fn hscan(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let options = Options::read(call, 2)?;
    let Some(hash) = space.read::<Hash>(call.words[1])? else {
        return begin(call, 0, 0);
    };
    let with_values = !options.no_values;
    let (cursor, mut fields) = options.page_of(call, hash.fields(), |(field, value)| {
        (field, if with_values { value.len() } else { 0 })
    })?;
    fields.retain(|(field, _)| !space.clocks().has_passed(hash.deadline(field)));
    begin(call, cursor, fields.len() * (1 + usize::from(with_values)))?;
    fields.iter().try_for_each(|(field, value)| {
        call.bulk(field)?;
        if with_values {
            call.bulk(value)?;
        }
        Ok(())
    })
}

fn sscan(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let options = Options::read(call, 2)?;
    let Some(set) = space.read::<Set>(call.words[1])? else {
        return begin(call, 0, 0);
    };
    let (cursor, names) = match as_numbers(call, set.len(), set.members().iter()) {
        Some(numbers) => options.whole(call, numbers.into_iter(), |name| name)?,
        None => options.page_of(call, set.members(), |name| (name, 0))?,
    };
    begin(call, cursor, names.len())?;
    names.iter().try_for_each(|name| call.bulk(name))
}

fn zscan(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let options = Options::read(call, 2)?;
    let Some(sorted) = space.read::<Sorted>(call.words[1])? else {
        return begin(call, 0, 0);
    };
    let is_small =
        || sorted.len() <= FEW && sorted.ranks().iter().all(|rank| rank.member.len() <= SHORT);
    let (cursor, members) = match call.level() >= level::CHAINS && is_small() {
        true => options.whole(call, sorted.ranks().iter(), |rank| rank.member)?,
        false => options.page_of(call, sorted.members(), |rank| {
            (rank.member, size_of::<u64>())
        })?,
    };
    begin(
        call,
        cursor,
        members.len() * (1 + usize::from(!options.no_values)),
    )?;
    members.iter().try_for_each(|member| {
        call.bulk(&member.member)?;
        if options.no_values {
            return Ok(());
        }
        // In both versions of the protocol it is a string here.
        call.bulk(format_double(member.score.number()).as_bytes())
    })
}
