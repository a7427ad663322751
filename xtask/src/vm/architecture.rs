//! The processors that guests have, and the tools for those that differ from this machine's.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, bail};

use super::kernels::succeed;
use crate::tools;

const TARGET: &str = "aarch64-unknown-linux-gnu";

const LINKER: &str = "aarch64-linux-gnu-gcc";

/// Commands and files for aarch64, with their packages.
const TOOLS: &[(&str, &str)] = &[
    ("qemu-system-aarch64", "qemu-system-arm"),
    (LINKER, "gcc-aarch64-linux-gnu"),
    ("/usr/aarch64-linux-gnu/lib/crt1.o", "libc6-dev-arm64-cross"),
];

/// A family of processors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Architecture {
    X86_64,
    Aarch64,
}

impl Architecture {
    /// Its name at QEMU.
    pub(super) fn name(self) -> &'static str {
        match self {
            Architecture::X86_64 => "x86_64",
            Architecture::Aarch64 => "aarch64",
        }
    }

    /// Its name at Debian.
    pub(super) fn debian(self) -> &'static str {
        match self {
            Architecture::X86_64 => "amd64",
            Architecture::Aarch64 => "arm64",
        }
    }

    /// The command that strips its programs.
    pub(super) fn strip(self) -> &'static str {
        match self {
            Architecture::X86_64 => "strip",
            Architecture::Aarch64 => "aarch64-linux-gnu-strip",
        }
    }

    /// Whether a guest needs other programs than this machine has.
    pub(super) fn is_foreign(self) -> bool {
        self == Architecture::Aarch64
    }

    /// Has cargo build for it.
    pub(super) fn select(self, cargo: &mut Command) {
        if self.is_foreign() {
            let linker = format!("target.{TARGET}.linker='{LINKER}'");
            cargo.args(["--target", TARGET, "--config", &linker]);
        }
    }

    /// Installs its emulator, linker and standard library, or names the one that is missing.
    pub(super) fn provide(self) -> Result<()> {
        if !self.is_foreign() {
            return Ok(());
        }
        for (command, package) in TOOLS {
            if !tools::provided(command, package) {
                bail!("aarch64 needs {command}; sudo apt-get install {package}");
            }
        }
        let question = ["--print", "target-libdir", "--target", TARGET];
        let folder = succeed(Command::new("rustc").args(question))?.stdout;
        let has_library = Path::new(String::from_utf8_lossy(&folder).trim()).is_dir();
        if !has_library && !tools::quietly("rustup", &["target", "add", TARGET]) {
            bail!("aarch64 needs Rust's standard library for it; rustup target add {TARGET}");
        }
        Ok(())
    }
}
