//! The lines `cluster`, `shard` and `shards`, which are the same in the files of all groups of a cluster.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::Path;

use electrode_vr::MAX_REPLICAS;

use crate::parse::Line;
use crate::{Config, ConfigError, Endpoint, Place};

/// The number of hash slots.
const SLOTS: u16 = 16384;

/// The longest name of a cluster, in bytes.
const NAME_BYTES: usize = 64;

/// The highest number of a shard.
const LAST_SHARD: u16 = 999;

/// The most that `shards` gives.
pub const MOST_PER_MACHINE: u16 = 256;

/// The cluster that a group belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cluster {
    /// Its name.
    pub name: String,
    /// The number of this file's group.
    pub own: u16,
    /// All groups, by their numbers.
    pub shards: BTreeMap<u16, Shard>,
    /// Whether the line `shards` gives them: each machine of the `replica` lines has a replica of every shard, at its
    /// port plus the shard's number.
    pub shares_machines: bool,
}

/// A group of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Shard {
    /// Its slots when the cluster is created. Afterwards the groups' state decides.
    pub slots: Vec<RangeInclusive<u16>>,
    /// Its replicas, in order.
    pub replicas: Vec<Endpoint>,
    line: usize,
}

impl Shard {
    /// Its replicas, separated by spaces.
    #[must_use]
    pub fn addresses(&self) -> String {
        let words: Vec<_> = self.replicas.iter().map(Endpoint::to_string).collect();
        words.join(" ")
    }
}

impl Cluster {
    /// The group that has a slot when the cluster is created.
    #[must_use]
    pub fn first_owner(&self, slot: u16) -> u16 {
        let has = |shard: &Shard| shard.slots.iter().any(|range| range.contains(&slot));
        let found = self.shards.iter().find(|(_, shard)| has(shard));
        found.map_or(self.own, |(number, _)| *number)
    }
}

/// The same cluster, after the members of the file's own group have changed.
#[must_use]
pub fn with_own_replicas(mut cluster: Cluster, replicas: &[Endpoint]) -> Cluster {
    if let Some(own) = cluster.shards.get_mut(&cluster.own) {
        own.replicas = replicas.to_vec();
    }
    cluster
}

/// The file in a machine's state directory that has its cluster's number of shards. It overrides the line `shards`.
pub const SHARDS_FILE: &str = "shards";

/// The number in that file.
#[must_use]
pub fn recorded_shards(state_dir: &Path) -> Option<u16> {
    let text = std::fs::read_to_string(state_dir.join(SHARDS_FILE)).ok()?;
    number_below(text.trim(), MOST_PER_MACHINE + 1).filter(|count| *count > 0)
}

/// A file with a line `shards`, as if that line had this number.
///
/// # Errors
/// The number is out of range, or the replicas' ports don't suffice for it.
pub fn with_shards(config: &Config, count: u16) -> Result<Config, ConfigError> {
    let mut resized = config.clone();
    if let Some(cluster) = resized.cluster.take_if(|cluster| cluster.shares_machines) {
        let text = format!("{resized}cluster {}\nshards {count}\n", cluster.name);
        resized.cluster = Config::parse(&text, &config.file)?.cluster;
    }
    Ok(resized)
}

/// A file with a line `shards`, as if its `replica` lines were these members of shard 0, each with its index. A line stays
/// if it gives its member's address, since that of a name may change.
///
/// # Errors
/// The members' ports don't suffice for the shards.
#[doc(hidden)]
pub fn with_machines(
    file: &Config,
    members: &[(usize, SocketAddr)],
) -> Result<Config, ConfigError> {
    let resolved = file.resolve_known().map(|it| it.0).unwrap_or_default();
    let places = members.iter().map(|(index, _)| index + 1).max();
    let mut replicas = vec![Endpoint::none(); places.unwrap_or(0)];
    for &(index, address) in members {
        replicas[index] = match resolved.get(index) == Some(&address) {
            true => file.replicas[index].clone(),
            false => Endpoint {
                host: address.ip().to_string(),
                port: address.port(),
            },
        };
    }
    let Some(cluster) = (file.cluster.as_ref()).filter(|_| replicas != file.replicas) else {
        return Ok(file.clone());
    };
    let mut text = String::from(if file.encrypt { "encrypt\n" } else { "" });
    text.extend(replicas.iter().map(|it| format!("replica {it}\n")));
    let (name, count) = (&cluster.name, cluster.shards.len());
    let text = format!("{text}cluster {name}\nshards {count}\n");
    Ok(Config {
        key_file: file.key_file.clone(),
        directory: file.directory.clone(),
        ..Config::parse(&text, &file.file)?
    })
}

