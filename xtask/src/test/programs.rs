//! Installs the programs of `testing/system/redis/programs`.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::cargo::{root, target};
use crate::{python, tools};

/// Commands or files, with their Debian packages.
const DEBIAN: &[(&str, &str)] = &[
    ("curl", "curl"),
    ("go", "golang-go"),
    (
        "/usr/share/gocode/src/gopkg.in/redis.v5/redis.go",
        "golang-gopkg-redis.v5-dev",
    ),
    ("haproxy", "haproxy"),
    ("php", "php-cli"),
    ("/usr/share/doc/php-redis/copyright", "php-redis"),
    ("prometheus-redis-exporter", "prometheus-redis-exporter"),
    ("sidekiq", "ruby-sidekiq"),
];

/// Installs the pinned versions below the target directory, unless they are there.
pub(super) fn install() -> Result<()> {
    for (command, package) in DEBIAN {
        ensure!(
            tools::provided(command, package),
            "{command} is missing: sudo apt-get install {package}"
        );
    }
    // Debian's is too old. npm checks the version.
    ensure!(
        tools::present("npm"),
        "npm is missing: install Node.js 26 or later"
    );
    let read = |name: &str| {
        let path = root().join("testing/system/redis/programs").join(name);
        fs::read_to_string(&path).with_context(|| path.display().to_string())
    };
    let (requirements, packages) = (read("requirements.txt")?, read("package.json")?);
    let (writer, cluster) = (read("clients/writer.go")?, read("cluster.go")?);
    let directory = target()?.join("tools/programs");
    let (stamp, versions) = (
        directory.join("versions"),
        requirements.clone() + &packages + &writer + &cluster,
    );
    if fs::read_to_string(&stamp).is_ok_and(|installed| installed == versions) {
        return Ok(());
    }
    let requirements: Vec<_> = requirements.lines().collect();
    python::install(&directory.join("python"), &requirements)?;
    fs::write(directory.join("package.json"), packages)?;
    let mut npm = Command::new("npm");
    npm.args(["install", "--ignore-scripts", "--no-audit", "--no-fund"]);
    npm.arg("--engine-strict");
    tools::output_of(npm.current_dir(&directory))?;
    for (name, source) in [("go-writer", writer), ("go-cluster", cluster)] {
        fs::write(directory.join("main.go"), source)?;
        let mut go = Command::new("go");
        go.args(["build", "-o", name, "main.go"]);
        go.envs([("GO111MODULE", "off"), ("GOPATH", "/usr/share/gocode")]);
        tools::output_of(
            go.env("GOCACHE", directory.join("go"))
                .current_dir(&directory),
        )?;
    }
    fs::write(&stamp, versions).with_context(|| stamp.display().to_string())
}
