//! Reads commands from a connection's bytes: arrays of bulk strings, or inline commands (a line of
//! words).
//!
//! The parser goes on where it stopped, so that a command in many pieces costs no more than one in a
//! piece. Its memory is bounded by [`Limits`], not by the lengths that the client announces: the
//! bytes of a longer command are skipped, and only its name is kept.

use std::ops::Range;
use std::sync::Arc;

use electrode_store::batch::Commands;
use electrode_store::commands::integer;

use crate::room::{Claim, Lease, Room, Shortage};

/// The longest line that announces a length, or an inline command, in bytes (Redis:
/// `PROTO_INLINE_MAX_SIZE`).
const LINE_BYTES: usize = 64 << 10;

/// The longest bulk string that is skipped, in bytes. A client that announces more has lost its
/// place in the protocol, or wants to do harm (Redis: `proto-max-bulk-len`).
const SKIPPED_BYTES: usize = 512 << 20;

/// The most arguments that a command may announce.
const ANNOUNCED_ARGUMENTS: usize = 4 << 20;

/// Beyond so many arguments each one counts with the memory for its place, too.
const FREE_ARGUMENTS: usize = 1 << 10;
const PLACE_BYTES: usize = 32;

/// A command's first argument of so many bytes is read in place, in the encoding of [`Commands`].
const IN_PLACE_BYTES: usize = 64 << 10;

/// The memory for an argument is at most so many times its bytes that have arrived.
const AHEAD: usize = 16;

/// An idle connection keeps a buffer of at most so many bytes.
const KEPT_BYTES: usize = 2 << 10;

/// The bounds of a command that is kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// Most bytes of all arguments together.
    pub bytes: usize,
    /// A command with more bytes needs [`Room`].
    pub short: usize,
    /// Most arguments, the name included.
    pub arguments: usize,
}

/// A violation of the protocol, after which the connection can't go on. Clients get Redis's words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProtocolError {
    /// An inline command without an end.
    #[error("Protocol error: too big inline request")]
    InlineTooLong,
    /// An inline command with an open quotation.
    #[error("Protocol error: unbalanced quotes in request")]
    Quotes,
    /// The count of arguments isn't a number, or is too high.
    #[error("Protocol error: invalid multibulk length")]
    Count,
    /// A bulk string doesn't begin with its length.
    #[error("Protocol error: expected '$', got '{0}'")]
    NoLength(char),
    /// The length of a bulk string isn't a number, or is too high.
    #[error("Protocol error: invalid bulk length")]
    Length,
    /// A strict parser has found something other than an array with elements.
    #[error("expected a command in Redis's protocol")]
    NoArray,
    /// A strict parser has found no line end behind a bulk string.
    #[error("an argument has a wrong length")]
    NoEnd,
    /// A strict parser has found a command that exceeds its limit of so many bytes.
    #[error("a command is longer than {} MiB", .0 >> 20)]
    TooLong(usize),
}

/// What the parser found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    /// The bytes end within a command, or between two. Or the command waits for room.
    Nothing,
    /// A whole command: [`Parser::arguments`].
    Command,
    /// The end of a command that is longer than [`Limits`]. [`Parser::arguments`] has its name at
    /// most.
    TooLong,
}

/// The parser of one connection.
#[derive(Debug, Default)]
pub struct Parser {
    limits: Limits,
    is_strict: bool,
    /// The bytes from the present command's first on.
    input: Vec<u8>,
    /// The argument up to which `input` has the encoding of [`Commands`].
    encoded: Option<usize>,
    /// The first byte that isn't parsed yet.
    at: usize,
    /// The place of each argument in `input`.
    arguments: Vec<Range<usize>>,
    /// Their bytes together.
    bytes: usize,
    progress: Progress,
    /// Whether the command is longer than the limits, or than there is room for.
    too_long: bool,
    /// Why the command, or its place in a long transaction, has got no room.
    shortage: Option<Shortage>,
    pub(crate) claim: Claim,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Progress {
    /// Before a command. The one before it, if any, is still in `input`.
    #[default]
    Between,
    /// Before the length of an argument; so many are missing.
    Length { missing: usize },
    /// Before so many bytes of an argument, then its line end; so many are missing, this one
    /// included.
    Argument { bytes: usize, missing: usize },
    /// Within an argument that isn't kept; so many of its bytes, line end included, are still to
    /// come.
    Skipping { bytes: usize, missing: usize },
}

impl Parser {
    /// A parser without any input.
    #[must_use]
    pub fn new(limits: Limits) -> Parser {
        Parser {
            limits,
            ..Parser::default()
        }
    }

