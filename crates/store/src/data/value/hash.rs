//! A map from fields to values, both byte strings.

use super::deadlines::{Deadlines, DeadlinesRef, replace_in_page};
use super::form::{Flags, Form, FormRef, PAGE, Rows, Source, is_tiny};
use super::{Bytes, LENGTH, by_name, hash_pair};
use crate::data::clocks::Clocks;
use crate::data::element::{Element, IN_ROW, Spills, Writer};
use crate::data::tree::{Raw, Row, SortKey, Tags, TreePath, prefetch_bytes};
use crate::level;

/// A hash. Its digest is a sum with a term for each field, and one for each deadline.
///
/// A [tiny](is_tiny) hash keeps its fields in the order of their insertion, as a small one does in Redis. Any
/// other sorts them by their hashes. So that a replica that was restored from a snapshot has the same
/// order as the others, a hash is tiny whenever it fits. Below [`level::BATCHES`] a tiny hash is
/// sorted too, which is all that release 706c809 has.
///
/// A hash with deadlines is never tiny. It keeps fields that have expired until they are removed;
/// only methods that take a time leave them out.
#[derive(Clone, Debug, Default)]
pub(crate) struct Hash(pub(super) Form<Field, Option<Box<Deadlines>>>);

#[derive(Clone, Copy, Debug)]
pub(crate) struct HashRef<'a>(pub(super) FormRef<'a, Field, Option<Box<Deadlines>>>);

impl PartialEq for HashRef<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.0.digest() == other.0.digest()
            && self.fields().iter().eq(other.fields().iter())
            && self.deadlines() == other.deadlines()
    }
}

/// The value that a field had before it was set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Earlier {
    Missing,
    Same,
    Other,
}

#[derive(Clone, Debug)]
pub(crate) struct Field;

impl Row for Field {
    /// The field and its value.
    type View<'a> = (Element<'a>, Element<'a>);
    type Spill = Spills<Bytes>;
    const TAGS: Tags = Tags::Ordered;

    #[inline]
    fn read(raw: Raw<'_, Self::Spill>) -> Self::View<'_> {
        (raw.name(), raw.value())
    }

    fn write((name, value): Self::View<'_>, out: &mut Writer) -> Option<Self::Spill> {
        out.pair(name, value)
    }

    fn bytes(raw: Raw<'_, Self::Spill>) -> u64 {
        (2 * LENGTH + raw.length()) as u64
    }

    fn last_string(raw: Raw<'_, Self::Spill>) -> Option<&[u8]> {
        (raw.name().len() <= IN_ROW).then(|| raw.value().text())
    }

    fn number(raw: Raw<'_, Self::Spill>) -> u64 {
        raw.name().order_hash()
    }

    #[inline]
    fn name(raw: Raw<'_, Self::Spill>) -> Element<'_> {
        raw.name()
    }

    #[inline]
    fn prefetch(spill: &Self::Spill) {
        prefetch_bytes(spill.value());
    }
}

impl<'a> HashRef<'a> {
    #[inline]
    pub(crate) fn fields(self) -> Rows<'a, Field> {
        self.0.rows()
    }

    /// The bytes of its fields and their deadlines in a snapshot.
    #[inline]
    pub(crate) fn bytes(self) -> u64 {
        self.fields().bytes() + self.deadlines().map_or(0, |it| it.by_field().bytes())
    }

    /// The length of all its fields and values.
    fn length(self) -> usize {
        self.fields().bytes() as usize - 2 * LENGTH * self.len()
    }

    pub(crate) fn value(self, field: &[u8]) -> Option<Element<'a>> {
        self.0.lookup(by_name(field)).map(|(_, value)| value)
    }

