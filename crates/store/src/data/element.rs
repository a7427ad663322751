//! Strings and numbers in the rows of a [tree](super::tree).
//!
//! A *cell* is a string whose length the row knows. Its first byte tells its form. No UTF-8 starts with the
//! special ones, so text is stored as it is.
//!
//! ```text
//! 0x80 to 0xbf   a number in decimal digits: its lowest 6 bits, then the others
//! 0xc0           the string follows
//! 0xc1           the string is spilled
//! ```

use std::cmp::Ordering;
use std::ops::{Deref, DerefMut};

use super::allocated::{Allocated, rounded};
use super::defrag::{Pass, Relocate};
use super::tree::Raw;
use super::value::{Bytes, hash_of};

const NUMBER: u8 = 0x80;
const ESCAPED: u8 = 0xc0;
const SPILLED: u8 = 0xc1;

/// The longest string in most leaves. A write copies its leaf while a snapshot is in use, but not the leaf's spills.
pub(crate) const IN_LEAF: usize = 80;

/// The longest string in a leaf, and the longest field of a hash in a page.
pub(crate) const IN_ROW: usize = 255;

/// All numbers with fewer digits fit into 64 bits.
const DIGITS: usize = 20;

/// A string on its way into or out of a row.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Element<'a> {
    Text(&'a [u8]),
    /// A row that spills it shares its allocation.
    Shared(&'a Bytes),
    /// A row stores it as a number.
    Digits {
        start: u8,
        digits: [u8; DIGITS],
    },
}

impl<'a> Element<'a> {
    /// These bytes in the form that takes the least room.
    #[inline]
    pub(crate) fn compact(bytes: &'a [u8]) -> Element<'a> {
        let is_number = matches!(bytes, [b'1'..=b'9', _, _, ..]) && bytes.len() < DIGITS;
        if !is_number || !bytes.iter().all(u8::is_ascii_digit) {
            return Element::Text(bytes);
        }
        let (mut digits, start) = ([0; DIGITS], DIGITS - bytes.len());
        digits[start..].copy_from_slice(bytes);
        Element::Digits {
            start: start as u8,
            digits,
        }
    }

    pub(crate) fn of_number(mut number: u64) -> Element<'a> {
        let (mut digits, start) = ([0; DIGITS], DIGITS - digits_of(number));
        for four in digits.as_chunks_mut::<4>().0[start / 4..].iter_mut().rev() {
            // Both pairs of digits are divided by 10 at once.
            let rest = (number % 10_000) as u32;
            let pairs = (rest / 100) | (rest % 100) << 16;
            let tens = (pairs * 103) >> 10 & 0x000f_000f;
            *four = (tens | (pairs - 10 * tens) << 8 | 0x3030_3030).to_le_bytes();
            number /= 10_000;
        }
        Element::Digits {
            start: start as u8,
            digits,
        }
    }

    /// Reads a cell.
    #[inline(always)]
    pub(crate) fn read(cell: &'a [u8], spill: Option<&'a Bytes>) -> Element<'a> {
        match cell {
            [] | [..NUMBER, ..] => Element::Text(cell),
            [low @ NUMBER..ESCAPED, high @ ..] => Element::of_number(number_in(*low, high)),
            [ESCAPED, text @ ..] => Element::Text(text),
            [SPILLED] => Element::Shared(spill.expect("the row has spilled it")),
            text => Element::Text(text),
        }
    }

    /// The length of a cell's string.
    #[inline(always)]
    pub(crate) fn length(cell: &[u8], spill: Option<&Bytes>) -> usize {
        match cell {
            [low @ NUMBER..ESCAPED, high @ ..] => digits_of(number_in(*low, high)),
            _ => Element::read(cell, spill).len(),
        }
    }

    /// The bytes of an element that wasn't made by [`Element::compact`], for as long as its row.
    #[inline]
    pub(crate) fn text(self) -> &'a [u8] {
        match self {
            Element::Text(text) => text,
            Element::Shared(bytes) => bytes,
            Element::Digits { .. } => unreachable!("it was stored as text"),
        }
    }

    /// The number by which a collection orders this name.
    #[inline]
    pub(crate) fn order_hash(self) -> u64 {
        match self {
            Element::Shared(bytes) => bytes.cached_hash(),
            _ => hash_of(&self),
        }
    }

    pub(crate) fn to_bytes(self) -> Bytes {
        match self {
            Element::Shared(bytes) => bytes.clone(),
            _ => (*self).into(),
        }
    }

    /// An allocation that several rows can share, if it is longer than they hold.
    #[inline]
    pub(crate) fn spilled(self, longest: usize) -> Option<Bytes> {
        (self.len() > longest).then(|| self.to_bytes())
    }

    /// The same string in that allocation.
    #[inline]
    pub(crate) fn sharing(self, spilled: &'a Option<Bytes>) -> Element<'a> {
        spilled.as_ref().map_or(self, Element::Shared)
    }
}

