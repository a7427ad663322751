//! Typed maps in the kernel, through aya.

use std::io::ErrorKind;
use std::os::fd::AsFd;

use aya::maps::lpm_trie::Key;
use aya::maps::{
    Array, HashMap, LpmTrie, Map, MapData, MapError, PerCpuArray, PerCpuHashMap, PerCpuValues,
};
use zerocopy::{FromZeros, IntoBytes};

use super::{Backend, Cause, Data, Maps, Opened, UNUSED, decode};
use crate::program::MapType;

/// The bytes of a `T`. Unlike a `T`, they have no padding.
#[derive(Clone, Copy)]
#[repr(transparent)]
struct Raw<T: Data>(T::Bytes);

// SAFETY: `T::Bytes` is `FromBytes` and `IntoBytes`: it has no padding, and any bytes are one.
#[allow(unsafe_code)]
unsafe impl<T: Data> aya::Pod for Raw<T> {}

impl<T: Data> Raw<T> {
    fn of(value: &T) -> Raw<T> {
        let mut bytes = T::Bytes::new_zeroed();
        value.write_to(bytes.as_mut_bytes());
        Raw(bytes)
    }

    fn get(&self) -> T {
        T::read_from(self.0.as_bytes())
    }
}

impl Maps for aya::Ebpf {
    fn find(&self, name: &str) -> Result<Opened, Cause> {
        let (data, map_type) = match self.map(name).ok_or(UNUSED)? {
            Map::Array(data) => (data, MapType::Array),
            Map::PerCpuArray(data) => (data, MapType::PerCpuArray),
            Map::HashMap(data) => (data, MapType::Hash),
            Map::LruHashMap(data) => (data, MapType::LruHash),
            Map::PerCpuHashMap(data) => (data, MapType::PerCpuHash),
            Map::PerCpuLruHashMap(data) => (data, MapType::LruPerCpuHash),
            Map::LpmTrie(data) => (data, MapType::LpmTrie),
            Map::RingBuf(data) => (data, MapType::RingBuf),
            _ => return Err("the loaded one is another kind of map: open it through aya".into()),
        };
        // With a descriptor of its own, it doesn't borrow the loader.
        let data = MapData::from_fd(data.fd().as_fd().try_clone_to_owned()?)?;
        let info = data.info()?;
        let map = Backend::Kernel(Map::from_map_data(data)?);
        Ok(Opened(map, map_type, [info.key_size(), info.value_size()]))
    }
}

/// `None` for an error that only says that a key is missing.
fn found<T>(result: Result<T, MapError>) -> Result<Option<T>, Cause> {
    match result {
        Err(MapError::KeyNotFound | MapError::OutOfBounds { .. }) => Ok(None),
        Err(MapError::SyscallError(error)) if error.io_error.kind() == ErrorKind::NotFound => {
            Ok(None)
        }
        other => Ok(Some(other?)),
    }
}

pub(super) fn values<K: Data, V: Data>(map: &Map, key: &K) -> Result<Vec<V>, Cause> {
    let index = || decode::<u32>(&key.to_bytes());
    let (one, each) = (
        |it: Raw<V>| vec![it.get()],
        |it: PerCpuValues<Raw<V>>| it.iter().map(Raw::get).collect(),
    );
    let values = match map {
        Map::Array(_) => Array::try_from(map)?.get(&index()?, 0).map(one),
        Map::PerCpuArray(_) => PerCpuArray::try_from(map)?.get(&index()?, 0).map(each),
        Map::HashMap(_) | Map::LruHashMap(_) => {
            HashMap::try_from(map)?.get(&Raw::of(key), 0).map(one)
        }
        _ => PerCpuHashMap::try_from(map)?
            .get(&Raw::of(key), 0)
            .map(each),
    };
    Ok(found(values)?.unwrap_or_default())
}

pub(super) fn insert<K: Data, V: Data>(map: &mut Map, key: &K, value: &V) -> Result<(), Cause> {
    let (index, key, value) = (
        || decode::<u32>(&key.to_bytes()),
        Raw::of(key),
        Raw::of(value),
    );
    let each = || -> Result<_, Cause> {
        let cpus = aya::util::nr_cpus().map_err(|(_, error)| error)?;
        Ok(PerCpuValues::try_from(vec![value; cpus])?)
    };
    match map {
        Map::Array(_) => Array::<_, Raw<V>>::try_from(map)?.set(index()?, value, 0)?,
        Map::PerCpuArray(_) => PerCpuArray::try_from(map)?.set(index()?, each()?, 0)?,
        Map::HashMap(_) | Map::LruHashMap(_) => {
            HashMap::<_, Raw<K>, Raw<V>>::try_from(map)?.insert(key, value, 0)?
        }
        _ => PerCpuHashMap::<_, Raw<K>, _>::try_from(map)?.insert(key, each()?, 0)?,
    }
    Ok(())
}

pub(super) fn remove<K: Data, V: Data>(map: &mut Map, key: &K) -> Result<bool, Cause> {
    let removed = match map {
        Map::HashMap(_) | Map::LruHashMap(_) => {
            HashMap::<_, _, Raw<V>>::try_from(map)?.remove(&Raw::of(key))
        }
        _ => PerCpuHashMap::<_, _, Raw<V>>::try_from(map)?.remove(&Raw::of(key)),
    };
    Ok(found(removed)?.is_some())
}

pub(super) fn keys<K: Data, V: Data>(map: &Map) -> Result<Vec<K>, Cause> {
    let keys: Result<Vec<Raw<K>>, _> = match map {
        Map::HashMap(_) | Map::LruHashMap(_) => {
            HashMap::<_, _, Raw<V>>::try_from(map)?.keys().collect()
        }
        _ => PerCpuHashMap::<_, _, Raw<V>>::try_from(map)?
            .keys()
            .collect(),
    };
    Ok(keys?.iter().map(Raw::get).collect())
}

pub(super) fn longest_prefix<D: Data, V: Data>(
    map: &Map,
    address: &D,
    bits: u32,
) -> Result<Option<V>, Cause> {
    let value = LpmTrie::<_, _, Raw<V>>::try_from(map)?.get(&Key::new(bits, Raw::of(address)), 0);
    Ok(found(value)?.as_ref().map(Raw::get))
}

pub(super) fn insert_prefix<D: Data, V: Data>(
    map: &mut Map,
    address: &D,
    bits: u32,
    value: &V,
) -> Result<(), Cause> {
    let key = Key::new(bits, Raw::of(address));
    Ok(LpmTrie::<_, _, Raw<V>>::try_from(map)?.insert(&key, Raw::of(value), 0)?)
}

pub(super) fn remove_prefix<D: Data, V: Data>(
    map: &mut Map,
    address: &D,
    bits: u32,
) -> Result<bool, Cause> {
    let removed = LpmTrie::<_, _, Raw<V>>::try_from(map)?.remove(&Key::new(bits, Raw::of(address)));
    Ok(found(removed)?.is_some())
}
