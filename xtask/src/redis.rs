//! `cargo xtask redis` runs the public tests of Redis against a group, and prints the table of
//! `docs/redis.md`. They are those of Valkey, which have a free licence; `git` fetches them.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail};
use argh::FromArgs;

use crate::cargo::{cargo, target};

const SOURCE: &str = "https://github.com/valkey-io/valkey";
const VERSION: &str = "7.2.7";

/// The release whose tests count for the commands that the first lacks, and those tests.
const LATER: &str = "9.1.2";
const LATER_FILES: [&str; 3] = ["hashexpire", "functions", "type/string"];

/// The tests that may fail, indented, each group under its reason.
const KNOWN_FAILURES: &str = include_str!("redis/known-failures.txt");

/// Each line of the table, and its files among the tests.
const FAMILIES: &[(&str, &[&str])] = &[
    ("strings", &["type/string", "type/incr"]),
    ("bits", &["bitops", "bitfield"]),
    ("hashes", &["type/hash"]),
    ("lists", &["type/list", "type/list-2", "type/list-3"]),
    ("sets", &["type/set"]),
    ("sorted sets", &["type/zset"]),
    ("streams", &["type/stream", "type/stream-cgroups"]),
    ("keys", &["keyspace", "scan"]),
    ("expiry", &["expire"]),
    ("transactions", &["multi"]),
    ("channels", &["pubsub"]),
    ("scripts", &["scripting"]),
    ("functions", &["functions"]),
    ("field TTLs", &["hashexpire"]),
    ("protocol", &["protocol", "quit", "other"]),
    ("places", &["geo"]),
    ("SORT and DUMP", &["sort", "dump"]),
    ("tracking", &["tracking"]),
    (
        "introspection",
        &["info-command", "introspection", "introspection-2"],
    ),
    ("slow log and latency", &["slowlog", "latency-monitor"]),
    ("freeing and pauses", &["lazyfree", "pause"]),
];

/// Tests that need what the store doesn't have, by their own tags.
const WITHOUT: &str = "-needs:debug -needs:repl -needs:save -needs:config-maxmemory";

const SKIPPED: &[&str] = &[
    // Each key has its own invalidation here, and NOLOOP has no effect. The tests after these would read the surplus messages.
    "The connection gets invalidation messages about all the keys",
    "Clients can enable the BCAST mode with prefixes",
    "Adding prefixes to BCAST mode works",
    "Tracking NOLOOP mode in standard mode works",
    "Tracking NOLOOP mode in BCAST mode works",
    "Invalid keys should not be tracked for scripts in NOLOOP mode",
    "Tracking gets notification of expired keys",
    // The same, since all keys that a script names are tracked.
    "Tracking only occurs for scripts when a command calls a read-only command",
    // Eviction follows a write here, and doesn't precede the next command.
    "Tracking invalidation message of eviction keys should be before response",
    // They wait for ever without `tracking-table-max-keys`.
    "Tracking gets notification on tracking table key eviction",
    "Server is able to evacuate enough keys when num of keys surpasses limit by more than defined initial effort",
    // It leaves its connection in a state that the tests after it don't expect.
    "Script return recursive object",
    // It loads 10,000 libraries several times, which takes many minutes.
    "FUNCTION - test loading function during the flush async",
];

/// Settings choose a size or an encoding. A test that has failed may have left a quota.
const SETTINGS: &str = r#"
rename r without_settings
proc r {args} {
    if {[string tolower [lrange $args 0 1]] eq "config set"} {
        catch {without_settings {*}$args}
        return OK
    }
    without_settings {*}$args
}
proc memory_usage {key} { return 1 }
start_server {} { r config set maxmemory 0 }
"#;

/// run the tests of Redis against a group on loopback (it needs git and tclsh)
#[derive(FromArgs, Debug)]
#[argh(subcommand, name = "redis")]
pub(crate) struct Redis {
    /// only these lines of the table, for example "strings"
    #[argh(positional)]
    families: Vec<String>,

