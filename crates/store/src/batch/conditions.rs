//! The conditions of EXEC, from level 7 on.

use crate::data::keyspace::Keyspace;

/// What a transaction requires of one key.
#[derive(Clone, Copy, Debug)]
pub struct Condition<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The string that it is compared with. `None`: only its existence counts.
    pub value: Option<&'a [u8]>,
    /// Whether it has to be equal, or exist.
    pub is_wanted: bool,
}

impl<'a> Condition<'a> {
    /// The conditions in EXEC's arguments. `None`: a syntax error.
    #[must_use]
    pub fn parse_all(mut words: &[&'a [u8]]) -> Option<Vec<Condition<'a>>> {
        let mut all = Vec::new();
        while let Some(option) = words.split_off_first() {
            let (compares, is_wanted) = match &option.to_ascii_lowercase()[..] {
                b"ifeq" => (true, true),
                b"ifne" => (true, false),
                b"xx" => (false, true),
                b"nx" => (false, false),
                _ => return None,
            };
            let key = words.split_off_first()?;
            let value = match compares {
                true => Some(*words.split_off_first()?),
                false => None,
            };
            all.push(Condition {
                key,
                value,
                is_wanted,
            });
        }
        Some(all)
    }

    /// The keys of a call of EXEC.
    #[must_use]
    pub fn keys(words: &[&'a [u8]]) -> Vec<&'a [u8]> {
        let all = Condition::parse_all(&words[1..]).unwrap_or_default();
        all.into_iter().map(|it| it.key).collect()
    }

    /// Appends it to what becomes [`Unit::watched`](super::Unit::watched).
    pub fn write(self, db: u8, watched: &mut super::Commands) {
        let flags = [self.value.is_some(), self.is_wanted].map(u8::from);
        watched.push(&[&[db], self.key, &flags, self.value.unwrap_or_default()]);
    }

    /// Reads what [`Condition::write`] has written after the database.
    pub(crate) fn read(words: &[&'a [u8]]) -> Option<Condition<'a>> {
        let &[key, &[compares, is_wanted], value] = words else {
            return None;
        };
        Some(Condition {
            key,
            value: (compares != 0).then_some(value),
            is_wanted: is_wanted != 0,
        })
    }

    /// Whether it holds in the selected database. `None`: it compares a key that is no string.
    pub(crate) fn holds(self, space: &Keyspace) -> Option<bool> {
        let is_met = match self.value {
            None => space.entry(self.key).is_some(),
            Some(value) => (space.text(self.key).ok()?).is_some_and(|it| it.is(value)),
        };
        Some(is_met == self.is_wanted)
    }
}
