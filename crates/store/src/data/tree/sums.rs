//! Digests of ranges of rows, for formats with a [`Row::BASE`].
//!
//! Each row has a *term*, which its owner computes. The *sum* of some rows is a polynomial modulo 2^64: the term at
//! position n among them is multiplied by the base n times. It doesn't depend on how the rows are divided into leaves.
//!
//! A leaf remembers its sum, so a long range takes one step for each leaf. An insertion with a term keeps that sum where
//! that is cheap. Any other change makes the leaf forget it, and the next reader computes it again.

use std::ops::Range;

use super::leaf::Leaf;
use super::{Raw, Row, Tree, TreePath};

/// Gives a row's term.
pub(crate) type Term<'a, T> = &'a dyn Fn(Raw<'_, <T as Row>::Spill>) -> u64;

/// A power modulo 2^64.
pub(crate) fn power(base: u64, mut exponent: usize) -> u64 {
    let (mut result, mut square) = (1_u64, base);
    while exponent > 0 {
        if exponent % 2 == 1 {
            result = result.wrapping_mul(square);
        }
        square = square.wrapping_mul(square);
        exponent /= 2;
    }
    result
}

/// The number that undoes a multiplication by an odd one. Each step doubles the number of correct bits, from 3 on.
pub(crate) const fn inverse(odd: u64) -> u64 {
    let mut inverse = odd;
    let mut step = 0;
    while step < 5 {
        inverse = inverse.wrapping_mul(2_u64.wrapping_sub(odd.wrapping_mul(inverse)));
        step += 1;
    }
    inverse
}

/// A sum of rows, when so many rows come before them.
#[inline]
fn shifted<T: Row>(sum: u64, before: usize) -> u64 {
    sum.wrapping_mul(power(T::BASE, before))
}

impl<T: Row> Leaf<T> {
    fn add_up(&self, rows: Range<usize>, term: Term<'_, T>) -> u64 {
        let run = self.run();
        rows.rev().fold(0, |sum: u64, at| {
            sum.wrapping_mul(T::BASE).wrapping_add(term(run.raw(at)))
        })
    }

    /// The sum of some of its rows. If it knows its own sum, it reads those rows or the others, whichever are fewer.
    pub(super) fn sum_of(&self, rows: Range<usize>, term: Term<'_, T>) -> u64 {
        let known = self.known_sum().filter(|_| 2 * rows.len() > self.len());
        let Some(all) = known else {
            let sum = self.add_up(rows.clone(), term);
            if rows.len() == self.len() {
                self.set_sum(Some(sum));
            }
            return sum;
        };
        let before = self.add_up(0..rows.start, term);
        let after = shifted::<T>(self.add_up(rows.end..self.len(), term), rows.end);
        let within = all.wrapping_sub(before).wrapping_sub(after);
        within.wrapping_mul(power(const { inverse(T::BASE) }, rows.start))
    }

    /// The sums of the rows before a position and of the others.
    pub(super) fn sums_around(&self, at: usize, term: Term<'_, T>) -> [u64; 2] {
        let all = self.sum_of(0..self.len(), term);
        let before = self.sum_of(0..at, term);
        let back = power(const { inverse(T::BASE) }, at);
        [before, all.wrapping_sub(before).wrapping_mul(back)]
    }

    /// Its sum once it has a row with this term at a position, if no other row has to be read for that.
    #[inline]
    fn sum_with(&self, at: usize, own: u64) -> Option<u64> {
        let sum = self.known_sum()?;
        match at {
            0 => Some(sum.wrapping_mul(T::BASE).wrapping_add(own)),
            _ if at == self.len() || T::BASE == 1 => Some(sum.wrapping_add(shifted::<T>(own, at))),
            _ => None,
        }
    }
}

impl<T: Row> Tree<T> {
    /// As [`Tree::insert`], for a row whose term is `own`. A leaf that this splits leaves two that know their sums.
    pub(crate) fn insert_with_term(
        &mut self,
        place: &TreePath,
        view: T::View<'_>,
        own: u64,
        term: Term<'_, T>,
    ) {
        Tree::<T>::write_row(view, |row, spill| {
            self.change_with(place, (Some(term), None), |leaf, at| {
                let sum = leaf.sum_with(at, own);
                let growth = leaf.insert(at, place.tag, row, spill);
                leaf.set_sum(sum);
                growth
            })
        });
    }

    /// The sum of the rows at these positions.
    pub(crate) fn sum(&self, positions: Range<usize>, term: Term<'_, T>) -> u64 {
        let (mut sum, mut factor, mut position) = (0_u64, 1_u64, positions.start);
        while position < positions.end {
            let place = self.place(position);
            let leaf = self.follow_to_leaf(&place, |_, _| {});
            let count = (leaf.len() - place.row()).min(positions.end - position);
            assert!(count > 0, "there are no such rows");
            let within = leaf.sum_of(place.row()..place.row() + count, term);
            sum = sum.wrapping_add(within.wrapping_mul(factor));
            (factor, position) = (shifted::<T>(factor, count), position + count);
        }
        sum
    }
}