    /// test this `electrode` command (default: build it)
    #[argh(option)]
    binary: Option<PathBuf>,

    /// give the replicas so many I/O threads, which every connection then uses
    #[argh(option)]
    io_threads: Option<u8>,
}

pub(crate) fn run(arguments: &Redis) -> Result<()> {
    let is_known = |wanted: &&String| FAMILIES.iter().any(|(name, _)| name == wanted);
    if let Some(wanted) = arguments.families.iter().find(|it| !is_known(it)) {
        let names: Vec<_> = FAMILIES.iter().map(|(name, _)| *name).collect();
        bail!("no line {wanted:?}; there are {}", names.join(", "));
    }
    let binary = arguments.binary.clone().map_or_else(build, Ok)?;
    let group = Dev::start(&binary, arguments.io_threads)?;
    let (mut new, mut all_passed, mut all) = (Vec::new(), 0, 0);
    println!("| tests | passed | of |\n| --- | --- | --- |");
    for (name, files) in FAMILIES {
        if arguments.families.is_empty() || arguments.families.iter().any(|it| it == name) {
            let (mut passed, mut failed) = (0, 0);
            for file in *files {
                let found = play(
                    &tests(if LATER_FILES.contains(file) {
                        LATER
                    } else {
                        VERSION
                    })?,
                    file,
                    group.port,
                )?;
                new.extend(unexpected(&found.1, KNOWN_FAILURES).into_iter().cloned());
                (passed, failed) = (passed + found.0, failed + found.1.len());
            }
            println!("| {name} | {passed} | {} |", passed + failed);
            (all_passed, all) = (all_passed + passed, all + passed + failed);
        }
    }
    println!("| all | {all_passed} | {all} |");
    if !new.is_empty() {
        let new = new.join("\n  ");
        bail!("these fail, and xtask/src/redis/known-failures.txt gives no reason:\n  {new}");
    }
    Ok(())
}

/// Builds the command, and returns its path.
fn build() -> Result<PathBuf> {
    let built = cargo()
        .args(["build", "--quiet", "--profile", "ci"])
        .args(["--workspace", "--bin", "electrode"])
        .args(crate::FEATURES)
        .status();
    if !built.context("starting cargo build")?.success() {
        bail!("the build failed");
    }
    Ok(target()?.join("ci/electrode"))
}

/// The folder with the tests. They are fetched once.
fn tests(version: &str) -> Result<PathBuf> {
    let folder = target()?.join("redis").join(version);
    if !folder.exists() {
        let clone = ["clone", "--quiet", "--depth", "1", "--branch", version];
        let options = ["-c", "advice.detachedHead=false"];
        let fetched = Command::new("git")
            .args(options)
            .args(clone)
            .arg(SOURCE)
            .arg(&folder)
            .status();
        if !fetched.context("starting git")?.success() {
            bail!("git can't fetch {SOURCE}");
        }
    }
    fs::write(folder.join("tests/unit/settings.tcl"), SETTINGS)?;
    // The runner looks for a server although it starts none.
    fs::copy("/bin/false", folder.join("src/valkey-server"))?;
    // Valkey has a second name for Lua's table `redis`, and a setting that many tests reset.
    for (file, old, new) in [
        ("scripting", "{server redis}", "{redis}"),
        ("functions", "server.", "redis."),
        ("tracking", "config set tracking-table-max-keys", "echo"),
    ] {
        let path = folder.join(format!("tests/unit/{file}.tcl"));
        fs::write(&path, fs::read_to_string(&path)?.replace(old, new))?;
    }
    Ok(folder)
}

