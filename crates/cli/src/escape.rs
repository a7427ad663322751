//! Users' bytes in output: they can't forge a line or a column, or control a terminal.

use std::fmt::Write as _;

/// Whether a character can end a line, start an escape sequence or reorder the text around it.
fn is_unsafe(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// A key, value or name as one field of a line. Plain text stays as it is. Anything else is put in
/// double quotes, with the escapes of `redis-cli`.
pub(crate) fn field(bytes: &[u8]) -> String {
    if let Ok(text) = str::from_utf8(bytes)
        && !text.contains(is_unsafe)
    {
        return text.to_owned();
    }
    let mut quoted = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if is_unsafe(character) || matches!(character, '"' | '\\') {
                let mut buffer = [0; 4];
                let bytes = character.encode_utf8(&mut buffer).as_bytes();
                quoted.extend(bytes.escape_ascii().map(char::from));
            } else {
                quoted.push(character);
            }
        }
        quoted.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    quoted + "\""
}

/// A value alone on a terminal, where it may have several lines.
pub(crate) fn lines(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) if !text.contains(|it| is_unsafe(it) && it != '\n' && it != '\t') => {
            text.to_owned()
        }
        _ => field(bytes),
    }
}

/// A message that may contain users' text, as one line.
pub(crate) fn message(message: impl std::fmt::Display) -> String {
    let mut line = String::new();
    for character in message.to_string().chars() {
        match is_unsafe(character) {
            true => line.extend(character.escape_default()),
            false => line.push(character),
        }
    }
    line
}

/// JSON on one line. It also escapes the unsafe characters that JSON allows in strings.
pub(crate) fn json(value: &serde_json::Value) -> String {
    let mut line = String::new();
    for character in value.to_string().chars() {
        match is_unsafe(character) {
            true => _ = write!(line, "\\u{:04x}", u32::from(character)),
            false => line.push(character),
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_text_stays_and_anything_else_is_quoted() {
        for plain in ["", "a b", r#"{"path": "C:\\new"}"#, "größe 👩‍💻"] {
            assert_eq!(field(plain.as_bytes()), plain);
        }
        assert_eq!(
            field(b"a\n1\t\"b\\\x1b[2J\xff"),
            r#""a\n1\t\"b\\\x1b[2J\xff""#
        );
        assert_eq!(
            field("é\u{9b}\u{202e}".as_bytes()),
            r#""é\xc2\x9b\xe2\x80\xae""#
        );
        assert_eq!(lines(b"a\n\tb"), "a\n\tb");
        assert_eq!(lines(b"a\rb"), r#""a\rb""#);
        assert_eq!(message("a\n\x1b"), r"a\n\u{1b}");
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let value = serde_json::json!({"key": "\n\u{7f}\u{9b}\u{2028}"});
        let line = json(&value);
        assert!(!line.contains(is_unsafe), "{line}");
        assert_eq!(line.parse::<serde_json::Value>().unwrap(), value);
    }
}
