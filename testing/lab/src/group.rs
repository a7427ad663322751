//! A group for tests: it owns its lab, and every failure is a panic that describes the group.

use std::ops::{Deref, DerefMut};
use std::process::{Output, Stdio};
use std::time::Instant;

use electrode_replica::StatusReport;
use rustix::process::Signal;

use crate::procfs::{children, has_ended, signal_all, status_number};
use crate::{
    Group, HostOptions, Lab, LabError, Launch, State, patience, root_or_skip, wait_for, wait_until,
};

/// A [`Group`] in a lab of its own. Dropping it removes both.
#[derive(Debug)]
pub struct TestGroup {
    group: Group,
    /// Its lab.
    pub lab: Lab,
    /// The peak of resident memory that no replica may exceed. It is checked at a kill, and when the group is dropped.
    pub most_resident_mib: Option<u64>,
}

impl Drop for TestGroup {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.live()
                .into_iter()
                .for_each(|replica| self.kill(replica));
        }
    }
}

impl Deref for TestGroup {
    type Target = Group;

    fn deref(&self) -> &Group {
        &self.group
    }
}

impl DerefMut for TestGroup {
    fn deref_mut(&mut self) -> &mut Group {
        &mut self.group
    }
}

/// Unlike `unwrap`, this prints an error of several lines readably.
#[track_caller]
fn must<T>(result: Result<T, LabError>) -> T {
    match result {
        Ok(value) => value,
        Err(error) => panic!("{error}"),
    }
}

impl TestGroup {
    /// A group on loopback addresses that no other group has. No replica runs yet.
    #[must_use]
    pub fn on_loopback(replicas: usize, ipv6: bool, launch: &Launch) -> TestGroup {
        let lab = must(Lab::loopback("test"));
        TestGroup::new(lab, replicas, ipv6, HostOptions::default(), launch)
    }

    /// A group with a namespace for each replica and one for the clients. No replica runs yet.
    /// They get `--insecure`. Without root the test is reported as skipped.
    #[must_use]
    pub fn in_namespaces(
        replicas: usize,
        ipv6: bool,
        options: HostOptions,
        launch: &Launch,
    ) -> Option<TestGroup> {
        let lab = root_or_skip("a group in namespaces").then(|| must(Lab::new("test")))?;
        let launch = launch.clone().with(&["--insecure"]);
        Some(TestGroup::new(lab, replicas, ipv6, options, &launch))
    }

    fn new(lab: Lab, count: usize, ipv6: bool, options: HostOptions, launch: &Launch) -> TestGroup {
        let host = |index| must(lab.host_with(&format!("r{index}"), options));
        let hosts: Vec<_> = (0..count).map(host).collect();
        let client = must(lab.host("client"));
        let group = must(Group::new(lab.scratch(), &hosts, &client, ipv6, launch));
        TestGroup {
            group,
            lab,
            most_resident_mib: None,
        }
    }

    /// Starts a replica, and returns its pid.
    #[track_caller]
    pub fn spawn(&mut self, replica: usize) -> u32 {
        must(self.group.start(replica))
    }

    /// Sends SIGKILL to a replica that isn't down, and returns when its process is gone.
    #[track_caller]
    pub fn kill(&mut self, replica: usize) {
        assert_ne!(self.state(replica), State::Down, "replica {replica}");
        if let Some((most, peak)) = self
            .most_resident_mib
            .zip(self.memory_mib(replica, "VmHWM"))
        {
            assert!(peak <= most, "replica {replica} took {peak} MiB of {most}");
        }
        let shards = self.shards(replica);
        must(self.group.kill(replica));
        wait_until("the end of its shards", || {
            shards.iter().copied().all(has_ended)
        });
    }

    /// The processes that a replica has started for a line `shards`.
    fn shards(&self, replica: usize) -> Vec<u32> {
        let has_shards = self.state_dir(replica).join("shard-0").exists();
        self.pid(replica)
            .filter(|_| has_shards)
            .map_or(Vec::new(), children)
    }

    /// A field of `/proc/PID/status`, such as `VmRSS`, of a replica or of its largest shard. None if it has exited.
    #[must_use]
    pub fn memory_mib(&self, replica: usize, field: &str) -> Option<u64> {
        let processes = self.shards(replica).into_iter().chain(self.pid(replica));
        processes
            .filter_map(|pid| Some(status_number(pid, field)? >> 10))
            .max()
    }

    /// Kills the primary, and returns which replica that was.
    #[track_caller]
    pub fn kill_primary(&mut self) -> usize {
        let primary = self.primary();
        self.kill(primary);
        primary
    }

    /// Sends SIGSTOP to a running replica.
    #[track_caller]
    pub fn pause(&self, replica: usize) {
        assert_eq!(self.state(replica), State::Running, "replica {replica}");
        must(self.group.pause(replica));
        signal_all(&self.shards(replica), Signal::STOP);
    }

