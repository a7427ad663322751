//! The subcommands of CLUSTER that describe it. Every replica gives the same lists, in the same order.

use std::fmt::Write as _;

use electrode_store::answer::Answer;
use electrode_store::cluster::{Cluster, Ranges, Shard};
use electrode_store::commands::integer;
use electrode_store::slot::{SLOTS, slot_of};

use super::Connection;
use crate::service::{Listed, Service, shard_id};

pub(super) const NO_INTEGER: &str = "ERR value is not an integer or out of range";

/// Clients then ask another replica.
const OUT_OF_SERVICE: &str =
    "CLUSTERDOWN this replica has no quorum, or is recovering: ask another";

pub(super) fn text(text: &str) -> Answer<'_> {
    Answer::Bulk(text.as_bytes())
}

pub(super) fn slot_in(number: i64) -> Option<u16> {
    u16::try_from(number).ok().filter(|slot| *slot < SLOTS)
}

fn slots_of(cluster: Option<&Cluster>, shard: Shard) -> Ranges {
    cluster.map(|it| it.map.slots_of(shard)).unwrap_or_default()
}

/// A line of CLUSTER NODES. There is no cluster bus, so its port is 0.
fn line(listed: &Listed, all: &[Listed], cluster: Option<&Cluster>) -> String {
    let Listed {
        id, node, shard, ..
    } = listed;
    let flags = [
        (listed.is_own, "myself"),
        (listed.is_primary, "master"),
        (!listed.is_primary, "slave"),
        (node.is_down && !listed.is_own, "fail"),
        (listed.is_silent && !node.is_down, "fail?"),
    ];
    let link = if flags[3].0 || flags[4].0 {
        "disconnected"
    } else {
        "connected"
    };
    let flags: Vec<_> = flags.iter().filter(|it| it.0).map(|it| it.1).collect();
    let primary = all
        .iter()
        .find(|it| it.shard == *shard && !listed.is_primary);
    let mut line = format!(
        "{id} {}:{}@0 {} {} 0 0 {} {link}",
        node.host,
        node.port,
        flags.join(","),
        primary.map_or("-", |it| &it.id),
        cluster.map_or(0, |it| it.map.epoch(Some(*shard))),
    );
    for range in slots_of(cluster.filter(|_| listed.is_primary), *shard).iter() {
        let _ = match range.into_inner() {
            (first, last) if first == last => write!(line, " {first}"),
            (first, last) => write!(line, " {first}-{last}"),
        };
    }
    line
}

impl Connection {
    pub(super) fn cluster(
        &mut self,
        service: &Service,
        sub: &str,
        words: &[&[u8]],
    ) -> Result<(), String> {
        let store = service.machine.store();
        let cluster = store.cluster().filter(|it| it.is_member());
        match sub {
            "keyslot" => self.say_count(slot_of(words[2]).into()),
            "countkeysinslot" => {
                let slot =
                    slot_in(integer(words[2]).ok_or(NO_INTEGER)?).ok_or("ERR Invalid slot")?;
                self.say_count(store.keys_in_slot(slot).0);
            }
            "getkeysinslot" => {
                let (slot, count) = integer(words[2]).zip(integer(words[3])).ok_or(NO_INTEGER)?;
                let both = slot_in(slot).zip(usize::try_from(count).ok());
                let (slot, count) = both.ok_or("ERR Invalid slot or number of keys")?;
                let keys: Vec<_> = store.keys_in_slot(slot).1.take(count).collect();
                self.say_array(keys.len());
                self.say_all(keys.iter().map(|key| Answer::Bulk(key)));
            }
            "slot-stats" => {
                let owned = cluster
                    .map(|it| it.map.slots_of(it.shard))
                    .unwrap_or_default();
                let counts = owned
                    .iter()
                    .flatten()
                    .map(|slot| (slot, store.keys_in_slot(slot).0));
                let counts = chosen_slots(counts.collect(), &words[2..])?;
                self.say_array(counts.len());
                for (slot, keys) in counts {
                    self.say_all([
                        Answer::Array(2),
                        Answer::Integer(slot.into()),
                        Answer::Map(1),
                        text("key-count"),
                    ]);
                    self.say_count(keys);
                }
            }
            "myshardid" => {
                let (name, shard) = service.identity();
                self.say(&text(&shard_id(&name, shard)));
            }
            "slots" | "shards" if service.is_out_of_service() => return Err(OUT_OF_SERVICE.into()),
            "slots" => self.say_slots(cluster, &service.nodes()),
            "shards" => self.say_shards(service, cluster, &service.nodes()),
            "info" => self.say(&Answer::Verbatim(&self.cluster_info(service, cluster))),
            "getslotmigrations" => self.say_moves(cluster, &service.nodes()),
            "setslot" => self.confirm_slot(service, words)?,
            "cancelslotmigrations" | "migrateslots" | "reset" => {
                return Err("ERR Command not allowed inside a transaction".into());
            }
            _ => self.say_nodes(service, sub, words.get(2).copied(), cluster)?,
        }
        Ok(())
    }

