//! Records: the units that log files consist of.
//!
//! ```text
//!  0  magic 32 | kind 8 | 0 8 | version 16
//!                     "ELOG"; see `Kind`; see `format.rs`
//!  8  payload's length  in bytes, without the padding
//! 16  synced            bytes of the file that were durable when this record was written
//! 24  check             SipHash-2-4 over file number, offset, the 24 bytes above, and the payload
//! 32  payload           postcard (or bytes as they are), padded with zeros to 8 bytes
//! ```
//! All little-endian. The check covers the record's place, so that the remains of an earlier file
//! are never taken for a record of this one. The front and the check are the same in every version,
//! but for long records of version 4: there SipHash takes the XXH3 of the payload. A file's first record is short.

use std::hash::Hasher as _;

use electrode_vr::rules::{Rule, kept};
use postcard::{DecodeError, DeserializerError, UnexpectedEnd};
use serde::Serialize;
use serde::de::DeserializeOwned;
use siphasher::sip::SipHasher24;
use twox_hash::XxHash3_64;

use crate::format::{FORMAT, FORMAT_WITH_XXH3};

/// "ELOG".
const MAGIC: u32 = 0x474f_4c45;
/// Bytes before the payload.
pub(crate) const FRONT_BYTES: usize = 32;
/// Records begin at multiples of this many bytes.
pub(crate) const ALIGNMENT: usize = 8;
/// postcard's error for bytes that end inside a value.
pub(crate) const CUT_SHORT: DeserializerError<UnexpectedEnd, !> =
    DeserializerError::Decode(DecodeError::Pop(UnexpectedEnd));
/// A record is long with more bytes of payload than this.
const LONG_BYTES: usize = 256;
/// The key is fixed: the check finds damage, not forgery.
const KEY: (u64, u64) = (0x656c_6563_7472_6f64, 0x652d_6c6f_672d_6469);

/// The type of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    /// The first record of a file.
    Header = 1,
    /// An [`electrode_vr::Write`].
    Write = 2,
    /// How much is durable, in a file of its own.
    Mark = 3,
    /// The promise, in a file of its own.
    Promise = 4,
    /// The first record of a checkpoint's file.
    Checkpoint = 5,
    /// A part of a checkpoint's content: the payload is those bytes.
    Piece = 6,
    /// The first record of a saved state.
    Saved = 7,
    /// The same for a saved state with the log after its checkpoint.
    SavedWithLog = 8,
}

/// A record that was read.
#[derive(Debug)]
pub(crate) struct Record<'a> {
    pub(crate) kind: u8,
    /// Bytes of the file that were durable when the record was written.
    pub(crate) synced: u64,
    pub(crate) payload: &'a [u8],
    /// The offset of the next record.
    pub(crate) end: usize,
}

impl Record<'_> {
    /// The payload, if it is one of this kind.
    pub(crate) fn read<T: DeserializeOwned>(&self, kind: Kind) -> Option<T> {
        if self.kind != kind as u8 {
            return None;
        }
        postcard::from_bytes(self.payload).ok()
    }
}

/// Appends a record to `out`; its place will be `offset` in file `number`.
pub(crate) fn encode(
    kind: Kind,
    number: u64,
    offset: u64,
    synced: u64,
    payload: &impl Serialize,
    out: &mut Vec<u8>,
) {
    encode_in((FORMAT, kind), number, offset, synced, payload, out);
}

/// The same in this version.
pub(crate) fn encode_in(
    (version, kind): (u16, Kind),
    number: u64,
    offset: u64,
    synced: u64,
    payload: &impl Serialize,
    out: &mut Vec<u8>,
) {
    let start = out.len();
    out.extend_from_slice(&[0; FRONT_BYTES]);
    postcard::to_extend(payload, out).expect("memory takes any record");
    seal((version, kind), number, offset, synced, out, start);
}

/// The same with a payload that is these very bytes.
pub(crate) fn encode_bytes(
    (version, kind): (u16, Kind),
    number: u64,
    offset: u64,
    synced: u64,
    payload: &[u8],
    out: &mut Vec<u8>,
) {
    let start = out.len();
    out.extend_from_slice(&[0; FRONT_BYTES]);
    out.extend_from_slice(payload);
    seal((version, kind), number, offset, synced, out, start);
}

/// How long a record with so many bytes of payload is.
pub(crate) fn padded(payload: u64) -> u64 {
    FRONT_BYTES as u64 + payload.next_multiple_of(ALIGNMENT as u64)
}

/// Pads the payload, and fills in the front of the record that begins at `start`.
fn seal(
    (version, kind): (u16, Kind),
    number: u64,
    offset: u64,
    synced: u64,
    out: &mut Vec<u8>,
    start: usize,
) {
    let length = out.len() - start - FRONT_BYTES;
    out.resize(start + FRONT_BYTES + length.next_multiple_of(ALIGNMENT), 0);
    let front = &mut out[start..];
    front[0..4].copy_from_slice(&MAGIC.to_le_bytes());
    front[4] = kind as u8;
    front[6..8].copy_from_slice(&version.to_le_bytes());
    front[8..16].copy_from_slice(&(length as u64).to_le_bytes());
    front[16..24].copy_from_slice(&synced.to_le_bytes());
    let check = check(number, offset, front);
    front[24..32].copy_from_slice(&check.to_le_bytes());
}

/// The version of the record at the start of a file's bytes, if that record is whole and undamaged.
pub(crate) fn version_at(bytes: &[u8], number: u64) -> Option<u16> {
    decode_any(bytes, number, 0).map(|(version, _)| version)
}

