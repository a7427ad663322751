//! Maps in user space, with the types that programs use.

#[cfg(feature = "kernel")]
mod aya;
pub(crate) mod declared;
pub(crate) mod records;
pub(crate) mod slots;
pub(crate) mod values;

use std::error::Error;
use std::marker::PhantomData;
use std::time::{Duration, Instant};

use super::globals::Global;
use super::maps::Events;
use super::types::Data;
use crate::builder::{Array, Hash, LpmTrie};
use crate::harness::Harness;
use crate::interpreter::{Errno, Map, MapError};
use crate::program::{MapDef, MapType};

/// Why user space couldn't use a map.
#[derive(Debug, thiserror::Error)]
#[error("the map `{map}`: {cause}")]
pub struct AccessError {
    /// The map's name.
    pub map: String,
    /// The reason, often an error of aya or of the interpreter.
    pub cause: Box<dyn Error + Send + Sync>,
}

type Cause = Box<dyn Error + Send + Sync>;

/// What has the maps of loaded programs: a [`Tool`](crate::loader::Tool), a [`Harness`], or with the feature `kernel` an `aya::Ebpf`.
pub trait Maps {
    #[doc(hidden)]
    fn find(&self, name: &str) -> Result<Opened, Cause>;
}

/// A map, and its type with the sizes of its keys and values.
pub struct Opened(Backend, MapType, [u32; 2]);

#[derive(Debug)]
enum Backend {
    Interpreter(Map),
    #[cfg(feature = "kernel")]
    Kernel(::aya::maps::Map),
}

pub(super) const UNUSED: &str = "no loaded program uses it";

impl Maps for Harness {
    fn find(&self, name: &str) -> Result<Opened, Cause> {
        let map = self.map(name).map_err(|_| UNUSED)?;
        let def = map.def();
        Ok(Opened(
            Backend::Interpreter(map),
            def.map_type,
            [def.key_size, def.value_size],
        ))
    }
}

fn open(maps: &impl Maps, def: &MapDef) -> Result<Backend, AccessError> {
    let backend = maps.find(&def.name).and_then(|Opened(backend, map_type, sizes)| {
        if (map_type, sizes) != (def.map_type, [def.key_size, def.value_size]) {
            return Err("the loaded one has another type: open it by the constant that the programs use".into());
        }
        Ok(backend)
    });
    backend.map_err(|cause| AccessError {
        map: def.name.clone(),
        cause,
    })
}

fn named<T>(map: &str, result: Result<T, Cause>) -> Result<T, AccessError> {
    result.map_err(|cause| AccessError {
        map: map.to_owned(),
        cause,
    })
}

fn decode<T: Data>(bytes: &[u8]) -> Result<T, Cause> {
    let wrong = || {
        format!(
            "it holds {} bytes where the type has {}",
            bytes.len(),
            size_of::<T>()
        )
    };
    Ok(T::from_bytes(bytes).ok_or_else(wrong)?)
}

/// Whether a key was there, from the result of its removal.
fn was_there(result: Result<(), MapError>) -> Result<bool, Cause> {
    match result {
        Err(MapError::Refused {
            errno: Errno::ENOENT,
            ..
        }) => Ok(false),
        other => Ok(other.map(|()| true)?),
    }
}

/// A [`struct@Hash`] or an [`Array`] in user space.
#[derive(Debug)]
pub struct Table<K, V> {
    def: MapDef,
    backend: Backend,
    of: PhantomData<fn(K) -> V>,
}

impl<K: Data, V: Data> Hash<K, V> {
    /// Opens it in user space.
    ///
    /// # Errors
    /// No loaded program uses a map with this name and these types.
    pub fn open(&self, maps: &impl Maps) -> Result<Table<K, V>, AccessError> {
        Table::new(maps, self.definition())
    }
}

