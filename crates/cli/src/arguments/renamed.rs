//! Old spellings of options. They keep working, but no help shows them.

/// An option that a released version spelled differently. Each takes a value.
pub(super) struct Renamed {
    command: &'static str,
    old: &'static str,
    pub(super) new: &'static str,
    /// The unit that the old spelling implied.
    pub(super) unit: &'static str,
}

const fn renamed(
    command: &'static str,
    old: &'static str,
    new: &'static str,
    unit: &'static str,
) -> Renamed {
    Renamed {
        command,
        old,
        new,
        unit,
    }
}

const RENAMED: &[Renamed] = &[
    renamed("backup", "--out", "--output", ""),
    renamed("bench", "--deadline", "--timeout", ""),
    renamed("client", "--deadline", "--timeout", ""),
    renamed("config", "--key-file", "--client-key-file", ""),
    renamed("demo", "--json", "--output", ""),
    renamed("replica", "--metrics", "--http", ""),
    renamed("status", "--timeout-ms", "--timeout", "ms"),
    renamed("users", "--key-file", "--client-key-file", ""),
];

/// The old spelling that `argument` is, alone or with `=VALUE`.
pub(super) fn find(command: &str, argument: &str) -> Option<&'static Renamed> {
    let name = argument.split('=').next()?;
    RENAMED
        .iter()
        .find(|it| it.command == command && it.old == name)
}