    /// They are never empty.
    #[inline]
    pub(crate) fn deadlines(self) -> Option<DeadlinesRef<'a>> {
        match self.0 {
            FormRef::Small(_) => self.0.annex().map(DeadlinesRef::Page),
            FormRef::Large(large) => large.extra.as_deref().map(DeadlinesRef::Trees),
        }
    }

    /// A field's deadline; 0 if it has none.
    #[inline]
    pub(crate) fn deadline(self, field: &[u8]) -> u64 {
        self.deadlines().map_or(0, |deadlines| deadlines.of(field))
    }

    /// The value of a field that hasn't expired by this time.
    #[inline]
    pub(crate) fn value_at(self, field: &[u8], time: Clocks) -> Option<Element<'a>> {
        let value = self.value(field)?;
        let due = (self.deadlines()).filter(|it| it.first_passed(time).is_some());
        (!due.is_some_and(|it| time.has_passed(it.of(field)))).then_some(value)
    }

    /// How many of its fields have expired by this time.
    #[inline]
    pub(crate) fn count_expired(self, time: Clocks) -> usize {
        (self.deadlines()).map_or(0, |deadlines| deadlines.count_passed(time))
    }

    /// An equal hash whose fields and values have [`Element::text`], also after changes.
    pub(crate) fn with_text(self) -> Hash {
        let mut hash = Hash::default();
        hash.0.set_flags(Flags::TEXT, true);
        for (field, value) in self.fields().iter() {
            hash.set(&field, &value);
            hash.set_deadline(&field, self.deadline(&field));
        }
        hash
    }
}

impl Hash {
    /// What a field adds to the digest.
    pub(crate) fn term(field: &[u8], value: &[u8]) -> u64 {
        hash_pair(by_name(field).number, value)
    }

    /// The same for its deadline. The term is rotated, so that no field's can cancel it.
    pub(crate) fn deadline_term(field: &[u8], expires: u64) -> u64 {
        match expires {
            0 => 0,
            _ => hash_pair(expires, field).rotate_left(32),
        }
    }

    /// Sets a field, which keeps its deadline; whether it is new.
    pub(crate) fn set(&mut self, field: &[u8], value: &[u8]) -> bool {
        self.set_at_level(level::BATCHES, field, value) == Earlier::Missing
    }

    /// The same for a command of a group at this level.
    pub(crate) fn set_at_level(&mut self, level: u32, field: &[u8], value: &[u8]) -> Earlier {
        self.set_from(Source::Command, level, field, value)
    }

    pub(crate) fn set_from(
        &mut self,
        source: Source,
        level: u32,
        field: &[u8],
        value: &[u8],
    ) -> Earlier {
        let key = by_name(field);
        let place = self.find_in_tiny(level, key, value).unwrap_or_else(|| {
            self.outgrow();
            if self.0.is_full(PAGE, value.len(), source) || field.len() > IN_ROW {
                self.leave_page();
            }
            self.0.view().find(key)
        });
        let row = match self.0.view().flags().contains(Flags::TEXT) {
            true => (Element::Text(field), Element::Text(value)),
            false => (Element::compact(field), Element::compact(value)),
        };
        let (old, earlier) = place.map_or((0, Earlier::Missing), |place| {
            let (_, known) = self.0.view().item(&place);
            let earlier = if *known == *value {
                Earlier::Same
            } else {
                Earlier::Other
            };
            (hash_pair(key.number, &known), earlier)
        });
        match &place {
            Ok(place) => self.0.replace(place, row),
            Err(place) => self.0.insert(place, row),
        }
        self.0.replace_term(old, hash_pair(key.number, value));
        if place.is_ok() {
            self.settle();
        }
        earlier
    }

    /// The place of a field, or where it will be. `None`: with this value the hash isn't tiny.
    fn find_in_tiny(
        &self,
        level: u32,
        key: SortKey<'_>,
        value: &[u8],
    ) -> Option<Result<TreePath, TreePath>> {
        let hash = Some(self.view()).filter(|hash| hash.fields().is_tiny())?;
        let place = hash.0.locate(key);
        let (count, others) = match &place {
            Some(place) => (hash.len(), hash.length() - hash.0.item(place).1.len()),
            None => (hash.len() + 1, hash.length() + key.bytes.len()),
        };
        let position = || match level {
            level::BATCHES.. => hash.len(),
            _ => hash
                .fields()
                .partition_point(|(name, _)| by_name(&name) < key),
        };
        is_tiny(
            2 * count,
            others + value.len(),
            key.bytes.len().max(value.len()),
        )
        .then(|| place.ok_or_else(|| hash.0.place(position(), key.number)))
    }

