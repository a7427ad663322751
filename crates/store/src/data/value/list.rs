//! A list of byte strings.

use std::ops::{ControlFlow, Range};

use super::form::{Form, FormRef, Rows, Source};
use super::{Bytes, LENGTH, hash_of};
use crate::data::element::{Element, IN_ROW, Sought, Writer, long_cell};
use crate::data::tree::{Raw, Row, inverse, power};

/// A list.
///
/// Its digest is a polynomial of its elements' hashes, modulo 2^64: the hash at position n is
/// multiplied by [`BASE`] n times. So it depends on the order, and can follow a change at either end
/// without reading the rest.
#[derive(Clone, Debug, Default)]
pub(crate) struct List(pub(super) Form<Item>);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct ListRef<'a>(pub(super) FormRef<'a, Item>);

#[derive(Clone, Debug)]
pub(crate) struct Item;

/// A job of a queue up to this length is in its leaf. Alone it would take a quarter more, with its size class and its headers.
const LONGEST_IN_LEAF: usize = 2000;

impl Row for Item {
    type View<'a> = Element<'a>;
    type Spill = Bytes;
    const MOST_ROWS: usize = 127;
    /// Most writes are at the ends, so a snapshot causes few copies of leaves.
    const LONGEST: usize = IN_ROW;
    /// For the same reason leaves are large, and hold [long elements](LONGEST_IN_LEAF).
    const MOST_BYTES: usize = 8192;
    const BASE: u64 = BASE;

    #[inline(always)]
    fn read(raw: Raw<'_, Bytes>) -> Element<'_> {
        Element::read(raw.bytes, raw.spill)
    }

    fn write(element: Element<'_>, out: &mut Writer) -> Option<Bytes> {
        out.cell(element)
    }

    #[inline]
    fn long_row(element: Element<'_>) -> Option<Vec<u8>> {
        let fits = (IN_ROW + 1..=LONGEST_IN_LEAF).contains(&element.len());
        fits.then(|| long_cell(&element))
    }

    fn last_string(raw: Raw<'_, Bytes>) -> Option<&[u8]> {
        raw.spill.map(|string| &**string)
    }

    #[inline]
    fn bytes(raw: Raw<'_, Bytes>) -> u64 {
        (LENGTH + Element::length(raw.bytes, raw.spill)) as u64
    }
}

/// An odd number, so that multiplying by it can be undone.
const BASE: u64 = electrode_vr::random::GAMMA;
const INVERSE: u64 = inverse(BASE);

fn term(raw: Raw<'_, Bytes>) -> u64 {
    hash_of(&Item::read(raw))
}

/// An end of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Left,
    Right,
}

impl<'a> ListRef<'a> {
    pub(crate) fn elements(self) -> Rows<'a, Item> {
        self.0.rows()
    }

    /// Compares up to `most` elements from an end with one. `visit` gets the position and the length of each, and whether it is equal.
    #[inline]
    pub(crate) fn search<B>(
        self,
        wanted: &[u8],
        (from, most): (End, usize),
        mut visit: impl FnMut(usize, usize, bool) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        let (wanted, len, mut done) = (Sought::new(wanted), self.len(), 0);
        while let left @ 1.. = most.min(len) - done {
            let position = if from == End::Left {
                done
            } else {
                len - 1 - done
            };
            let (run, at) = self.elements().run_at(position);
            let (count, step) = match from {
                End::Left => (run.len() - at, 1),
                End::Right => (at + 1, -1),
            };
            for nth in 0..count.min(left).cast_signed() {
                let raw = run.raw(at.wrapping_add_signed(nth * step));
                let (length, is_equal) = wanted.compare(raw.bytes, raw.spill);
                visit(position.wrapping_add_signed(nth * step), length, is_equal)?;
            }
            done += count.min(left);
        }
        ControlFlow::Continue(())
    }

    /// A list of the elements at these positions.
    pub(crate) fn part(self, positions: Range<usize>) -> List {
        /// Removing so many elements from a clone takes about as long as copying one.
        const REMOVED_PER_COPY: usize = 16;
        if self.len() <= REMOVED_PER_COPY * positions.len() {
            let mut part = self.owned();
            part.keep(positions);
            return part;
        }
        let mut part = List::default();
        let elements = self.elements().iter_from(positions.start);
        for element in elements.take(positions.len()) {
            part.push(End::Right, &element);
        }
        part
    }
}

