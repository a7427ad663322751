//! The Sentinel port and the roles beside real Sentinels that watch a master with two replicas.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use electrode_lab::{patience, wait_for};
use electrode_testkit::{is_installed, require_tool};
use redis::Value;

use super::harness::{Addresses, Group, SENTINEL_PORT};
use crate::Running;
use crate::setup::{self, Part};

/// The real servers use the hosts of the group, with the next ports.
const REAL_DATA: u16 = 16380;
const REAL_SENTINEL: u16 = SENTINEL_PORT + 1;

const AT_SENTINEL: &str = "ping, role, hello, info server, info sentinel, client setname a, client getname, \
    sentinel masters, sentinel master mymaster, sentinel get-master-addr-by-name mymaster, \
    sentinel replicas mymaster, sentinel slaves mymaster, sentinel sentinels mymaster, sentinel ckquorum mymaster, \
    sentinel myid, sentinel master other, sentinel get-master-addr-by-name other, sentinel replicas other, \
    sentinel sentinels other, sentinel ckquorum other, sentinel, sentinel master, sentinel masters mymaster, \
    auth password, get a, set a b, select 0, multi, eval a 0, config get port, monitor, pubsub channels";

const AT_DATA: &str = "role, hello, info replication";

/// The fields that must be there wherever the real server has them, with its values.
const COMPARED: &str = "name ip port runid flags role-reported num-slaves num-other-sentinels quorum \
    master-link-status master-host master-port slave-priority proto mode role redis_mode tcp_port \
    sentinel_masters master0 connected_slaves master_host master_port master_link_status slave_priority";

/// A reply without what differs between two sets of real servers: IDs, offsets, times and the order of lists.
fn canonical(value: &Value) -> String {
    let fields = |pairs: &mut dyn Iterator<Item = (String, String)>| {
        let compared = pairs.filter(|(name, _)| COMPARED.split(' ').any(|it| it == name));
        format!("{:?}", compared.collect::<BTreeMap<_, _>>())
    };
    let text = |value: &Value| redis::from_redis_value::<String>(value.clone()).unwrap_or_default();
    match value {
        Value::BulkString(_) | Value::VerbatimString { .. } => match text(value) {
            id if id.len() == 40 && id.bytes().all(|it| it.is_ascii_hexdigit()) => "ID".into(),
            info if info.starts_with("# ") => {
                let pairs = info.lines().filter_map(|line| line.split_once(':'));
                // Valkey has renamed one field.
                fields(
                    &mut pairs
                        .map(|(name, it)| (name.replace("server_mode", "redis_mode"), it.into())),
                )
            }
            text => text,
        },
        // The sentence after CKQUORUM's count is free.
        Value::SimpleString(text) => format!("+{}", text.split('.').next().unwrap()),
        Value::Map(pairs) => {
            "%".to_owned()
                + &fields(&mut pairs.iter().map(|(name, it)| (text(name), canonical(it))))
        }
        Value::Array(items) => match (items.first().map(text).as_deref(), &items[..]) {
            (Some("name" | "server"), _) => {
                fields(&mut items.chunks(2).map(|it| (text(&it[0]), canonical(&it[1]))))
            }
            (Some("master"), [_, Value::Int(_), Value::Array(replicas)]) => {
                let address = |it: &Value| match it {
                    Value::Array(parts) if parts.len() == 3 => {
                        text(&parts[0]) + ":" + &text(&parts[1])
                    }
                    other => format!("{other:?}"),
                };
                let mut replicas: Vec<_> = replicas.iter().map(address).collect();
                replicas.sort();
                format!("master {replicas:?}")
            }
            (Some("slave"), [start @ .., Value::Int(_)]) => {
                format!("{:?}", start.iter().map(canonical).collect::<Vec<_>>())
            }
            _ => {
                let mut all: Vec<_> = items.iter().map(canonical).collect();
                if matches!(items.first(), Some(Value::Array(_) | Value::Map(_))) {
                    all.sort();
                }
                format!("{all:?}")
            }
        },
        other => format!("{other:?}"),
    }
}

/// The replies to these requests on one connection.
fn replies(at: Addresses, index: usize, protocol: &str, requests: &str) -> Option<Vec<String>> {
    let client =
        redis::Client::open(at.url_at(at.0[index], &format!("?protocol={protocol}"))).unwrap();
    let mut connection = client.get_connection().ok()?;
    let replies = requests.split(", ").map(|request| {
        let words: Vec<_> = request.split(' ').collect();
        let reply = match redis::cmd(words[0]).arg(&words[1..]).query(&mut connection) {
            Ok(value) => canonical(&value),
            Err(error) => format!("-{:?} {:?}", error.code(), error.detail()),
        };
        format!("{request}: {reply}")
    });
    Some(replies.collect())
}

