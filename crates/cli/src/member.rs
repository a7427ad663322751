//! `electrode member`: shows the members of a group, and changes them (docs/operating/maintenance.md, "Changing the members").

mod groups;

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use argh::{ArgsInfo, FromArgs};
use electrode::ClientKey;
use electrode_client::GroupKey;
use electrode_client::MembershipError;
use electrode_client::membership::{as_config, check_addresses};
use electrode_config::{Config, ResolveError, Resolver, with_own_replicas};
use electrode_replica::query::Health;
use electrode_vr::{Epoch, MAX_REPLICAS, ReplicaId};
use electrode_wire::{Key, Keys};

use crate::admin_request::Failure;
use crate::arguments::{Time, USAGE, config_path};
use crate::cluster::lease::Lease;
use crate::cluster::listing::Listing;
use crate::cluster::{all_covered, shares_machines};
use crate::environment::{Client, Instant, Membership, ask, ask_group, sleep};
use crate::output::conclude;
use crate::replica::key::{group_keys, load_config};
use groups::Groups;

/// How long the replicas have to say who the members are.
const ANSWER: Duration = Duration::from_secs(3);

/// The pause between two looks at a group, and the longest wait for a quorum or for another command.
const PAUSE: Duration = Duration::from_millis(200);
const PATIENCE: Duration = Duration::from_secs(30);

const NO_CLUSTER_LINES: &str = "the group is a shard of a cluster: add the `cluster` and `shard` lines to the configuration file";

/// Show the members of a group, or change them.
#[derive(ArgsInfo, FromArgs, Debug)]
#[argh(
    subcommand,
    name = "member",
    example = "{command_name} list\n{command_name} add HOST:PORT\n{command_name} promote INDEX\n\
               {command_name} remove INDEX\n{command_name} replace INDEX HOST:PORT",
    note = "A new member starts as a learner: it replicates, but doesn't vote. Promote it when it has caught up. replace does \
            all of that, and removes the old one; start the new replica first, with a file that lists it. With a line `shards` a member is a machine, and all shards change.",
    error_code(1, "the change was refused, or timed out"),
    error_code(2, "the command line, the configuration or the key is wrong"),
    error_code(3, "the group doesn't answer")
)]
pub(crate) struct Member {
    /// the configuration file (default: $ELECTRODE_CONFIG, then ./config.txt); it may be outdated, as
    /// long as it lists one current member
    #[argh(option)]
    config: Option<PathBuf>,

    /// the file with the group's secret key, which is needed for changes (default:
    /// $CREDENTIALS_DIRECTORY/group-key,
    /// then with `encrypt` the file group-key beside the configuration)
    #[argh(option)]
    group_key_file: Option<PathBuf>,

    /// how long to wait until a replica has caught up, in seconds or as 200ms (default: 600)
    #[argh(option, default = "Time(Duration::from_secs(600))")]
    timeout: Time,

    /// list: print the lines of a configuration file
    #[argh(switch)]
    as_config: bool,

    /// the action and its arguments; see the examples
    #[argh(positional)]
    words: Vec<String>,
}

pub(crate) fn run(arguments: &Member) -> ExitCode {
    let printed = act(arguments).map(|text| print!("{text}"));
    conclude("member", printed, exit_code)
}

/// The exit code of a command that wanted something of a group, and didn't get it.
pub(crate) fn exit_code(error: &anyhow::Error) -> u8 {
    match error.downcast_ref::<MembershipError>() {
        Some(MembershipError::Silent) => 3,
        Some(MembershipError::NoKey | MembershipError::Invalid(_)) => USAGE,
        Some(_) => 1,
        None if error.is::<Failure>() => 1,
        None => USAGE,
    }
}

/// A configuration file, and the key with which to send admin requests to its groups.
pub(crate) fn config_and_key(
    config: &Option<PathBuf>,
    group_key_file: &Option<PathBuf>,
) -> anyhow::Result<(Config, GroupKey)> {
    let (config, keys) = config_and_keys(config.clone(), group_key_file.as_deref())?;
    let (key, encrypts) = (keys.own, config.encrypt);
    Ok((config, GroupKey { key, encrypts }))
}

