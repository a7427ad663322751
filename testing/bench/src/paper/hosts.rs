//! The hosts of the evaluation, and a group's run on them.

use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use electrode_lab::{Lab, PORT};
use electrode_load::bench::BenchReport;
use serde_json::Value;

use super::shell::{Shell, quoted};
use super::{CLIENTS, PROGRAMS, Point, Setting};
use crate::measured::until_started;

/// The largest group of the evaluation.
const MOST_REPLICAS: usize = 7;

/// Prints the nanoseconds that each thread of the replica has run, and fails if it has exited. A
/// thread may end meanwhile.
const CPU: &str = "cut -d ' ' -f 1 /proc/$pid/task/*/schedstat 2>/dev/null; kill -0 $pid";

/// A host before its shell starts: its name in errors, and the command that starts the shell.
type Login = (String, Command);

/// A shell on each host. Fields are dropped in this order.
pub(super) struct Hosts {
    /// Each replica's address, as in a configuration file.
    replicas: Vec<(String, Shell)>,
    client: Shell,
    /// The `electrode` command, as a word of a script.
    electrode: String,
    /// The replicas' `--hook`.
    pub(super) hook: String,
    _lab: Option<Lab>,
}

impl Hosts {
    /// Creates the hosts as network namespaces.
    pub(super) fn in_lab(binary: &Path) -> Result<Hosts> {
        let lab = Lab::new("paper").context("creating network namespaces")?;
        let login = |host: &electrode_lab::Host| {
            let mut shell = host.command("sh");
            // After an interrupt the lab kills the shells, and removes this directory.
            shell.env("TMPDIR", lab.scratch());
            (host.name().to_owned(), shell)
        };
        let hosts = lab.replica_hosts(MOST_REPLICAS)?;
        let replicas = hosts.iter();
        let replicas = replicas.map(|host| (format!("{}:{PORT}", host.ipv4()), login(host)));
        let client = login(&lab.host("client")?);
        Hosts::start(replicas.collect(), client, binary, Some(lab))
    }

    /// Connects to the hosts that a file lists.
    pub(super) fn of_file(file: &Path, binary: Option<&Path>) -> Result<Hosts> {
        let place = || format!("--hosts {}", file.display());
        let text = std::fs::read_to_string(file).with_context(place)?;
        let (replicas, client) = parse(&text).with_context(place)?;
        let binary = binary.unwrap_or(Path::new("electrode"));
        Hosts::start(replicas, client, binary, None).with_context(place)
    }

    fn start(
        replicas: Vec<(String, Login)>,
        client: Login,
        binary: &Path,
        lab: Option<Lab>,
    ) -> Result<Hosts> {
        let electrode = quoted(binary.to_str().context("--binary: the path isn't UTF-8")?);
        let start = |(name, command): Login| -> Result<Shell> {
            let mut shell = Shell::start(&name, command)?;
            let runs = shell.run(&format!("{electrode} --help >/dev/null"));
            runs.context("install electrode on every host, or give its path there with --binary")?;
            Ok(shell)
        };
        let replicas = replicas.into_iter();
        let replicas = replicas.map(|(address, login)| Ok((address, start(login)?)));
        Ok(Hosts {
            replicas: replicas.collect::<Result<_>>()?,
            client: start(client)?,
            electrode,
            hook: "xdp".into(),
            _lab: lab,
        })
    }

    /// The number of hosts for replicas.
    pub(super) fn count(&self) -> usize {
        self.replicas.len()
    }

