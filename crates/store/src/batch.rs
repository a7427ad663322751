//! The ops of the Redis port, from level 2 on. Numbers of fixed size are little-endian; lengths are
//! LEB128.
//!
//! ```text
//! op:       kind (1) | marks (1) | seed (8) | body
//! batch:    units, each: atomic (1) | database (1) | chain | sender | user | notice | watched keys | commands
//! chain:    its id (8), if the database has the bit 128; the bit 64 says that the unit follows another
//! sender:   a user's fingerprint (8), if the database has the bit 32
//! effects:  result | for each write: its seed (8) | database (1) | words
//!           a read whose keys a client caches has the database 255, and as words a notice and the keys
//! part:     index (4) | whether it is the last (1) | bytes of a longer op
//! index:    nothing
//! evict:    bytes that may stay (8) | for each key three words: database (1), key, version (8)
//! uses:     for each key its hash (8)
//! cluster:  a `cluster::Op` in postcard's format
//! memory:   a replica's measurement in postcard's format
//! result:   kind (1) | for each unit that was begun: outcome (1) | commands (4) | length (4) | answers
//! ```

pub(crate) mod commands;
mod conditions;

use crate::pipeline::{put, take};
use crate::users::Fingerprint;

pub use commands::{CommandList, Commands, Words};
use commands::{put_bytes, take_bytes};
pub use conditions::Condition;

/// The longest op, in bytes. One that doesn't fit a log entry is sent in [`parts`].
pub const MAX_BYTES: usize = 256 << 20;

/// Most bytes of an op that goes whole. A value of a million bytes fits.
const WHOLE_BYTES: usize = 1020 << 10;

/// Most bytes of an op in one part.
const PART_BYTES: usize = 960 << 10;

/// The longest result that is sent as a reply. A longer one is [`LOCAL_RESULT`].
pub(crate) const MAX_REPLY_BYTES: usize = 1 << 20;

/// The result of an op whose real result is too long for a reply. Each replica has that as
/// [`Event::Result`](crate::watch::Event::Result).
pub const LOCAL_RESULT: &[u8] = &[8];

const RESULTS: u8 = 7;
const INDEX_RESULT: u8 = 12;

/// What an op is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// [`Unit`]s.
    Batch = 6,
    /// The writes of a batch with scripts, and its result. Only the primary makes one.
    Effects = 9,
    /// A part of a longer op. The store keeps it until the last part comes.
    Part = 10,
    /// A read that returns a [`ReadIndex`].
    Index = 11,
    /// Keys that the primary evicts.
    Evict = 13,
    /// Keys that a replica's clients have read. It changes no state.
    Uses = 14,
    /// A [`cluster::Op`](crate::cluster::Op). All but the read are admin requests, and every replica executes them.
    Cluster = 15,
    /// A replica's [`Measurement`](crate::Measurement). It is an admin request, and every replica executes it.
    Memory = 16,
}

bitflags::bitflags! {
    /// How replicas treat an op.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct Marks: u8 {
        /// A backup waits for it.
        const URGENT = 1;
        /// The primary runs it, and orders its effects.
        const AT_PRIMARY = 1 << 1;
        /// It may take long, so it runs in the background and with larger limits.
        const LONG = 1 << 2;
        /// It may change settings and users, so its sender needs the group's key. Only the primary
        /// runs it, from level 3 on.
        const ADMIN = 1 << 3;
    }
}

/// The start of an op.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// What the op is.
    pub kind: Kind,
    /// How replicas treat it.
    pub marks: Marks,
    /// A random number that names the op. Commands that choose at random start from it.
    pub seed: u64,
}

impl Header {
    /// Its length in bytes.
    pub const BYTES: usize = 10;

