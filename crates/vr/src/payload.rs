//! The bytes of an op, which the session, the log and the streams share.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::hash::{Hash, Hasher};
use core::ops::Deref;

/// A buffer of at least so many bytes is taken over. A shorter one is copied, which saves an allocation.
const LONG: usize = 4 << 10;

/// Immutable bytes. Clones share them.
#[derive(Clone)]
pub struct Payload(Form);

#[derive(Clone)]
enum Form {
    Copied(Arc<[u8]>),
    Taken(Arc<Vec<u8>>),
}

impl Deref for Payload {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Form::Copied(bytes) => bytes,
            Form::Taken(bytes) => bytes,
        }
    }
}

impl Default for Payload {
    fn default() -> Payload {
        Payload(Form::Copied(Arc::default()))
    }
}

impl From<&[u8]> for Payload {
    #[inline]
    fn from(bytes: &[u8]) -> Payload {
        Payload(Form::Copied(bytes.into()))
    }
}

impl<const N: usize> From<[u8; N]> for Payload {
    fn from(bytes: [u8; N]) -> Payload {
        bytes[..].into()
    }
}

impl From<Arc<[u8]>> for Payload {
    fn from(bytes: Arc<[u8]>) -> Payload {
        Payload(Form::Copied(bytes))
    }
}

impl From<Arc<Vec<u8>>> for Payload {
    fn from(bytes: Arc<Vec<u8>>) -> Payload {
        Payload(Form::Taken(bytes))
    }
}

impl From<Vec<u8>> for Payload {
    /// The log's bounds count lengths, so a buffer with much unused room is copied.
    fn from(bytes: Vec<u8>) -> Payload {
        match bytes.len() >= LONG && bytes.capacity() - bytes.len() <= bytes.len() / 16 {
            true => Arc::new(bytes).into(),
            false => bytes[..].into(),
        }
    }
}

impl FromIterator<u8> for Payload {
    fn from_iter<I: IntoIterator<Item = u8>>(bytes: I) -> Payload {
        Payload(Form::Copied(bytes.into_iter().collect()))
    }
}

impl PartialEq for Payload {
    fn eq(&self, other: &Payload) -> bool {
        **self == **other
    }
}

impl Eq for Payload {}

impl Hash for Payload {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_buffer_without_much_room_is_taken_over() {
        for (length, room, is_taken) in [(LONG, 0, true), (LONG - 1, 0, false), (LONG, LONG, false)]
        {
            let mut bytes = Vec::with_capacity(length + room);
            bytes.resize(length, 7);
            let (address, copy) = (bytes.as_ptr(), Payload::from(&bytes[..]));
            let payload = Payload::from(bytes);
            assert_eq!((payload.as_ptr() == address, &payload), (is_taken, &copy));
        }
        assert_eq!(size_of::<Payload>(), size_of::<Arc<[u8]>>());
    }
}
