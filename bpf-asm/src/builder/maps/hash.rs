//! Hash tables and longest-prefix tries.

use std::marker::PhantomData;
use std::mem::offset_of;

use super::definition::definition;
use super::lookup::{delete, get_or, if_found, look_up, look_up_or_insert, update};
use crate::builder::content::{InMemory, Role};
use crate::builder::function::Function;
use crate::builder::helpers::map_arguments;
use crate::builder::hooks::Kind;
use crate::builder::ir::Arg;
use crate::builder::memory::Ptr;
use crate::builder::scalar::Cell;
use crate::builder::shaped::Shaped;
use crate::builder::value::{IntoVal, Val};
use crate::program::BPF_F_NO_PREALLOC as NO_PREALLOC;
use crate::program::{MapDef, MapType, Member, Shape};

/// A hash table from `K` to `V`: `BPF_MAP_TYPE_HASH` and related types. All bytes of a key count,
/// even padding, so use types without padding.
#[derive(Clone, Copy, Debug)]
pub struct Hash<K, V> {
    name: &'static str,
    entries: u32,
    flags: u32,
    map_type: MapType,
    types: [Shape; 2],
    of: PhantomData<fn(K) -> V>,
}

impl<K: Shaped, V: Shaped> Hash<K, V> {
    const fn of(map_type: MapType, name: &'static str, entries: u32) -> Hash<K, V> {
        Hash {
            name,
            entries,
            flags: 0,
            map_type,
            types: [K::SHAPE, V::SHAPE],
            of: PhantomData,
        }
    }

    /// A table shared by all CPUs. When it is full, it refuses new keys.
    #[must_use]
    pub const fn new(name: &'static str, entries: u32) -> Hash<K, V> {
        Hash::of(MapType::Hash, name, entries)
    }

    /// A table that drops the least recently used entries when it is full.
    #[must_use]
    pub const fn lru(name: &'static str, entries: u32) -> Hash<K, V> {
        Hash::of(MapType::LruHash, name, entries)
    }

    /// A table with separate values for each CPU.
    #[must_use]
    pub const fn per_cpu(name: &'static str, entries: u32) -> Hash<K, V> {
        Hash::of(MapType::PerCpuHash, name, entries)
    }

    /// A table that drops the least recently used entries, with separate values for each CPU.
    #[must_use]
    pub const fn lru_per_cpu(name: &'static str, entries: u32) -> Hash<K, V> {
        Hash::of(MapType::LruPerCpuHash, name, entries)
    }
}

impl<K, V> Hash<K, V> {
    /// The same table, but memory for an entry is allocated when it is added (not for LRU tables).
    #[must_use]
    pub const fn no_prealloc(self) -> Hash<K, V> {
        Hash {
            flags: self.flags | NO_PREALLOC,
            ..self
        }
    }

    pub(in crate::builder) fn definition(&self) -> MapDef {
        let sizes = [size_of::<K>(), size_of::<V>()];
        let [key, value] = self.types;
        definition(self.name, self.map_type, sizes, self.entries, self.flags).with_types(key, value)
    }

    /// The value of a key. `missing` runs if there is none, and has to end the program or leave the
    /// loop.
    #[track_caller]
    pub fn lookup<'f, P: Kind>(
        &self,
        f: Function<'f, P>,
        key: impl InMemory<'f, K>,
        missing: impl FnOnce(),
    ) -> Ptr<'f, V> {
        let map = Arg::Map(f.body.map(self.definition()));
        let key = key.address(f.body, Role::Key);
        look_up(f.body, map, key, missing)
    }

    /// The value of a key, or `default` if there is none.
    #[track_caller]
    pub fn get_or<'f, P: Kind>(
        &self,
        f: Function<'f, P>,
        key: impl InMemory<'f, K>,
        default: impl IntoVal<'f, V::Value>,
    ) -> Val<'f, V::Value>
    where
        V: Cell,
    {
        let map = Arg::Map(f.body.map(self.definition()));
        let key = key.address(f.body, Role::Key);
        get_or::<V>(f.body, map, key, default.operand(f.body))
    }

    /// Runs `found` with the value of a key if there is one.
    #[track_caller]
    pub fn if_found<'f, P: Kind>(
        &self,
        f: Function<'f, P>,
        key: impl InMemory<'f, K>,
        found: impl FnOnce(Ptr<'f, V>),
    ) {
        let map = Arg::Map(f.body.map(self.definition()));
        let key = key.address(f.body, Role::Key);
        if_found(f.body, map, key, found);
    }

    /// The value of a key. If there is none, `value` is added first. `full` runs if the table has
    /// no room for it, and has to end the program or leave the loop.
    ///
    /// ```
    /// use bpf_asm::builder::{Hash, Tracepoint, program};
    ///
    /// /// By process: how many files it opened.
    /// const OPENED: Hash<u32, u64> = Hash::new("opened", 1024);
    ///
    /// let program = program(Tracepoint("syscalls/sys_enter_openat"), "count_opens", |f| {
    ///     let count = OPENED.lookup_or_insert(f, f.current_process(), 0, || f.ret(0));
    ///     count.atomic_add(1);
    ///     f.ret(0);
    /// })?;
    /// # Ok::<(), bpf_asm::builder::BuildError>(())
    /// ```
    #[track_caller]
    pub fn lookup_or_insert<'f, P: Kind>(
        &self,
        f: Function<'f, P>,
        key: impl InMemory<'f, K>,
        value: impl InMemory<'f, V>,
        full: impl FnOnce(),
    ) -> Ptr<'f, V> {
        let map = Arg::Map(f.body.map(self.definition()));
        let key = key.address(f.body, Role::Key);
        look_up_or_insert(f.body, [map, key], value, full)
    }

    /// Sets the value of a key. `flags` is [`BPF_ANY`](crate::builder::BPF_ANY),
    /// [`BPF_NOEXIST`](crate::builder::BPF_NOEXIST) or [`BPF_EXIST`](crate::builder::BPF_EXIST).
    /// Returns 0 or a negative error.
    #[track_caller]
    pub fn update<'f, P: Kind>(
        &self,
        f: Function<'f, P>,
        key: impl InMemory<'f, K>,
        value: impl InMemory<'f, V>,
        flags: impl IntoVal<'f, u64>,
    ) -> Val<'f, i64> {
        let (map, flags) = (
            Arg::Map(f.body.map(self.definition())),
            flags.operand(f.body),
        );
        let key = key.address(f.body, Role::Key);
        let value = value.address(f.body, Role::Value);
        update(f.body, map, key, value, flags)
    }

    /// Removes a key: 0, or a negative error when there is none.
    #[track_caller]
    pub fn delete<'f, P: Kind>(
        &self,
        f: Function<'f, P>,
        key: impl InMemory<'f, K>,
    ) -> Val<'f, i64> {
        let map = Arg::Map(f.body.map(self.definition()));
        let key = key.address(f.body, Role::Key);
        delete(f.body, map, key)
    }
}

