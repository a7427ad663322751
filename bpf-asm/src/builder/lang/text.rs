//! Reads a function's tree from the text that the attributes write. As a constant, the tree would take rustc nearly as
//! long as the rest of the function.
//!
//! The text has a word for each variant and literal, in prefix order, and a `]` after each list.

use std::sync::OnceLock;

use super::tree::{Arm, Tree};

const MALFORMED: &str = "the attributes write well-formed trees";

/// A tree that is read at its first use, and then stays in memory.
pub struct Text {
    words: &'static str,
    tree: OnceLock<Tree>,
}

impl Text {
    #[must_use]
    pub const fn new(words: &'static str) -> Text {
        Text {
            words,
            tree: OnceLock::new(),
        }
    }

    pub(super) fn tree(&self) -> Tree {
        let words = &mut Words(self.words);
        *self.tree.get_or_init(|| Tree {
            parameters: Read::read(words),
            variables: Read::read(words),
            is_generic: Read::read(words),
            body: Read::read(words),
        })
    }
}

/// The rest of a text. A space follows each word.
pub(super) struct Words(&'static str);

impl Words {
    pub(super) fn take(&mut self) -> &'static str {
        let word;
        (word, self.0) = self.0.split_once(' ').expect(MALFORMED);
        word
    }
}

pub(super) trait Read {
    fn read(words: &mut Words) -> Self;
}

/// Declares enums that implement [`Read`].
macro_rules! readable {
    ($($(#[$meta:meta])* $vis:vis enum $name:ident {
        $($(#[$doc:meta])* $variant:ident $(($($field:ty),* $(,)?))?,)*
    })*) => {$(
        $(#[$meta])*
        $vis enum $name {
            $($(#[$doc])* $variant $(($($field),*))?,)*
        }

        impl Read for $name {
            fn read(words: &mut Words) -> $name {
                match words.take() {
                    $(stringify!($variant) => $name::$variant $(($(<$field>::read(words)),*))?,)*
                    other => unreachable!("a tree has no `{other}` here"),
                }
            }
        }
    )*};
}
pub(super) use readable;

macro_rules! literals {
    ($($type:ident $suffix:literal)*) => {$(
        impl Read for $type {
            fn read(words: &mut Words) -> $type {
                let word = words.take();
                word[..word.len() - $suffix.len()].parse().expect(MALFORMED)
            }
        }
    )*};
}
literals! { bool "" i128 "i128" usize "usize" }

/// The name of a field or a variant.
impl Read for &'static str {
    fn read(words: &mut Words) -> Self {
        words.take()
    }
}

impl<T: Read> Read for &'static T {
    fn read(words: &mut Words) -> Self {
        Box::leak(Box::new(T::read(words)))
    }
}

impl<T: Read> Read for &'static [T] {
    fn read(words: &mut Words) -> Self {
        let mut all = Vec::new();
        while !words.0.starts_with(']') {
            all.push(T::read(words));
        }
        words.take();
        all.leak()
    }
}

impl<T: Read> Read for Option<T> {
    fn read(words: &mut Words) -> Self {
        (words.take() == "Some").then(|| T::read(words))
    }
}

impl<A: Read, B: Read> Read for (A, B) {
    fn read(words: &mut Words) -> Self {
        (A::read(words), B::read(words))
    }
}

impl Read for Arm {
    fn read(words: &mut Words) -> Arm {
        words.take();
        Arm(Read::read(words), Read::read(words), Read::read(words))
    }
}
