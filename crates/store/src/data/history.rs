//! The last changes of the store, for those who follow them.
//!
//! Each replica remembers changes by itself. They are no part of the state: a snapshot has none, and
//! after one the memory begins anew.

mod prefixes;

use std::collections::VecDeque;

use electrode_vr::rules::{Rule, kept};

use super::defrag::{Pass, Relocate};
use super::value::{Joined, Text, Value, ValueRef};
use crate::answer::write_varint;
use crate::kv::{Changed, KvResult, MAX_ANSWER_BYTES, MAX_RESULT_BYTES, NewValue};
use crate::slot::ACROSS_MOVES;

/// Changes that are remembered, besides the rest of their first block.
const CHANGES: usize = 1 << 16;

/// Most bytes of changes that are remembered. A single block may have any size.
const BYTES: usize = 8 << 20;

/// Most bytes of older changes, which have lost their long values. They only end the watches of their own keys.
const STRIPPED_BYTES: usize = 2 << 20;

/// Most changes that one question visits.
const VISITED: usize = 1 << 12;

/// Most bytes of a change's number, its kind, and two lengths in a reply.
const FRONT: usize = 17;

/// Bytes of a block, unless it has a single longer change.
const BLOCK: usize = 8 << 10;

/// A value of at least so many bytes is shared with the store, and not copied.
const SHARED: usize = 256;

/// Most bytes of a block's shared values, unless it has a single longer one.
const SHARED_BLOCK: usize = 128 << 10;

/// What the present op has changed, if anybody remembers it. It is no part of the state: any two are
/// equal, and a clone of the store remembers nothing.
#[derive(Debug, Default)]
pub(crate) struct Recent(Option<History>);

impl Clone for Recent {
    fn clone(&self) -> Recent {
        Recent::default()
    }
}

impl PartialEq for Recent {
    fn eq(&self, _: &Recent) -> bool {
        true
    }
}

impl Recent {
    /// A key has another value.
    pub(crate) fn changed(&mut self, db: u8, version: u64, key: &[u8], value: ValueRef<'_>) {
        let fits = |length: &usize| FRONT + key.len() + length <= MAX_ANSWER_BYTES;
        let content = match (value, value.text().map(|text| text.len()).filter(fits)) {
            (_, Some(length @ SHARED..)) => Content::Shared(value.owned(), length),
            (ValueRef::String(bytes, _), Some(_)) => Content::Copied(NewValue::String(bytes)),
            _ => Content::Copied(NewValue::Other),
        };
        self.add(db, version, key, content);
    }

    /// A key is gone.
    pub(crate) fn removed(&mut self, db: u8, version: u64, key: &[u8]) {
        self.add(db, version, key, Content::Copied(NewValue::Nothing));
    }

    /// All keys are gone, or the numbers have jumped: earlier changes don't lead to this one.
    pub(crate) fn cleared(&mut self, version: u64) {
        if let Some(history) = &mut self.0 {
            *history = History::since(version);
        }
    }

    /// The changes after this one were undone.
    pub(crate) fn roll_back(&mut self, version: u64) {
        if let Some(history) = &mut self.0 {
            history.truncate(version);
        }
    }

    /// Only database 0 has a history.
    fn add(&mut self, db: u8, version: u64, key: &[u8], content: Content<'_>) {
        if let (Some(history), 0) = (&mut self.0, db) {
            history.push(version, key, content);
        }
    }
}

/// A key's new value on its way into the history.
enum Content<'a> {
    Copied(NewValue<'a>),
    /// A string of so many bytes, at least [`SHARED`].
    Shared(Value, usize),
}

/// The last changes, with their keys and values.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// Every change with a higher number is here.
    since: u64,
    blocks: VecDeque<Block>,
    count: usize,
    /// So many of the oldest blocks have lost their long values.
    stripped: usize,
    /// The bytes of those blocks, and of the others.
    stripped_bytes: usize,
    bytes: usize,
    pub(crate) prefixes: prefixes::Prefixes,
}

