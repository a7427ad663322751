//! Maps without keys: queues, stacks, Bloom filters.

use std::marker::PhantomData;

use super::definition::definition;
use super::lookup::operate;
use crate::builder::condition::Cond;
use crate::builder::content::{InMemory, Role};
use crate::builder::function::Function;
use crate::builder::helpers::map_arguments;
use crate::builder::hooks::Kind;
use crate::builder::ir::{Arg, Operand};
use crate::builder::memory::Ptr;
use crate::builder::value::{IntoVal, Val};
use crate::helper;
use crate::program::{MapDef, MapType};

macro_rules! ends {
    ($($(#[$doc:meta])* $name:ident $map_type:ident;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug)]
        pub struct $name<V> {
            name: &'static str,
            entries: u32,
            of: PhantomData<fn() -> V>,
        }

        impl<V> $name<V> {
            /// A map with room for this many values.
            #[must_use]
            pub const fn new(name: &'static str, entries: u32) -> $name<V> {
                $name { name, entries, of: PhantomData }
            }

            /// Adds a value. `flags` is 0, or `BPF_EXIST` to remove the oldest value if the map is
            /// full. Returns 0, or a negative error if the map is full.
            #[track_caller]
            pub fn push<'f, K: Kind>(
                &self,
                f: Function<'f, K>,
                value: impl InMemory<'f, V>,
                flags: impl IntoVal<'f, u64>,
            ) -> Val<'f, i64> {
                let flags = flags.operand(f.body);
                let value = value.address(f.body, Role::Value);
                let arguments = vec![self.map(f), value, Arg::Value(flags)];
                operate(f.body, helper::MAP_PUSH_ELEM, arguments)
            }

            /// Removes the next value and writes it to `into`. Returns 0, or a negative error if
            /// there is none.
            #[track_caller]
            pub fn pop<'f, K: Kind>(&self, f: Function<'f, K>, into: Ptr<'f, V>) -> Val<'f, i64> {
                let arguments = vec![self.map(f), into.address(f.body, Role::Value)];
                operate(f.body, helper::MAP_POP_ELEM, arguments)
            }

            /// Writes the next value to `into` without removing it. Returns 0, or a negative error
            /// if there is none.
            #[track_caller]
            pub fn peek<'f, K: Kind>(&self, f: Function<'f, K>, into: Ptr<'f, V>) -> Val<'f, i64> {
                let arguments = vec![self.map(f), into.address(f.body, Role::Value)];
                operate(f.body, helper::MAP_PEEK_ELEM, arguments)
            }

            pub(in crate::builder) fn definition(&self) -> MapDef {
                definition(self.name, MapType::$map_type, [0, size_of::<V>()], self.entries, 0)
            }

            #[track_caller]
            fn map<'f, K: Kind>(&self, f: Function<'f, K>) -> Arg {
                Arg::Map(f.body.map(self.definition()))
            }
        }
    )*};
}

ends! {
    /// First in, first out: `BPF_MAP_TYPE_QUEUE`.
    Queue Queue;
    /// Last in, first out: `BPF_MAP_TYPE_STACK`.
    Stack Stack;
}

/// A set whose test may report values that were never added, but never misses an added one:
/// `BPF_MAP_TYPE_BLOOM_FILTER`.
#[derive(Clone, Copy, Debug)]
pub struct Bloom<V> {
    name: &'static str,
    entries: u32,
    of: PhantomData<fn() -> V>,
}

impl<V> Bloom<V> {
    /// A filter sized for this many values.
    #[must_use]
    pub const fn new(name: &'static str, entries: u32) -> Bloom<V> {
        Bloom {
            name,
            entries,
            of: PhantomData,
        }
    }

    pub(in crate::builder) fn definition(&self) -> MapDef {
        definition(
            self.name,
            MapType::Bloom,
            [0, size_of::<V>()],
            self.entries,
            0,
        )
    }

    #[track_caller]
    fn map<'f, K: Kind>(&self, f: Function<'f, K>) -> Arg {
        Arg::Map(f.body.map(self.definition()))
    }

    /// Adds a value: 0 or a negative error.
    #[track_caller]
    pub fn add<'f, K: Kind>(
        &self,
        f: Function<'f, K>,
        value: impl InMemory<'f, V>,
    ) -> Val<'f, i64> {
        let value = value.address(f.body, Role::Value);
        let arguments = vec![self.map(f), value, Arg::Value(Operand::Const(0))];
        operate(f.body, helper::MAP_PUSH_ELEM, arguments)
    }

    /// Whether the set may contain a value. If not, the value was never added.
    #[track_caller]
    pub fn may_hold<'f, K: Kind>(
        &self,
        f: Function<'f, K>,
        value: impl InMemory<'f, V>,
    ) -> Cond<'f> {
        let value = value.address(f.body, Role::Value);
        operate(f.body, helper::MAP_PEEK_ELEM, vec![self.map(f), value]).eq(0i64)
    }
}

map_arguments! { Queue<V>, Stack<V>, Bloom<V> }