/// A configuration file, and the group's keys.
pub(crate) fn config_and_keys(
    config: Option<PathBuf>,
    group_key_file: Option<&Path>,
) -> anyhow::Result<(Config, Keys)> {
    let config = load_config(config, group_key_file)?;
    let keys = group_keys(&config)?;
    if config.encrypt && keys.own == Key::UNKEYED {
        bail!(
            "the configuration says `encrypt`: copy the file group-key beside it, or name it with --group-key-file"
        );
    }
    Ok((config, keys))
}

/// What to do about a name that doesn't resolve.
pub(crate) const NAME_REMEDY: &str =
    "correct that line, DNS or /etc/hosts, or start the container with that name";

/// Resolves the group's names. One that doesn't resolve is a replica that is down, and only a warning.
pub(crate) fn resolver(config: &Config) -> Result<Resolver, ResolveError> {
    let resolver = Resolver::new(config)?;
    for failure in resolver.failures() {
        eprintln!("warning: {failure}; {NAME_REMEDY}");
    }
    Ok(resolver)
}

/// The addresses at which to ask a group. The replicas that answer know the other members.
pub(crate) fn known_addresses(config: &Config) -> Result<Vec<SocketAddr>, ResolveError> {
    Ok(resolver(config)?.addresses())
}

/// Does what the words say; returns what is printed.
pub(crate) fn act(arguments: &Member) -> anyhow::Result<String> {
    loop {
        let mut covered = Vec::new();
        let text = act_once(arguments, &mut covered)?;
        // A shard that has formed meanwhile may have the old machine. A replacement can be repeated.
        let file = Config::load(config_path(arguments.config.clone()))?;
        let is_repeatable = arguments.words[0] == "replace" && shares_machines(&file);
        if !is_repeatable
            || (crate::cluster::covered(&file).iter()).all(|(name, _)| covered.contains(name))
        {
            return Ok(text);
        }
    }
}

/// `covered` gets the names of the groups.
fn act_once(arguments: &Member, covered: &mut Vec<String>) -> anyhow::Result<String> {
    let words: Vec<&str> = arguments.words.iter().map(String::as_str).collect();
    let wish = match words.as_slice() {
        ["list"] => Wish::List,
        ["add", address] => Wish::Add(Place::of(address)?),
        ["promote", index] => Wish::Promote(replica(index)?),
        ["remove", index] => Wish::Remove(replica(index)?),
        ["replace", index, address] => Wish::Replace(replica(index)?, Place::of(address)?),
        _ => bail!(
            "expected list, add HOST:PORT, promote INDEX, remove INDEX or replace INDEX HOST:PORT"
        ),
    };
    let (file, key) = config_and_key(&arguments.config, &arguments.group_key_file)?;
    let (client_key, patience) = (
        ClientKey::of_group(key.key),
        PATIENCE.min(arguments.timeout.0),
    );
    let changes_shards = shares_machines(&file) && !matches!(wish, Wish::List);
    // The listing has an address for a lost machine whose name is gone.
    let client = changes_shards.then(|| {
        let listed = Listing::of(&file).config;
        match client_key.clone() {
            Some(key) => Client::connect_with_key(&listed, key),
            None => Client::connect(&listed),
        }
    });
    let lease = match client {
        Some(Ok(client)) => Lease::take(client, format!("member {}", words.join(" ")), patience)?,
        _ => Lease::default(),
    };
    let file = Listing::of(&file).config;

    let addresses = known_addresses(&file)?;
    let mut groups = Groups(Vec::new(), Vec::new());
    for (name, config) in all_covered(&file, client_key.as_ref())? {
        let (addresses, offset) = match config.cluster.as_ref().filter(|_| !name.is_empty()) {
            Some(cluster) => (known_addresses(&config)?, cluster.own),
            None => (addresses.clone(), 0),
        };
        let mut group = Membership::new(&addresses, key)?;
        let epoch = group
            .settled_members(ANSWER)
            .inspect_err(|_| eprint!("{name}"))?;
        if changes_shards {
            await_quorum(&addresses, patience).inspect_err(|_| eprint!("{name}"))?;
        }
        covered.push(name.clone());
        groups.0.push((name, group, epoch));
        groups.1.push(offset);
    }
    let until = Instant::now() + arguments.timeout.0;
    let config = |groups: &Groups| config_of(groups.first(), &file);
    let lacks_cluster = || file.cluster.is_none() && is_in_cluster(&addresses);
    if matches!(wish, Wish::Add(_) | Wish::Replace(..)) && lacks_cluster() {
        eprintln!("warning: {NO_CLUSTER_LINES}, and to the new replica's");
    }
    match wish {
        Wish::List if arguments.as_config && lacks_cluster() => bail!(NO_CLUSTER_LINES),
        Wish::List if arguments.as_config => return config(&groups),
        Wish::List => {}
        Wish::Add(place) => {
            let address = place.beside(groups.first())?;
            let running = running_at(address, &file)?;
            let index = groups.add_learner(address, running)?;
            let start = match running {
                Some(_) => format!("\nReplica {index} is a learner now. "),
                None => how_to_start(&config(&groups)?, index),
            };
            return Ok(format!(
                "{}{start}When it has caught up, give it a vote: electrode member promote {index}\n",
                groups.table()
            ));
        }
        Wish::Promote(index) => groups.change(Some(index), None, (until, &lease))?,
        Wish::Remove(index) => groups.change(None, Some(index), (until, &lease))?,
        Wish::Replace(index, place) => {
            let address = place.beside(groups.first())?;
            if groups.is_replaced(index, address)? {
                return Ok(groups.table());
            }
            groups.expect_member(index)?;
            let running = running_at(address, &file)?;
            if running == Some(index) {
                groups.await_move(index, address, until)?;
                return Ok(groups.table());
            }
            let new = groups.add_learner(address, running)?;
            if running.is_none() {
                eprint!("{}", how_to_start(&config(&groups)?, new));
            }
            eprintln!(
                "Replica {index} is removed when the new one has caught up; this command waits for that and promotes it."
            );
            groups.change(Some(new), Some(index), (until, &lease))?;
        }
    }
    Ok(groups.table())
}