    /// An op's header and body; `None` for the ops of other modules.
    #[must_use]
    pub fn read(op: &[u8]) -> Option<(Header, &[u8])> {
        let ([kind, marks, seed @ ..], body) = op.split_first_chunk::<{ Header::BYTES }>()?;
        let kinds = [
            Kind::Batch,
            Kind::Effects,
            Kind::Part,
            Kind::Index,
            Kind::Evict,
            Kind::Uses,
            Kind::Cluster,
            Kind::Memory,
        ];
        let header = Header {
            kind: kinds.into_iter().find(|known| *known as u8 == *kind)?,
            marks: Marks::from_bits(*marks)?,
            seed: u64::from_le_bytes(*seed),
        };
        let is_plain_admin = header.marks & (Marks::ADMIN | Marks::AT_PRIMARY) == Marks::ADMIN;
        let is_report = header.marks.is_empty() && body == [0];
        let is_valid = match header.kind {
            Kind::Cluster => is_plain_admin || is_report,
            Kind::Memory => is_plain_admin,
            _ => true,
        };
        is_valid.then_some((header, body))
    }

    /// Its bytes.
    #[must_use]
    pub fn encode(self) -> [u8; Header::BYTES] {
        let mut bytes = [0; Header::BYTES];
        (bytes[0], bytes[1]) = (self.kind as u8, self.marks.bits());
        bytes[2..].copy_from_slice(&self.seed.to_le_bytes());
        bytes
    }
}

/// The marks of any op of the store.
#[must_use]
pub fn marks_of(op: &[u8]) -> Marks {
    Header::read(op).map_or(Marks::empty(), |(header, _)| header.marks)
}

/// Whether an op is effects, or may be the first part of some. Only the primary makes those: they skip
/// the quota, and reach the settings.
#[must_use]
pub fn has_effects(op: &[u8]) -> bool {
    Header::read(op).is_some_and(|(header, body)| match header.kind {
        Kind::Effects => true,
        Kind::Part => matches!(read_part(body), Some((0, _, bytes)) if bytes.first().is_none_or(|kind| *kind == Kind::Effects as u8)),
        _ => false,
    })
}

/// The ops that carry this one: itself if it fits a log entry. They have to be executed in order.
///
/// # Panics
/// It is no op of this module.
#[must_use]
pub fn parts(op: Vec<u8>) -> Vec<Vec<u8>> {
    if op.len() <= WHOLE_BYTES {
        return vec![op];
    }
    let (whole, _) = Header::read(&op).expect("it has a header");
    let count = op.len().div_ceil(PART_BYTES);
    let part = |(index, bytes): (u32, &[u8])| {
        let is_last = index as usize + 1 == count;
        let header = Header {
            kind: Kind::Part,
            marks: match is_last {
                true => whole.marks | Marks::LONG,
                false => Marks::empty(),
            },
            // The parts of a batch may still be there when those of its effects come.
            seed: whole.seed ^ u64::from(whole.kind == Kind::Effects),
        };
        let last = [u8::from(is_last)];
        [&header.encode()[..], &index.to_le_bytes(), &last, bytes].concat()
    };
    (0..).zip(op.chunks(PART_BYTES)).map(part).collect()
}

/// The body of a part: its index, whether it is the last, and its bytes.
pub(crate) fn read_part(body: &[u8]) -> Option<(u32, bool, &[u8])> {
    let ([index @ .., last], bytes) = body.split_first_chunk::<5>()?;
    let index = u32::from_le_bytes(*index);
    (index as usize <= MAX_BYTES / PART_BYTES).then_some((index, *last != 0, bytes))
}

/// Commands of one connection. Among them `select N` chooses the database of the next ones, and
/// `watch KEY...` returns what [`Unit::watched`] needs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Unit<'a> {
    /// Whether they take effect together or not at all.
    pub atomic: bool,
    /// The database.
    pub db: u8,
    /// Its place among other units of its connection that are in flight, from level 4 on.
    pub chain: Option<Chain>,
    /// From level 5 on, the user who may run its commands, and those of the next units that name none. They are skipped
    /// if that user has changed.
    pub sender: Option<Fingerprint>,
    /// The rules of the user, for scripts.
    pub user: &'a [u8],
    /// Bytes for all replicas: [`Event::Notice`](crate::watch::Event::Notice).
    pub notice: &'a [u8],
    /// Three words for each watched key: database (1), key, and version (8). A key that was absent
    /// after N changes of the store has the version -N - 1. From level 7 on, four words for each [`Condition`] follow:
    /// database (1), key, whether it compares (1) and whether it wants a match (1), and the value.
    pub watched: CommandList<'a>,
    /// The commands.
    pub commands: CommandList<'a>,
}

