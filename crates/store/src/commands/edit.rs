//! Changes of a part of a string. From level 4 on they take no longer in a long string than in a short one.

use super::strings::replace;
use super::{Call, Done};
use crate::data::keyspace::Keyspace;
use crate::data::value::{CHUNK, Chunked, Text, Value};
use crate::level;

/// A string that is longer after a change is then held in chunks.
const WHOLE_BYTES: usize = 4 * CHUNK;

/// The steps for changing a chunk.
const CHUNK_STEPS: usize = 8;

fn is_in_chunks(call: &Call<'_>, length: usize) -> bool {
    call.level() >= level::CHAINS && length > WHOLE_BYTES
}

/// Takes the steps for writing so many bytes in so many places, after which a string has this length.
pub(super) fn spend(
    call: &mut Call<'_>,
    old: Text<'_>,
    length: usize,
    (places, bytes): (usize, usize),
) -> Done {
    if !is_in_chunks(call, length) {
        return call.spend_bytes(length);
    }
    let converted = match old {
        Text::Whole(whole) if places > 0 => whole.len(),
        _ => 0,
    };
    call.spend_bytes(converted + bytes)?;
    call.spend(places * CHUNK_STEPS + (length - old.len()) / CHUNK)
}

/// Fills a string with zeros up to a length, and writes bytes at offsets within it. The key has no other type, and
/// keeps its deadline.
pub(super) fn write(
    space: &mut Keyspace,
    call: &Call<'_>,
    length: usize,
    parts: &[(usize, &[u8])],
) {
    let key = call.words[1];
    let change = |chunked: &mut Chunked| {
        parts
            .iter()
            .for_each(|(offset, bytes)| chunked.write(*offset, bytes));
        chunked.write(length, &[]);
    };
    let entry = space.entry(key);
    match entry
        .and_then(|entry| entry.value.text())
        .unwrap_or_default()
    {
        Text::Chunked(_) => space.change_chunks(key, change),
        Text::Whole(old) if is_in_chunks(call, length) => {
            let (mut chunked, expires) =
                (Chunked::from(old), entry.map_or(0, |entry| entry.expires));
            change(&mut chunked);
            space.put(key, Value::Chunked(chunked), expires);
        }
        Text::Whole(old) => {
            let mut new = Vec::with_capacity(length);
            new.extend_from_slice(old);
            new.resize(length, 0);
            for (offset, bytes) in parts {
                new[*offset..][..bytes.len()].copy_from_slice(bytes);
            }
            replace(space, key, &new);
        }
    }
}
