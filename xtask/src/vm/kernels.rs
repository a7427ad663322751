//! Fetches Debian's kernels with apt into `target/vm`, with the modules that a guest needs.
//!
//! apt verifies the packages with Debian's keyring. It uses a separate list of sources for each
//! kernel, and doesn't change the machine's own lists. Kernels that are already there are not
//! fetched again.

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::{Context, Result, bail};

use super::apt::Apt;
use super::architecture::Architecture;

/// A kernel that scenarios can run on.
#[derive(Debug)]
pub(crate) struct Kernel {
    /// Its name in the scenarios and on the command line.
    pub(crate) name: &'static str,
    /// The processors that it runs on.
    pub(crate) architecture: Architecture,
    /// The Debian suite that contains it.
    suite: &'static str,
    /// The package that depends on the suite's current kernel.
    package: &'static str,
    /// Whether the suite has security updates of its own.
    security: bool,
    /// If this entry is a machine with the suite's own systemd: the name of the entry whose
    /// packages it uses.
    below_systemd: Option<&'static str>,
    /// Whether that machine has cloud-init and SSH, too.
    pub(crate) cloud: bool,
}

/// The kernels, the oldest first. The oldest one has no 64-bit atomics in BPF, so everything runs
/// in user space there. The last entries are complete Debian systems with systemd.
pub(crate) const KERNELS: &[Kernel] = &[
    Kernel::small("5.10", "bullseye"),
    Kernel::small("6.1", "bookworm"),
    Kernel::small("6.12", "trixie"),
    Kernel {
        security: false,
        ..Kernel::small("newest", "sid")
    },
    Kernel {
        package: "linux-image-amd64",
        ..Kernel::small("6.12-cards", "trixie")
    },
    Kernel {
        package: "linux-image-cloud-arm64",
        architecture: Architecture::Aarch64,
        ..Kernel::small("6.12-aarch64", "trixie")
    },
    Kernel {
        below_systemd: Some("6.1"),
        ..Kernel::small("debian-12", "bookworm")
    },
    Kernel {
        below_systemd: Some("6.12"),
        ..Kernel::small("debian-13", "trixie")
    },
    Kernel {
        below_systemd: Some("6.12"),
        cloud: true,
        ..Kernel::small("debian-13-cloud", "trixie")
    },
];

/// The packages for a guest that can't run this machine's programs.
const USERLAND: &[&str] = &["busybox-static", "bash", "iproute2", "libgcc-s1"];

pub(super) const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";

pub(super) const DEBIAN: &str = "http://deb.debian.org/debian";

/// The modules that guests load, in this order. Their dependencies are loaded first automatically.
pub(crate) const MODULES: &[&str] = &[
    "virtio_pci",
    "virtio_console",
    "virtio_blk",
    "crc32c_generic",
    "ext4",
    "virtio_net",
    "veth",
    "bridge",
    "sch_ingress",
    "cls_bpf",
    "sch_netem",
    "8021q",
    "qemu_fw_cfg",
];

/// The drivers of cards and bonds that scenarios load themselves, where the kernel has them.
const CARDS: &[&str] = &["vmxnet3", "e1000e", "igb", "bonding"];

/// A kernel on this machine's disk.
#[derive(Debug)]
pub(crate) struct Fetched {
    /// The release, as `uname -r` prints it.
    pub(crate) release: String,
    /// The image to boot.
    pub(crate) image: PathBuf,
    /// The folder in which the packages were unpacked.
    pub(crate) unpacked: PathBuf,
    /// The folder with its modules.
    modules: PathBuf,
}

/// The kernel with this name. The error lists all names.
pub(crate) fn by_name(name: &str) -> Result<&'static Kernel> {
    KERNELS
        .iter()
        .find(|kernel| kernel.name == name)
        .with_context(|| {
            let names: Vec<_> = KERNELS.iter().map(|kernel| kernel.name).collect();
            format!("no kernel {name}; there are {}", names.join(", "))
        })
}

impl Kernel {
    /// A suite's small variant for virtual machines. The full one has the drivers of real network
    /// cards.
    const fn small(name: &'static str, suite: &'static str) -> Kernel {
        Kernel {
            name,
            architecture: Architecture::X86_64,
            suite,
            package: "linux-image-cloud-amd64",
            security: true,
            below_systemd: None,
            cloud: false,
        }
    }

