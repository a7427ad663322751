//! BITFIELD: numbers of up to 64 bits anywhere in a string.

use std::collections::BTreeMap;

use super::edit;
use super::{Call, Done, Failure};
use crate::answer::Answer;
use crate::data::keyspace::Keyspace;
use crate::data::value::Text;
use crate::level;

/// A number's type and place.
#[derive(Clone, Copy)]
struct Field {
    signed: bool,
    bits: usize,
    offset: usize,
}

/// What happens to a number that its field can't hold.
#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

enum Step {
    Get(Field),
    Set(Field, i64, Overflow),
    Add(Field, i64, Overflow),
}

/// A string, and the bytes that a command has written so far, by their offsets.
struct Draft<'a> {
    old: Text<'a>,
    written: BTreeMap<usize, u8>,
}

impl<'a> Draft<'a> {
    fn of(space: &'a Keyspace, key: &[u8]) -> Done<Draft<'a>> {
        let (old, written) = (space.text(key)?.unwrap_or_default(), BTreeMap::new());
        Ok(Draft { old, written })
    }

    fn byte(&self, at: usize) -> u8 {
        self.written
            .get(&at)
            .map_or_else(|| self.old.byte(at), |byte| *byte)
    }

    /// The runs of bytes that differ from the old ones, with their offsets.
    fn changes(&self) -> Vec<(usize, Vec<u8>)> {
        let mut runs: Vec<(usize, Vec<u8>)> = Vec::new();
        for (at, byte) in self
            .written
            .iter()
            .filter(|(at, byte)| self.old.byte(**at) != **byte)
        {
            match runs.last_mut() {
                Some((start, run)) if *start + run.len() == *at => run.push(*byte),
                _ => runs.push((*at, vec![*byte])),
            }
        }
        runs
    }
}

impl Field {
    fn read(call: &Call<'_>, kind: &[u8], offset: &[u8]) -> Done<Field> {
        let wrong = Failure::error(
            "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
        );
        let (signed, most, bits) = match kind {
            [b'i', bits @ ..] => (true, 64, bits),
            [b'u', bits @ ..] => (false, 63, bits),
            _ => return Err(wrong),
        };
        let number = |word| super::numbers::integer(word).and_then(|it| usize::try_from(it).ok());
        let bits = number(bits)
            .filter(|bits| (1..=most).contains(bits))
            .ok_or(wrong)?;
        // With a # the offset counts fields of this type.
        let offset = match offset {
            [b'#', index @ ..] => number(index).and_then(|index| index.checked_mul(bits)),
            _ => number(offset),
        };
        let offset = offset.filter(|at| at.saturating_add(bits) <= 8 * call.max_grown());
        let offset = offset.ok_or(Failure::error(
            "ERR bit offset is not an integer or out of range",
        ))?;
        Ok(Field {
            signed,
            bits,
            offset,
        })
    }

    fn end(&self) -> usize {
        (self.offset + self.bits).div_ceil(8)
    }

    /// The bytes that it lies in as one number, and how many bits of that are behind it.
    fn surroundings(&self, draft: &Draft<'_>) -> (i128, usize) {
        let bytes = (self.offset / 8..self.end()).map(|at| i128::from(draft.byte(at)));
        (
            bytes.fold(0, |all, byte| all << 8 | byte),
            8 * self.end() - self.offset - self.bits,
        )
    }

    fn get(&self, draft: &Draft<'_>) -> i128 {
        let (all, behind) = self.surroundings(draft);
        self.wrap(all >> behind)
    }

    fn set(&self, draft: &mut Draft<'_>, number: i128) {
        let (all, behind) = self.surroundings(draft);
        let mask = ((1 << self.bits) - 1) << behind;
        let bytes = (all & !mask | number << behind & mask).to_le_bytes();
        draft
            .written
            .extend((self.offset / 8..self.end()).rev().zip(bytes));
    }

    /// The lowest bits of a number, as this type reads them.
    fn wrap(&self, number: i128) -> i128 {
        let range = 1_i128 << self.bits;
        let number = number.rem_euclid(range);
        if self.signed && number >= range / 2 {
            number - range
        } else {
            number
        }
    }

