//! Systematic misuse: every handle in every wrong place, and every rule of the builder broken. Each
//! case has to give a `BuildError` with the program's line. None may panic, overflow the stack, or
//! build.

mod alone;
mod foreign;
mod large;

use bpf_asm::builder::BuildError;

/// The name of a row in a table, and its place in the source.
#[derive(Clone, Copy, Debug)]
struct Row {
    name: &'static str,
    file: &'static str,
    line: u32,
}

/// A row with its name, and the line where its code begins.
macro_rules! row {
    ($name:literal) => {
        crate::misuse::Row {
            name: $name,
            file: file!(),
            line: line!(),
        }
    };
}
pub(crate) use row;

/// The most lines of a row's code.
const MOST_LINES: u32 = 24;

/// The mistake in the result of a misuse. None if the result is an error that contains `text` and
/// names one of the row's lines.
fn finding(row: Row, text: &str, build: impl FnOnce() -> Option<BuildError>) -> Option<String> {
    let name = row.name;
    let built = std::panic::catch_unwind(std::panic::AssertUnwindSafe(build));
    let error = match built {
        Err(_) => return Some(format!("{name}: it panics")),
        Ok(None) => return Some(format!("{name}: it builds")),
        Ok(Some(error)) => error,
    };
    let shown = error.to_string();
    let lines = row.line..row.line + MOST_LINES;
    if error.line.file != row.file || !lines.contains(&error.line.line) {
        return Some(format!("{name}, line {}: another line: {shown}", row.line));
    }
    (!shown.contains(text)).then(|| format!("{name}: not `{text}`: {shown}"))
}

/// Checks that there are no findings.
#[track_caller]
fn none(findings: &[String]) {
    assert!(findings.is_empty(), "{}", findings.join("\n"));
}

/// Drops a value, because only the code that the builder writes matters.
fn unused<T>(_: T) {}