/// A string that is compared with many cells, whose numbers stay numbers for that.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sought<'a> {
    text: &'a [u8],
    number: Option<u64>,
}

impl<'a> Sought<'a> {
    pub(crate) fn new(text: &'a [u8]) -> Sought<'a> {
        let is_number = matches!(Element::compact(text), Element::Digits { .. });
        let number = is_number.then(|| number_of(text));
        Sought { text, number }
    }

    /// The length of a cell's string, and whether it is this one.
    #[inline(always)]
    pub(crate) fn compare(self, cell: &[u8], spill: Option<&Bytes>) -> (usize, bool) {
        if let [low @ NUMBER..ESCAPED, high @ ..] = cell {
            let number = number_in(*low, high);
            return (digits_of(number), Some(number) == self.number);
        }
        let text = Element::read(cell, spill).text();
        // Elements of one length mostly differ at their ends.
        (
            text.len(),
            text.last() == self.text.last() && text == self.text,
        )
    }
}

#[inline]
fn number_of(digits: &[u8]) -> u64 {
    (digits.iter()).fold(0, |number, digit| 10 * number + u64::from(digit - b'0'))
}

#[inline]
fn digits_of(number: u64) -> usize {
    number.max(1).ilog10() as usize + 1
}

#[inline]
fn number_in(low: u8, high: &[u8]) -> u64 {
    little_endian(high) << 6 | u64::from(low - NUMBER)
}

impl Deref for Element<'_> {
    type Target = [u8];

    #[inline(always)]
    fn deref(&self) -> &[u8] {
        match self {
            Element::Text(text) => text,
            Element::Shared(bytes) => bytes,
            Element::Digits { start, digits } => &digits[usize::from(*start)..],
        }
    }
}

impl AsRef<[u8]> for Element<'_> {
    #[inline]
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Default for Element<'_> {
    #[inline]
    fn default() -> Self {
        Element::Text(&[])
    }
}

impl PartialEq for Element<'_> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Element<'_> {}

impl PartialOrd for Element<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Element<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        (**self).cmp(&**other)
    }
}

impl std::hash::Hash for Element<'_> {
    fn hash<H: std::hash::Hasher>(&self, hasher: &mut H) {
        (**self).hash(hasher);
    }
}

/// The number in up to 8 bytes.
#[inline(always)]
pub(crate) fn little_endian(bytes: &[u8]) -> u64 {
    // The parts may overlap.
    let length = bytes.len();
    if let (Some(low), Some(high)) = (bytes.first_chunk(), bytes.last_chunk()) {
        u64::from(u32::from_le_bytes(*low))
            | u64::from(u32::from_le_bytes(*high)) << (8 * (length - 4))
    } else if let Some(high) = bytes.last_chunk() {
        u64::from(bytes[0]) | u64::from(u16::from_le_bytes(*high)) << (8 * (length - 2))
    } else {
        bytes.first().map_or(0, |byte| u64::from(*byte))
    }
}

/// How many bytes a number needs.
#[inline]
pub(crate) fn width_of(number: u64) -> usize {
    number.bit_width().div_ceil(8) as usize
}