impl<V: Data> Array<V> {
    /// Opens it in user space.
    ///
    /// # Errors
    /// No loaded program uses a map with this name and this type.
    pub fn open(&self, maps: &impl Maps) -> Result<Table<u32, V>, AccessError> {
        Table::new(maps, self.definition())
    }
}

impl<K: Data, V: Data> Table<K, V> {
    fn new(maps: &impl Maps, def: MapDef) -> Result<Table<K, V>, AccessError> {
        Ok(Table {
            backend: open(maps, &def)?,
            def,
            of: PhantomData,
        })
    }

    fn named<T>(&self, result: Result<T, Cause>) -> Result<T, AccessError> {
        named(&self.def.name, result)
    }

    fn is_per_cpu(&self) -> bool {
        matches!(
            self.def.map_type,
            MapType::PerCpuArray | MapType::PerCpuHash | MapType::LruPerCpuHash
        )
    }

    /// The value of a key.
    ///
    /// # Errors
    /// The map has a value for each CPU, or the kernel refuses.
    pub fn get(&self, key: &K) -> Result<Option<V>, AccessError> {
        if self.is_per_cpu() {
            return self.named(Err("it has a value for each CPU: use `per_cpu`".into()));
        }
        Ok(self.per_cpu(key)?.pop())
    }

    /// The values of a key: one for each CPU if the map has those, and none if the key is missing.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn per_cpu(&self, key: &K) -> Result<Vec<V>, AccessError> {
        self.named(match &self.backend {
            Backend::Interpreter(map) => {
                let cpus = 0..if self.is_per_cpu() { map.cpus() } else { 1 };
                let values = cpus.filter_map(|cpu| map.lookup_on(cpu, &key.to_bytes()).transpose());
                values.map(|bytes| decode(&bytes?)).collect()
            }
            #[cfg(feature = "kernel")]
            Backend::Kernel(map) => aya::values(map, key),
        })
    }

    /// Sets the value of a key, on all CPUs.
    ///
    /// # Errors
    /// The map is full, the index is out of range, or the kernel refuses.
    pub fn insert(&mut self, key: &K, value: &V) -> Result<(), AccessError> {
        let result = match &mut self.backend {
            Backend::Interpreter(map) => map
                .update(&key.to_bytes(), &value.to_bytes())
                .map_err(Cause::from),
            #[cfg(feature = "kernel")]
            Backend::Kernel(map) => aya::insert(map, key, value),
        };
        self.named(result)
    }

    /// Removes a key, and returns whether it was there.
    ///
    /// # Errors
    /// The map is an array, or the kernel refuses.
    pub fn remove(&mut self, key: &K) -> Result<bool, AccessError> {
        let result = match &mut self.backend {
            _ if matches!(self.def.map_type, MapType::Array | MapType::PerCpuArray) => {
                Err("an array has a value at every index: insert zeros instead".into())
            }
            Backend::Interpreter(map) => was_there(map.delete(&key.to_bytes())),
            #[cfg(feature = "kernel")]
            Backend::Kernel(map) => aya::remove::<K, V>(map, key),
        };
        self.named(result)
    }

    /// Its keys. If programs remove keys meanwhile, some may come twice.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn keys(&self) -> Result<Vec<K>, AccessError> {
        self.named(match &self.backend {
            _ if matches!(self.def.map_type, MapType::Array | MapType::PerCpuArray) => {
                (0..self.def.max_entries)
                    .map(|index| decode(&index.to_bytes()))
                    .collect()
            }
            Backend::Interpreter(map) => map.keys().iter().map(|key| decode(key)).collect(),
            #[cfg(feature = "kernel")]
            Backend::Kernel(map) => aya::keys::<K, V>(map),
        })
    }

    /// Its keys with their values.
    ///
    /// # Errors
    /// As [`Table::get`].
    pub fn entries(&self) -> Result<Vec<(K, V)>, AccessError> {
        let entry = |key| self.get(&key).transpose().map(|value| Ok((key, value?)));
        self.keys()?.into_iter().filter_map(entry).collect()
    }
}

