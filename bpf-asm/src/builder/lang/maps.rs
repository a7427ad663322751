//! The methods that maps have in programs.

use std::rc::Rc;

use super::bridge::{Lift, Lower};
use super::callee::{Bpf, Code, native};
use super::chunks;
use super::copies::Region;
use super::types::{Data, Typed};
use super::value::{Chunk, Memory, Place, Ty, Value};
use super::writer::{Ways, Writer};
use crate::builder::checks::{branch_if_null, non_null};
use crate::builder::ir::{Arg, Base, Operand};
use crate::builder::maps::lookup::update;
use crate::builder::{
    Array, BPF_ANY, BPF_NOEXIST, CgroupArray, Hash, LpmKey, LpmTrie, RingBuf, Val,
};
use crate::helper;
use crate::program::MapDef;

/// A ring buffer whose records are `T`s: `BPF_MAP_TYPE_RINGBUF`.
#[derive(Clone, Copy, Debug)]
pub struct Events<T> {
    ring: RingBuf,
    of: std::marker::PhantomData<fn() -> T>,
}

impl<T: Data> Events<T> {
    /// A ring of this many bytes: a power of two and a multiple of the page size.
    #[must_use]
    pub const fn new(name: &'static str, bytes: u32) -> Events<T> {
        Events {
            ring: RingBuf::new(name, bytes),
            of: std::marker::PhantomData,
        }
    }

    /// Copies a record into the ring. Gives false if there is no room.
    pub fn send(&self, _record: &T) -> Bpf<bool, impl Code + use<T>> {
        native!(|writer, ring, record| {
            let ring = writer.map(ring)?;
            let record = writer.readable(record, |writer, ty| writer.call_buffer(ty, true))?;
            let record = Arg::Address(record.base, record.offset);
            let [bytes, flags] =
                [size_of::<T>() as u64, 0].map(|it| Arg::Value(Operand::Const(it)));
            let result = writer
                .body
                .helper(helper::RINGBUF_OUTPUT, vec![ring, record, bytes, flags]);
            writer.succeeded(Val::new(writer.body, Operand::Reg(result)))
        })
    }
}

impl<T> Events<T> {
    pub(super) fn definition(&self) -> MapDef {
        self.ring.definition()
    }
}

macro_rules! maps {
    ($($name:ident<$($type:ident),*>)*) => {$(
        impl<$($type: Data),*> Typed for $name<$($type),*> {
            type Static = Self;
            const TY: Ty = Ty::Opaque;

            fn value(&self) -> Value {
                Value::Map(Rc::new(self.definition()))
            }
        }
    )*};
}
pub(super) use maps;
maps! { Hash<K, V> Array<V> LpmTrie<D, V> Events<T> CgroupArray<> RingBuf<> }

impl<K: Data, V: Data> Hash<K, V> {
    /// In a program: the value of a key.
    pub fn get(&self, _key: &K) -> Bpf<Option<&'static V>, impl Code + use<K, V>> {
        native!(|writer, map, key| writer.look_up(map, key, V::TY))
    }

    /// In a program: the value of a key. Other CPUs may change it too: see
    /// [`atomic_add`](crate::lang::atomic_add).
    pub fn get_mut(&self, _key: &K) -> Bpf<Option<&'static mut V>, impl Code + use<K, V>> {
        native!(|writer, map, key| writer.look_up(map, key, V::TY))
    }

    /// In a program: the value of a key, which is `value` if the key is new. Gives `None` if the
    /// table is full.
    pub fn get_or_insert(
        &self,
        _key: &K,
        _value: &V,
    ) -> Bpf<Option<&'static mut V>, impl Code + use<K, V>> {
        native!(|writer, map, key, value| writer.look_up_or_insert(map, key, value, V::TY))
    }

    /// In a program: the value of a key, which is all zeros if the key is new. A large value takes
    /// no stack. Gives `None` if the table is full.
    pub fn get_or_zeroed(&self, _key: &K) -> Bpf<Option<&'static mut V>, impl Code + use<K, V>> {
        native!(|writer, map, key| {
            let zeros = Value::reference(Place::Fixed(Value::Data(V::TY, Vec::new())));
            writer.look_up_or_insert(map, key, &zeros, V::TY)
        })
    }

    /// In a program: sets the value of a key. Gives false if the table is full.
    pub fn insert(&self, _key: &K, _value: &V) -> Bpf<bool, impl Code + use<K, V>> {
        native!(|writer, map, key, value| {
            let (map, key, value) = (
                writer.map(map)?,
                writer.argument(key, false)?,
                writer.argument(value, true)?,
            );
            let flags = Arg::Value(Operand::Const(BPF_ANY));
            writer.changed(helper::MAP_UPDATE_ELEM, vec![map, key, value, flags])
        })
    }

    /// In a program: removes a key. Gives false if it wasn't there.
    pub fn remove(&self, _key: &K) -> Bpf<bool, impl Code + use<K, V>> {
        native!(|writer, map, key| {
            let (map, key) = (writer.map(map)?, writer.argument(key, false)?);
            writer.changed(helper::MAP_DELETE_ELEM, vec![map, key])
        })
    }
}

impl<V: Data> Array<V> {
    /// In a program: the value at an index.
    pub fn get(&self, _index: u32) -> Bpf<Option<&'static V>, impl Code + use<V>> {
        native!(|writer, map, index| writer.look_up(map, &temporary(index.clone()), V::TY))
    }

    /// In a program: the value at an index. Unless the array is per CPU, other CPUs may change it
    /// too: see [`atomic_add`](crate::lang::atomic_add).
    pub fn get_mut(&self, _index: u32) -> Bpf<Option<&'static mut V>, impl Code + use<V>> {
        native!(|writer, map, index| writer.look_up(map, &temporary(index.clone()), V::TY))
    }
}