impl List {
    /// What the element at a position adds to the digest.
    pub(crate) fn term(position: usize, element: &[u8]) -> u64 {
        hash_of(element).wrapping_mul(power(BASE, position))
    }

    fn digest(&self) -> u64 {
        self.0.view().digest()
    }

    pub(crate) fn push(&mut self, end: End, element: &[u8]) {
        self.push_from(Source::Command, end, element);
    }

    pub(crate) fn push_from(&mut self, source: Source, end: End, element: &[u8]) {
        let (hash, len) = (hash_of(element), self.len());
        let (at, digest) = match end {
            End::Left => (0, self.digest().wrapping_mul(BASE).wrapping_add(hash)),
            End::Right => {
                let term = hash.wrapping_mul(power(BASE, len));
                (len, self.digest().wrapping_add(term))
            }
        };
        self.put_in(source, at, element, hash);
        self.0.set_digest(digest);
    }

    /// Removes the element at an end, if there is one.
    pub(crate) fn pop(&mut self, end: End) {
        let Some(last) = self.len().checked_sub(1) else {
            return;
        };
        let (digest, hash) = (
            self.digest(),
            self.take_out(if end == End::Left { 0 } else { last }),
        );
        self.0.set_digest(match end {
            End::Left => digest.wrapping_sub(hash).wrapping_mul(INVERSE),
            End::Right => digest.wrapping_sub(hash.wrapping_mul(power(BASE, last))),
        });
    }

    /// Removes all elements but those at these positions. This adds up the kept or the removed ones, whichever are fewer.
    pub(crate) fn keep(&mut self, positions: Range<usize>) {
        let (before, after) = (0..positions.start, positions.end..self.len());
        let kept = match 2 * positions.len() < self.len() {
            true => self.terms(positions.clone()),
            false => (self.digest().wrapping_sub(self.terms(before.clone())))
                .wrapping_sub(self.terms(after.clone())),
        };
        let digest = kept.wrapping_mul(power(INVERSE, positions.start));
        for positions in [after, before]
            .into_iter()
            .filter(|positions| !positions.is_empty())
        {
            self.0.drain(positions);
        }
        self.0.shrink();
        self.0.set_digest(digest);
    }

    /// Replaces the element at a position that there is.
    pub(crate) fn set(&mut self, at: usize, element: &[u8]) {
        let (old, new) = (self.take_out(at), hash_of(element));
        self.put_in(Source::Command, at, element, new);
        let term = |hash: u64| hash.wrapping_mul(power(BASE, at));
        self.0.replace_term(term(old), term(new));
    }

    /// Inserts an element at a position. This adds up the list from there to its nearer end.
    pub(crate) fn insert(&mut self, at: usize, element: &[u8]) {
        self.rework(at..at, |list| {
            list.put_in(Source::Command, at, element, hash_of(element))
        });
    }

    /// Removes the elements at these positions, which ascend. This adds up the list from the nearer
    /// end to the farthest of them.
    pub(crate) fn remove(&mut self, positions: &[usize]) {
        if let (Some(first), Some(last)) = (positions.first(), positions.last()) {
            self.rework(*first..last + 1, |list| {
                (positions.iter().rev()).for_each(|at| _ = list.take_out(*at));
            });
        }
    }

    /// Inserts an element with this hash, and leaves the digest to the caller.
    fn put_in(&mut self, source: Source, at: usize, element: &[u8], hash: u64) {
        self.0.make_room(element.len(), source);
        let (place, element) = (self.0.view().place(at, 0), Element::compact(element));
        match self.0 {
            Form::Small(_) => self.0.insert(&place, element),
            Form::Large(_) => (self.0.large().rows).insert_with_term(&place, element, hash, &term),
        }
    }

