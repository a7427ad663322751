//! A stream: entries in the order of their IDs, and groups of consumers that share the entries.

mod parts;
mod sharing;

use std::fmt;
use std::ops::Range;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use triomphe::Arc;

use crate::data::allocated::{Allocated, of_shared};
use crate::data::defrag::{Pass, Relocate};
use crate::data::element::Element;
use crate::data::tree::{SortKey, Tree, TreePath};
use crate::pipeline::{put, take};

pub(crate) use parts::{Part, Subject};
use parts::{
    PartRow, Stored, TEMPLATES, Templates, digest_of, names_and_values, stored_key, template_of,
};
use sharing::Sharing;

/// An entry's ID: a time in milliseconds, and a number among the entries of that time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Id {
    pub(crate) ms: u64,
    pub(crate) seq: u64,
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.seq)
    }
}

impl Id {
    pub(crate) const MIN: Id = Id { ms: 0, seq: 0 };
    pub(crate) const MAX: Id = Id {
        ms: u64::MAX,
        seq: u64::MAX,
    };

    pub(crate) fn next(self) -> Option<Id> {
        let Id { ms, seq } = self;
        match seq.checked_add(1) {
            Some(seq) => Some(Id { ms, seq }),
            None => ms.checked_add(1).map(|ms| Id { ms, seq: 0 }),
        }
    }

    pub(crate) fn previous(self) -> Option<Id> {
        let Id { ms, seq } = self;
        match seq.checked_sub(1) {
            Some(seq) => Some(Id { ms, seq }),
            None => ms.checked_sub(1).map(|ms| Id { ms, seq: u64::MAX }),
        }
    }

    /// What it displays.
    pub(crate) fn text(self) -> Vec<u8> {
        [
            &Element::of_number(self.ms),
            &b"-"[..],
            &Element::of_number(self.seq),
        ]
        .concat()
    }

    /// These bytes have the order of the IDs.
    fn bytes(self) -> [u8; 16] {
        ((u128::from(self.ms) << 64) | u128::from(self.seq)).to_be_bytes()
    }

    fn at_end_of(key: &[u8]) -> Id {
        let bytes = key.last_chunk().expect("the key ends with an ID");
        let number = u128::from_be_bytes(*bytes);
        let half = |number: u128| u64::try_from(number & u128::from(u64::MAX)).expect("64 bits");
        Id {
            ms: half(number >> 64),
            seq: half(number),
        }
    }
}

/// A stream. All its parts are in one tree, sorted by keys that begin with the kind of part.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stream(Arc<Content>);

#[derive(Clone, Debug, Default)]
struct Content {
    parts: Tree<PartRow>,
    summary: Summary,
}

/// What follows from the parts.
#[derive(Clone, Debug, Default)]
struct Summary {
    templates: Templates,
    sharing: Sharing,
    /// The number of entries.
    entries: usize,
    /// The sum of the parts' digests.
    digest: u64,
}

impl Summary {
    fn remove(&mut self, stored: Stored<'_>) {
        self.digest = (self.digest).wrapping_sub(self.templates.part(stored).digest());
        self.entries -= usize::from(stored.is_entry());
        self.templates.release(stored.template);
    }
}

impl PartialEq for Stream {
    fn eq(&self, other: &Stream) -> bool {
        self.digest() == other.digest() && self.parts_from(0).eq(other.parts_from(0))
    }
}

impl Allocated for Stream {
    fn allocated(&self) -> usize {
        of_shared::<Content>() + self.0.parts.allocated() + self.0.summary.templates.allocated()
    }
}

impl Relocate for Stream {
    fn relocate(&mut self, pass: &mut Pass) {
        pass.within(&mut self.0, |pass, content| content.parts.relocate(pass));
    }
}

/// The keys of parts. Names inside have their length in front, so that no key is the beginning of
/// another one's.
mod keys {
    use super::Id;