    /// The suite whose systemd runs on it, if any.
    pub(crate) fn system(&self) -> Option<&'static str> {
        self.below_systemd.map(|_| self.suite)
    }

    /// The kernel from `folder`. It is fetched first if it isn't there.
    pub(crate) fn provide(&self, folder: &Path) -> Result<Fetched> {
        let folder = folder.join(self.below_systemd.unwrap_or(self.name));
        let unpacked = folder.join("unpacked");
        if !unpacked.is_dir() {
            let mirror = mirror("Debian").unwrap_or_else(|| DEBIAN.to_owned());
            self.fetch(&mirror, &folder, &unpacked)
                .with_context(|| format!("kernel {} from Debian {}", self.name, self.suite))?;
        }
        find(&unpacked).with_context(|| {
            format!(
                "kernel {}: remove {} to fetch it again",
                self.name,
                folder.display()
            )
        })
    }

    fn fetch(&self, mirror: &str, folder: &Path, unpacked: &Path) -> Result<()> {
        println!("fetching kernel {} (Debian {})", self.name, self.suite);
        if !Path::new(KEYRING).exists() {
            bail!("{KEYRING} is missing: apt-get install debian-archive-keyring");
        }
        let apt = Apt::new(folder, &self.sources(mirror), self.architecture)?;
        apt.run("apt-get", &["update", "-qq"])?;
        let mut packages = apt.depends(self.package)?;
        let Some(image) = packages.first().cloned() else {
            bail!("{} names no kernel", self.package);
        };
        // The newest kernels have their image and their modules in separate packages.
        packages.extend(apt.depends(&image)?);
        let mut download = vec!["download"];
        download.extend(packages.iter().map(String::as_str));
        apt.run("apt-get", &download)?;
        if self.architecture.is_foreign() {
            apt.download_with_dependencies(USERLAND)?;
        }
        let partial = folder.join("partial");
        let _ = fs::remove_dir_all(&partial);
        for entry in fs::read_dir(&apt.downloads)? {
            let package = entry?.path();
            if package.extension().is_none_or(|it| it != "deb") {
                continue;
            }
            let mut unpack = Command::new("dpkg-deb");
            unpack.arg("--extract").arg(&package).arg(&partial);
            succeed(&mut unpack)?;
        }
        fs::rename(&partial, unpacked)?;
        // The lists and packages are no longer needed, and they are large.
        for used in [&apt.state, &apt.downloads] {
            fs::remove_dir_all(used).with_context(|| used.display().to_string())?;
        }
        Ok(())
    }

    fn sources(&self, mirror: &str) -> String {
        let security = mirror_security()
            .unwrap_or_else(|| format!("{}-security", mirror.trim_end_matches('/')));
        let architecture = self.architecture.debian();
        let entry = |uri: &str, suite: &str| {
            format!(
                "Types: deb\nURIs: {uri}\nSuites: {suite}\nComponents: main\nArchitectures: {architecture}\nSigned-By: {KEYRING}\n\n"
            )
        };
        let mut text = entry(mirror, self.suite);
        if self.security {
            text.push_str(&entry(&security, &format!("{}-security", self.suite)));
        }
        text
    }
}

impl Fetched {
    /// The guest's modules as (name, object), in the order in which they have to be loaded. Modules
    /// that are built into the kernel are left out.
    pub(crate) fn modules(&self, more: &[&str]) -> Result<Vec<(String, Vec<u8>)>> {
        self.search(&[MODULES, more].concat())
    }

    /// The drivers of network cards in the same form.
    pub(crate) fn cards(&self) -> Result<Vec<(String, Vec<u8>)>> {
        self.search(CARDS)
    }

    fn search(&self, names: &[&str]) -> Result<Vec<(String, Vec<u8>)>> {
        let mut files = Vec::new();
        list(&self.modules, &mut files)?;
        let mut found = Search {
            files,
            seen: HashSet::new(),
            order: Vec::new(),
        };
        for name in names {
            found.add(name)?;
        }
        Ok(found.order)
    }
}

/// Finds modules by name, with their dependencies.
struct Search {
    files: Vec<PathBuf>,
    seen: HashSet<String>,
    order: Vec<(String, Vec<u8>)>,
}

impl Search {
    fn add(&mut self, name: &str) -> Result<()> {
        if !self.seen.insert(name.to_owned()) {
            return Ok(());
        }
        let Some(path) = self
            .files
            .iter()
            .find(|path| module_name(path).as_deref() == Some(name))
        else {
            // The module is built in. If it is really missing, the guest reports that when it needs
            // it.
            return Ok(());
        };
        let object = decompressed(path)?;
        for dependency in dependencies(&object) {
            self.add(&dependency.replace('-', "_"))?;
        }
        self.order.push((name.to_owned(), object));
        Ok(())
    }
}

/// `virtio_net` for `.../virtio-net.ko.xz`. File names may have hyphens or underscores; the kernel
/// uses underscores.
fn module_name(path: &Path) -> Option<String> {
    let (name, _) = path.file_name()?.to_str()?.split_once(".ko")?;
    Some(name.replace('-', "_"))
}

fn decompressed(path: &Path) -> Result<Vec<u8>> {
    if path.extension().is_some_and(|extension| extension == "xz") {
        let mut xz = Command::new("xz");
        return Ok(succeed(xz.args(["--decompress", "--stdout"]).arg(path))?.stdout);
    }
    fs::read(path).with_context(|| path.display().to_string())
}

