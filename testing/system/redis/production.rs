//! The set-up of docs/operating/production.md as its applications see it. Clients log in as the page's user `app`, verify
//! the page's certificate, and find the primary by Sentinel, or in a cluster by redirections.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use electrode_lab::{HostOptions, TestGroup, is_root, patience};
use redis::{Commands as _, Connection, RedisResult, TlsCertificates};

use super::debian;
use super::harness::{Group, SENTINEL_PORT};
use super::source::expect;
use crate::setup::{self, Part, manual};
use crate::{Running, launch, timeout_factor};

/// Each client gets so many writes acknowledged before a failure, and again after it.
const WRITES: usize = 5;

/// Sets keys to their names, and prints those that were acknowledged.
const PYTHON: &str = r#"
import itertools, logging, sys, time, redis, redis.cluster, redis.sentinel
logging.disable()
mode, password, certificate, port, *hosts = sys.argv[1:]
tls = dict(ssl=True, ssl_ca_certs=certificate, socket_timeout=10)
login = dict(username="app", password=password, **tls)
if mode == "cluster":
    connect = lambda: redis.cluster.RedisCluster(startup_nodes=[redis.cluster.ClusterNode(host, int(port)) for host in hosts], **login)
else:
    connect = lambda: redis.sentinel.Sentinel([(host, int(port)) for host in hosts], sentinel_kwargs=tls).master_for("mymaster", **login)
client = None
for number in itertools.count():
    time.sleep(0.02)
    try:
        client = client or connect()
        client.set(f"python:{number}", f"python:{number}")
        print(f"python:{number}", flush=True)
    except (redis.exceptions.RedisError, redis.exceptions.RedisClusterException):
        # The cluster client of redis-py 4.3 can't reload its slots while its first node is down.
        client = None if mode == "cluster" else client
"#;

/// What the page gives to an application.
struct Application {
    password: String,
    certificate: String,
}

impl Application {
    fn of(group: &Group) -> Application {
        let file = |name| manual::file(group.lab.scratch(), name);
        let users = fs::read_to_string(file("resp-users")).unwrap();
        let password = users.split(' ').find_map(|rule| rule.strip_prefix('>'));
        Application {
            password: password.unwrap().into(),
            certificate: file("certificate.pem").display().to_string(),
        }
    }

    fn connect(&self, authority: &str) -> RedisResult<Connection> {
        let trusted = TlsCertificates {
            client_tls: None,
            root_cert: Some(fs::read(&self.certificate)?),
        };
        let connection = redis::Client::build_with_tls(format!("rediss://{authority}"), trusted)?
            .get_connection()?;
        connection.set_read_timeout(Some(patience()))?;
        Ok(connection)
    }

    fn log_in(&self, address: &str) -> RedisResult<Connection> {
        self.connect(&format!("app:{}@{address}", self.password))
    }

    /// Sets a key by redis-rs, at the master that this Sentinel names.
    fn set(&self, sentinel: SocketAddr, key: &str) -> RedisResult<()> {
        let (host, port): (String, u16) = redis::cmd("SENTINEL")
            .arg(&["get-master-addr-by-name", "mymaster"])
            .query(&mut self.connect(&sentinel.to_string())?)?;
        let reply = self.log_in(&format!("{host}:{port}"))?.set(key, key);
        reply.or_else(|error| match error.redirect_node() {
            Some((address, _)) => self.log_in(address)?.set(key, key),
            None => Err(error),
        })
    }

    fn redis_cli(&self, group: &Group, index: usize, words: &[&str]) -> String {
        let login = ["-c", "--user", "app", "--pass", &self.password];
        let output = group
            .addresses
            .anonymous()
            .redis_cli(index, &[&login, words].concat());
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    fn redis_py(&self, group: &Group) -> Command {
        let (mode, port) = match setup::has(Part::Shards) {
            true => ("cluster", setup::RESP_PORT),
            false => ("sentinel", SENTINEL_PORT),
        };
        let mut python = debian::python(PYTHON);
        python.args([mode, &self.password, &self.certificate, &port.to_string()]);
        python.args(group.hosts.iter().map(|host| host.ip().to_string()));
        python
    }
}

/// Runs a test on the clients' host. For root each replica has a host of its own, and the default fast path.
fn in_production(test: impl FnOnce(Group, Application) + Send) {
    if setup::needs(
        &[Part::Tls, Part::Users],
        "it tests the page's certificate and user",
    ) && electrode_testkit::require_tool("redis-cli")
    {
        let launch = launch(timeout_factor()).accelerate("auto");
        let group = Group::serve_spread(match is_root() {
            true => TestGroup::in_namespaces(3, false, HostOptions::default(), &launch).unwrap(),
            false => TestGroup::on_loopback(3, false, &launch),
        });
        let (client, application) = (group.client.clone(), Application::of(&group));
        client.in_namespace(|| test(group, application)).unwrap();
    }
}

/// Kills the primary and then all replicas. `write` returns keys that were set to their names, of which none may be lost.
fn loses_no_write(group: &mut Group, mut write: impl FnMut(&Group) -> Vec<String>) {
    let mut keys = write(group);
    group.kill_primary();
    keys.extend(write(group));
    group.live().into_iter().for_each(|index| group.kill(index));
    group.start_all().unwrap();
    expect(group, &["wait-normal", "--all", "--timeout=600"], 0, "");
    let mut client = group.redirected();
    for key in keys {
        assert_eq!(client.call::<String>(&format!("get {key}")), key);
    }
}

#[test]
fn redis_rs_and_redis_cli_are_served_through_a_failover_and_others_are_refused() {
    in_production(|mut group, application| {
        let mut anonymous = application
            .connect(&group.addresses.0[0].to_string())
            .unwrap();
        assert_eq!(
            anonymous.get::<_, ()>("key").unwrap_err().code(),
            Some("NOAUTH")
        );
        assert_eq!(group.addresses.plain().redis_cli(0, &["ping"]).stdout, b"");
        assert!(
            application
                .redis_cli(&group, 0, &["flushall"])
                .starts_with("NOPERM")
        );

        let (sentinels, mut number) = (group.addresses.with_port(SENTINEL_PORT), 0);
        loses_no_write(&mut group, |group| {
            let write = |turn: usize| {
                group.poll("an acknowledged write", || {
                    number += 1;
                    let (key, index) = (format!("key:{number}"), number % 3);
                    match turn % 2 {
                        0 => application.set(sentinels.0[index], &key).is_ok(),
                        _ => application.redis_cli(group, index, &["set", &key, &key]) == "OK",
                    }
                    .then_some(key)
                })
            };
            (0..2 * WRITES).map(write).collect()
        });
    });
}

#[test]
fn redis_py_writes_through_a_failover() {
    if !debian::has(&[debian::REDIS_PY]) {
        return;
    }
    in_production(|mut group, application| {
        let output = tempfile::NamedTempFile::new().unwrap();
        let mut python = Running::start(
            application
                .redis_py(&group)
                .stdout(output.reopen().unwrap()),
        );
        let acknowledged = || -> Vec<String> {
            let text = fs::read_to_string(output.path()).unwrap();
            text[..text.rfind('\n').unwrap_or(0)]
                .lines()
                .map(Into::into)
                .collect()
        };
        loses_no_write(&mut group, |group| {
            let wanted = acknowledged().len() + WRITES;
            group.poll("redis-py's writes", || {
                assert_eq!(python.0.try_wait().unwrap(), None, "it has exited");
                Some(acknowledged()).filter(|keys| keys.len() >= wanted)
            })
        });
    });
}
