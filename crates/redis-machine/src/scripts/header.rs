//! The first line of a script, which may say what it needs: `#!lua flags=no-writes`.

/// Flags of Redis. All but the first two have no meaning here.
const FLAGS: [&str; 5] = [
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
