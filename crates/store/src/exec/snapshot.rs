//! The store as a sequence of bytes, which is read and put together again in pieces: a record with
//! its clocks, then database by database each key in the order of their bytes.
//! All numbers are little-endian.
//!
//! ```text
//! record:  length of the rest (4) | the rest
//! clocks:  number of changes (8) | wall time (8) | elapsed time (8), from level 2 on
//!          | number of changes when level 3 was reached (8), from then on | flags (8), if any is set
//!          | the estimate's fall since the last measurement (8), if that flag is set
//!          | downtime (8), if that flag is set
//! key:     8 * database + type (1) | expiry (8) | version (8) | length of the key (4) | key
//!          | a string's bytes, or the number of elements (8), each of which is a record after it
//! element: of a list or a set its bytes; of a hash the length of the field (4), the field and the
//!          value; of a sorted set the score (8) and the member; of a stream a part's key, as a
//!          field, and the part
//! deadline: 0xffffffff (4) | expiry (8) | field
//! ```
//!
//! A hash whose fields have deadlines has a type of its own. They follow its fields, and count as elements.
//! So has a string that is held in chunks, from level 4 on. Those are its elements.
//! From level 7 on, the highest bit in the length of a part's key is the stream's [mark](Stream::marks).
//! A store that no op has reached has no bytes.

mod item;

use electrode_vr::pieces::{Piece, Pieces, RECORD_FRONT, Records};
use electrode_vr::{Digest, RestoreError};

use super::spool::Spooled;
use crate::Kv;
use crate::data::clocks::Clocks;
use crate::data::element::Element;
use crate::data::keyspace::{BulkAfter, Entry, INTERNAL, OwnedEntry};
use crate::data::tree::{Row, SortKey, TOGETHER, Together};
use crate::data::value::{
    CHUNK, Chunked, Hash, HashRef, LENGTH, List, Part as StreamPart, Rank, Rows, Set, Sorted,
    Stream, Text, Value, ValueRef, hash_of,
};
use crate::kv::{MAX_REDIS_KEY_BYTES, MAX_REDIS_VALUE_BYTES};
pub(super) use item::Item;

/// Bytes of a key's record without the key and the string.
const KEY_FRONT: usize = RECORD_FRONT + 1 + 8 + 8 + LENGTH;

/// The bits of a key's first byte that are its type. The others are its database.
const TYPE_BITS: u8 = 3;

/// The type of a hash with deadlines.
const HASH_WITH_DEADLINES: u8 = 6;

/// The type of a string that is held in chunks.
const CHUNKED: u8 = 7;

/// The flags: the group is in a cluster, it counts the footprint of level 5, it measures its memory, and it has had
/// downtime. A release refuses a flag that it doesn't know.
const IN_CLUSTER: u64 = 1;
const COUNTS_PACKED: u64 = 2;
const MEASURED: u64 = 4;
const DOWNTIME: u64 = 8;

/// The start of a deadline's record. No field is as long as this.
const DEADLINE: [u8; LENGTH] = [u8::MAX; LENGTH];

/// That mark, in the last byte of the length.
const MARK: u8 = 0x80;

/// The part of a snapshot that hasn't become an entry yet.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Arriving {
    records: Records,
    /// A database, and a key for it of which so many elements are missing.
    growing: Option<(u8, OwnedEntry, u64)>,
    /// Whether that key is a hash with deadlines.
    pub(crate) has_deadlines: bool,
    /// With this, finished entries are only in a file.
    pub(super) spooled: Option<Box<Spooled>>,
}

/// How many bytes an entry has in a snapshot.
#[inline]
pub(crate) fn entry_bytes(entry: &Entry<'_>) -> u64 {
    let count = match entry.value {
        ValueRef::String(..) => 0,
        _ => size_of::<u64>(),
    };
    (KEY_FRONT + entry.key.len() + count) as u64 + entry.value.bytes()
}

impl Pieces for Kv {
    fn length(&self) -> u64 {
        if let Some(spooled) = &self.arriving.spooled {
            return spooled.length;
        }
        let Arriving {
            records, growing, ..
        } = &self.arriving;
        let growing = growing
            .as_ref()
            .map_or(0, |(_, entry, _)| entry.view().bytes());
        let databases = self.space.databases();
        let entries: u64 = databases.map(|(_, it)| it.entries().bytes()).sum();
        self.clocks_bytes() + entries + growing + records.unfinished() as u64
    }