/// Changes, one after the other: number, length of the key, kind or length of the value, key, value.
#[derive(Debug)]
struct Block {
    /// The number of the last one.
    last: u64,
    count: usize,
    records: Vec<u8>,
    /// The long values, in order, which the records lack, and their bytes.
    shared: Vec<Value>,
    shared_bytes: usize,
}

impl Block {
    fn changes(&self) -> Records<'_> {
        Records(&self.records, &self.shared)
    }

    fn bytes(&self) -> usize {
        self.records.len() + self.shared_bytes
    }

    fn stripped_bytes(&self) -> usize {
        self.records.len() + size_of::<Block>()
    }

    /// Forgets the changes after this one.
    fn truncate(&mut self, version: u64) {
        let (mut rest, mut records, mut shared) = (Records(&self.records, &self.shared), 0, 0);
        self.count = 0;
        while let Some(record) = rest.next().filter(|record| record.version <= version) {
            (self.last, self.count) = (record.version, self.count + 1);
            (records, shared) = (
                self.records.len() - rest.0.len(),
                self.shared.len() - rest.1.len(),
            );
        }
        self.records.truncate(records);
        self.shared.truncate(shared);
        self.shared_bytes = self
            .shared
            .iter()
            .filter_map(Value::text)
            .map(Text::len)
            .sum();
    }
}

/// A change in a block.
struct Record<'a> {
    version: u64,
    key: &'a [u8],
    value: Recorded<'a>,
}

enum Recorded<'a> {
    Copied(NewValue<'a>),
    /// `None`: its block was stripped.
    Shared(Option<&'a Value>),
}

impl<'a> Record<'a> {
    /// The whole change, if its value is still there. A string in chunks is joined for that.
    fn change(&self, joined: &'a Joined) -> Option<Changed<'a>> {
        let new = match self.value {
            Recorded::Copied(new) => new,
            Recorded::Shared(value) => NewValue::String(joined.of(value?.text()?)),
        };
        Some(Changed {
            version: self.version,
            key: self.key,
            new,
        })
    }
}

/// An iterator over the changes of a block.
struct Records<'a>(&'a [u8], &'a [Value]);

impl Records<'_> {
    fn number(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = self.0.split_off_first()?;
            number |= u64::from(byte & 0x7f) << shift;
            if *byte < 0x80 {
                break;
            }
        }
        Some(number)
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Record<'a>;

    #[inline]
    fn next(&mut self) -> Option<Record<'a>> {
        let (version, length, kind) = (self.number()?, self.number()?, self.number()?);
        let mut take = |length| self.0.split_off(..usize::try_from(length).ok()?);
        let key = take(length)?;
        let value = match kind {
            0 => Recorded::Copied(NewValue::Nothing),
            1 => Recorded::Copied(NewValue::Other),
            _ if kind - 2 >= SHARED as u64 => Recorded::Shared(self.1.split_off_first()),
            _ => Recorded::Copied(NewValue::String(take(kind - 2)?)),
        };
        Some(Record {
            version,
            key,
            value,
        })
    }
}

impl Clone for History {
    fn clone(&self) -> History {
        History::default()
    }
}

impl PartialEq for History {
    fn eq(&self, _: &History) -> bool {
        true
    }
}

/// After a deletion it has the last references to long values, each of which could keep a whole page.
impl Relocate for History {
    fn relocate(&mut self, pass: &mut Pass) {
        pass.each(self.blocks.len(), &mut |pass, at| {
            self.blocks[at].shared.iter().for_each(Value::prefetch);
            pass.items(&mut self.blocks[at].shared, Relocate::relocate);
            pass.buffer(&mut self.blocks[at].records);
        });
    }
}

/// The bytes of a change's key and value.
fn bytes_of(change: &Changed<'_>) -> usize {
    match change.new {
        NewValue::String(value) => change.key.len() + value.len(),
        NewValue::Other | NewValue::Nothing => change.key.len(),
    }
}

