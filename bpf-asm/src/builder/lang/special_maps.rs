//! The methods of the maps that aren't tables of keys and values.

use std::rc::Rc;

use super::callee::{Bpf, Code, native};
use super::foreign::Origin;
use super::hooks::Ctx;
use super::invocations::Gives::{Entry, Integer, Natural, Nothing, Success};
use super::invocations::Pass::{Constant, Context, Input, Key, Map, Number, Object};
use super::invocations::helpers;
use super::maps::maps;
use super::types::{Data, Kernel, Stored, Typed};
use super::value::{Place, Ty, Value};
use super::writer::{Ways, Writer, stack};
use crate::builder::checks::non_null;
use crate::builder::ir::{Arg, Operand};
use crate::builder::{
    ArrayOfMaps, BPF_F_CURRENT_CPU, BPF_LOCAL_STORAGE_GET_F_CREATE as CREATE, BPF_RB_AVAIL_DATA,
    Bloom, CgroupSkb, CgroupSockAddr, CgroupSockopt, CgrpStorage, CpuMap, DevMap, Function,
    HashOfMaps, InodeStorage, Kind, Nestable, PerfEventArray, ProgArray, Queue, Redirects,
    ReuseportSockets, RingBuf, SkMsg, SkReuseport, SkStorage, SockHash, SockMap, SockOps, Stack,
    StackTraces, TaskStorage, Tc, XskMap,
};
use crate::helper;
use crate::program::Shape;

maps! {
    Bloom<V> CgrpStorage<V> CpuMap<> DevMap<> InodeStorage<V> PerfEventArray<> ProgArray<> Queue<V> ReuseportSockets<>
    SkStorage<V> SockHash<K> SockMap<> Stack<V> StackTraces<> TaskStorage<V> XskMap<>
}

impl ProgArray {
    helpers! {
        /// In a program: a tail call. It returns only if there is no program at the index, or after 33 such calls.
        fn jump[K: Kind] use[K]([&self] as map, ctx: &Ctx<K>, index: u32) -> ()
            = helper::TAIL_CALL, [Context, Map(map), Number(index)] => Nothing;
    }
}

impl RingBuf {
    helpers! {
        /// In a program: copies a record of any length into the ring, with the flags of [`submit`](crate::lang::submit).
        /// Gives false if there is no room.
        fn send[] use[]([&self] as map, record: &[u8], flags: u64) -> bool
            = helper::RINGBUF_OUTPUT, [Map(map), Input(record), Number(flags)] => Success;
        /// In a program: the number of bytes that user space hasn't read.
        fn unread_bytes[] use[]([&self] as map,) -> u64
            = helper::RINGBUF_QUERY, [Map(map), Constant(BPF_RB_AVAIL_DATA)] => Integer(u64::TY);
    }
}

impl PerfEventArray {
    helpers! {
        /// In a program: sends a record to this CPU's buffer. Gives false if that is full or closed.
        fn send[K: Kind] use[K]([&self] as map, ctx: &Ctx<K>, record: &[u8]) -> bool
            = helper::PERF_EVENT_OUTPUT, [Context, Map(map), Constant(BPF_F_CURRENT_CPU), Input(record)] => Success;
    }
}

impl StackTraces {
    helpers! {
        /// In a program: stores the call stack, and gives its key. `flags` is 0 or `BPF_F_USER_STACK`.
        fn capture[K: Kind] use[K]([&self] as map, ctx: &Ctx<K>, flags: u64) -> Option<u32>
            = helper::GET_STACKID, [Context, Map(map), Number(flags)] => Natural(u32::TY);
    }
}

macro_rules! destinations {
    ($($map:ident)*) => {$(
        impl $map {
            helpers! {
                /// In a program: the verdict that sends the packet to the destination at a key. Without one it is
                /// `fallback`, from `XDP_ABORTED` to `XDP_TX`.
                fn redirect_to[] use[]([&self] as map, key: u32, fallback: u32) -> u32
                    = helper::REDIRECT_MAP, [Map(map), Number(key), Number(fallback)] => Integer(u32::TY);
            }
        }
    )*};
}
destinations! { CpuMap DevMap XskMap }