impl<D: Data, V: Data> LpmTrie<D, V> {
    /// In a program: the value of the longest prefix of an address.
    pub fn get(&self, _address: &D) -> Bpf<Option<&'static V>, impl Code + use<D, V>> {
        native!(|writer, map, address| writer.longest_prefix::<D>(map, address, V::TY))
    }

    /// In a program: the value of the longest prefix of an address.
    pub fn get_mut(&self, _address: &D) -> Bpf<Option<&'static mut V>, impl Code + use<D, V>> {
        native!(|writer, map, address| writer.longest_prefix::<D>(map, address, V::TY))
    }
}

impl CgroupArray {
    /// In a program: whether the current thread is in the cgroup at an index, or below it.
    pub fn contains_current(&self, _index: u32) -> Bpf<bool, impl Code + use<>> {
        native!(|writer, map, index| {
            let arguments = vec![
                writer.map(map)?,
                Arg::Value(u32::lower(writer, index).used()),
            ];
            let result = writer
                .body
                .helper(helper::CURRENT_TASK_UNDER_CGROUP, arguments);
            Lift::<bool>::lift(
                Val::<u64>::new(writer.body, Operand::Reg(result)).eq(1),
                writer,
            )
        })
    }
}

/// A trie compares the bytes that follow the prefix length, so no padding may be among them.
pub(super) fn check_address<D>() {
    const {
        assert!(
            size_of::<LpmKey<D>>() == 4 + size_of::<D>(),
            "a trie's address has a multiple of 4 bytes, and no `u64`: use `Be32` or `[u8; 16]`"
        )
    };
}

fn temporary(value: Value) -> Value {
    Value::reference(Place::Fixed(value))
}

impl Writer<'_> {
    pub(super) fn map(&mut self, map: &Value) -> Option<Arg> {
        match self.referent(Place::Fixed(map.clone()))? {
            Place::Fixed(Value::Map(map)) => Some(Arg::Map(self.body.map(MapDef::clone(&map)))),
            Place::Fixed(Value::InnerMap(map)) => Some(Arg::Value(Operand::Reg(map))),
            _ => unreachable!("rustc calls this on maps only"),
        }
    }

    /// Whether a helper could change a map. Before Linux 6.4 only the lower 32 bits of its result count.
    fn changed(&mut self, number: u32, arguments: Vec<Arg>) -> Option<Ways> {
        let result = Operand::Reg(self.body.helper(number, arguments));
        Lift::<bool>::lift(Val::<i32>::new(self.body, result).ge(0), self)
    }

    fn look_up(&mut self, map: &Value, key: &Value, ty: Ty) -> Option<Ways> {
        let (map, key) = (self.map(map)?, self.argument(key, false)?);
        let (body, none) = (self.body, self.body.block());
        let value = body.pointer_helper(helper::MAP_LOOKUP_ELEM, vec![map, key]);
        non_null(body, value, || body.jump(none));
        Some(self.found(Some(entry(ty, map, value)), none))
    }

    fn look_up_or_insert(
        &mut self,
        map: &Value,
        key: &Value,
        value: &Value,
        ty: Ty,
    ) -> Option<Ways> {
        let (map, key, body) = (self.map(map)?, self.argument(key, false)?, self.body);
        let (missing, there, none) = (body.coldly(|| body.block()), body.block(), body.block());
        let found = body.pointer_helper(helper::MAP_LOOKUP_ELEM, vec![map, key]);
        let result = body.fresh_variable(true, u64::MAX);
        body.copy(result, Operand::Reg(found));
        branch_if_null(body, result, missing, there);
        body.begin(missing);
        let value = body.coldly(|| self.argument(value, true))?;
        // Another CPU may add the key first.
        update(body, map, key, value, Operand::Const(BPF_NOEXIST));
        body.copy(
            result,
            Operand::Reg(body.pointer_helper(helper::MAP_LOOKUP_ELEM, vec![map, key])),
        );
        branch_if_null(body, result, none, there);
        body.begin(there);
        Some(self.found(Some(entry(ty, map, result)), none))
    }

    fn longest_prefix<D>(&mut self, map: &Value, address: &Value, ty: Ty) -> Option<Ways> {
        check_address::<D>();
        let bits = Operand::Const(8 * size_of::<D>() as u64);
        let mut all = vec![Chunk {
            at: 0,
            bytes: 4,
            operand: bits,
        }];
        let address = self.referent(Place::Fixed(address.clone()))?;
        let address = self.read(&address)?;
        self.append(&mut all, std::mem::offset_of!(LpmKey<D>, data), address)?;
        let key = Ty::Struct {
            identity: "LpmKey",
            bytes: size_of::<LpmKey<D>>(),
            align: 4,
            members: &[],
        };
        self.look_up(
            map,
            &temporary(Value::Data(
                key,
                chunks::slice(self.body, &all, 0, key.bytes()),
            )),
            ty,
        )
    }
}

pub(super) fn entry(ty: Ty, map: Arg, pointer: u32) -> Value {
    let region = if let Arg::Map(map) = map {
        Region::MapValue(map, pointer)
    } else {
        Region::Unknown
    };
    let memory = Memory::new(ty, region, Base::Reg(pointer), 0);
    Value::reference(Place::Memory(memory))
}
