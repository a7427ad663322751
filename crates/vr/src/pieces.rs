//! Snapshots: a state as a sequence of bytes that is read, and put together again, in pieces.
//!
//! A replica takes a snapshot in one step, so that takes no time that grows with the state. It
//! reads the bytes later, a piece at a time, while it executes more ops: for the disk, and for
//! replicas that fetch its state. An offset names the same byte at every replica that has the same
//! state. So a transfer can go on with another replica.

use alloc::vec::Vec;
use core::fmt::Debug;
use core::hash::Hasher;

use siphasher::sip::SipHasher13;

use crate::ids::Digest;
use crate::state_machine::RestoreError;

/// A snapshot: a state machine's state at one op, which is read and rebuilt in chunks.
///
/// `Vec<u8>` is one, for states of up to some hundred kilobytes: their bytes are copied at each
/// checkpoint. A larger state needs a type whose clones share their data (a persistent map), and
/// that keeps its length and its digest up to date.
pub trait Pieces: Clone + Default + Debug + Send + Sync + 'static {
    /// Its size in bytes; while it is being rebuilt, the bytes received so far.
    fn length(&self) -> u64;

    /// The bytes from `offset` on: `count` of them, or fewer at the end. Equal states have equal
    /// bytes. The time that this takes must not grow with the state.
    fn piece(&self, offset: u64, count: usize) -> Vec<u8>;

    /// The same for a peer or a backup, which repeat their requests. `None`: the bytes aren't available now.
    #[doc(hidden)]
    fn piece_to_send(&self, offset: u64, count: usize) -> Option<Vec<u8>> {
        Some(self.piece(offset, count))
    }

    /// Appends the next chunk, which may end anywhere. The first is added to [`Default::default`].
    ///
    /// # Errors
    /// The bytes aren't part of such a snapshot.
    fn add(&mut self, piece: &[u8]) -> Result<(), RestoreError>;

    /// Whether restoring this whole snapshot would return quickly. If not, it may prepare that in the background, and
    /// is asked again soon. It may be restored nevertheless, or never.
    #[doc(hidden)]
    fn is_ready_to_restore(&self) -> bool {
        true
    }

    /// Equal states have equal digests, and others don't. A rebuilt snapshot is used only if it has the
    /// original's digest. The time that this takes must not grow with the state.
    fn digest(&self) -> Digest;

    /// `Some` if another thread has to encode this snapshot first. Until [`Pieces::prepare`] returns true, `length`, `digest`
    /// and `piece` then wait for that, so the replica's thread doesn't call them. The number is an estimate of the length.
    #[doc(hidden)]
    fn deferred_length(&self) -> Option<u64> {
        None
    }

    /// Whether these methods return at once. If not, a deferred snapshot begins the work, and is asked again later.
    #[doc(hidden)]
    fn prepare(&self, needed: Needed) -> bool {
        let _ = needed;
        true
    }
}

/// The methods of a deferred snapshot that are about to be called.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needed {
    /// Its length and its digest.
    Digest,
    /// Those and its bytes.
    Bytes,
}

/// The digests' key: fixed, since all replicas have to agree and the wire's authenticator keeps
/// strangers out.
pub(crate) const KEY: (u64, u64) = (0x656c_6563_7472_6f64, 0x652d_6c6f_672d_7631);

/// The digest of any bytes.
pub(crate) fn digest_of(bytes: &[u8]) -> Digest {
    Digest(SipHasher13::new_with_keys(KEY.0, KEY.1).hash(bytes))
}

/// The digest of a number and any bytes after it.
pub(crate) fn digest_of_numbered(number: u64, bytes: &[u8]) -> Digest {
    let mut hasher = SipHasher13::new_with_keys(KEY.0, KEY.1);
    hasher.write_u64(number.to_le());
    // `hash` goes on from what was written, and is faster than another `write`.
    Digest(hasher.hash(bytes))
}

/// The length and the digest that a `Vec<u8>` has, for bytes that come in chunks.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct RunningDigest {
    length: u64,
    hasher: SipHasher13,
}

impl Default for RunningDigest {
    fn default() -> RunningDigest {
        RunningDigest {
            length: 0,
            hasher: SipHasher13::new_with_keys(KEY.0, KEY.1),
        }
    }
}

impl RunningDigest {
    /// Takes the next bytes.
    pub fn add(&mut self, bytes: &[u8]) {
        self.length += bytes.len() as u64;
        self.hasher.write(bytes);
    }

