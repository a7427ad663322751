//! Numbers as Redis reads and writes them.

use std::fmt;
use std::ops::Range;

use crate::data::value::Bytes;

/// The longest text that is read as a number, in bytes. A stored string may be much longer, and a
/// pipeline can ask for it a thousand times.
const LONGEST: usize = 255;

/// A whole number in the only form that Redis takes: no plus, no zeros in front, no spaces.
#[must_use]
pub fn integer(word: &[u8]) -> Option<i64> {
    let (sign, digits) = match word {
        b"0" => return Some(0),
        [b'1'..=b'9', ..] => (1, word),
        [b'-', b'1'..=b'9', ..] => (-1, &word[1..]),
        _ => return None,
    };
    digits.iter().try_fold(0_i64, |number, digit| {
        let digit = digit.is_ascii_digit().then(|| i64::from(digit - b'0'))?;
        number.checked_mul(10)?.checked_add(sign * digit)
    })
}

/// The digits of a whole number, without an allocation.
pub(super) fn digits(number: i64) -> Bytes {
    let mut buffer = core::fmt::NumBuffer::new();
    number.format_into(&mut buffer).as_bytes().into()
}

/// A number that may have a fraction, and may be infinite; never NaN.
pub(super) fn float(word: &[u8]) -> Option<f64> {
    read_float(word, LONGEST)
}

/// The same from level 2 on. As in Redis, every digit of a double may be written out, and a whole
/// number may be hexadecimal.
pub(super) fn long_float(word: &[u8]) -> Option<f64> {
    const LONGEST: usize = 5 << 10;
    let ([b'0', b'x' | b'X', digits @ ..], true) = (word, word.len() > 2) else {
        return read_float(word, LONGEST);
    };
    let add = |sum: f64, digit: &u8| Some(16.0 * sum + f64::from(char::from(*digit).to_digit(16)?));
    (digits.len() < 256).then(|| digits.iter().try_fold(0.0, add))?
}

fn read_float(word: &[u8], longest: usize) -> Option<f64> {
    let text = (word.len() <= longest).then(|| str::from_utf8(word).ok())??;
    let number: f64 = text.parse().ok()?;
    // Digits that are too many for a double don't mean infinity.
    let is_said = number.is_finite() || text.bytes().all(|byte| !byte.is_ascii_digit());
    (!number.is_nan() && is_said).then_some(number)
}

/// The positions between two indices, both of which are included, and negative when they count from
/// the end.
pub(super) fn span(start: i64, end: i64, len: usize) -> Range<usize> {
    let length = i64::try_from(len).unwrap_or(i64::MAX);
    let index = |at: i64| {
        if at < 0 {
            at.saturating_add(length)
        } else {
            at
        }
    };
    let start = index(start).max(0);
    let end = index(end).saturating_add(1).min(length);
    if start >= end {
        return 0..0;
    }
    let within = |at: i64| usize::try_from(at).expect("it is between 0 and the length");
    within(start)..within(end)
}

/// As [`span`], for bytes and bits of strings: there an end before the first one means the first.
pub(super) fn span_of_string(start: i64, end: i64, len: usize) -> Range<usize> {
    let length = i64::try_from(len).unwrap_or(i64::MAX);
    let is_before = end < 0 && end.saturating_add(length) < 0;
    span(start, if is_before { 0 } else { end }, len)
}

/// Places after the point of a [`Decimal`].
const PLACES: i32 = 17;
const ONE: i128 = 10_i128.pow(17);

/// A number with 17 decimal places and up to 21 before the point, for sums without the errors of
/// binary fractions: 0.1 and 0.2 are 0.3.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd)]
pub(super) struct Decimal(i128);

impl Decimal {
    pub(super) const ZERO: Decimal = Decimal(0);
    pub(super) const RANGE: [Decimal; 2] = [Decimal(i128::MIN), Decimal(i128::MAX)];