impl History {
    /// A memory that begins after this change.
    pub(crate) fn since(version: u64) -> History {
        History {
            since: version,
            ..History::default()
        }
    }

    /// From now on the store collects its changes.
    pub(crate) fn begin(recent: &mut Recent) {
        recent.0.get_or_insert_default();
    }

    /// Remembers what an op has changed.
    pub(crate) fn add(&mut self, recent: &mut Recent) {
        let Some(recent) = &mut recent.0 else {
            return;
        };
        if recent.since != 0 {
            // Subscribers that are behind read the keys again.
            *self = std::mem::take(recent);
        } else if recent.stripped > 0 {
            // The op's values take all room.
            let mut recent = std::mem::take(recent);
            self.blocks
                .back_mut()
                .into_iter()
                .for_each(|last| last.records.shrink_to_fit());
            while self.strip_oldest() {}
            self.blocks.append(&mut recent.blocks);
            self.count += recent.count;
            self.stripped += recent.stripped;
            self.stripped_bytes += recent.stripped_bytes;
            self.bytes = recent.bytes;
            self.forget_oldest();
        } else if recent.count > 0 {
            for full in recent.blocks.drain(..recent.blocks.len() - 1) {
                self.make_room(full.bytes());
                self.count += full.count;
                self.bytes += full.bytes();
                self.blocks.push_back(full);
            }
            // The last block is copied, so that short ops share a block here. The next op uses it again.
            let block = &mut recent.blocks[0];
            let bytes = (block.records.len(), std::mem::take(&mut block.shared_bytes));
            self.append(block.last, block.count, bytes, |all| {
                all.records.append(&mut block.records);
                all.shared.append(&mut block.shared);
            });
            (block.count, recent.count, recent.bytes) = (0, 0, 0);
        }
    }

    /// Adds what a copy of the store has remembered since it was made.
    pub(crate) fn adopt(&mut self, later: History) {
        self.add(&mut Recent(Some(later)));
    }

    #[inline]
    fn push(&mut self, version: u64, key: &[u8], content: Content<'_>) {
        let (kind, copied, shared) = match content {
            Content::Copied(NewValue::Nothing) => (0, &[][..], 0),
            Content::Copied(NewValue::Other) => (1, &[][..], 0),
            Content::Copied(NewValue::String(value)) => (2 + value.len(), value, 0),
            Content::Shared(_, length) => (2 + length, &[][..], length),
        };
        self.append(
            version,
            1,
            (FRONT + key.len() + copied.len(), shared),
            |block| {
                let records = &mut block.records;
                write_varint(version, records);
                write_varint(key.len() as u64, records);
                write_varint(kind as u64, records);
                records.extend_from_slice(key);
                records.extend_from_slice(copied);
                if let Content::Shared(value, _) = content {
                    block.shared.push(value);
                }
            },
        );
    }

    /// Adds so many changes up to this one, which `write` writes in so many bytes at most, and
    /// with so many shared ones.
    #[inline]
    fn append(
        &mut self,
        last: u64,
        count: usize,
        (bytes, shared): (usize, usize),
        write: impl FnOnce(&mut Block),
    ) {
        let has_room = |it: &Block| {
            it.records.capacity() - it.records.len() >= bytes
                && it.shared_bytes + shared <= SHARED_BLOCK
        };
        if !self.blocks.back().is_some_and(has_room) || self.stripped == self.blocks.len() {
            self.add_block(bytes, shared);
        }
        let block = self.blocks.back_mut().expect("one was added");
        let before = block.records.len();
        write(block);
        block.shared_bytes += shared;
        (block.last, block.count) = (last, block.count + count);
        self.count += count;
        self.bytes += block.records.len() - before + shared;
    }

