//! What Redisson 4.7 and StackExchange.Redis 3.1 send in Sentinel mode, and what they need of the replies.
//! Both follow from their sources; neither library runs here.

use std::collections::HashMap;
use std::net::SocketAddr;

use redis::{Connection, FromRedisValue, RedisResult, Value};

use super::harness::{Group, SENTINEL_PORT};
use crate::setup::{self, Part};

type Fields = HashMap<String, String>;

fn send<T: FromRedisValue>(connection: &mut Connection, line: &str) -> RedisResult<T> {
    let words: Vec<_> = line.split(' ').collect();
    redis::cmd(words[0]).arg(&words[1..]).query(connection)
}

#[track_caller]
fn get<T: FromRedisValue>(connection: &mut Connection, line: &str) -> T {
    send(connection, line).unwrap_or_else(|error| panic!("{line}: {error}"))
}

fn connect(address: SocketAddr, lines: &[&str]) -> Connection {
    let client = redis::Client::open(match setup::has(Part::Tls) {
        true => format!("rediss://{address}#insecure"),
        false => format!("redis://{address}"),
    })
    .unwrap();
    let mut connection = client.get_connection().unwrap();
    lines
        .iter()
        .for_each(|line| drop(get::<Value>(&mut connection, line)));
    connection
}

fn address(fields: &Fields, [host, port]: [&str; 2]) -> SocketAddr {
    format!("{}:{}", fields[host], fields[port])
        .parse()
        .unwrap()
}

fn info(connection: &mut Connection, section: &str) -> Fields {
    let text: String = get(connection, &format!("INFO {section}"));
    let pairs = text.lines().filter_map(|line| line.split_once(':'));
    pairs
        .map(|(name, value)| (name.into(), value.into()))
        .collect()
}

/// Runs a replay with the first live Sentinel port and the primary's address, before and after a failover.
fn replay(run: impl Fn(SocketAddr, SocketAddr)) {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        std::fs::write(directory.path().join(name), text).unwrap();
        format!("--{name}={}", directory.path().join(name).display())
    };
    let mut group = Group::with_roles(&[
        "--durability=disk",
        &file("resp-users", "user default on >data ~* &* +@all\n"),
        &file("resp-sentinel-password-file", "watch\n"),
    ]);
    for replicas in [2, 1] {
        let (sentinel, master) = group.poll("the roles", || {
            let master = group.addresses.0[group.primary()];
            let is_settled = group.live().into_iter().all(|index| {
                let at = group.addresses.with_port(SENTINEL_PORT).0[index];
                let list = send(
                    &mut connect(at, &["AUTH watch"]),
                    "SENTINEL SLAVES mymaster",
                );
                let up = list
                    .iter()
                    .flat_map(Vec::<Fields>::as_slice)
                    .filter(|it| it["flags"] == "slave");
                up.filter(|it| address(it, ["master-host", "master-port"]) == master)
                    .count()
                    == replicas
            });
            let first = group.addresses.with_port(SENTINEL_PORT).0[group.live()[0]];
            is_settled.then_some((first, master))
        });
        run(sentinel, master);
        group.kill_primary();
    }
}

