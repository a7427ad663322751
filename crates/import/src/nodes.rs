//! `--cluster`: the data of all masters of a Redis Cluster.

use std::fs::File;

use anyhow::{Context as _, Result, bail, ensure};
use electrode_store::cluster::Ranges;
use electrode_store::slot::SLOTS;

use super::Source;

/// A master with slots.
#[derive(Debug, PartialEq, Eq)]
struct Master {
    /// Empty if the node doesn't know its own.
    host: String,
    port: u16,
    slots: Ranges,
}

/// Reads a line of CLUSTER NODES. A certificate has the node's name, if it has one.
fn master_in(line: &str, prefers_name: bool) -> Result<Option<Master>> {
    let fields: Vec<_> = line.split(' ').collect();
    let [id, address, _, _, _, _, _, _, ref slots @ ..] = fields[..] else {
        bail!("CLUSTER NODES has a line with too few fields");
    };
    ensure!(
        !slots.iter().any(|it| it.starts_with('[')),
        "a slot is being migrated: repeat the import when that has ended"
    );
    let malformed = || {
        format!(
            "CLUSTER NODES has a malformed line for node {}",
            id.escape_debug()
        )
    };
    let mut parts = address.split(',');
    let first = parts
        .next()
        .and_then(|it| it.split('@').next()?.rsplit_once(':'));
    let (ip, port) = first.with_context(malformed)?;
    let name = parts.next().filter(|it| !it.is_empty() && prefers_name);
    let range = |text: &&str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        first.parse().ok().zip(last.parse().ok())
    };
    let ranges: Option<Vec<(u16, u16)>> = slots.iter().map(range).collect();
    let master = Master {
        host: name.unwrap_or(ip).to_owned(),
        port: port.parse().with_context(malformed)?,
        slots: ranges
            .and_then(|it| it.try_into().ok())
            .with_context(malformed)?,
    };
    Ok((!slots.is_empty()).then_some(master))
}

fn masters(source: &Source) -> Result<Vec<Master>> {
    let text = source.open()?.text(
        &["CLUSTER", "NODES"],
        "Give a node of a cluster, and a user with +cluster|nodes",
    )?;
    let lines = text.lines().filter(|line| !line.trim().is_empty());
    let masters =
        lines.filter_map(|it| master_in(it.trim_end(), source.server.has_tls).transpose());
    let mut masters = masters.collect::<Result<Vec<_>>>()?;
    masters.sort_by_key(|it| it.slots.slots().next());
    let covered: usize = masters.iter().map(|it| it.slots.count()).sum();
    ensure!(
        covered == usize::from(SLOTS),
        "its masters have {covered} of {SLOTS} slots: repair it with `redis-cli --cluster fix`"
    );
    Ok(masters)
}

/// A server with a part of the data.
#[derive(Clone)]
pub(super) struct Node {
    pub(super) source: Source,
    /// `None`: it is the only one.
    pub(super) slots: Option<Ranges>,
}

impl PartialEq for Node {
    fn eq(&self, other: &Node) -> bool {
        (&self.source.server, &self.slots) == (&other.source.server, &other.slots)
    }
}

impl Node {
    pub(super) fn name(&self) -> String {
        self.source.server.to_string()
    }
}

/// The server itself, or the masters of its cluster in the order of their slots.
pub(super) fn find(source: &Source, is_cluster: bool) -> Result<Vec<Node>> {
    if !is_cluster {
        return Ok(vec![Node {
            source: source.clone(),
            slots: None,
        }]);
    }
    let node = |Master { host, port, slots }| Node {
        source: Source {
            server: source.server.at(&host, port),
            ..source.clone()
        },
        slots: Some(slots),
    };
    Ok(masters(source)?.into_iter().map(node).collect())
}

/// Each master's name, snapshot and slots.
pub(super) fn download(source: &Source) -> Result<Vec<(String, File, Option<Ranges>)>> {
    let (before, mut files) = (find(source, true)?, Vec::new());
    for node in &before {
        let file = node.source.open().and_then(|mut it| it.download());
        files.push((
            node.name(),
            file.with_context(|| node.name())?,
            node.slots.clone(),
        ));
    }
    ensure!(
        find(source, true)? == before,
        "slots have moved, or a master has failed, during the download: repeat the import"
    );
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_gives_the_address_and_the_slots_of_a_master() {
        let line = "ab ::1:7000@17000,db.example,shard-id=1 myself,master - 0 0 1 connected 7 0-3";
        let master = master_in(line, false).unwrap().unwrap();
        assert_eq!(
            (&*master.host, master.port, &*master.slots.to_string()),
            ("::1", 7000, "0-3 7-7")
        );
        assert_eq!(master_in(line, true).unwrap().unwrap().host, "db.example");
        assert_eq!(
            master_in("cd a:1@2 slave ab 0 0 1 connected", false).unwrap(),
            None
        );
        for end in [" [9->-cd]", " 16384", " x"] {
            assert!(master_in(&format!("{line}{end}"), false).is_err(), "{end}");
        }
    }
}
