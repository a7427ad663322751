//! Reads an RDB file as SET and RESTORE commands of a bounded size.

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;

use super::builder::{Builder, Item};
use super::digest::{Digester, KeyDigest};
use super::input::Input;
use super::payload::encode_as;
use super::read::read_value;
use super::{Error, Problem, Read, VALKEY_VERSION, VERSION_WITH_ACTIVE_TIME, opcode, skip};
use crate::data::clocks::Clocks;
use crate::data::keyspace::INTERNAL;
use crate::data::value::Value;
use crate::kv::{MAX_REDIS_KEY_BYTES, MAX_REDIS_VALUE_BYTES};

/// A command ends before it exceeds so many bytes, unless it has one element.
const CHUNK_BYTES: usize = 128 << 10;

/// What each element counts besides its bytes. So a command has 1,024 elements at most.
const ELEMENT_BYTES: usize = 128;

/// The longest element. Its payload, which is a little longer, is one argument of a command.
const MAX_ELEMENT_BYTES: usize = MAX_REDIS_VALUE_BYTES - 1024;

/// A string that no command can carry is sent in segments of so many bytes.
const SEGMENT_BYTES: usize = 512 << 10;

/// The start of a file that Valkey has written with `rdbcompression lz4` or `zstd`.
const COMPRESSED: &[u8] = b"VCS\x01";

/// Whether a file that starts so is an RDB file.
#[must_use]
pub fn has_signature(start: &[u8]) -> bool {
    [&b"REDIS"[..], b"VALKEY", COMPRESSED]
        .iter()
        .any(|signature| start.starts_with(signature))
}

/// How a file is imported.
#[derive(Clone, Copy, Debug, Default)]
pub struct Import<'a> {
    /// Keys and hash fields that expire before this are skipped; in milliseconds since 1970.
    pub now: u64,
    /// The only database that is imported.
    pub database: Option<u64>,
    /// Hash fields lose their TTLs.
    pub drops_field_ttls: bool,
    /// The types that the store lacks, and whose keys are left out.
    pub skipped_types: &'a [String],
    /// Whether other bytes may follow, as in an AOF. They stay unread.
    pub is_preamble: bool,
}

/// What a file has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The imported keys of each database.
    pub keys: [u64; 16],
    /// Keys that were skipped because they have expired.
    pub expired: u64,
    /// Hash fields that lost their TTLs.
    pub field_ttls: u64,
    /// The number of function libraries.
    pub functions: u64,
    /// Their code. No [`Restore`] has it.
    pub libraries: Vec<Vec<u8>>,
    /// Whether it is the base of an append-only file, whose later writes are in other files.
    pub is_aof_base: bool,
    /// Whether it is of one node of a Redis Cluster.
    pub is_cluster_node: bool,
    /// The database that the replication stream after it has selected.
    pub stream_database: u64,
    /// The number of keys of each skipped type.
    pub skipped: BTreeMap<String, u64>,
}

/// A key, or some elements of it.
#[derive(Debug)]
pub struct Restore<'a> {
    /// Its database.
    pub database: u8,
    /// The key.
    pub key: &'a [u8],
    value: Value,
    /// The option of RESTORE.
    how: &'static str,
    /// Only the last command of a key has its deadline, so that it can't expire in between.
    expires: u64,
    /// Whether it is the key's last command.
    pub is_last: bool,
}

impl Summary {
    /// Adds that of another file. A library that both have counts once.
    pub fn add(&mut self, other: Summary) {
        (self.keys.iter_mut().zip(other.keys)).for_each(|(sum, keys)| *sum += keys);
        self.expired += other.expired;
        self.field_ttls += other.field_ttls;
        self.functions = self.functions.max(other.functions);
        for (name, count) in other.skipped {
            *self.skipped.entry(name).or_default() += count;
        }
        let known: std::collections::BTreeSet<_> = self.libraries.iter().cloned().collect();
        (self.libraries).extend(other.libraries.into_iter().filter(|it| !known.contains(it)));
        self.is_aof_base |= other.is_aof_base;
        self.is_cluster_node |= other.is_cluster_node;
    }
}

