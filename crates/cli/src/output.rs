//! Standard output for commands that print a file.

use std::io::{ErrorKind, Write};
use std::process::{ExitCode, Termination};

use anyhow::{Context, Result};

/// Prints the bytes. A broken pipe is no error: `| head` closes its input when it has enough.
pub(crate) fn print(bytes: &[u8]) -> Result<()> {
    let mut out = std::io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        result => result.context("standard output"),
    }
}

/// The exit code of a command. If it has failed, prints the error, and `code` chooses.
pub(crate) fn conclude(
    command: &str,
    done: Result<impl Termination>,
    code: impl FnOnce(&anyhow::Error) -> u8,
) -> ExitCode {
    match done {
        Ok(outcome) => outcome.report(),
        Err(error) => {
            let lines = Vec::from_iter(format!("{error:#}").lines().map(crate::escape::message));
            eprintln!("electrode {command}: {}", lines.join("\n"));
            ExitCode::from(code(&error))
        }
    }
}

/// Prints the library's warnings, such as that of a wait whose group doesn't reply.
pub(crate) fn show_warnings() {
    let format = tracing_subscriber::fmt().with_writer(std::io::stderr);
    let format = format.with_max_level(tracing::Level::WARN);
    let subscriber = format.without_time().with_target(false).finish();
    tracing::subscriber::set_global_default(subscriber).expect("it is the first");
}

/// A path as one word of a shell.
pub(crate) fn quoted(path: &std::path::Path) -> String {
    let text = path.to_string_lossy();
    let is_safe = |letter: char| letter.is_ascii_alphanumeric() || "/._-".contains(letter);
    if text.chars().all(is_safe) {
        return text.into_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
