//! Arrays.

use std::marker::PhantomData;

use super::definition::definition;
use super::lookup::{get_or, if_found, look_up, update};
use crate::builder::content::{InMemory, Role};
use crate::builder::function::Function;
use crate::builder::helpers::map_arguments;
use crate::builder::hooks::Kind;
use crate::builder::ir::Arg;
use crate::builder::memory::Ptr;
use crate::builder::scalar::Cell;
use crate::builder::shaped::Shaped;
use crate::builder::value::{IntoVal, Val};
use crate::program::BPF_F_MMAPABLE as MMAPABLE;
use crate::program::{MapDef, MapType, Shape};

/// An array of `V`: `BPF_MAP_TYPE_ARRAY`, or one per CPU.
#[derive(Clone, Copy, Debug)]
pub struct Array<V> {
    name: &'static str,
    entries: u32,
    flags: u32,
    map_type: MapType,
    value: Shape,
    of: PhantomData<fn() -> V>,
}

impl<V: Shaped> Array<V> {
    /// An array shared by all CPUs.
    #[must_use]
    pub const fn new(name: &'static str, entries: u32) -> Array<V> {
        Array {
            name,
            entries,
            flags: 0,
            map_type: MapType::Array,
            value: V::SHAPE,
            of: PhantomData,
        }
    }

    /// An array with separate values for each CPU.
    #[must_use]
    pub const fn per_cpu(name: &'static str, entries: u32) -> Array<V> {
        Array {
            map_type: MapType::PerCpuArray,
            ..Array::new(name, entries)
        }
    }
}

impl<V> Array<V> {
    /// The same array, but user space can map it into its memory.
    #[must_use]
    pub const fn mmapable(self) -> Array<V> {
        Array {
            flags: self.flags | MMAPABLE,
            ..self
        }
    }

    pub(in crate::builder) fn definition(&self) -> MapDef {
        let sizes = [4, size_of::<V>()];
        definition(self.name, self.map_type, sizes, self.entries, self.flags)
            .with_types(u32::SHAPE, self.value)
    }

    /// The value at an index. `missing` runs if there is none, and has to end the program or leave
    /// the loop.
    #[track_caller]
    pub fn lookup<'f, K: Kind>(
        &self,
        f: Function<'f, K>,
        index: impl IntoVal<'f, u32>,
        missing: impl FnOnce(),
    ) -> Ptr<'f, V> {
        let body = f.body;
        let index = Val::<u32>::new(body, index.operand(body));
        let map = Arg::Map(body.map(self.definition()));
        let key = InMemory::<u32>::address(index, body, Role::Key);
        look_up(body, map, key, missing)
    }

    /// The value at an index, or `default` if there is none.
    #[track_caller]
    pub fn get_or<'f, P: Kind>(
        &self,
        f: Function<'f, P>,
        index: impl IntoVal<'f, u32>,
        default: impl IntoVal<'f, V::Value>,
    ) -> Val<'f, V::Value>
    where
        V: Cell,
    {
        let map = Arg::Map(f.body.map(self.definition()));
        let index = Val::<u32>::new(f.body, index.operand(f.body));
        let key = InMemory::<u32>::address(index, f.body, Role::Key);
        get_or::<V>(f.body, map, key, default.operand(f.body))
    }

    /// Runs `found` with the value at an index if there is one.
    #[track_caller]
    pub fn if_found<'f, P: Kind>(
        &self,
        f: Function<'f, P>,
        index: impl IntoVal<'f, u32>,
        found: impl FnOnce(Ptr<'f, V>),
    ) {
        let map = Arg::Map(f.body.map(self.definition()));
        let index = Val::<u32>::new(f.body, index.operand(f.body));
        let key = InMemory::<u32>::address(index, f.body, Role::Key);
        if_found(f.body, map, key, found);
    }

    /// Writes the whole value at an index. `flags` is [`BPF_ANY`](super::BPF_ANY). Returns 0 or a
    /// negative error.
    #[track_caller]
    pub fn update<'f, K: Kind>(
        &self,
        f: Function<'f, K>,
        index: impl IntoVal<'f, u32>,
        value: impl InMemory<'f, V>,
        flags: impl IntoVal<'f, u64>,
    ) -> Val<'f, i64> {
        let body = f.body;
        let index = Val::<u32>::new(body, index.operand(body));
        let (map, flags) = (Arg::Map(body.map(self.definition())), flags.operand(body));
        let value = value.address(body, Role::Value);
        let key = InMemory::<u32>::address(index, body, Role::Key);
        update(body, map, key, value, flags)
    }
}

map_arguments! { Array<V> }
