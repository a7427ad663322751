//! The encodings that keep several elements in one string: listpack, intset, and the older ziplist
//! and zipmap.

use std::borrow::Cow;

use super::{Problem, Read};

/// The last byte of all but an intset.
const END: u8 = 0xff;

const DAMAGED: Problem = Problem::Damaged("invalid packed elements");

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Packing {
    Listpack,
    Ziplist,
    Zipmap,
    Intset,
}

#[derive(Clone, Copy)]
enum Element<'a> {
    Integer(i64),
    Bytes(&'a [u8]),
}

/// The elements that are left.
pub(super) struct Packed<'a> {
    packing: Packing,
    rest: &'a [u8],
    /// The bytes of an intset's numbers.
    width: usize,
    /// Whether a zipmap's next element is a value.
    at_value: bool,
}

fn unsigned(little_endian: &[u8]) -> u64 {
    let bytes = little_endian.iter().rev();
    bytes.fold(0, |number, byte| number << 8 | u64::from(*byte))
}

fn signed(number: u64, bits: usize) -> i64 {
    (number << (64 - bits)).cast_signed() >> (64 - bits)
}

/// The bytes of the length that follows an element of a listpack, seven bits in each.
fn back_bytes(length: usize) -> usize {
    length.ilog2() as usize / 7 + 1
}

impl<'a> Packed<'a> {
    pub(super) fn new(packing: Packing, bytes: &'a [u8]) -> Read<Packed<'a>> {
        let front = match packing {
            Packing::Listpack => 6,
            Packing::Ziplist => 10,
            Packing::Zipmap => 1,
            Packing::Intset => 8,
        };
        let (front, mut rest) = bytes.split_at_checked(front).ok_or(DAMAGED)?;
        let first = front.get(..4).map_or(0, unsigned);
        let is_whole = match packing {
            Packing::Intset => {
                matches!(first, 2 | 4 | 8) && rest.len() as u64 == first * unsigned(&front[4..])
            }
            Packing::Zipmap => rest.split_off_last() == Some(&END),
            _ => first == bytes.len() as u64 && rest.split_off_last() == Some(&END),
        };
        let packed = Packed {
            packing,
            rest,
            width: first as usize,
            at_value: false,
        };
        is_whole.then_some(packed).ok_or(DAMAGED)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(super) fn string(&mut self) -> Read<Cow<'a, [u8]>> {
        Ok(match self.next().ok_or(DAMAGED)? {
            Element::Integer(number) => number.to_string().into_bytes().into(),
            Element::Bytes(bytes) => bytes.into(),
        })
    }

    pub(super) fn integer(&mut self) -> Read<i64> {
        match self.next() {
            Some(Element::Integer(number)) => Ok(number),
            _ => Err(DAMAGED),
        }
    }

    fn take(&mut self, count: u64) -> Option<&'a [u8]> {
        self.rest.split_off(..usize::try_from(count).ok()?)
    }

    fn unsigned(&mut self, bytes: u64) -> Option<u64> {
        self.take(bytes).map(unsigned)
    }