/// The configuration of one shard on the machine with this state directory; `None` without a line `shards`.
#[must_use]
pub fn of_local_shard(config: &Config, state_dir: &Path, shard: u16) -> Option<Config> {
    let cluster = config
        .cluster
        .as_ref()
        .filter(|cluster| cluster.shares_machines)?;
    let count = recorded_shards(state_dir).or(u16::try_from(cluster.shards.len()).ok())?;
    with_shards(config, count.max(shard.checked_add(1)?))
        .ok()?
        .of_shard(shard)
}

impl fmt::Display for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "cluster {}", self.name)?;
        if self.shares_machines && self.own == 0 {
            return writeln!(f, "shards {}", self.shards.len());
        }
        for (number, shard) in &self.shards {
            write!(f, "shard {number}")?;
            for (at, range) in shard.slots.iter().enumerate() {
                let before = if at == 0 { " slots=" } else { "," };
                write!(f, "{before}{}-{}", range.start(), range.end())?;
            }
            (shard.replicas.iter()).try_for_each(|replica| write!(f, " {replica}"))?;
            writeln!(f)?;
        }
        Ok(())
    }
}

impl Config {
    /// The group with these replicas, which spaces separate.
    ///
    /// # Errors
    /// There is none, or one is no `host:port`.
    pub fn of_addresses(addresses: &str) -> Result<Config, ConfigError> {
        let lines = addresses
            .split_whitespace()
            .map(|word| format!("replica {word}\n"));
        Config::parse(&lines.collect::<String>(), "the cluster's list of shards")
    }

    /// Adds the shards of these `shard` lines that its cluster lacks. Other lines are ignored.
    pub fn add_shards(&mut self, lines: &str) {
        for line in lines.lines() {
            if let Some((number, addresses)) =
                (line.strip_prefix("shard ")).and_then(|rest| rest.split_once(' '))
                && let Ok(number) = number.parse()
                && (self.cluster.as_ref()).is_some_and(|it| !it.shards.contains_key(&number))
            {
                self.set_shard(number, addresses);
            }
        }
    }

    /// Gives a shard of its cluster these replicas, which spaces separate. Wrong addresses are ignored.
    #[doc(hidden)]
    pub fn set_shard(&mut self, number: u16, addresses: &str) {
        let (Some(cluster), Ok(group)) = (&mut self.cluster, Config::of_addresses(addresses))
        else {
            return;
        };
        cluster.shares_machines &= cluster.shards.contains_key(&number);
        let shard = cluster.shards.entry(number).or_insert(Shard {
            slots: Vec::new(),
            replicas: Vec::new(),
            line: 0,
        });
        shard.replicas.clone_from(&group.replicas);
        if number == cluster.own {
            self.lines = vec![shard.line; group.replicas.len()];
            (self.f, self.replicas) = (group.f, group.replicas);
        }
    }

    /// The configuration of a group of this cluster; `None` if the file has no such shard.
    #[must_use]
    pub fn of_shard(&self, number: u16) -> Option<Config> {
        let cluster = self.cluster.as_ref()?;
        let shard = cluster.shards.get(&number)?;
        if number == cluster.own {
            return Some(self.clone());
        }
        let listed = shard.replicas.iter().filter(|it| !it.is_none()).count();
        Some(Config {
            f: (listed - 1) / 2,
            replicas: shard.replicas.clone(),
            warnings: Vec::new(),
            encrypt: self.encrypt,
            cluster: Some(Cluster {
                own: number,
                ..cluster.clone()
            }),
            key_file: self.key_file.clone(),
            directory: self.directory.clone(),
            file: self.file.clone(),
            lines: vec![shard.line; shard.replicas.len()],
        })
    }
}

fn wrong<T>(place: &Place, expected: &str, found: String) -> Result<T, ConfigError> {
    Err(ConfigError::Unexpected {
        place: place.clone(),
        expected: expected.to_owned(),
        found,
    })
}

