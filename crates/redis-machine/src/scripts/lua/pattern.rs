//! Lua 5.1's patterns. Lua's own matcher can't be stopped and has no bound on its stack; this one
//! counts its steps and its depth.

use std::ops::Range;

use super::fail;
use super::limits::{Deadline, has_stack};

/// How many repetitions and captures of a pattern may be open at once.
const DEPTH: usize = 500;

/// Most captures of a pattern.
const CAPTURES: usize = 32;

/// After so many steps the clock is read.
const STEPS: usize = 1 << 16;

/// The text that a pair of parentheses has matched.
#[derive(Clone, Debug)]
pub(super) enum Capture {
    /// Its closing parenthesis hasn't been reached.
    Open(usize),
    /// `()`: a position.
    Position(usize),
    Text(Range<usize>),
}

pub(super) struct Matcher<'a> {
    text: &'a [u8],
    pattern: &'a [u8],
    pub(super) captures: Vec<Capture>,
    steps: usize,
}

/// Whether a byte is in the class that `%` and this letter name. Any other byte stands for itself.
fn in_class(byte: u8, class: u8) -> bool {
    let is = match class.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return byte == class,
    };
    is != class.is_ascii_uppercase()
}

/// Whether a byte matches an item: one byte, a class, or a set in brackets.
fn accepts(item: &[u8], byte: u8) -> bool {
    let (wanted, mut set) = match item {
        [b'.'] => return true,
        [b'%', class] => return in_class(byte, *class),
        [b'[', b'^', set @ .., b']'] => (false, set),
        [b'[', set @ .., b']'] => (true, set),
        _ => return item == [byte],
    };
    loop {
        let (found, rest) = match set {
            [] => return !wanted,
            [b'%', class, rest @ ..] => (in_class(byte, *class), rest),
            [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
            [single, rest @ ..] => (*single == byte, rest),
        };
        if found {
            return wanted;
        }
        set = rest;
    }
}

/// Splits the first item off a pattern that isn't empty.
fn first_item(pattern: &[u8]) -> mlua::Result<(&[u8], &[u8])> {
    let length = match pattern {
        [b'%'] => return fail("malformed pattern (ends with '%')"),
        [b'%', ..] => 2,
        [b'[', rest @ ..] => {
            // The first byte of a set may be `]`.
            let mut at = 1 + usize::from(rest.first() == Some(&b'^'));
            loop {
                let Some(byte) = pattern.get(at) else {
                    return fail("malformed pattern (missing ']')");
                };
                at += if *byte == b'%' { 2 } else { 1 };
                if pattern.get(at) == Some(&b']') {
                    break at + 1;
                }
            }
        }
        _ => 1,
    };
    Ok(pattern.split_at(length))
}

impl<'a> Matcher<'a> {
    /// As in Lua 5.1, the pattern ends at its first zero byte.
    pub(super) fn new(text: &'a [u8], pattern: &'a [u8]) -> Matcher<'a> {
        Matcher {
            text,
            pattern: pattern.split(|byte| *byte == 0).next().unwrap_or_default(),
            captures: Vec::new(),
            steps: 0,
        }
    }

    /// The end of the match that starts at `start`, if there is one.
    pub(super) fn match_at(&mut self, start: usize) -> mlua::Result<Option<usize>> {
        self.captures.clear();
        self.rest(start, self.pattern, DEPTH)
    }

    /// Counts work, and ends the script if its time is over.
    pub(super) fn spend(&mut self, steps: usize) -> mlua::Result<()> {
        self.steps += steps;
        if self.steps < STEPS {
            return Ok(());
        }
        self.steps = 0;
        Deadline::check()
    }

    fn accepts_at(&mut self, item: &[u8], at: usize) -> mlua::Result<bool> {
        self.spend(item.len())?;
        Ok(self.text.get(at).is_some_and(|byte| accepts(item, *byte)))
    }

    /// Matches the rest of the pattern from `at` on.
    fn rest(
        &mut self,
        mut at: usize,
        mut pattern: &[u8],
        depth: usize,
    ) -> mlua::Result<Option<usize>> {
        has_stack()?;
        let Some(depth) = depth.checked_sub(1) else {
            return fail("pattern too complex");
        };
        self.spend(1)?;
        loop {
            let (next, rest) = match pattern {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok(Some(at).filter(|at| *at == self.text.len())),
                [b'(', b')', rest @ ..] => {
                    return self.open(Capture::Position(at), at, rest, depth);
                }
                [b'(', rest @ ..] => return self.open(Capture::Open(at), at, rest, depth),
                [b')', rest @ ..] => return self.close(at, rest, depth),
                [b'%', b'b', open, close, rest @ ..] => (self.balanced(at, *open, *close)?, rest),
                [b'%', b'b', ..] => return fail("unbalanced pattern"),
                [b'%', b'f', rest @ ..] => self.frontier(at, rest)?,
                [b'%', digit @ b'0'..=b'9', rest @ ..] => (self.repeated(at, *digit)?, rest),
                _ => match first_item(pattern)? {
                    (item, [times @ (b'?' | b'*' | b'+' | b'-'), rest @ ..]) => {
                        return self.repeat(item, *times, at, rest, depth);
                    }
                    (item, rest) => (self.accepts_at(item, at)?.then_some(at + 1), rest),
                },
            };
            let Some(next) = next else {
                return Ok(None);
            };
            (at, pattern) = (next, rest);
        }
    }

    /// An item with `?`, `*`, `+` or `-`, and all after it.
    fn repeat(
        &mut self,
        item: &[u8],
        times: u8,
        at: usize,
        rest: &[u8],
        depth: usize,
    ) -> mlua::Result<Option<usize>> {
        let mut end = at;
        if times == b'-' {
            loop {
                let found = self.rest(end, rest, depth)?;
                if found.is_some() || !self.accepts_at(item, end)? {
                    return Ok(found);
                }
                end += 1;
            }
        }
        while (times != b'?' || end == at) && self.accepts_at(item, end)? {
            end += 1;
        }
        for end in (at + usize::from(times == b'+')..=end).rev() {
            if let Some(found) = self.rest(end, rest, depth)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    fn open(
        &mut self,
        capture: Capture,
        at: usize,
        rest: &[u8],
        depth: usize,
    ) -> mlua::Result<Option<usize>> {
        if self.captures.len() == CAPTURES {
            return fail("too many captures");
        }
        self.captures.push(capture);
        let found = self.rest(at, rest, depth)?;
        if found.is_none() {
            self.captures.pop();
        }
        Ok(found)
    }

    fn close(&mut self, at: usize, rest: &[u8], depth: usize) -> mlua::Result<Option<usize>> {
        let mut all = self.captures.iter().enumerate().rev();
        let innermost = all.find_map(|(index, capture)| match capture {
            Capture::Open(start) => Some((index, *start)),
            _ => None,
        });
        let Some((index, start)) = innermost else {
            return fail("invalid pattern capture");
        };
        self.captures[index] = Capture::Text(start..at);
        let found = self.rest(at, rest, depth)?;
        if found.is_none() {
            self.captures[index] = Capture::Open(start);
        }
        Ok(found)
    }

    /// `%bxy`.
    fn balanced(&mut self, at: usize, open: u8, close: u8) -> mlua::Result<Option<usize>> {
        if self.text.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut level = 1;
        for end in at + 1..self.text.len() {
            self.spend(1)?;
            match self.text[end] {
                byte if byte == close && level == 1 => return Ok(Some(end + 1)),
                byte if byte == close => level -= 1,
                byte if byte == open => level += 1,
                _ => {}
            }
        }
        Ok(None)
    }

    /// `%f[set]`; also returns the pattern after it.
    fn frontier<'p>(
        &mut self,
        at: usize,
        pattern: &'p [u8],
    ) -> mlua::Result<(Option<usize>, &'p [u8])> {
        if !pattern.starts_with(b"[") {
            return fail("missing '[' after '%f' in pattern");
        }
        let (set, rest) = first_item(pattern)?;
        self.spend(set.len())?;
        let has = |at: usize| accepts(set, self.text.get(at).copied().unwrap_or(0));
        Ok(((!has(at.wrapping_sub(1)) && has(at)).then_some(at), rest))
    }

    /// `%1` to `%9`: the text of a capture again.
    fn repeated(&mut self, at: usize, digit: u8) -> mlua::Result<Option<usize>> {
        match self
            .captures
            .get(usize::from(digit.wrapping_sub(b'1')))
            .cloned()
        {
            Some(Capture::Text(range)) => {
                self.spend(range.len() + 1)?;
                let end = at + range.len();
                Ok(self.text[at..]
                    .starts_with(&self.text[range])
                    .then_some(end))
            }
            Some(Capture::Position(_)) => Ok(None),
            _ => fail("invalid capture index"),
        }
    }
}