/// A [`Global`] in user space.
#[derive(Debug)]
pub struct Variable<T>(Table<u32, T>);

impl<T: Data> Global<T> {
    /// Opens it in user space.
    ///
    /// # Errors
    /// No loaded program uses a variable with this name and size.
    pub fn open(&self, maps: &impl Maps) -> Result<Variable<T>, AccessError> {
        Table::new(maps, declared::Open::declared(self)).map(Variable)
    }
}

impl<T: Data> Variable<T> {
    /// Its present value.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn get(&self) -> Result<T, AccessError> {
        Ok(self.0.get(&0)?.unwrap_or_else(T::zeroed))
    }

    /// Changes it. A program that runs meanwhile may see a part of the change.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn set(&mut self, value: &T) -> Result<(), AccessError> {
        self.0.insert(&0, value)
    }
}

/// An [`LpmTrie`] in user space.
#[derive(Debug)]
pub struct Prefixes<D, V> {
    name: String,
    backend: Backend,
    of: PhantomData<fn(D) -> V>,
}

impl<D: Data, V: Data> LpmTrie<D, V> {
    /// Opens it in user space.
    ///
    /// # Errors
    /// No loaded program uses a map with this name and these types.
    pub fn open(&self, maps: &impl Maps) -> Result<Prefixes<D, V>, AccessError> {
        super::maps::check_address::<D>();
        let def = self.definition();
        Ok(Prefixes {
            backend: open(maps, &def)?,
            name: def.name,
            of: PhantomData,
        })
    }
}

fn prefix(address: &impl Data, bits: u32) -> Vec<u8> {
    [bits.to_bytes(), address.to_bytes()].concat()
}

impl<D: Data, V: Data> Prefixes<D, V> {
    fn named<T>(&self, result: Result<T, Cause>) -> Result<T, AccessError> {
        named(&self.name, result)
    }

    /// The value of the longest prefix of an address.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn get(&self, address: &D) -> Result<Option<V>, AccessError> {
        let bits = 8 * size_of::<D>() as u32;
        self.named(match &self.backend {
            Backend::Interpreter(map) => {
                let found = map.lookup(&prefix(address, bits)).map_err(Cause::from);
                found.and_then(|bytes| bytes.map(|bytes| decode(&bytes)).transpose())
            }
            #[cfg(feature = "kernel")]
            Backend::Kernel(map) => aya::longest_prefix(map, address, bits),
        })
    }

    /// Sets the value of the first `bits` of an address.
    ///
    /// # Errors
    /// The map is full, the address has fewer bits, or the kernel refuses.
    pub fn insert(&mut self, address: &D, bits: u32, value: &V) -> Result<(), AccessError> {
        let result = match &mut self.backend {
            Backend::Interpreter(map) => map
                .update(&prefix(address, bits), &value.to_bytes())
                .map_err(Cause::from),
            #[cfg(feature = "kernel")]
            Backend::Kernel(map) => aya::insert_prefix(map, address, bits, value),
        };
        self.named(result)
    }

    /// Removes a prefix, and returns whether it was there.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn remove(&mut self, address: &D, bits: u32) -> Result<bool, AccessError> {
        let result = match &mut self.backend {
            Backend::Interpreter(map) => was_there(map.delete(&prefix(address, bits))),
            #[cfg(feature = "kernel")]
            Backend::Kernel(map) => aya::remove_prefix::<D, V>(map, address, bits),
        };
        self.named(result)
    }
}

/// The reader of [`Events`]. A ring has only one.
pub struct EventReader<T> {
    name: String,
    ring: Ring,
    of: PhantomData<fn() -> T>,
}

enum Ring {
    Interpreter(Map),
    #[cfg(feature = "kernel")]
    Kernel(Box<::aya::maps::RingBuf<::aya::maps::MapData>>),
    #[cfg(feature = "kernel")]
    PerCpu(aya::PerfBuffers),
}

