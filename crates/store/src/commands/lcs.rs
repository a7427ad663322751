//! LCS: the longest common subsequence of two strings.

use std::ops::Range;

use super::{Call, Done, Failure, family};
use crate::answer::Answer;
use crate::data::keyspace::Keyspace;
use crate::data::value::Text;

family! { String:
    "lcs" -3 Read(lcs) [] (1 2 1) "7.0.0" "Returns the longest common subsequence of two strings."
        .since_level(level::BATCHES);
}

/// So many cells of the table take a step.
const CELLS_PER_STEP: usize = 16;

/// Bytes that are adjacent in both strings.
struct Match {
    left: Range<usize>,
    /// Where they start in the second string.
    right: usize,
}

fn string<'s>(space: &'s Keyspace, key: &[u8]) -> Done<Text<'s>> {
    let string = space
        .entry(key)
        .map_or(Some(Text::default()), |entry| entry.value.text());
    string.ok_or(Failure::error(
        "ERR The specified keys must contain string values",
    ))
}

/// The subsequence that Redis chooses, from the end.
fn matches(left: &[u8], right: &[u8]) -> Vec<Match> {
    if left.is_empty() || right.is_empty() {
        return Vec::new();
    }
    // A bit for each cell: whether dropping the byte of `left` leaves a longer subsequence.
    let mut drops_left = vec![0_u64; (left.len() * right.len()).div_ceil(64)];
    // The steps bound the product of the lengths, so the shorter one fits.
    let mut row = vec![0_u16; right.len()];
    let mut cell = 0;
    for byte in left {
        let (mut diagonal, mut before) = (0, 0);
        for (other, length) in right.iter().zip(&mut row) {
            let above = *length;
            drops_left[cell / 64] |= u64::from(above > before) << (cell % 64);
            *length = if byte == other {
                diagonal + 1
            } else {
                above.max(before)
            };
            (diagonal, before, cell) = (above, *length, cell + 1);
        }
    }
    let mut found: Vec<Match> = Vec::new();
    let (mut i, mut j) = (left.len(), right.len());
    while i > 0 && j > 0 {
        let cell = (i - 1) * right.len() + j - 1;
        if left[i - 1] == right[j - 1] {
            let adjacent = found.pop_if(|it| it.left.start == i && it.right == j);
            let end = adjacent.map_or(i, |it| it.left.end);
            (i, j) = (i - 1, j - 1);
            found.push(Match {
                left: i..end,
                right: j,
            });
        } else if drops_left[cell / 64] >> (cell % 64) & 1 == 1 {
            i -= 1;
        } else {
            j -= 1;
        }
    }
    found
}

fn lcs(space: &Keyspace, call: &mut Call<'_>) -> Done {
    let (left, right) = (string(space, call.words[1])?, string(space, call.words[2])?);
    let (mut only_length, mut indices, mut with_lengths, mut shortest) = (false, false, false, 0);
    let mut at = 3;
    while at < call.words.len() {
        match call.words[at].to_ascii_lowercase().as_slice() {
            b"len" => only_length = true,
            b"idx" => indices = true,
            b"withmatchlen" => with_lengths = true,
            b"minmatchlen" if at + 1 < call.words.len() => {
                at += 1;
                shortest = usize::try_from(call.number(at)?).unwrap_or(0);
            }
            _ => return Err(Failure::SYNTAX),
        }
        at += 1;
    }
    if only_length && indices {
        return Err(Failure::error(
            "ERR If you want both the length and indexes, please just use IDX.",
        ));
    }
    call.spend(left.len().saturating_mul(right.len()) / CELLS_PER_STEP)?;
    let [left, right] = match left.len().min(right.len()) {
        0 => Default::default(),
        _ => {
            // The table has a bit for each cell. Each byte may be copied, and has two more in the table's row.
            call.hold(left.len() * right.len() / 8, 1)?;
            call.hold(left.len() + right.len(), 3)?;
            [left, right].map(Text::bytes)
        }
    };
    let mut found = matches(&left, &right);
    let length = found.iter().map(|it| it.left.len()).sum();
    if only_length {
        return call.count(length);
    }
    if !indices {
        let parts: Vec<&[u8]> = found.into_iter().rev().map(|it| &left[it.left]).collect();
        return call.bulk(&parts.concat());
    }
    found.retain(|it| it.left.len() >= shortest);
    call.answer(Answer::Map(2))?;
    call.bulk(b"matches")?;
    call.items(Answer::Array, found.len())?;
    for Match { left, right } in found {
        call.answer(Answer::Array(2 + u32::from(with_lengths)))?;
        for start in [left.start, right] {
            call.answer(Answer::Array(2))?;
            call.count(start)?;
            call.count(start + left.len() - 1)?;
        }
        if with_lengths {
            call.count(left.len())?;
        }
    }
    call.bulk(b"len")?;
    call.count(length)
}