impl Restore<'_> {
    /// Commands that leave an existing key as it is. A key that takes several grows under the name `spare`,
    /// which expires at `spare_until` if it is abandoned. Its last command is RENAMENX.
    #[must_use]
    pub fn if_missing(&self, spare: &[u8], spare_until: u64) -> Vec<Vec<Vec<u8>>> {
        let mut words = self.words();
        if self.is_last && self.how == "REPLACE" {
            match self.value {
                Value::String(_) => words.push("NX".into()),
                _ => drop(words.pop()),
            }
            return vec![words];
        }
        words[1] = spare.into();
        if !self.is_last {
            let until = spare_until.to_string().into();
            match (&self.value, self.how) {
                (Value::String(_), "REPLACE") => words.extend(["PXAT".into(), until]),
                (Value::String(_), _) => {}
                _ => words[2] = until,
            }
            return vec![words];
        }
        vec![
            words,
            vec!["RENAMENX".into(), spare.into(), self.key.into()],
        ]
    }

    /// The command. The first one of a key replaces it.
    #[must_use]
    pub fn words(&self) -> Vec<Vec<u8>> {
        let (key, expires) = (self.key.to_vec(), self.expires.to_string().into());
        match (&self.value, self.expires) {
            (Value::String(bytes), _) if self.how == "APPEND" && !self.is_last => {
                vec!["APPEND".into(), key, bytes.to_vec()]
            }
            (Value::String(_), 0) if self.how == "APPEND" => vec!["PERSIST".into(), key],
            (Value::String(_), _) if self.how == "APPEND" => vec!["PEXPIREAT".into(), key, expires],
            (Value::String(bytes), 0) => vec!["SET".into(), key, bytes.to_vec()],
            (Value::String(bytes), _) => {
                vec!["SET".into(), key, bytes.to_vec(), "PXAT".into(), expires]
            }
            (value, _) => {
                // Valkey's encoding takes any deadline. Those of a file are all on the wall clock.
                let version = value
                    .view()
                    .deadlines()
                    .map_or(VERSION_WITH_ACTIVE_TIME, |_| VALKEY_VERSION);
                let payload = encode_as(value, version, Clocks::default());
                vec![
                    "RESTORE".into(),
                    key,
                    expires,
                    payload,
                    "ABSTTL".into(),
                    self.how.into(),
                ]
            }
        }
    }
}

/// What gets the keys.
enum Sink<'a> {
    Restores(&'a mut dyn FnMut(Restore<'_>) -> ControlFlow<()>),
    Digests(&'a mut dyn FnMut(u8, &[u8], KeyDigest)),
}

struct Reader<'a> {
    import: Import<'a>,
    input: Input<'a>,
    sink: Sink<'a>,
    summary: Summary,
    /// The key that is being read.
    key: Option<Vec<u8>>,
}

impl Import<'_> {
    /// Reads a file, which should be buffered, and gives its keys to `sink`. The checksum comes last,
    /// so read the file once without using the commands.
    ///
    /// # Errors
    /// The file can't be imported whole, or `sink` has stopped the reading.
    pub fn read(
        self,
        file: &mut dyn io::Read,
        sink: &mut dyn FnMut(Restore<'_>) -> ControlFlow<()>,
    ) -> Result<Summary, Error> {
        self.read_into(file, Sink::Restores(sink))
    }

    /// The same, but `sink` gets each key's database, name and digest.
    ///
    /// # Errors
    /// The file can't be imported whole.
    pub fn read_digests(
        self,
        file: &mut dyn io::Read,
        sink: &mut dyn FnMut(u8, &[u8], KeyDigest),
    ) -> Result<Summary, Error> {
        self.read_into(file, Sink::Digests(sink))
    }

    fn read_into<'a>(self, file: &'a mut dyn io::Read, sink: Sink<'a>) -> Result<Summary, Error>
    where
        Self: 'a,
    {
        let mut reader = Reader {
            import: self,
            input: Input::of_file(file),
            sink,
            summary: Summary::default(),
            key: None,
        };
        match reader.file() {
            Ok(()) => Ok(reader.summary),
            Err(problem) => Err(Error {
                offset: reader.input.offset,
                key: reader.key,
                problem,
            }),
        }
    }
}