    /// A parser for what a program has written, such as an AOF, with commands of up to so many bytes. It takes only
    /// arrays, and reports as an error what a server would skip, since that is a sign of damage.
    #[must_use]
    pub fn strict(bytes: usize) -> Parser {
        let mut parser = Parser::new(Limits {
            bytes,
            short: bytes,
            arguments: bytes,
        });
        parser.is_strict = true;
        parser.set_room(Some(Room::new(usize::MAX >> 2)));
        parser
    }

    /// Sets where commands find room that aren't short; `None`: they are too long.
    pub fn set_room(&mut self, room: Option<Arc<Room>>) {
        self.claim.room = room;
    }

    /// The room of the command that [`Parser::advance`] found last. A copy of its arguments needs it
    /// as long as there is one.
    pub fn take_lease(&mut self) -> Option<Lease> {
        self.claim.lease.take()
    }

    /// Why the last command has got no room.
    pub(crate) fn shortage(&self) -> Option<Shortage> {
        self.shortage
    }

    /// Whether a long command is on its way, and keeps others from the room that it takes.
    #[must_use]
    pub fn holds_room(&self) -> bool {
        self.claim.lease.is_some()
    }

    /// Appends bytes that have arrived.
    pub fn receive(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
    }

    /// The buffer whose spare capacity is the place for the next bytes of a long argument, if there is one.
    pub fn place_to_read(&mut self) -> Option<&mut Vec<u8>> {
        let Progress::Argument { bytes, .. } = self.progress else {
            return None;
        };
        let missing = (bytes + 2).checked_sub(self.unparsed())?;
        // What follows the argument has no room yet.
        let spare = self.input.capacity() - self.input.len();
        (bytes >= IN_PLACE_BYTES && (1..=missing + IN_PLACE_BYTES).contains(&spare))
            .then_some(&mut self.input)
    }

    /// Whether the command that [`Parser::advance`] found last can be taken without a copy.
    #[must_use]
    pub fn is_encoded(&self) -> bool {
        self.encoded.is_some()
    }

    /// Takes that command. Its arguments are gone then.
    ///
    /// # Panics
    /// It isn't encoded.
    pub fn take_encoded(&mut self) -> Commands {
        let last = self.encoded.take().expect("it is encoded");
        let end = self.arguments[last].end;
        let rest = self.input[end..].to_vec();
        let mut bytes = std::mem::replace(&mut self.input, rest);
        bytes.truncate(end);
        self.at -= end;
        let later = self.arguments.drain(..).skip(last + 1);
        Commands::completed(
            bytes,
            later.map(|place| &self.input[place.start - end..place.end - end]),
        )
    }

    /// Encodes the arguments before a long one, of which so many bytes are announced, in place of their bytes.
    fn encode_start(&mut self, bytes: usize, missing: usize) {
        let count = self.arguments.len() + missing;
        let mut input = Commands::start_of(count, self.arguments(), bytes);
        let mut end = 0;
        for (taken, place) in self.arguments.iter_mut().enumerate() {
            end += length_bytes(place.len())
                + place.len()
                + if taken == 0 { length_bytes(count) } else { 0 };
            *place = end - place.len()..end;
        }
        let (at, here) = (input.len(), &self.input[self.at..]);
        input.reserve_exact((bytes + 2).min((1 + AHEAD) * here.len()).max(here.len()) + KEPT_BYTES);
        input.extend_from_slice(here);
        (self.input, self.at, self.encoded) = (input, at, Some(self.arguments.len()));
    }

    /// The bytes that are kept.
    #[must_use]
    pub fn buffered(&self) -> usize {
        self.input.len()
    }

    /// The bytes behind the command that [`Parser::advance`] found last.
    #[must_use]
    pub fn unparsed(&self) -> usize {
        self.input.len() - self.at
    }

    /// Those bytes.
    pub(crate) fn rest(&self) -> &[u8] {
        &self.input[self.at..]
    }

