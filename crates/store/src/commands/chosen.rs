//! Positions that were chosen at random. A count that allows repeats takes no memory, however large.

use std::collections::{BTreeSet, btree_set};

use electrode_vr::SplitMix64;

/// An iterator over the positions.
#[derive(Debug)]
pub(crate) enum Chosen {
    Different(btree_set::IntoIter<usize>),
    /// So many more, each below `len`.
    Any {
        random: SplitMix64,
        left: usize,
        len: usize,
    },
}

/// A random number below another one, which isn't 0.
pub(super) fn draw(random: &mut SplitMix64, below: usize) -> usize {
    let high = (u128::from(random.next()) * below as u128) >> 64;
    usize::try_from(high).expect("it is below a usize")
}

impl Chosen {
    pub(super) fn different(positions: BTreeSet<usize>) -> Chosen {
        Chosen::Different(positions.into_iter())
    }

    /// Takes the next `count` numbers of `random`, whether they are used or not.
    pub(super) fn any(random: &mut SplitMix64, count: usize, len: usize) -> Chosen {
        let own = SplitMix64(random.0);
        random.skip(count as u64);
        Chosen::Any {
            random: own,
            left: count,
            len,
        }
    }
}

impl Iterator for Chosen {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        match self {
            Chosen::Different(positions) => positions.next(),
            Chosen::Any { random, left, len } => {
                *left = left.checked_sub(1)?;
                Some(draw(random, *len))
            }
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        match self {
            Chosen::Different(positions) => positions.size_hint(),
            Chosen::Any { left, .. } => (*left, Some(*left)),
        }
    }
}

impl ExactSizeIterator for Chosen {}