    fn piece(&self, offset: u64, count: usize) -> Vec<u8> {
        if let Some(spooled) = &self.arriving.spooled {
            return spooled.piece(offset, count);
        }
        if self.is_untouched() {
            return Vec::new();
        }
        let mut piece = None;
        let mut offset = offset.checked_sub(self.clocks_bytes()).unwrap_or_else(|| {
            let piece = piece.insert(Piece::new(offset, count));
            put_record(piece, &[&self.clocks_record()]);
            0
        });
        for (db, database) in self.space.databases() {
            if let Some(rest) = offset.checked_sub(database.entries().bytes()) {
                offset = rest;
                continue;
            }
            let (mut entries, skip) = database.entries().range_from_byte(offset);
            offset = 0;
            while let Some(entry) = &entries.next() {
                entries.prefetch_ahead();
                match &mut piece {
                    None => piece = Some(begin(db, entry, skip, count)),
                    Some(piece) if piece.is_full() => break,
                    Some(piece) => put_entry(db, entry, piece),
                }
            }
        }
        piece.map_or_else(Vec::new, Piece::into_bytes)
    }

    fn piece_to_send(&self, offset: u64, count: usize) -> Option<Vec<u8>> {
        match &self.arriving.spooled {
            Some(spooled) => spooled.piece_to_send(offset, count),
            None => Some(self.piece(offset, count)),
        }
    }

    fn add(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        if let Some(spooled) = &mut self.arriving.spooled {
            spooled.write(piece)?;
        }
        let mut records = std::mem::take(&mut self.arriving.records);
        let (mut whole, error) = (Vec::new(), |problem: &str| RestoreError(problem.to_owned()));
        let added = records.add(piece, |record| {
            whole.extend(self.take_record(record).map_err(error)?);
            match whole.len() {
                TOGETHER => self.add_entries(&mut whole).map_err(error),
                _ => Ok(()),
            }
        });
        self.arriving.records = records;
        added.and(self.add_entries(&mut whole).map_err(error))
    }

    fn is_ready_to_restore(&self) -> bool {
        self.space.sort_in_background()
    }

    fn digest(&self) -> Digest {
        let spooled = self.arriving.spooled.as_ref();
        if let Some(digest) = spooled.and_then(|it| it.whole) {
            return digest;
        }
        let entries = spooled.map_or(self.space.state().0, |it| it.digest());
        let parts = [&entries.to_le_bytes()[..], &self.clocks_record()];
        Digest(hash_of(&parts.concat()))
    }
}

impl Kv {
    fn is_untouched(&self) -> bool {
        self.space.state() == Default::default()
    }

    /// The first record, without its length.
    fn clocks_record(&self) -> Vec<u8> {
        let (
            _,
            changes,
            Clocks {
                wall,
                elapsed,
                downtime,
                ..
            },
        ) = self.space.state();
        let flags = u64::from(self.space.is_by_slots()) * IN_CLUSTER
            + u64::from(self.space.counts_packed) * COUNTS_PACKED
            + u64::from(self.space.fallen.is_some()) * MEASURED
            + u64::from(downtime != 0) * DOWNTIME;
        let numbers = [changes, wall]
            .into_iter()
            .chain(elapsed)
            .chain(self.space.bulk.0)
            .chain((flags != 0).then_some(flags))
            .chain(self.space.fallen)
            .chain((downtime != 0).then_some(downtime));
        numbers.flat_map(u64::to_le_bytes).collect()
    }

    /// How many bytes the first record takes.
    fn clocks_bytes(&self) -> u64 {
        match self.is_untouched() {
            true => 0,
            false => (RECORD_FRONT + self.clocks_record().len()) as u64,
        }
    }

    /// The key that is being put together: its database, what has come, and how many elements haven't.
    pub(crate) fn growing(&mut self) -> Option<&mut (u8, OwnedEntry, u64)> {
        self.arriving.growing.as_mut()
    }

