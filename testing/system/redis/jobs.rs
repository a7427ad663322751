//! `rq`, a job queue in Python, on a group that loses its primary.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use super::debian;
use super::harness::Group;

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
import sys, time, redis, rq.job
connection = redis.from_url(sys.argv[1])
end = time.time() + 180
for line in sys.argv[2:]:
    job, number = line.split()
    while (job_ := rq.job.Job.fetch(job, connection=connection)).result is None and time.time() < end:
        time.sleep(0.05)
    assert job_.result == int(number) * 7, (line, job_.get_status(), job_.exc_info)
print("all")
"#;

#[test]
fn rq_executes_every_acknowledged_job_when_the_primary_is_killed() {
    if !debian::has(&[debian::REDIS_PY, debian::RQ]) {
        return;
    }
    Group::on_hosts(work_through_a_failover);
}

fn work_through_a_failover(mut group: Group) {
    let primary = group.primary();
    let urls = group.addresses.urls();
    let other = &urls[(primary + 1) % 3];
    let _worker = crate::Running::start(debian::python(WORKER).arg(other));
    let client = debian::python(CLIENT)
        .arg(&urls[primary])
        .args(&urls)
        .stdout(Stdio::piped())
        .spawn();
    let mut client = client.unwrap();
    let mut lines = BufReader::new(client.stdout.take().unwrap()).lines();
    let mut jobs: Vec<String> = lines.by_ref().take(JOBS).map(Result::unwrap).collect();
    assert_eq!(group.kill_primary(), primary);
    jobs.extend(lines.take(JOBS).map(Result::unwrap));
    client.kill().unwrap();
    client.wait().unwrap();
    let results = debian::python(RESULTS)
        .arg(other)
        .args(&jobs)
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&results.stderr);
    assert_eq!(
        (jobs.len(), &results.stdout[..]),
        (2 * JOBS, &b"all\n"[..]),
        "{errors}"
    );
}
