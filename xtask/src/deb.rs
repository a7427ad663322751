//! `cargo xtask deb` builds the Debian package with dpkg-deb alone. The same tree gives the same
//! package.

mod clean_tree;
mod documents;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use argh::FromArgs;

use crate::cargo::{root, target};
use crate::tools;

/// The files in the package: the path, the source in the repository, and the mode. The binary, its
/// manual pages and its completions are added separately.
const FILES: &[(&str, &str, u32)] = &[
    (
        "usr/lib/systemd/system/electrode.service",
        "packaging/debian/electrode.service",
        0o644,
    ),
    (
        "usr/lib/systemd/system/electrode-archive.service",
        "packaging/debian/electrode-archive.service",
        0o644,
    ),
    ("etc/default/electrode", "packaging/debian/default", 0o644),
    (
        "etc/electrode/config.txt",
        "packaging/debian/config.txt",
        0o644,
    ),
    (
        "etc/ufw/applications.d/electrode",
        "packaging/debian/ufw",
        0o644,
    ),
    (
        "usr/lib/firewalld/services/electrode.xml",
        "packaging/debian/firewalld.xml",
        0o644,
    ),
    ("usr/share/doc/electrode/README.md", "README.md", 0o644),
    (
        "usr/share/doc/electrode/operating/backups.md",
        "docs/operating/backups.md",
        0o644,
    ),
    (
        "usr/share/doc/electrode/operating/install.md",
        "docs/operating/install.md",
        0o644,
    ),
    (
        "usr/share/doc/electrode/operating/maintenance.md",
        "docs/operating/maintenance.md",
        0o644,
    ),
    (
        "usr/share/doc/electrode/operating/monitoring.md",
        "docs/operating/monitoring.md",
        0o644,
    ),
    (
        "usr/share/doc/electrode/operating/networking.md",
        "docs/operating/networking.md",
        0o644,
    ),
    (
        "usr/share/doc/electrode/operating/recovery.md",
        "docs/operating/recovery.md",
        0o644,
    ),
    (
        "usr/share/doc/electrode/operating/security.md",
        "docs/operating/security.md",
        0o644,
    ),
    ("usr/share/doc/electrode/copyright", "LICENSE-MIT", 0o644),
];

/// How cargo builds the binary of a package.
pub(crate) const BUILD: &[&str] = &[
    "build",
    "--profile=dist",
    "--features=post-quantum",
    "--package=electrode-cli",
];

/// The version of the workspace, which all packages share.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Files that the administrator edits. An upgrade keeps them.
const CONFIGURATION: &[&str] = &[
    "/etc/default/electrode",
    "/etc/electrode/config.txt",
    "/etc/ufw/applications.d/electrode",
];

/// The scripts that dpkg runs before and after its steps. A package has those in `packaging/debian`.
const SCRIPTS: &[&str] = &["preinst", "postinst", "prerm", "postrm"];

/// build the Debian package of the release binary into `debian` of the target folder
#[derive(FromArgs, Debug)]
#[argh(subcommand, name = "deb")]
pub(crate) struct Deb {
    /// also install it on a clean Debian tree made by debootstrap, look at it there, and remove it (root, network)
    #[argh(switch)]
    install: bool,

    /// the suite of that tree (default: bookworm); its libc must be as new as this machine's
    #[argh(option, default = "\"bookworm\".into()")]
    suite: String,
}

/// Builds the package and prints its path.
pub(crate) fn run(arguments: &Deb) -> Result<()> {
    if !tools::present("dpkg-deb") {
        bail!("dpkg-deb is missing: apt-get install dpkg");
    }
    crate::cargo::run(BUILD)?;
    let binary = target()?.join("dist/electrode");
    let folder = target()?.join("debian");
    let package = package(&binary, &folder, VERSION, "xz")?;
    println!("{}", package.display());
    if arguments.install {
        clean_tree::install(&package, &arguments.suite, &folder.join("root"))?;
    }
    Ok(())
}

/// Writes the package for this binary into a folder, with a compressor of dpkg-deb. Returns its path.
pub(crate) fn package(
    binary: &Path,
    folder: &Path,
    version: &str,
    compressor: &str,
) -> Result<PathBuf> {
    package_of(&root(), binary, folder, version, compressor)
}

