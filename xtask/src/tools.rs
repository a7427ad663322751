//! The tools that the tests need besides Rust. As root they are installed; otherwise the missing
//! ones are named.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Result, bail};

use crate::cargo::cargo;

/// A command, and the Debian package that contains it.
struct Tool {
    /// Its name, or the path of another file that the package has.
    command: &'static str,
    package: &'static str,
    /// The consequence if it is missing; None if nothing works without it.
    optional: Option<&'static str>,
}

const TOOLS: &[Tool] = &[
    Tool {
        command: "ip",
        package: "iproute2",
        optional: None,
    },
    Tool {
        command: "ethtool",
        package: "ethtool",
        optional: Some("one test changes an interface's queues, and will say that it didn't"),
    },
    Tool {
        command: "bpftool",
        package: "bpftool",
        optional: Some("one test loads our objects with it, and will say that it didn't"),
    },
    Tool {
        command: "clang",
        package: "clang",
        optional: Some(
            "tests that compare our programs with the same ones in C will say that they didn't",
        ),
    },
    Tool {
        command: "llvm-mc-19",
        package: "llvm-19",
        optional: Some(
            "one test has LLVM assemble what it disassembles of ours, and will say that it didn't",
        ),
    },
    Tool {
        command: "openssl",
        package: "openssl",
        optional: Some("tests of encrypted connections will say that they didn't run"),
    },
    Tool {
        command: "redis-cli",
        package: "redis-tools",
        optional: Some("tests that speak to a group with it will say that they didn't"),
    },
    Tool {
        command: "/usr/lib/python3/dist-packages/redis/__init__.py",
        package: "python3-redis",
        optional: Some("tests that write through this client library will say that they didn't"),
    },
    Tool {
        command: "/usr/lib/python3/dist-packages/rq/__init__.py",
        package: "python3-rq",
        optional: Some("one test queues jobs with it, and will say that it didn't"),
    },
    Tool {
        command: "node",
        package: "nodejs",
        optional: Some(
            "one test writes through a client library for it, and will say that it didn't",
        ),
    },
    Tool {
        command: "/usr/share/nodejs/redis/package.json",
        package: "node-redis",
        optional: Some("one test writes through this client library, and will say that it didn't"),
    },
    Tool {
        command: "chromium",
        package: "chromium",
        optional: Some("one test looks at the group's page in it, and will say that it didn't"),
    },
    Tool {
        command: "zsh",
        package: "zsh",
        optional: Some("one test completes words in it, and will say that it didn't"),
    },
    Tool {
        command: "fish",
        package: "fish",
        optional: Some("one test completes words in it, and will say that it didn't"),
    },
    Tool {
        command: "mandoc",
        package: "mandoc",
        optional: Some("one test checks the manual pages with it, and will say that it didn't"),
    },
];

/// The commands for virtual machines, with their packages.
const MACHINE_TOOLS: &[(&str, &str)] = &[
    ("qemu-system-x86_64", "qemu-system-x86"),
    ("busybox", "busybox-static"),
    ("python3", "python3"),
    ("bash", "bash"),
    ("ip", "iproute2"),
    ("tc", "iproute2"),
    ("unshare", "util-linux"),
    ("xz", "xz-utils"),
    ("mke2fs", "e2fsprogs"),
    ("apt-get", "apt"),
    ("dpkg-deb", "dpkg"),
];

/// The packages for virtual machines that are still missing after an attempt to install them.
pub(crate) fn missing_for_machines() -> Vec<&'static str> {
    let missing = || {
        let absent = MACHINE_TOOLS
            .iter()
            .filter(|(command, _)| !present(command));
        let mut packages: Vec<_> = absent.map(|(_, package)| *package).collect();
        packages.dedup();
        packages
    };
    let packages = missing();
    if !packages.is_empty() && is_root() && present("apt-get") {
        install(&packages);
    }
    missing()
}

/// Whether a command exists, after an attempt to install its package.
pub(crate) fn provided(command: &str, package: &str) -> bool {
    if !present(command) && is_root() && present("apt-get") {
        install(&[package]);
    }
    present(command)
}

/// Installs the missing tools if possible. An error names those that are still missing.
pub(crate) fn provide() -> Result<()> {
    let missing = || TOOLS.iter().filter(|tool| !present(tool.command));
    if missing().next().is_some() && is_root() && present("apt-get") {
        let packages: Vec<_> = missing().map(|tool| tool.package).collect();
        install(&packages);
    }
    for component in ["fmt", "clippy"] {
        let works = cargo().args([component, "--version"]).output();
        if !works.is_ok_and(|output| output.status.success()) {
            let name = if component == "fmt" {
                "rustfmt"
            } else {
                component
            };
            if !quietly("rustup", &["component", "add", name]) {
                bail!("cargo {component} is missing: rustup component add {name}");
            }
        }
    }
    let mut needed = Vec::new();
    for tool in missing() {
        match tool.optional {
            Some(loss) => println!(
                "{} is missing (package {}): {loss}",
                tool.command, tool.package
            ),
            None => needed.push(tool.package),
        }
    }
    if !needed.is_empty() {
        bail!(
            "missing packages: {0}; sudo apt-get install {0}",
            needed.join(" ")
        );
    }
    if !is_root() {
        println!(
            "Not root: tests that need namespaces or load programs are SKIPPED, each by name."
        );
    }
    Ok(())
}

/// Installs packages one by one, so that an unknown package doesn't prevent the others. The caller
/// notices failures, because the commands are still missing.
fn install(packages: &[&str]) {
    // On a fresh machine the package lists may never have been fetched.
    quietly("apt-get", &["update", "-qq"]);
    for package in packages {
        println!("installing {package}");
        let install = [
            // This waits for another installation that may be running.
            "-o",
            "DPkg::Lock::Timeout=120",
            "install",
            "-y",
            "-qq",
            "--no-install-recommends",
            package,
        ];
        quietly("apt-get", &install);
    }
}

/// Whether a command is in PATH, or in `sbin`, which a user's PATH may lack.
pub(crate) fn present(command: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .chain(["/usr/sbin".into(), "/sbin".into()])
        .any(|directory| directory.join(command).is_file())
}

pub(crate) fn is_root() -> bool {
    use std::os::unix::fs::MetadataExt;
    // Files in /proc/self belong to the effective user.
    Path::new("/proc/self")
        .metadata()
        .is_ok_and(|metadata| metadata.uid() == 0)
}

pub(crate) fn quietly(command: &str, arguments: &[&str]) -> bool {
    Command::new(command)
        .args(arguments)
        .env("DEBIAN_FRONTEND", "noninteractive")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
}
