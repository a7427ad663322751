//! Several groups as a cluster, and a client that follows its redirections.

use std::collections::BTreeMap;
use std::fs;
use std::ops::RangeInclusive;

use electrode_lab::{TestGroup, patience, wait_for, wait_until};
use electrode_store::slot::slot_of;
use redis::{Cmd, Connection, FromRedisValue, RedisResult};

use crate::redis::harness::Group;
use crate::setup::{self, Part};
use crate::{launch, timeout_factor};

/// A group that doesn't run yet.
pub(super) fn stopped(arguments: &[&str]) -> TestGroup {
    has_own_shards();
    setup::idle(3, &launch(timeout_factor()).with(arguments))
}

/// Leaves out what can't apply to a test that configures a cluster itself.
pub(super) fn has_own_shards() {
    setup::leave_out(
        &[Part::Shards, Part::Ballast],
        "the test has its own cluster, and a cluster has no database for the ballast",
    );
}

/// The lines of a cluster with these groups, each with the word for its first slots.
pub(super) fn lines<'a>(
    name: &str,
    groups: impl IntoIterator<Item = (&'a TestGroup, &'a str)>,
) -> String {
    let line = |(shard, (group, slots)): (usize, (&TestGroup, &str))| {
        let replicas: Vec<_> = group.addresses.iter().map(ToString::to_string).collect();
        format!("shard {shard} {slots} {}\n", replicas.join(" "))
    };
    format!("cluster {name}\n") + &groups.into_iter().enumerate().map(line).collect::<String>()
}

/// Replaces the cluster in a group's configuration.
pub(super) fn configure(group: &TestGroup, lines: &str) {
    let (text, new) = (
        fs::read_to_string(group.config()).unwrap(),
        group.config().with_extension("new"),
    );
    fs::write(
        &new,
        text.split("cluster ").next().unwrap().to_owned() + lines,
    )
    .unwrap();
    fs::rename(new, group.config()).unwrap();
}

/// A command whose words are separated by spaces.
pub(super) fn command(line: &str) -> Cmd {
    let mut command = Cmd::new();
    command.arg(line.split(' ').collect::<Vec<_>>());
    command
}

fn try_connect(url: &str) -> RedisResult<Connection> {
    let connection = redis::Client::open(url)?.get_connection()?;
    connection.set_read_timeout(Some(patience()))?;
    Ok(connection)
}

pub(super) fn connect(group: &Group, replica: usize) -> Connection {
    try_connect(&group.addresses.url(replica)).unwrap()
}

/// Sends a command to a group's primary.
#[track_caller]
pub(super) fn ask<T: FromRedisValue>(group: &Group, line: &str) -> T {
    command(line)
        .query(&mut connect(group, group.primary()))
        .unwrap()
}

/// The error of such a command.
#[track_caller]
pub(super) fn error_of(group: &Group, line: &str) -> String {
    let error = command(line)
        .exec(&mut connect(group, group.primary()))
        .unwrap_err();
    format!(
        "{} {}",
        error.code().unwrap(),
        error.detail().unwrap_or_default()
    )
}

pub(super) struct Cluster(pub(super) Vec<Group>);

impl std::ops::Deref for Cluster {
    type Target = [Group];

    fn deref(&self) -> &[Group] {
        &self.0
    }
}

impl Cluster {
    /// Starts a group for each word of first slots.
    pub(super) fn start(slots: &[&str], arguments: &[&str]) -> Cluster {
        Cluster::of(slots.iter().map(|_| stopped(arguments)).collect(), slots)
    }

    pub(super) fn of(groups: Vec<TestGroup>, slots: &[&str]) -> Cluster {
        let lines = lines("test", groups.iter().zip(slots.iter().copied()));
        groups.iter().for_each(|group| configure(group, &lines));
        let cluster = Cluster(groups.into_iter().map(Group::serve).collect());
        cluster.wait_agreed();
        cluster
    }

