//! Formats the records of `info!` and its kin, in user space.

use std::net::{Ipv4Addr, Ipv6Addr};

use super::log::{BOOL, BYTES, LOG, SIGNED, VARIANT};
use super::open::{AccessError, EventReader, Maps, UNUSED};
use super::types::Data;

/// Reads what programs log. The programs of one object share a ring of 256 KiB, and drop messages while it is full.
#[derive(Debug)]
pub struct LogReader(Option<EventReader<u8>>);

/// One message of a program.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogRecord {
    /// The level of its macro.
    pub level: log::Level,
    /// The module that contains the macro.
    pub module: String,
    /// The name of that file, without its directory.
    pub file: String,
    /// The macro's line.
    pub line: u32,
    /// The formatted message.
    pub text: String,
}

impl LogReader {
    /// Opens the log of loaded programs.
    ///
    /// # Errors
    /// None of them has a message, not even in a branch that vanished.
    pub fn open(maps: &impl Maps) -> Result<LogReader, AccessError> {
        LOG.open(maps).map(Some).map(LogReader)
    }

    /// The same for a tool, whose log stays empty if it has no message.
    pub(crate) fn open_if_any(maps: &impl Maps) -> Result<LogReader, AccessError> {
        if maps
            .find(&LOG.definition().name)
            .is_err_and(|cause| cause.to_string() == UNUSED)
        {
            return Ok(LogReader(None));
        }
        LogReader::open(maps)
    }

    /// Takes the oldest message, without waiting for one.
    ///
    /// # Errors
    /// Something else wrote to the ring.
    pub fn receive(&mut self) -> Result<Option<LogRecord>, AccessError> {
        let Some(ring) = &mut self.0 else {
            return Ok(None);
        };
        ring.receive_with(|bytes| {
            Ok(
                decode(bytes)
                    .ok_or("a record is no log message: give your own map another name")?,
            )
        })
    }

    /// Passes all waiting messages to the `log` crate, with their modules as targets.
    ///
    /// # Errors
    /// As [`LogReader::receive`].
    pub fn flush(&mut self) -> Result<(), AccessError> {
        while let Some(LogRecord {
            level,
            module,
            file,
            line,
            text,
        }) = self.receive()?
        {
            if level <= log::max_level() {
                let mut record = log::Record::builder();
                record
                    .level(level)
                    .target(&module)
                    .module_path(Some(&module))
                    .file(Some(&file))
                    .line(Some(line));
                log::logger().log(&record.args(format_args!("{text}")).build());
            }
        }
        Ok(())
    }

    /// The descriptor that is readable while there is a message. A harness has none, nor has a tool without messages.
    #[cfg(feature = "kernel")]
    #[must_use]
    pub fn descriptor(&self) -> Option<std::os::fd::BorrowedFd<'_>> {
        self.0.as_ref()?.descriptor()
    }
}

/// Takes a field's kind and content from a record.
fn field<'r>(record: &mut &'r [u8]) -> Option<(u16, &'r [u8])> {
    let [kind, len, room, _] = <[u16; 4]>::from_bytes(record.split_off(..8)?)?;
    Some((kind, record.split_off(..room.into())?.get(..len.into())?))
}

fn decode(mut bytes: &[u8]) -> Option<LogRecord> {
    let mut pieces = str::from_utf8(field(&mut bytes)?.1).ok()?.split('\0');
    let mut record = LogRecord {
        level: pieces.next()?.parse().ok()?,
        module: pieces.next()?.to_owned(),
        file: pieces.next()?.to_owned(),
        line: pieces.next()?.parse().ok()?,
        text: pieces.next()?.to_owned(),
    };
    while let Some(hint) = pieces.next() {
        record.text += &match field(&mut bytes)? {
            (BYTES, content) => of_bytes(content, hint)?,
            (_, tag) if hint.starts_with(VARIANT) => {
                let tag = format!("{} ", i64::from_bytes(tag)?);
                let mut variants = hint.split(VARIANT);
                variants
                    .find_map(|variant| variant.strip_prefix(&tag))?
                    .to_owned()
            }
            (kind, content) => of_number(kind, content, hint)?,
        };
        record.text += pieces.next()?;
    }
    Some(record)
}

fn of_bytes(bytes: &[u8], hint: &str) -> Option<String> {
    let each = |hint| {
        bytes
            .chunks(1)
            .map(|byte| of_number(BYTES, byte, hint))
            .collect::<Option<Vec<_>>>()
    };
    Some(match hint {
        "" => bytes
            .split(|byte| *byte == 0)
            .next()?
            .escape_ascii()
            .to_string(),
        "?" => format!("{bytes:?}"),
        "i" if bytes.len() == 4 => Ipv4Addr::from(<[u8; 4]>::from_bytes(bytes)?).to_string(),
        "i" => Ipv6Addr::from(<[u8; 16]>::from_bytes(bytes)?).to_string(),
        "mac" => each("02x")?.join(":"),
        "x" => each("02x")?.concat(),
        "X" => each("02X")?.concat(),
        _ => each(hint)?.join(" "),
    })
}

/// What `format!` gives for the same number and hint.
fn of_number(kind: u16, bytes: &[u8], hint: &str) -> Option<String> {
    let bits = bytes
        .iter()
        .rfold(0, |bits, byte| bits << 8 | u64::from(*byte));
    let unused = 64usize
        .checked_sub(8 * bytes.len())
        .filter(|unused| *unused < 64)?;
    let signed = (bits << unused).cast_signed() >> unused;
    let alternate = |prefix| if hint.starts_with('#') { prefix } else { "" };
    let width = hint.trim_matches(|letter: char| !letter.is_ascii_digit());
    let (has_zeros, width) = (
        width.starts_with('0'),
        width.parse::<u16>().unwrap_or(0).into(),
    );
    let (prefix, digits) = match (hint.chars().last(), kind) {
        (_, BOOL) => return Some(format!("{:width$}", bits != 0)),
        (Some('i'), _) => return Some(Ipv4Addr::from(bits as u32).to_string()),
        (Some('x'), _) => (alternate("0x"), format!("{bits:x}")),
        (Some('X'), _) => (alternate("0x"), format!("{bits:X}")),
        (Some('b'), _) => (alternate("0b"), format!("{bits:b}")),
        (_, SIGNED) if signed < 0 => ("-", signed.unsigned_abs().to_string()),
        _ => ("", bits.to_string()),
    };
    let zeros = if has_zeros {
        usize::saturating_sub(width, prefix.len())
    } else {
        0
    };
    Some(format!("{:>width$}", format!("{prefix}{digits:0>zeros$}")))
}