/// The index of a replica that was started before it was added.
fn running_at(address: SocketAddr, file: &Config) -> anyhow::Result<Option<ReplicaId>> {
    let answer = ask(&[address], None, Duration::from_millis(500))?.pop();
    let Some(report) = answer.and_then(|answer| answer.report.ok()) else {
        return Ok(None);
    };
    if let Some((cluster, own)) = report.cluster.as_ref().zip(file.cluster.as_ref()) {
        ensure!(
            cluster.shard == own.own,
            "{address} is a replica of shard {}: give the address in the new machine's `replica` line",
            cluster.shard
        );
    }
    Ok(Some(ReplicaId(report.index)))
}

/// A change of all shards begins only if each one can commit it.
fn await_quorum(addresses: &[SocketAddr], timeout: Duration) -> anyhow::Result<()> {
    let until = Instant::now() + timeout;
    loop {
        let health = Health::of(&ask_group(addresses, None, Duration::from_millis(500))?);
        match health.serves() {
            true => return Ok(()),
            false if Instant::now() < until => sleep(PAUSE),
            false => bail!(MembershipError::NotYet(format!(
                "{health}. The change needs a quorum in every shard. No shard was changed: start the machines that `electrode status` misses, and repeat the command"
            ))),
        }
    }
}

/// The file for these members, with the other lines of the present one.
fn config_of(epoch: &Epoch, file: &Config) -> anyhow::Result<String> {
    check_addresses(&epoch.members)?;
    let members = as_config(epoch);
    let replicas = Config::parse(&members, "the group's members")?.replicas;
    let cluster = (file.cluster.clone()).map(|it| with_own_replicas(it, &replicas).to_string());
    let first_line = if file.encrypt { "encrypt\n" } else { "" };
    Ok(format!(
        "{first_line}{members}{}",
        cluster.unwrap_or_default()
    ))
}

/// Whether a replica reports a cluster.
fn is_in_cluster(addresses: &[SocketAddr]) -> bool {
    let answers = ask_group(addresses, None, Duration::from_millis(500)).unwrap_or_default();
    (answers.iter()).any(|it| it.report.as_ref().is_ok_and(|it| it.cluster.is_some()))
}

enum Wish {
    List,
    Add(Place),
    Promote(ReplicaId),
    Remove(ReplicaId),
    Replace(ReplicaId, Place),
}

