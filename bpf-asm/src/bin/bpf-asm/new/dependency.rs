//! How a new project gets this library, so that it also builds on other machines.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The directory of the copy in a project.
const VENDORED: &str = "vendor/bpf-asm";
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Where the library comes from.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Dependency {
    /// The published version.
    Registry,
    /// A repository that other machines can reach.
    Git { url: String, rev: String },
    /// A copy of this directory in the project.
    Copy(PathBuf),
}

impl Dependency {
    /// The library that this command was built from.
    pub(super) fn of_this_command() -> io::Result<Dependency> {
        // `cargo install` lists the sources of its commands beside their directory.
        let command = std::env::current_exe().ok();
        let root = command.as_deref().and_then(|path| path.ancestors().nth(2));
        let installed = root.and_then(|root| fs::read_to_string(root.join(".crates.toml")).ok());
        let source = Path::new(env!("CARGO_MANIFEST_DIR"));
        Dependency::of(&installed.unwrap_or_default(), source)
    }

    fn of(installed: &str, source: &Path) -> io::Result<Dependency> {
        let start = format!("\"bpf-asm {VERSION} (");
        let mut lines = installed.lines();
        let origin = lines.find_map(|line| Some(line.strip_prefix(&start)?.split_once(")\"")?.0));
        let origin = origin.unwrap_or_default();
        if let Some((url, rev)) = origin
            .strip_prefix("git+")
            .and_then(|it| it.split_once('#'))
            && is_shareable(url)
        {
            let url = url.split_once('?').map_or(url, |(url, _branch)| url);
            return Ok(Dependency::Git {
                url: url.to_owned(),
                rev: rev.to_owned(),
            });
        }
        let is_registry = origin.starts_with("registry+") || origin.starts_with("sparse+");
        // Cargo adds that file to published packages.
        if is_registry || source.join("Cargo.toml.orig").exists() {
            Ok(Dependency::Registry)
        } else if source.join("src/lib.rs").exists() {
            Ok(Dependency::Copy(source.to_owned()))
        } else {
            Err(io::Error::other(format!(
                "the library's source is no longer in {}: install this command again from a clone",
                source.display()
            )))
        }
    }

    /// Its value in `Cargo.toml`.
    pub(super) fn in_manifest(&self) -> String {
        match self {
            Dependency::Registry => format!("{VERSION:?}"),
            Dependency::Git { url, rev } => format!("{{ git = {url:?}, rev = {rev:?} }}"),
            Dependency::Copy(_) => format!("{{ path = {VENDORED:?} }}"),
        }
    }

    /// Writes the files that it needs into a project. Returns a line that reports them.
    pub(super) fn install(&self, project: &Path) -> io::Result<String> {
        let Dependency::Copy(source) = self else {
            return Ok(String::new());
        };
        let to = project.join(VENDORED);
        copy_library(&source.join("src"), &to.join("src"))?;
        copy_library(&source.join("macros/src"), &to.join("macros/src"))?;
        for name in ["README.md", "LICENSE-APACHE", "LICENSE-MIT"] {
            fs::write(to.join(name), fs::read(source.join(name))?)?;
        }
        let library = include_str!("../../../../template/vendored.toml.txt");
        let macros = include_str!("../../../../template/vendored-macros.toml.txt");
        for (name, manifest) in [("Cargo.toml", library), ("macros/Cargo.toml", macros)] {
            fs::write(to.join(name), manifest.replace("{{version}}", VERSION))?;
        }
        Ok(format!(
            "copied the library to {VENDORED}, because its source is local to this machine\n"
        ))
    }
}

/// Whether a URL means the same on other machines, and contains no credentials.
fn is_shareable(url: &str) -> bool {
    let Some((scheme, rest)) = url.split_once("://") else {
        return false;
    };
    let authority = rest.split('/').next().unwrap_or_default();
    let user = authority.rsplit_once('@').map(|(user, _host)| user);
    scheme != "file" && user.is_none_or(|user| scheme == "ssh" && !user.contains(':'))
}

/// Copies source files without the command's. The copies are writable.
fn copy_library(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if !from.is_dir() {
            fs::write(to, fs::read(from)?)?;
        } else if entry.file_name() != "bin" {
            copy_library(&from, &to)?;
        }
    }
    Ok(())
}
