//! Redis's RDB format: files, and the payloads of DUMP and RESTORE.
//!
//! The encodings of Redis up to 8.8 and of Valkey 9 are read, for the store's types. What is written has
//! version 10, which Redis 7.0 loads. A hash with deadlines needs Redis 7.4 or Valkey 9, whose encodings
//! differ. Values are read and written element by element.

mod builder;
mod digest;
mod export;
mod import;
mod input;
pub mod libraries;
mod packed;
pub(crate) mod payload;
mod read;
mod read_stream;
mod skip;
mod write;

use std::io;

use crc::{CRC_64_REDIS, Crc, Table};

pub(crate) use builder::{Builder, Item};
pub use digest::KeyDigest;
pub use export::{Export, Selection};
pub use import::{Import, Restore, Summary, has_signature};
pub(crate) use write::fields as fields_of_entry;

static CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// The version that is written.
const VERSION: u16 = 10;

/// The first version whose streams say whether a consumer ever got entries.
const VERSION_WITH_ACTIVE_TIME: u16 = 11;

/// The first version of Redis whose hashes have deadlines.
const VERSION_WITH_FIELD_TTLS: u16 = 12;

/// The first version whose streams have idempotent producers: that of Redis 8.6.
const VERSION_WITH_PRODUCERS: u16 = 13;

/// Valkey 9's version. From there on it gives the types above 21 other meanings than Redis.
const VALKEY_VERSION: u16 = 80;

/// The byte in front of a value.
mod kind {
    pub(crate) const STRING: u8 = 0;
    pub(crate) const LIST: u8 = 1;
    pub(crate) const SET: u8 = 2;
    pub(crate) const ZSET_WITH_TEXT_SCORES: u8 = 3;
    pub(crate) const HASH: u8 = 4;
    pub(crate) const ZSET: u8 = 5;
    pub(crate) const MODULE: u8 = 7;
    pub(crate) const HASH_ZIPMAP: u8 = 9;
    pub(crate) const LIST_ZIPLIST: u8 = 10;
    pub(crate) const SET_INTSET: u8 = 11;
    pub(crate) const ZSET_ZIPLIST: u8 = 12;
    pub(crate) const HASH_ZIPLIST: u8 = 13;
    pub(crate) const LIST_OF_ZIPLISTS: u8 = 14;
    pub(crate) const STREAM_1: u8 = 15;
    pub(crate) const HASH_LISTPACK: u8 = 16;
    pub(crate) const ZSET_LISTPACK: u8 = 17;
    pub(crate) const LIST_OF_LISTPACKS: u8 = 18;
    pub(crate) const STREAM_2: u8 = 19;
    pub(crate) const SET_LISTPACK: u8 = 20;
    pub(crate) const STREAM_3: u8 = 21;
    pub(crate) const VALKEY_HASH_WITH_TTLS: u8 = 22;
    pub(crate) const VALKEY_PATH_HASH: u8 = 23;
    pub(crate) const HASH_WITH_TTLS: u8 = 24;
    pub(crate) const HASH_LISTPACK_WITH_TTLS: u8 = 25;
    pub(crate) const STREAM_4: u8 = 26;
    pub(crate) const STREAM_5: u8 = 27;
    pub(crate) const ARRAY: u8 = 28;
}

/// The byte in front of a file's other records.
mod opcode {
    pub(crate) const VALKEY_COMMAND: u8 = 242;
    pub(crate) const SLOT_INFO: u8 = 244;
    pub(crate) const FUNCTION: u8 = 245;
    pub(crate) const MODULE_AUX: u8 = 247;
    pub(crate) const IDLE: u8 = 248;
    pub(crate) const FREQUENCY: u8 = 249;
    pub(crate) const AUX: u8 = 250;
    pub(crate) const RESIZE_DB: u8 = 251;
    pub(crate) const EXPIRE_MS: u8 = 252;
    pub(crate) const EXPIRE_SECONDS: u8 = 253;
    pub(crate) const SELECT_DB: u8 = 254;
    pub(crate) const END: u8 = 255;
}

/// The flags of a stream's entry.
const ENTRY_DELETED: i64 = 1;
const ENTRY_HAS_SAME_FIELDS: i64 = 2;

/// Why a file isn't imported.
#[derive(Debug, thiserror::Error)]
#[error("offset {offset}{}: {problem}", in_key(.key.as_deref()))]
pub struct Error {
    /// How many bytes were read when the problem showed.
    pub offset: u64,
    /// The key that was being read.
    pub key: Option<Vec<u8>>,
    /// What is wrong.
    pub problem: Problem,
}

fn in_key(key: Option<&[u8]>) -> String {
    let shown = |key: &[u8]| format!(", key \"{}\"", key[..key.len().min(200)].escape_ascii());
    key.map(shown).unwrap_or_default()
}

/// What is wrong with a file or a payload.
#[derive(Debug, thiserror::Error)]
pub enum Problem {
    /// It can't be read.
    #[error(transparent)]
    Io(io::Error),
    /// It doesn't start as an RDB file does.
    #[error("this is not an RDB file")]
    NoRdb,
    /// Valkey has compressed all of it.
    #[error(
        "the file is compressed as a whole; import from the running server, or set `rdbcompression yes` and save it again"
    )]
    Compressed,
    /// It is the stream of a forkless synchronisation, with commands between its keys.
    #[error("the file has commands of a forkless synchronisation; let the server SAVE it again")]
    Forkless,
    /// It ends too early.
    #[error("the file is truncated; copy or save it again")]
    Truncated,
    /// It contradicts the format.
    #[error("the file is damaged ({0}); copy or save it again")]
    Damaged(&'static str),
    /// Bytes follow the checksum.
    #[error("data follows the end of the RDB")]
    Trailing,
    /// A value has a type of this name, which the store lacks: an array, a path hash, or a module's.
    #[error(
        "the value has the type {0}, which isn't supported; --skip-type {0} leaves out such keys"
    )]
    Unsupported(String),
    /// A value or a record has a type that isn't known.
    #[error("type {0} is unknown: the file is damaged, or uses a feature of a later Redis")]
    UnknownType(u8),
    /// A hash has a field with its own TTL, and the group is below [`SETTINGS`](crate::level::SETTINGS).
    #[error("a hash field has a TTL, and only keys can expire here")]
    FieldTtl,
    /// A database doesn't exist here.
    #[error("database {0} doesn't exist here; move its keys to one of 0 to 15")]
    Database(u64),
    /// A key or a string exceeds this limit.
    #[error("a key or string is longer than the limit of {0} bytes")]
    TooLong(usize),
    /// The receiver of the values has stopped the reading.
    #[error("stopped")]
    Stopped,
}

type Read<T = ()> = Result<T, Problem>;
