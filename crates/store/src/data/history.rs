//! The last changes of the store, for those who follow them.
//!
//! Each replica remembers changes by itself. They are no part of the state: a snapshot has none, and
//! after one the memory begins anew.

mod prefixes;

use std::collections::VecDeque;

use electrode_vr::rules::{Rule, kept};

use super::value::Value;
use crate::answer::write_varint;
use crate::kv::{Changed, KvResult, MAX_ANSWER_BYTES, MAX_RESULT_BYTES, NewValue};
use crate::slot::ACROSS_MOVES;

/// Changes that are remembered, besides the rest of their first block.
const CHANGES: usize = 1 << 16;

/// Most bytes of changes that are remembered. A single block may have any size.
const BYTES: usize = 8 << 20;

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
    pub(crate) fn changed(&mut self, db: u8, version: u64, key: &[u8], value: &Value) {
        let fits = |length: &usize| FRONT + key.len() + length <= MAX_ANSWER_BYTES;
        let content = match (value, value.text().map(|text| text.len()).filter(fits)) {
            (_, Some(length @ SHARED..)) => Content::Shared(value.clone(), length),
            (Value::String(bytes), Some(_)) => Content::Copied(NewValue::String(bytes)),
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
            let mut kept = History::since(history.since.min(version));
            let earlier = history
                .changes_from(0)
                .take_while(|it| it.version <= version);
            for Changed { version, key, new } in earlier {
                let content = match new {
                    NewValue::String(bytes) if bytes.len() >= SHARED => {
                        Content::Shared(Value::String(bytes.into()), bytes.len())
                    }
                    new => Content::Copied(new),
                };
                kept.push(version, key, content);
            }
            *history = kept;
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
    type Item = Changed<'a>;

    #[inline]
    fn next(&mut self) -> Option<Changed<'a>> {
        let (version, length, kind) = (self.number()?, self.number()?, self.number()?);
        let mut take = |length| self.0.split_off(..usize::try_from(length).ok()?);
        let key = take(length)?;
        let new = match kind {
            0 => NewValue::Nothing,
            1 => NewValue::Other,
            _ if kind - 2 >= SHARED as u64 => NewValue::String(self.1.split_off_first()?.string()?),
            _ => NewValue::String(take(kind - 2)?),
        };
        Some(Changed { version, key, new })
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
        } else if recent.count > 0 {
            for block in &mut recent.blocks {
                let bytes = (block.records.len(), std::mem::take(&mut block.shared_bytes));
                self.append(block.last, block.count, bytes, |all| {
                    all.records.extend_from_slice(&block.records);
                    all.shared.append(&mut block.shared);
                });
            }
            // The next op uses the first block again.
            recent.blocks.truncate(1);
            recent.blocks[0].records.clear();
            (recent.blocks[0].count, recent.count, recent.bytes) = (0, 0, 0);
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
        if !self.blocks.back().is_some_and(has_room) {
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

    /// Adds a block with room for so many bytes, and forgets the oldest ones.
    fn add_block(&mut self, bytes: usize, shared: usize) {
        self.blocks.pop_back_if(|block| block.count == 0);
        if let Some(full) = self.blocks.back_mut() {
            full.records.shrink_to_fit();
        }
        let room = BLOCK.max(bytes);
        while let Some(oldest) = self.blocks.front()
            && (self.count - oldest.count >= CHANGES || self.bytes + room + shared > BYTES)
        {
            self.count -= oldest.count;
            self.bytes -= oldest.records.len() + oldest.shared_bytes;
            self.since = oldest.last;
            self.blocks.pop_front();
        }
        let (last, count, records) = (0, 0, Vec::with_capacity(room));
        self.blocks.push_back(Block {
            last,
            count,
            records,
            shared: Vec::new(),
            shared_bytes: 0,
        });
    }

    /// The changes from a block on.
    fn changes_from(&self, block: usize) -> impl Iterator<Item = Changed<'_>> {
        (self.blocks.range(block..)).flat_map(|block| Records(&block.records, &block.shared))
    }

    /// The changes after one, of keys with a prefix, as many as fit into an answer. `present` is the
    /// number of the store's last change.
    pub(crate) fn after(&self, after: u64, prefix: &[u8], present: u64) -> KvResult<'_> {
        let moved = match after & ACROSS_MOVES {
            0 => self.prefixes.last_move(prefix),
            _ => 0,
        };
        let after = after & !ACROSS_MOVES;
        if after < self.since.max(moved) && kept(Rule::WatchReportsGaps) || after > present {
            return KvResult::Compacted { present };
        }
        let block = self.blocks.partition_point(|block| block.last <= after);
        let is_old = |change: &Changed<'_>| change.version <= after;
        let later = self.changes_from(block).skip_while(is_old);
        let (mut changes, mut bytes, mut upto) = (Vec::new(), 0, after);
        let answer = |changes, upto| KvResult::Changes {
            changes,
            upto,
            present,
        };
        for (visited, change) in later.enumerate() {
            if change.key.starts_with(prefix) {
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
            upto = change.version;
            if visited == VISITED {
                return answer(changes, upto);
            }
        }
        answer(changes, present)
    }
}
