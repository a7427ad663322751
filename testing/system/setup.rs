//! The named set-ups under which the tests of the Redis port, the command and the recipes run (CONTRIBUTING.md).
//!
//! `$ELECTRODE_TEST_SETUP` names one. A test departs from it by [`leave_out`] or [`skips`], or by a flag of its own.
//! Departures belong to the test's thread, so create groups there.

mod ballast;
pub(crate) mod manual;

use std::cell::RefCell;
use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use electrode::{Client, ClientKey, Config};
use electrode_lab::{Launch, TestGroup, patience};
use electrode_replica::key_files::read_group_keys;
use electrode_testkit::setup::{NOT_APPLICABLE, Setup};

/// The ports of each replica, on its own address. Those of the manual may be taken on a developer's machine.
pub(crate) const RESP_PORT: u16 = 16360;
pub(crate) const SENTINEL_PORT: u16 = 26379;
pub(crate) const HTTP_PORT: u16 = 19100;

/// The user as whom tests log in. Unlike the manual's user `app`, it may do everything.
pub(crate) const USER: &str = "tester";
pub(crate) const PASSWORD: &str = "the-testers-password";

/// The least memory limit that a replica takes.
const SMALL_LIMIT_MIB: u64 = 256;

/// What a set-up consists of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// A log on disk. Without it the replicas get `--durability memory`.
    Disk,
    /// The group key, and the line `encrypt`.
    Key,
    /// The users file.
    Users,
    /// The certificate of the Redis and Sentinel ports.
    Tls,
    /// `--resp-roles` and the Sentinel port.
    Roles,
    /// Only in `full`: the small memory limit, with its policy and the check of resident memory.
    SmallLimit,
    /// Only in `full`: the keys that nearly reach that limit.
    Ballast,
    /// Only in `shards`: the lines `cluster` and `shards 2`.
    Shards,
    /// Only in `one-address`: HAProxy in front of the Redis ports.
    Balancer,
    /// It gives each connection to the next replica. Otherwise a client stays with one.
    RoundRobin,
}

thread_local! {
    static LEFT_OUT: RefCell<Vec<Part>> = const { RefCell::new(Vec::new()) };
}

/// Whether the calling test's groups have this part.
pub(crate) fn has(part: Part) -> bool {
    let setup = Setup::current();
    let is_included = match part {
        Part::Disk => true,
        Part::SmallLimit => matches!(setup, Setup::Full | Setup::FullVolatile),
        Part::Ballast => has(Part::SmallLimit),
        Part::Shards => setup == Setup::Shards,
        Part::Balancer | Part::RoundRobin => setup == Setup::OneAddress,
        _ => setup != Setup::Trial,
    };
    is_included && !LEFT_OUT.with_borrow(|parts| parts.contains(&part))
}

/// The groups that the calling test creates from now on lack these parts.
pub(crate) fn leave_out(parts: &[Part], reason: &str) {
    if parts.iter().copied().any(has) {
        println!("the set-up lacks {parts:?}: {reason}");
        LEFT_OUT.with_borrow_mut(|all| all.extend(parts));
    }
}

/// True if the set-up has one of these parts. The calling test is then reported as not applicable, and has to return.
#[must_use]
pub(crate) fn skips(parts: &[Part], reason: &str) -> bool {
    !applies(!parts.iter().copied().any(has), reason)
}

/// True if the set-up has all of these parts. Otherwise the calling test is reported in the same way.
#[must_use]
pub(crate) fn needs(parts: &[Part], reason: &str) -> bool {
    applies(parts.iter().copied().all(has), reason)
}

fn applies(condition: bool, reason: &str) -> bool {
    electrode_testkit::require(
        condition,
        &format!("{NOT_APPLICABLE}{}: {reason}", Setup::current()),
    )
}

/// A group on loopback, with the set-up. No replica runs yet.
pub(crate) fn idle(replicas: usize, launch: &Launch) -> TestGroup {
    let mut group = TestGroup::on_loopback(replicas, false, launch);
    apply(&mut group);
    group
}

/// Gives the set-up's files and flags to a group that doesn't run yet, unless it has them.
pub(crate) fn apply(group: &mut TestGroup) {
    let directory = group.lab.scratch().to_owned();
    if credentials(&directory).exists() {
        return;
    }
    for (flag, part) in [
        ("--group-key-file", Part::Key),
        ("--resp-users", Part::Users),
        ("--resp-tls", Part::Tls),
        ("--memory-limit-mib", Part::SmallLimit),
        // The ballast would count for a quota, and it is stored with the set-up's login.
        ("--quota-mib", Part::Ballast),
        ("--resp-users", Part::Ballast),
        ("--resp-tls", Part::Ballast),
    ] {
        if is_given(&group.launch(0).arguments, flag) {
            leave_out(&[part], &format!("the test gives {flag}"));
        }
    }
    manual::make_files(group);
    let config = fs::read_to_string(group.config()).unwrap();
    fs::write(group.config(), config + &config_lines(&directory)).unwrap();
    for replica in 0..group.size() {
        let ip = group.hosts[replica].ip();
        let launch = group.launch_mut(replica);
        launch.arguments.extend(flags(Some(ip), &launch.arguments));
        launch.environment.extend(environment(&directory));
        if has(Part::Key) && has(Part::Users) {
            launch.arguments.retain(|word| word != "--insecure");
        }
    }
    // "Sizing" in production.md allows a third more.
    group.most_resident_mib = has(Part::SmallLimit).then_some(SMALL_LIMIT_MIB * 4 / 3);
}

