//! Old spellings of options. They keep working, but no help shows them.

/// The options that a released version spelled differently: the command, the old and the new spelling, and the
/// unit that the old one implied. Each takes a value.
const RENAMED: &[(&str, &str, &str, &str)] = &[
    ("backup", "--out", "--output", ""),
    ("bench", "--deadline", "--timeout", ""),
    ("client", "--deadline", "--timeout", ""),
    ("config", "--key-file", "--client-key-file", ""),
    ("demo", "--json", "--output", ""),
    ("replica", "--metrics", "--http", ""),
    ("status", "--timeout-ms", "--timeout", "ms"),
    ("users", "--key-file", "--client-key-file", ""),
];

/// The new spelling and the implied unit, if `argument` is an old spelling, alone or with `=VALUE`.
pub(super) fn find(command: &str, argument: &str) -> Option<(&'static str, &'static str)> {
    let name = argument.split('=').next()?;
    let (.., new, unit) = RENAMED
        .iter()
        .find(|(its_command, old, ..)| *its_command == command && *old == name)?;
    Some((new, unit))
}
