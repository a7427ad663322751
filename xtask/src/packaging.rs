//! Runs what `packaging/` ships, and the units of the NixOS modules, as their consumers do. The tests are in `packaging/tests`.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;
use argh::FromArgs;

use crate::cargo::{Part, root, target};
use crate::reproduce::export;
use crate::tools::output_of;

/// 0.6.0, the last release whose groups are open by default. The upgrades start from it.
const LAST_OPEN: &str = "dd2306ed";

/// apply the Kubernetes manifests to an API server, and run their pods in namespaces (needs root, kube-apiserver, kubectl and etcd)
#[derive(FromArgs, Debug)]
#[argh(subcommand, name = "kubernetes")]
pub(crate) struct Kubernetes {}

pub(crate) fn kubernetes() -> Result<()> {
    Part::new("build").cargo(&["build", "--release", "--package", "electrode-cli"])?;
    let earlier = target()?.join("kubernetes");
    export(LAST_OPEN, &earlier)?;
    let binary = target()?.join("release/electrode");
    run("test_api_server.py", &[binary, earlier])
}

fn run(test: &str, arguments: &[PathBuf]) -> Result<()> {
    // Debian's own Python has the modules of its packages.
    let mut python = Command::new("/usr/bin/python3");
    let script = root().join("packaging/tests").join(test);
    print!(
        "{}",
        output_of(python.arg("-B").arg(script).args(arguments))?
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use electrode_testkit::{require, require_root, require_tool};

    use super::*;
    use crate::{chaos, deb};

    const YAML: &str = "/usr/lib/python3/dist-packages/yaml/__init__.py";
    const COMPOSE: &[&str] = &[YAML];
    const KUBERNETES: &[&str] = &[YAML, "kubectl", "openssl"];
    const DEBIAN: &[&str] = &["/usr/bin/python3", "dpkg-deb", "/usr/lib/systemd/systemd"];
    const NIXOS: &[&str] = &["/usr/bin/python3", "openssl", "/usr/lib/systemd/systemd"];

    /// The binary of this build, if the test can run.
    fn binary(tools: &[&str]) -> Option<PathBuf> {
        let binary = target().unwrap().join("ci/electrode");
        let is_ready = require_root()
            && tools.iter().all(|tool| require_tool(tool))
            && require(binary.is_file(), &format!("needs {}", binary.display()));
        is_ready.then_some(binary)
    }

    fn package(source: &Path, binary: &Path, folder: &Path) -> PathBuf {
        deb::package_of(source, binary, folder, deb::VERSION, "none").unwrap()
    }

    mod defaults {
        use super::*;

        #[test]
        fn compose_loses_nothing_and_admits_no_stranger() {
            if let Some(binary) = binary(COMPOSE) {
                run("test_compose.py", &[binary]).unwrap();
            }
        }

        #[test]
        fn kubernetes_loses_nothing_and_admits_no_stranger() {
            if let Some(binary) = binary(KUBERNETES) {
                run("test_kubernetes.py", &[binary]).unwrap();
            }
        }

        #[test]
        fn the_debian_package_loses_nothing_and_admits_no_stranger() {
            if let Some(binary) = binary(DEBIAN) {
                let folder = tempfile::tempdir().unwrap();
                let package = package(&root(), &binary, folder.path());
                run("test_debian.py", &[binary, package]).unwrap();
            }
        }

        #[test]
        fn the_nixos_module_and_the_images_lose_nothing_and_admit_no_stranger() {
            if let Some(binary) = binary(NIXOS) {
                run("test_nixos.py", &[binary]).unwrap();
            }
        }
    }

    /// One test, since each part needs the same build of the earlier release.
    #[test]
    fn an_open_group_upgrades_by_every_entry_point() {
        let Some(binary) = binary(&[KUBERNETES, DEBIAN].concat()) else {
            return;
        };
        let earlier_binary = chaos::release(LAST_OPEN).unwrap();
        run("test_nixos.py", &[binary.clone(), earlier_binary.clone()]).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        let earlier_tree = folder.join("source");
        export(LAST_OPEN, &earlier_tree).unwrap();
        let earlier_package = package(&earlier_tree, &earlier_binary, &folder.join("earlier"));
        let package = package(&root(), &binary, &folder.join("present"));
        let arguments = [binary.clone(), earlier_tree, earlier_binary];
        run("test_compose.py", &arguments).unwrap();
        run("test_kubernetes.py", &arguments).unwrap();
        run("test_debian.py", &[binary, package, earlier_package]).unwrap();
    }
}