    /// Whether a snapshot that was put together ends in the middle of an entry.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.arriving.records.unfinished() > 0 || self.arriving.growing.is_some()
    }

    /// Moves up to [`TOGETHER`] entries into their databases.
    fn add_entries(&mut self, entries: &mut Vec<(u8, OwnedEntry)>) -> Result<(), &'static str> {
        if let Some((db, _)) = entries.first() {
            let keys: Together<_> = entries.iter().map(|it| SortKey::of(&it.1.key)).collect();
            self.space.database(*db).prefetch_ascending(&keys);
        }
        let are_new = (entries.drain(..)).all(|(db, entry)| self.space.add(db, entry.view()));
        are_new.ok_or("a key comes twice")
    }

    /// Returns an entry that is whole now, with its database.
    fn take_record(&mut self, record: &[u8]) -> Result<Option<(u8, OwnedEntry)>, &'static str> {
        if self.is_untouched() {
            let (changes, rest) = number(record).ok_or("the clocks are cut off")?;
            let (wall, rest) = number(rest).ok_or("the clocks are cut off")?;
            let (elapsed, rest) = number(rest).map_or((None, rest), |(it, rest)| (Some(it), rest));
            let (bulk, rest) = number(rest).map_or((None, rest), |(it, rest)| (Some(it), rest));
            self.space.bulk = BulkAfter(bulk);
            let known = number(rest).filter(|(flags, _)| {
                (1..=IN_CLUSTER | COUNTS_PACKED | MEASURED | DOWNTIME).contains(flags)
            });
            let (flags, rest) = known.unwrap_or((0, rest));
            self.space.order_by_slots(flags & IN_CLUSTER != 0);
            self.space.counts_packed = flags & COUNTS_PACKED != 0;
            let (fallen, rest) = match flags & MEASURED {
                0 => (None, rest),
                _ => number(rest)
                    .map(|(fallen, rest)| (Some(fallen), rest))
                    .ok_or("the clocks are cut off")?,
            };
            self.space.fallen = fallen;
            let (downtime, rest) = match flags & DOWNTIME {
                0 => (0, rest),
                _ => number(rest).ok_or("the clocks are cut off")?,
            };
            let clocks = Clocks {
                wall,
                elapsed,
                downtime,
                is_importing: false,
            };
            self.space.set_clocks(changes, clocks);
            return match rest {
                [] if !self.is_untouched() => Ok(None),
                _ => Err("these are no clocks"),
            };
        }
        let (db, mut entry, missing) = match self.arriving.growing.take() {
            Some((db, mut entry, missing)) => {
                let item = Item::read(&entry.value, record, self.arriving.has_deadlines)?;
                match &mut self.arriving.spooled {
                    Some(spooled) => spooled.count_item(item),
                    None => item.add_to(&mut entry.value)?,
                }
                (db, entry, missing - 1)
            }
            None => {
                let entry = read_entry(record)?;
                self.arriving.has_deadlines = record[0] % (1 << TYPE_BITS) == HASH_WITH_DEADLINES;
                entry
            }
        };
        if missing > 0 {
            self.arriving.growing = Some((db, entry, missing));
            return Ok(None);
        }
        let has_deadlines = std::mem::take(&mut self.arriving.has_deadlines);
        if let Some(spooled) = &mut self.arriving.spooled {
            spooled.count_entry(db, &entry.view(), self.space.bulk);
            return Ok(None);
        }
        if has_deadlines && entry.value.view().deadlines().is_none() {
            return Err("the deadlines of a hash are missing");
        }
        if let Value::Stream(stream) = &mut entry.value {
            stream.end_loading();
        }
        Ok(Some((db, entry)))
    }
}

/// An entry's records from the one at this byte on: those that end within so many bytes, and at least up to
/// an element.
pub(crate) fn whole_records(entry: &Entry<'_>, offset: u64, bytes: usize) -> Vec<u8> {
    let left = usize::try_from(entry_bytes(entry) - offset).unwrap_or(usize::MAX);
    let mut count = if matches!(entry.value, ValueRef::String(..)) {
        left
    } else {
        bytes.clamp(1, left)
    };
    loop {
        let mut records = begin(0, entry, offset, count).into_bytes();
        let (mut rest, mut found) = (&records[..], 0);
        while let Some((_, after)) = name(rest) {
            (rest, found) = (after, found + 1);
        }
        if count == left || found > usize::from(offset == 0) {
            records.truncate(records.len() - rest.len());
            if matches!(entry.value, ValueRef::Stream(_)) {
                remove_marks(&mut records, usize::from(offset == 0));
            }
            return records;
        }
        count = left.min(4 * count);
    }
}

/// Removes the marks from whole records of a stream, except from the first `skipped`. The receiver may be below level 7.
fn remove_marks(records: &mut [u8], skipped: usize) {
    let (mut start, mut index) = (0, 0);
    while let Some((_, after)) = name(&records[start..]) {
        let end = records.len() - after.len();
        if index >= skipped {
            records[start + RECORD_FRONT + LENGTH - 1] &= !MARK;
        }
        (start, index) = (end, index + 1);
    }
}