    fn signed(&mut self, bytes: usize) -> Option<Element<'a>> {
        Some(Element::Integer(signed(
            self.unsigned(bytes as u64)?,
            8 * bytes,
        )))
    }

    /// A length in one byte, or in four after 254.
    fn old_length(&mut self) -> Option<u64> {
        match self.unsigned(1)? {
            254 => self.unsigned(4),
            255 => None,
            length => Some(length),
        }
    }

    fn next(&mut self) -> Option<Element<'a>> {
        match self.packing {
            Packing::Listpack => self.next_of_listpack(),
            Packing::Ziplist => self.next_of_ziplist(),
            Packing::Intset => self.signed(self.width),
            Packing::Zipmap => {
                let length = self.old_length()?;
                let unused = if self.at_value { self.unsigned(1)? } else { 0 };
                self.at_value = !self.at_value;
                let bytes = self.take(length)?;
                self.take(unused).map(|_| Element::Bytes(bytes))
            }
        }
    }

    fn next_of_listpack(&mut self) -> Option<Element<'a>> {
        let before = self.rest.len();
        let element = match self.unsigned(1)? {
            first @ 0..0x80 => Element::Integer(first.cast_signed()),
            first @ 0x80..0xc0 => Element::Bytes(self.take(first & 63)?),
            first @ 0xc0..0xe0 => Element::Integer(signed(first << 8 | self.unsigned(1)?, 13)),
            first @ 0xe0..=0xf0 => {
                let length = match first {
                    0xf0 => self.unsigned(4)?,
                    _ => (first & 15) << 8 | self.unsigned(1)?,
                };
                Element::Bytes(self.take(length)?)
            }
            first @ 0xf1..=0xf4 => self.signed([2, 3, 4, 8][first as usize - 0xf1])?,
            _ => return None,
        };
        let length = before - self.rest.len();
        // Redis puts a zero in front of a length whose bits are all set.
        let bytes = back_bytes(length) + usize::from(*self.rest.first()? == 0);
        let back = self.take(bytes as u64)?.iter();
        let back = back.fold(0, |back, byte| back << 7 | u64::from(byte & 127));
        (back == length as u64).then_some(element)
    }

    fn next_of_ziplist(&mut self) -> Option<Element<'a>> {
        // That of the element before.
        self.old_length()?;
        let length = match self.unsigned(1)? {
            first @ 0..0x40 => first,
            first @ 0x40..0x80 => (first & 63) << 8 | self.unsigned(1)?,
            0x80..0xc0 => self.unsigned(4)?.swap_bytes() >> 32,
            0xc0 => return self.signed(2),
            0xd0 => return self.signed(4),
            0xe0 => return self.signed(8),
            0xf0 => return self.signed(3),
            0xfe => return self.signed(1),
            first @ 0xf1..=0xfd => return Some(Element::Integer(first.cast_signed() - 0xf1)),
            _ => return None,
        };
        self.take(length).map(Element::Bytes)
    }
}

/// A listpack that is being written.
#[derive(Default)]
pub(super) struct Listpack {
    elements: Vec<u8>,
    count: usize,
}

impl Listpack {
    fn push(&mut self, front: &[u8], rest: &[u8]) {
        self.elements.extend_from_slice(front);
        self.elements.extend_from_slice(rest);
        let length = front.len() + rest.len();
        // Redis computes this size from the length, and expects the zero in front.
        let bytes = back_bytes(length + usize::from(length > 127));
        for at in (0..bytes).rev() {
            let continues = if at + 1 < bytes { 128 } else { 0 };
            self.elements
                .push((length >> (7 * at)) as u8 & 127 | continues);
        }
        self.count += 1;
    }

    pub(super) fn integer(&mut self, number: i64) {
        let bytes = number.to_le_bytes();
        match number {
            0..128 => self.push(&bytes[..1], &[]),
            _ if i16::try_from(number).is_ok() => self.push(&[0xf1], &bytes[..2]),
            _ if i32::try_from(number).is_ok() => self.push(&[0xf3], &bytes[..4]),
            _ => self.push(&[0xf4], &bytes),
        }
    }

    pub(super) fn string(&mut self, bytes: &[u8]) {
        let [a, b, c, d] = (bytes.len() as u32).to_le_bytes();
        match bytes.len() {
            0..64 => self.push(&[0x80 | a], bytes),
            64..4096 => self.push(&[0xe0 | b, a], bytes),
            _ => self.push(&[0xf0, a, b, c, d], bytes),
        }
    }

    pub(super) fn finish(self) -> Vec<u8> {
        let length = (6 + self.elements.len() + 1) as u32;
        // The highest count means that it isn't known.
        let count = u16::try_from(self.count).unwrap_or(u16::MAX);
        [
            &length.to_le_bytes()[..],
            &count.to_le_bytes(),
            &self.elements,
            &[END],
        ]
        .concat()
    }
}
