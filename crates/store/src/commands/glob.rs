//! Patterns for names: `*` any bytes, `?` one, `[a-c]` and `[^a]` one of some, and `\` in front of a
//! byte that means itself.

/// Whether a text matches a pattern, as KEYS and PSUBSCRIBE have them. The time is at most that of
/// comparing each byte of one with each of the other.
#[must_use]
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    let (mut at, mut read) = (0, 0);
    // After a star: where the pattern goes on, and how much of the text the star has taken.
    let mut star = None;
    while read < text.len() {
        if pattern.get(at) == Some(&b'*') {
            at += 1;
            star = Some((at, read));
        } else if let Some(next) = one(pattern, at, text[read]) {
            (at, read) = (next, read + 1);
        } else if let Some((after, taken)) = star {
            star = Some((after, taken + 1));
            (at, read) = (after, taken + 1);
        } else {
            return false;
        }
    }
    pattern[at..].iter().all(|byte| *byte == b'*')
}

/// Matches one byte; returns where the pattern goes on.
fn one(pattern: &[u8], at: usize, byte: u8) -> Option<usize> {
    match pattern.get(at)? {
        b'?' => Some(at + 1),
        b'[' => {
            let (holds, end) = class(&pattern[at + 1..], byte);
            holds.then_some(at + 1 + end)
        }
        b'\\' if at + 1 < pattern.len() => (pattern[at + 1] == byte).then_some(at + 2),
        own => (*own == byte).then_some(at + 1),
    }
}

/// Whether a byte is in the class that begins here, and where the class ends.
fn class(pattern: &[u8], byte: u8) -> (bool, usize) {
    let negated = pattern.first() == Some(&b'^');
    let mut at = usize::from(negated);
    let mut found = false;
    loop {
        match pattern[at.min(pattern.len())..] {
            // A class without an end goes on to the pattern's.
            [] => return (found != negated, pattern.len()),
            [b']', ..] => return (found != negated, at + 1),
            [b'\\', own, ..] => {
                found |= own == byte;
                at += 2;
            }
            [first, b'-', last, ..] => {
                found |= (first.min(last)..=first.max(last)).contains(&byte);
                at += 3;
            }
            [own, ..] => {
                found |= own == byte;
                at += 1;
            }
        }
    }
}

/// The steps that comparing them may take, besides one for the text.
pub(super) fn steps(pattern: &[u8], text: &[u8]) -> usize {
    // Bytes that are compared in a step.
    const BYTES: usize = 64;
    pattern.len() * text.len() / (BYTES * 8)
}

/// The bytes that every match begins with.
pub(super) fn prefix(pattern: &[u8]) -> &[u8] {
    let special = |byte: &u8| b"*?[\\".contains(byte);
    let end = pattern.iter().position(special).unwrap_or(pattern.len());
    &pattern[..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_redis() {
        for (pattern, yes, no) in [
            ("h?llo", "hello", "hllo"),
            ("h*llo", "heeeello", "hello!"),
            ("h[ae]llo", "hallo", "hillo"),
            ("h[^e]llo", "hallo", "hello"),
            ("h[a-c]llo", "hbllo", "hdllo"),
            ("h[c-a]llo", "hbllo", "hdllo"),
            (r"h\*llo", "h*llo", "hello"),
            (r"[\]a]", "]", "b"),
            ("a*b*c", "a-b-b-c", "a-c-b"),
            ("a[b", "ab", "ac"),
            ("", "", "a"),
            ("user:*:name", "user:7:name", "user:7:age"),
        ] {
            assert!(
                matches(pattern.as_bytes(), yes.as_bytes()),
                "{pattern} {yes}"
            );
            assert!(
                !matches(pattern.as_bytes(), no.as_bytes()),
                "{pattern} {no}"
            );
        }
        assert!(matches(b"*", b"") && matches(b"**", b"any"));
        assert_eq!(prefix(b"user:*"), b"user:");
        assert_eq!(prefix(b"plain"), b"plain");
    }

    #[test]
    fn many_stars_take_no_longer_than_one() {
        let text = vec![b'a'; 4096];
        assert!(matches(&b"a*".repeat(500), &text));
        assert!(!matches(&[&b"*a".repeat(500)[..], b"b"].concat(), &text));
    }
}