/// Units of one connection, in one op or in several of a session, that are sent without waiting for each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chain {
    /// No other connection has it meanwhile.
    pub id: u64,
    /// False for the first unit. A later one is executed only if all before it were executed whole, or aborted.
    pub follows: bool,
}

/// The bits of a unit's database that say so.
const CHAINED: u8 = 1 << 7;
const FOLLOWS: u8 = 1 << 6;

/// The bit that says that it names its sender.
const HAS_SENDER: u8 = 1 << 5;

impl<'a> Unit<'a> {
    /// The op that has this unit alone.
    #[must_use]
    pub fn to_op(&self, marks: Marks, seed: u64) -> Vec<u8> {
        let kind = Kind::Batch;
        let mut op = Header { kind, marks, seed }.encode().to_vec();
        self.write(&mut op);
        op
    }

    /// Appends it to a batch.
    pub fn write(&self, op: &mut Vec<u8>) {
        self.write_front(op);
        op.extend_from_slice(self.commands.as_bytes());
    }

    /// Appends all of it but the bytes of its commands, which have to follow.
    pub fn write_front(&self, op: &mut Vec<u8>) {
        op.push(self.atomic.into());
        let db = self.db | self.sender.map_or(0, |_| HAS_SENDER);
        match self.chain {
            None => op.push(db),
            Some(Chain { id, follows }) => {
                op.push(db | CHAINED | if follows { FOLLOWS } else { 0 });
                op.extend(id.to_le_bytes());
            }
        }
        if let Some(Fingerprint(sender)) = self.sender {
            op.extend(sender.get().to_le_bytes());
        }
        put_bytes(self.user, op);
        put_bytes(self.notice, op);
        self.watched.write_front(op);
        op.extend_from_slice(self.watched.as_bytes());
        self.commands.write_front(op);
    }

    /// Whether it is an importer's ([`crate::follow`]) at this level. Its commands then have no answers.
    #[must_use]
    pub fn is_import(&self, level: u32) -> bool {
        let (mut list, mut words) = (self.commands, Words::new());
        self.atomic
            && level >= crate::level::SETTINGS
            && list.next_into(&mut words)
            && words[0] == crate::follow::COMMAND
    }

    /// The units in the body of a batch, up to the first that is malformed.
    pub fn all(mut body: &'a [u8]) -> impl Iterator<Item = Unit<'a>> + Clone {
        std::iter::from_fn(move || {
            let [atomic, mut db];
            ([atomic, db], body) = body.split_first_chunk().map(|(two, rest)| (*two, rest))?;
            let mut chain = None;
            if db & CHAINED != 0 {
                let id = u64::from_le_bytes(*body.split_off(..8)?.first_chunk()?);
                let follows = db & FOLLOWS != 0;
                (chain, db) = (Some(Chain { id, follows }), db & !(CHAINED | FOLLOWS));
            }
            let mut sender = None;
            if db & HAS_SENDER != 0 {
                let number = u64::from_le_bytes(*body.split_off(..8)?.first_chunk()?);
                (sender, db) = (Some(Fingerprint(number.try_into().ok()?)), db & !HAS_SENDER);
            }
            Some(Unit {
                atomic: atomic != 0,
                chain,
                sender,
                db: Some(db).filter(|db| *db < DATABASES)?,
                user: take_bytes(&mut body)?,
                notice: take_bytes(&mut body)?,
                watched: CommandList::take(&mut body)?,
                commands: CommandList::take(&mut body)?,
            })
        })
    }
}

/// In place of a database, it marks a read among the effects.
pub(crate) const TRACKED_READ: u8 = u8::MAX;

/// How many databases clients have.
pub const DATABASES: u8 = 16;

/// What became of a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome<'a> {
    /// The first commands were executed; all, if the unit is atomic. Send the others again.
    Executed {
        /// How many.
        commands: u32,
        /// The items of their answers.
        answers: &'a [u8],
    },
    /// A watched key had changed, or a condition didn't hold. Nothing was executed.
    Aborted,
    /// Nothing was executed, and this is the error to answer.
    Refused(&'a str),
    /// Nothing was executed. Send it again with [`Marks::LONG`].
    Long,
    /// Nothing was executed, since a key may have expired after the last op. Send it as a write.
    Overdue,
    /// Nothing was executed, since its [`Chain`] is broken or its [sender](Unit::sender) has changed. Check it, and send it
    /// again after the units before it.
    Skipped,
}

/// The result of a batch while it is written. The units that it lacks weren't begun.
#[derive(Debug)]
pub struct Results(Vec<u8>);

impl Default for Results {
    fn default() -> Results {
        Results(vec![RESULTS])
    }
}

impl Results {
    /// Adds the outcome of the next unit.
    pub fn push(&mut self, outcome: Outcome<'_>) {
        let (tag, commands, bytes) = match outcome {
            Outcome::Executed { commands, answers } => (0, commands, answers),
            Outcome::Aborted => (1, 0, &[][..]),
            Outcome::Refused(error) => (2, 0, error.as_bytes()),
            Outcome::Long => (3, 0, &[][..]),
            Outcome::Overdue => (4, 0, &[][..]),
            Outcome::Skipped => (5, 0, &[][..]),
        };
        let length = u32::try_from(bytes.len()).expect("answers are bounded");
        self.0.reserve(9 + bytes.len());
        self.0.push(tag);
        self.0.extend(commands.to_le_bytes());
        self.0.extend(length.to_le_bytes());
        self.0.extend_from_slice(bytes);
    }