/// The dependencies in the module's section `.modinfo`, which consists of zero-terminated strings.
fn dependencies(object: &[u8]) -> Vec<String> {
    const KEY: &[u8] = b"\0depends=";
    let Some(at) = object.windows(KEY.len()).position(|bytes| bytes == KEY) else {
        return Vec::new();
    };
    let value = object[at + KEY.len()..].split(|&byte| byte == 0);
    let value = value.into_iter().next().unwrap_or_default();
    let names = value.split(|&byte| byte == b',');
    names
        .filter(|name| !name.is_empty())
        .map(|name| String::from_utf8_lossy(name).into_owned())
        .collect()
}

fn find(unpacked: &Path) -> Result<Fetched> {
    for modules in ["lib/modules", "usr/lib/modules"] {
        let Ok(mut releases) = fs::read_dir(unpacked.join(modules)) else {
            continue;
        };
        let Some(release) = releases.next() else {
            continue;
        };
        let release = release?;
        let name = release.file_name().to_string_lossy().into_owned();
        let images = [
            unpacked.join("boot").join(format!("vmlinuz-{name}")),
            release.path().join("vmlinuz"),
        ];
        let image = images.into_iter().find(|image| image.is_file());
        return Ok(Fetched {
            image: image.with_context(|| format!("no image of {name}"))?,
            modules: release.path().join("kernel"),
            unpacked: unpacked.to_owned(),
            release: name,
        });
    }
    bail!("no modules under {}", unpacked.display())
}

fn list(folder: &Path, files: &mut Vec<PathBuf>) -> Result<()> {
    for entry in fs::read_dir(folder).with_context(|| folder.display().to_string())? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            list(&entry.path(), files)?;
        } else {
            files.push(entry.path());
        }
    }
    Ok(())
}

/// The mirror from which this machine gets Debian's packages, if it does.
pub(super) fn mirror(label: &str) -> Option<String> {
    let output = Command::new("apt-get")
        .args(["indextargets", "--format", "$(LABEL) $(REPO_URI)"])
        .arg("Created-By: Packages")
        .output()
        .ok()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    text.lines().find_map(|line| {
        let (of, uri) = line.rsplit_once(' ')?;
        (of == label).then(|| uri.to_owned())
    })
}

fn mirror_security() -> Option<String> {
    mirror("Debian-Security")
}

/// Runs a command. If it fails, the error contains its output.
pub(super) fn succeed(command: &mut Command) -> Result<Output> {
    let described = command.get_program().to_string_lossy().into_owned();
    let output = command
        .output()
        .with_context(|| format!("starting {described}"))?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        bail!("{described}: {}", complaint(&said));
    }
    Ok(output)
}

/// The most useful line of a command's error output. apt marks its errors among warnings; for other
/// commands it is the last line.
fn complaint(said: &str) -> &str {
    let lines = || said.lines().map(str::trim).filter(|line| !line.is_empty());
    let error = lines().find(|line| line.starts_with("E: "));
    error.or_else(|| lines().next_back()).unwrap_or("it failed")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kernel_that_cannot_be_had_is_named_in_one_line() {
        if !Path::new(KEYRING).exists() || !crate::tools::present("apt-get") {
            electrode_testkit::skip("fetching kernels needs apt and Debian's keyring");
            return;
        }
        let folder = tempfile::tempdir().unwrap();
        let kernel = by_name("6.1").unwrap();
        let unpacked = folder.path().join("unpacked");
        let nowhere = "file:///nowhere/debian";
        let error = kernel.fetch(nowhere, folder.path(), &unpacked).unwrap_err();
        let error = error.to_string();
        assert!(error.starts_with("apt-get: E: "), "{error}");
        assert!(error.contains("/nowhere/debian"), "{error}");
        assert_eq!(error.lines().count(), 1, "{error}");
        assert!(!unpacked.exists());
    }

    #[test]
    fn of_what_a_command_says_the_error_is_shown() {
        let said = "W: a warning\nE: no such package\nE: and more\n";
        assert_eq!(complaint(said), "E: no such package");
        assert_eq!(complaint("first\nlast\n\n"), "last");
        assert_eq!(complaint(""), "it failed");
    }

    #[test]
    fn a_modules_dependencies_are_read_from_it() {
        let object = b"\x7fELF...\0license=GPL\0depends=failover,net-failover\0name=x\0";
        assert_eq!(dependencies(object), ["failover", "net-failover"]);
        assert!(dependencies(b"\0depends=\0name=x\0").is_empty());
        assert!(dependencies(b"nothing").is_empty());
    }

    #[test]
    fn modules_are_named_with_and_without_compression() {
        let name = |path: &str| module_name(Path::new(path)).unwrap_or_default();
        assert_eq!(name("a/veth.ko"), "veth");
        assert_eq!(name("a/net-failover.ko.xz"), "net_failover");
        assert_eq!(name("a/modules.dep"), "");
    }

    #[test]
    fn an_unknown_kernel_is_answered_by_those_that_exist() {
        let error = by_name("4.19").unwrap_err().to_string();
        assert!(error.contains("4.19") && error.contains("6.12"), "{error}");
    }
}