/// The same with the files of another source tree, such as an earlier release's.
pub(crate) fn package_of(
    source: &Path,
    binary: &Path,
    folder: &Path,
    version: &str,
    compressor: &str,
) -> Result<PathBuf> {
    let tree = folder.join("tree");
    let _ = fs::remove_dir_all(&tree);
    place(
        &tree,
        "usr/bin/electrode",
        &stripped(binary, folder)?,
        0o755,
    )?;
    for (to, from, mode) in FILES {
        let content = fs::read(source.join(from)).with_context(|| (*from).to_owned())?;
        place(&tree, to, &content, *mode)?;
    }
    documents::add(binary, &tree)?;
    let needs = newest_glibc(&fs::read(binary)?).context("the binary names no version of libc")?;
    let architecture = architecture()?;
    let control = control(version, &architecture, needs);
    place(&tree, "DEBIAN/control", control.as_bytes(), 0o644)?;
    let configuration = CONFIGURATION.join("\n") + "\n";
    place(&tree, "DEBIAN/conffiles", configuration.as_bytes(), 0o644)?;
    for script in SCRIPTS {
        let from = source.join("packaging/debian").join(script);
        if !from.exists() {
            continue;
        }
        let content = fs::read(&from).with_context(|| from.display().to_string())?;
        place(&tree, &format!("DEBIAN/{script}"), &content, 0o755)?;
    }
    let package = folder.join(format!("electrode_{version}_{architecture}.deb"));
    let output = Command::new("dpkg-deb")
        .args(["--root-owner-group", &format!("-Z{compressor}"), "--build"])
        .args([&tree, &package])
        // The package contains no other time, so that it can be reproduced.
        .env(
            "SOURCE_DATE_EPOCH",
            std::env::var("SOURCE_DATE_EPOCH").unwrap_or_else(|_| "1".into()),
        )
        .output()
        .context("starting dpkg-deb")?;
    if !output.status.success() {
        bail!(
            "dpkg-deb: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
    }
    Ok(package)
}

fn place(tree: &Path, name: &str, content: &[u8], mode: u32) -> Result<()> {
    let path = tree.join(name);
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
        // Folders have their usual permissions in the package, whatever the umask is.
        for folder in parent.ancestors().take_while(|it| it.starts_with(tree)) {
            fs::set_permissions(folder, fs::Permissions::from_mode(0o755))?;
        }
    }
    fs::write(&path, content).with_context(|| path.display().to_string())?;
    fs::set_permissions(&path, fs::Permissions::from_mode(mode))?;
    Ok(())
}

/// The binary without debug information.
fn stripped(binary: &Path, folder: &Path) -> Result<Vec<u8>> {
    fs::create_dir_all(folder)?;
    let out = folder.join("stripped");
    let status = Command::new("strip")
        .arg("-o")
        .args([&out, binary])
        .status()
        .context("starting strip (package binutils)")?;
    if !status.success() {
        bail!("strip {} failed", binary.display());
    }
    fs::read(&out).with_context(|| out.display().to_string())
}

fn control(version: &str, architecture: &str, glibc: (u32, u32)) -> String {
    format!(
        "Package: electrode\n\
         Version: {version}\n\
         Architecture: {architecture}\n\
         Maintainer: The Electrode developers <maintainers@electrode.invalid>\n\
         Depends: libc6 (>= {}.{}), libgcc-s1\n\
         Recommends: iproute2\n\
         Section: net\n\
         Priority: optional\n\
         Description: state-machine replication whose hot path runs in the kernel\n \
         A group of 2f+1 replicas executes the same operations in the same order and\n \
         survives f of them failing. eBPF programs store, acknowledge and count.\n",
        glibc.0, glibc.1
    )
}

