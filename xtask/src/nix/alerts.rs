//! Checks that the `/proc` of each shipped unit hides no metric that an alert needs.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::cargo::root;
use crate::group;
use crate::tools::output_of;

pub(super) fn check<'u>(
    units: impl Iterator<Item = &'u String>,
    binary: &Path,
    folder: &Path,
) -> Result<()> {
    let alerts = fs::read_to_string(root().join("packaging/monitoring/alerts.yml"))?;
    let needed = &names(&alerts) & &metrics("rw", binary, folder)?;
    ensure!(
        needed.contains("electrode_memory_limit_bytes"),
        "{needed:?}"
    );
    let replicas = units.filter(|unit| unit.contains("\nType=notify\n"));
    for options in replicas
        .map(|unit| proc_options(unit))
        .collect::<BTreeSet<_>>()
    {
        let missing = &needed - &metrics(&options, binary, folder)?;
        ensure!(
            missing.is_empty(),
            "a unit mounts /proc with {options}, so the alerts on {missing:?} can't fire"
        );
    }
    Ok(())
}

/// The options with which systemd mounts a unit's `/proc`.
fn proc_options(unit: &str) -> String {
    let options = unit.lines().filter_map(|line| match line.split_once('=')? {
        ("ProtectProc", value) => Some(format!(",hidepid={value}")),
        ("ProcSubset", "pid") => Some(",subset=pid".into()),
        _ => None,
    });
    format!("rw{}", options.collect::<String>())
}

fn names(text: &str) -> BTreeSet<String> {
    let words = text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
    words
        .filter(|it| it.starts_with("electrode_"))
        .map(Into::into)
        .collect()
}

/// The metrics of a replica whose `/proc` has these options.
fn metrics(options: &str, binary: &Path, folder: &Path) -> Result<BTreeSet<String>> {
    let _ = fs::remove_dir_all(folder);
    fs::create_dir_all(folder)?;
    let configuration = group::configuration();
    let lines: Vec<&str> = configuration.lines().collect();
    fs::write(folder.join("config.txt"), lines[0])?;
    let [http, resp] = [1, 2].map(|it| lines[it].trim_start_matches("replica "));
    let script = format!(
        "mount -t proc -o {options} proc /proc && exec \"$0\" replica --config config.txt --index 0 {} --http {http} --resp {resp}",
        group::FLAGS
    );
    let mut command = Command::new("unshare");
    command.args([
        "--map-root-user",
        "--mount",
        "--pid",
        "--kill-child",
        "sh",
        "-c",
        &script,
    ]);
    let log = folder.join("log");
    command.arg(binary).current_dir(folder).stdin(Stdio::null());
    let _replica = group::Replica(command.stderr(fs::File::create(&log)?).spawn()?);
    let mut wait = Command::new(binary);
    wait.current_dir(folder);
    output_of(wait.args([
        "wait-normal",
        "--config",
        "config.txt",
        "--all",
        "--timeout",
        "120",
    ]))
    .with_context(|| fs::read_to_string(&log).unwrap_or_default())?;
    let mut stream = TcpStream::connect(http)?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
    let mut page = String::new();
    stream.read_to_string(&mut page)?;
    let samples = page.lines().filter(|line| !line.starts_with('#'));
    Ok(samples.flat_map(names).collect())
}