    /// The arguments of the command that [`Parser::advance`] found last, its name first.
    pub fn arguments(&self) -> impl ExactSizeIterator<Item = &[u8]> + Clone {
        let input = &self.input;
        self.arguments.iter().map(|place| &input[place.clone()])
    }

    /// Looks for the end of the next command.
    ///
    /// # Errors
    /// The bytes aren't Redis's protocol. Close the connection: what follows means nothing.
    pub fn advance(&mut self) -> Result<Found, ProtocolError> {
        if self.progress == Progress::Between {
            self.forget_command();
            if self.at == self.input.len() {
                return Ok(Found::Nothing);
            }
            // In a long transaction short commands take room too, when they are queued.
            if self.claim.queued > 0 {
                let Some(verdict) = self.claim.take(0) else {
                    return Ok(Found::Nothing);
                };
                self.shortage = verdict.err();
            }
            if !self.is_strict && self.whole_command().is_some() {
                return Ok(Found::Command);
            }
            self.arguments.clear();
        }
        loop {
            let next = match self.progress {
                Progress::Between => self.begin()?,
                Progress::Length { missing: 0 } => {
                    self.progress = Progress::Between;
                    self.claim.on_end();
                    return Ok(self.found());
                }
                Progress::Length { missing } => self.length(missing)?,
                Progress::Argument { bytes, missing } => self.argument(bytes, missing)?,
                Progress::Skipping { bytes, missing } => self.skip(bytes, missing),
            };
            match next {
                Some(Step::Inline) => return Ok(self.found()),
                Some(Step::To(progress)) => self.progress = progress,
                None => {
                    self.compact();
                    return Ok(Found::Nothing);
                }
            }
        }
    }

    /// Takes a short array that has arrived whole, as most commands do. `None`: it is anything else.
    fn whole_command(&mut self) -> Option<()> {
        let input = &self.input[..];
        let (count, mut at) = short_head(input, self.at, b'*')?;
        if count == 0 || count > self.limits.arguments.min(FREE_ARGUMENTS) {
            return None;
        }
        let mut bytes = 0;
        for _ in 0..count {
            let (length, start) = short_head(input, at, b'$')?;
            self.arguments.push(start..start + length);
            (bytes, at) = (bytes + length, start + length + 2);
        }
        let is_short = bytes <= self.limits.short.min(self.limits.bytes);
        (is_short && at <= input.len()).then(|| (self.bytes, self.at) = (bytes, at))
    }

    fn found(&self) -> Found {
        if self.too_long {
            Found::TooLong
        } else {
            Found::Command
        }
    }

    /// Drops the bytes of the command before this place. An idle connection keeps no buffer.
    fn forget_command(&mut self) {
        self.arguments.clear();
        (self.bytes, self.encoded) = (0, None);
        (self.too_long, self.shortage, self.claim.lease) = (false, None, None);
        if self.at == self.input.len() {
            if self.input.capacity() > KEPT_BYTES {
                (self.input, self.arguments) = Default::default();
            }
            self.input.clear();
            self.at = 0;
        }
    }

    /// Drops the bytes between the last argument and what isn't parsed yet: earlier commands,
    /// lengths, and arguments that aren't kept.
    fn compact(&mut self) {
        if self.encoded == Some(self.arguments.len()) {
            return;
        }
        let kept = self.arguments.last().map_or(0, |argument| argument.end);
        self.input.drain(kept..self.at);
        self.at = kept;
        let first = self.arguments.first().map_or(0, |argument| argument.start);
        if first > 0 && self.encoded.is_none() {
            self.input.drain(..first);
            self.at -= first;
            for argument in &mut self.arguments {
                *argument = argument.start - first..argument.end - first;
            }
        }
    }

