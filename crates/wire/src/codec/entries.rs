//! Entries of the log, in the layout that the kernel uses as well: an [`EntryHeader`], then the op,
//! padded with zeros to 8 bytes.

use electrode_vr::migrated::Migrated;
use electrode_vr::{ClientId, Entry, Payload, RequestNumber, UnixTime};
use zerocopy::{FromBytes, IntoBytes};

use super::DecodeError;
use crate::header::{ENTRY_HEADER_BYTES, EntryHeader};

/// Each op is padded to a multiple of so many bytes.
const ALIGNMENT: usize = 8;

/// Appends the entries. Each has the lower half of its time; the whole time of the first one goes
/// into the message's header.
///
/// # Panics
/// An op is longer than a `u32` can say; limits keep ops far below.
pub(super) fn put_entries(entries: &[Entry], out: &mut Vec<u8>) {
    let of_entry = |entry: &Entry| size_of::<EntryHeader>() + entry.op.len().next_multiple_of(8);
    out.reserve(entries.iter().map(of_entry).sum());
    for entry in entries {
        out.extend_from_slice(header_of(entry).as_bytes());
        out.extend_from_slice(&entry.op);
        out.resize(out.len() + padding(entry.op.len()), 0);
    }
}

/// The same bytes as segments. Long ops are segments of their own, and aren't copied.
pub(super) fn segments_of(entries: &[Entry]) -> Vec<Payload> {
    const LONG: usize = 4 << 10;
    let (mut segments, mut short) = (Vec::new(), Vec::new());
    for entry in entries {
        short.extend_from_slice(header_of(entry).as_bytes());
        if entry.op.len() < LONG {
            short.extend_from_slice(&entry.op);
        } else {
            segments.extend([core::mem::take(&mut short).into(), entry.op.clone()]);
        }
        short.resize(short.len() + padding(entry.op.len()), 0);
    }
    segments.extend((!short.is_empty()).then(|| short.into()));
    segments
}

fn header_of(entry: &Entry) -> EntryHeader {
    let length = u32::try_from(entry.op.len()).expect("ops are bounded by Limits::op_bytes");
    EntryHeader {
        client: entry.client.0.into(),
        request: entry.request.0.into(),
        length: length.into(),
        time: low(entry.time).into(),
    }
}

/// The time of the first entry, as it stands in the header. Migrated entries have none.
pub(super) fn first_time(entries: &[Entry]) -> UnixTime {
    let first = entries.iter().find(|entry| Migrated::of(entry).is_none());
    first.map_or(UnixTime(0), |entry| entry.time)
}

fn low(time: UnixTime) -> u32 {
    (time.0 & u64::from(u32::MAX)) as u32
}

/// Reads `count` entries that fill `body` exactly; the padding has to be zeros, so that there is
/// one encoding only. `time` is the first one's. Times never fall, and from one op to the next they
/// rise by less than half of their bits can say, so the lower halves are enough for the others.
pub(super) fn take_entries(
    body: &[u8],
    count: u64,
    mut time: UnixTime,
) -> Result<Vec<Entry>, DecodeError> {
    // Each entry has a header of its own: a count that the body can't hold is refused before
    // anything is allocated.
    let most = body.len() / ENTRY_HEADER_BYTES;
    let count = usize::try_from(count).ok().filter(|count| *count <= most);
    let count = count.ok_or(DecodeError::Entries(
        "more entries than the body has room for",
    ))?;
    let mut entries = Vec::with_capacity(count);
    let mut rest = body;
    for _ in 0..count {
        let (header, after) = EntryHeader::ref_from_prefix(rest)
            .map_err(|_| DecodeError::Entries("an entry's header is cut off"))?;
        let length = usize::try_from(header.length.get()).unwrap_or(usize::MAX);
        let (op, after) = after
            .split_at_checked(length)
            .ok_or(DecodeError::Entries("an op is longer than the body"))?;
        let (zeros, after) = after
            .split_at_checked(padding(length))
            .ok_or(DecodeError::Entries("an op's padding is cut off"))?;
        if zeros.iter().any(|byte| *byte != 0) {
            return Err(DecodeError::Entries("an op's padding isn't zero"));
        }
        let mut entry = Entry {
            client: ClientId(header.client.get()),
            request: RequestNumber(header.request.get()),
            time: UnixTime(0),
            op: op.into(),
        };
        if Migrated::of(&entry).is_none() {
            // The kernel may have stored this message, so no time is refused.
            let later = header.time.get().wrapping_sub(low(time));
            time = UnixTime(time.0.saturating_add(u64::from(later)));
            entry.time = time;
        }
        entries.push(entry);
        rest = after;
    }
    if rest.is_empty() {
        Ok(entries)
    } else {
        Err(DecodeError::Entries("bytes follow the last entry"))
    }
}

