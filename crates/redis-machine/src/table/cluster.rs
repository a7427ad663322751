//! The commands of a group in a cluster, and the hints by which clients route the others.

use electrode_store::command::{Command, Flags};

use super::{HELP, admin, connection, server};

pub(super) const ASKING: Command = connection(
    "asking",
    1,
    "3.0.0",
    "Does nothing: a cluster never replies ASK.",
)
.with(Flags::FAST);

pub(super) const CLUSTER: Command = server(
    "cluster",
    -2,
    "3.0.0",
    "Describes and changes a cluster. Other groups lack it.",
)
.with_subcommands(&[
    admin(
        "cancelslotmigrations",
        2,
        "9.0.0",
        "Cancels this group's moves of slots.",
    ),
    admin(
        "count-failure-reports",
        3,
        "3.0.0",
        "Returns 1 for a replica that is down, otherwise 0.",
    ),
    server(
        "countkeysinslot",
        3,
        "3.0.0",
        "Returns the number of keys in a slot.",
    ),
    server("getkeysinslot", 4, "3.0.0", "Returns keys of a slot."),
    admin(
        "getslotmigrations",
        2,
        "9.0.0",
        "Lists this group's moves of slots, the latest first.",
    ),
    HELP,
    server("info", 2, "3.0.0", "Returns the cluster's state."),
    server("keyslot", 3, "3.0.0", "Returns a key's slot."),
    admin(
        "migrateslots",
        -7,
        "9.0.0",
        "Begins to move slots to other groups.",
    ),
    server("myid", 2, "3.0.0", "Returns this replica's ID."),
    server("myshardid", 2, "7.2.0", "Returns this group's ID."),
    server("nodes", 2, "3.0.0", "Lists all replicas of all groups."),
    admin("replicas", 3, "5.0.0", "Lists the backups of a primary."),
    admin(
        "reset",
        -2,
        "3.0.0",
        "Takes the group out of its cluster. It keeps its keys.",
    ),
    admin(
        "setslot",
        -4,
        "3.0.0",
        "With MIGRATING, moves one slot and waits for that.",
    ),
    server(
        "shards",
        2,
        "7.0.0",
        "Lists the groups with their slots and replicas.",
    ),
    admin("slaves", 3, "3.0.0", "Does the same as `cluster replicas`."),
    server(
        "slot-stats",
        -4,
        "8.0.0",
        "Counts the keys of this group's slots.",
    ),
    server(
        "slots",
        2,
        "3.0.0",
        "Lists the ranges of slots with their replicas.",
    ),
]);

/// Commands, the nodes that a client sends them to, and how it combines the replies. Settings, users and scripts
/// are replicated, so one replica of each group is enough.
const TIPS: &[(&str, &str, Option<&str>)] = &[
    (
        "acl|deluser acl|setuser config|set flushall flushdb function|delete function|flush function|load \
         function|restore ping script|flush script|load",
        "all_shards",
        Some("all_succeeded"),
    ),
    (
        "client|setinfo client|setname config|resetstat slowlog|reset",
        "all_nodes",
        Some("all_succeeded"),
    ),
    ("dbsize", "all_shards", Some("agg_sum")),
    ("del exists touch unlink", "multi_shard", Some("agg_sum")),
    (
        "function|kill script|kill",
        "all_shards",
        Some("one_succeeded"),
    ),
    (
        "function|stats info randomkey",
        "all_shards",
        Some("special"),
    ),
    ("keys", "all_shards", None),
    ("mget", "multi_shard", None),
    ("mset", "multi_shard", Some("all_succeeded")),
    ("clusterscan scan", "special", Some("special")),
    ("script|exists", "all_shards", Some("agg_logical_and")),
    ("commandlog|get slowlog|get", "all_nodes", None),
    ("commandlog|len slowlog|len", "all_nodes", Some("agg_sum")),
    ("wait waitaof", "all_shards", Some("agg_min")),
];

/// The tips that COMMAND gives for a command in a cluster.
#[must_use]
pub fn routing_tips(name: &str) -> Vec<String> {
    let rows = TIPS
        .iter()
        .filter(|row| row.0.split(' ').any(|it| it == name));
    let tips = rows.flat_map(|(_, request, response)| {
        let response = response.map(|it| format!("response_policy:{it}"));
        [format!("request_policy:{request}")]
            .into_iter()
            .chain(response)
    });
    tips.collect()
}