    fn say_nodes(
        &mut self,
        service: &Service,
        sub: &str,
        id: Option<&[u8]>,
        cluster: Option<&Cluster>,
    ) -> Result<(), String> {
        let all = service.nodes();
        let named = all
            .iter()
            .find(|it| id.map_or(it.is_own, |id| it.id.as_bytes() == id));
        let named =
            named.ok_or_else(|| format!("ERR Unknown node {}", shown(id.unwrap_or_default())))?;
        match sub {
            "myid" => self.say(&text(&named.id)),
            "count-failure-reports" => {
                self.say_count((named.node.is_down || named.is_silent).into())
            }
            "nodes" => {
                let lines = all.iter().map(|it| line(it, &all, cluster) + "\n");
                self.say(&Answer::Verbatim(&lines.collect::<String>()));
            }
            _ if !named.is_primary => return Err("ERR The specified node is not a master".into()),
            _ => {
                let backups = all
                    .iter()
                    .filter(|it| it.shard == named.shard && !it.is_primary);
                self.say_texts(backups.map(|it| line(it, &all, cluster)));
            }
        }
        Ok(())
    }

    fn say_slots(&mut self, cluster: Option<&Cluster>, all: &[Listed]) {
        let mut ranges = cluster.map(|it| it.map.owners()).unwrap_or_default();
        ranges.retain(|(_, shard)| all.iter().any(|it| it.shard == *shard));
        self.say_array(ranges.len());
        for (slots, shard) in ranges {
            let nodes: Vec<_> = all
                .iter()
                .filter(|it| it.shard == shard && !it.node.is_down)
                .collect();
            self.say_array(2 + nodes.len());
            self.say_all([slots.start(), slots.end()].map(|it| Answer::Integer((*it).into())));
            for Listed { id, node, .. } in nodes {
                let port = Answer::Integer(node.port.into());
                self.say_all([
                    Answer::Array(4),
                    text(&node.host),
                    port,
                    text(id),
                    Answer::Map(0),
                ]);
            }
        }
    }

    fn say_shards(&mut self, service: &Service, cluster: Option<&Cluster>, all: &[Listed]) {
        let (name, _) = service.identity();
        let groups: Vec<_> = all.chunk_by(|one, next| one.shard == next.shard).collect();
        self.say_array(groups.len());
        for nodes in groups {
            let ends: Vec<_> = (slots_of(cluster, nodes[0].shard).iter())
                .flat_map(|it| [*it.start(), *it.end()])
                .collect();
            self.say_all([Answer::Map(3), text("slots")]);
            self.say_array(ends.len());
            self.say_all(ends.into_iter().map(|it| Answer::Integer(it.into())));
            self.say(&text("nodes"));
            self.say_array(nodes.len());
            for listed in nodes {
                let (node, is_down) = (&listed.node, listed.node.is_down || listed.is_silent);
                let fields = [
                    ("id", text(&listed.id)),
                    ("port", Answer::Integer(node.port.into())),
                    ("ip", text(&node.host)),
                    ("endpoint", text(&node.host)),
                    (
                        "role",
                        text(if listed.is_primary {
                            "master"
                        } else {
                            "replica"
                        }),
                    ),
                    ("replication-offset", Answer::Integer(0)),
                    ("health", text(if is_down { "fail" } else { "online" })),
                ];
                self.say_map(&fields);
            }
            self.say_all([text("id"), text(&shard_id(&name, nodes[0].shard))]);
        }
    }