/// Those lines, as far as they have been parsed.
#[derive(Default)]
pub(crate) struct Lines {
    name: Option<(String, Place)>,
    shards: BTreeMap<u16, (Shard, Place)>,
    /// The number of the line `shards`.
    count: Option<(u16, Place)>,
}

impl Lines {
    pub(crate) fn take_count(
        &mut self,
        line: Line<'_>,
        at: usize,
        word: &str,
    ) -> Result<(), ConfigError> {
        if let Some((_, first)) = &self.count {
            let expected = format!("one `shards` line only (the first is line {})", first.line);
            return Err(line.unexpected(at, &expected, word));
        }
        let count = number_below(word, MOST_PER_MACHINE + 1).filter(|it| *it > 0);
        let expected = format!("a number from 1 to {MOST_PER_MACHINE}");
        self.count = Some((
            count.ok_or_else(|| line.unexpected(at, &expected, word))?,
            line.place(at),
        ));
        Ok(())
    }

    /// Adds the shards of the line `shards`.
    fn expand(&mut self, replicas: &[Endpoint]) -> Result<(), ConfigError> {
        let Some((count, place)) = self.count.clone() else {
            return Ok(());
        };
        if !self.shards.is_empty() {
            return wrong(&place, "either `shards` or `shard` lines", "both".into());
        }
        for number in 0..count {
            let (slots, line) = (Vec::new(), place.line);
            let mut shard = Shard {
                slots,
                replicas: Vec::new(),
                line,
            };
            for replica in replicas {
                let port = replica
                    .port
                    .checked_add(if replica.is_none() { 0 } else { number });
                let endpoint = port.map(|port| Endpoint {
                    port,
                    ..replica.clone()
                });
                if endpoint.is_none_or(|it| self.add_replica(&mut shard, it).is_err()) {
                    let expected = format!(
                        "{count} ports from that of each replica on, which no other replica has"
                    );
                    return wrong(&place, &expected, format!("fewer for {replica}"));
                }
            }
            self.shards.insert(number, (shard, place.clone()));
        }
        Ok(())
    }

    pub(crate) fn take_name(
        &mut self,
        line: Line<'_>,
        at: usize,
        name: &str,
    ) -> Result<(), ConfigError> {
        if let Some((_, first)) = &self.name {
            let expected = format!("one `cluster` line only (the first is line {})", first.line);
            return Err(line.unexpected(at, &expected, name));
        }
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if name.len() > NAME_BYTES || !name.bytes().all(is_allowed) {
            let expected =
                format!("a name of up to {NAME_BYTES} letters, digits, `.`, `_` and `-`");
            return Err(line.unexpected(at, &expected, name));
        }
        self.name = Some((name.to_owned(), line.place(at)));
        Ok(())
    }

    pub(crate) fn take_shard(&mut self, line: Line<'_>) -> Result<(), ConfigError> {
        let (mut words, end) = (line.words().skip(1), line.end());
        let (start, word) = words.next().unwrap_or((end, ""));
        let number = number_below(word, LAST_SHARD + 1).filter(|it| !self.shards.contains_key(it));
        let expected = format!("a number from 0 to {LAST_SHARD} that no other shard has");
        let number = number.ok_or_else(|| line.unexpected(start, &expected, word))?;
        let place = line.place(start);
        let mut shard = Shard {
            slots: Vec::new(),
            replicas: Vec::new(),
            line: place.line,
        };
        for (at, word) in words {
            match word
                .split_once('=')
                .filter(|it| it.0.eq_ignore_ascii_case("slots"))
            {
                Some((_, ranges)) => (ranges.split(',')).try_for_each(|it| {
                    self.add_slots(&mut shard, it)
                        .map_err(|expected| line.unexpected(at, &expected, word))
                })?,
                None => {
                    let endpoint = Endpoint::parse(word).map_err(|error| {
                        line.unexpected(at + error.offset, error.expected, &word[error.offset..])
                    })?;
                    (self.add_replica(&mut shard, endpoint))
                        .map_err(|expected| line.unexpected(at, &expected, word))?;
                }
            }
        }
        if shard.replicas.iter().all(Endpoint::is_none) {
            return Err(line.unexpected(end, "host:port of each of the shard's replicas", ""));
        }
        self.shards.insert(number, (shard, place));
        Ok(())
    }

    /// The earlier shards, and then this one.
    fn with<'a>(&'a self, shard: &'a Shard) -> impl Iterator<Item = &'a Shard> {
        self.shards.values().map(|it| &it.0).chain([shard])
    }