/// Completes the set-up of a group that has started: waits for its shards, and stores the ballast.
pub(crate) fn complete(group: &TestGroup) {
    if has(Part::Shards) {
        cluster(group, &["check"]);
    }
    if has(Part::Ballast) {
        ballast::store(group);
    }
}

/// Runs `electrode cluster`, which has to succeed.
#[track_caller]
pub(crate) fn cluster(group: &TestGroup, words: &[&str]) {
    let timeout = format!("--timeout={}", patience().as_secs());
    let key = key_file(group).map(|file| format!("--group-key-file={}", file.display()));
    let mut line = [&["cluster"], words, &[&timeout]].concat();
    line.extend(key.as_deref());
    let output = group.run(&line);
    assert!(output.status.success(), "{output:?}\n{}", group.describe());
}

pub(crate) fn is_given(arguments: &[String], flag: &str) -> bool {
    arguments
        .iter()
        .any(|word| word.split('=').next() == Some(flag))
}

/// The set-up's flags that aren't among those given. Without a host of its own, a replica gets any free ports.
pub(crate) fn flags(host: Option<IpAddr>, given: &[String]) -> Vec<String> {
    let address = |port| host.map_or("127.0.0.1:0".to_owned(), |ip| format!("{ip}:{port}"));
    let is_small = has(Part::SmallLimit);
    let mut flags = manual::flags();
    flags.extend(is_small.then(|| format!("--memory-limit-mib={SMALL_LIMIT_MIB}")));
    if !has(Part::Disk) {
        flags.push("--durability=memory".into());
    } else if Setup::current() == Setup::Fast {
        flags.push("--durability=adaptive".into());
    }
    if is_small && Setup::current() == Setup::FullVolatile {
        flags.push("--maxmemory-policy=volatile-lru".into());
    }
    match Setup::current() {
        Setup::Fast => flags.push("--read-leases".into()),
        Setup::OneThread => flags.push("--io-threads=1".into()),
        Setup::FourThreads => flags.push("--io-threads=4".into()),
        _ => {}
    }
    let adapt = |flag: String| match flag.split('=').next().unwrap() {
        name if is_given(given, name) => None,
        "--resp" => Some(format!("--resp={}", address(RESP_PORT))),
        "--http" => Some(format!("--http={}", address(HTTP_PORT))),
        "--resp-sentinel" => {
            has(Part::Roles).then(|| format!("--resp-sentinel={}", address(SENTINEL_PORT)))
        }
        "--resp-roles" => has(Part::Roles).then_some(flag),
        "--durability" => Some(flag),
        _ => {
            assert!(
                !flag.contains("0.0.0.0"),
                "{flag}: give it a port of the group's own"
            );
            (Setup::current() != Setup::Trial).then_some(flag)
        }
    };
    flags.into_iter().filter_map(adapt).collect()
}

/// What follows the `replica` lines, for the group with this directory.
pub(crate) fn config_lines(directory: &Path) -> String {
    let text = fs::read_to_string(manual::file(directory, "config.txt")).unwrap();
    let is_wanted =
        |line: &&str| !line.starts_with("replica ") && (has(Part::Key) || *line != "encrypt\n");
    let lines = text.split_inclusive('\n').filter(is_wanted);
    lines
        .chain(has(Part::Shards).then_some("cluster test\nshards 2\n"))
        .collect()
}

/// The number of groups on the replicas' machines. Each writes its own lines to their logs.
pub(crate) fn shards() -> usize {
    1 + usize::from(has(Part::Shards))
}

/// A replica's state directory, or that of its first shard.
pub(crate) fn first_shard(group: &TestGroup, replica: usize) -> PathBuf {
    let mut directory = group.state_dir(replica);
    directory.extend(has(Part::Shards).then_some("shard-0"));
    directory
}

fn credentials(directory: &Path) -> PathBuf {
    directory.join("setup-credentials")
}

/// The variables of that group's replicas and commands. They get their secrets as they do from systemd.
pub(crate) fn environment(directory: &Path) -> Vec<(&'static str, PathBuf)> {
    let key = credentials(directory).join("group-key");
    // A supervisor of shards that is killed leaves a temporary directory.
    let mut all = vec![
        ("CREDENTIALS_DIRECTORY", credentials(directory)),
        ("TMPDIR", directory.to_owned()),
        // It concerns only replicas with `--io-threads`.
        ("ELECTRODE_TEST_FORCE_IO_THREADS", "yes".into()),
    ];
    all.extend(key.exists().then_some(("ELECTRODE_CLIENT_KEY_FILE", key)));
    all
}

/// The file that a group's replicas get as `group-key`, `resp-users` or `resp-tls`, unless that part is left out.
pub(crate) fn credential(group: &TestGroup, name: &str) -> Option<PathBuf> {
    Some(credentials(group.lab.scratch()).join(name)).filter(|file| file.exists())
}

/// The file with a group's key, be it the set-up's or the test's.
pub(crate) fn key_file(group: &TestGroup) -> Option<PathBuf> {
    let words = group
        .launch(0)
        .arguments
        .iter()
        .flat_map(|word| word.splitn(2, '='));
    let own = words.skip_while(|word| *word != "--group-key-file").nth(1);
    own.map(PathBuf::from)
        .or_else(|| credential(group, "group-key"))
}

/// A native client with this configuration, and with the group's key if it has one.
pub(crate) fn native_client(group: &TestGroup, config: &Config) -> Client {
    let key =
        key_file(group).and_then(|file| ClientKey::of_group(read_group_keys(&file).unwrap().own));
    let client = match key {
        Some(key) => Client::connect_with_key(config, key),
        None => Client::connect(config),
    };
    client.unwrap().with_deadline(patience())
}