    /// What the stream remembers of all its entries: [`super::Head`].
    pub(super) const HEAD: [u8; 1] = [0];
    /// An entry. Its value is the answer with its fields, ready to be sent.
    pub(super) const ENTRY: u8 = 1;
    /// A group: [`super::Group`].
    pub(super) const GROUP: u8 = 2;
    /// A consumer of a group: [`super::Consumer`].
    pub(super) const CONSUMER: u8 = 3;
    /// An entry that a consumer got and hasn't acknowledged: [`super::Pending`].
    pub(super) const PENDING: u8 = 4;
    /// The same by consumer, without a value.
    pub(super) const OWNED: u8 = 5;

    pub(super) fn entry(id: Id) -> [u8; 17] {
        let mut key = [ENTRY; _];
        key[1..].copy_from_slice(&id.bytes());
        key
    }

    pub(super) fn group(name: &[u8]) -> Vec<u8> {
        [&[GROUP], name].concat()
    }

    fn inside(kind: u8, names: &[&[u8]]) -> Vec<u8> {
        let mut key = vec![kind];
        for name in names {
            let length = u32::try_from(name.len()).expect("names are short");
            key.extend(length.to_be_bytes());
            key.extend(*name);
        }
        key
    }

    /// What the keys of a group's consumers begin with.
    pub(super) fn consumers(group: &[u8]) -> Vec<u8> {
        inside(CONSUMER, &[group])
    }

    /// What the keys begin with of the entries that a group has got.
    pub(super) fn pending(group: &[u8]) -> Vec<u8> {
        inside(PENDING, &[group])
    }

    /// What the keys begin with of the entries that a consumer has got.
    pub(super) fn owned(group: &[u8], consumer: &[u8]) -> Vec<u8> {
        inside(OWNED, &[group, consumer])
    }

    /// The same for all consumers of a group.
    pub(super) fn all_owned(group: &[u8]) -> Vec<u8> {
        inside(OWNED, &[group])
    }

    pub(super) fn with_id(mut front: Vec<u8>, id: Id) -> Vec<u8> {
        front.extend(id.bytes());
        front
    }
}

/// What a stream remembers of all its entries, those that are gone included.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    /// The highest ID so far.
    pub(crate) last: Id,
    /// The highest ID that was deleted.
    pub(crate) deleted: Id,
    /// Number of entries that were ever added.
    pub(crate) added: u64,
}

/// A group of consumers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Group {
    /// The last entry that one of them got.
    pub(crate) last: Id,
}

/// A consumer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Consumer {
    /// When it got or claimed entries last, or joined the group, in milliseconds since 1970.
    pub(crate) seen: u64,
    /// Whether it ever got entries.
    pub(crate) active: bool,
    /// When it last asked for entries, if that was later. It is stored behind the others, if at all.
    #[serde(skip)]
    pub(crate) asked: Option<u64>,
}

impl Consumer {
    /// When it last did anything: Redis's seen time.
    pub(crate) fn last_asked(self) -> u64 {
        self.asked.unwrap_or(self.seen)
    }

    fn decode(part: Part<'_>) -> Option<Consumer> {
        let (consumer, rest) = postcard::take_from_bytes(part.stored.value).ok()?;
        let asked = postcard::from_bytes(rest).ok();
        Some(Consumer { asked, ..consumer })
    }
}

/// An entry that waits for its acknowledgement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pending {
    pub(crate) consumer: Vec<u8>,
    /// When the consumer got it, in milliseconds since 1970.
    pub(crate) time: u64,
    /// How often it was given to consumers.
    pub(crate) count: u64,
}

impl Pending {
    /// An entry that no consumer has, after so many deliveries. Any may claim it at once.
    pub(crate) fn released(count: u64) -> Pending {
        Pending {
            consumer: Vec::new(),
            time: 0,
            count,
        }
    }

    pub(crate) fn is_released(&self) -> bool {
        self.consumer.is_empty() && self.time == 0
    }

    /// The time in its part, without a copy of the consumer's name.
    pub(crate) fn time_in(part: Part<'_>) -> Option<u64> {
        take::<(&[u8], u64)>(part.stored.value).map(|((_, time), _)| time)
    }
}