impl Reader<'_> {
    fn version(&mut self) -> Read<u16> {
        let header: [u8; 9] = self.input.array()?;
        if header.starts_with(COMPRESSED) {
            return Err(Problem::Compressed);
        }
        let digits = header
            .strip_prefix(b"REDIS")
            .or(header.strip_prefix(b"VALKEY"));
        let version = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
        version.ok_or(Problem::NoRdb)
    }

    fn file(&mut self) -> Read {
        let version = self.version()?;
        let (mut database, mut expires) = (0, None);
        loop {
            let input = &mut self.input;
            match input.byte()? {
                opcode::END => return self.end(version),
                opcode::SELECT_DB => database = input.number()?,
                opcode::EXPIRE_MS => expires = Some(input.time()?),
                opcode::EXPIRE_SECONDS => {
                    expires = Some(i64::from(i32::from_le_bytes(input.array()?)) * 1000);
                }
                opcode::AUX => {
                    let (name, value) = (input.string()?, input.string()?);
                    self.summary.is_aof_base |= name == b"aof-base" && value == b"1";
                    self.summary.is_cluster_node |= name == b"slot-info";
                    if name == b"repl-stream-db" {
                        let number = str::from_utf8(&value).ok().and_then(|it| it.parse().ok());
                        self.summary.stream_database = number.unwrap_or(0);
                    }
                }
                opcode::FREQUENCY => _ = input.byte()?,
                opcode::IDLE => _ = input.number()?,
                opcode::RESIZE_DB => _ = (input.number()?, input.number()?),
                opcode::SLOT_INFO => {
                    let _slot = (input.number()?, input.number()?, input.number()?);
                    self.summary.is_cluster_node = true;
                }
                opcode::MODULE_AUX => input.number().and_then(|_id| skip::module_data(input))?,
                opcode::FUNCTION => {
                    self.summary.libraries.push(input.string()?);
                    self.summary.functions += 1;
                }
                opcode::VALKEY_COMMAND if version > VALKEY_VERSION => {
                    return Err(Problem::Forkless);
                }
                kind @ 0..128 => {
                    let expires = expires.take().map(|time| u64::try_from(time).unwrap_or(0));
                    self.entry(kind, version, database, expires)?;
                }
                other => return Err(Problem::UnknownType(other)),
            }
        }
    }

    fn end(&mut self, version: u16) -> Read {
        const FIRST_VERSION_WITH_CHECKSUM: u16 = 5;
        if version >= FIRST_VERSION_WITH_CHECKSUM {
            let computed = self.input.checksum();
            // With `rdbchecksum no` it is 0.
            let stored = u64::from_le_bytes(self.input.array()?);
            if stored != 0 && Some(stored) != computed {
                return Err(Problem::Damaged(
                    "the checksum of all bytes before is wrong",
                ));
            }
        }
        if self.import.is_preamble {
            return Ok(());
        }
        match self.input.byte() {
            Err(Problem::Truncated) => Ok(()),
            Err(other) => Err(other),
            Ok(_) => Err(Problem::Trailing),
        }
    }

    fn entry(&mut self, kind: u8, version: u16, database: u64, expires: Option<u64>) -> Read {
        let Reader {
            import,
            input,
            sink,
            summary,
            key: known,
        } = self;
        let key = &*known.insert(input.string()?);
        let is_wanted = import.database.is_none_or(|only| only == database);
        let has_expired = |expires: Option<u64>| expires.is_some_and(|it| it <= import.now);
        if let Some(name) = skip::unsupported(input, kind, version)? {
            if is_wanted && !has_expired(expires) {
                if !import.skipped_types.contains(&name) {
                    return Err(Problem::Unsupported(name));
                }
                *summary.skipped.entry(name).or_default() += 1;
            }
            skip::value(input, kind)?;
            *known = None;
            return Ok(());
        }
        if !is_wanted || has_expired(expires) {
            summary.expired += u64::from(is_wanted);
            read_value(input, kind, version, &mut |_| Ok(()))?;
            *known = None;
            return Ok(());
        }
        if key.len() > MAX_REDIS_KEY_BYTES {
            return Err(Problem::TooLong(MAX_REDIS_KEY_BYTES));
        }
        let known_database = u8::try_from(database).ok().filter(|it| *it < INTERNAL);
        let database = known_database.ok_or(Problem::Database(database))?;
        let sink = match sink {
            Sink::Restores(sink) => sink,
            Sink::Digests(sink) => {
                let mut digester = Digester::default();
                read_value(input, kind, version, &mut |item| {
                    if !matches!(item, Item::Field(_, _, expires) if has_expired(expires)) {
                        digester.add(item);
                    }
                    Ok(())
                })?;
                if let Some(digest) = digester.finish(expires) {
                    summary.keys[usize::from(database)] += 1;
                    sink(database, key, digest);
                }
                *known = None;
                return Ok(());
            }
        };
        let mut next = "REPLACE";
        let mut send = |value: Value, expires, is_last| {
            let how = next;
            summary.keys[usize::from(database)] += u64::from(how == "REPLACE");
            // While all fields so far expire, the key may be gone when the next ones arrive.
            let all_expire =
                (value.view().deadlines()).is_some_and(|it| it.by_field().len() == value.len());
            next = if all_expire && how != "APPEND" {
                "MERGE"
            } else {
                "APPEND"
            };
            let flow = sink(Restore {
                database,
                key,
                value,
                how,
                expires,
                is_last,
            });
            flow.continue_value().ok_or(Problem::Stopped)
        };
        let (mut builder, mut bytes) = (Builder::default(), 0);
        read_value(input, kind, version, &mut |mut item| {
            if let Item::Field(_, _, expires @ Some(_)) = &mut item {
                if has_expired(*expires) {
                    return Ok(());
                }
                let dropped = expires.take_if(|_| import.drops_field_ttls);
                summary.field_ttls += u64::from(dropped.is_some());
            }
            if let Item::String(string) = item
                && string.len() > MAX_REDIS_VALUE_BYTES
            {
                for segment in string.chunks(SEGMENT_BYTES) {
                    send(Value::String(segment.into()), 0, false)?;
                }
                // The last command has only the deadline.
                return builder.add(Item::String(&[]));
            }
            if item.bytes() > MAX_ELEMENT_BYTES && !matches!(item, Item::String(_)) {
                return Err(Problem::TooLong(MAX_ELEMENT_BYTES));
            }
            let size = item.bytes() + ELEMENT_BYTES;
            if bytes + size > CHUNK_BYTES
                && let Some(value) = builder.split_off()
            {
                send(value, 0, false)?;
                bytes = 0;
            }
            bytes += size;
            builder.add(item)
        })?;
        // Redis skips an empty collection too.
        if let Some(value) = builder.value {
            send(value, expires.unwrap_or(0), true)?;
        }
        *known = None;
        Ok(())
    }
}