/// The value in such records, which continue `known` or else start with the key's. `deadline` converts those of
/// fields.
pub(crate) fn read_value(
    known: Option<Value>,
    mut records: &[u8],
    level: u32,
    deadline: impl Fn(u64) -> u64,
) -> Result<Value, &'static str> {
    let mut next = || {
        let record;
        (record, records) = name(records)?;
        Some(record)
    };
    let mut value = match known {
        Some(value) => value,
        None => read_entry(next().ok_or("a key is cut off")?)?.1.value,
    };
    if matches!(value, Value::Chunked(_)) && level < crate::level::CHAINS {
        return Err("there is no such type");
    }
    while let Some(record) = next() {
        match Item::read(&value, record, true)? {
            Item::Deadline(expires, field) => Item::Deadline(deadline(expires), field),
            item => item,
        }
        .add_to(&mut value)?;
    }
    match records.is_empty() && value.len() > 0 {
        true => Ok(value),
        false => Err("an element is cut off"),
    }
}

fn put_record(piece: &mut Piece, parts: &[&[u8]]) {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    piece.put(&short(length));
    parts.iter().for_each(|part| piece.put(part));
}

fn short(length: usize) -> [u8; LENGTH] {
    let length = u32::try_from(length).expect("keys and elements are short");
    length.to_le_bytes()
}

/// Begins a piece at a byte of an entry.
fn begin(db: u8, entry: &Entry<'_>, skip: u64, count: usize) -> Piece {
    let front = (KEY_FRONT + entry.key.len() + 8) as u64;
    match skip.checked_sub(front) {
        Some(skip) if !matches!(entry.value, ValueRef::String(..)) => match entry.value {
            ValueRef::Chunked(chunked) => {
                const RECORD: u64 = (RECORD_FRONT + CHUNK) as u64;
                let first = usize::try_from(skip / RECORD).expect("the string is in memory");
                let mut piece = Piece::new(skip % RECORD, count);
                put_elements(
                    Text::Chunked(chunked).chunks(first * CHUNK..chunked.len()),
                    &mut piece,
                );
                piece
            }
            ValueRef::List(list) => begin_in(list.elements(), skip, count),
            ValueRef::Hash(hash) => begin_in_hash(hash, skip, count),
            ValueRef::Set(set) => begin_in(set.members(), skip, count),
            ValueRef::Sorted(sorted) => begin_in(sorted.members(), skip, count),
            ValueRef::Stream(stream) => {
                let (parts, skip) = stream.parts().range_from_byte(skip);
                let mut piece = Piece::new(skip, count);
                put_elements(parts.map(|row| (stream, stream.part_in(row))), &mut piece);
                piece
            }
            ValueRef::String(..) => unreachable!("a string has no elements"),
        },
        _ => {
            let mut piece = Piece::new(skip, count);
            put_entry(db, entry, &mut piece);
            piece
        }
    }
}

fn begin_in<'a, T: Row<View<'a>: Part>>(elements: Rows<'a, T>, skip: u64, count: usize) -> Piece {
    let (elements, skip) = elements.iter_from_byte(skip);
    let mut piece = Piece::new(skip, count);
    put_elements(elements, &mut piece);
    piece
}

fn begin_in_hash(hash: HashRef<'_>, skip: u64, count: usize) -> Piece {
    let Some((deadlines, skip)) = hash
        .deadlines()
        .zip(skip.checked_sub(hash.fields().bytes()))
    else {
        let mut piece = begin_in(hash.fields(), skip, count);
        put_deadlines(hash, &mut piece);
        return piece;
    };
    let (deadlines, skip) = deadlines.by_field().iter_from_byte(skip);
    let mut piece = Piece::new(skip, count);
    put_elements(deadlines, &mut piece);
    piece
}

fn put_deadlines(hash: HashRef<'_>, piece: &mut Piece) {
    if let Some(deadlines) = hash.deadlines() {
        put_elements(deadlines.by_field().iter(), piece);
    }
}

