//! What this process may do.

use std::process::{Command, Stdio};

/// Whether this process may make namespaces and load programs.
#[must_use]
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Whether processes can have clocks of their own. That needs time namespaces in the kernel, an
/// `unshare` that supports them, and root.
#[must_use]
pub fn has_time_namespaces() -> bool {
    let tried = Command::new("unshare")
        .args(["--time", "--monotonic", "1", "--boottime", "1", "true"])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
    tried.is_ok_and(|status| status.success())
}
