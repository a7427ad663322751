//! The contents of a guest: busybox, bash and the network tools of this machine, the `electrode`
//! binary and tests, and the kernel's modules.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::architecture::Architecture;
use super::archive::Archive;
use super::kernels::{Fetched, succeed};
use crate::FEATURES;
use crate::cargo::{Executable, cargo, executables, root};
use crate::{deb, nix};

/// Tools that busybox supports only partly, or that scenarios need in their usual version.
const TOOLS: &[(&str, &str)] = &[
    ("bin/bash", "bash"),
    ("usr/local/bin/ip", "ip"),
    ("usr/local/bin/tc", "tc"),
];

/// Commands of `vm-tests/guest`.
const GUEST_COMMANDS: &[&str] = &[
    "systemctl",
    "journalctl",
    "electrode-binary",
    "electrode-options",
    "machine-reset",
];

/// The test programs that scenarios run: the folder of the package, the test's name there, and its
/// name in the guest.
const TESTS: &[(&str, &str, &str)] = &[
    ("bpf-asm", "bpf_asm", "bpf-asm-tests"),
    ("crates/dataplane", "kernel", "dataplane-kernel-tests"),
    ("testing/bpf-oracle", "oracle", "oracle-tests"),
    ("crates/cli", "system", "system-tests"),
];

/// Units of the NixOS modules and images, with the files that they name, from `nix`. Machines with
/// Debian's systemd run them.
const NIXOS: &[&str] = &[
    "golden/accelerated.service",
    "golden/accelerated-files.service",
    "golden/accelerated.config.txt",
    "golden/bench-everything.service",
    "golden/image.json",
    "golden/image.service",
    "golden/resizing.service",
    "golden/resizing.config.txt",
    "../nixos-modules/files.sh",
    "start-replica.sh",
];

/// The test programs that a guest gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tests {
    None,
    /// Those of [`TESTS`].
    Named,
    /// Those of the whole workspace, too.
    All,
}

