//! Commands as bytes: for each the number of its words, then each word with its length.

/// A command's words. Those of most commands need no allocation.
pub type Words<'a> = smallvec::SmallVec<&'a [u8], 8>;

/// A list of commands that grows at its end and shrinks at its start.
#[derive(Clone, Debug, Default)]
pub struct Commands {
    bytes: Vec<u8>,
    start: usize,
    count: usize,
}

/// A borrowed list of commands.
#[derive(Clone, Copy, Debug, Default)]
pub struct CommandList<'a> {
    bytes: &'a [u8],
    count: usize,
}

impl Commands {
    /// Appends a command.
    pub fn push(&mut self, words: &[&[u8]]) {
        put_words(words, &mut self.bytes);
        self.count += 1;
    }

    /// Encodes the start of a command of so many words: the first ones, and the length of the next.
    #[must_use]
    pub fn start_of<'w>(
        count: usize,
        words: impl Iterator<Item = &'w [u8]>,
        length: usize,
    ) -> Vec<u8> {
        let mut bytes = Vec::new();
        put_length(count, &mut bytes);
        words.for_each(|word| put_bytes(word, &mut bytes));
        put_length(length, &mut bytes);
        bytes
    }

    /// The command of [`Commands::start_of`]. `bytes` has that start and the next word, and `rest` the others.
    #[must_use]
    pub fn completed<'w>(mut bytes: Vec<u8>, rest: impl Iterator<Item = &'w [u8]>) -> Commands {
        rest.for_each(|word| put_bytes(word, &mut bytes));
        Commands {
            bytes,
            start: 0,
            count: 1,
        }
    }

    /// Makes room for so many more bytes.
    pub fn reserve(&mut self, bytes: usize) {
        self.bytes.reserve(bytes);
    }

    /// The bytes that it has room for.
    #[must_use]
    pub fn unused(&self) -> usize {
        self.bytes.capacity() - self.bytes.len()
    }

    /// Drops the first commands.
    pub fn skip(&mut self, count: usize) {
        if count >= self.count {
            return self.clear();
        }
        let mut rest = self.list();
        for _ in 0..count {
            rest.next_into(&mut Words::new());
        }
        (self.start, self.count) = (self.bytes.len() - rest.bytes.len(), rest.count);
    }

    /// Drops all commands. Only a small buffer is kept.
    pub fn clear(&mut self) {
        const KEPT_BYTES: usize = 2 << 10;
        if self.bytes.capacity() > KEPT_BYTES {
            self.bytes = Vec::new();
        }
        self.bytes.clear();
        (self.start, self.count) = (0, 0);
    }

    /// The commands.
    #[must_use]
    #[inline]
    pub fn list(&self) -> CommandList<'_> {
        CommandList {
            bytes: &self.bytes[self.start..],
            count: self.count,
        }
    }
}

impl<'a> CommandList<'a> {
    /// The number of commands.
    #[must_use]
    #[inline]
    pub fn len(&self) -> usize {
        self.count
    }

    /// Whether there is none.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Their length in bytes.
    #[must_use]
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Takes the next command, and puts its words in place of those in `words`. False after the last
    /// one, and for a malformed one.
    pub fn next_into(&mut self, words: &mut Words<'a>) -> bool {
        let found = self.count > 0 && take_words(&mut self.bytes, words).is_some();
        self.count = if found { self.count - 1 } else { 0 };
        found
    }

    /// Their encoding.
    #[must_use]
    pub fn as_bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Writes what comes before [`CommandList::as_bytes`] in a unit.
    pub(super) fn write_front(&self, out: &mut Vec<u8>) {
        put_length(self.count, out);
        put_length(self.bytes.len(), out);
    }

    pub(super) fn take(rest: &mut &'a [u8]) -> Option<CommandList<'a>> {
        Some(CommandList {
            count: take_length(rest)?,
            bytes: take_bytes(rest)?,
        })
    }
}

#[inline]
fn put_length(mut length: usize, out: &mut Vec<u8>) {
    while length >= 0x80 {
        out.push(length.to_le_bytes()[0] | 0x80);
        length >>= 7;
    }
    out.push(length.to_le_bytes()[0]);
}

#[inline]
fn take_length(rest: &mut &[u8]) -> Option<usize> {
    if let [length @ ..0x80, after @ ..] = *rest {
        *rest = after;
        return Some((*length).into());
    }
    let mut length = 0;
    for shift in [0, 7, 14, 21, 28] {
        let byte = rest.split_off_first()?;
        length |= usize::from(byte & 0x7f) << shift;
        if *byte < 0x80 {
            return Some(length);
        }
    }
    None
}

#[inline]
pub(crate) fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_length(bytes.len(), out);
    out.extend_from_slice(bytes);
}

#[inline]
pub(crate) fn take_bytes<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = take_length(rest)?;
    rest.split_off(..length)
}

pub(crate) fn put_words(words: &[&[u8]], out: &mut Vec<u8>) {
    out.reserve(words.iter().map(|word| 2 + word.len()).sum::<usize>() + 8);
    put_length(words.len(), out);
    for word in words {
        put_bytes(word, out);
    }
}

/// A command has at least one word. Each takes at least a byte, so the memory is bounded.
pub(crate) fn take_words<'a>(rest: &mut &'a [u8], words: &mut Words<'a>) -> Option<()> {
    words.clear();
    // A copy stays in registers.
    let mut left = *rest;
    let mut take = || {
        for _ in 0..take_length(&mut left)? {
            words.push(take_bytes(&mut left)?);
        }
        Some(())
    };
    let taken = take();
    *rest = left;
    taken?;
    (!words.is_empty()).then_some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_come_back_in_order_and_cut_ones_end_the_list() {
        let long = vec![7; 70_000];
        let all: [&[&[u8]]; 3] = [&[b"a"], &[b"set", b"", &long], &[b"b", b"c"]];
        let mut commands = Commands::default();
        all.iter().for_each(|words| commands.push(words));
        commands.skip(1);
        let (mut list, mut words) = (commands.list(), Words::new());
        for expected in &all[1..] {
            assert!(list.next_into(&mut words) && words[..] == **expected);
        }
        assert!(!list.next_into(&mut words));
        let mut cut = CommandList {
            bytes: &commands.list().bytes[..100],
            count: 2,
        };
        assert!(!cut.next_into(&mut words) && cut.is_empty());
    }
}