macro_rules! queues {
    ($($map:ident)*) => {$(
        impl<V: Data> $map<V> {
            helpers! {
                /// In a program: adds a value. Gives false if the map is full.
                fn insert[] use[V]([&self] as map, value: &V) -> bool
                    = helper::MAP_PUSH_ELEM, [Map(map), Key(value), Constant(0)] => Success;
            }

            /// In a program: takes the next value out.
            pub fn remove(&self) -> Bpf<Option<V>, impl Code + use<V>> {
                native!(|writer, map| writer.next_of(helper::MAP_POP_ELEM, map, V::TY))
            }

            /// In a program: the next value, which stays.
            pub fn first(&self) -> Bpf<Option<V>, impl Code + use<V>> {
                native!(|writer, map| writer.next_of(helper::MAP_PEEK_ELEM, map, V::TY))
            }
        }
    )*};
}
queues! { Queue Stack }

impl<V: Data> Bloom<V> {
    helpers! {
        /// In a program: adds a value.
        fn insert[] use[V]([&self] as map, value: &V) -> ()
            = helper::MAP_PUSH_ELEM, [Map(map), Key(value), Constant(0)] => Nothing;
        /// In a program: false only if the value was never added.
        fn may_contain[] use[V]([&self] as map, value: &V) -> bool
            = helper::MAP_PEEK_ELEM, [Map(map), Key(value)] => Success;
    }
}

impl SockMap {
    helpers! {
        /// In a program: puts the context's socket at an index. Gives false if that fails.
        fn insert[] use[]([&self] as map, ctx: &Ctx<SockOps>, index: u32) -> bool
            = helper::SOCK_MAP_UPDATE, [Context, Map(map), Key(index), Constant(0)] => Success;
        /// In a program: the verdict that sends the data to the socket at an index. `flags` is 0 or `BPF_F_INGRESS`.
        fn redirect_to[P: Redirects] use[P]([&self] as map, ctx: &Ctx<P>, index: u32, flags: u64) -> u32
            = P::BY_INDEX, [Context, Map(map), Number(index), Number(flags)] => Integer(u32::TY);
    }
}

impl<K: Data> SockHash<K> {
    helpers! {
        /// In a program: stores the context's socket under a key. Gives false if that fails.
        fn insert[] use[K]([&self] as map, ctx: &Ctx<SockOps>, key: &K) -> bool
            = helper::SOCK_HASH_UPDATE, [Context, Map(map), Key(key), Constant(0)] => Success;
        /// In a program: the verdict that sends the data to the socket of a key. `flags` is 0 or `BPF_F_INGRESS`.
        fn redirect_to[P: Redirects] use[K, P]([&self] as map, ctx: &Ctx<P>, key: &K, flags: u64) -> u32
            = P::BY_KEY, [Context, Map(map), Key(key), Number(flags)] => Integer(u32::TY);
    }
}

impl ReuseportSockets {
    helpers! {
        /// In a program: chooses the socket at an index. Gives false if there is none.
        fn choose[] use[]([&self] as map, ctx: &Ctx<SkReuseport>, index: u32) -> bool
            = helper::SK_SELECT_REUSEPORT, [Context, Map(map), Key(index), Constant(0)] => Success;
    }
}