/// The built binaries for the guests.
#[derive(Debug)]
pub(crate) struct Built {
    architecture: Architecture,
    electrode: PathBuf,
    tests: Vec<(&'static str, PathBuf)>,
    /// All programs, with [`Tests::All`].
    workspace: Vec<Executable>,
}

/// Builds the command and, if needed, the tests. The options are those of the whole test, so that
/// nothing is built twice.
pub(crate) fn build(architecture: Architecture, which: Tests) -> Result<Built> {
    let wanted = if which == Tests::None { &[] } else { TESTS };
    let mut arguments = vec!["test", "--no-run", "--workspace"];
    if which != Tests::All {
        // With `system` cargo builds the command, and with `oracle` it reuses the crates of `cargo xtask test`.
        for (_, name, _) in TESTS {
            arguments.extend(["--test", name]);
        }
    }
    arguments.extend(FEATURES);
    let mut command = cargo();
    architecture.select(command.args(arguments).arg("--quiet"));
    let built = executables(&mut command)?;
    let find = |folder: &str, name: &str, is_test: bool| {
        let folder = root().join(folder);
        let of = |built: &&Executable| {
            // A library's unit tests may have the name of its integration tests.
            built.folder == folder
                && built.name == name
                && built.is_test == is_test
                && !built.is_library
        };
        let found = built.iter().find(of).map(|built| built.path.clone());
        found.with_context(|| format!("cargo built no {name} of {}", folder.display()))
    };
    let mut tests = Vec::new();
    for (folder, name, command) in wanted {
        tests.push((*command, find(folder, name, true)?));
    }
    Ok(Built {
        architecture,
        electrode: find("crates/cli", "electrode", false)?,
        tests,
        workspace: if which == Tests::All {
            built
        } else {
            Vec::new()
        },
    })
}

/// Writes the initial file system for a machine with Debian on its disk: modules, the start of its
/// systemd, and Electrode's packages.
pub(crate) fn write_debian(
    path: &Path,
    kernel: &Fetched,
    built: &Built,
    previous: Option<&Path>,
    follows_manual: bool,
) -> Result<()> {
    let mut archive = Archive::default();
    for folder in ["proc", "sys", "dev", "run", "system"] {
        archive.folder(folder)?;
    }
    let mut programs = Programs::new(path, kernel, built.architecture);
    programs.add_tool(&mut archive, "bin/busybox", "busybox")?;
    programs.add_tool(&mut archive, "usr/local/bin/ip", "ip")?;
    archive.link("bin/sh", "busybox")?;
    archive.copy("init", &root().join("vm-tests/guest/init-debian"))?;
    // The package to install first, and the package to upgrade to.
    let folder = path.with_extension("packages");
    let previous = previous.unwrap_or(&built.electrode);
    let next = format!("{}+next", deb::VERSION);
    for (name, binary, version) in [
        ("electrode", previous, deb::VERSION),
        ("electrode-next", &built.electrode, next.as_str()),
    ] {
        let package = deb::package(binary, &folder, version, "gzip")?;
        archive.copy(&format!("packages/{name}.deb"), &package)?;
    }
    for path in NIXOS {
        let name = path.rsplit('/').next().unwrap_or(path);
        archive.copy(&format!("packages/{name}"), &root().join("nix").join(path))?;
    }
    for name in ["backups.md", "maintenance.md", "nixos.md", "production.md"] {
        let page = root().join("docs/operating").join(name);
        archive.copy(&format!("packages/{name}"), &page)?;
    }
    let mut firewall: &[&str] = &[];
    if follows_manual {
        let machines = nix::evaluate("vm-manual-debian.nix")?;
        archive.file("packages/manual.json", machines.as_bytes())?;
        let writer = root().join("vm-tests/scenarios/redis_writer.py");
        archive.copy("packages/redis_writer.py", &writer)?;
        firewall = &["nft_ct"];
    }
    add_modules(&mut archive, kernel, firewall)?;
    fs::write(path, archive.finish()?).with_context(|| format!("writing {}", path.display()))
}

/// Writes the root file system for a kernel. `previous` is an older build to upgrade from.
pub(crate) fn write(
    path: &Path,
    kernel: &Fetched,
    built: &Built,
    previous: Option<&Path>,
) -> Result<()> {
    let mut archive = Archive::default();
    for folder in ["proc", "sys", "dev", "run", "tmp", "etc", "root", "var/lib"] {
        archive.folder(folder)?;
    }
    let mut programs = Programs::new(path, kernel, built.architecture);
    programs.add_tool(&mut archive, "bin/busybox", "busybox")?;
    for (name, tool) in TOOLS {
        programs.add_tool(&mut archive, name, tool)?;
    }
    archive.link("bin/sh", "busybox")?;
    let guest = root().join("vm-tests/guest");
    archive.copy("init", &guest.join("init"))?;
    let unit = root().join("nix/golden/vm-replica.service");
    archive.copy("etc/vm-replica.service", &unit)?;
    for script in GUEST_COMMANDS {
        archive.copy(&format!("usr/local/bin/{script}"), &guest.join(script))?;
    }
    let current = "opt/electrode-current/bin/electrode";
    programs.add(&mut archive, current, &built.electrode)?;
    if let Some(previous) = previous {
        programs.add(
            &mut archive,
            "opt/electrode-previous/bin/electrode",
            previous,
        )?;
    }
    archive.link("usr/local/bin/electrode", &format!("/{current}"))?;
    for (command, path) in &built.tests {
        programs.add(&mut archive, &format!("usr/local/bin/{command}"), path)?;
    }
    if !built.workspace.is_empty() {
        add_workspace(&mut archive, &mut programs, &built.workspace)?;
    }
    add_modules(&mut archive, kernel, &[])?;
    let bytes = archive.finish()?;
    fs::write(path, bytes).with_context(|| format!("writing {}", path.display()))
}

fn add_modules(archive: &mut Archive, kernel: &Fetched, more: &[&str]) -> Result<()> {
    for (list, modules) in [("order", kernel.modules(more)?), ("cards", kernel.cards()?)] {
        let order: Vec<&str> = modules.iter().map(|(name, _)| name.as_str()).collect();
        archive.file(
            &format!("modules/{list}"),
            (order.join("\n") + "\n").as_bytes(),
        )?;
        for (name, object) in &modules {
            archive.file(&format!("modules/{name}.ko"), object)?;
        }
    }
    Ok(())
}

/// Adds all programs and the repository's files under their paths on this machine, where tests look
/// for them. `/tests` lists the test programs: package, name, folder and path, between tabs.
fn add_workspace(archive: &mut Archive, programs: &mut Programs, all: &[Executable]) -> Result<()> {
    let files = succeed(
        Command::new("git")
            .args(["ls-files", "-z"])
            .current_dir(root()),
    )?;
    for file in String::from_utf8(files.stdout)?.split_terminator('\0') {
        let file = root().join(file);
        archive.copy(&inside(&file), &file)?;
    }
    let mut list = String::new();
    for built in all {
        programs.add(archive, &inside(&built.path), &built.path)?;
        if built.is_test {
            let package = built.folder.strip_prefix(root())?.display();
            let (folder, path) = (built.folder.display(), built.path.display());
            list += &format!("{package}\t{}\t{folder}\t{path}\n", built.name);
        }
    }
    archive.file("tests", list.as_bytes())
}

/// The name in an archive for an absolute path.
fn inside(path: &Path) -> String {
    path.to_string_lossy().trim_start_matches('/').to_owned()
}

/// Programs with the libraries that they are linked with.
struct Programs {
    architecture: Architecture,
    /// The folder with tools and libraries, unless this machine's own serve.
    userland: Option<PathBuf>,
    /// A temporary file for stripped programs.
    scratch: PathBuf,
    libraries: BTreeSet<PathBuf>,
}

impl Programs {
    fn new(archive: &Path, kernel: &Fetched, architecture: Architecture) -> Programs {
        Programs {
            architecture,
            userland: architecture.is_foreign().then(|| kernel.unpacked.clone()),
            scratch: archive.with_extension("stripped"),
            libraries: BTreeSet::new(),
        }
    }

