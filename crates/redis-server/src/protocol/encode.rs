//! Answers as bytes, in either version of the protocol.

use core::fmt::NumBuffer;

use electrode_store::answer::{Answer, as_whole, format_double};

/// The version of the protocol that a connection speaks. A client asks for the third by HELLO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// RESP2.
    #[default]
    Two,
    /// RESP3.
    Three,
}

impl Protocol {
    /// Its number.
    pub(crate) fn version(self) -> u8 {
        match self {
            Protocol::Two => 2,
            Protocol::Three => 3,
        }
    }

    /// Appends one item of an answer.
    pub fn put(self, item: &Answer<'_>, out: &mut Vec<u8>) {
        let three = self == Protocol::Three;
        match *item {
            Answer::Null if three => out.extend(b"_\r\n"),
            Answer::NullArray if three => out.extend(b"_\r\n"),
            Answer::Null => out.extend(b"$-1\r\n"),
            Answer::NullArray => out.extend(b"*-1\r\n"),
            Answer::Status(text) => line(b'+', text, out),
            Answer::Error(text) => line(b'-', text, out),
            Answer::Integer(number) => head(b':', number, out),
            Answer::Double(number) if three => line(b',', &format_double(number), out),
            Answer::Double(number) => match as_whole(number) {
                Some(whole) => bulk(whole.format_into(&mut NumBuffer::new()).as_bytes(), out),
                None => bulk(format_double(number).as_bytes(), out),
            },
            Answer::Decimal(digits) if three => line(b',', digits, out),
            Answer::Decimal(digits) => bulk(digits.as_bytes(), out),
            Answer::Boolean(yes) if three => out.extend(if yes { b"#t\r\n" } else { b"#f\r\n" }),
            Answer::Boolean(yes) => head(b':', u8::from(yes), out),
            Answer::Bulk(bytes) => bulk(bytes, out),
            Answer::Verbatim(text) if three => {
                head(b'=', length(text.len() + 4), out);
                out.extend(b"txt:");
                out.extend(text.as_bytes());
                out.extend(b"\r\n");
            }
            Answer::Verbatim(text) => bulk(text.as_bytes(), out),
            Answer::Map(pairs) if three => head(b'%', pairs, out),
            Answer::Set(items) if three => head(b'~', items, out),
            Answer::Pairs(pairs) if three => head(b'*', pairs, out),
            Answer::Pair if three => head(b'*', 2, out),
            Answer::Table(rows) if three => head(b'%', rows, out),
            Answer::Row if three => {}
            Answer::Array(items) | Answer::Set(items) | Answer::Table(items) => {
                head(b'*', items, out);
            }
            Answer::Map(pairs) | Answer::Pairs(pairs) => head(b'*', 2 * i64::from(pairs), out),
            Answer::Pair => {}
            Answer::Row => head(b'*', 2, out),
        }
    }

    /// Begins a message that answers no command, with so many items.
    pub(crate) fn push(self, items: u32, out: &mut Vec<u8>) {
        let kind = if self == Protocol::Three { b'>' } else { b'*' };
        head(kind, items, out);
    }

    /// Appends items one after the other.
    pub fn put_all<'a>(self, items: impl IntoIterator<Item = Answer<'a>>, out: &mut Vec<u8>) {
        for item in items {
            match item {
                Answer::Bulk(bytes) => bulk(bytes, out),
                item => self.put(&item, out),
            }
        }
    }
}

fn length(bytes: usize) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

#[inline(always)]
fn head(kind: u8, number: impl Into<i64>, out: &mut Vec<u8>) {
    // A copy of a fixed length needs no call.
    let number = number.into();
    let digit = |unit: i64| b'0' + (number / unit % 10).to_le_bytes()[0];
    match number {
        0..10 => out.extend_from_slice(&[kind, digit(1), b'\r', b'\n']),
        10..100 => out.extend_from_slice(&[kind, digit(10), digit(1), b'\r', b'\n']),
        _ => long_head(kind, number, out),
    }
}