impl<T> std::fmt::Debug for EventReader<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("EventReader").field(&self.name).finish()
    }
}

impl<T: Data> Events<T> {
    /// Opens it in user space.
    ///
    /// # Errors
    /// No loaded program uses a ring buffer with this name.
    pub fn open(&self, maps: &impl Maps) -> Result<EventReader<T>, AccessError> {
        EventReader::new(maps, self.definition())
    }
}

impl<T: Data> EventReader<T> {
    fn new(maps: &impl Maps, def: MapDef) -> Result<EventReader<T>, AccessError> {
        let ring = match open(maps, &def)? {
            Backend::Interpreter(map) => Ring::Interpreter(map),
            #[cfg(feature = "kernel")]
            Backend::Kernel(map) => named(&def.name, aya::ring(map))?,
        };
        Ok(EventReader {
            name: def.name,
            ring,
            of: PhantomData,
        })
    }

    /// The records as they arrive. In the kernel this waits for each and never ends. On a harness it ends with the last one.
    pub fn iter(&mut self) -> impl Iterator<Item = Result<T, AccessError>> {
        std::iter::from_fn(|| self.wait_with(Duration::MAX, decode).transpose())
    }

    /// Takes the oldest record, and waits this long for one. A harness doesn't wait.
    ///
    /// # Errors
    /// As [`EventReader::receive`].
    pub fn receive_timeout(&mut self, timeout: Duration) -> Result<Option<T>, AccessError> {
        self.wait_with(timeout, decode)
    }

    fn wait_with<R>(
        &mut self,
        timeout: Duration,
        decode: fn(&[u8]) -> Result<R, Cause>,
    ) -> Result<Option<R>, AccessError> {
        let begun = Instant::now();
        loop {
            let record = self.receive_with(decode)?;
            let left = timeout.saturating_sub(begun.elapsed());
            if record.is_some() || left.is_zero() || matches!(self.ring, Ring::Interpreter(_)) {
                return Ok(record);
            }
            #[cfg(feature = "kernel")]
            named(&self.name, aya::wait(&self.ring, left))?;
        }
    }

    /// Takes the oldest record, without waiting for one.
    ///
    /// # Errors
    /// The record has another size than a `T`.
    pub fn receive(&mut self) -> Result<Option<T>, AccessError> {
        self.receive_with(decode)
    }

    /// The same for records of any size, which [`RingBuf::send`](crate::builder::RingBuf::send) makes.
    ///
    /// # Errors
    /// The interpreter refuses.
    pub fn receive_bytes(&mut self) -> Result<Option<Vec<u8>>, AccessError> {
        self.receive_with(|bytes| Ok(bytes.to_vec()))
    }

    pub(super) fn receive_with<R>(
        &mut self,
        decode: fn(&[u8]) -> Result<R, Cause>,
    ) -> Result<Option<R>, AccessError> {
        let record = match &mut self.ring {
            Ring::Interpreter(map) => {
                let record = map.consume().map_err(Cause::from);
                record.and_then(|record| record.map(|it| decode(&it.bytes)).transpose())
            }
            #[cfg(feature = "kernel")]
            Ring::Kernel(ring) => ring.next().map(|it| decode(&it)).transpose(),
            #[cfg(feature = "kernel")]
            Ring::PerCpu(buffers) => buffers.next().map(|sample| decode(&sample)).transpose(),
        };
        record.map_err(|cause| AccessError {
            map: self.name.clone(),
            cause,
        })
    }

    /// The descriptor that is readable while there is a record. A harness has none.
    #[cfg(feature = "kernel")]
    #[must_use]
    pub fn descriptor(&self) -> Option<std::os::fd::BorrowedFd<'_>> {
        match &self.ring {
            Ring::Interpreter(_) | Ring::PerCpu(_) => None,
            Ring::Kernel(ring) => Some(std::os::fd::AsFd::as_fd(&**ring)),
        }
    }
}
