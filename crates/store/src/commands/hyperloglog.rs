//! HyperLogLog: estimates of how many different elements were added, kept in strings.

mod estimate;
mod sketch;

use std::cell::RefCell;

use super::strings::replace;
use super::{Call, Done, family};
use crate::data::keyspace::Keyspace;
use crate::data::value::hash_of;
use estimate::{REGISTERS, Registers, estimate, register_of};
use sketch::Sketch;

family! { HyperLogLog:
    "pfadd" -2 Write(pfadd) [DENYOOM FAST] (1 1 1) "2.8.9" "Adds elements to a HyperLogLog."
        .needs(Write);
    "pfcount" -2 Read(pfcount) [] (1 -1 1) "2.8.9" "Estimates how many different elements HyperLogLogs have together.";
    "pfmerge" -2 Write(pfmerge) [DENYOOM] (1 -1 1) "2.8.9" "Merges HyperLogLogs into the first."
        .needs_first(Both, Read);
}

/// The steps of a pass over all registers.
const PASS: usize = REGISTERS / 128;

/// The number of estimates that are remembered.
const REMEMBERED: usize = 64;

thread_local! {
    /// Sketches that were counted lately, each at a place that follows from its key.
    static COUNTED: RefCell<[Option<(Sketch<'static>, i64)>; REMEMBERED]> = const { RefCell::new([const { None }; REMEMBERED]) };
}

fn read<'a>(space: &'a Keyspace, call: &mut Call<'_>, key: &[u8]) -> Done<Option<Sketch<'a>>> {
    let Some(text) = space.text(key)? else {
        return Ok(None);
    };
    call.spend_bytes(text.len())?;
    Sketch::parse(text.range(0..text.len().min(sketch::TOO_LONG))).map(Some)
}

fn pfadd(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let key = call.words[1];
    let known = read(space, call, key)?;
    let mut changed = known.is_none();
    let mut sketch = known.unwrap_or_else(Sketch::empty);
    for element in &call.words[2..] {
        call.spend(sketch.steps_of_raise())?;
        call.spend_bytes(element.len())?;
        let (index, value) = register_of(element);
        changed |= sketch.raise(index, value)?;
    }
    call.flag(changed)?;
    if changed {
        let bytes = sketch.into_changed();
        replace(space, key, &bytes);
    }
    Ok(())
}

/// The highest registers of all keys, and whether one of them is dense.
fn union(space: &Keyspace, call: &mut Call<'_>) -> Done<(Box<Registers>, bool)> {
    let (mut registers, mut dense) = (Box::new([0; REGISTERS]), false);
    call.spend(PASS)?;
    for key in &call.words[1..] {
        if let Some(sketch) = read(space, call, key)? {
            call.spend(PASS)?;
            sketch.merge_into(&mut registers)?;
            dense |= sketch.is_dense();
        }
    }
    Ok((registers, dense))
}

/// This is a read, so it doesn't cache the estimate in the string, as Redis does.
fn pfcount(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let [_, key] = *call.words else {
        let (registers, _) = union(space, call)?;
        return call.integer(estimate(&registers));
    };
    let Some(sketch) = read(space, call, key)? else {
        call.spend(PASS)?;
        return call.integer(0);
    };
    if let Some(cached) = sketch.cached() {
        return call.integer(cached);
    }
    let count = COUNTED.with_borrow_mut(|counted| -> Done<i64> {
        match &mut counted[hash_of(key) as usize % REMEMBERED] {
            Some((known, count)) if *known == sketch => {
                // The steps are part of the result, so they don't depend on what is remembered.
                call.spend(PASS)?;
                read(space, call, key)?;
                call.spend(PASS)?;
                Ok(*count)
            }
            place => Ok(place
                .insert((sketch.into_owned(), estimate(&union(space, call)?.0)))
                .1),
        }
    })?;
    call.integer(count)
}

fn pfmerge(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let key = call.words[1];
    let (registers, dense) = union(space, call)?;
    let mut sketch = read(space, call, key)?.unwrap_or_else(Sketch::empty);
    sketch.set_all(&registers, dense);
    call.ok()?;
    let bytes = sketch.into_changed();
    space.events.begin_command("pfadd");
    replace(space, key, &bytes);
    Ok(())
}