    /// Sends SIGCONT to a paused replica.
    #[track_caller]
    pub fn resume(&self, replica: usize) {
        assert_eq!(self.state(replica), State::Paused, "replica {replica}");
        signal_all(&self.shards(replica), Signal::CONT);
        must(self.group.resume(replica));
    }

    /// Sends SIGTERM to a replica, and returns its exit code.
    #[track_caller]
    pub fn terminate(&mut self, replica: usize) -> Option<i32> {
        must(self.stop(replica));
        self.wait_exit(replica)
    }

    /// Waits until a replica exits, and returns its exit code.
    #[track_caller]
    pub fn wait_exit(&mut self, replica: usize) -> Option<i32> {
        self.poll("a replica's exit", || must(self.reap(replica)))
            .code()
    }

    /// Runs the binary with these arguments on the client's host.
    #[track_caller]
    #[must_use]
    pub fn run(&self, arguments: &[&str]) -> Output {
        let mut command = self.electrode(arguments[0]);
        command.args(&arguments[1..]);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let output = must(self.client.spawn(command)).wait_with_output();
        output.expect("the command's output")
    }

    /// The number of lines in a replica's log that contain these words.
    #[must_use]
    pub fn logged(&self, replica: usize, words: &str) -> usize {
        let log = std::fs::read_to_string(self.log(replica)).unwrap_or_default();
        log.lines().filter(|line| line.contains(words)).count()
    }

    /// Waits until a replica has logged these words.
    #[track_caller]
    pub fn wait_logged(&self, replica: usize, words: &str) {
        self.poll(words, || (self.logged(replica, words) > 0).then_some(()));
    }

    /// A replica's report; None if it doesn't reply soon.
    #[track_caller]
    #[must_use]
    pub fn status(&self, replica: usize) -> Option<StatusReport> {
        must(self.reports(&[replica])).pop().flatten()
    }

    /// The report of a replica that has to reply.
    #[track_caller]
    #[must_use]
    pub fn expect_status(&self, replica: usize) -> StatusReport {
        self.poll("a status report", || self.status(replica))
    }

    /// Waits until the latest view has a normal primary, and returns which replica that is.
    #[track_caller]
    #[must_use]
    pub fn primary(&self) -> usize {
        let mut replicas = self.live();
        if replicas.is_empty() {
            // The test runs them itself.
            replicas.extend(0..self.size());
        }
        self.poll("a primary", || {
            let reports = replicas.iter().zip(must(self.reports(&replicas)));
            let reports = reports.filter_map(|(at, report)| Some((*at, report?)));
            let leads = |it: &StatusReport| it.status == "normal" && it.role == "primary";
            let (at, latest) = reports.max_by_key(|(_, it)| (it.epoch, it.view, leads(it)))?;
            leads(&latest).then_some(at)
        })
    }

    /// The live replicas except the primary.
    #[track_caller]
    #[must_use]
    pub fn backups(&self) -> Vec<usize> {
        let (primary, mut live) = (self.primary(), self.live());
        live.retain(|replica| *replica != primary);
        live
    }

    /// Waits until this many replicas are normal, be they this group's processes or not.
    #[track_caller]
    pub fn wait_normal(&self, count: usize) {
        let all: Vec<usize> = (0..self.size()).collect();
        self.poll("normal replicas", || {
            let reports = must(self.reports(&all)).into_iter().flatten();
            (reports.filter(|it| it.status == "normal").count() == count).then_some(())
        });
    }

    /// As [`Group::wait`].
    #[track_caller]
    pub fn wait(
        &self,
        what: &str,
        condition: impl FnMut(&[StatusReport]) -> bool,
    ) -> Vec<StatusReport> {
        must(self.group.wait(what, patience(), condition))
    }

    /// As [`Group::wait_ready`].
    #[track_caller]
    pub fn wait_ready(&self) -> Vec<StatusReport> {
        must(self.group.wait_ready(patience()))
    }

    /// Waits until the live replicas are ready and have committed the same operations. Then checks
    /// that the digests of log and state are equal.
    #[track_caller]
    pub fn wait_equal(&self) -> Vec<StatusReport> {
        self.wait_ready();
        let reports = must(self.wait_committed(patience()));
        for report in &reports {
            assert_eq!(
                (&report.log_digest, &report.state_digest),
                (&reports[0].log_digest, &reports[0].state_digest),
                "replica {} diverged from {}\n{}",
                report.index,
                reports[0].index,
                self.describe()
            );
        }
        reports
    }

    /// As [`wait_for`], and describes the group if the time is up.
    #[track_caller]
    pub fn poll<T>(&self, what: &str, mut look: impl FnMut() -> Option<T>) -> T {
        let deadline = Instant::now() + patience();
        wait_for(what, || {
            let found = look();
            let hopeful = found.is_some() || Instant::now() < deadline;
            assert!(
                hopeful,
                "timed out waiting for: {what}\n{}",
                self.describe()
            );
            found
        })
    }
}
