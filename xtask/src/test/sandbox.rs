//! The environment of the flake's check `tests`, for test binaries that are built already: the files
//! that Git tracks, a user without root or network, and only the commands of `nix/inputs.json`.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use electrode_testkit::setup::{self, Setup};

use crate::cargo::{root, target};
use crate::nix::inputs;
use crate::tools::{self, output_of};

/// Where commands are looked for. PATH may have wrappers that need the rest of the machine.
const SYSTEM: [&str; 4] = ["/usr/bin", "/bin", "/usr/sbin", "/sbin"];

/// What those commands load.
const LIBRARIES: [&str; 4] = ["/usr/lib", "/usr/lib64", "/lib", "/lib64"];

/// As under `nohup`, and in a background job.
const IGNORING_SIGNALS: &str = r#"trap '' HUP INT QUIT; exec "$0" "$@""#;

/// The files that Nix gives a build in `/etc`.
const ETC: [(&str, &str); 3] = [
    (
        "passwd",
        "nixbld:x:1000:100:Nix build user:/build:/noshell\n",
    ),
    ("group", "nixbld:!:100:\n"),
    ("hosts", "127.0.0.1 localhost\n::1 localhost\n"),
];

/// The arguments of bubblewrap.
#[derive(Clone, Debug)]
pub(super) struct Sandbox(Vec<OsString>);

impl Sandbox {
    pub(super) fn prepare() -> Result<Sandbox> {
        for (command, package) in [
            ("bwrap", "bubblewrap"),
            ("git", "git"),
            ("ps", "procps"),
            ("xz", "xz-utils"),
            ("/usr/bin/python3", "python3"),
        ] {
            ensure!(
                tools::provided(command, package),
                "{command} is missing: sudo apt-get install {package}"
            );
        }
        let (target, folder) = (target()?, target()?.join("sandbox"));
        let _ = fs::remove_dir_all(&folder);
        for name in ["build", "etc"] {
            fs::create_dir_all(folder.join(name))?;
        }
        for (name, text) in ETC {
            fs::write(folder.join("etc").join(name), text)?;
        }
        copy_tracked_files(&folder.join("source"))?;

        let fixed = "--unshare-all --unshare-user --uid 1000 --gid 100 --hostname localhost \
                     --die-with-parent --proc /proc --dev /dev --tmpfs /tmp --clearenv \
                     --setenv HOME /homeless-shelter --setenv TMPDIR /build --setenv PATH /commands \
                     --setenv CARGO /commands/cargo --setenv CARGO_HOME /build/cargo --symlink /commands/sh /bin/sh";
        let mut sandbox = Sandbox(fixed.split_whitespace().map(Into::into).collect());
        for library in LIBRARIES {
            sandbox.add("--ro-bind-try", library, library);
        }
        sandbox.add("--ro-bind", folder.join("etc"), "/etc");
        // Debian's openssl has its configuration in /etc, and that of Nix in its package.
        sandbox.add("--setenv", "OPENSSL_CONF", "/dev/null");
        sandbox.add("--bind", folder.join("build"), "/build");
        sandbox.add("--bind", folder.join("source"), root());
        sandbox.add("--setenv", "CARGO_TARGET_DIR", &target);
        sandbox.add("--bind", &target, &target);
        for command in inputs::commands()? {
            let mut places = SYSTEM.iter().map(|it| Path::new(it).join(&command));
            let found = places.find(|it| it.is_file());
            let found = found.with_context(|| format!("nix/inputs.json: install {command}"))?;
            sandbox.add("--ro-bind", found, format!("/commands/{command}"));
        }
        let toolchain = output_of(Command::new("rustc").args(["--print", "sysroot"]))?;
        let toolchain = PathBuf::from(toolchain.trim());
        sandbox.add("--ro-bind", toolchain, "/toolchain");
        for tool in ["cargo", "rustc", "rustdoc"] {
            sandbox.add(
                "--symlink",
                format!("/toolchain/bin/{tool}"),
                format!("/commands/{tool}"),
            );
        }
        sandbox.0.extend(["--remount-ro".into(), "/".into()]);
        output_of(&mut sandbox.command(Path::new("true"), &root(), Setup::default()))
            .context("the sandbox needs user namespaces")?;
        Ok(sandbox)
    }

    fn add(&mut self, option: &str, from: impl Into<OsString>, to: impl Into<OsString>) {
        self.0.extend([option.into(), from.into(), to.into()]);
    }

    /// A test binary of the package in `directory`.
    pub(super) fn command(&self, binary: &Path, directory: &Path, setup: Setup) -> Command {
        let mut command = Command::new("bwrap");
        command.args(&self.0).arg("--chdir").arg(directory);
        command
            .args(["--setenv", "CARGO_MANIFEST_DIR"])
            .arg(directory);
        command.args(["--setenv", setup::VARIABLE, &setup.to_string()]);
        for name in ["ELECTRODE_TEST_SLOWNESS", "RUST_BACKTRACE"] {
            if let Some(value) = std::env::var_os(name) {
                command.args(["--setenv", name]).arg(value);
            }
        }
        command.args(["sh", "-c", IGNORING_SIGNALS]).arg(binary);
        command
    }
}

/// A flake's source is what Git tracks.
fn copy_tracked_files(to: &Path) -> Result<()> {
    let listed = output_of(
        Command::new("git")
            .current_dir(root())
            .args(["ls-files", "-z"]),
    )?;
    // Git also lists a file whose deletion isn't staged.
    for name in listed.split('\0').filter(|it| root().join(it).is_file()) {
        let copy = to.join(name);
        fs::create_dir_all(copy.parent().unwrap_or(to))?;
        fs::copy(root().join(name), copy).with_context(|| name.to_owned())?;
    }
    Ok(())
}
