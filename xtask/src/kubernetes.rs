//! `cargo xtask kubernetes` tests the manifests in `packaging/kubernetes`.

use std::process::Command;

use anyhow::{Context, Result};
use argh::FromArgs;

use crate::cargo::{CargoFailed, Part, root, target};

/// apply the Kubernetes manifests to an API server, and run their pods in namespaces (needs root, kube-apiserver, kubectl and etcd)
#[derive(FromArgs, Debug)]
#[argh(subcommand, name = "kubernetes")]
pub(crate) struct Kubernetes {}

pub(crate) fn run() -> Result<()> {
    Part::new("build").cargo(&["build", "--release", "--package", "electrode-cli"])?;
    let mut test = Command::new("python3");
    test.arg("-B")
        .arg(root().join("packaging/kubernetes/tests/test_group.py"));
    let status = test.arg(target()?.join("release/electrode")).status();
    match status.context("starting python3")?.success() {
        true => Ok(()),
        false => Err(CargoFailed::new("Kubernetes test").into()),
    }
}