    /// The number of bytes so far.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Their digest.
    #[must_use]
    pub fn digest(&self) -> Digest {
        Digest(self.hasher.finish())
    }
}

impl Pieces for Vec<u8> {
    fn length(&self) -> u64 {
        self.len() as u64
    }

    fn piece(&self, offset: u64, count: usize) -> Vec<u8> {
        let rest = usize::try_from(offset).ok().and_then(|at| self.get(at..));
        let rest = rest.unwrap_or_default();
        rest[..rest.len().min(count)].to_vec()
    }

    fn add(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        self.extend_from_slice(piece);
        Ok(())
    }

    fn digest(&self) -> Digest {
        digest_of(self)
    }
}

/// Most bytes that are reserved for a chunk before they come.
const RESERVED: usize = 256 << 10;

/// Cuts one chunk out of a longer sequence of bytes, which it receives incrementally. For
/// implementations of [`Pieces::piece`].
#[derive(Clone, Debug)]
pub struct Piece {
    /// Bytes that are still to be left out.
    skip: u64,
    count: usize,
    bytes: Vec<u8>,
}

impl Piece {
    /// A chunk of at most `count` bytes, after the first `skip` ones.
    #[must_use]
    pub fn new(skip: u64, count: usize) -> Piece {
        Piece {
            skip,
            count,
            bytes: Vec::with_capacity(count.min(RESERVED)),
        }
    }

    /// Whether the chunk is complete.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.bytes.len() >= self.count
    }

    /// Appends the next bytes of the sequence.
    pub fn put(&mut self, part: &[u8]) {
        let Some(rest) = usize::try_from(self.skip)
            .ok()
            .and_then(|skip| part.get(skip..))
        else {
            self.skip -= part.len() as u64;
            return;
        };
        self.skip = 0;
        let count = rest.len().min(self.count - self.bytes.len());
        self.bytes.extend_from_slice(&rest[..count]);
    }

    /// The chunk.
    #[must_use]
    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }
}

/// Bytes in front of each record: its length, little-endian.
pub const RECORD_FRONT: usize = size_of::<u32>();

/// Splits arriving bytes into length-prefixed records. For implementations of [`Pieces::add`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Records {
    /// The beginning of a record whose end hasn't come.
    rest: Vec<u8>,
}

impl Records {
    /// Appends the next bytes, and passes each complete record to `take`.
    ///
    /// # Errors
    /// That of `take`.
    pub fn add(
        &mut self,
        piece: &[u8],
        mut take: impl FnMut(&[u8]) -> Result<(), RestoreError>,
    ) -> Result<(), RestoreError> {
        self.rest.extend_from_slice(piece);
        let mut at = 0;
        while let Some((front, rest)) = self.rest[at..].split_first_chunk::<RECORD_FRONT>() {
            let length = usize::try_from(u32::from_le_bytes(*front)).unwrap_or(usize::MAX);
            let Some(record) = rest.get(..length) else {
                break;
            };
            take(record)?;
            at += RECORD_FRONT + length;
        }
        self.rest.drain(..at);
        Ok(())
    }

    /// How many bytes of an unfinished record are here.
    #[must_use]
    pub fn unfinished(&self) -> usize {
        self.rest.len()
    }
}

/// Two snapshots as one: the length of the first one (8 bytes, little-endian), then the bytes of
/// both.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Joined<A, B> {
    /// The length, as far as it has come.
    front: Vec<u8>,
    first: A,
    second: B,
}

impl<A: Pieces, B: Pieces> Joined<A, B> {
    /// Joins two snapshots.
    #[must_use]
    pub fn new(first: A, second: B) -> Joined<A, B> {
        Joined {
            front: first.length().to_le_bytes().to_vec(),
            first,
            second,
        }
    }

    /// An empty pair, whose second part starts from `second`.
    #[doc(hidden)]
    #[must_use]
    pub fn empty_with(second: B) -> Joined<A, B> {
        Joined {
            front: Vec::new(),
            first: A::default(),
            second,
        }
    }

    /// Both.
    #[must_use]
    pub fn both(&self) -> (&A, &B) {
        (&self.first, &self.second)
    }