    /// Waits until every replica lists all of them, with the same slots and primaries.
    pub(super) fn wait_agreed(&self) {
        wait_for("the cluster's agreement", || {
            let replicas = self
                .iter()
                .flat_map(|group| group.live().into_iter().map(move |it| (group, it)));
            let lists = replicas.map(|(group, replica)| {
                let mut connection = try_connect(&group.addresses.url(replica)).ok()?;
                let nodes: String = command("cluster nodes").query(&mut connection).ok()?;
                let is_joined = group
                    .status(replica)?
                    .cluster?
                    .shards
                    .iter()
                    .all(|it| it.status == "serving");
                is_joined.then(|| nodes.replace("myself,", ""))
            });
            let lists = lists.collect::<Option<Vec<_>>>()?;
            (lists[0].lines().count() == 3 * self.len() && lists.iter().all(|it| *it == lists[0]))
                .then_some(())
        });
    }

    pub(super) fn urls(&self) -> Vec<String> {
        self.iter()
            .flat_map(|group| group.addresses.urls())
            .collect()
    }

    pub(super) fn client(&self) -> Client {
        Client::of(vec![self[0].addresses.url(0)])
    }

    /// Moves slots, and returns the state and the message with which that ends.
    pub(super) fn migrate(
        &self,
        from: usize,
        to: usize,
        slots: RangeInclusive<u16>,
    ) -> (String, String) {
        let (id, (first, last)): (String, _) = (ask(&self[to], "cluster myid"), slots.into_inner());
        ask::<()>(
            &self[from],
            &format!("cluster migrateslots slotsrange {first} {last} node {id}"),
        );
        wait_for("the end of a move", || {
            let moves: Vec<BTreeMap<String, String>> =
                ask(&self[from], "cluster getslotmigrations");
            let latest = moves.iter().find(|it| it["operation"] == "EXPORT")?;
            assert_eq!(latest["slot_ranges"], format!("{first}-{last}"));
            let has_ended = ["success", "failed", "cancelled"].contains(&&*latest["state"]);
            has_ended.then(|| (latest["state"].clone(), latest["message"].clone()))
        })
    }

    #[track_caller]
    pub(super) fn expect_move(&self, from: usize, to: usize, slots: RangeInclusive<u16>) {
        assert_eq!(
            self.migrate(from, to, slots),
            ("success".into(), String::new())
        );
    }
}

pub(crate) struct Client {
    urls: Vec<String>,
    owners: BTreeMap<u16, String>,
    connections: BTreeMap<String, Connection>,
}

impl Client {
    /// All nodes have the credentials of the first.
    pub(crate) fn of(urls: Vec<String>) -> Client {
        let (owners, connections) = Default::default();
        Client {
            urls,
            owners,
            connections,
        }
    }

    /// Sends a command whose second word is its key.
    #[track_caller]
    pub(crate) fn call<T: FromRedisValue>(&mut self, line: &str) -> T {
        self.run(line.split(' ').nth(1).unwrap(), &command(line))
    }

    #[track_caller]
    pub(crate) fn run<T: FromRedisValue>(&mut self, key: &str, command: &Cmd) -> T {
        let url = self
            .owners
            .entry(slot_of(key.as_bytes()))
            .or_insert(self.urls[0].clone());
        for _ in 0..1000 {
            let connection = self
                .connections
                .entry(url.clone())
                .or_insert_with(|| try_connect(url).unwrap());
            match command.query(connection) {
                Ok(reply) => return reply,
                Err(error) if error.code() == Some("CLUSTERDOWN") => {}
                Err(error) => {
                    let start = self.urls[0].rfind(['@', '/']).unwrap();
                    let end = self.urls[0].find('#').unwrap_or(self.urls[0].len());
                    let (address, _) = error
                        .redirect_node()
                        .unwrap_or_else(|| panic!("{key}: {error}"));
                    *url = [&self.urls[0][..=start], address, &self.urls[0][end..]].concat();
                }
            }
        }
        panic!("{key} is redirected for ever");
    }
}

/// Waits until `electrode status` shows these words.
#[track_caller]
pub(super) fn wait_shown(group: &Group, words: &str) {
    wait_until(words, || {
        String::from_utf8_lossy(&group.run(&["status"]).stdout).contains(words)
    });
}