    fn outgrow(&mut self) {
        if self.view().fields().is_tiny() {
            self.0.sort();
            self.0.set_flags(Flags::OUTGROWN, true);
        }
    }

    /// Turns a page that isn't tiny into trees.
    fn leave_page(&mut self) {
        if let Some(page @ DeadlinesRef::Page(_)) = self.view().deadlines() {
            let deadlines = Box::new(Deadlines::of(page));
            self.0.set_annex(None);
            self.0.large().extra = Some(deadlines);
        } else {
            self.0.large();
        }
    }

    /// Makes it tiny if it fits again.
    fn settle(&mut self) {
        let hash = self.view();
        let fits = |longest: usize| is_tiny(2 * self.len(), hash.length(), longest);
        let row_fits =
            |(field, value): (Element<'_>, Element<'_>)| fits(field.len().max(value.len()));
        if !hash.fields().is_tiny()
            && hash.deadlines().is_none()
            && fits(0)
            && hash.fields().iter().all(row_fits)
        {
            if let Form::Large(_) = self.0 {
                self.0 = self.0.as_page(hash.fields().iter());
            }
            self.0.set_flags(Flags::OUTGROWN, false);
        }
    }

    /// Removes a field; false if it isn't there.
    pub(crate) fn remove(&mut self, field: &[u8]) -> bool {
        let key = by_name(field);
        let Some(place) = self.0.view().locate(key) else {
            return false;
        };
        let old = hash_pair(key.number, &self.0.view().item(&place).1);
        self.0.remove(&place);
        self.0.replace_term(old, 0);
        self.set_deadline(field, 0);
        self.settle();
        true
    }

    /// Sets the deadline of a field that exists, or removes it (0).
    #[inline]
    pub(crate) fn set_deadline(&mut self, field: &[u8], expires: u64) {
        if expires != 0 || self.view().deadlines().is_some() {
            self.set_deadlines([field].into_iter(), expires);
        }
    }

    /// The same for several fields, one at least.
    pub(crate) fn set_deadlines<'a>(
        &mut self,
        fields: impl ExactSizeIterator<Item = &'a [u8]>,
        expires: u64,
    ) {
        self.set_deadlines_from(Source::Command, fields, expires);
    }

    pub(crate) fn set_deadlines_from<'a>(
        &mut self,
        source: Source,
        mut fields: impl ExactSizeIterator<Item = &'a [u8]>,
        expires: u64,
    ) {
        if expires == 0 && self.view().deadlines().is_none() {
            return;
        }
        self.outgrow();
        let mut terms = 0_u64;
        let mut changed = |field: &[u8], old| {
            let term = |expires| Hash::deadline_term(field, expires);
            terms = terms.wrapping_add(term(expires)).wrapping_sub(term(old));
        };
        let mut left_over = None;
        if let Form::Small(_) = self.0 {
            let annex = self.0.view().annex().map(FormRef::Small);
            let mut page = annex.map_or_else(Form::default, FormRef::owned);
            left_over = replace_in_page(&mut page, source, &mut fields, expires, &mut changed);
            let has_rows = page.view().rows().len() > 0;
            self.0.set_annex(page.view().small().filter(|_| has_rows));
            if left_over.is_some() {
                self.leave_page();
            }
        }
        if let Form::Large(_) = self.0 {
            let (deadlines, fields) = (
                &mut self.0.large().extra,
                left_over.into_iter().chain(fields),
            );
            (deadlines.get_or_insert_default()).replace(fields, expires, changed);
            deadlines.take_if(|deadlines| deadlines.is_empty());
        }
        self.0.replace_term(0, terms);
        self.settle();
    }

    /// Removes at most so many fields that have expired by this time, and returns their number.
    pub(crate) fn remove_expired(&mut self, time: Clocks, most: usize) -> usize {
        let remove_next = |_: &usize| {
            let next = (self.view().deadlines()).and_then(|it| it.first_passed(time));
            next.map(Bytes::from)
                .is_some_and(|field| self.remove(&field))
        };
        (0..most).take_while(remove_next).count()
    }
}
