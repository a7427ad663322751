//! Finds what belongs to a command's name, in any case. Every replica does that for every command.

use std::collections::HashMap;

use foldhash::fast::FixedState;

/// A table with names in lower case. A short name is looked up as a number, which needs no copy and no call.
#[derive(Debug)]
pub struct ByName<T> {
    short: HashMap<u64, T, FixedState>,
    long: HashMap<&'static [u8], T, FixedState>,
}

/// The bytes of a name of up to seven, in lower case, behind a bit that gives their length.
#[inline]
fn number_of(name: &[u8]) -> Option<u64> {
    (name.len() < size_of::<u64>()).then(|| {
        name.iter().fold(1, |number, byte| {
            number << 8 | u64::from(byte.to_ascii_lowercase())
        })
    })
}

impl<T: Copy> ByName<T> {
    /// The row with this name.
    #[inline]
    #[must_use]
    pub fn get(&self, name: &[u8]) -> Option<T> {
        match number_of(name) {
            Some(number) => self.short.get(&number).copied(),
            None => super::by_lower_case(name, |name| self.long.get(name).copied()),
        }
    }
}

impl<T> FromIterator<(&'static [u8], T)> for ByName<T> {
    fn from_iter<I: IntoIterator<Item = (&'static [u8], T)>>(rows: I) -> Self {
        let (mut short, mut long) = (HashMap::default(), HashMap::default());
        for (name, row) in rows {
            match number_of(name) {
                Some(number) => short.insert(number, row),
                None => long.insert(name, row),
            };
        }
        ByName { short, long }
    }
}
