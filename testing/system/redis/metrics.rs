//! The metrics of the store and the Redis port.

use std::collections::BTreeSet;
use std::process::Command;

use super::harness::Group;
use crate::setup::{self, Part};

#[test]
fn they_count_what_clients_do_and_the_alerts_and_the_dashboard_find_them() {
    let group = Group::start_with(&["--quota-mib", "3"]);
    let client = redis::Client::open(group.addresses.url(1)).unwrap();
    let mut connection = client.get_connection().unwrap();
    let mut pipeline = redis::pipe();
    pipeline.cmd("SET").arg(&["{t}brief", "v", "px", "1"]);
    pipeline
        .cmd("SET")
        .arg(&["{t}k", "v"])
        .exec(&mut connection)
        .unwrap();
    redis::cmd("MGET")
        .arg(&["{t}k", "{t}a", "{t}b"])
        .exec(&mut connection)
        .unwrap();
    for (name, value) in [
        ("redis_in_service", 1),
        ("redis_clients", 1),
        ("redis_keyspace_hits_total", 1),
        ("redis_keyspace_misses_total", 2),
        ("store_expired_keys_total", 1),
        ("store_quota_bytes", 3 << 20),
        ("store_evicts", 0),
    ] {
        group.poll(name, || group.metric(1, name).filter(|it| *it == value));
    }
    for name in [
        "redis_commands_total",
        "store_used_bytes",
        "resident_bytes",
        "filesystem_free_bytes",
    ] {
        group.poll(name, || group.metric(1, name).filter(|it| *it > 0));
    }

    let expiry = group.poll("the expiry", || {
        group.metric(1, "redis_certificate_expiry_seconds")
    });
    assert_eq!(expiry > 0, setup::has(Part::Tls));

    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../packaging/monitoring");
    for file in ["alerts.yml", "grafana.json"] {
        let text = std::fs::read_to_string(format!("{folder}/{file}")).unwrap();
        let words = text.split(|letter: char| !letter.is_ascii_lowercase() && letter != '_');
        let mut names: BTreeSet<_> = words
            .filter_map(|it| it.strip_prefix("electrode_"))
            .collect();
        names.retain(|name| {
            ["redis_", "store_", "filesystem_"]
                .iter()
                .any(|it| name.starts_with(it))
        });
        assert!(names.len() > 5, "{file}: {names:?}");
        for name in names {
            group.poll(name, || group.metric(1, name));
        }
    }
}

#[test]
fn promtool_passes_the_tests_of_the_alerts() {
    if electrode_testkit::require_tool("promtool") {
        let file = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../packaging/monitoring/alerts.test.yml"
        );
        let output = Command::new("promtool")
            .args(["test", "rules", file])
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
    }
}
