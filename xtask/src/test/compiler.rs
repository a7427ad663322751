//! Compiles unit tests without optimisation.
//!
//! A package's `opt-level` also applies to its test targets, and cargo has no setting for those alone. So an
//! optimised crate would be optimised a second time with its unit tests, which takes longer than most of them run.
//! xtask therefore acts as cargo's `RUSTC_WRAPPER`.

use std::env;
use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::{Context, Error, Result};

/// The variable that makes xtask the wrapper. It holds the user's own wrapper, such as sccache, or nothing.
const INNER_WRAPPER: &str = "ELECTRODE_INNER_RUSTC_WRAPPER";

/// The crates whose unit tests compute for longer than their optimisation takes.
const OPTIMISED: &[&str] = &["electrode_sim", "electrode_store"];

/// Other test targets of optimised packages that compute little themselves.
const UNOPTIMISED: &[&str] = &["bpf_asm", "exchange", "operator", "wire"];

/// Makes this cargo call rustc through xtask.
pub(super) fn wrap(cargo: &mut Command) -> Result<()> {
    let xtask = env::current_exe().context("the path of xtask")?;
    let inner = env::var_os("RUSTC_WRAPPER").unwrap_or_default();
    cargo.env("RUSTC_WRAPPER", xtask).env(INNER_WRAPPER, inner);
    Ok(())
}

/// Becomes rustc if cargo has called xtask as the wrapper, and returns only if that fails.
pub(crate) fn exec_if_wrapper() -> Option<Error> {
    let inner = env::var_os(INNER_WRAPPER)?;
    let mut words = command_line(inner, env::args_os().skip(1).collect()).into_iter();
    let error = Command::new(words.next()?).args(words).exec();
    Some(Error::new(error).context("starting rustc"))
}

/// Unit tests have the name of their crate.
fn is_unoptimised(target: &str) -> bool {
    UNOPTIMISED.contains(&target)
        || target.starts_with("electrode_") && !OPTIMISED.contains(&target)
}

/// The command for this call of rustc.
fn command_line(inner: OsString, mut call: Vec<OsString>) -> Vec<OsString> {
    let mut names = call.windows(2).filter(|pair| pair[0] == "--crate-name");
    let name = names.next().and_then(|pair| pair[1].to_str());
    if call.iter().any(|word| word == "--test") && name.is_some_and(is_unoptimised) {
        // The last one counts.
        call.push("-Copt-level=0".into());
    }
    if !inner.is_empty() {
        call.insert(0, inner);
    }
    call
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(inner: &str, call: &str) -> OsString {
        command_line(inner.into(), call.split(' ').map(Into::into).collect()).join(" ".as_ref())
    }

    #[test]
    fn only_unit_tests_lose_their_optimisation() {
        assert_eq!(
            line("", "rustc --crate-name electrode_vr --test"),
            "rustc --crate-name electrode_vr --test -Copt-level=0"
        );
        for call in [
            "rustc --crate-name electrode_vr",
            "rustc --crate-name core --test",
            "rustc --crate-name electrode_sim --test",
        ] {
            assert_eq!(line("", call), call);
        }
    }

    #[test]
    fn the_users_own_wrapper_still_runs() {
        assert_eq!(line("sccache", "rustc -vV"), "sccache rustc -vV");
    }
}