    /// A piece, for which `read` gives the bytes of the second part.
    fn piece_with(
        &self,
        offset: u64,
        count: usize,
        read: impl FnOnce(u64, usize) -> Option<Vec<u8>>,
    ) -> Option<Vec<u8>> {
        let first = self.front.length();
        let second = first + self.first.length();
        let mut piece = self.front.piece(offset, count);
        let next = |piece: &[u8]| offset + piece.len() as u64;
        if piece.len() < count && next(&piece) < second {
            let at = next(&piece) - first;
            piece.extend(self.first.piece(at, count - piece.len()));
        }
        if piece.len() < count {
            let at = next(&piece) - second;
            if piece.is_empty() {
                return read(at, count);
            }
            piece.extend(read(at, count - piece.len())?);
        }
        Some(piece)
    }
}

impl<A: Pieces, B: Pieces> Pieces for Joined<A, B> {
    fn length(&self) -> u64 {
        self.front.length() + self.first.length() + self.second.length()
    }

    fn piece(&self, offset: u64, count: usize) -> Vec<u8> {
        let piece = self.piece_with(offset, count, |at, count| {
            Some(self.second.piece(at, count))
        });
        piece.expect("both parts are available")
    }

    fn piece_to_send(&self, offset: u64, count: usize) -> Option<Vec<u8>> {
        self.piece_with(offset, count, |at, count| {
            self.second.piece_to_send(at, count)
        })
    }

    fn add(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        let missing = size_of::<u64>() - self.front.len();
        let (front, rest) = piece.split_at(piece.len().min(missing));
        self.front.extend_from_slice(front);
        let Some(length) = self.front.first_chunk().copied().map(u64::from_le_bytes) else {
            return Ok(());
        };
        let missing = length.saturating_sub(self.first.length());
        let missing = usize::try_from(missing).unwrap_or(usize::MAX);
        let (first, second) = rest.split_at(rest.len().min(missing));
        if !first.is_empty() {
            self.first.add(first)?;
        }
        if !second.is_empty() {
            self.second.add(second)?;
        }
        Ok(())
    }

    fn is_ready_to_restore(&self) -> bool {
        self.first.is_ready_to_restore() & self.second.is_ready_to_restore()
    }

    fn digest(&self) -> Digest {
        let digests = [self.first.digest(), self.second.digest()];
        digest_of(&digests.map(|digest| digest.0.to_le_bytes()).concat())
    }

    /// Only the second part may be deferred, since the front has the length of the first.
    fn deferred_length(&self) -> Option<u64> {
        Some(self.second.deferred_length()? + self.front.length() + self.first.length())
    }

    fn prepare(&self, needed: Needed) -> bool {
        self.second.prepare(needed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads it in pieces of this length, and puts it together again.
    fn copied<P: Pieces>(snapshot: &P, count: usize) -> P {
        let mut copy = P::default();
        while copy.length() < snapshot.length() {
            let piece = snapshot.piece(copy.length(), count);
            assert!(!piece.is_empty() && piece.len() <= count);
            copy.add(&piece).unwrap();
        }
        assert_eq!(copy.digest(), snapshot.digest());
        copy
    }

    #[test]
    fn joined_snapshots_come_back_from_pieces_of_any_length() {
        let inner = Joined::new(b"second".to_vec(), Vec::new());
        let joined = Joined::new(b"first".to_vec(), inner);
        let whole = joined.piece(0, 1000);
        assert_eq!(whole.len() as u64, joined.length());
        for count in 1..=whole.len() {
            assert_eq!(copied(&joined, count), joined);
            for offset in 0..=whole.len() {
                let end = whole.len().min(offset + count);
                assert_eq!(joined.piece(offset as u64, count), whole[offset..end]);
            }
        }
        assert_eq!(joined.piece(1000, 5), []);
        assert_eq!(joined.piece(u64::MAX, 5), []);
    }

    #[test]
    fn records_are_given_when_they_are_whole() {
        let bytes = [&[3, 0, 0, 0][..], b"abc", &[0; 4], &[9, 0, 0, 0], b"d"].concat();
        for count in 1..=bytes.len() {
            let (mut records, mut taken) = (Records::default(), Vec::new());
            for piece in bytes.chunks(count) {
                let take = |record: &[u8]| {
                    taken.push(record.to_vec());
                    Ok(())
                };
                records.add(piece, take).unwrap();
            }
            assert_eq!(taken, [b"abc".to_vec(), Vec::new()]);
            assert_eq!(records.unfinished(), 5);
        }
    }
}