fn left(until: Instant) -> Duration {
    until.saturating_duration_since(Instant::now())
}

pub(crate) fn replica(word: &str) -> anyhow::Result<ReplicaId> {
    let index = word.parse().ok();
    let index = index.filter(|index| usize::from(*index) < MAX_REPLICAS);
    let index = index.with_context(|| format!("{word}: expected a replica's index, from 0"));
    index.map(ReplicaId)
}

/// A new member's `host:port`. The group keeps addresses, not names.
struct Place {
    address: SocketAddr,
    name: Option<String>,
}

impl Place {
    fn of(word: &str) -> anyhow::Result<Place> {
        let config = Config::parse(&format!("replica {word}\n"), "HOST:PORT")?;
        let address = config.resolve()?.first().copied();
        let address = address
            .filter(|address| address.port() != 0)
            .with_context(|| format!("{word}: expected a host and a port"))?;
        let name = config.has_names().then(|| word.to_owned());
        Ok(Place { address, name })
    }

    /// Its address, if these members can reach that. A hosts file often gives loopback for its machine's own name.
    fn beside(&self, epoch: &Epoch) -> anyhow::Result<SocketAddr> {
        let mut members = (epoch.members.iter()).filter_map(|member| member.address.parse().ok());
        let is_remote = |address: SocketAddr| address.port() != 0 && !address.ip().is_loopback();
        if let Some(name) = &self.name
            && !is_remote(self.address)
            && members.any(is_remote)
        {
            bail!(
                "{name} gives {} on this machine, which the other members can't reach: give the new machine's IP address, \
                 or correct /etc/hosts",
                self.address.ip()
            );
        }
        Ok(self.address)
    }
}

fn how_to_start(config: &str, index: ReplicaId) -> String {
    format!(
        "\nReplica {index} is a learner now. Start it on its machine, with an empty state directory, --index {index}, the \
         options of the others, and this configuration:\n\n{config}\n"
    )
}

/// The members, one in a line.
fn table(epoch: &Epoch) -> String {
    let mut text = format!("epoch {}\n", epoch.number);
    for member in &epoch.members {
        let standing = crate::inspect::standing(member.standing);
        let _ = writeln!(
            text,
            "{:<3} {:<8} {}",
            member.replica, standing, member.address
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use electrode_client::membership::changed;
    use electrode_vr::Standing;

    use super::*;

    #[test]
    fn a_list_is_a_configuration_that_keeps_each_replica_at_its_place() {
        let mut epoch = Epoch::first(["10.0.0.1:7000", "10.0.0.2:7000", "10.0.0.3:7000"]);
        epoch.members[1].standing = Standing::Former;
        epoch.members[2].standing = Standing::Learner;
        let config = Config::parse(&as_config(&epoch), "members").unwrap();
        let addresses = config.resolve().unwrap();
        assert_eq!(addresses[2], "10.0.0.3:7000".parse().unwrap());
        assert_eq!(addresses[1].port(), 0);
        assert_eq!(
            table(&epoch),
            "epoch 0\n0   voter    10.0.0.1:7000\n1   removed  10.0.0.2:7000\n2   learner  10.0.0.3:7000\n"
        );
    }

    #[test]
    fn a_name_that_gives_loopback_joins_only_members_on_loopback() {
        let beside = |word, member| Place::of(word).unwrap().beside(&Epoch::first([member]));
        let error = beside("localhost:7001", "10.0.0.1:7000").unwrap_err();
        assert!(error.to_string().contains("/etc/hosts"), "{error}");
        for (word, member) in [
            ("localhost:7001", "127.0.0.1:7000"),
            ("127.0.0.1:7001", "10.0.0.1:7000"),
        ] {
            assert!(beside(word, member).unwrap().ip().is_loopback());
        }
    }

    #[test]
    fn a_member_that_is_not_there_is_named() {
        let epoch = Epoch::first(["10.0.0.1:7000"]);
        let error = changed(&epoch, None, Some(ReplicaId(3))).unwrap_err();
        assert!(error.to_string().contains("3: no member"), "{error}");
        assert!(replica("15").is_err() && replica("x").is_err());
        assert!(Place::of("none").is_err() && Place::of("10.0.0.1").is_err());
    }
}
