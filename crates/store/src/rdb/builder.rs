//! Puts a value together from the items that the format has.

use super::{Problem, Read};
use crate::data::clocks::on_wall_clock;
use crate::data::value::{
    Consumer, End, Group, Hash, Head, Id, Kind, List, Pending, Score, Set, Sorted, Stream, Value,
};
use crate::kv::MAX_REDIS_VALUE_BYTES;

/// An element of a value, or a whole string.
#[derive(Clone, Copy)]
pub(crate) enum Item<'a> {
    String(&'a [u8]),
    Element(&'a [u8]),
    Member(&'a [u8]),
    /// With its value, and the millisecond in which it expires.
    Field(&'a [u8], &'a [u8], Option<u64>),
    Scored(&'a [u8], Score),
    /// Its fields are encoded as the stream keeps them.
    Entry(Id, &'a [u8]),
    /// It follows the entries.
    Head(Head),
    /// A group, perhaps with a consumer, perhaps with one of that consumer's pending entries.
    Group {
        /// With the number of entries that it has read, if the format has that; -1: unknown.
        group: (&'a [u8], Group, Option<u64>),
        consumer: Option<(&'a [u8], Consumer)>,
        pending: Option<(Id, &'a Pending)>,
    },
}

impl Item<'_> {
    /// The lengths of its strings.
    fn lengths(self) -> [usize; 2] {
        match self {
            Item::String(bytes)
            | Item::Element(bytes)
            | Item::Member(bytes)
            | Item::Scored(bytes, _)
            | Item::Entry(_, bytes) => [bytes.len(), 0],
            Item::Field(name, value, _) => [name.len(), value.len()],
            Item::Head(_) => [0, 0],
            Item::Group {
                group, consumer, ..
            } => [group.0.len(), consumer.map_or(0, |it| it.0.len())],
        }
    }

    pub(crate) fn bytes(self) -> usize {
        self.lengths().iter().sum()
    }
}

/// A value that grows.
#[derive(Default)]
pub(crate) struct Builder {
    /// `None` before the first item.
    pub(crate) value: Option<Value>,
}

impl Builder {
    fn of<T: Kind>(&mut self) -> Read<&mut T> {
        let value = self.value.get_or_insert_with(|| T::default().into_value());
        T::of_mut(value).ok_or(Problem::Damaged("elements of two types"))
    }

    pub(crate) fn add(&mut self, item: Item<'_>) -> Read {
        if item.lengths().iter().any(|it| *it > MAX_REDIS_VALUE_BYTES) {
            return Err(Problem::TooLong(MAX_REDIS_VALUE_BYTES));
        }
        let is_new = match item {
            Item::String(bytes) => self.value.replace(Value::String(bytes.into())).is_none(),
            Item::Element(element) => {
                self.of::<List>()?.push(End::Right, element);
                true
            }
            Item::Member(member) => self.of::<Set>()?.add(member),
            Item::Field(name, value, expires) => {
                let hash = self.of::<Hash>()?;
                let is_new = hash.set(name, value);
                hash.set_deadline(name, expires.map_or(0, on_wall_clock));
                is_new
            }
            Item::Scored(member, score) => self.of::<Sorted>()?.set(member, score).is_none(),
            Item::Entry(id, fields) => {
                let stream = self.of::<Stream>()?;
                let is_new = id > stream.head().last;
                stream.add(id, fields);
                is_new
            }
            Item::Head(head) => {
                let stream = self.of::<Stream>()?;
                if head.last < stream.head().last {
                    return Err(Problem::Damaged("a stream's last ID is below an entry's"));
                }
                stream.set_head(head);
                true
            }
            Item::Group {
                group: (name, group, read),
                consumer,
                pending,
            } => {
                let stream = self.of::<Stream>()?;
                let read = read.or_else(|| stream.added_up_to(group.last));
                let read = read.filter(|read| i64::try_from(*read).is_ok());
                stream.set_group_read(name, group, read);
                if let Some((consumer_name, consumer)) = consumer {
                    stream.set_consumer(name, consumer_name, consumer);
                }
                if let Some((id, pending)) = pending {
                    stream.give(name, id, pending);
                }
                true
            }
        };
        is_new
            .then_some(())
            .ok_or(Problem::Damaged("an element comes twice"))
    }

    /// Takes the value so far. The items that follow make a value that can be appended to it.
    pub(super) fn split_off(&mut self) -> Option<Value> {
        let value = self.value.take();
        if let Some(Value::Stream(stream)) = &value {
            let mut rest = Stream::default();
            rest.set_head(stream.head());
            self.value = Some(rest.into_value());
        }
        value
    }
}
