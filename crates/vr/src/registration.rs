//! The log entry that registers a session (protocol.md, rule 7).
//!
//! All replicas have to evict the same session for it. So everything that decides this is in the
//! entry, or follows from the entries before it. The age of a session is an op number, not a time:
//! the primary says up to which op everything is long past by its clock.

use crate::ids::{ClientId, OpNumber, QuotaClass, RequestNumber, Token};
use crate::message::Entry;

/// Bytes of a registration's op: class, `idle`, `unused`, each little-endian.
const BYTES: usize = 24;

/// A registration. Its op number becomes the session's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The client's token.
    pub token: Token,
    /// The client's network.
    pub class: QuotaClass,
    /// Sessions that executed nothing after this op haven't been used lately.
    pub idle: OpNumber,
    /// Sessions that were registered up to this op have had time for their first request.
    pub unused: OpNumber,
}

impl Registration {
    /// The registration as a log entry.
    #[must_use]
    pub fn entry(self) -> Entry {
        let words = [self.class.0, self.idle.0, self.unused.0];
        let op: crate::Payload = words.iter().flat_map(|word| word.to_le_bytes()).collect();
        debug_assert_eq!(op.len(), BYTES);
        Entry::untimed(ClientId::NOBODY, RequestNumber(self.token.0), op)
    }

    /// The registration in a log entry; `None` if the entry isn't one, or is malformed.
    #[must_use]
    pub fn of(entry: &Entry) -> Option<Registration> {
        let bytes: &[u8; BYTES] = (*entry.op).try_into().ok()?;
        let (words, _) = bytes.as_chunks::<8>();
        let [class, idle, unused] = *words else {
            return None;
        };
        entry.is_registration().then_some(Registration {
            token: Token(entry.request.0),
            class: QuotaClass(u64::from_le_bytes(class)),
            idle: OpNumber(u64::from_le_bytes(idle)),
            unused: OpNumber(u64::from_le_bytes(unused)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_and_registration_are_inverses() {
        let registration = Registration {
            token: Token(u64::MAX),
            class: QuotaClass(2),
            idle: OpNumber(3),
            unused: OpNumber(4),
        };
        let entry = registration.entry();
        assert!(entry.is_registration() && !entry.is_read());
        assert_eq!(Registration::of(&entry), Some(registration));
        let short = Entry {
            op: entry.op[1..].into(),
            ..entry.clone()
        };
        assert_eq!(Registration::of(&short), None);
        let somebodys = Entry {
            client: ClientId(1),
            ..entry
        };
        assert_eq!(Registration::of(&somebodys), None);
    }

    #[test]
    fn a_class_is_a_network() {
        let class = |text: &str| QuotaClass::of(text.parse().unwrap());
        assert_eq!(class("10.0.1.2"), class("10.0.1.77"));
        assert_ne!(class("10.0.1.2"), class("10.0.2.2"));
        assert_eq!(class("10.0.1.2"), class("::ffff:10.0.1.3"));
        assert_eq!(class("fd00:1:2:3::9"), class("fd00:1:2:3:4::5"));
        assert_ne!(class("fd00:1:2:3::9"), class("fd00:1:2:4::9"));
    }
}
