//! The replies that are kept for one session.

use alloc::collections::VecDeque;
use alloc::sync::Arc;

use crate::ids::RequestNumber;
use crate::pieces::{RECORD_FRONT, digest_of_numbered};

/// Bytes that a reply counts towards the limit besides its own.
pub(super) const REPLY_OVERHEAD: usize = 16;

/// A reply of up to so many bytes is copied. With an allocation of its own, forgetting it would touch
/// memory that has long left the processor's cache, at each op.
const SHORT_BYTES: usize = 128;

/// The replies to a session's last requests, the newest at the back.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Replies {
    /// The length and the hash of each.
    kept: VecDeque<(usize, u64)>,
    /// The bytes of the short ones, one behind the other.
    short: VecDeque<u8>,
    /// The others. Clones share their bytes.
    long: VecDeque<Arc<[u8]>>,
    /// Their bytes, as they count towards the limit.
    bytes: usize,
    /// The wrapping sum of all hashes.
    sum: u64,
}

impl Replies {
    pub(super) fn len(&self) -> usize {
        self.kept.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// A digest of all of them, at no cost.
    pub(super) fn sum(&self) -> u64 {
        self.sum
    }

    /// How many bytes they have as records.
    pub(super) fn length(&self) -> u64 {
        (self.bytes - self.len() * (REPLY_OVERHEAD - RECORD_FRONT)) as u64
    }

    /// The reply to the request that was executed `age` requests before the newest.
    pub(super) fn of_age(&self, age: usize) -> Option<Arc<[u8]>> {
        self.after(self.len().checked_sub(age)?.checked_sub(1)?)
            .next()
    }

    /// All but so many of the oldest, in order.
    pub(super) fn after(&self, oldest: usize) -> impl Iterator<Item = Arc<[u8]>> {
        let (mut short, mut long) = (0, 0);
        let places = self.kept.iter().map(move |&(length, _)| match length {
            ..=SHORT_BYTES => {
                short += length;
                (length, short - length)
            }
            _ => {
                long += 1;
                (length, long - 1)
            }
        });
        places.skip(oldest).map(|(length, at)| match length {
            ..=SHORT_BYTES => self.short.range(at..at + length).copied().collect(),
            _ => Arc::clone(&self.long[at]),
        })
    }

    /// Adds the reply to the session's next request. Returns a long one's bytes, to be shared.
    pub(super) fn push(&mut self, request: RequestNumber, reply: &[u8]) -> Option<&Arc<[u8]>> {
        let hash = digest_of_numbered(request.0, reply).0;
        self.bytes += REPLY_OVERHEAD + reply.len();
        self.sum = self.sum.wrapping_add(hash);
        self.kept.push_back((reply.len(), hash));
        if reply.len() <= SHORT_BYTES {
            self.short.extend(reply);
            return None;
        }
        self.long.push_back(reply.into());
        self.long.back()
    }

    /// Forgets the oldest one.
    pub(super) fn pop(&mut self) {
        if let Some((length, hash)) = self.kept.pop_front() {
            self.bytes -= REPLY_OVERHEAD + length;
            self.sum = self.sum.wrapping_sub(hash);
            match length {
                ..=SHORT_BYTES => drop(self.short.drain(..length)),
                _ => drop(self.long.pop_front()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SplitMix64;

    #[test]
    fn short_and_long_replies_are_found_again_in_any_mix() {
        let (mut replies, mut model) = (Replies::default(), VecDeque::new());
        let mut random = SplitMix64(3);
        for number in 0..1000 {
            let length = [0, 1, 50, SHORT_BYTES, SHORT_BYTES + 1][random.next() as usize % 5];
            let reply: Arc<[u8]> = (0..length).map(|_| random.next() as u8).collect();
            replies.push(RequestNumber(number), &reply);
            model.push_front(reply);
            if model.len() > 7 {
                replies.pop();
                model.pop_back();
            }
            for age in 0..9 {
                assert_eq!(replies.of_age(age).as_ref(), model.get(age));
            }
        }
    }
}