/// The record at `offset` of a file's bytes, if it is whole, undamaged and of this version.
pub(crate) fn decode(bytes: &[u8], number: u64, offset: usize) -> Option<Record<'_>> {
    let mut record = decode_at(bytes.get(offset..)?, number, offset as u64)?;
    record.end += offset;
    Some(record)
}

/// The record that these bytes of a file begin with, if it is whole, undamaged and of this version.
/// They are at `offset` in the file; `end` counts from there.
pub(crate) fn decode_at(bytes: &[u8], number: u64, offset: u64) -> Option<Record<'_>> {
    let (version, record) = decode_any(bytes, number, offset)?;
    matches!(version, FORMAT | FORMAT_WITH_XXH3).then_some(record)
}

/// The same of any version, and that version.
pub(crate) fn decode_any(rest: &[u8], number: u64, offset: u64) -> Option<(u16, Record<'_>)> {
    let front = rest.get(..FRONT_BYTES)?;
    let word = |at: usize| u64::from_le_bytes(front[at..at + 8].try_into().expect("8 bytes"));
    if front[0..4] != MAGIC.to_le_bytes() {
        return None;
    }
    let length = usize::try_from(word(8)).ok()?;
    let end = FRONT_BYTES.checked_add(length.checked_next_multiple_of(ALIGNMENT)?)?;
    if end > rest.len() {
        return None;
    }
    let intact = check(number, offset, &rest[..end]) == word(24);
    if !intact && kept(Rule::RecordsChecked) {
        return None;
    }
    // The first version had zeros in this field.
    let version = u16::from_le_bytes([front[6], front[7]]).max(1);
    let record = Record {
        kind: front[4],
        synced: word(16),
        payload: &rest[FRONT_BYTES..FRONT_BYTES + length],
        end,
    };
    Some((version, record))
}

/// Whether these last bytes of a file are what an interrupted write leaves of a record with a `T`, in a file that is
/// never synced. A damaged length also points beyond the file's end, but then the whole `T` is there.
pub(crate) fn is_unfinished<T: DeserializeOwned>(rest: &[u8]) -> bool {
    let magic = MAGIC.to_le_bytes();
    if !rest.starts_with(&magic) {
        return magic.starts_with(rest);
    }
    let Some((front, payload)) = rest.split_at_checked(FRONT_BYTES) else {
        return true;
    };
    let word = |at: usize| u64::from_le_bytes(front[at..at + 8].try_into().expect("8 bytes"));
    let length = word(8);
    let is_payload_cut = match postcard::take_from_bytes::<T>(payload) {
        Ok((_, padding)) => {
            (payload.len() - padding.len()) as u64 == length && padded(length) > rest.len() as u64
        }
        Err(error) => error == CUT_SHORT && length > payload.len() as u64,
    };
    is_payload_cut && word(16) == 0
}

/// Changes the version of a file's first record, as if that version had written it; false if there
/// is no record.
pub(crate) fn restamp(bytes: &mut [u8], number: u64, version: u16) -> bool {
    let Some((_, Record { end, .. })) = decode_any(bytes, number, 0) else {
        return false;
    };
    bytes[6..8].copy_from_slice(&version.to_le_bytes());
    let check = check(number, 0, &bytes[..end]);
    bytes[24..32].copy_from_slice(&check.to_le_bytes());
    true
}

fn check(number: u64, offset: u64, record: &[u8]) -> u64 {
    let mut hasher = SipHasher24::new_with_keys(KEY.0, KEY.1);
    hasher.write(&number.to_le_bytes());
    hasher.write(&offset.to_le_bytes());
    hasher.write(&record[..24]);
    let payload = &record[FRONT_BYTES..];
    match payload.len() > LONG_BYTES && record[6..8] == FORMAT_WITH_XXH3.to_le_bytes() {
        true => hasher.write(&XxHash3_64::oneshot(payload).to_le_bytes()),
        false => hasher.write(payload),
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_read_back_where_it_stands_and_nowhere_else() {
        let mut bytes = vec![0; 16];
        encode(Kind::Write, 3, 16, 8, &"payload", &mut bytes);
        let record = decode(&bytes, 3, 16).unwrap();
        assert_eq!((record.synced, record.end), (8, bytes.len()));
        assert_eq!(
            record.read::<String>(Kind::Write).as_deref(),
            Some("payload")
        );
        assert_eq!(record.read::<String>(Kind::Header), None);
        assert!(decode(&bytes, 4, 16).is_none(), "another file");
        assert!(decode(&bytes[8..], 3, 8).is_none(), "another place");
    }

    #[test]
    fn every_flipped_bit_and_every_cut_is_noticed() {
        for (version, length) in [
            (FORMAT, 8),
            (FORMAT_WITH_XXH3, LONG_BYTES),
            (FORMAT_WITH_XXH3, LONG_BYTES + 1),
        ] {
            let mut good = Vec::new();
            encode_bytes((version, Kind::Piece), 0, 0, 0, &vec![7; length], &mut good);
            assert_eq!(decode(&good, 0, 0).unwrap().payload.len(), length);
            for at in 0..good.len() {
                let mut bad = good.clone();
                bad[at] ^= 1;
                assert!(decode(&bad, 0, 0).is_none(), "byte {at}");
                assert!(decode(&good[..at], 0, 0).is_none(), "cut at {at}");
            }
        }
    }

    #[test]
    fn lengths_that_lie_are_no_record() {
        for length in [u64::MAX, u64::MAX - 31, 1 << 40] {
            let mut bytes = Vec::new();
            encode(Kind::Write, 0, 0, 0, &1_u64, &mut bytes);
            bytes[8..16].copy_from_slice(&length.to_le_bytes());
            assert!(decode(&bytes, 0, 0).is_none());
        }
    }
}