    /// A number as the field can have it.
    fn fit(&self, number: i128, overflow: Overflow) -> Option<i128> {
        let range = 1_i128 << self.bits;
        let (least, most) = match self.signed {
            true => (-range / 2, range / 2 - 1),
            false => (0, range - 1),
        };
        match overflow {
            _ if (least..=most).contains(&number) => Some(number),
            Overflow::Wrap => Some(self.wrap(number)),
            Overflow::Saturate => Some(number.clamp(least, most)),
            Overflow::Fail => None,
        }
    }
}

fn steps(call: &Call<'_>) -> Done<Vec<Step>> {
    let mut steps = Vec::new();
    let mut overflow = Overflow::Wrap;
    let mut rest = &call.words[2..];
    while let [name, after @ ..] = rest {
        rest = match (name.to_ascii_lowercase().as_slice(), after) {
            (b"get", [kind, offset, rest @ ..]) => {
                steps.push(Step::Get(Field::read(call, kind, offset)?));
                rest
            }
            (b"overflow", [how, rest @ ..]) => {
                overflow = match how.to_ascii_lowercase().as_slice() {
                    b"wrap" => Overflow::Wrap,
                    b"sat" => Overflow::Saturate,
                    b"fail" => Overflow::Fail,
                    _ => return Err(Failure::error("ERR Invalid OVERFLOW type specified")),
                };
                rest
            }
            (name @ (b"set" | b"incrby"), [kind, offset, number, rest @ ..]) => {
                let field = Field::read(call, kind, offset)?;
                let number = super::numbers::integer(number).ok_or(Failure::NO_INTEGER)?;
                steps.push(match name {
                    // Level 0 didn't look at it.
                    b"set" if call.level() == level::FIRST => {
                        Step::Set(field, number, Overflow::Wrap)
                    }
                    b"set" => Step::Set(field, number, overflow),
                    _ => Step::Add(field, number, overflow),
                });
                rest
            }
            _ => return Err(Failure::SYNTAX),
        };
    }
    Ok(steps)
}

fn answer(call: &mut Call<'_>, number: i128) -> Done {
    call.integer(i64::try_from(number).expect("a field has 64 bits at most"))
}

pub(super) fn bitfield_ro(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let steps = steps(call)?;
    let value = Draft::of(space, call.words[1])?;
    call.items(Answer::Array, steps.len())?;
    for step in steps {
        let Step::Get(field) = step else {
            return Err(Failure::error(
                "ERR BITFIELD_RO only supports the GET subcommand",
            ));
        };
        answer(call, field.get(&value))?;
    }
    Ok(())
}

pub(super) fn bitfield(space: &mut Keyspace, call: &mut Call<'_>) -> Done {
    let steps = steps(call)?;
    let mut value = Draft::of(space, call.words[1])?;
    let ends = steps.iter().filter_map(|step| match step {
        Step::Get(_) => None,
        Step::Set(field, _, _) | Step::Add(field, _, _) => Some(field.end()),
    });
    let (writes, end) = (ends.clone().count(), ends.max());
    let length = value.old.len().max(end.unwrap_or(0));
    call.check_growth(space, call.words[1], value.old.len(), length)?;
    edit::spend(call, value.old, length, (writes, 0))?;
    call.items(Answer::Array, steps.len())?;
    for step in steps {
        match step {
            Step::Get(field) => answer(call, field.get(&value))?,
            Step::Set(field, number, overflow) => {
                let number = match field.signed {
                    true => i128::from(number),
                    false => i128::from(number.cast_unsigned()),
                };
                match field.fit(number, overflow) {
                    Some(number) => {
                        answer(call, field.get(&value))?;
                        field.set(&mut value, number);
                    }
                    None => call.answer(Answer::Null)?,
                }
            }
            Step::Add(field, by, overflow) => {
                match field.fit(field.get(&value) + i128::from(by), overflow) {
                    Some(sum) => {
                        field.set(&mut value, sum);
                        answer(call, sum)?;
                    }
                    None => call.answer(Answer::Null)?,
                }
            }
        }
    }
    let changes = value.changes();
    if end.is_some()
        && (call.level() < level::BATCHES || !changes.is_empty() || length > value.old.len())
    {
        let parts: Vec<_> = changes.iter().map(|(at, run)| (*at, &run[..])).collect();
        edit::write(space, call, length, &parts);
    }
    Ok(())
}