    /// The error is what was expected.
    fn add_slots(&self, shard: &mut Shard, text: &str) -> Result<(), String> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let ends = number_below(first, SLOTS).zip(number_below(last, SLOTS));
        let (first, last) = (ends.filter(|(first, last)| first <= last))
            .ok_or_else(|| format!("slots from 0 to {}, as in slots=0-99,200", SLOTS - 1))?;
        for other in self.with(shard) {
            if let Some(range) = other
                .slots
                .iter()
                .find(|it| *it.start() <= last && first <= *it.end())
            {
                let slot = first.max(*range.start());
                return Err(format!(
                    "slots that don't overlap (line {} has slot {slot})",
                    other.line
                ));
            }
        }
        shard.slots.push(first..=last);
        Ok(())
    }

    fn add_replica(&self, shard: &mut Shard, endpoint: Endpoint) -> Result<(), String> {
        let same = self.with(shard).find(|it| has(&it.replicas, &endpoint));
        if let Some(other) = same {
            return Err(format!(
                "a replica that line {} doesn't have already",
                other.line
            ));
        }
        if shard.replicas.len() == MAX_REPLICAS {
            return Err(format!("at most {MAX_REPLICAS} replicas"));
        }
        shard.replicas.push(endpoint);
        Ok(())
    }

    /// The cluster of the group with these replicas.
    pub(crate) fn finish(mut self, replicas: &[Endpoint]) -> Result<Option<Cluster>, ConfigError> {
        self.expand(replicas)?;
        let first = self
            .shards
            .values()
            .map(|it| it.1.clone())
            .min_by_key(|it| it.line);
        let Some((name, place)) = self.name else {
            let found = || "`shard` lines alone".to_owned();
            return first.map_or(Ok(None), |it| {
                wrong(&it, "a line `cluster NAME` too", found())
            });
        };
        if first.is_none() {
            let (slots, replicas, line) = (Vec::new(), replicas.to_vec(), place.line);
            self.shards.insert(
                0,
                (
                    Shard {
                        slots,
                        replicas,
                        line,
                    },
                    place.clone(),
                ),
            );
        }
        let is_own = |shard: &Shard| replicas.iter().any(|it| has(&shard.replicas, it));
        let own: Vec<_> = self.shards.iter().filter(|(_, it)| is_own(&it.0)).collect();
        let [(&own, _)] = own[..] else {
            let expected = "one `shard` line with this file's replicas, written in the same way";
            return wrong(&first.unwrap_or(place), expected, own.len().to_string());
        };
        let mut shards: BTreeMap<u16, Shard> =
            self.shards.into_iter().map(|(at, it)| (at, it.0)).collect();
        if shards.values().all(|it| it.slots.is_empty()) {
            let count = shards.len();
            let start =
                |at: usize| u16::try_from(at * usize::from(SLOTS) / count).expect("at most SLOTS");
            (shards.values_mut().enumerate())
                .for_each(|(at, it)| it.slots.push(start(at)..=start(at + 1) - 1));
        }
        let shares_machines = self.count.is_some();
        let cluster = Cluster {
            name,
            own,
            shards,
            shares_machines,
        };
        let has_owner = |slot: &u16| {
            cluster.shards[&cluster.first_owner(*slot)]
                .slots
                .iter()
                .any(|it| it.contains(slot))
        };
        // A gap starts at 0, or after a range.
        let ranges = cluster.shards.values().flat_map(|it| &it.slots);
        let starts = ranges
            .map(|it| it.end() + 1)
            .chain([0])
            .filter(|it| *it < SLOTS);
        match starts.filter(|it| !has_owner(it)).min() {
            Some(slot) => wrong(
                &first.unwrap_or(place),
                &format!("a shard for each slot from 0 to {}", SLOTS - 1),
                format!("none for slot {slot}"),
            ),
            None => Ok(Some(cluster)),
        }
    }
}

fn has(replicas: &[Endpoint], endpoint: &Endpoint) -> bool {
    !endpoint.is_none()
        && replicas
            .iter()
            .any(|it| it.canonical() == endpoint.canonical())
}