/// Splits off what [`Writer::number`] wrote.
#[inline(always)]
pub(crate) fn take_number(bytes: &[u8]) -> (u64, &[u8]) {
    let (number, rest) = bytes[1..].split_at(bytes[0].into());
    (little_endian(number), rest)
}

/// Splits off what [`Writer::sized_cell`] wrote.
#[inline(always)]
pub(crate) fn take_cell(bytes: &[u8]) -> (&[u8], &[u8]) {
    let is_escaped = matches!(bytes, [1..=u8::MAX, ESCAPED, ..]);
    bytes[1..].split_at(usize::from(bytes[0]) + usize::from(is_escaped))
}

/// A row whose last cell is spilled, with that string in its place.
pub(crate) fn unspilled(row: &[u8], string: &[u8]) -> Vec<u8> {
    let front = row
        .strip_suffix(&[SPILLED])
        .expect("its last cell is spilled");
    [front, &[ESCAPED], string].concat()
}

/// The cell of a string that is too long for a [`Writer`].
pub(crate) fn long_cell(string: &[u8]) -> Vec<u8> {
    [&[ESCAPED], string].concat()
}

/// The bytes of a new row.
pub(crate) struct Writer {
    bytes: [u8; 2 * IN_ROW + 18],
    length: usize,
    /// Longer strings are spilled.
    longest: usize,
}

impl Deref for Writer {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

impl DerefMut for Writer {
    #[inline]
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.bytes[..self.length]
    }
}

impl Writer {
    #[inline(always)]
    pub(crate) fn new(longest: usize) -> Writer {
        Writer {
            bytes: [0; _],
            length: 0,
            longest,
        }
    }

    pub(crate) fn clear(&mut self) {
        self.length = 0;
    }

    #[inline(always)]
    pub(crate) fn put(&mut self, bytes: &[u8]) {
        self.bytes[self.length..][..bytes.len()].copy_from_slice(bytes);
        self.length += bytes.len();
    }

    /// The lowest bytes of a number.
    #[inline(always)]
    pub(crate) fn little_endian(&mut self, number: u64, width: usize) {
        self.put(&number.to_le_bytes());
        self.length -= size_of::<u64>() - width;
    }

    /// A number behind its width.
    #[inline]
    pub(crate) fn number(&mut self, number: u64) {
        let width = width_of(number).max(1);
        self.put(&[width as u8]);
        self.little_endian(number, width);
    }

    /// A cell that ends its row. Returns its spill.
    pub(crate) fn cell(&mut self, element: Element<'_>) -> Option<Bytes> {
        if let Element::Digits { .. } = element {
            let number = number_of(&element);
            self.put(&[NUMBER | number as u8 & 0x3f]);
            // With fewer widths, more pages have rows of one length.
            let width = width_of(number >> 6);
            self.little_endian(number >> 6, if width == 2 { 3 } else { width });
        } else if element.len() > self.longest {
            self.put(&[SPILLED]);
            return Some(element.to_bytes());
        } else {
            if let [NUMBER..=SPILLED, ..] = *element {
                self.put(&[ESCAPED]);
            }
            self.put(&element);
        }
        None
    }

    /// A cell behind its length. That doesn't count the byte which escapes a string.
    #[inline]
    pub(crate) fn sized_cell(&mut self, element: Element<'_>) -> Option<Bytes> {
        let start = self.length;
        self.length += 1;
        let spill = self.cell(element);
        let cell = &self[start + 1..];
        self.bytes[start] = match cell {
            [ESCAPED, text @ ..] => text.len() as u8,
            _ => cell.len() as u8,
        };
        spill
    }

    /// Two cells that end their row.
    #[inline]
    pub(crate) fn pair(&mut self, name: Element<'_>, value: Element<'_>) -> Option<Spills<Bytes>> {
        Spills::of(self.sized_cell(name), self.cell(value))
    }
}

/// What a row with a name and a value has spilled. The row tells which one a single spill is.
#[derive(Clone, Debug)]
pub(crate) enum Spills<V> {
    One(V),
    Both(Box<[V; 2]>),
}