impl Stream {
    pub(crate) fn parts(&self) -> &Tree<PartRow> {
        &self.0.parts
    }

    /// The part in one of those rows.
    pub(crate) fn part_in<'a>(&'a self, row: Stored<'a>) -> Part<'a> {
        self.0.summary.templates.part(row)
    }

    /// The parts from a position on.
    pub(crate) fn parts_from(&self, position: usize) -> impl Iterator<Item = Part<'_>> {
        self.parts()
            .iter_from(position)
            .map(|row| self.part_in(row))
    }

    pub(crate) fn digest(&self) -> u64 {
        self.0.summary.digest
    }

    fn find(&self, key: &[u8]) -> Result<TreePath, TreePath> {
        self.parts().find(SortKey::of(stored_key(key, &mut [0; _])))
    }

    fn lookup(&self, key: &[u8]) -> Option<Part<'_>> {
        let row = self
            .parts()
            .lookup(SortKey::of(stored_key(key, &mut [0; _])))?;
        Some(self.part_in(row))
    }

    /// Sets a part; whether it is new.
    pub(crate) fn set(&mut self, key: &[u8], value: &[u8]) -> bool {
        let is_new = self.store(key, value, Some(TEMPLATES));
        self.adapt_templates();
        is_new
    }

    /// What a part adds to the digest.
    pub(crate) fn term(key: &[u8], value: &[u8]) -> u64 {
        digest_of(key, value)
    }

    /// As [`Stream::set`]. An entry takes a new template if fewer than `templates` are in use. `None`: it is stored whole.
    fn store(&mut self, key: &[u8], value: &[u8], templates: Option<usize>) -> bool {
        let (Content { parts, summary }, mut room) = (Arc::make_mut(&mut self.0), [0; _]);
        let mut row = Stored {
            key: stored_key(key, &mut room),
            value,
            template: None,
        };
        let place = parts.find(SortKey::of(row.key));
        if let Ok(place) = &place {
            summary.remove(parts.item(place));
        }
        let own = digest_of(key, value);
        summary.digest = summary.digest.wrapping_add(own);
        summary.entries += usize::from(row.is_entry());
        let split = templates
            .filter(|_| row.is_entry())
            .and_then(|most| Some((most, names_and_values(value)?)));
        if let Some((most, [names, values])) = &split {
            match summary.templates.share(names, *most) {
                Some(at) => (row.template, row.value) = (Some((at, value.len() as u16)), values),
                None => summary.sharing.count_unshared(names.len()),
            }
        }
        match &place {
            Ok(place) => parts.replace(place, row),
            // Only entries are commonly removed in long ranges.
            Err(place) if row.is_entry() => {
                parts.insert_with_term(place, row, own, &|raw| summary.templates.term(raw))
            }
            Err(place) => parts.insert(place, row),
        }
        place.is_err()
    }

    pub(crate) fn remove(&mut self, key: &[u8]) -> bool {
        let Some(place) = self.find(key).ok().filter(|_| Part::may_have(key)) else {
            return false;
        };
        let Content { parts, summary } = Arc::make_mut(&mut self.0);
        summary.remove(parts.item(&place));
        parts.remove(&place);
        true
    }

    fn get<T: DeserializeOwned>(&self, key: &[u8]) -> Option<T> {
        read(self.lookup(key)?)
    }

    fn put<T: Serialize>(&mut self, key: &[u8], value: &T) {
        self.set(key, &put(value, Vec::new()));
    }

    /// The position of the first part whose key isn't lower.
    fn position(&self, key: &[u8]) -> usize {
        let (Ok(place) | Err(place)) = self.find(key);
        self.parts().position(&place)
    }

    /// The positions of the parts whose keys begin so.
    fn beginning(&self, front: &[u8]) -> Range<usize> {
        let mut end = front.to_vec();
        // No kind is 255, so this carries on to a byte that can take it.
        while end.last() == Some(&u8::MAX) {
            end.pop();
        }
        *end.last_mut().expect("a key has a kind") += 1;
        self.position(front)..self.position(&end)
    }

    /// Removes the parts at these positions, and leaves the number of entries to the caller.
    fn remove_all(&mut self, positions: Range<usize>) {
        let Content { parts, summary } = Arc::make_mut(&mut self.0);
        let sum = parts.sum(positions.clone(), &|raw| summary.templates.term(raw));
        summary.digest = summary.digest.wrapping_sub(sum);
        let mut rows = parts.iter_from(positions.start);
        for raw in positions.clone().map_while(|_| rows.next_raw()) {
            summary.templates.release(template_of(raw));
        }
        drop(rows);
        parts.drain(positions);
    }

    pub(crate) fn head(&self) -> Head {
        self.get(&keys::HEAD).unwrap_or_default()
    }

    /// From then on the stream exists, also without entries.
    pub(crate) fn set_head(&mut self, head: Head) {
        self.put(&keys::HEAD, &head);
    }

    /// Number of entries.
    pub(crate) fn len(&self) -> usize {
        self.0.summary.entries
    }

    /// The positions of the entries from one ID to another, both included.
    pub(crate) fn entries(&self, first: Id, last: Id) -> Range<usize> {
        let start = self.position(&keys::entry(first));
        let end = match last.next() {
            Some(end) => self.position(&keys::entry(end)),
            None => self.position(&[keys::GROUP]),
        };
        start..end.max(start)
    }

    /// The part at a position.
    pub(crate) fn part(&self, position: usize) -> Part<'_> {
        self.part_in(self.parts().get(position).expect("it is a part's position"))
    }

    /// The entry with this ID.
    pub(crate) fn entry(&self, id: Id) -> Option<Part<'_>> {
        self.lookup(&keys::entry(id))
    }

    /// Adds an entry at the end. Its fields are an answer that is ready.
    pub(crate) fn add(&mut self, id: Id, fields: &[u8]) {
        let head = self.head();
        self.set_head(Head {
            last: id,
            added: head.added.saturating_add(1),
            ..head
        });
        self.set(&keys::entry(id), fields);
    }

    /// Deletes an entry; false if there is none.
    pub(crate) fn delete(&mut self, id: Id) -> bool {
        let existed = self.remove(&keys::entry(id));
        let head = self.head();
        if existed && id > head.deleted {
            self.set_head(Head {
                deleted: id,
                ..head
            });
        }
        existed
    }

    /// Removes the first entries.
    pub(crate) fn trim(&mut self, count: usize) {
        if count > 0 {
            let start = self.position(&[keys::ENTRY]);
            self.remove_all(start..start + count);
            Arc::make_mut(&mut self.0).summary.entries -= count;
        }
    }

    pub(crate) fn group(&self, name: &[u8]) -> Option<Group> {
        self.get(&keys::group(name))
    }

    pub(crate) fn set_group(&mut self, name: &[u8], group: Group) {
        self.put(&keys::group(name), &group);
    }

    /// How many of the entries that were ever added a group has read, if that is known. It is stored
    /// behind the group from level 2 on, and [`Stream::set_group`] makes it unknown.
    pub(crate) fn entries_read(&self, name: &[u8]) -> Option<u64> {
        let (_, read) = self.get::<(Group, u64)>(&keys::group(name))?;
        Some(read)
    }

    /// Sets a group, and how many entries it has read.
    pub(crate) fn set_group_read(&mut self, name: &[u8], group: Group, read: Option<u64>) {
        match read {
            Some(read) => self.put(&keys::group(name), &(group, read)),
            None => self.set_group(name, group),
        }
    }

    /// The ID of the first entry; the lowest ID if there is none.
    pub(crate) fn first_id(&self) -> Id {
        let first = self.beginning(&[keys::ENTRY]).next();
        first.map_or(Id::MIN, |position| self.part(position).id())
    }

    /// Whether an entry with this ID or a higher one was deleted behind the first entry.
    pub(crate) fn has_gap_from(&self, id: Id) -> bool {
        let deleted = self.head().deleted;
        deleted != Id::MIN && id <= deleted && self.len() > 0 && self.first_id() <= deleted
    }

    /// How many entries were ever added up to an ID, where Redis can tell: at the ends of the stream.
    pub(crate) fn added_up_to(&self, id: Id) -> Option<u64> {
        let (head, len, first) = (self.head(), self.len() as u64, self.first_id());
        if head.added == 0 || id == head.last || len == 0 && id < head.last {
            return Some(head.added);
        }
        let is_whole = head.deleted == Id::MIN || head.deleted < first;
        let is_known = is_whole && id <= first && id < head.last;
        is_known.then(|| head.added.saturating_sub(len) + u64::from(id == first))
    }

    /// As [`Stream::has_gap_from`] at level 7, where a deleted entry also counts after a trim has passed it.
    pub(crate) fn has_deletion_from(&self, id: Id) -> bool {
        let deleted = self.head().deleted;
        deleted != Id::MIN && id <= deleted && self.len() > 0
    }

    /// As [`Stream::added_up_to`] at level 7. Like Valkey, it estimates nothing across a deleted entry.
    pub(crate) fn estimate_up_to(&self, id: Id) -> Option<u64> {
        let is_before_deleted = self.len() > 0 && id != Id::MIN && id < self.head().deleted;
        self.added_up_to(id).filter(|_| !is_before_deleted)
    }

    /// The names of the groups.
    pub(crate) fn groups(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        let groups = self.beginning(&[keys::GROUP]);
        groups.map(|position| &self.part(position).stored.key[1..])
    }

    /// How many parts belong to a group.
    pub(crate) fn parts_of(&self, group: &[u8]) -> usize {
        let pending = self.pending(group, Id::MIN, Id::MAX).len();
        self.beginning(&keys::consumers(group)).len() + 2 * pending
    }

    /// Removes a group with all that belongs to it.
    pub(crate) fn remove_group(&mut self, name: &[u8]) -> bool {
        for front in [
            keys::all_owned(name),
            keys::pending(name),
            keys::consumers(name),
        ] {
            self.remove_all(self.beginning(&front));
        }
        self.remove(&keys::group(name))
    }

    fn consumer_key(group: &[u8], name: &[u8]) -> Vec<u8> {
        [&keys::consumers(group), name].concat()
    }

    pub(crate) fn consumer(&self, group: &[u8], name: &[u8]) -> Option<Consumer> {
        Consumer::decode(self.lookup(&Stream::consumer_key(group, name))?)
    }

    pub(crate) fn set_consumer(&mut self, group: &[u8], name: &[u8], consumer: Consumer) {
        let key = Stream::consumer_key(group, name);
        match consumer.asked {
            None => self.put(&key, &consumer),
            Some(asked) => self.put(&key, &(consumer, asked)),
        }
    }

    /// The consumers of a group, with their names.
    pub(crate) fn consumers(
        &self,
        group: &[u8],
    ) -> impl ExactSizeIterator<Item = (Vec<u8>, Consumer)> {
        let front = keys::consumers(group);
        self.beginning(&front).map(move |position| {
            let part = self.part(position);
            let consumer = Consumer::decode(part).unwrap_or_default();
            (part.stored.key[front.len()..].to_vec(), consumer)
        })
    }

    /// Removes a consumer and what it has got.
    pub(crate) fn remove_consumer(&mut self, group: &[u8], name: &[u8]) -> bool {
        let owned = self.owned(group, name, Id::MIN);
        let ids: Vec<_> = owned.map(|position| self.part(position).id()).collect();
        for id in ids {
            self.acknowledge(group, id);
        }
        self.remove(&Stream::consumer_key(group, name))
    }

    /// The positions of the entries between two IDs that consumers of a group have got.
    pub(crate) fn pending(&self, group: &[u8], first: Id, last: Id) -> Range<usize> {
        let front = keys::pending(group);
        let start = self.position(&keys::with_id(front.clone(), first));
        let end = match last.next() {
            Some(end) => self.position(&keys::with_id(front, end)),
            None => self.beginning(&front).end,
        };
        start..end.max(start)
    }

    /// The same from an ID on, for one consumer. Their parts have only IDs.
    pub(crate) fn owned(&self, group: &[u8], consumer: &[u8], first: Id) -> Range<usize> {
        let front = keys::owned(group, consumer);
        let end = self.beginning(&front).end;
        self.position(&keys::with_id(front, first))..end
    }

    /// The consumers that have pending entries, by name, and how many each has.
    pub(crate) fn owners(&self, group: &[u8]) -> Vec<(Vec<u8>, usize)> {
        let (mut left, mut owners) = (self.beginning(&keys::all_owned(group)), Vec::new());
        while !left.is_empty() {
            let name = self
                .given(group, self.part(left.start).id())
                .expect("it is pending")
                .consumer
                .to_vec();
            let end = self.beginning(&keys::owned(group, &name)).end;
            // Entries that XNACK has released belong to no consumer.
            if self.consumer(group, &name).is_some() {
                owners.push((name, end - left.start));
            }
            left.start = end;
        }
        owners.sort_unstable();
        owners
    }

    /// The consumer that has got an entry, and the time.
    pub(crate) fn given(&self, group: &[u8], id: Id) -> Option<Pending> {
        self.get(&keys::with_id(keys::pending(group), id))
    }

    /// A consumer gets an entry, perhaps from another one.
    pub(crate) fn give(&mut self, group: &[u8], id: Id, pending: &Pending) {
        self.acknowledge(group, id);
        self.put(&keys::with_id(keys::pending(group), id), pending);
        self.set(
            &keys::with_id(keys::owned(group, &pending.consumer), id),
            &[],
        );
    }

    /// An entry waits for no acknowledgement any more; false if it didn't.
    pub(crate) fn acknowledge(&mut self, group: &[u8], id: Id) -> bool {
        let Some(pending) = self.given(group, id) else {
            return false;
        };
        self.remove(&keys::with_id(keys::owned(group, &pending.consumer), id));
        self.remove(&keys::with_id(keys::pending(group), id))
    }
}

