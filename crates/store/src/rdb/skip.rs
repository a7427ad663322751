//! Names and skips what the store lacks: the data of modules, the arrays of Redis 8.8, and the path hashes of Valkey 9.2.

use super::input::Input;
use super::{Problem, Read, VALKEY_VERSION, kind};

/// The first version with arrays.
const VERSION_WITH_ARRAYS: u16 = 14;

/// Reads the start of a value that the store lacks, and returns its type's name. Of another value it
/// reads nothing.
pub(super) fn unsupported(input: &mut Input<'_>, kind: u8, version: u16) -> Read<Option<String>> {
    Ok(match kind {
        kind::MODULE => Some(module_name(input.number()?)),
        kind::ARRAY if (VERSION_WITH_ARRAYS..VALKEY_VERSION).contains(&version) => {
            Some("array".into())
        }
        kind::VALKEY_PATH_HASH if version > VALKEY_VERSION => Some("pathhash".into()),
        _ => None,
    })
}

/// Skips the rest of such a value.
pub(super) fn value(input: &mut Input<'_>, kind: u8) -> Read {
    match kind {
        kind::ARRAY => array(input),
        kind::VALKEY_PATH_HASH => path_hash(input),
        _ => module_data(input),
    }
}

/// The ID of a module's type is nine characters of six bits, and a version.
fn module_name(id: u64) -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let digit = |at: u32| char::from(DIGITS[(id >> (58 - 6 * at) & 63) as usize]);
    (0..9).map(digit).collect()
}

/// Skips what a module has saved after its ID. Each of its values says what it is.
pub(super) fn module_data(input: &mut Input<'_>) -> Read {
    loop {
        match input.number()? {
            0 => return Ok(()),
            1 | 2 => _ = input.number()?,
            3 => _ = input.array::<4>()?,
            4 => _ = input.array::<8>()?,
            5 => drop(input.string()?),
            _ => return Err(Problem::Damaged("invalid data of a module")),
        }
    }
}

/// The number of elements, perhaps the index of the next insertion, and each element's index, tag and value.
fn array(input: &mut Input<'_>) -> Read {
    let count = input.number()?;
    if input.number()? != 0 {
        input.number()?;
    }
    for _ in 0..count {
        match (input.number()?, input.number()?) {
            (_, 0 | 3) => drop(input.string()?),
            (_, 1 | 2) => _ = input.array::<8>()?,
            _ => return Err(Problem::Damaged("invalid element of an array")),
        }
    }
    Ok(())
}

/// The number of paths, and each path with its number of fields, and their names and values.
fn path_hash(input: &mut Input<'_>) -> Read {
    for _ in 0..input.number()? {
        input.string()?;
        for _ in 0..input.number()? {
            let _field = (input.string()?, input.string()?);
        }
    }
    Ok(())
}