impl<V: Default> Default for Spills<V> {
    #[inline]
    fn default() -> Self {
        Spills::One(V::default())
    }
}

impl<V> Spills<V> {
    #[inline]
    pub(crate) fn of(name: Option<V>, value: Option<V>) -> Option<Spills<V>> {
        match (name, value) {
            (Some(name), Some(value)) => Some(Spills::Both(Box::new([name, value]))),
            (Some(one), None) | (None, Some(one)) => Some(Spills::One(one)),
            (None, None) => None,
        }
    }

    #[inline]
    pub(crate) fn name(&self) -> &V {
        match self {
            Spills::One(name) => name,
            Spills::Both(both) => &both[0],
        }
    }

    #[inline]
    pub(crate) fn value(&self) -> &V {
        match self {
            Spills::One(value) => value,
            Spills::Both(both) => &both[1],
        }
    }

    #[inline]
    pub(crate) fn into_value(self) -> V {
        match self {
            Spills::One(value) => value,
            Spills::Both(both) => {
                let [_, value] = *both;
                value
            }
        }
    }
}

impl<V: Allocated> Allocated for Spills<V> {
    #[inline]
    fn allocated(&self) -> usize {
        match self {
            Spills::One(one) => one.allocated(),
            Spills::Both(both) => {
                rounded(size_of::<[V; 2]>()) + both[0].allocated() + both[1].allocated()
            }
        }
    }
}

impl<V: Relocate + Clone> Relocate for Spills<V> {
    fn relocate(&mut self, pass: &mut Pass) {
        match self {
            Spills::One(one) => one.relocate(pass),
            Spills::Both(both) => {
                pass.each(2, &mut |pass, at| both[at].relocate(pass));
                pass.offer(both.as_ptr(), (size_of::<[V; 2]>(), 1), || {
                    let moved = both.clone();
                    *both = moved;
                    both.as_ptr()
                });
            }
        }
    }
}

/// Reads what [`Writer::pair`] wrote.
impl<'a> Raw<'a, Spills<Bytes>> {
    #[inline(always)]
    pub(crate) fn name(self) -> Element<'a> {
        Element::read(take_cell(self.bytes).0, self.spill.map(Spills::name))
    }

    #[inline(always)]
    pub(crate) fn value(self) -> Element<'a> {
        Element::read(take_cell(self.bytes).1, self.spill.map(Spills::value))
    }

    /// The length of both.
    #[inline]
    pub(crate) fn length(self) -> usize {
        let (name, value) = take_cell(self.bytes);
        Element::length(name, self.spill.map(Spills::name))
            + Element::length(value, self.spill.map(Spills::value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_of_strings_in_every_form_are_read_as_they_were_written() {
        let powers = (0..66)
            .map(|bits| 1_i128 << bits)
            .chain((0..21).map(|zeros| 10_i128.pow(zeros)));
        let numbers = powers
            .flat_map(|power| [power - 1, power, -power])
            .chain(0..10_100);
        let numbers = numbers.flat_map(|number| {
            [
                format!("{number}"),
                format!("0{number}"),
                format!("{number}x"),
            ]
        });
        let firsts = [0, b'7', 0x7f, NUMBER, 0xbf, ESCAPED, SPILLED, 0xc2, 0xff];
        let lengths = [0, 1, 2, IN_ROW - 1, IN_ROW, IN_ROW + 1];
        let texts = lengths
            .map(|length| firsts.map(|first| vec![first; length]))
            .concat();
        let check = |name: &[u8], value: &[u8]| {
            let mut out = Writer::new(IN_ROW);
            let spill = out.pair(Element::compact(name), Element::compact(value));
            let raw = Raw::new(&out, spill.as_ref());
            assert_eq!(
                (&*raw.name(), &*raw.value(), raw.length()),
                (name, value, name.len() + value.len())
            );
        };
        numbers.for_each(|number| check(number.as_bytes(), number.as_bytes()));
        texts
            .iter()
            .for_each(|name| texts.iter().for_each(|value| check(name, value)));
    }
}
