//! Typed maps in the kernel, through aya.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::os::fd::{AsFd, AsRawFd};
use std::time::Duration;

use aya::maps::lpm_trie::Key;
use aya::maps::perf::{PerfEvent, PerfEventArrayBuffer};
use aya::maps::sock::SockMapFd;
use aya::maps::{
    Array, BloomFilter, HashMap, LpmTrie, Map, MapData, MapError, PerCpuArray, PerCpuHashMap,
    PerCpuValues, PerfEventArray, Queue, SockHash, Stack,
};
use zerocopy::{FromZeros, IntoBytes};

use super::{Backend, Cause, Data, Maps, Opened, Ring, UNUSED, decode};
use crate::program::MapType;

/// The pages of each CPU's buffer of a perf event array.
const PERF_BUFFER_PAGES: usize = 64;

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
            Map::PerfEventArray(data) => (data, MapType::PerfEventArray),
            Map::Queue(data) => (data, MapType::Queue),
            Map::Stack(data) => (data, MapType::Stack),
            Map::BloomFilter(data) => (data, MapType::Bloom),
            Map::StackTraceMap(data) => (data, MapType::StackTrace),
            Map::ProgramArray(data) => (data, MapType::ProgArray),
            Map::CgroupArray(data) => (data, MapType::CgroupArray),
            Map::CpuMap(data) => (data, MapType::CpuMap),
            Map::DevMap(data) => (data, MapType::DevMap),
            Map::DevMapHash(data) => (data, MapType::DevMapHash),
            Map::XskMap(data) => (data, MapType::XskMap),
            Map::SockMap(data) => (data, MapType::SockMap),
            Map::SockHash(data) => (data, MapType::SockHash),
            Map::ReusePortSockArray(data) => (data, MapType::ReuseportSockArray),
            _ => return Err("the loaded one is another kind of map: open it through aya".into()),
        };
        let data = duplicate(data)?;
        let info = data.info()?;
        let map = Backend::Kernel(match map_type {
            // These take the same system calls as a hash does, so one implementation serves them all.
            MapType::CgroupArray
            | MapType::CpuMap
            | MapType::DevMap
            | MapType::DevMapHash
            | MapType::ProgArray
            | MapType::ReuseportSockArray
            | MapType::SockHash
            | MapType::SockMap
            | MapType::StackTrace
            | MapType::XskMap => Map::HashMap(data),
            _ => Map::from_map_data(data)?,
        });
        Ok(Opened(map, map_type, [info.key_size(), info.value_size()]))
    }
}

/// With a descriptor of its own, a map doesn't borrow the loader.
fn duplicate(data: &MapData) -> Result<MapData, Cause> {
    Ok(MapData::from_fd(data.fd().as_fd().try_clone_to_owned()?)?)
}

/// `None` for an error that only says that a key is missing.
fn found<T>(result: Result<T, MapError>) -> Result<Option<T>, Cause> {
    match result {
        Err(MapError::KeyNotFound | MapError::ElementNotFound | MapError::OutOfBounds { .. }) => {
            Ok(None)
        }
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

pub(super) fn push<V: Data>(map: &mut Map, value: &V) -> Result<(), Cause> {
    let value = Raw::of(value);
    match map {
        Map::Queue(_) => Queue::<_, Raw<V>>::try_from(map)?.push(value, 0)?,
        Map::Stack(_) => Stack::<_, Raw<V>>::try_from(map)?.push(value, 0)?,
        _ => BloomFilter::<_, Raw<V>>::try_from(map)?.insert(value, 0)?,
    }
    Ok(())
}

pub(super) fn pop<V: Data>(map: &mut Map) -> Result<Option<V>, Cause> {
    let value: Result<Raw<V>, _> = match map {
        Map::Queue(_) => Queue::try_from(map)?.pop(0),
        _ => Stack::try_from(map)?.pop(0),
    };
    Ok(found(value)?.as_ref().map(Raw::get))
}

pub(super) fn may_contain<V: Data>(map: &Map, value: &V) -> Result<bool, Cause> {
    let filter = BloomFilter::<_, Raw<V>>::try_from(map)?;
    Ok(found(filter.contains(Raw::of(value), 0))?.is_some())
}

/// The descriptor by which aya attaches programs to a map of sockets.
pub(super) fn socket_map<K: Data>(map: &Map) -> Result<SockMapFd, Cause> {
    let Map::HashMap(data) = map else {
        unreachable!("`find` opens a map of sockets as a hash")
    };
    let sockets = SockHash::<_, Raw<K>>::try_from(Map::SockHash(duplicate(data)?))?;
    Ok(sockets.fd().try_clone()?)
}

/// The buffers of a perf event array.
pub(super) struct PerfBuffers {
    buffers: Vec<PerfEventArrayBuffer<MapData>>,
    /// The samples that were taken from the buffers. They are refilled only when empty, so the buffers bound them.
    taken: VecDeque<Vec<u8>>,
}

impl PerfBuffers {
    pub(super) fn next(&mut self) -> Option<Vec<u8>> {
        if self.taken.is_empty() {
            for buffer in &mut self.buffers {
                buffer.for_each(|event| {
                    if let PerfEvent::Sample { head, tail } = event {
                        self.taken.push_back([head, tail].concat());
                    }
                });
            }
        }
        self.taken.pop_front()
    }
}

/// The reader of a ring buffer or a perf event array.
pub(super) fn ring(map: Map) -> Result<Ring, Cause> {
    let Map::PerfEventArray(data) = &map else {
        return Ok(Ring::Kernel(Box::new(map.try_into()?)));
    };
    let entries = data.info()?.max_entries();
    let mut array = PerfEventArray::try_from(map)?;
    let cpus = aya::util::online_cpus().map_err(|(_, error)| error)?;
    let cpus = cpus.into_iter().filter(|cpu| *cpu < entries);
    let buffers = cpus.map(|cpu| array.open(cpu, Some(PERF_BUFFER_PAGES)));
    Ok(Ring::PerCpu(PerfBuffers {
        buffers: buffers.collect::<Result<_, _>>()?,
        taken: VecDeque::new(),
    }))
}

/// Returns when there may be a record, and at the latest after about this time.
pub(super) fn wait(ring: &Ring, timeout: Duration) -> Result<(), Cause> {
    let descriptors = match ring {
        Ring::Interpreter(_) => return Ok(()),
        Ring::Kernel(ring) => vec![ring.as_raw_fd()],
        Ring::PerCpu(perf) => perf.buffers.iter().map(AsRawFd::as_raw_fd).collect(),
    };
    let polled = descriptors.into_iter().map(|fd| libc::pollfd {
        fd,
        events: libc::POLLIN,
        revents: 0,
    });
    let mut polled: Vec<_> = polled.collect();
    let timeout_ms = timeout
        .as_nanos()
        .div_ceil(1_000_000)
        .try_into()
        .unwrap_or(i32::MAX);
    // SAFETY: the pointer and the length are those of `polled`, which outlives the call.
    #[allow(unsafe_code)]
    let ready = unsafe {
        libc::poll(
            polled.as_mut_ptr(),
            polled.len() as libc::nfds_t,
            timeout_ms,
        )
    };
    let error = std::io::Error::last_os_error();
    if ready < 0 && error.kind() != ErrorKind::Interrupted {
        return Err(error.into());
    }
    Ok(())
}