fn architecture() -> Result<String> {
    let output = Command::new("dpkg")
        .arg("--print-architecture")
        .output()
        .context("starting dpkg")?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// The newest version of libc whose symbols the binary uses. It is the greatest of the strings like
/// `GLIBC_2.34` in the binary.
fn newest_glibc(binary: &[u8]) -> Option<(u32, u32)> {
    const MARK: &[u8] = b"GLIBC_";
    let version = |at: usize| {
        let text = &binary[at + MARK.len()..];
        let end = text
            .iter()
            .position(|byte| !byte.is_ascii_digit() && *byte != b'.')?;
        let (major, rest) = std::str::from_utf8(&text[..end]).ok()?.split_once('.')?;
        let minor = rest.split('.').next()?;
        Some((major.parse().ok()?, minor.parse().ok()?))
    };
    let marks = binary.windows(MARK.len()).enumerate();
    marks
        .filter(|(_, bytes)| *bytes == MARK)
        .filter_map(|(at, _)| version(at))
        .max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_libc_that_is_named_is_what_the_package_needs() {
        let binary = b"..GLIBC_2.2.5\0GLIBC_2.34\0GLIBC_2.17\0GLIBC_PRIVATE\0";
        assert_eq!(newest_glibc(binary), Some((2, 34)));
        assert_eq!(newest_glibc(b"static"), None);
    }

    #[test]
    fn every_file_of_the_package_exists_and_configuration_is_among_them() {
        for (_, from, _) in FILES {
            assert!(root().join(from).is_file(), "{from}");
        }
        for path in CONFIGURATION {
            assert!(
                FILES.iter().any(|(to, _, _)| format!("/{to}") == *path),
                "{path}"
            );
        }
    }

    #[test]
    fn the_package_of_this_build_has_manual_pages_and_completions() {
        let binary = target().unwrap().join("ci/electrode");
        if !binary.is_file() || !tools::present("dpkg-deb") {
            electrode_testkit::skip(&format!("needs dpkg-deb and {}", binary.display()));
            return;
        }
        let folder = tempfile::tempdir().unwrap();
        let package = package(&binary, folder.path(), VERSION, "none").unwrap();
        let mut contents = Command::new("dpkg-deb");
        let output = contents.arg("--contents").arg(package).output().unwrap();
        let contents = String::from_utf8_lossy(&output.stdout);
        for path in [
            "man/man1/electrode.1.gz",
            "man/man1/electrode-replica.1.gz",
            "bash-completion/completions/electrode",
            "zsh/vendor-completions/_electrode",
            "fish/vendor_completions.d/electrode.fish",
        ] {
            let line = format!(" ./usr/share/{path}\n");
            assert!(contents.contains(&line), "{path}: {contents}");
        }
    }

    /// Runs a maintainer script with these arguments in a tree of its own. Returns its calls of
    /// systemctl.
    fn asked_of_systemd(machine: &Path, script: &str, arguments: &[&str]) -> Vec<String> {
        let log = machine.join("asked");
        let systemctl = format!("#!/bin/sh\necho \"$*\" >> {}\n", log.display());
        place(machine, "bin/systemctl", systemctl.as_bytes(), 0o755).unwrap();
        let path = std::env::var("PATH").unwrap();
        let output = Command::new("sh")
            .arg(root().join("packaging/debian").join(script))
            .args(arguments)
            .env("DPKG_ROOT", machine)
            .env("PATH", format!("{}:{path}", machine.join("bin").display()))
            .output()
            .unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        let asked = fs::read_to_string(&log).unwrap_or_default();
        let _ = fs::remove_file(&log);
        asked.lines().map(str::to_owned).collect()
    }

    #[test]
    fn a_replica_stops_with_its_package_and_changes_with_an_upgrade() {
        let machine = tempfile::tempdir().unwrap();
        let machine = machine.path();
        let stop = "stop electrode.service electrode-archive.service";
        let disable = "--no-reload disable electrode.service electrode-archive.service";
        // Where no systemd runs, there is no service to stop, but the script still has to remove
        // the link.
        assert_eq!(asked_of_systemd(machine, "prerm", &["remove"]), [disable]);
        assert!(asked_of_systemd(machine, "postinst", &["configure", ""]).is_empty());
        fs::create_dir_all(machine.join("run/systemd/system")).unwrap();
        assert_eq!(
            asked_of_systemd(machine, "prerm", &["remove"]),
            [stop, disable]
        );
        assert!(asked_of_systemd(machine, "prerm", &["upgrade", "0.2.0"]).is_empty());
        assert_eq!(
            asked_of_systemd(machine, "postinst", &["configure", ""]),
            ["daemon-reload"]
        );
        assert_eq!(
            asked_of_systemd(machine, "postinst", &["configure", "0.1.0"]),
            [
                "daemon-reload",
                "--no-block try-restart electrode.service electrode-archive.service"
            ]
        );
    }

    #[test]
    fn a_purge_takes_state_and_secrets_and_a_removal_neither() {
        let machine = tempfile::tempdir().unwrap();
        let machine = machine.path();
        let ours = [
            "var/lib/private/electrode/promise",
            "etc/electrode/group-key",
            "etc/electrode/resp-users",
        ];
        for file in ours {
            place(machine, file, b"x", 0o600).unwrap();
        }
        asked_of_systemd(machine, "postrm", &["remove"]);
        assert!(ours.iter().all(|file| machine.join(file).exists()));
        asked_of_systemd(machine, "postrm", &["purge"]);
        for gone in ["var/lib/private/electrode", "etc/electrode"] {
            assert!(!machine.join(gone).exists(), "{gone}");
        }
    }
}
