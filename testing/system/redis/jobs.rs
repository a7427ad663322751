//! Job queues on a group that loses its primary: the procedure, and `rq`.

use std::fs;
use std::process::Command;

use electrode_lab::wait_for;

use super::debian;
use super::harness::{Addresses, Group};
use crate::Running;
use crate::setup::{self, Part};

/// Jobs that are acknowledged before the primary dies, and again after it.
const JOBS: usize = 100;

/// Executes jobs at one replica, for ever.
const WORKER: &str = r#"
import sys, redis, rq
connection = redis.from_url(sys.argv[1])
rq.SimpleWorker([rq.Queue(connection=connection)], connection=connection).work(logging_level="ERROR")
"#;

/// Puts jobs into the queue, at any replica that answers, and prints those that were acknowledged.
const CLIENT: &str = r#"
import sys, redis, rq
number = 0
while True:
    for url in sys.argv[1:]:
        queue = rq.Queue(connection=redis.from_url(url, socket_timeout=10))
        try:
            while True:
                number += 1
                print(queue.enqueue("operator.mul", number, 7, result_ttl=-1).id, number, flush=True)
        except redis.exceptions.RedisError:
            pass
"#;

/// Waits for the results of these jobs.
const RESULTS: &str = r#"
import os, sys, time, redis, rq.job
connection = redis.from_url(sys.argv[1])
end = time.time() + 180
for line in os.environ["JOBS"].splitlines():
    job, number = line.split()
    while (job_ := rq.job.Job.fetch(job, connection=connection)).result is None and time.time() < end:
        time.sleep(0.05)
    assert job_.result == int(number) * 7, (line, job_.get_status(), job_.exc_info)
"#;

#[test]
fn rq_executes_every_acknowledged_job_when_the_primary_is_killed() {
    if setup::skips(&[Part::Shards], "rq's transactions span slots") {
        return;
    }
    if !debian::has(&[debian::REDIS_PY, debian::RQ]) {
        return;
    }
    Group::on_hosts(|group| {
        work_through_a_failover(group, Worker::AtBackup, |role| match role {
            "work" => debian::python(WORKER),
            "enqueue" => debian::python(CLIENT),
            _ => debian::python(RESULTS),
        });
    });
}

/// Where a queue's worker connects first.
#[derive(Clone, Copy)]
pub(super) enum Worker {
    /// It loses its connection.
    AtPrimary,
    /// For a worker that loses a job if its connection breaks during the delivery, as with Redis.
    AtBackup,
}

/// Runs a queue's program in three roles, each with the URLs of all replicas. `work` executes jobs.
/// `enqueue` adds jobs, and prints a line for each acknowledged one. `verify` waits for the results
/// of the lines in `$JOBS`.
pub(super) fn work_through_a_failover(
    mut group: Group,
    worker: Worker,
    program: impl Fn(&str) -> Command,
) {
    let (primary, addresses) = (group.primary(), group.addresses);
    let is_balanced = addresses.urls() != addresses.direct().urls();
    let program = |role| {
        let mut command = program(role);
        command.envs(addresses.trust());
        command.envs(is_balanced.then_some(("ONE_ADDRESS", "yes")));
        command
    };
    let urls = match worker {
        Worker::AtPrimary => urls_from(addresses, primary),
        Worker::AtBackup => urls_from(addresses.direct(), primary + 1),
    };
    let _worker = Running::start(program("work").args(urls));
    // An idle worker waits in a blocking command.
    wait_for("the worker's start", || {
        (0..3).find(|index| group.metric(*index, "redis_blocked_clients") > Some(0))
    });
    let jobs = acknowledged_through_a_failover(&mut group, &mut program("enqueue"));
    let urls = urls_from(addresses, primary + 2);
    succeeds(program("verify").args(urls).env("JOBS", jobs.join("\n")));
}

fn urls_from(addresses: Addresses, first: usize) -> [String; 3] {
    [0, 1, 2].map(|index| addresses.urls()[(first + index) % 3].clone())
}

/// Runs a client with the URLs of all replicas, the primary's first, and kills the primary midway.
/// Returns the lines that the client printed.
pub(super) fn acknowledged_through_a_failover(
    group: &mut Group,
    client: &mut Command,
) -> Vec<String> {
    let output = tempfile::NamedTempFile::new().unwrap();
    client.args(urls_from(group.addresses, group.primary()));
    let mut client = Running::start(client.stdout(output.reopen().unwrap()));
    let mut wait_for_lines = |count: usize| {
        wait_for("the client's acknowledgements", || {
            assert_eq!(client.0.try_wait().unwrap(), None, "the client has exited");
            let text = fs::read_to_string(output.path()).unwrap();
            let whole = &text[..text.rfind('\n').unwrap_or(0)];
            let lines: Vec<_> = whole.lines().map(str::to_owned).collect();
            (lines.len() >= count).then_some(lines)
        })
    };
    wait_for_lines(JOBS);
    group.kill_primary();
    let before = wait_for_lines(JOBS).len();
    let mut lines = wait_for_lines(before + JOBS);
    lines.truncate(before + JOBS);
    lines
}

/// Runs a program to its end. Its errors go to the test's output.
#[track_caller]
pub(super) fn succeeds(program: &mut Command) {
    assert_eq!(Running::start(program).wait(), Some(0));
}