fn padding(length: usize) -> usize {
    length.wrapping_neg() % ALIGNMENT
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: UnixTime = UnixTime((5 << 32) + 3);

    fn one_entry() -> Vec<u8> {
        let entry = Entry {
            client: ClientId(1),
            request: RequestNumber(2),
            time: TIME,
            op: b"hello".as_slice().into(),
        };
        let mut body = Vec::new();
        put_entries(&[entry], &mut body);
        body
    }

    #[test]
    fn an_op_is_padded_to_eight_bytes() {
        let body = one_entry();
        assert_eq!(body.len(), ENTRY_HEADER_BYTES + 8);
        assert_eq!(&body[ENTRY_HEADER_BYTES..], b"hello\0\0\0");
        assert_eq!(&body[20..24], &[3, 0, 0, 0]);
    }

    #[test]
    fn padding_that_is_not_zero_is_refused() {
        let mut body = one_entry();
        *body.last_mut().unwrap() = 1;
        assert_eq!(
            take_entries(&body, 1, TIME),
            Err(DecodeError::Entries("an op's padding isn't zero"))
        );
    }

    #[test]
    fn the_count_has_to_be_exact() {
        let body = one_entry();
        assert_eq!(
            take_entries(&body, 0, TIME),
            Err(DecodeError::Entries("bytes follow the last entry"))
        );
        assert_eq!(
            take_entries(&body, u64::MAX, TIME),
            Err(DecodeError::Entries(
                "more entries than the body has room for"
            ))
        );
        assert_eq!(
            take_entries(&[body.as_slice(), &[0; 23]].concat(), 2, TIME),
            Err(DecodeError::Entries("an entry's header is cut off"))
        );
    }

    #[test]
    fn an_op_that_claims_too_much_is_refused() {
        let mut body = one_entry();
        body[16..20].copy_from_slice(&9u32.to_le_bytes());
        assert_eq!(
            take_entries(&body, 1, TIME),
            Err(DecodeError::Entries("an op is longer than the body"))
        );
    }

    #[test]
    fn an_op_after_migrated_ones_keeps_its_whole_time() {
        let migrated = Migrated {
            digest: electrode_vr::Digest(7),
            op: Some(b"old"),
        };
        let mut entries = vec![migrated.entry()];
        entries.extend(take_entries(&one_entry(), 1, TIME).unwrap());
        let mut body = Vec::new();
        put_entries(&entries, &mut body);
        assert_eq!(take_entries(&body, 2, first_time(&entries)), Ok(entries));
    }

    #[test]
    fn times_never_fall_and_may_pass_the_end_of_their_lower_half() {
        let times = [
            (1 << 32) - 2,
            (1 << 32) - 2,
            (1 << 32) + 1,
            (1 << 32) + 3_600_001,
        ];
        let entry = |time| Entry {
            client: ClientId(1),
            request: RequestNumber(2),
            time: UnixTime(time),
            op: b"".as_slice().into(),
        };
        let entries = times.map(entry);
        let mut body = Vec::new();
        put_entries(&entries, &mut body);
        let first = first_time(&entries);
        assert_eq!(take_entries(&body, 4, first).unwrap(), entries);
        let last = UnixTime(u64::MAX - 1);
        let late = take_entries(&body, 4, last).unwrap();
        assert!(late.iter().all(|entry| entry.time >= last));
    }
}
