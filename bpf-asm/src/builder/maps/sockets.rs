//! Maps of sockets, and redirects between sockets.

use std::marker::PhantomData;

use super::definition::definition;
use crate::builder::content::{InMemory, Role};
use crate::builder::function::Function;
use crate::builder::helpers::map_arguments;
use crate::builder::hooks::{Kind, SkMsg, SkReuseport, SkSkb, SockOps};
use crate::builder::ir::{Arg, Operand};
use crate::builder::value::{IntoVal, Val};
use crate::helper;
use crate::program::{MapDef, MapType};

/// Programs that can redirect their packet or message to a socket of a map.
pub trait Redirects: Kind {
    /// The helper for [`SockMap`]s.
    #[doc(hidden)]
    const BY_INDEX: u32;
    /// The helper for [`SockHash`]es.
    #[doc(hidden)]
    const BY_KEY: u32;
}

impl Redirects for SkMsg {
    const BY_INDEX: u32 = helper::MSG_REDIRECT_MAP;
    const BY_KEY: u32 = helper::MSG_REDIRECT_HASH;
}

impl Redirects for SkSkb {
    const BY_INDEX: u32 = helper::SK_REDIRECT_MAP;
    const BY_KEY: u32 = helper::SK_REDIRECT_HASH;
}

/// [`SockMap::redirect`]: puts the data into the socket's receive queue instead of sending it.
pub const BPF_F_INGRESS: u64 = 1;

/// Calls `helper(context, map, key, flags)`.
#[track_caller]
fn call<'f, K: Kind, R: crate::builder::Int>(
    f: Function<'f, K>,
    number: u32,
    map: MapDef,
    key: Arg,
    flags: u64,
) -> Val<'f, R> {
    let flags = Arg::Value(Operand::Const(flags));
    let arguments = vec![
        Arg::Value(f.context()),
        Arg::Map(f.body.map(map)),
        key,
        flags,
    ];
    Val::new(f.body, Operand::Reg(f.body.helper(number, arguments)))
}

/// An array of sockets: `BPF_MAP_TYPE_SOCKMAP`.
#[derive(Clone, Copy, Debug)]
pub struct SockMap {
    name: &'static str,
    entries: u32,
}

impl SockMap {
    /// A map for this many sockets.
    #[must_use]
    pub const fn new(name: &'static str, entries: u32) -> SockMap {
        SockMap { name, entries }
    }

    pub(in crate::builder) fn definition(&self) -> MapDef {
        definition(self.name, MapType::SockMap, [4, 4], self.entries, 0)
    }

    /// Puts the context's socket at an index: `bpf_sock_map_update`. `flags` is
    /// [`BPF_ANY`](super::BPF_ANY), [`BPF_NOEXIST`](super::BPF_NOEXIST) or
    /// [`BPF_EXIST`](super::BPF_EXIST). Returns 0 or a negative error.
    #[track_caller]
    pub fn update<'f>(
        &self,
        f: Function<'f, SockOps>,
        index: impl InMemory<'f, u32>,
        flags: u64,
    ) -> Val<'f, i64> {
        let index = index.address(f.body, Role::Key);
        call(f, helper::SOCK_MAP_UPDATE, self.definition(), index, flags)
    }

    /// Redirects the packet or message to the socket at an index. `flags` is 0 or
    /// [`BPF_F_INGRESS`]. The program has to return the result, which is
    /// [`SK_DROP`](crate::builder::SK_DROP) if there is no socket.
    #[track_caller]
    pub fn redirect<'f, K: Redirects>(
        &self,
        f: Function<'f, K>,
        index: impl IntoVal<'f, u32>,
        flags: u64,
    ) -> Val<'f, u32> {
        let index = Arg::Value(index.operand(f.body));
        call::<_, u64>(f, K::BY_INDEX, self.definition(), index, flags).cast()
    }
}

/// Sockets by keys: `BPF_MAP_TYPE_SOCKHASH`.
#[derive(Clone, Copy, Debug)]
pub struct SockHash<K> {
    name: &'static str,
    entries: u32,
    of: PhantomData<fn() -> K>,
}

impl<K> SockHash<K> {
    /// A map for this many sockets.
    #[must_use]
    pub const fn new(name: &'static str, entries: u32) -> SockHash<K> {
        SockHash {
            name,
            entries,
            of: PhantomData,
        }
    }

    pub(in crate::builder) fn definition(&self) -> MapDef {
        let sizes = [size_of::<K>(), 4];
        definition(self.name, MapType::SockHash, sizes, self.entries, 0)
    }

    /// Stores the context's socket under a key: `bpf_sock_hash_update`. `flags` as in
    /// [`SockMap::update`]. Returns 0 or a negative error.
    #[track_caller]
    pub fn update<'f>(
        &self,
        f: Function<'f, SockOps>,
        key: impl InMemory<'f, K>,
        flags: u64,
    ) -> Val<'f, i64> {
        let key = key.address(f.body, Role::Key);
        call(f, helper::SOCK_HASH_UPDATE, self.definition(), key, flags)
    }

    /// Redirects the packet or message to the socket of a key, as [`SockMap::redirect`].
    #[track_caller]
    pub fn redirect<'f, P: Redirects>(
        &self,
        f: Function<'f, P>,
        key: impl InMemory<'f, K>,
        flags: u64,
    ) -> Val<'f, u32> {
        let key = key.address(f.body, Role::Key);
        call::<_, u64>(f, P::BY_KEY, self.definition(), key, flags).cast()
    }
}

/// Sockets that share a port, by index: `BPF_MAP_TYPE_REUSEPORT_SOCKARRAY`.
#[derive(Clone, Copy, Debug)]
pub struct ReuseportSockets {
    name: &'static str,
    entries: u32,
}

impl ReuseportSockets {
    /// A map for this many sockets.
    #[must_use]
    pub const fn new(name: &'static str, entries: u32) -> ReuseportSockets {
        ReuseportSockets { name, entries }
    }

    pub(in crate::builder) fn definition(&self) -> MapDef {
        definition(
            self.name,
            MapType::ReuseportSockArray,
            [4, 8],
            self.entries,
            0,
        )
    }

    /// Chooses the socket at an index: `bpf_sk_select_reuseport`. Returns 0 or a negative error;
    /// after an error the kernel chooses.
    #[track_caller]
    pub fn select<'f>(
        &self,
        f: Function<'f, SkReuseport>,
        index: impl InMemory<'f, u32>,
    ) -> Val<'f, i64> {
        let map = self.definition();
        let index = index.address(f.body, Role::Key);
        call(f, helper::SK_SELECT_REUSEPORT, map, index, 0)
    }
}

map_arguments! { SockMap, SockHash<K>, ReuseportSockets }