    /// Reads a number, which may have an exponent; further places are cut off.
    pub(super) fn read(word: &[u8]) -> Option<Decimal> {
        // A number that `float` takes has no other characters than these.
        float(word).filter(|number| number.is_finite())?;
        let text = str::from_utf8(word).ok()?;
        let (digits, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let exponent: i32 = exponent.parse().ok()?;
        let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
        let (sign, whole) = match whole.strip_prefix('-') {
            Some(whole) => (-1, whole),
            None => (1, whole.strip_prefix('+').unwrap_or(whole)),
        };
        let point = i32::try_from(whole.len()).ok()?.checked_add(exponent)?;
        let mut value = 0_i128;
        // The power of ten of each digit decides whether it counts.
        let mut power = point.checked_add(PLACES)?;
        for digit in whole.bytes().chain(fraction.bytes()) {
            if power <= 0 {
                break;
            }
            let digit = i128::from(digit - b'0');
            value = value.checked_mul(10)?.checked_add(digit)?;
            power -= 1;
        }
        if value != 0 {
            let zeros = 10_i128.checked_pow(u32::try_from(power.max(0)).ok()?)?;
            value = value.checked_mul(zeros)?;
        }
        Some(Decimal(sign * value))
    }

    pub(super) fn plus(self, other: Decimal) -> Option<Decimal> {
        self.0.checked_add(other.0).map(Decimal)
    }

    pub(super) fn minus(self, other: Decimal) -> Option<Decimal> {
        self.0.checked_sub(other.0).map(Decimal)
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.0 < 0 { "-" } else { "" };
        let one = ONE.unsigned_abs();
        let (whole, fraction) = (self.0.unsigned_abs() / one, self.0.unsigned_abs() % one);
        write!(f, "{sign}{whole}")?;
        if fraction > 0 {
            let fraction = format!("{fraction:017}");
            write!(f, ".{}", fraction.trim_end_matches('0'))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_have_one_form() {
        let valid = ["0", "-1", "9223372036854775807", "-9223372036854775808"];
        for word in valid {
            assert_eq!(integer(word.as_bytes()), word.parse().ok());
            assert_eq!(&*digits(word.parse().unwrap()), word.as_bytes());
        }
        let others = [
            "",
            "-",
            "-0",
            "+1",
            "01",
            " 1",
            "1 ",
            "1.0",
            "9223372036854775808",
        ];
        assert!(others.iter().all(|word| integer(word.as_bytes()).is_none()));
    }

    #[test]
    fn decimals_are_exact() {
        let sum = |left: &str, right: &str| {
            let read = |text: &str| Decimal::read(text.as_bytes());
            Some(read(left)?.plus(read(right)?)?.to_string())
        };
        for (left, right, expected) in [
            ("0.1", "0.2", "0.3"),
            ("3.0e3", "200", "3200"),
            ("0.1", "-0.1", "0"),
            ("-1.5", "0.25", "-1.25"),
            (".5", "1.", "1.5"),
            ("1e-18", "1", "1"),
            ("123456e-3", "0", "123.456"),
            ("17179869184", "17179869184", "34359738368"),
        ] {
            assert_eq!(
                sum(left, right).as_deref(),
                Some(expected),
                "{left} {right}"
            );
        }
        for wrong in ["", "inf", "nan", "1x", "1e30", "1e-99999999999", "-"] {
            assert_eq!(sum(wrong, "0"), None, "{wrong}");
        }
    }

    #[test]
    fn spans_count_from_both_ends() {
        for (start, end, expected) in [
            (0, -1, 0..5),
            (-2, -1, 3..5),
            (1, 1, 1..2),
            (-99, 0, 0..1),
            (3, 99, 3..5),
            (3, 2, 0..0),
            (5, 9, 0..0),
            (i64::MIN, i64::MAX, 0..5),
            (0, -6, 0..0),
        ] {
            assert_eq!(span(start, end, 5), expected);
        }
    }
}