    /// Removes an element and returns its hash. It leaves the digest to the caller.
    fn take_out(&mut self, at: usize) -> u64 {
        let place = self.0.view().place(at, 0);
        let hash = hash_of(&self.0.view().item(&place));
        self.0.remove(&place);
        self.0.shrink();
        hash
    }

    /// Inserts or removes elements within a span, and adds up the shorter side of the list again.
    fn rework(&mut self, span: Range<usize>, change: impl FnOnce(&mut List)) {
        let len = self.len();
        let outside = self.digest().wrapping_sub(self.terms(span.clone()));
        let front = match span.start <= len - span.end {
            true => self.terms(0..span.start),
            false => outside.wrapping_sub(self.terms(span.end..len)),
        };
        change(self);
        let new = self.len();
        let shift = power(if new > len { BASE } else { INVERSE }, new.abs_diff(len));
        let back = outside.wrapping_sub(front).wrapping_mul(shift);
        let within = self.terms(span.start..span.end + new - len);
        self.0
            .set_digest(front.wrapping_add(within).wrapping_add(back));
    }

    /// What the elements at these positions add to the digest.
    fn terms(&self, positions: Range<usize>) -> u64 {
        let (mut sum, mut factor) = (0_u64, power(BASE, positions.start));
        if let Rows::Tree(tree) = self.view().elements() {
            return tree.sum(positions, &term).wrapping_mul(factor);
        }
        for element in self
            .view()
            .elements()
            .iter_from(positions.start)
            .take(positions.len())
        {
            sum = sum.wrapping_add(hash_of(&element).wrapping_mul(factor));
            factor = factor.wrapping_mul(BASE);
        }
        sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::value::form::PAGE;

    fn digest_of(elements: &[Vec<u8>]) -> u64 {
        let next = |sum: u64, it: &Vec<u8>| sum.wrapping_mul(BASE).wrapping_add(hash_of(it));
        elements.iter().rev().fold(0, next)
    }

    #[test]
    fn the_sums_of_leaves_give_the_digest_of_the_elements_in_every_clone() {
        for seed in 0..12 {
            let mut random = electrode_vr::SplitMix64(seed);
            let mut below = |end: usize| (random.next() % end as u64) as usize;
            let (mut list, mut model, mut clones) = (List::default(), Vec::new(), Vec::new());
            let lengths = [0, 0, 0, 60, IN_ROW + 1, LONGEST_IN_LEAF + 1];
            let lengths = &lengths[..1 + seed as usize % 6];
            for _ in 0..150 {
                let (len, kind) = (model.len(), below(9));
                let element = format!(
                    "{}{}",
                    below(300),
                    "x".repeat(lengths[below(lengths.len())])
                );
                let element = element.into_bytes();
                for _ in 0..if kind < 4 { [1, 5, 300][below(3)] } else { 1 } {
                    match kind {
                        0 => (
                            list.push(End::Left, &element),
                            model.insert(0, element.clone()),
                        ),
                        1 | 2 => (list.push(End::Right, &element), model.push(element.clone())),
                        3 => (list.pop(End::Right), drop(model.pop())),
                        _ if len == 0 => ((), ()),
                        4 => {
                            let at = below(len + 1);
                            (list.insert(at, &element), model.insert(at, element.clone()))
                        }
                        5 => {
                            let at = below(len);
                            (list.set(at, &element), model[at].clone_from(&element))
                        }
                        6 => {
                            let (wanted, mut found) = (model[below(len)].clone(), Vec::new());
                            let from = [End::Left, End::Right][below(2)];
                            _ = list.view().search::<()>(
                                &wanted,
                                (from, len),
                                |at, length, is_equal| {
                                    assert_eq!(
                                        (length, is_equal),
                                        (model[at].len(), model[at] == wanted)
                                    );
                                    found.extend(is_equal.then_some(at));
                                    ControlFlow::Continue(())
                                },
                            );
                            found.sort_unstable();
                            (list.remove(&found), model.retain(|it| *it != wanted))
                        }
                        7 => {
                            let kept = below(len / 3 + 1)..len - below(len / 3 + 1);
                            (list.keep(kept.clone()), model = model[kept].to_vec())
                        }
                        _ => (clones.push((list.clone(), model.clone())), ()),
                    };
                }
                assert_eq!(list.digest(), digest_of(&model), "{seed}");
            }
            for (list, model) in clones.into_iter().chain([(list, model)]) {
                assert!(
                    list.view()
                        .elements()
                        .iter()
                        .map(|it| it.to_vec())
                        .eq(model.clone())
                );
                assert_eq!(list.terms(0..model.len()), digest_of(&model), "{seed}");
            }
        }
    }

    #[test]
    fn a_list_that_grew_at_its_ends_is_added_up_without_its_elements() {
        let mut list = List::default();
        for number in 0..20_000_u32 {
            let end = if number % 3 == 0 {
                End::Left
            } else {
                End::Right
            };
            list.push(end, &number.to_be_bytes());
        }
        let (Rows::Tree(tree), read) = (list.view().elements(), std::cell::Cell::new(0)) else {
            panic!("it is large");
        };
        let counting = |raw: Raw<'_, Bytes>| (term(raw), read.set(read.get() + 1)).0;
        assert_eq!(tree.sum(0..20_000, &counting), list.digest());
        assert!(read.get() <= PAGE.0, "{} were read", read.get());
    }

    /// A client can choose elements whose terms add up to 0. `tests/store/collisions.rs` does that.
    #[test]
    fn a_trim_of_most_elements_raises_the_version_although_the_digest_stays() {
        use crate::commands::call::Call;
        use crate::commands::{Access, run};
        use crate::data::keyspace::Keyspace;
        use crate::data::value::Value;

        for len in [30, 160, 161, 5000] {
            let (mut space, mut list) = (Keyspace::default(), List::default());
            (0..len).for_each(|_| list.push(End::Right, b"x"));
            list.0.set_digest(list.terms(0..10));
            space.put(b"l", Value::List(list), 0);
            let (before, mut call) = (space.version(b"l"), Call::new(0, false, 5));
            let words: [&[u8]; 4] = [b"ltrim", b"l", b"0", b"9"];
            call.begin(&words).unwrap();
            run(&mut Access::Write(&mut space), &mut call, None).unwrap();
            assert!(space.version(b"l") > before, "{len}");
        }
    }

    #[test]
    fn the_digest_follows_every_change() {
        let mut list = List::default();
        let mut check = |change: &dyn Fn(&mut List)| {
            change(&mut list);
            assert_eq!(list.digest(), list.terms(0..list.len()));
            list.digest()
        };
        for number in 0..100_u8 {
            let end = if number % 3 == 0 {
                End::Left
            } else {
                End::Right
            };
            check(&|list| list.push(end, &[number % 7]));
        }
        let before = check(&|list| list.set(40, b"new"));
        let swapped = check(&|list| {
            let last = list.view().elements().get(99).unwrap().to_vec();
            list.pop(End::Right);
            list.push(End::Left, &last);
        });
        assert_ne!(before, swapped, "the order counts");
        check(&|list| list.insert(3, b"x"));
        check(&|list| list.remove(&[0, 3, 99]));
        for (one, other) in [(2, 5), (90, 95)] {
            check(&|list| list.insert(one, b"y"));
            check(&|list| list.insert(other, b"z"));
            check(&|list| list.remove(&[one + 1, other + 1]));
        }
        check(&|list| (0..300).for_each(|_| list.push(End::Right, b"more")));
        check(&|list| list.keep(3..300));
        check(&|list| list.keep(7..105));
        for number in 0..98 {
            let end = if number % 5 == 0 {
                End::Right
            } else {
                End::Left
            };
            check(&|list| list.pop(end));
        }
        assert_eq!(check(&|list| list.pop(End::Left)), 0);
    }
}
