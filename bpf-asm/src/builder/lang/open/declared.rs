//! The maps that can be fields of a tool.

use super::records::Records;
use super::slots::{Descriptors, Destinations, Jumps, Sockets};
use super::values::{CallStacks, Filter, Values};
use super::{AccessError, Data, EventReader, Events, Global, Maps, Prefixes, Table, Variable};
use crate::builder::lang::types::Typed;
use crate::builder::lang::value::Value;
use crate::builder::{
    Array, Bloom, CgroupArray, CpuMap, DevMap, Hash, LpmTrie, PerfEventArray, ProgArray, Queue,
    ReuseportSockets, RingBuf, SockHash, SockMap, Stack, StackTraces, XskMap,
};
use crate::program::{self, Contents, MapDef, MapType};

/// A map that user space can open, and that becomes a field of a `#[tool]`.
pub trait Open {
    /// The result of its `open`, and the type of that field.
    type Opened;

    #[doc(hidden)]
    fn declared(&self) -> MapDef;

    #[doc(hidden)]
    fn opened(&self, maps: &impl Maps) -> Result<Self::Opened, AccessError>;
}

// `MAPS` in the macros' `tool.rs` has the same names.
macro_rules! maps {
    ($($map:ident<$($type:ident),*> => $opened:ty;)*) => {$(
        impl<$($type: Data),*> Open for $map<$($type),*> {
            type Opened = $opened;

            fn declared(&self) -> MapDef {
                self.definition()
            }

            fn opened(&self, maps: &impl Maps) -> Result<$opened, AccessError> {
                self.open(maps)
            }
        }
    )*};
}
maps! {
    Array<V> => Table<u32, V>;
    Bloom<V> => Filter<V>;
    CgroupArray<> => Descriptors;
    CpuMap<> => Destinations;
    DevMap<> => Destinations;
    Events<T> => EventReader<T>;
    Hash<K, V> => Table<K, V>;
    LpmTrie<D, V> => Prefixes<D, V>;
    PerfEventArray<> => Records;
    ProgArray<> => Jumps;
    Queue<V> => Values<V>;
    ReuseportSockets<> => Descriptors;
    RingBuf<> => Records;
    SockHash<K> => Sockets<K>;
    SockMap<> => Sockets<u32>;
    Stack<V> => Values<V>;
    StackTraces<> => CallStacks;
    XskMap<> => Descriptors;
}

impl<T: Data> Open for Global<T> {
    type Opened = Variable<T>;

    fn declared(&self) -> MapDef {
        let Value::Global(section, name, bytes, shape) = self.value() else {
            unreachable!("this is the value of every global variable")
        };
        let def = MapDef::new(section, MapType::Array, [4, bytes.len() as u32], 1);
        let variable = program::Global::new(name, 0, bytes).with_shape(shape);
        def.with_contents(Contents::Globals(vec![variable]))
    }

    fn opened(&self, maps: &impl Maps) -> Result<Variable<T>, AccessError> {
        self.open(maps)
    }
}
