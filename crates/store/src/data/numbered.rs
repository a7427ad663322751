//! Rows of a number and a name, in the order of either.

use super::element::{Element, Writer, take_number};
use super::tree::{Raw, Row, Tags, Tree, TreePath};
use super::value::{Bytes, LENGTH};

/// By the number, and then by the name.
#[derive(Clone, Debug)]
pub(crate) struct ByNumber;

/// By the name.
#[derive(Clone, Debug)]
pub(crate) struct ByName;

/// A deadline's highest bit is its clock. It is stored as the lowest, so the number stays short.
const ROTATED: u32 = 1;

impl Row for ByNumber {
    type View<'a> = (u64, Element<'a>);
    type Spill = Bytes;
    const OWNS_SPILLS: bool = false;

    #[inline]
    fn read(raw: Raw<'_, Bytes>) -> Self::View<'_> {
        (Self::number(raw), Self::name(raw))
    }

    fn write((number, name): Self::View<'_>, out: &mut Writer) -> Option<Bytes> {
        out.number(number.rotate_left(ROTATED));
        out.cell(name)
    }

    /// No snapshot has these.
    fn bytes(_: Raw<'_, Bytes>) -> u64 {
        0
    }

    #[inline(always)]
    fn number(raw: Raw<'_, Bytes>) -> u64 {
        take_number(raw.bytes).0.rotate_right(ROTATED)
    }

    #[inline(always)]
    fn name(raw: Raw<'_, Bytes>) -> Element<'_> {
        Element::read(take_number(raw.bytes).1, raw.spill)
    }
}

impl Row for ByName {
    type View<'a> = (u64, Element<'a>);
    type Spill = Bytes;
    const TAGS: Tags = Tags::Hashed;
    const MOST_ROWS: usize = 32;

    #[inline]
    fn read(raw: Raw<'_, Bytes>) -> Self::View<'_> {
        ByNumber::read(raw)
    }

    fn write(view: Self::View<'_>, out: &mut Writer) -> Option<Bytes> {
        ByNumber::write(view, out)
    }

    /// As the deadline of a field.
    #[inline]
    fn bytes(raw: Raw<'_, Bytes>) -> u64 {
        (2 * LENGTH + size_of::<u64>() + Self::name(raw).len()) as u64
    }

    #[inline(always)]
    fn name(raw: Raw<'_, Bytes>) -> Element<'_> {
        ByNumber::name(raw)
    }
}

impl Tree<ByName> {
    pub(crate) fn set_number(&mut self, place: &TreePath, number: u64) {
        self.update(place, |row, _, out| {
            out.number(number.rotate_left(ROTATED));
            out.put(take_number(row.bytes).1);
            // Only their difference counts.
            [0; 2]
        });
    }
}
