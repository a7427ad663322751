//! Programs written for Redis, unmodified. `cargo xtask test` installs the versions that
//! `programs/requirements.txt` and `programs/package.json` pin.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use electrode_lab::wait_for;
use electrode_testkit::require;

use super::debian;
use super::harness::Group;
use super::jobs::{Worker, acknowledged_through_a_failover, succeeds, work_through_a_failover};
use crate::Running;
use crate::setup::{self, Part};

pub(super) fn installed() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join("../tools/programs")
}

/// Whether the programs are installed. If not, the test is reported as skipped.
pub(super) fn are_installed() -> bool {
    let reason = "`cargo xtask test redis::programs` installs the programs";
    require(installed().join("versions").is_file(), reason)
}

/// A file of `programs`.
pub(super) fn source(file: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testing/system/redis/programs");
    path.join(file)
}

/// Runs one.
pub(super) fn program(file: &str) -> Command {
    let mut command = match file.rsplit_once('.').unwrap().1 {
        "py" => Command::new(installed().join("python/bin/python")),
        "php" => Command::new("php"),
        "js" => Command::new("node"),
        _ => Command::new("/usr/bin/ruby"),
    };
    command.env("NODE_PATH", installed().join("node_modules"));
    command.arg(source(file)).stdin(Stdio::null());
    command
}

/// Runs a job queue in each of its roles.
fn loses_no_job(file: &str, worker: Worker) {
    if setup::skips(
        &[Part::Shards],
        "the program needs a server with databases, or commands that span slots",
    ) {
        return;
    }
    setup::leave_out(
        &[Part::Tls, Part::Users],
        "the programs take only the Sentinels' addresses",
    );
    setup::leave_out(
        &[Part::Roles],
        "a worker has to stay with the replica that it asks",
    );
    Group::on_hosts(|group| {
        work_through_a_failover(group, worker, |role| {
            let mut command = program(file);
            command.arg(role);
            command
        });
    });
}

/// Runs a program that makes its own assertions.
fn passes(file: &str) {
    if setup::skips(
        &[Part::Shards],
        "the program needs a server with databases, or commands that span slots",
    ) {
        return;
    }
    if are_installed() {
        let group = Group::start();
        succeeds(
            program(file)
                .args(group.addresses.urls())
                .envs(group.addresses.trust()),
        );
    }
}

/// Runs a program that sets keys to their names, and prints those that were acknowledged.
fn loses_no_write(file: &str, arguments: &[&str]) {
    setup::leave_out(
        &[Part::Tls, Part::Users],
        "the programs take only the Sentinels' addresses",
    );
    if !are_installed() {
        return;
    }
    Group::on_hosts(|mut group| {
        let keys = acknowledged_through_a_failover(&mut group, program(file).args(arguments));
        let client = redis::Client::open(group.addresses.url(group.primary())).unwrap();
        let mut connection = client.get_connection().unwrap();
        let values: Vec<String> = redis::cmd("MGET")
            .arg(&keys)
            .query(&mut connection)
            .unwrap();
        assert_eq!(values, keys);
    });
}

#[test]
fn celery_executes_every_acknowledged_job_when_the_primary_is_killed() {
    setup::leave_out(
        &[Part::RoundRobin],
        "Celery relies on the order of commands on two connections",
    );
    if are_installed() {
        loses_no_job("celery_jobs.py", Worker::AtBackup);
    }
}

#[test]
fn bullmq_executes_every_acknowledged_job_when_the_primary_is_killed() {
    if are_installed() {
        loses_no_job("bullmq_jobs.js", Worker::AtPrimary);
    }
}