/// Runs a file. Returns how many tests passed, and the names of the others.
fn play(tests: &Path, file: &str, port: u16) -> Result<(usize, Vec<String>)> {
    let mut command = Command::new("./runtest");
    command
        .current_dir(tests)
        .env("TERM", "dumb")
        .args(["--host", "127.0.0.1", "--port", &port.to_string()])
        .args(["--ignore-encoding", "--ignore-digest"])
        .args(["--durable", "--timeout", "600"])
        .args(["--tags", WITHOUT])
        .args(SKIPPED.iter().flat_map(|test| ["--skiptest", test]))
        .args(["--single", "unit/settings"])
        .args(["--single", &format!("unit/{file}")]);
    let log = target()?
        .join("redis")
        .join(file.replace('/', "-") + ".log");
    let output = fs::File::create(&log).with_context(|| log.display().to_string())?;
    command.stderr(output.try_clone()?).stdout(output);
    command.status().context("starting runtest")?;
    let output = String::from_utf8_lossy(&fs::read(&log)?).into_owned();
    results(&output)
        .with_context(|| format!("the tests of {file} stopped early: see {}", log.display()))
}

/// How many tests passed, and the names of the others. `None`: not all of them ran.
fn results(output: &str) -> Option<(usize, Vec<String>)> {
    let (output, _) = output.split_once("The End")?;
    if output.contains("[TIMEOUT]") || output.contains("[exception]") {
        return None;
    }
    // Some tests print something of their own in front.
    let named = |kind| {
        output
            .split(kind)
            .skip(1)
            .flat_map(|rest| rest.lines().next())
    };
    let failed = named("[err]: ").map(|line| line.split(" in tests/").next().unwrap_or(line));
    let failed = failed.map(str::to_owned).collect();
    Some((named("[ok]: ").count(), failed))
}

/// The failed tests that [`KNOWN_FAILURES`] doesn't excuse.
fn unexpected<'f>(failed: &'f [String], known: &str) -> Vec<&'f String> {
    let is_known = |test: &str| {
        known
            .lines()
            .any(|line| line.strip_prefix("  ") == Some(test))
    };
    failed.iter().filter(|test| !is_known(test)).collect()
}

/// `electrode dev` on free ports. Dropping it ends the group.
struct Dev {
    process: Child,
    /// The Redis port of its first replica.
    port: u16,
}

impl Dev {
    fn start(binary: &Path, io_threads: Option<u8>) -> Result<Dev> {
        let mut command = Command::new(binary);
        command.args(["dev", "--temporary", "--resp-port", "0", "--http-port", "0"]);
        if let Some(count) = io_threads {
            command.args(["--io-threads", &count.to_string()]);
            command.env("ELECTRODE_TEST_FORCE_IO_THREADS", "yes");
        }
        // The tests send their commands one at a time, and each waits for an fsync.
        command.env("TMPDIR", "/dev/shm");
        let process = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
        let process = process.context("starting electrode dev")?;
        let mut dev = Dev { process, port: 0 };
        let output = dev.process.stdout.as_mut().context("its output")?;
        let mut lines = BufReader::new(output).lines().map_while(Result::ok);
        let port = lines.find_map(|line| {
            let address = line.strip_prefix("  0 ")?.split_whitespace().nth(2)?;
            address.rsplit_once(':')?.1.parse().ok()
        });
        dev.port = port.context("electrode dev printed no Redis port")?;
        Ok(dev)
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        // Its replicas end with it. If it has ended already, nothing is left to do.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_that_stopped_early_has_no_results() {
        let start = "[ok]: GET (1 ms)\n[err]: SET in tests/unit/a.tcl\n";
        assert_eq!(
            results(&format!("{start}The End")),
            Some((1, vec!["SET".into()]))
        );
        assert_eq!(
            results(&format!("{start}[TIMEOUT]: clients\nThe End")),
            None
        );
        assert_eq!(results(start), None);
    }

    #[test]
    fn only_a_listed_failure_is_excused() {
        let failed = ["LCS basic".to_owned(), "SET".to_owned()];
        assert_eq!(unexpected(&failed, "No LCS.\n  LCS basic\n"), ["SET"]);
    }
}