fn long_head(kind: u8, number: i64, out: &mut Vec<u8>) {
    out.push(kind);
    out.extend_from_slice(number.format_into(&mut NumBuffer::new()).as_bytes());
    out.extend_from_slice(b"\r\n");
}

#[inline(always)]
fn bulk(bytes: &[u8], out: &mut Vec<u8>) {
    // Otherwise the line's end may copy a long string again.
    out.reserve(bytes.len() + 25);
    head(b'$', length(bytes.len()), out);
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

/// Appends what surrounds a bulk string of so many bytes, and returns their place.
pub(crate) fn bulk_without_bytes(bytes: usize, out: &mut Vec<u8>) -> usize {
    head(b'$', length(bytes), out);
    out.extend(b"\r\n");
    out.len() - 2
}

/// A line. Line breaks in the text, which may repeat words of the client, become spaces.
fn line(kind: u8, text: &str, out: &mut Vec<u8>) {
    out.reserve(text.len() + 3);
    out.push(kind);
    out.extend(text.bytes().map(|byte| match byte {
        b'\r' | b'\n' => b' ',
        _ => byte,
    }));
    out.extend(b"\r\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes in both versions.
    fn both(items: &[Answer<'_>]) -> [String; 2] {
        [Protocol::Two, Protocol::Three].map(|protocol| {
            let mut out = Vec::new();
            protocol.put_all(items.iter().copied(), &mut out);
            String::from_utf8(out).unwrap().replace("\r\n", " ")
        })
    }

    #[test]
    fn plain_answers_are_the_same_in_both_versions() {
        for (item, expected) in [
            (Answer::Status("OK"), "+OK "),
            (Answer::Error("ERR a\r\nb"), "-ERR a  b "),
            (Answer::Integer(-7), ":-7 "),
            (Answer::Bulk(b"ab"), "$2 ab "),
            (Answer::Bulk(b""), "$0  "),
        ] {
            assert_eq!(both(&[item]), [expected; 2]);
        }
    }

    #[test]
    fn numbers_of_every_length_have_their_digits() {
        let powers = (0..19).map(|zeros| 10_i64.pow(zeros));
        let numbers = powers.flat_map(|power| [power - 1, power, -power]);
        for number in numbers.chain([i64::MIN, i64::MAX]).chain(0..120) {
            assert_eq!(both(&[Answer::Integer(number)])[0], format!(":{number} "));
            let text = format_double(number as f64);
            assert_eq!(
                both(&[Answer::Double(number as f64)]),
                [format!("${} {text} ", text.len()), format!(",{text} ")]
            );
        }
    }

    #[test]
    fn types_of_the_third_version_become_strings_numbers_and_arrays_in_the_second() {
        for (items, two, three) in [
            (&[Answer::Null][..], "$-1 ", "_ "),
            (&[Answer::NullArray], "*-1 ", "_ "),
            (&[Answer::Double(1.5)], "$3 1.5 ", ",1.5 "),
            (&[Answer::Boolean(true)], ":1 ", "#t "),
            (&[Answer::Verbatim("ab")], "$2 ab ", "=6 txt:ab "),
            (&[Answer::Set(1), Answer::Integer(1)], "*1 :1 ", "~1 :1 "),
            (
                &[Answer::Map(1), Answer::Bulk(b"k"), Answer::Integer(1)],
                "*2 $1 k :1 ",
                "%1 $1 k :1 ",
            ),
            (
                &[
                    Answer::Pairs(1),
                    Answer::Pair,
                    Answer::Bulk(b"m"),
                    Answer::Double(2.0),
                ],
                "*2 $1 m $1 2 ",
                "*1 *2 $1 m ,2 ",
            ),
            (
                &[
                    Answer::Table(1),
                    Answer::Row,
                    Answer::Bulk(b"k"),
                    Answer::Integer(2),
                ],
                "*1 *2 $1 k :2 ",
                "%1 $1 k :2 ",
            ),
        ] {
            assert_eq!(both(items), [two, three]);
        }
    }
}