    /// Starts a new group, measures it with each of [`CLIENTS`], and stops it.
    pub(super) fn run(&mut self, setting: Setting, length: Duration) -> Result<Vec<Point>> {
        self.start_group(setting)?;
        let points = self.measure(setting, length);
        let logs = self.on_replicas(setting, |_| r#"tail -n 5 "$dir/log"; stop"#.into())?;
        points.with_context(|| format!("the replicas' logs end with:\n{}\n", logs.join("\n")))
    }

    /// Runs a script on the group's hosts, all at once. Returns what each printed.
    fn on_replicas(
        &mut self,
        setting: Setting,
        script: impl Fn(usize) -> String,
    ) -> Result<Vec<String>> {
        let replicas = &mut self.replicas[..setting.replicas];
        for (index, (_, shell)) in replicas.iter_mut().enumerate() {
            shell.send(&script(index))?;
        }
        // Every shell's output is read, also after a failure, so that none is left for the next script.
        let printed: Vec<_> = replicas.iter_mut().map(|it| it.1.receive()).collect();
        printed.into_iter().collect()
    }

    fn start_group(&mut self, setting: Setting) -> Result<()> {
        let mut config = String::new();
        for (address, _) in &self.replicas[..setting.replicas] {
            writeln!(config, "replica {address}")?;
        }
        let configure = format!(r#"printf %s {} >"$dir/config.txt""#, quoted(&config));
        self.client.run(&configure)?;
        let replica = format!(
            r#"{} replica --config "$dir/config.txt" --state-dir "$dir/state" --durability memory --insecure --app {} --accelerate {} --hook {} {}"#,
            self.electrode,
            if setting.op == "echo" { "null" } else { "kv" },
            PROGRAMS[setting.programs].1,
            quoted(&self.hook),
            if setting.batching {
                ""
            } else {
                "--no-batching"
            },
        );
        let start =
            |index| format!(r#"{configure}; {replica} --index {index} >"$dir/log" 2>&1 & pid=$!"#);
        self.on_replicas(setting, start).map(drop)
    }

    fn measure(&mut self, setting: Setting, length: Duration) -> Result<Vec<Point>> {
        let mut has_exited = Ok(());
        until_started("the group", || {
            has_exited = self.cpu(setting).map(drop);
            match has_exited {
                Ok(()) => self.primary(setting).map(drop),
                Err(_) => Ok(()),
            }
        })?;
        has_exited.context("a replica has exited")?;
        // This fills the caches, so that the first point doesn't include the start.
        self.load(setting, 8, Duration::from_millis(200))?;
        let mut points = Vec::new();
        for clients in CLIENTS {
            let (primary, before) = (self.primary(setting)?, self.cpu(setting)?);
            let report = self.load(setting, clients, length)?;
            let after = self.cpu(setting)?.into_iter().zip(before);
            let each = |(after, before): (f64, f64)| (after - before) / report.requests as f64;
            let cpu: Vec<f64> = after.map(each).collect();
            points.push(Point {
                rate: report.requests_per_s,
                p50: report.p50_us,
                p99: report.p99_us,
                primary_cpu: cpu[primary],
                replicas_cpu: cpu.iter().sum(),
            });
        }
        Ok(points)
    }

    /// Runs a subcommand on the clients' host, and returns its JSON.
    fn ask(&mut self, subcommand: &str) -> Result<Value> {
        let printed = self.client.run(&format!(
            r#"{} {subcommand} --json --config "$dir/config.txt""#,
            self.electrode
        ))?;
        let json = printed.lines().find(|line| line.starts_with('{'));
        serde_json::from_str(json.unwrap_or_default())
            .with_context(|| format!("electrode {subcommand} printed {printed:?}"))
    }

    /// The primary's index, if all replicas are normal and use the setting's programs.
    fn primary(&mut self, setting: Setting) -> Result<usize> {
        let status = self.ask("status")?;
        let replicas = status["replicas"].as_array().context("no replicas")?;
        for (index, it) in replicas.iter().enumerate() {
            ensure!(it["status"] == "normal", "replica {index} isn't normal");
            let is_armed = it["accelerated"]["armed"] == true;
            ensure!(
                is_armed || setting.programs == 0,
                "replica {index} doesn't use its programs"
            );
        }
        let primary = replicas.iter().position(|it| it["role"] == "primary");
        primary.context("the group has no primary")
    }

    fn load(&mut self, setting: Setting, clients: usize, length: Duration) -> Result<BenchReport> {
        let (op, seconds) = (setting.op, length.as_secs_f64());
        let report = self.ask(&format!(
            "bench --op {op} --clients {clients} --seconds {seconds}"
        ))?;
        Ok(serde_json::from_value(report)?)
    }

    /// The microseconds that each replica has run.
    fn cpu(&mut self, setting: Setting) -> Result<Vec<f64>> {
        let sum = |threads: &String| -> Result<f64> {
            let each = threads.lines().map(|ns| Ok(ns.parse::<f64>()? / 1e3));
            each.sum()
        };
        let printed = self.on_replicas(setting, |_| CPU.into())?;
        printed.iter().map(sum).collect()
    }
}

/// Reads a file of hosts: the replicas with their addresses, and the client.
fn parse(text: &str) -> Result<(Vec<(String, Login)>, Login)> {
    let (mut replicas, mut client) = (Vec::new(), None);
    for (number, line) in (1..).zip(text.lines()) {
        let login = |program: &str, arguments: &[&str]| {
            let mut command = Command::new(program);
            command.args(arguments);
            (format!("line {number}"), command)
        };
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [] => {}
            [first, ..] if first.starts_with('#') => {}
            ["replica", address, program, ref arguments @ ..] if address.contains(':') => {
                replicas.push((address.to_owned(), login(program, arguments)));
            }
            ["client", program, ref arguments @ ..] if client.is_none() => {
                client = Some(login(program, arguments));
            }
            _ => bail!(
                "line {number}: expected `replica HOST:PORT COMMAND`, or a single `client COMMAND`"
            ),
        }
    }
    ensure!(
        (3..=MOST_REPLICAS).contains(&replicas.len()),
        "{} replicas: list 3 to {MOST_REPLICAS}",
        replicas.len()
    );
    let client = client.context("no client: add a line such as `client ssh HOST sh`")?;
    Ok((replicas, client))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_file_of_hosts_is_refused_with_its_line() {
        let three = "# A comment.\n\n".to_owned() + &"replica a:1 ssh a sh\n".repeat(3);
        let (replicas, client) = parse(&format!("{three}client sh")).unwrap();
        assert_eq!((replicas.len(), client.0.as_str()), (3, "line 6"));
        for (text, problem) in [
            (three.clone(), "no client"),
            ("client sh".to_owned(), "0 replicas"),
            (format!("{three}client sh\nclient sh"), "line 7"),
            (format!("{three}replica ssh a sh"), "line 6"),
        ] {
            let error = parse(&text).unwrap_err().to_string();
            assert!(error.starts_with(problem), "{error}");
        }
    }
}