/// What a part was made of.
pub(crate) fn read<T: DeserializeOwned>(part: Part<'_>) -> Option<T> {
    take(part.stored.value).map(|(value, _)| value)
}

#[cfg(test)]
mod tests {
    use electrode_vr::SplitMix64;

    use super::*;
    use crate::answer::Answer;

    #[test]
    fn a_trimmed_stream_equals_one_that_never_had_those_entries() {
        for seed in 0..6 {
            let (mut random, mut stream, mut last) = (SplitMix64(seed), Stream::default(), Id::MIN);
            let mut below = |end: usize| (random.next() % end as u64) as usize;
            for _ in 0..40 {
                let before = stream.clone();
                for _ in 0..[1, 30, 900][below(3)] {
                    let (name, value) = (
                        [b'a' + below(20) as u8],
                        vec![b'v'; [1, 1, 9, 300][below(4)]],
                    );
                    let fields = [Answer::Array(2), Answer::Bulk(&name), Answer::Bulk(&value)];
                    last = last.next().unwrap();
                    stream.add(
                        last,
                        &fields.iter().fold(Vec::new(), |out, it| it.append_to(out)),
                    );
                    if seed % 2 == 1 && below(4) == 0 {
                        stream.set_group(b"group", Group { last });
                        stream.give(b"group", last, &Pending::released(1));
                    }
                }
                match below(6) {
                    0 => _ = stream.delete(stream.part(1 + below(stream.len())).id()),
                    1 => _ = stream.remove_group(b"group"),
                    2 => {}
                    _ => stream.trim(below(stream.len() + 1)),
                }
                for stream in [&stream, &before] {
                    let mut fresh = Stream::default();
                    (stream.parts_from(0))
                        .for_each(|part| _ = fresh.set(&part.key(), &part.value()));
                    assert_eq!(
                        (fresh.digest(), fresh.len()),
                        (stream.digest(), stream.len()),
                        "{seed}"
                    );
                }
            }
            stream.trim(stream.len());
            assert_eq!(stream.0.summary.templates.uses(), 0);
        }
    }
}