/// Starts a master at the host of the primary, replicas at the others, and a Sentinel at each.
fn start_real(
    program: &str,
    hosts: Addresses,
    primary: usize,
    directory: &std::path::Path,
) -> Vec<Running> {
    let master = SocketAddr::new(hosts.0[primary].ip(), REAL_DATA);
    let start = |name: &str, index: usize, lines: String| {
        let (ip, own) = (
            hosts.0[index].ip(),
            directory.join(format!("{name}-{index}")),
        );
        std::fs::create_dir(&own).unwrap();
        std::fs::write(
            own.join("conf"),
            format!("bind {ip}\nprotected-mode no\n{lines}"),
        )
        .unwrap();
        let mut command = Command::new(program);
        command.arg0(name).arg(own.join("conf")).current_dir(own);
        Running::start(command.stdout(Stdio::null()))
    };
    let mut running = Vec::new();
    for (index, host) in hosts.0.iter().enumerate() {
        let mut lines = format!("port {REAL_DATA}\nsave \"\"\nrepl-diskless-sync-delay 0\n");
        if index != primary {
            lines += &format!(
                "replicaof {} {REAL_DATA}\nreplica-announce-ip {}\n",
                master.ip(),
                host.ip()
            );
        }
        running.push(start("redis-server", index, lines));
    }
    // A Sentinel looks for replicas at its start, and then only every ten seconds.
    wait_for("the real replicas", || {
        let role = replies(hosts.plain().with_port(REAL_DATA), primary, "resp2", "role")?.pop()?;
        (role.matches(&REAL_DATA.to_string()).count() == 2).then_some(())
    });
    for (index, host) in hosts.0.iter().enumerate() {
        let lines = format!(
            "port {REAL_SENTINEL}\nsentinel monitor mymaster {} {REAL_DATA} 2\nsentinel announce-ip {}\n\
             sentinel down-after-milliseconds mymaster 600000\n",
            master.ip(),
            host.ip(),
        );
        running.push(start("redis-sentinel", index, lines));
    }
    running
}

/// The pairs of replies that differ, ours first.
fn differences(group: &Group) -> Option<Vec<(String, String)>> {
    let (data, mut found) = (group.addresses, Vec::new());
    let ports = [
        (data.0[0].port(), REAL_DATA, AT_DATA),
        (SENTINEL_PORT, REAL_SENTINEL, AT_SENTINEL),
    ];
    for (index, protocol) in (0..3).flat_map(|index| [(index, "resp2"), (index, "resp3")]) {
        for (own, real, requests) in ports {
            let ask = |at| replies(at, index, protocol, requests);
            let renumber = |reply: String| {
                let replace = |it: String, (own, real, _): &(u16, u16, _)| {
                    it.replace(&real.to_string(), &own.to_string())
                };
                ports.iter().fold(reply, replace)
            };
            let pairs = ask(data.with_port(own))?
                .into_iter()
                .zip(ask(data.plain().with_port(real))?.into_iter().map(renumber));
            found.extend(pairs.filter(|(ours, theirs)| ours != theirs));
        }
    }
    Some(found)
}

#[test]
fn the_replies_are_those_of_a_real_sentinel_and_its_servers() {
    if setup::skips(&[Part::Shards], "the real servers are no cluster") {
        return;
    }
    // Debian's server has this second name in a package that starts no service.
    let program = if is_installed("valkey-server") {
        "valkey-server"
    } else {
        "redis-check-rdb"
    };
    if !require_tool(program) {
        return;
    }
    let group = Group::with_roles(&[]);
    let (directory, primary) = (tempfile::tempdir().unwrap(), group.primary());
    let _real = start_real(program, group.addresses, primary, directory.path());
    // Both sides take a while to find their peers.
    let end = Instant::now() + patience();
    loop {
        let found = differences(&group);
        if found.as_ref().is_some_and(Vec::is_empty) {
            return;
        }
        assert!(Instant::now() < end, "{found:#?}");
        // A loaded machine may have caused a view change.
        if group.primary() != primary {
            let _ = group.run(&["transfer-primary"]);
        }
        std::thread::sleep(Duration::from_millis(200));
    }
}
