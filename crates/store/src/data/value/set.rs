//! A set of byte strings.

use super::form::{Flags, Form, FormRef, Rows, Source, is_tiny};
use super::{Bytes, LENGTH, by_name};
use crate::data::element::{Element, Writer};
use crate::data::tree::{Raw, Row, SortKey, Tags};

/// A set, sorted by its members' hashes. Its digest is the sum of those.
#[derive(Clone, Debug, Default)]
pub(crate) struct Set(pub(super) Form<Member>);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct SetRef<'a>(pub(super) FormRef<'a, Member>);

#[derive(Clone, Debug)]
pub(crate) struct Member;

impl Row for Member {
    type View<'a> = Element<'a>;
    type Spill = Bytes;
    const TAGS: Tags = Tags::Ordered;

    #[inline]
    fn read(raw: Raw<'_, Bytes>) -> Element<'_> {
        Element::read(raw.bytes, raw.spill)
    }

    fn write(member: Element<'_>, out: &mut Writer) -> Option<Bytes> {
        out.cell(member)
    }

    fn bytes(raw: Raw<'_, Bytes>) -> u64 {
        (LENGTH + Element::length(raw.bytes, raw.spill)) as u64
    }

    fn last_string(raw: Raw<'_, Bytes>) -> Option<&[u8]> {
        raw.spill.map(|string| &**string)
    }

    fn number(raw: Raw<'_, Bytes>) -> u64 {
        Member::read(raw).order_hash()
    }

    #[inline]
    fn name(raw: Raw<'_, Bytes>) -> Element<'_> {
        Member::read(raw)
    }
}

impl<'a> SetRef<'a> {
    pub(crate) fn members(self) -> Rows<'a, Member> {
        self.0.rows()
    }

    pub(crate) fn contains(self, member: &[u8]) -> bool {
        self.has(by_name(member))
    }

    /// The same for a member that is hashed [`by_name`] already.
    pub(crate) fn has(self, member: SortKey<'_>) -> bool {
        self.0.has_sorted(member)
    }
}

impl Set {
    /// What a member adds to the digest.
    pub(crate) fn term(member: &[u8]) -> u64 {
        by_name(member).number
    }

    /// Adds a member; false if it is there already.
    pub(crate) fn add(&mut self, member: &[u8]) -> bool {
        self.add_from(Source::Command, member)
    }

    pub(crate) fn add_from(&mut self, source: Source, member: &[u8]) -> bool {
        self.0.make_room(member.len(), source);
        let key = by_name(member);
        let Err(place) = self.0.view().find(key) else {
            return false;
        };
        self.0.insert(&place, Element::compact(member));
        self.0.replace_term(0, key.number);
        let (count, bytes) = (self.len(), self.view().members().bytes() as usize);
        if !is_tiny(count, bytes - count * LENGTH, member.len()) {
            self.0.set_flags(Flags::OUTGROWN, true);
        }
        true
    }

    /// Removes a member; false if it isn't there.
    pub(crate) fn remove(&mut self, member: &[u8]) -> bool {
        let key = by_name(member);
        let Some(place) = self.0.view().locate(key) else {
            return false;
        };
        self.0.remove(&place);
        self.0.replace_term(key.number, 0);
        self.0.shrink();
        true
    }
}
