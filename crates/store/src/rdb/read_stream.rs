//! Reads a stream: nodes of entries, its counters, and its groups.
//!
//! ```text
//! node:  its first ID (16 bytes) | a listpack:
//!        live entries | deleted entries | number of fields | their names | 0 | the entries
//! entry: flags | its ID minus the first (2 numbers)
//!        | values for the node's fields, or a number of fields and their names and values
//!        | number of its elements
//! ```

use std::collections::BTreeMap;

use super::builder::Item;
use super::input::Input;
use super::packed::{Packed, Packing};
use super::read::Sink;
use super::{ENTRY_DELETED, ENTRY_HAS_SAME_FIELDS, Problem, Read, kind};
use crate::answer::Answer;
use crate::data::value::{Consumer, Group, Head, Id, Pending};
use crate::kv::MAX_KEY_BYTES;

/// Most fields of an entry.
const MAX_FIELDS: u32 = 1 << 22;

fn id(input: &mut Input<'_>) -> Read<Id> {
    let (ms, seq) = (input.number()?, input.number()?);
    Ok(Id { ms, seq })
}

fn raw_id(bytes: [u8; 16]) -> Id {
    let number = u128::from_be_bytes(bytes);
    let (ms, seq) = ((number >> 64) as u64, number as u64);
    Id { ms, seq }
}

fn name(input: &mut Input<'_>) -> Read<Vec<u8>> {
    let name = Some(input.string()?).filter(|name| name.len() <= MAX_KEY_BYTES);
    name.ok_or(Problem::TooLong(MAX_KEY_BYTES))
}

fn field_count(node: &mut Packed<'_>) -> Read<u32> {
    let count = u32::try_from(node.integer()?).ok();
    let count = count.filter(|count| (1..=MAX_FIELDS).contains(count));
    count.ok_or(Problem::Damaged("invalid number of fields"))
}

pub(super) fn read_stream(input: &mut Input<'_>, kind: u8, sink: Sink<'_>) -> Read {
    let mut length = 0;
    for _ in 0..input.number()? {
        let first = input.string()?.try_into();
        let first = first.map_err(|_| Problem::Damaged("invalid ID of a stream's node"))?;
        length += read_node(raw_id(first), &input.string()?, sink)?;
    }
    if input.number()? != length {
        return Err(Problem::Damaged("wrong length of a stream"));
    }
    let mut head = Head {
        last: id(input)?,
        deleted: Id::MIN,
        added: length,
    };
    if kind >= kind::STREAM_2 {
        // That of the first entry.
        id(input)?;
        (head.deleted, head.added) = (id(input)?, input.number()?);
    }
    sink(Item::Head(head))?;
    (0..input.number()?).try_for_each(|_| read_group(input, kind, sink))?;
    match kind >= kind::STREAM_4 {
        true => skip_producers(input),
        false => Ok(()),
    }
}

/// Skips what XADD's option IDMP remembers. The store doesn't have that option.
fn skip_producers(input: &mut Input<'_>) -> Read {
    let _limits = (input.number()?, input.number()?);
    for _ in 0..input.number()? {
        input.string()?;
        for _ in 0..input.number()? {
            let _entry = (input.string()?, id(input)?);
        }
    }
    let _counters = (input.number()?, input.number()?);
    Ok(())
}

/// Returns the number of its live entries.
fn read_node(first: Id, bytes: &[u8], sink: Sink<'_>) -> Read<u64> {
    let mut node = Packed::new(Packing::Listpack, bytes)?;
    let _counts = (node.integer()?, node.integer()?);
    let names = (0..field_count(&mut node)?).map(|_| node.string());
    let names = names.collect::<Read<Vec<_>>>()?;
    node.integer()?;
    let mut live = 0;
    while !node.is_empty() {
        let flags = node.integer()?;
        let ms = first.ms.wrapping_add_signed(node.integer()?);
        let seq = first.seq.wrapping_add_signed(node.integer()?);
        let shares_names = flags & ENTRY_HAS_SAME_FIELDS != 0;
        let count = match shares_names {
            true => names.len() as u32,
            false => field_count(&mut node)?,
        };
        let is_live = flags & ENTRY_DELETED == 0;
        let mut fields = Answer::Array(2 * count).append_to(Vec::new());
        let mut shared = names.iter();
        for _ in 0..count {
            let own = (!shares_names).then(|| node.string()).transpose()?;
            let value = node.string()?;
            if is_live {
                let name = own
                    .as_ref()
                    .or_else(|| shared.next())
                    .expect("they were counted");
                fields = Answer::Bulk(&value).append_to(Answer::Bulk(name).append_to(fields));
            }
        }
        node.integer()?;
        if is_live {
            sink(Item::Entry(Id { ms, seq }, &fields))?;
            live += 1;
        }
    }
    Ok(live)
}

fn read_group(input: &mut Input<'_>, kind: u8, sink: Sink<'_>) -> Read {
    const UNOWNED: Problem = Problem::Damaged("a pending entry doesn't have one consumer");
    let time = |input: &mut Input<'_>| Ok(u64::try_from(input.time()?).unwrap_or(0));
    let group_name = name(input)?;
    let last = id(input)?;
    let read = (kind >= kind::STREAM_2)
        .then(|| input.number())
        .transpose()?;
    let group = (&group_name[..], Group { last }, read);
    let mut add = |consumer: Option<(&[u8], Consumer)>, pending: Option<(Id, &Pending)>| {
        sink(Item::Group {
            group,
            consumer,
            pending,
        })
    };
    add(None, None)?;
    let mut deliveries = BTreeMap::new();
    for _ in 0..input.number()? {
        deliveries.insert(raw_id(input.array()?), (time(input)?, input.number()?));
    }
    for _ in 0..input.number()? {
        let (name, seen) = (name(input)?, time(input)?);
        let active = kind < kind::STREAM_3 || input.time()? >= 0;
        let consumer = Some((
            &name[..],
            Consumer {
                seen,
                active,
                asked: None,
            },
        ));
        add(consumer, None)?;
        for _ in 0..input.number()? {
            let id = raw_id(input.array()?);
            let (time, count) = deliveries.remove(&id).ok_or(UNOWNED)?;
            let pending = Pending {
                consumer: name.clone(),
                time,
                count,
            };
            add(consumer, Some((id, &pending)))?;
        }
    }
    // Entries that XNACK has released go to the consumer without a name, as XPENDING shows them in Redis.
    let released = (kind >= kind::STREAM_5)
        .then(|| input.number())
        .transpose()?;
    for _ in 0..released.unwrap_or(0) {
        let id = raw_id(input.array()?);
        let (time, count) = deliveries.remove(&id).ok_or(UNOWNED)?;
        let pending = Pending {
            consumer: Vec::new(),
            time,
            count,
        };
        add(Some((b"", Consumer::default())), Some((id, &pending)))?;
    }
    deliveries.is_empty().ok_or(UNOWNED)
}
