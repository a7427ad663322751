//! A long string for a reply. It is sent from the store's memory, while the store goes on.

use crate::Kv;
use crate::batch::{Unit, Words};
use crate::data::value::Value;

/// A local GET of so many bytes ends with [`Outcome::Long`](crate::batch::Outcome::Long).
pub(crate) const SHARED_BYTES: usize = 64 << 10;

/// A string as it was when it was read.
#[derive(Clone, Debug, PartialEq)]
pub struct SharedString(Value);

impl Eq for SharedString {}

impl SharedString {
    /// Its length.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.text().unwrap_or_default().len()
    }

    /// Its bytes from an offset on.
    pub fn chunks(&self, offset: usize) -> impl Iterator<Item = &[u8]> {
        self.0
            .text()
            .unwrap_or_default()
            .chunks(offset..self.bytes())
    }
}

impl Kv {
    /// The reply to a unit's first command, if that is GET, and [`Kv::read_unit`] has just found it too long.
    #[must_use]
    pub fn shared_string(&self, unit: &Unit<'_>) -> Option<SharedString> {
        let (mut list, mut words) = (unit.commands, Words::new());
        list.next_into(&mut words);
        let [name, key] = words[..] else {
            return None;
        };
        self.space.select(unit.db);
        let value = self.space.entry(key)?.value;
        let is_get = name.eq_ignore_ascii_case(b"get") && !unit.atomic;
        (is_get && value.text().is_some()).then(|| SharedString(value.owned()))
    }
}