#[test]
fn bullmq_executes_each_job_once_through_rolling_restarts() {
    if setup::skips(&[Part::Shards], "the program connects to one server") || !are_installed() {
        return;
    }
    setup::leave_out(
        &[Part::Tls, Part::Users, Part::Roles],
        "each worker stays with one replica, of which it takes only the address",
    );
    let mut group = Group::start();
    let output = tempfile::NamedTempFile::new().unwrap();
    let mut command = program("bullmq_restarts.js");
    command.args(group.addresses.urls()).stdin(Stdio::piped());
    let mut workers = Running::start(command.stdout(output.reopen().unwrap()));
    let executed = || fs::read_to_string(output.path()).unwrap().lines().count();
    for restart in 0..electrode_testkit::cases(50) {
        let before = executed();
        wait_for("more jobs", || {
            assert_eq!(workers.0.try_wait().unwrap(), None, "BullMQ has exited");
            (executed() > before + 100).then_some(())
        });
        let index = [group.primary(), group.backups()[0]][usize::from(restart % 2 == 1)];
        assert_eq!(group.terminate(index), Some(0));
        group.spawn(index);
        group.wait_ready();
    }
    drop(workers.0.stdin.take());
    assert_eq!(workers.wait(), Some(0));
}

#[test]
fn sidekiq_executes_every_acknowledged_job_when_the_primary_is_killed() {
    if debian::has(&[debian::SIDEKIQ]) {
        loses_no_job("sidekiq_jobs.rb", Worker::AtBackup);
    }
}

#[test]
fn the_sentinel_client_of_redis_py_follows_a_failover() {
    loses_no_write("sentinel.py", &[]);
}

#[test]
fn the_sentinel_client_of_ioredis_follows_a_failover() {
    loses_no_write("sentinel.js", &["ioredis"]);
}

#[test]
fn the_sentinel_client_of_node_redis_follows_a_failover() {
    loses_no_write("sentinel.js", &["redis"]);
}

#[test]
fn the_caches_of_django_are_the_same_at_each_replica() {
    passes("django_caches.py");
}

#[test]
fn limits_counts_the_hits_at_all_replicas() {
    passes("rate_limits.py");
}

#[test]
fn the_client_side_cache_of_redis_py_is_used_and_invalidated() {
    passes("client_cache.py");
}

#[test]
fn socket_io_reaches_the_sockets_at_all_replicas() {
    passes("socket_io.js");
}

#[test]
fn redis_exporter_reports_keys_memory_and_commands() {
    if setup::skips(
        &[Part::Shards],
        "the program needs a server with databases, or commands that span slots",
    ) {
        return;
    }
    setup::leave_out(
        &[Part::Tls, Part::Users],
        "the exporter gets only an address",
    );
    if !debian::has(&[debian::REDIS_EXPORTER, debian::REDIS_CLI, debian::CURL]) {
        return;
    }
    let group = Group::start();
    super::expect(
        &group,
        1,
        &[
            ("mset a 1 b 2", "OK"),
            ("select 16", "ERR DB index is out of range"),
            ("-n 3 setex c 1000 3", "OK"),
            // INFO shows this replica's copy, which a read brings up to date.
            ("get a", "1"),
        ],
    );
    let address = format!("{}:19121", group.addresses.0[1].ip());
    let _exporter = crate::Running::start(
        Command::new("prometheus-redis-exporter")
            .args(["--redis.addr", &group.addresses.url(1)])
            .args(["--web.listen-address", &address]),
    );
    let metrics = wait_for("the exporter's metrics", || {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--fail", "--noproxy", "*"]);
        let output = curl.arg(format!("{address}/metrics")).output().unwrap();
        output.status.success().then_some(output.stdout)
    });
    let metrics = String::from_utf8(metrics).unwrap();
    for start in [
        "redis_up 1\n",
        "redis_exporter_last_scrape_error{err=\"\"} 0\n",
        "redis_db_keys{db=\"db0\"} 2\n",
        "redis_db_keys_expiring{db=\"db3\"} 1\n",
        "redis_commands_total{cmd=\"mset\"} 1\n",
        "redis_errors_total{err=\"ERR\"} ",
        "redis_memory_used_bytes ",
        "redis_connected_clients ",
        "redis_slowlog_length ",
    ] {
        assert!(metrics.contains(&format!("\n{start}")), "{start}{metrics}");
    }
}
