//! Answers to commands of Redis's protocol, in a form that either of its versions can be made from.
//!
//! An answer is a row of items without nesting, as the protocol itself has it: after
//! [`Answer::Array`] come the answers that the array contains. So neither writing nor reading one
//! recurses or allocates.

use serde::{Deserialize, Serialize, Serializer};

/// An item of an answer. The comments say what it is in RESP2 and in RESP3.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Answer<'a> {
    /// `$-1`; `_`.
    Null,
    /// `*-1`; `_`.
    NullArray,
    /// `+`: a word without line breaks.
    Status(&'a str),
    /// `-`: a code, a space and a sentence, without line breaks.
    Error(&'a str),
    /// `:`.
    Integer(i64),
    /// A bulk string; `,`. [`format_double`] gives its digits.
    Double(f64),
    /// `:1` or `:0`; `#t` or `#f`.
    Boolean(bool),
    /// `$`: any bytes.
    Bulk(#[serde(serialize_with = "as_bytes")] &'a [u8]),
    /// A bulk string; `=` with the format `txt`.
    Verbatim(&'a str),
    /// `*`: so many answers follow.
    Array(u32),
    /// `*` with twice the number; `%`: so many pairs follow, each a key and its value.
    Map(u32),
    /// `*`; `~`: so many answers follow.
    Set(u32),
    /// `*` with twice the number; `*`: so many [`Answer::Pair`]s follow.
    Pairs(u32),
    /// Nothing; `*2`: two answers follow.
    Pair,
    /// `*`; `%`: so many [`Answer::Row`]s follow.
    Table(u32),
    /// `*2`; nothing: two answers follow, a key and its value.
    Row,
    /// A bulk string; `,`: the digits of a number that may be more precise than a double. From level 7 on.
    Decimal(&'a str),
}

/// Copies them at once. By default serde writes bytes one by one.
pub fn as_bytes<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// The same for bytes that may be missing.
pub(crate) fn as_optional_bytes<S: Serializer>(
    bytes: &Option<&[u8]>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    #[serde(transparent)]
    struct Bytes<'a>(#[serde(serialize_with = "as_bytes")] &'a [u8]);
    bytes.map(Bytes).serialize(serializer)
}

/// Most bytes of a number in postcard's format.
const VARINT_BYTES: usize = 10;

/// Appends a number in postcard's format: seven bits in each byte, the lowest first.
#[inline]
pub fn write_varint(mut number: u64, bytes: &mut Vec<u8>) {
    while number >= 0x80 {
        bytes.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    bytes.push(number.to_le_bytes()[0]);
}

/// The place of [`Answer::Bulk`] among the variants.
const BULK: u8 = 7;

/// Appends the start of an [`Answer::Bulk`] of this length. The caller appends its bytes.
pub fn begin_bulk(length: usize, bytes: &mut Vec<u8>) {
    bytes.push(BULK);
    write_varint(length as u64, bytes);
}

impl Answer<'_> {
    /// Appends the item to the bytes of others, for [`Answers::decode`].
    #[must_use]
    pub fn append_to(&self, mut bytes: Vec<u8>) -> Vec<u8> {
        self.write(&mut bytes);
        bytes
    }

    /// The same in place. The most frequent items are written directly, as postcard would.
    #[inline]
    pub fn write(&self, bytes: &mut Vec<u8>) {
        let (variant, number, text) = match *self {
            Answer::Status(text) => (2, text.len() as u64, text.as_bytes()),
            Answer::Integer(number) => (4, (number << 1 ^ number >> 63).cast_unsigned(), &[][..]),
            Answer::Bulk(text) => (BULK, text.len() as u64, text),
            Answer::Array(items) => (9, items.into(), &[][..]),
            Answer::Null => return bytes.push(0),
            Answer::Pair => return bytes.push(13),
            Answer::Double(number) => {
                bytes.push(5);
                return bytes.extend_from_slice(&number.to_le_bytes());
            }
            _ => return *bytes = crate::pipeline::put(self, std::mem::take(bytes)),
        };
        bytes.reserve(1 + VARINT_BYTES + text.len());
        bytes.push(variant);
        write_varint(number, bytes);
        bytes.extend_from_slice(text);
    }

    /// How many answers follow that belong to this one.
    fn parts(&self) -> u64 {
        match *self {
            Answer::Array(items)
            | Answer::Set(items)
            | Answer::Pairs(items)
            | Answer::Table(items) => items.into(),
            Answer::Map(pairs) => 2 * u64::from(pairs),
            Answer::Pair | Answer::Row => 2,
            _ => 0,
        }
    }
}

/// Answers to one or more commands, as they came from the store. Iterating gives their items.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answers<'a> {
    bytes: &'a [u8],
}

impl<'a> Answers<'a> {
    /// Answers that aren't checked: they end at the first bytes that are no item.
    #[must_use]
    pub fn new(bytes: &'a [u8]) -> Answers<'a> {
        Answers { bytes }
    }

    /// Checks that the bytes are exactly so many whole answers.
    #[must_use]
    pub fn decode(bytes: &'a [u8], commands: u32) -> Option<Answers<'a>> {
        let mut rest = Answers { bytes };
        for _ in 0..commands {
            rest.next_command()?;
        }
        rest.bytes.is_empty().then_some(Answers { bytes })
    }

    /// The bytes of the remaining items, for [`Answers::decode`].
    #[must_use]
    pub fn as_bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Takes the items of the next command's answer; `None` after the last.
    pub fn next_command(&mut self) -> Option<Answers<'a>> {
        let whole = self.bytes;
        let mut expected = 1_u64;
        while expected > 0 {
            expected = expected - 1 + self.next()?.parts();
        }
        let length = whole.len() - self.bytes.len();
        Some(Answers {
            bytes: &whole[..length],
        })
    }
}

impl<'a> Iterator for Answers<'a> {
    type Item = Answer<'a>;

    #[inline]
    fn next(&mut self) -> Option<Answer<'a>> {
        // The most frequent items are read directly.
        let (item, rest) = match self.bytes {
            [2, 2, b'O', b'K', rest @ ..] => (Answer::Status("OK"), rest),
            [7, length @ 0..=0x7f, rest @ ..] => {
                let (bytes, rest) = rest.split_at_checked((*length).into())?;
                (Answer::Bulk(bytes), rest)
            }
            [0, rest @ ..] => (Answer::Null, rest),
            [4, small @ 0..=0x7f, rest @ ..] => {
                let number = i64::from(small >> 1) ^ -i64::from(small & 1);
                (Answer::Integer(number), rest)
            }
            [5, rest @ ..] => {
                let (number, rest) = rest.split_first_chunk()?;
                (Answer::Double(f64::from_le_bytes(*number)), rest)
            }
            [9, items @ 0..=0x7f, rest @ ..] => (Answer::Array((*items).into()), rest),
            [13, rest @ ..] => (Answer::Pair, rest),
            bytes => take_any(bytes)?,
        };
        self.bytes = rest;
        Some(item)
    }
}

#[inline(never)]
fn take_any(bytes: &[u8]) -> Option<(Answer<'_>, &[u8])> {
    postcard::take_from_bytes(bytes).ok()
}

/// The integer that has the digits of this double, if it is whole and has at most 53 bits.
#[must_use]
#[inline]
pub fn as_whole(number: f64) -> Option<i64> {
    let whole = number as i64;
    let is_exact = (whole as f64).to_bits() == number.to_bits();
    (is_exact && whole.unsigned_abs() < 1 << f64::MANTISSA_DIGITS).then_some(whole)
}

/// The digits of a double as Redis writes them: the fewest that give the same number again, and an
/// exponent where that is shorter.
#[must_use]
pub fn format_double(number: f64) -> String {
    // Most scores are whole or moderate, and need the search for the shortest digits once at most.
    if let Some(whole) = as_whole(number) {
        return whole.to_string();
    }
    if (1e-3..1e4).contains(&number.abs()) {
        return number.to_string();
    }
    if number.is_infinite() {
        return if number > 0.0 { "inf" } else { "-inf" }.to_owned();
    }
    // Whole numbers below 2^62 are written out.
    const WHOLE: f64 = 4_611_686_018_427_387_904.0;
    if number.is_nan() || (number.fract() == 0.0 && number.abs() <= WHOLE) {
        return if number.is_nan() {
            "nan".to_owned()
        } else {
            format!("{number}")
        };
    }
    let scientific = format!("{number:e}");
    let (digits, exponent) = scientific
        .split_once('e')
        .expect("this format has an exponent");
    let exponent: i32 = exponent.parse().expect("an exponent is a number");
    let count = digits.bytes().filter(u8::is_ascii_digit).count();
    let last = exponent - i32::try_from(count).expect("a double has few digits") + 1;
    // `last` is the power of ten of the last digit.
    let plain = if last >= 0 {
        last < 8
    } else {
        last > -7 || exponent.abs() < 4
    };
    if plain {
        format!("{number}")
    } else {
        format!("{digits}e{exponent:+}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_have_the_digits_that_redis_writes() {
        for (number, digits) in [
            (0.0, "0"),
            (-0.0, "-0"),
            (3.0, "3"),
            (0.1, "0.1"),
            (-1.5, "-1.5"),
            (1e15, "1000000000000000"),
            (1e20, "1e+20"),
            (1.5e300, "1.5e+300"),
            (0.000_01, "0.00001"),
            (1e-7, "1e-7"),
            (1.234_567_8e-9, "1.2345678e-9"),
            (f64::INFINITY, "inf"),
            (f64::NEG_INFINITY, "-inf"),
        ] {
            assert_eq!(format_double(number), digits);
        }
    }

    #[test]
    fn items_are_written_and_read_as_by_postcard() {
        let numbers =
            [0, 1, -1, 63, 64, -64, -65, 1 << 40, i64::MAX, i64::MIN].map(Answer::Integer);
        let texts = [0, 127, 128, 20_000].map(|length| Answer::Bulk(&[9; 20_000][..length]));
        let arrays = [0, 127, 128, u32::MAX].map(Answer::Array);
        let doubles = [0.0, -1.5, f64::INFINITY].map(Answer::Double);
        let others = [
            Answer::Status("OK"),
            Answer::Null,
            Answer::Map(300),
            Answer::Pair,
        ];
        for item in [&numbers[..], &texts, &arrays, &doubles, &others].concat() {
            let expected = postcard::serialize_with_flavor(&item, vec![1]).unwrap();
            assert_eq!(item.append_to(vec![1]), expected);
            assert!(Answers::new(&expected[1..]).eq([item]));
            assert_eq!(Answers::new(&expected[1..expected.len() - 1]).next(), None);
        }
    }

    #[test]
    fn the_items_of_an_answer_stay_together() {
        let items = [
            Answer::Map(1),
            Answer::Bulk(b"k"),
            Answer::Pairs(1),
            Answer::Pair,
            Answer::Bulk(b"m"),
            Answer::Double(1.5),
            Answer::Null,
        ];
        let bytes = items.iter().fold(Vec::new(), |bytes, item| {
            postcard::serialize_with_flavor(item, bytes).unwrap()
        });
        let mut answers = Answers::decode(&bytes, 2).unwrap();
        assert_eq!(answers.collect::<Vec<_>>(), items);
        let first = answers.next_command().unwrap();
        assert_eq!(first.collect::<Vec<_>>(), items[..6]);
        let second = answers.next_command().unwrap();
        assert_eq!(second.collect::<Vec<_>>(), items[6..]);
        assert_eq!(answers.next_command(), None);
        for (cut, commands) in [(0, 1), (0, 3), (1, 2)] {
            let bytes = &bytes[..bytes.len() - cut];
            assert_eq!(Answers::decode(bytes, commands), None);
        }
    }
}