/// A key of a longest-prefix trie: the length of the prefix, then the data in network byte order.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LpmKey<D> {
    /// The length of the prefix in bits; for a look-up, all bits of `data`.
    pub prefix_len: u32,
    /// An address in network byte order.
    pub data: D,
}

impl<D: Shaped> Shaped for LpmKey<D> {
    const SHAPE: Shape = Shape::Struct {
        name: "LpmKey",
        bytes: size_of::<LpmKey<D>>() as u32,
        members: &[
            Member::new("prefix_len", 0, u32::SHAPE),
            Member::new("data", offset_of!(LpmKey<D>, data) as u32, D::SHAPE),
        ],
    };
}

/// A trie that finds the longest matching prefix of an address: `BPF_MAP_TYPE_LPM_TRIE`.
#[derive(Clone, Copy, Debug)]
pub struct LpmTrie<D, V> {
    name: &'static str,
    entries: u32,
    types: [Shape; 2],
    of: PhantomData<fn(D) -> V>,
}

impl<D: Shaped, V: Shaped> LpmTrie<D, V> {
    /// A trie with room for this many prefixes.
    #[must_use]
    pub const fn new(name: &'static str, entries: u32) -> LpmTrie<D, V> {
        LpmTrie {
            name,
            entries,
            types: [LpmKey::<D>::SHAPE, V::SHAPE],
            of: PhantomData,
        }
    }
}

impl<D, V> LpmTrie<D, V> {
    pub(in crate::builder) fn definition(&self) -> MapDef {
        let [key, value] = self.types;
        let sizes = [size_of::<LpmKey<D>>(), size_of::<V>()];
        // The kernel requires `BPF_F_NO_PREALLOC` for tries.
        definition(
            self.name,
            MapType::LpmTrie,
            sizes,
            self.entries,
            NO_PREALLOC,
        )
        .with_types(key, value)
    }

    /// The value of the longest matching prefix. `missing` runs if none matches, and has to end the
    /// program or leave the loop.
    #[track_caller]
    pub fn lookup<'f, P: Kind>(
        &self,
        f: Function<'f, P>,
        key: impl InMemory<'f, LpmKey<D>>,
        missing: impl FnOnce(),
    ) -> Ptr<'f, V> {
        let map = Arg::Map(f.body.map(self.definition()));
        let key = key.address(f.body, Role::Key);
        look_up(f.body, map, key, missing)
    }

    /// The value of the longest matching prefix, or `default` if there is none.
    #[track_caller]
    pub fn get_or<'f, P: Kind>(
        &self,
        f: Function<'f, P>,
        key: impl InMemory<'f, LpmKey<D>>,
        default: impl IntoVal<'f, V::Value>,
    ) -> Val<'f, V::Value>
    where
        V: Cell,
    {
        let map = Arg::Map(f.body.map(self.definition()));
        let key = key.address(f.body, Role::Key);
        get_or::<V>(f.body, map, key, default.operand(f.body))
    }

    /// Runs `found` with the value of the longest matching prefix if there is one.
    #[track_caller]
    pub fn if_found<'f, P: Kind>(
        &self,
        f: Function<'f, P>,
        key: impl InMemory<'f, LpmKey<D>>,
        found: impl FnOnce(Ptr<'f, V>),
    ) {
        let map = Arg::Map(f.body.map(self.definition()));
        let key = key.address(f.body, Role::Key);
        if_found(f.body, map, key, found);
    }

    /// Sets the value of a prefix: 0 or a negative error.
    #[track_caller]
    pub fn update<'f, P: Kind>(
        &self,
        f: Function<'f, P>,
        key: impl InMemory<'f, LpmKey<D>>,
        value: impl InMemory<'f, V>,
        flags: impl IntoVal<'f, u64>,
    ) -> Val<'f, i64> {
        let (map, flags) = (
            Arg::Map(f.body.map(self.definition())),
            flags.operand(f.body),
        );
        let key = key.address(f.body, Role::Key);
        let value = value.address(f.body, Role::Value);
        update(f.body, map, key, value, flags)
    }

    /// Removes a prefix: 0, or a negative error when there is none.
    #[track_caller]
    pub fn delete<'f, P: Kind>(
        &self,
        f: Function<'f, P>,
        key: impl InMemory<'f, LpmKey<D>>,
    ) -> Val<'f, i64> {
        let map = Arg::Map(f.body.map(self.definition()));
        let key = key.address(f.body, Role::Key);
        delete(f.body, map, key)
    }
}

map_arguments! { Hash<K, V>, LpmTrie<D, V> }
