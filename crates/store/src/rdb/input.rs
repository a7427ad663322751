//! The numbers and strings of the format, read with their offset and checksum.

use std::io::{self, Read as _};

use crc::{Digest, Table};

use super::{CRC, Problem, Read};
use crate::kv::{MAX_GROWN_STRING_BYTES, MAX_REDIS_VALUE_BYTES};

/// The longest string: a listpack with an element of the greatest length, and some short ones.
const MAX_STRING_BYTES: usize = MAX_REDIS_VALUE_BYTES + (1 << 20);

pub(super) struct Input<'a> {
    source: &'a mut dyn io::Read,
    /// Bytes read so far.
    pub(super) offset: u64,
    /// `None` for a payload, whose checksum is compared first.
    digest: Option<Digest<'static, u64, Table<16>>>,
    /// How many bytes compressed strings may still expand to.
    expansion: u64,
    /// Whether its strings may be as long as one that has grown.
    pub(super) has_grown_strings: bool,
}

enum Length {
    Plain(u64),
    /// A string has this encoding instead of a length.
    Special(u8),
}

fn problem(error: io::Error) -> Problem {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => Problem::Truncated,
        _ => Problem::Io(error),
    }
}

impl<'a> Input<'a> {
    pub(super) fn of_file(source: &'a mut dyn io::Read) -> Input<'a> {
        Input {
            source,
            offset: 0,
            digest: Some(CRC.digest()),
            expansion: u64::MAX,
            has_grown_strings: true,
        }
    }

    pub(super) fn of_payload(source: &'a mut dyn io::Read) -> Input<'a> {
        Input {
            digest: None,
            has_grown_strings: false,
            expansion: 2 * MAX_STRING_BYTES as u64,
            ..Input::of_file(source)
        }
    }

    /// The checksum of all bytes so far. It is taken once.
    pub(super) fn checksum(&mut self) -> Option<u64> {
        self.digest.take().map(|digest| digest.finalize())
    }

    fn count(&mut self, bytes: &[u8]) {
        self.offset += bytes.len() as u64;
        if let Some(digest) = &mut self.digest {
            digest.update(bytes);
        }
    }

    pub(super) fn array<const N: usize>(&mut self) -> Read<[u8; N]> {
        let mut bytes = [0; N];
        self.source.read_exact(&mut bytes).map_err(problem)?;
        self.count(&bytes);
        Ok(bytes)
    }

    pub(super) fn byte(&mut self) -> Read<u8> {
        self.array().map(|[byte]| byte)
    }

    /// Milliseconds since 1970; negative for none.
    pub(super) fn time(&mut self) -> Read<i64> {
        self.array().map(i64::from_le_bytes)
    }

    /// Memory grows with the bytes that arrive, not with the length that is claimed.
    pub(super) fn bytes(&mut self, length: u64) -> Read<Vec<u8>> {
        let length = self.bounded(length)?;
        let mut bytes = Vec::with_capacity(length.min(64 << 10));
        let read = (&mut self.source)
            .take(length as u64)
            .read_to_end(&mut bytes);
        self.count(&bytes);
        match read.map_err(problem)? == length {
            true => Ok(bytes),
            false => Err(Problem::Truncated),
        }
    }

    fn length(&mut self) -> Read<Length> {
        Ok(Length::Plain(match self.byte()? {
            first @ 0..0x40 => first.into(),
            first @ 0x40..0x80 => u16::from_be_bytes([first & 63, self.byte()?]).into(),
            0x80 => u32::from_be_bytes(self.array()?).into(),
            0x81 => u64::from_be_bytes(self.array()?),
            first @ 0xc0.. => return Ok(Length::Special(first & 63)),
            _ => return Err(Problem::Damaged("invalid length")),
        }))
    }

    pub(super) fn number(&mut self) -> Read<u64> {
        match self.length()? {
            Length::Plain(number) => Ok(number),
            Length::Special(_) => Err(Problem::Damaged("invalid length")),
        }
    }

    pub(super) fn string(&mut self) -> Read<Vec<u8>> {
        let number: i32 = match self.length()? {
            Length::Plain(length) => return self.bytes(length),
            Length::Special(0) => i8::from_le_bytes(self.array()?).into(),
            Length::Special(1) => i16::from_le_bytes(self.array()?).into(),
            Length::Special(2) => i32::from_le_bytes(self.array()?),
            Length::Special(3) => return self.compressed(),
            Length::Special(_) => return Err(Problem::Damaged("invalid string encoding")),
        };
        Ok(number.to_string().into_bytes())
    }

    fn compressed(&mut self) -> Read<Vec<u8>> {
        let (packed, length) = (self.number()?, self.number()?);
        let left = self.expansion.checked_sub(length);
        self.expansion = left.ok_or(Problem::TooLong(MAX_REDIS_VALUE_BYTES))?;
        let (length, packed) = (self.bounded(length)?, self.bytes(packed)?);
        expand(&packed, length).ok_or(Problem::Damaged("invalid compressed string"))
    }

    fn bounded(&self, length: u64) -> Read<usize> {
        let (most, stated) = match self.has_grown_strings {
            true => (MAX_GROWN_STRING_BYTES, MAX_GROWN_STRING_BYTES),
            false => (MAX_STRING_BYTES, MAX_REDIS_VALUE_BYTES),
        };
        let length = usize::try_from(length).ok().filter(|it| *it <= most);
        length.ok_or(Problem::TooLong(stated))
    }
}

/// Decompresses LZF: runs of literal bytes, and references to earlier output.
fn expand(mut packed: &[u8], length: usize) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    while let Some(control) = packed.split_off_first().map(|it| usize::from(*it)) {
        if control < 32 {
            bytes.extend_from_slice(packed.split_off(..=control)?);
        } else {
            let mut next = || packed.split_off_first().map(|it| usize::from(*it));
            let mut count = 2 + (control >> 5) + if control >> 5 == 7 { next()? } else { 0 };
            let start = bytes
                .len()
                .checked_sub(((control & 31) << 8 | next()?) + 1)?;
            // A reference may overlap its own output, which then repeats.
            while count > 0 {
                let step = count.min(bytes.len() - start);
                bytes.extend_from_within(start..start + step);
                count -= step;
            }
        }
        if bytes.len() > length {
            return None;
        }
    }
    (bytes.len() == length).then_some(bytes)
}
