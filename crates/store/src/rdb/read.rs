//! Reads a value of any encoding, item by item.

use super::builder::Item;
use super::input::Input;
use super::packed::{Packed, Packing};
use super::read_stream::read_stream;
use super::{Problem, Read, VALKEY_VERSION, VERSION_WITH_PRODUCERS, kind};
use crate::data::value::Score;

/// Takes the items of a value.
pub(super) type Sink<'a> = &'a mut dyn FnMut(Item<'_>) -> Read;

const BAD_SCORE: Problem = Problem::Damaged("a score is not a number");

fn score(text: &[u8]) -> Read<Score> {
    let number = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    number.and_then(Score::new).ok_or(BAD_SCORE)
}

/// Reads a value of this kind, which a file or a payload of this version has.
pub(super) fn read_value(input: &mut Input<'_>, kind: u8, version: u16, sink: Sink<'_>) -> Read {
    let is_valkey = version >= VALKEY_VERSION;
    match kind {
        kind::STRING => sink(Item::String(&input.string()?)),
        kind::LIST => (0..input.number()?).try_for_each(|_| sink(Item::Element(&input.string()?))),
        kind::SET => (0..input.number()?).try_for_each(|_| sink(Item::Member(&input.string()?))),
        kind::ZSET | kind::ZSET_WITH_TEXT_SCORES => read_sorted(input, kind, sink),
        kind::HASH => read_hash(input, kind, sink),
        kind::VALKEY_HASH_WITH_TTLS if is_valkey => read_hash(input, kind, sink),
        kind::HASH_WITH_TTLS if !is_valkey => read_hash(input, kind, sink),
        kind::HASH_ZIPMAP => read_packed(input, Packing::Zipmap, field, sink),
        kind::HASH_ZIPLIST => read_packed(input, Packing::Ziplist, field, sink),
        kind::HASH_LISTPACK => read_packed(input, Packing::Listpack, field, sink),
        kind::HASH_LISTPACK_WITH_TTLS if !is_valkey => {
            // The earliest of the deadlines.
            input.time()?;
            read_packed(input, Packing::Listpack, field_with_ttl, sink)
        }
        kind::SET_INTSET => read_packed(input, Packing::Intset, member, sink),
        kind::SET_LISTPACK => read_packed(input, Packing::Listpack, member, sink),
        kind::ZSET_ZIPLIST => read_packed(input, Packing::Ziplist, scored, sink),
        kind::ZSET_LISTPACK => read_packed(input, Packing::Listpack, scored, sink),
        kind::LIST_ZIPLIST => read_packed(input, Packing::Ziplist, element, sink),
        kind::LIST_OF_ZIPLISTS => (0..input.number()?)
            .try_for_each(|_| read_packed(input, Packing::Ziplist, element, sink)),
        kind::LIST_OF_LISTPACKS => (0..input.number()?).try_for_each(|_| match input.number()? {
            1 => sink(Item::Element(&input.string()?)),
            2 => read_packed(input, Packing::Listpack, element, sink),
            _ => Err(Problem::Damaged("invalid node of a list")),
        }),
        kind::STREAM_1 | kind::STREAM_2 | kind::STREAM_3 => read_stream(input, kind, sink),
        kind::STREAM_4 | kind::STREAM_5 if version >= VERSION_WITH_PRODUCERS && !is_valkey => {
            read_stream(input, kind, sink)
        }
        _ => Err(Problem::UnknownType(kind)),
    }
}

fn read_sorted(input: &mut Input<'_>, kind: u8, sink: Sink<'_>) -> Read {
    for _ in 0..input.number()? {
        let member = input.string()?;
        let score = match kind {
            kind::ZSET => Score::new(f64::from_le_bytes(input.array()?)).ok_or(BAD_SCORE),
            _ => match input.byte()? {
                253 => Err(BAD_SCORE),
                254 => score(b"inf"),
                255 => score(b"-inf"),
                length => score(&input.bytes(length.into())?),
            },
        };
        sink(Item::Scored(&member, score?))?;
    }
    Ok(())
}

fn read_hash(input: &mut Input<'_>, kind: u8, sink: Sink<'_>) -> Read {
    let earliest = (kind == kind::HASH_WITH_TTLS)
        .then(|| input.time())
        .transpose()?;
    for _ in 0..input.number()? {
        let mut expires = None;
        if let Some(earliest) = earliest {
            let later = input.number()?.checked_sub(1);
            expires = later.map(|later| later.saturating_add_signed(earliest));
        }
        let (name, value) = (input.string()?, input.string()?);
        if kind == kind::VALKEY_HASH_WITH_TTLS {
            expires = u64::try_from(input.time()?).ok();
        }
        sink(Item::Field(&name, &value, expires))?;
    }
    Ok(())
}

fn read_packed(
    input: &mut Input<'_>,
    packing: Packing,
    next: fn(&mut Packed<'_>, Sink<'_>) -> Read,
    sink: Sink<'_>,
) -> Read {
    let bytes = input.string()?;
    let mut packed = Packed::new(packing, &bytes)?;
    while !packed.is_empty() {
        next(&mut packed, sink)?;
    }
    Ok(())
}

fn element(packed: &mut Packed<'_>, sink: Sink<'_>) -> Read {
    sink(Item::Element(&packed.string()?))
}

fn member(packed: &mut Packed<'_>, sink: Sink<'_>) -> Read {
    sink(Item::Member(&packed.string()?))
}

fn scored(packed: &mut Packed<'_>, sink: Sink<'_>) -> Read {
    sink(Item::Scored(&packed.string()?, score(&packed.string()?)?))
}

fn field(packed: &mut Packed<'_>, sink: Sink<'_>) -> Read {
    sink(Item::Field(&packed.string()?, &packed.string()?, None))
}

fn field_with_ttl(packed: &mut Packed<'_>, sink: Sink<'_>) -> Read {
    let (name, value) = (packed.string()?, packed.string()?);
    let expires = u64::try_from(packed.integer()?).ok().filter(|it| *it > 0);
    sink(Item::Field(&name, &value, expires))
}