fn assert_master(sentinel: &mut Connection, master: SocketAddr) {
    let named: (String, u16) = get(sentinel, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster");
    assert_eq!(named, (master.ip().to_string(), master.port()));
}

/// The nodes of a list that aren't flagged as down.
fn live(sentinel: &mut Connection, list: &str) -> Vec<SocketAddr> {
    let mut nodes: Vec<Fields> = get(sentinel, &format!("SENTINEL {list} mymaster"));
    nodes.retain(|it| {
        !it["flags"].contains("s_down") && it.get("master-link-status").is_none_or(|it| it == "ok")
    });
    assert!(!nodes.is_empty(), "{list}");
    nodes.iter().map(|it| address(it, ["ip", "port"])).collect()
}

#[test]
fn redisson_finds_its_nodes_and_takes_a_lock() {
    replay(|first, master| {
        // It sends the password only to Sentinels that ask for one.
        let mut sentinel = connect(first, &[]);
        assert_eq!(
            send::<()>(&mut sentinel, "PING").unwrap_err().code(),
            Some("NOAUTH")
        );
        get::<()>(&mut sentinel, "AUTH watch");
        assert_master(&mut sentinel, master);
        for other in live(&mut sentinel, "SENTINELS") {
            connect(other, &["AUTH watch", "PING"]);
        }
        let mut master = connect(
            master,
            &[
                "AUTH data",
                "CLIENT SETNAME app",
                "PING",
                "WAIT 0 0",
                "WAITAOF 0 0 0",
            ],
        );
        let fields = info(&mut master, "ALL");
        assert_eq!(fields["aof_enabled"], "1");
        let replicas = &fields["connected_slaves"];
        let mut lock = redis::cmd("EVAL");
        lock.arg(
            "redis.call('hincrby', KEYS[1], 'owner', 1) redis.call('pexpire', KEYS[1], 600000)",
        );
        lock.arg(1).arg("lock").exec(&mut master).unwrap();
        // It refuses a lock that no replica has confirmed.
        assert_ne!(get::<u8>(&mut master, &format!("WAIT {replicas} 1000")), 0);
        assert_eq!(
            get::<(u8, u8)>(&mut master, &format!("WAITAOF 1 {replicas} 1000")),
            (1, 1)
        );
        for replica in live(&mut sentinel, "SLAVES") {
            let mut replica = connect(replica, &["AUTH data", "PING"]);
            assert!(get::<bool>(&mut replica, "HEXISTS lock owner"));
        }
    });
}

#[test]
fn stackexchange_redis_recognizes_the_sentinel_the_master_and_writable_replicas() {
    if setup::skips(
        &[Part::Shards],
        "it replays a client that expects no cluster",
    ) {
        return;
    }
    replay(|first, master| {
        let mut sentinel = connect(
            first,
            &[
                "HELLO 3 AUTH default watch",
                "SENTINEL MASTERS",
                "INFO replication",
                "PING",
            ],
        );
        assert_eq!(info(&mut sentinel, "server")["redis_mode"], "sentinel");
        connect(
            first,
            &[
                "AUTH watch",
                "SUBSCRIBE +switch-master",
                "SUBSCRIBE +sentinel",
                "PING",
            ],
        );
        assert_master(&mut sentinel, master);
        live(&mut sentinel, "SENTINELS");
        for node in [vec![master], live(&mut sentinel, "REPLICAS")].concat() {
            let handshake = [
                "HELLO 3 AUTH default data SETNAME app",
                "AUTH data",
                "CLIENT SETINFO lib-name SE.Redis",
                "CLIENT ID",
                "CONFIG GET timeout",
                "GET __Booksleeve_TieBreak",
                "ECHO tracer",
            ];
            let mut data = connect(node, &handshake);
            assert_eq!(
                get::<Fields>(&mut data, "CONFIG GET databases")["databases"],
                "16"
            );
            assert_eq!(
                get::<Fields>(&mut data, "CONFIG GET replica-read-only")["replica-read-only"],
                "no"
            );
            assert_eq!(info(&mut data, "server")["redis_mode"], "standalone");
            // An error means that this is no cluster.
            assert!(send::<()>(&mut data, "CLUSTER NODES").is_err());
            let role = if node == master { "master" } else { "slave" };
            assert_eq!(info(&mut data, "replication")["role"], role);
            assert_eq!(
                get::<Vec<Value>>(&mut data, "ROLE")[0],
                Value::BulkString(role.into())
            );
            get::<()>(&mut data, "SET key value");
            connect(node, &["AUTH data", "SUBSCRIBE __Booksleeve_MasterChanged"]);
        }
    });
}