    /// The head of a command, or a whole inline command.
    fn begin(&mut self) -> Result<Option<Step>, ProtocolError> {
        let Some(&first) = self.input.get(self.at) else {
            return Ok(None);
        };
        if self.is_strict && first != b'*' {
            return Err(ProtocolError::NoArray);
        }
        let Some(line) = self.line(ProtocolError::InlineTooLong)? else {
            return Ok(None);
        };
        if first != b'*' {
            self.split_words(line)?;
            // As in Redis, an empty line is no command.
            return Ok(Some(if self.arguments.is_empty() {
                Step::To(Progress::Between)
            } else {
                Step::Inline
            }));
        }
        let count = integer(&self.input[line.start + 1..line.end]).ok_or(ProtocolError::Count)?;
        if self.is_strict && count <= 0 {
            return Err(ProtocolError::NoArray);
        }
        // As in Redis, an array without arguments is no command.
        let Some(missing) = usize::try_from(count).ok().filter(|count| *count > 0) else {
            return Ok(Some(Step::To(Progress::Between)));
        };
        if missing > ANNOUNCED_ARGUMENTS.max(self.limits.arguments) {
            return Err(ProtocolError::Count);
        }
        self.too_long = missing > self.limits.arguments;
        Ok(Some(Step::To(Progress::Length { missing })))
    }

    /// The length of an argument.
    fn length(&mut self, missing: usize) -> Result<Option<Step>, ProtocolError> {
        let Some(&first) = self.input.get(self.at) else {
            return Ok(None);
        };
        if first != b'$' {
            return Err(ProtocolError::NoLength(char::from(first)));
        }
        let Some(line) = self.line(ProtocolError::Length)? else {
            return Ok(None);
        };
        let start = line.start;
        let bytes = integer(&self.input[line.start + 1..line.end])
            .and_then(|length| usize::try_from(length).ok())
            .filter(|length| *length <= SKIPPED_BYTES)
            .ok_or(ProtocolError::Length)?;
        self.too_long |= self.bytes + bytes > self.limits.bytes;
        if self.too_long && self.is_strict {
            return Err(ProtocolError::TooLong(self.limits.bytes));
        }
        if !self.too_long {
            let Some(verdict) = self.find_room(bytes) else {
                self.at = start;
                return Ok(None);
            };
            (self.too_long, self.shortage) = (verdict.is_err(), verdict.err().or(self.shortage));
        }
        if self.too_long && (!self.arguments.is_empty() || bytes > self.limits.short) {
            (self.claim.lease, self.encoded) = (None, None);
            self.claim.on_end();
            self.arguments.truncate(1);
            let bytes = bytes + 2;
            return Ok(Some(Step::To(Progress::Skipping { bytes, missing })));
        }
        let is_first_long = bytes >= IN_PLACE_BYTES && self.bytes < IN_PLACE_BYTES;
        // Of a command that has arrived whole, many more may follow in the buffer.
        if is_first_long && !self.too_long && self.unparsed() < bytes {
            self.encode_start(bytes, missing);
        }
        Ok(Some(Step::To(Progress::Argument { bytes, missing })))
    }

    /// Takes room for an argument that makes the command a long one, or belongs to one. `None`: it waits.
    fn find_room(&mut self, bytes: usize) -> Option<Result<(), Shortage>> {
        let is_many = self.arguments.len() >= FREE_ARGUMENTS;
        if self.bytes + bytes <= self.limits.short && !is_many {
            return Some(Ok(()));
        }
        let bytes = bytes + if is_many { PLACE_BYTES } else { 0 };
        self.claim.take(bytes)
    }

    fn argument(&mut self, bytes: usize, missing: usize) -> Result<Option<Step>, ProtocolError> {
        let here = self.unparsed();
        if here < bytes + 2 {
            // Doubling would copy a long argument once more.
            let missing = bytes + 2 - here;
            self.input.reserve(missing.min(AHEAD * here));
            return Ok(None);
        }
        if self.is_strict && !self.input[self.at + bytes..].starts_with(b"\r\n") {
            return Err(ProtocolError::NoEnd);
        }
        self.arguments.push(self.at..self.at + bytes);
        self.bytes += bytes;
        self.at += bytes + 2;
        let missing = missing - 1;
        Ok(Some(Step::To(Progress::Length { missing })))
    }

    fn skip(&mut self, bytes: usize, missing: usize) -> Option<Step> {
        let here = bytes.min(self.input.len() - self.at);
        self.at += here;
        let bytes = bytes - here;
        if bytes > 0 {
            self.progress = Progress::Skipping { bytes, missing };
            return None;
        }
        let missing = missing - 1;
        Some(Step::To(Progress::Length { missing }))
    }