macro_rules! storages {
    ($($map:ident $get:ident $delete:ident;)*) => {$(
        impl<V: Data> $map<V> {
            helpers! {
                /// In a program: the owner's value.
                fn get_mut[O: Kernel] use[V, O]([&self] as map, owner: &O) -> Option<&'static mut V>
                    = helper::$get, [Map(map), Object(owner), Constant(0), Constant(0)] => Entry(V::TY);
                /// In a program: the owner's value, which is all zeros if it is new.
                fn get_or_zeroed[O: Kernel] use[V, O]([&self] as map, owner: &O) -> Option<&'static mut V>
                    = helper::$get, [Map(map), Object(owner), Constant(0), Constant(CREATE)] => Entry(V::TY);
                /// In a program: removes the owner's value. Gives false if there was none.
                fn remove[O: Kernel] use[V, O]([&self] as map, owner: &O) -> bool
                    = helper::$delete, [Map(map), Object(owner)] => Success;
            }
        }
    )*};
}
storages! {
    CgrpStorage CGRP_STORAGE_GET CGRP_STORAGE_DELETE;
    InodeStorage INODE_STORAGE_GET INODE_STORAGE_DELETE;
    SkStorage SK_STORAGE_GET SK_STORAGE_DELETE;
    TaskStorage TASK_STORAGE_GET TASK_STORAGE_DELETE;
}

/// The socket of a context, as an owner for [`SkStorage`].
#[derive(Debug)]
pub struct OwnSocket(());

impl Typed for OwnSocket {
    type Static = Self;
    const TY: Ty = Ty::Kernel {
        name: "sock",
        members: &[],
    };

    fn value(&self) -> Value {
        Value::Unusable
    }
}

impl Stored for OwnSocket {
    const SHAPE: Shape = Shape::Struct {
        name: "sock",
        bytes: 0,
        members: &[],
    };
}

impl Kernel for OwnSocket {}

macro_rules! sockets {
    ($($hook:ident)*) => {$(
        impl Ctx<$hook> {
            /// The socket, if there is one.
            pub fn socket(&self) -> Bpf<Option<&OwnSocket>, impl Code + use<>> {
                native!(|writer, _| {
                    let (body, none) = (writer.body, writer.body.block());
                    let socket = Function::<$hook>::of(body).socket(|| body.jump(none));
                    let Arg::Value(Operand::Reg(pointer)) = socket.argument(body) else { return None };
                    let socket = writer.object(OwnSocket::TY, Origin::Checked(pointer));
                    Some(writer.found(socket, none))
                })
            }
        }
    )*};
}
sockets! { CgroupSkb CgroupSockAddr CgroupSockopt SkMsg SockOps Tc }

macro_rules! nested {
    ($($map:ident)*) => {$(
        impl<M: Nestable + 'static> Typed for $map<M> {
            type Static = Self;
            const TY: Ty = Ty::Opaque;

            fn value(&self) -> Value {
                Value::Map(Rc::new(self.definition()))
            }
        }

        impl<M: Nestable> $map<M> {
            /// In a program: the map at a key. Unpack the option at once, by `?`, `if let` or `let .. else`.
            pub fn get(&self, _key: u32) -> Bpf<Option<M>, impl Code + use<M>> {
                native!(|writer, map, key| writer.inner_map(map, key))
            }
        }
    )*};
}
nested! { ArrayOfMaps HashOfMaps }

impl Writer<'_> {
    fn inner_map(&mut self, map: &Value, key: &Value) -> Option<Ways> {
        let (body, arguments, none) = (
            self.body,
            vec![self.map(map)?, self.argument(key, false)?],
            self.body.block(),
        );
        let inner = body.pointer_helper(helper::MAP_LOOKUP_ELEM, arguments);
        non_null(body, inner, || body.jump(none));
        Some(self.found(Some(Value::InnerMap(inner)), none))
    }

    fn next_of(&mut self, number: u32, map: &Value, ty: Ty) -> Option<Ways> {
        let into = Place::Memory(stack(ty, self.body.key_buffer(ty.bytes() as u32, true)));
        let ways = self.invoke(
            number,
            &[Map(map), Key(&Value::reference(into.clone()))],
            Success,
        )?;
        let (found, empty) = self.sorted(ways);
        let value = self.join_blocks(found).and_then(|()| self.read(&into));
        Some(self.either(value.map(Value::some), empty, &Value::NONE))
    }
}
