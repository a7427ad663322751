//! Compares a running group with the checklist of docs/operating/production.md.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use electrode::Config;
use electrode_redis_machine::settings::IS_LIMIT_AUTOMATIC;
use electrode_replica::StatusReport;
use electrode_replica::query::Answer;

use super::finding::Finding;
use crate::admin_request::Group;
use crate::cluster::memory::highest_limit;

/// The findings for a group of which some replica answers. Its machines have so many shards.
pub(super) fn examine(
    answers: &[Answer],
    (group, config): (&Group<'_>, &Config),
    shards: usize,
) -> Vec<Finding> {
    let reports: Vec<_> = answers
        .iter()
        .filter_map(|answer| answer.report.as_ref().ok())
        .collect();
    if reports.is_empty() {
        return Vec::from_iter((shards > 1).then(|| replicas(answers.len(), &reports)));
    }
    let mut findings = vec![replicas(answers.len(), &reports)];
    if reports.iter().any(|report| report.needs_key) {
        let unchecked = Finding::note(
            "settings",
            "not checked: the group shows them only with its key",
        );
        findings.push(
            unchecked.remedy("run as a user who can read group-key, or give --group-key-file"),
        );
        return findings;
    }
    findings.extend(RULES.iter().map(|rule| rule.examine(&reports)));
    findings.extend(mixed_durability(&reports));
    findings.extend(io_threads(&reports, shards as u64));
    if reports.iter().all(|report| report.app == "kv") {
        // A request without the key would count as an attack.
        let lacks_key =
            config.key_file.is_none() && reports.iter().any(|report| !report.keys.is_empty());
        let of_store = match lacks_key {
            true => Err(anyhow::anyhow!(
                "give the group's key with --group-key-file"
            )),
            false => store((group, config), least_memory(&reports), shards as u64),
        };
        findings.extend(of_store.unwrap_or_else(|error| {
            let unchecked = |subject| Finding::note(subject, format!("not checked: {error:#}"));
            vec![unchecked(MEMORY), unchecked(USERS)]
        }));
    }
    findings
}

const MEMORY: &str = "memory limit";
const USERS: &str = "Redis users";

/// Something that each replica should have.
struct Rule {
    subject: &'static str,
    holds: fn(&StatusReport) -> bool,
    good: &'static str,
    bad: &'static str,
    remedy: &'static str,
}

const RULES: [Rule; 3] = [
    Rule {
        subject: "durability",
        holds: |report| report.durability != "memory",
        good: "the log is on disk",
        bad: "writes are only in memory",
        remedy: "restart without --durability memory, one replica at a time",
    },
    Rule {
        subject: "group key",
        holds: |report| !report.keys.is_empty(),
        good: "messages are authenticated",
        bad: "anyone can change the members or take a backup",
        remedy: "stop all replicas, run `electrode init` beside the configuration, and copy its key to the other machines",
    },
    Rule {
        subject: "encryption",
        holds: |report| report.encryption == "required",
        good: "cleartext is refused",
        bad: "cleartext is accepted",
        remedy: "add the line `encrypt` to the configuration",
    },
];

impl Rule {
    fn examine(&self, reports: &[&StatusReport]) -> Finding {
        let departing = reports.iter().filter(|report| !(self.holds)(report));
        let departing: Vec<_> = departing.map(|report| report.index.to_string()).collect();
        match departing.is_empty() {
            true => Finding::ok(self.subject, self.good),
            false => Finding::note(
                self.subject,
                format!("{} at replica {}", self.bad, departing.join(", ")),
            )
            .remedy(self.remedy),
        }
    }
}

fn mixed_durability(reports: &[&StatusReport]) -> Option<Finding> {
    reports
        .iter()
        .find(|report| report.durability != reports[0].durability)?;
    let each: Vec<_> = reports
        .iter()
        .map(|report| format!("{} at replica {}", report.durability, report.index))
        .collect();
    let detail = format!(
        "they differ ({}), so a failover can change which failures a write survives",
        each.join(", ")
    );
    Some(
        Finding::note("durability modes", detail)
            .remedy("give all replicas the same --durability, in a rolling restart"),
    )
}

/// From so many cores for each shard, I/O threads are recommended.
const CORES_FOR_THREADS: u64 = 4;

fn io_threads(reports: &[&StatusReport], shards: u64) -> Option<Finding> {
    let (index, cores) = reports.iter().find_map(|report| {
        let usage = report.usage.as_ref()?;
        let cores = usage.cores?;
        (usage.io_threads == Some(0) && cores / shards >= CORES_FOR_THREADS)
            .then_some((report.index, cores))
    })?;
    let detail =
        format!("replica {index} has {cores} cores, and one of them serves all Redis clients");
    Some(Finding::note("I/O threads", detail).remedy("restart with --io-threads auto"))
}

fn replicas(members: usize, reports: &[&StatusReport]) -> Finding {
    let note = |detail: String, remedy: &str| Finding::note("replicas", detail).remedy(remedy);
    let ready = reports.iter().filter(|report| report.is_ready()).count();
    let voters: Vec<_> = reports
        .iter()
        .filter(|report| report.standing == "voter")
        .collect();
    let addresses = voters
        .iter()
        .filter_map(|report| report.address.parse::<SocketAddr>().ok());
    let hosts: BTreeSet<_> = addresses.map(|address| address.ip()).collect();
    let (count, on_loopback) = (voters.len(), hosts.iter().any(|host| host.is_loopback()));
    if ready < members {
        note(
            format!("{ready} of {members} are ready"),
            "see `electrode status`",
        )
    } else if count < 3 {
        note(
            format!("a group of {count} survives no failure"),
            "grow it to three by `electrode member add`",
        )
    } else if hosts.len() < count || on_loopback {
        note(
            "some share a machine".into(),
            "move them by `electrode member replace`",
        )
    } else if count.is_multiple_of(2) {
        note(
            format!("{count} voters survive no more failures than {}", count - 1),
            "add or remove one",
        )
    } else if reports
        .iter()
        .any(|report| report.version != reports[0].version)
    {
        note("their releases differ".into(), "finish the upgrade")
    } else {
        Finding::ok(
            "replicas",
            format!("{count} voters are ready, each at an IP address of its own"),
        )
    }
}

/// The least memory that a replica's machine or cgroup has, and that replica's index. Releases before 0.6.0 don't report it.
fn least_memory(reports: &[&StatusReport]) -> Option<(u64, u8)> {
    let of = |report: &&StatusReport| Some((report.usage.as_ref()?.available_bytes?, report.index));
    reports.iter().filter_map(of).min()
}

fn memory_limit(
    limit: u64,
    is_automatic: bool,
    least_memory: Option<(u64, u8)>,
    shards: u64,
) -> Finding {
    let detail = match least_memory {
        _ if limit == 0 => {
            "there is none, so clients can exhaust every replica's memory at once".to_owned()
        }
        Some((memory, index)) if limit > highest_limit(memory, shards) => format!(
            "{} MiB{} leave no reserve at replica {index}, whose machine or cgroup has {} MiB",
            limit >> 20,
            if shards > 1 {
                format!(" for each of {shards} shards")
            } else {
                String::new()
            },
            memory >> 20
        ),
        _ if is_automatic => {
            return Finding::ok(
                MEMORY,
                format!("{limit} bytes, from the smallest voter's memory"),
            );
        }
        _ => return Finding::ok(MEMORY, format!("{limit} bytes")),
    };
    let remedy = if is_automatic {
        "add memory: this is the lowest limit"
    } else {
        "electrode config set memory-limit auto, or a size"
    };
    Finding::note(MEMORY, detail).remedy(remedy)
}

fn store(
    (group, config): (&Group<'_>, &Config),
    least_memory: Option<(u64, u8)>,
    shards: u64,
) -> anyhow::Result<Vec<Finding>> {
    let settings = group.run_in(config, &[b"config", b"get"])?;
    let limit = settings
        .as_chunks()
        .0
        .iter()
        .find(|[name, _]| name == "memory-limit");
    let limit = limit.map_or(Ok(0), |[_, bytes]| bytes.parse())?;
    let is_automatic = settings.iter().any(|word| word == IS_LIMIT_AUTOMATIC);
    let memory = memory_limit(limit, is_automatic, least_memory, shards);
    let users = group.run_in(config, &[b"acl", b"list"])?;
    let open = users.iter().filter_map(|line| {
        let words: Vec<_> = line.split(' ').collect();
        (words.contains(&"on") && words.contains(&"nopass"))
            .then(|| Some(crate::escape::field(words.get(1)?.as_bytes())))?
    });
    let users = match open.collect::<Vec<_>>().join(", ") {
        open if open.is_empty() => Finding::ok(USERS, "each has a password"),
        open => Finding::note(USERS, format!("a Redis port needs no password for {open}"))
            .remedy("see `electrode users --help`"),
    };
    Ok(vec![memory, users])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voter(host: u8) -> StatusReport {
        let mut report = StatusReport::default();
        report.address = format!("10.0.0.{host}:7000");
        (report.status, report.standing) = ("normal".into(), "voter".into());
        report
    }

    #[test]
    fn a_memory_limit_that_the_machine_cannot_hold_is_named() {
        let (memory, mut reports) = (512 << 20, [1, 2, 3].map(voter));
        for (index, bytes) in [(0, 8 * memory), (1, memory)] {
            let report = &mut reports[usize::from(index)];
            report.index = index;
            report.usage.get_or_insert_default().available_bytes = Some(bytes);
        }
        let least = least_memory(&reports.each_ref());
        for (limit, memory, expected) in [
            (0, least, "there is none"),
            (memory / 4 * 3, least, "bytes"),
            (memory, least, "no reserve at replica 1"),
            (memory, None, "bytes"),
        ] {
            let finding = memory_limit(limit, false, memory, 1);
            assert!(finding.detail.contains(expected), "{finding:?}");
        }
        assert!(
            memory_limit(memory / 2, false, least, 2)
                .detail
                .contains("each of 2 shards leave no reserve")
        );
    }

    #[test]
    fn idle_cores_call_for_io_threads() {
        for (cores, threads, shards, is_noted) in [
            (4, Some(0), 1, true),
            (3, Some(0), 1, false),
            (4, Some(2), 1, false),
            (4, None, 1, false),
            (4, Some(0), 2, false),
        ] {
            let mut report = voter(1);
            let usage = report.usage.get_or_insert_default();
            (usage.cores, usage.io_threads) = (Some(cores), threads);
            assert_eq!(io_threads(&[&report], shards).is_some(), is_noted);
        }
    }

    #[test]
    fn different_durability_modes_are_named() {
        let [disk, adaptive] = ["disk", "adaptive"]
            .map(|mode| crate::status::reported(|report| report.durability = mode.into()));
        assert_eq!(mixed_durability(&[&disk, &disk]), None);
        assert!(
            mixed_durability(&[&disk, &adaptive])
                .unwrap()
                .detail
                .contains("adaptive at replica 0")
        );
    }

    #[test]
    fn a_group_that_survives_less_than_it_seems_is_named() {
        for (members, hosts, expected) in [
            (3, &[1, 2, 3][..], "3 voters are ready"),
            (3, &[1, 2], "2 of 3 are ready"),
            (2, &[1, 2], "survives no failure"),
            (3, &[1, 2, 2], "share a machine"),
            (4, &[1, 2, 3, 4], "no more failures than 3"),
        ] {
            let reports: Vec<_> = hosts.iter().copied().map(voter).collect();
            let finding = replicas(members, &reports.iter().collect::<Vec<_>>());
            assert!(finding.detail.contains(expected), "{finding:?}");
        }
    }
}