    /// The next line, without its end. None: its end hasn't arrived.
    fn line(&mut self, too_long: ProtocolError) -> Result<Option<Range<usize>>, ProtocolError> {
        let rest = &self.input[self.at..];
        let within = &rest[..rest.len().min(LINE_BYTES)];
        let Some(length) = within.iter().position(|byte| *byte == b'\n') else {
            return if within.len() == LINE_BYTES {
                Err(too_long)
            } else {
                Ok(None)
            };
        };
        let start = self.at;
        self.at += length + 1;
        let end = start + length;
        let ends_with_return = length > 0 && self.input[end - 1] == b'\r';
        Ok(Some(start..end - usize::from(ends_with_return)))
    }

    /// Splits an inline command as Redis does: words may be in quotes, and those in double quotes
    /// may have escapes. The arguments take the place of the line, since none is longer than its
    /// source.
    fn split_words(&mut self, line: Range<usize>) -> Result<(), ProtocolError> {
        let (mut from, mut to) = (line.start, line.start);
        loop {
            while from < line.end && is_space(self.input[from]) {
                from += 1;
            }
            if from == line.end {
                break;
            }
            let start = to;
            let mut quote = None;
            while from < line.end {
                let byte = self.input[from];
                match quote {
                    None if is_space(byte) => break,
                    None if byte == b'"' || byte == b'\'' => quote = Some(byte),
                    Some(open) if byte == open => {
                        quote = None;
                        let ends = from + 1 == line.end || is_space(self.input[from + 1]);
                        if !ends {
                            return Err(ProtocolError::Quotes);
                        }
                    }
                    Some(open) if byte == b'\\' => {
                        let (meaning, length) = escape(&self.input[from..line.end], open);
                        self.input[to] = meaning;
                        to += 1;
                        from += length;
                        continue;
                    }
                    _ => {
                        self.input[to] = byte;
                        to += 1;
                    }
                }
                from += 1;
            }
            if quote.is_some() {
                return Err(ProtocolError::Quotes);
            }
            self.arguments.push(start..to);
            self.bytes += to - start;
        }
        if self.bytes > self.limits.short || self.arguments.len() > self.limits.arguments {
            self.too_long = true;
            self.arguments.truncate(1);
        }
        Ok(())
    }
}

enum Step {
    To(Progress),
    /// An inline command is complete.
    Inline,
}

/// The bytes of a length in [`Commands`].
fn length_bytes(length: usize) -> usize {
    length.max(1).ilog2() as usize / 7 + 1
}

fn is_space(byte: u8) -> bool {
    // As C's isspace.
    byte.is_ascii_whitespace() || byte == 0x0b
}

/// The byte that an escape in quotes means, and the escape's length. In single quotes only the
/// quote itself can be escaped.
fn escape(rest: &[u8], open: u8) -> (u8, usize) {
    let hex = |byte: u8| {
        char::from(byte)
            .to_digit(16)
            .and_then(|digit| u8::try_from(digit).ok())
    };
    match *rest {
        [b'\\', b'\'', ..] if open == b'\'' => (b'\'', 2),
        _ if open == b'\'' => (b'\\', 1),
        [b'\\', b'x', high, low, ..] if hex(high).is_some() && hex(low).is_some() => {
            let digits = hex(high).zip(hex(low));
            (digits.map_or(0, |(high, low)| high << 4 | low), 4)
        }
        [b'\\', b'n', ..] => (b'\n', 2),
        [b'\\', b'r', ..] => (b'\r', 2),
        [b'\\', b't', ..] => (b'\t', 2),
        [b'\\', b'b', ..] => (0x08, 2),
        [b'\\', b'a', ..] => (0x07, 2),
        [b'\\', other, ..] => (other, 2),
        _ => (b'\\', 1),
    }
}

/// The number of up to five digits in a line of this kind, and where the next line starts.
#[inline]
fn short_head(input: &[u8], at: usize, kind: u8) -> Option<(usize, usize)> {
    let digits = input.get(at..)?.strip_prefix(&[kind])?;
    let mut number = 0;
    for count in 1..=5 {
        let digit = digits.get(count - 1).filter(|it| it.is_ascii_digit())?;
        number = number * 10 + usize::from(digit - b'0');
        if digits[count..].starts_with(b"\r\n") {
            return Some((number, at + count + 3));
        }
        if number == 0 {
            // Redis refuses leading zeros.
            return None;
        }
    }
    None
}

#[cfg(test)]
mod tests;