    fn add_tool(&mut self, archive: &mut Archive, name: &str, tool: &str) -> Result<()> {
        let from = match &self.userland {
            None => on_path(tool)?,
            Some(userland) => {
                let places = ["usr/bin", "usr/sbin"].map(|it| userland.join(it).join(tool));
                let found = places.into_iter().find(|place| place.is_file());
                found.with_context(|| format!("{}: no {tool}", userland.display()))?
            }
        };
        self.add(archive, name, &from)
    }

    fn add(&mut self, archive: &mut Archive, name: &str, from: &Path) -> Result<()> {
        archive.file(name, &self.stripped(from)?)?;
        for (name, library) in self.libraries_of(from)? {
            if self.libraries.insert(library.clone()) {
                archive.copy(&name, &library)?;
            }
        }
        Ok(())
    }

    /// The libraries for a program, each with its name in the archive.
    fn libraries_of(&self, program: &Path) -> Result<Vec<(String, PathBuf)>> {
        let Some(userland) = &self.userland else {
            let named = |library: PathBuf| (inside(&library), library);
            return Ok(libraries(program)?.into_iter().map(named).collect());
        };
        // ldd can't read foreign programs. So the guest gets all libraries, which are few.
        let folder = format!("usr/lib/{}-linux-gnu", self.architecture.name());
        let mut all = Vec::new();
        for entry in fs::read_dir(userland.join(folder))? {
            let entry = entry?;
            if entry.path().is_file() {
                all.push((format!("lib/{}", entry.file_name().display()), entry.path()));
            }
        }
        Ok(all)
    }

    /// A program without debug information, which is the largest part of it. Without `strip`, the
    /// program is unchanged.
    fn stripped(&self, program: &Path) -> Result<Vec<u8>> {
        let strip = Command::new(self.architecture.strip())
            .args(["--strip-debug", "-o"])
            .args([&self.scratch, program])
            .output();
        let read = match strip {
            Ok(output) if output.status.success() => &self.scratch,
            _ => program,
        };
        fs::read(read).with_context(|| read.display().to_string())
    }
}

/// The libraries that the dynamic linker would load for a program, with the linker itself; none for
/// a static program.
fn libraries(program: &Path) -> Result<Vec<PathBuf>> {
    let output = Command::new("ldd")
        .arg(program)
        .output()
        .context("starting ldd")?;
    let text = String::from_utf8_lossy(&output.stdout);
    if let Some(missing) = text.lines().find(|line| line.contains("not found")) {
        bail!("{}: {}", program.display(), missing.trim());
    }
    // "libc.so.6 => /lib/libc.so.6 (0x7f...)", "/lib64/ld-linux-x86-64.so.2 (0x7f...)".
    let paths = text
        .lines()
        .filter_map(|line| line.split_whitespace().find(|word| word.starts_with('/')));
    Ok(paths.map(PathBuf::from).collect())
}

/// The path of a command, also in `sbin`, which a user's PATH may lack.
fn on_path(command: &str) -> Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .chain(["/usr/sbin".into(), "/sbin".into()])
        .map(|folder| folder.join(command))
        .find(|file| file.is_file())
        .with_context(|| format!("{command} is missing"))
}
