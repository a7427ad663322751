//! Builds a tree from rows that are in order, a leaf at a time and from the bottom up.

use super::expiring::Summaries;
use super::leaf::{Leaf, fit, spilled};
use super::node::{Child, Inner, Node, Separator};
use super::{MOST, Raw, Row, Tags, Tree};
use crate::data::element::Writer;

/// Rows that are written, and in no tree yet. Formats with the same bytes can share them.
pub(crate) struct Written<S> {
    bytes: Vec<u8>,
    spills: Vec<S>,
    out: Writer,
}

/// The place of such a row.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WrittenRow {
    start: usize,
    length: u16,
    /// Beyond the spills if it has none.
    spill: u32,
}

impl<S> Written<S> {
    pub(crate) fn new<T: Row<Spill = S>>() -> Written<S> {
        Written {
            bytes: Vec::new(),
            spills: Vec::new(),
            out: Writer::new(T::LONGEST),
        }
    }

    #[inline]
    pub(crate) fn push<T: Row<Spill = S>>(&mut self, view: T::View<'_>) -> WrittenRow {
        self.out.clear();
        let spill = T::write(view, &mut self.out).map_or(u32::MAX, |spill| {
            self.spills.push(spill);
            u32::try_from(self.spills.len() - 1).expect("a command has fewer steps")
        });
        let (start, length) = (self.bytes.len(), self.out.len() as u16);
        self.bytes.extend_from_slice(&self.out);
        WrittenRow {
            start,
            length,
            spill,
        }
    }

    #[inline]
    pub(crate) fn raw(&self, row: WrittenRow) -> Raw<'_, S> {
        let bytes = &self.bytes[row.start..][..row.length.into()];
        Raw::new(bytes, self.spills.get(row.spill as usize))
    }
}

impl<T: Row> Tree<T> {
    /// A tree of rows that are in order.
    pub(crate) fn of<'a>(views: impl Iterator<Item = T::View<'a>>) -> Tree<T> {
        let mut written = Written::new::<T>();
        let rows: Vec<_> = views.map(|view| written.push::<T>(view)).collect();
        let numbered = |raw| match T::TAGS {
            Tags::Ordered => (T::number(raw), raw),
            _ => (0, raw),
        };
        Tree::of_raw(rows.iter().map(|row| numbered(written.raw(*row))))
    }

    /// The same from their bytes. With [`Tags::Ordered`] each comes behind its [`Row::number`].
    pub(crate) fn of_raw<'a>(mut rows: impl Iterator<Item = (u64, Raw<'a, T::Spill>)>) -> Tree<T> {
        const { assert!(!T::HAS_DEADLINES && !T::HAS_PREFIX) };
        let (mut level, mut next) = (Vec::new(), Vec::with_capacity(T::MOST_ROWS + 1));
        let (mut separator, mut allocated) = (Separator::default(), 0);
        loop {
            next.extend(rows.by_ref().take(T::MOST_ROWS + 1 - next.len()));
            let (own, later) = next.split_at(Leaf::<T>::rows_to_take(&next));
            let spills = own.iter().map(|(_, raw)| spilled::<T>(raw.spill));
            allocated += spills.sum::<isize>().cast_unsigned();
            level.push(Child {
                separator,
                count: own.len(),
                bytes: own.iter().map(|(_, raw)| T::bytes(*raw)).sum(),
                node: Node::Leaf(Leaf::of(own)),
            });
            let Some((low, high)) = own.last().zip(later.first()) else {
                break;
            };
            separator = Separator::between::<T>(low.1, high.1);
            next.drain(..own.len());
        }
        loop {
            allocated += level.iter().map(|it| it.node.own_bytes()).sum::<usize>();
            if level.len() == 1 {
                let root = level.swap_remove(0);
                return Tree {
                    root: root.node,
                    count: root.count,
                    bytes: root.bytes,
                    allocated,
                };
            }
            let parent = |children: &[Child<T>]| {
                let mut children = children.to_vec();
                fit(&mut children);
                Child::above(Inner::of(children, Summaries::default()))
            };
            level = level.chunks(MOST).map(parent).collect();
        }
    }
}