fn number_below(text: &str, end: u16) -> Option<u16> {
    let number = text.parse().ok().filter(|it| *it < end);
    number.filter(|_| text.bytes().all(|it| it.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(lines: &str) -> Result<Config, String> {
        Config::parse(&format!("replica b:1\n{lines}"), "f").map_err(|error| error.to_string())
    }

    #[test]
    fn slots_are_shared_evenly_unless_some_are_given() {
        for (lines, own, owners) in [
            ("cluster c", 0, [0, 0, 0]),
            (
                "cluster c\nshard 7 B:1\nshard 2 a:1\nshard 9 none c:1",
                7,
                [2, 7, 9],
            ),
            (
                "shard 0 a:1 SLOTS=0-8191,8193-16383\nshard 1 slots=8192 b:1\nshard 2 c:1\ncluster c",
                1,
                [0, 1, 0],
            ),
        ] {
            let config = parse(lines).unwrap();
            let cluster = config.cluster.as_ref().unwrap();
            assert_eq!(
                (
                    cluster.own,
                    [0, 8192, 16383].map(|it| cluster.first_owner(it))
                ),
                (own, owners)
            );
            assert_eq!(
                Config::parse(&config.to_string(), "f").unwrap().to_string(),
                config.to_string()
            );
        }
        let other = parse("cluster c\nshard 0 b:1\nshard 1 x:1 y:1 z:1")
            .unwrap()
            .of_shard(1)
            .unwrap();
        assert_eq!(
            (other.f, other.replicas.len(), other.cluster.unwrap().own),
            (1, 3, 1)
        );
    }

    #[test]
    fn each_machine_has_a_port_for_every_shard() {
        let mut config = parse("replica none\nreplica c:7\ncluster c\nshards 3").unwrap();
        assert!(config.to_string().ends_with("cluster c\nshards 3\n"));
        let last = Config::parse(&config.of_shard(2).unwrap().to_string(), "f").unwrap();
        let cluster = last.cluster.unwrap();
        assert_eq!((cluster.own, cluster.first_owner(16383)), (2, 2));
        assert_eq!(cluster.shards[&2].addresses(), "b:3 none c:9");
        config.add_shards("shard 1 x:1\nshard 7 y:1 z:1\nother");
        let addresses = |shard| config.cluster.as_ref().unwrap().shards[&shard].addresses();
        assert_eq!([addresses(1), addresses(7)], ["b:2 none c:8", "y:1 z:1"]);
    }

    #[test]
    fn a_mistake_is_named_with_its_place() {
        for (lines, error) in [
            ("shard 0 b:1", "f:2:7: expected a line `cluster NAME` too"),
            ("shards 2", "f:2:8: expected a line `cluster NAME` too"),
            (
                "cluster c\nshards 0",
                "f:3:8: expected a number from 1 to 256",
            ),
            (
                "cluster c\nshards 2\nshard 0 b:1",
                "expected either `shards` or `shard` lines",
            ),
            (
                "replica b:3\ncluster c\nshards 3",
                "f:4:8: expected 3 ports from that of each replica on",
            ),
            (
                "replica c:65535\ncluster c\nshards 2",
                "found fewer for c:65535",
            ),
            ("cluster a/b", "f:2:9: expected a name of up to 64"),
            (
                "cluster a\ncluster a",
                "f:3:9: expected one `cluster` line only",
            ),
            (
                "cluster c\nshard b:1",
                "f:3:7: expected a number from 0 to 999",
            ),
            (
                "cluster c\nshard 0 b:1\nshard 0 c:1",
                "f:4:7: expected a number from 0 to 999 that no other",
            ),
            (
                "cluster c\nshard 0 slots=0-16383",
                "f:3:22: expected host:port",
            ),
            (
                "cluster c\nshard 0 b:1\nshard 1 b:1",
                "f:4:9: expected a replica that line 3 doesn't have",
            ),
            (
                "cluster c\nshard 0 a:1",
                "f:3:7: expected one `shard` line with this file's replicas",
            ),
            (
                "cluster c\nshard 0 slots=0-16384 b:1",
                "f:3:9: expected slots from 0 to 16383",
            ),
            (
                "cluster c\nshard 0 slots=0-9 b:1\nshard 1 slots=9-16383 c:1",
                "(line 3 has slot 9)",
            ),
            (
                "cluster c\nshard 0 slots=0-9 b:1\nshard 1 slots=11-16383 c:1",
                "found none for slot 10",
            ),
        ] {
            let found = parse(lines).unwrap_err();
            assert!(found.contains(error), "{lines}: {found}");
        }
    }
}