    /// Ends the last block, and forgets the oldest ones, before a block of so many bytes is added.
    fn make_room(&mut self, bytes: usize) {
        self.blocks.pop_back_if(|block| block.count == 0);
        if let Some(full) = self.blocks.back_mut() {
            full.records.shrink_to_fit();
        }
        while self.bytes + bytes > BYTES && self.strip_oldest() {}
        self.forget_oldest();
    }

    /// Adds a block with room for so many bytes.
    fn add_block(&mut self, bytes: usize, shared: usize) {
        let room = BLOCK.max(bytes);
        self.make_room(room + shared);
        let (last, count, records) = (0, 0, Vec::with_capacity(room));
        self.blocks.push_back(Block {
            last,
            count,
            records,
            shared: Vec::new(),
            shared_bytes: 0,
        });
    }

    /// Drops the long values of the oldest block that isn't stripped. False: there is none.
    fn strip_oldest(&mut self) -> bool {
        let Some(block) = self.blocks.get_mut(self.stripped) else {
            return false;
        };
        self.bytes -= block.bytes();
        block.shared.iter().for_each(Value::prefetch);
        (block.shared, block.shared_bytes) = (Vec::new(), 0);
        self.stripped += 1;
        self.stripped_bytes += block.stripped_bytes();
        true
    }

    fn forget_oldest(&mut self) {
        while let Some(oldest) = (self.blocks).pop_front_if(|oldest| {
            self.count - oldest.count >= CHANGES || self.stripped_bytes > STRIPPED_BYTES
        }) {
            (self.since, self.count) = (oldest.last, self.count - oldest.count);
            if self.stripped == 0 {
                self.bytes -= oldest.bytes();
            } else {
                self.stripped -= 1;
                self.stripped_bytes -= oldest.stripped_bytes();
            }
        }
    }

    /// Forgets the changes after this one.
    fn truncate(&mut self, version: u64) {
        self.blocks.retain_mut(|block| {
            block.truncate(version);
            block.count > 0
        });
        (self.since, self.stripped) = (
            self.since.min(version),
            self.stripped.min(self.blocks.len()),
        );
        self.count = self.blocks.iter().map(|block| block.count).sum();
        self.stripped_bytes = self
            .blocks
            .range(..self.stripped)
            .map(Block::stripped_bytes)
            .sum();
        self.bytes = self.blocks.range(self.stripped..).map(Block::bytes).sum();
    }

    /// The changes after one, of keys with a prefix, as many as fit into an answer. `present` is the
    /// number of the store's last change.
    pub(crate) fn after<'a>(
        &'a self,
        after: u64,
        prefix: &[u8],
        present: u64,
        joined: &'a Joined,
    ) -> KvResult<'a> {
        let moved = match after & ACROSS_MOVES {
            0 => self.prefixes.last_move(prefix),
            _ => 0,
        };
        let after = after & !ACROSS_MOVES;
        if after < self.since.max(moved) && kept(Rule::WatchReportsGaps) || after > present {
            return KvResult::Compacted { present };
        }
        let block = self.blocks.partition_point(|block| block.last <= after);
        let is_old = |record: &Record<'_>| record.version <= after;
        let later = self
            .blocks
            .range(block..)
            .flat_map(Block::changes)
            .skip_while(is_old);
        let (mut changes, mut bytes, mut upto) = (Vec::new(), 0, after);
        let answer = |changes, upto| KvResult::Changes {
            changes,
            upto,
            present,
        };
        for (visited, record) in later.enumerate() {
            if record.key.starts_with(prefix) {
                let Some(change) = record.change(joined) else {
                    return KvResult::Compacted { present };
                };
                bytes += FRONT + bytes_of(&change);
                // The first may be as long as any value.
                let most = match changes.is_empty() {
                    true => MAX_ANSWER_BYTES,
                    false => MAX_RESULT_BYTES,
                };
                if bytes > most {
                    return answer(changes, upto);
                }
                changes.push(change);
            }
            upto = record.version;
            if visited == VISITED {
                return answer(changes, upto);
            }
        }
        answer(changes, present)
    }
}
