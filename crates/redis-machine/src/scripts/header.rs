//! The first line of a script, which may say what it needs: `#!lua flags=no-writes`. That of a
//! library has its name.

/// Flags of Redis. All but the first two have no meaning here.
pub(super) const FLAGS: [&str; 5] = [
    "no-writes",
    "allow-oom",
    "allow-stale",
    "no-cluster",
    "allow-cross-slot-keys",
];

/// What a script's first line says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    /// Where the script itself begins. The line's end belongs to it, so that errors name its lines.
    pub(super) end: usize,
    /// Whether the script promises to change nothing.
    pub(super) only_reads: bool,
    /// Whether it may write when the quota is reached.
    pub(super) allows_oom: bool,
}

/// Reads the first line of a script. Most have none that says anything.
///
/// # Errors
/// The error to answer.
pub(super) fn read(text: &[u8]) -> Result<Header, String> {
    let mut header = Header {
        end: 0,
        only_reads: false,
        allows_oom: false,
    };
    if !text.starts_with(b"#!") {
        return Ok(header);
    }
    let end = text.iter().position(|byte| *byte == b'\n');
    header.end = end.ok_or("ERR Invalid script shebang")?;
    let line = String::from_utf8_lossy(&text[..header.end]);
    let mut words = line.split_ascii_whitespace();
    if words.next() != Some("#!lua") {
        return Err("ERR Unexpected engine in script shebang: there is lua".into());
    }
    for word in words {
        let Some(flags) = word.strip_prefix("flags=") else {
            return Err(format!("ERR Unknown lua shebang option: {word}"));
        };
        for flag in flags.split(',').filter(|flag| !flag.is_empty()) {
            if !FLAGS.contains(&flag) {
                return Err(format!("ERR Unexpected flag in script shebang: {flag}"));
            }
            header.only_reads |= flag == "no-writes";
            header.allows_oom |= flag == "allow-oom";
        }
    }
    Ok(header)
}

/// Most bytes of the name of a library or a function.
const NAME_BYTES: usize = 1024;

/// Checks the name of a library or a function. The error has no code.
pub(super) fn name(kind: &str, name: &[u8]) -> Result<String, String> {
    if name.is_empty()
        || !name
            .iter()
            .all(|it| it.is_ascii_alphanumeric() || *it == b'_')
    {
        return Err(format!(
            "{kind} names can only contain letters, numbers, or underscores(_) and must be at least one character long"
        ));
    }
    match name.len() {
        ..=NAME_BYTES => Ok(String::from_utf8_lossy(name).into_owned()),
        _ => Err(format!("{kind} names have at most {NAME_BYTES} bytes")),
    }
}

/// Reads the first line of a library: `#!lua name=mine`. Returns the name, and where the line ends.
///
/// # Errors
/// The error to answer.
pub(super) fn of_library(code: &[u8]) -> Result<(String, usize), String> {
    let line = code
        .strip_prefix(b"#!")
        .ok_or("ERR Missing library metadata")?;
    let length = line.iter().position(|byte| *byte == b'\n');
    let length = length.ok_or("ERR Invalid library metadata")?;
    let line = String::from_utf8_lossy(&line[..length]);
    let (mut words, mut given) = (line.split_ascii_whitespace(), None);
    let engine = words.next().unwrap_or_default();
    for word in words {
        let named = word
            .split_once('=')
            .filter(|it| it.0.eq_ignore_ascii_case("name"));
        let (_, value) =
            named.ok_or_else(|| format!("ERR Invalid metadata value given: {word:.128}"))?;
        if given.replace(value.trim_matches(['"', '\''])).is_some() {
            return Err(
                "ERR Invalid metadata value, name argument was given multiple times".into(),
            );
        }
    }
    let given = given.ok_or("ERR Library name was not given")?;
    if !engine.eq_ignore_ascii_case("lua") {
        return Err(format!("ERR Engine '{engine:.128}' not found"));
    }
    let name = name("Library", given.as_bytes()).map_err(|text| format!("ERR {text}"))?;
    Ok((name, "#!".len() + length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_says_whether_a_script_only_reads() {
        for (text, end, only_reads) in [
            ("return 1", 0, false),
            ("#!lua\nreturn 1", 5, false),
            ("#!lua flags=\nreturn 1", 12, false),
            ("#!lua flags=allow-stale,no-writes \r\nreturn 1", 35, true),
        ] {
            assert_eq!(
                read(text.as_bytes()),
                Ok(Header {
                    end,
                    only_reads,
                    allows_oom: false
                }),
                "{text}"
            );
        }
        for (text, part) in [
            ("#!lua", "Invalid script shebang"),
            ("#!python\nx", "Unexpected engine"),
            ("#!lua speed=9\nx", "Unknown lua shebang option: speed=9"),
            ("#!lua flags=no-writes,fast\nx", "Unexpected flag"),
        ] {
            assert!(
                read(text.as_bytes()).is_err_and(|error| error.contains(part)),
                "{text}"
            );
        }
    }
}