fn put_entry(db: u8, entry: &Entry<'_>, piece: &mut Piece) {
    let (kind, count) = match entry.value {
        ValueRef::String(..) => (0, None),
        ValueRef::Chunked(chunked) => (CHUNKED, Some(chunked.count())),
        ValueRef::List(list) => (1, Some(list.len())),
        ValueRef::Hash(hash) => match hash.deadlines() {
            None => (2, Some(hash.len())),
            Some(deadlines) => (
                HASH_WITH_DEADLINES,
                Some(hash.len() + deadlines.by_field().len()),
            ),
        },
        ValueRef::Set(set) => (3, Some(set.len())),
        ValueRef::Sorted(sorted) => (4, Some(sorted.len())),
        ValueRef::Stream(stream) => (5, Some(stream.parts().len())),
    };
    let count = count.map(|count| (count as u64).to_le_bytes());
    let rest: &[u8] = match (&count, entry.value) {
        (_, ValueRef::String(bytes, _)) => bytes,
        (count, _) => count.as_ref().map_or(&[], |count| count),
    };
    let mut front = [0; KEY_FRONT];
    let mut free = &mut front[..];
    for part in [
        &short(KEY_FRONT - RECORD_FRONT + entry.key.len() + rest.len())[..],
        &[db << TYPE_BITS | kind],
        &entry.expires.to_le_bytes(),
        &entry.version.to_le_bytes(),
        &short(entry.key.len()),
    ] {
        let place = free.split_off_mut(..part.len());
        place.expect("the front has room").copy_from_slice(part);
    }
    for part in [&front, entry.key.prefix, entry.key.rest, rest] {
        piece.put(part);
    }
    match entry.value {
        ValueRef::String(..) => {}
        ValueRef::Chunked(chunked) => {
            put_elements(Text::Chunked(chunked).chunks(0..chunked.len()), piece)
        }
        ValueRef::List(list) => put_elements(list.elements().iter(), piece),
        ValueRef::Hash(hash) => {
            put_elements(hash.fields().iter(), piece);
            put_deadlines(hash, piece);
        }
        ValueRef::Set(set) => put_elements(set.members().iter(), piece),
        ValueRef::Sorted(sorted) => put_elements(sorted.members().iter(), piece),
        ValueRef::Stream(stream) => {
            put_elements(stream.parts_from(0).map(|part| (stream, part)), piece)
        }
    }
}

/// An element of a value.
trait Part {
    fn put(&self, piece: &mut Piece);
}

fn put_elements(mut elements: impl Iterator<Item: Part>, piece: &mut Piece) {
    while !piece.is_full()
        && let Some(element) = elements.next()
    {
        element.put(piece);
    }
}

impl Part for &[u8] {
    fn put(&self, piece: &mut Piece) {
        put_record(piece, &[self]);
    }
}

impl Part for Element<'_> {
    fn put(&self, piece: &mut Piece) {
        put_record(piece, &[self]);
    }
}

impl Part for (Element<'_>, Element<'_>) {
    fn put(&self, piece: &mut Piece) {
        put_record(piece, &[&short(self.0.len()), &self.0, &self.1]);
    }
}

impl Part for Rank<'_> {
    fn put(&self, piece: &mut Piece) {
        put_record(piece, &[&self.score.number().to_le_bytes(), &self.member]);
    }
}

/// A deadline and its field.
impl Part for (u64, Element<'_>) {
    fn put(&self, piece: &mut Piece) {
        put_record(piece, &[&DEADLINE, &self.0.to_le_bytes(), &self.1]);
    }
}

impl Part for (&Stream, StreamPart<'_>) {
    fn put(&self, piece: &mut Piece) {
        let (stream, part) = *self;
        let key = part.key();
        let mut length = short(key.len());
        length[LENGTH - 1] |= u8::from(stream.marks(part)) * MARK;
        put_record(piece, &[&length, &key, &part.value()]);
    }
}

fn number(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (number, rest) = bytes.split_first_chunk()?;
    Some((u64::from_le_bytes(*number), rest))
}

/// Splits off bytes that have their length in front.
fn name(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
    rest.split_at_checked(length)
}

/// Reads a key's record. Returns its database, and how many elements are to come, too.
fn read_entry(record: &[u8]) -> Result<(u8, OwnedEntry, u64), &'static str> {
    let cut_off = "a key is cut off";
    let (kind, rest) = record.split_first().ok_or(cut_off)?;
    let (expires, rest) = number(rest).ok_or(cut_off)?;
    let (version, rest) = number(rest).ok_or(cut_off)?;
    let (key, rest) = name(rest).ok_or(cut_off)?;
    if key.len() > MAX_REDIS_KEY_BYTES || rest.len() > MAX_REDIS_VALUE_BYTES {
        return Err("an entry is too long");
    }
    let db = kind >> TYPE_BITS;
    if db > INTERNAL {
        return Err("there is no such database");
    }
    let value = match kind % (1 << TYPE_BITS) {
        0 => Value::String(rest.into()),
        1 => Value::List(List::default()),
        2 | HASH_WITH_DEADLINES => Value::Hash(Hash::default()),
        3 => Value::Set(Set::default()),
        4 => Value::Sorted(Sorted::default()),
        5 => Value::Stream(Stream::default()),
        _ => Value::Chunked(Chunked::default()),
    };
    let count = match value {
        Value::String(_) => 0,
        _ => match number(rest) {
            Some((count, [])) if count > 0 => count,
            _ => return Err("a value has no elements"),
        },
    };
    Ok((
        db,
        OwnedEntry {
            key: key.into(),
            value,
            expires,
            version,
        },
        count,
    ))
}