    pub(super) fn say_map(&mut self, fields: &[(&str, Answer<'_>)]) {
        self.say(&Answer::Map(
            u32::try_from(fields.len()).expect("they are few"),
        ));
        self.say_all(fields.iter().flat_map(|(name, value)| [text(name), *value]));
    }

    /// The state is `ok` while this group serves, whatever the others do.
    fn cluster_info(&self, service: &Service, cluster: Option<&Cluster>) -> String {
        let all = service.nodes();
        let slots = |is_wanted: fn(&Listed) -> bool| {
            let primaries = all.iter().filter(|it| it.is_primary && is_wanted(it));
            primaries
                .map(|it| slots_of(cluster, it.shard).count())
                .collect::<Vec<_>>()
        };
        let (assigned, silent) = (slots(|_| true), slots(|it| it.is_silent).iter().sum());
        let epoch = |is_own: bool| {
            cluster.map_or(0, |it| it.map.epoch(is_own.then_some(it.shard))) as usize
        };
        let is_ok = cluster.is_some() && !service.is_out_of_service();
        let mut info = format!("cluster_state:{}\r\n", if is_ok { "ok" } else { "fail" });
        for (name, value) in [
            ("slots_assigned", assigned.iter().sum()),
            ("slots_ok", assigned.iter().sum::<usize>() - silent),
            ("slots_pfail", silent),
            ("slots_fail", 0),
            ("known_nodes", all.len()),
            ("size", assigned.iter().filter(|it| **it > 0).count()),
            ("current_epoch", epoch(false)),
            ("my_epoch", epoch(true)),
        ] {
            let _ = write!(info, "cluster_{name}:{value}\r\n");
        }
        info
    }
}

/// The slots with their numbers of keys that the options of CLUSTER SLOT-STATS choose, in their order.
fn chosen_slots(
    mut counts: Vec<(u16, usize)>,
    options: &[&[u8]],
) -> Result<Vec<(u16, usize)>, &'static str> {
    let options: Vec<_> = options.iter().map(|it| it.to_ascii_lowercase()).collect();
    let options: Vec<&[u8]> = options.iter().map(Vec::as_slice).collect();
    let slot = |word| {
        integer(word)
            .and_then(slot_in)
            .ok_or("ERR Invalid or out of range slot")
    };
    let mut rest = match options[..] {
        [b"slotsrange", first, last] => {
            let range = slot(first)?..=slot(last)?;
            counts.retain(|(slot, _)| range.contains(slot));
            return (!range.is_empty())
                .then_some(counts)
                .ok_or("ERR the first slot is greater than the last");
        }
        [b"orderby", b"key-count", ref rest @ ..] => rest,
        [b"orderby", ..] => {
            return Err("ERR Unrecognized sort metric for ORDERBY: there is only key-count");
        }
        _ => return Err("ERR syntax error"),
    };
    let (mut limit, mut ascends) = (16, false);
    while !rest.is_empty() {
        rest = match rest {
            [b"limit", count, rest @ ..] => {
                let count = integer(count).filter(|it| (1..=SLOTS.into()).contains(it));
                limit = count.ok_or("ERR Limit has to lie in between 1 and 16384")? as usize;
                rest
            }
            [order @ (b"asc" | b"desc"), rest @ ..] => {
                ascends = *order == b"asc";
                rest
            }
            _ => return Err("ERR syntax error"),
        };
    }
    counts.sort_by_key(|(_, keys)| if ascends { *keys } else { !*keys });
    counts.truncate(limit);
    Ok(counts)
}

/// The start of a word, for an error.
pub(super) fn shown(word: &[u8]) -> String {
    word[..word.len().min(128)].escape_ascii().to_string()
}