    /// Its length so far, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.len()
    }

    /// The result.
    #[must_use]
    pub fn encode(self) -> Vec<u8> {
        self.0
    }

    /// A result that refuses the first unit.
    #[must_use]
    pub fn refusal(error: &str) -> Vec<u8> {
        let mut results = Results::default();
        results.push(Outcome::Refused(error));
        results.0
    }

    /// The outcomes in a result; `None` if it is no result of a batch.
    #[must_use]
    pub fn decode(result: &[u8]) -> Option<impl Iterator<Item = Outcome<'_>>> {
        let mut rest = result.strip_prefix(&[RESULTS])?;
        Some(std::iter::from_fn(move || {
            let (tag, after) = rest.split_first()?;
            let (commands, after) = after.split_first_chunk()?;
            let (length, after) = after.split_first_chunk()?;
            let bytes;
            (bytes, rest) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            Some(match tag {
                0 => Outcome::Executed {
                    commands: u32::from_le_bytes(*commands),
                    answers: bytes,
                },
                1 => Outcome::Aborted,
                2 => Outcome::Refused(str::from_utf8(bytes).ok()?),
                3 => Outcome::Long,
                4 => Outcome::Overdue,
                _ => Outcome::Skipped,
            })
        }))
    }
}

/// The state that a read at any replica has to see, and the time by which it judges expiry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadIndex {
    /// The number of changes of the primary's store.
    pub changes: u64,
    /// The group's wall time, in milliseconds since 1970.
    pub wall: u64,
    /// Its elapsed clock.
    pub elapsed: u64,
    /// The digest of the group's users, if its state has some.
    pub users: Option<u64>,
}

impl ReadIndex {
    pub(crate) fn encode(self) -> Vec<u8> {
        let numbers = (self.changes, self.wall, self.elapsed);
        // Every leased read asks for one, so the vector has room for four varints at once.
        let mut bytes = Vec::with_capacity(1 + 4 * 10);
        bytes.push(INDEX_RESULT);
        let bytes = put(&numbers, bytes);
        self.users
            .iter()
            .fold(bytes, |bytes, users| put(users, bytes))
    }

    /// Decodes the result of [`Kind::Index`].
    #[must_use]
    pub fn decode(result: &[u8]) -> Option<ReadIndex> {
        let ((changes, wall, elapsed), rest) = take(result.strip_prefix(&[INDEX_RESULT])?)?;
        Some(ReadIndex {
            changes,
            wall,
            elapsed,
            users: take(rest).map(|(users, _)| users),
        })
    }
}
