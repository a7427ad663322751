//! The answer to INFO: those of Redis's fields that mean something here.

use std::fmt::Write as _;

use electrode_redis_machine::REDIS_VERSION;
use electrode_redis_machine::clock::wall_time;
use electrode_store::answer::Answer;

use super::Service;
use crate::clients::Identity;
use crate::pubsub::Kind;
use electrode_os::process;
use electrode_redis_machine::scripts;
use electrode_redis_machine::scripts::facts::{self, Facts, is_asked};

pub(super) type Fields = Vec<(String, String)>;

macro_rules! fields {
    ($($name:literal: $value:expr,)*) => {
        vec![$(($name.to_owned(), $value.to_string()),)*]
    };
}
pub(super) use fields;

/// A section's name, whether INFO has it without arguments, and its fields for a client or a script.
type Section = (
    &'static str,
    bool,
    fn(&Service, Option<&Identity>) -> Fields,
);

const SECTIONS: &[Section] = &[
    ("Server", true, Service::server),
    ("Clients", true, |it, _| it.clients()),
    ("Memory", true, |it, _| it.memory()),
    ("Persistence", true, |it, _| it.persistence()),
    ("Stats", true, |it, _| it.stats()),
    ("Replication", true, |it, _| {
        [it.replication(), it.followers()].concat()
    }),
    ("CPU", true, |_, _| cpu()),
    ("Commandstats", false, |it, _| it.commands()),
    ("Errorstats", true, |it, _| it.errors()),
    (
        "Cluster",
        true,
        |it, _| fields! { "cluster_enabled": u8::from(it.is_in_cluster), },
    ),
    ("Keyspace", true, |it, _| it.keyspace()),
];

/// The Sentinel port may be open to anyone, so it reports nothing about the data or its clients.
const SENTINEL_SECTIONS: &[Section] = &[
    ("Server", true, Service::server),
    ("Sentinel", true, |it, client| {
        client.map_or(Vec::new(), |client| it.sentinel(client))
    }),
];

impl Service {
    /// These sections, or the usual ones.
    pub(crate) fn info(&self, client: &Identity, asked: &[&[u8]]) -> String {
        let sections = match client.is_sentinel {
            true => SENTINEL_SECTIONS,
            false => SECTIONS,
        };
        let asked =
            (sections.iter()).filter(|(name, is_usual, _)| is_asked(name, *is_usual, asked));
        let texts: Vec<_> = asked
            .map(|it| self.section(it, Some(client)).text)
            .collect();
        texts.join("\r\n")
    }

    fn section(
        &self,
        &(name, is_usual, fields): &Section,
        client: Option<&Identity>,
    ) -> facts::Section {
        let mut text = format!("# {name}\r\n");
        for (field, value) in fields(self, client) {
            write!(text, "{field}:{value}\r\n").expect("a string takes everything");
        }
        facts::Section {
            name,
            is_usual,
            text,
        }
    }

    /// Answers a script that waits for INFO.
    pub(crate) fn serve_scripts(&self) {
        self.machine.supply(|| Facts {
            info: SECTIONS.iter().map(|it| self.section(it, None)).collect(),
        });
    }

    fn server(&self, client: Option<&Identity>) -> Fields {
        let at_sentinel = client.filter(|it| it.is_sentinel);
        let now = self.now;
        let up = (now.0 - self.started.unwrap_or(now).0) / 1_000_000_000;
        fields! {
            "redis_version": REDIS_VERSION,
            "electrode_version": env!("CARGO_PKG_VERSION"),
            "redis_mode": self.mode(client),
            "os": std::env::consts::OS,
            "arch_bits": usize::BITS,
            "process_id": std::process::id(),
            "run_id": format!("{:040x}", self.hub.peers.own),
            "tcp_port": at_sentinel.map_or(self.settings.port, |it| it.local.port()),
            "server_time_usec": wall_time().as_micros(),
            "uptime_in_seconds": up,
            "uptime_in_days": up / 86_400,
        }
    }

    fn clients(&self) -> Fields {
        let hub = &self.hub;
        fields! {
            "connected_clients": hub.clients.len(),
            "maxclients": self.settings.connections,
            "blocked_clients": hub.clients.blocked(),
            "total_blocking_keys": hub.waiters.keys(),
            "total_blocking_keys_on_nokey": hub.waiters.keys_of_groups(),
            "tracking_clients": hub.tracking.trackers.len(),
            "pubsub_clients": hub.clients.listening(),
        }
    }

    fn memory(&self) -> Fields {
        let dataset = self.machine.store().used_bytes();
        // Redis's tools divide one by the other to see how full the store is.
        let (used, most) = (self.machine.store().closest_limit()).unwrap_or((dataset, 0));
        let mut fields = fields! {
            "used_memory": used,
            "used_memory_human": human(used),
            "used_memory_dataset": dataset,
            "used_memory_footprint": self.machine.store().footprint(),
            "used_memory_allocated": self.machine.store().allocated_bytes(),
            "active_defrag_moved_bytes": self.machine.defragmented_bytes(),
            "lazyfree_pending_objects": electrode_store::lazy_free::pending(),
            "memory_limit": self.machine.store().memory_limit().unwrap_or(0),
            "memory_limit_auto": u8::from(self.machine.store().is_limit_automatic()),
            "maxmemory_footprint": self.machine.store().most_footprint().unwrap_or(0),
            "number_of_cached_scripts": self.machine.store().internal_len(scripts::TEXTS),
            "maxmemory": most,
            "maxmemory_human": human(most),
            "maxmemory_policy": self.setting(electrode_store::settings::POLICY),
        };
        // A unit may hide /proc/meminfo.
        let system = rustix::system::sysinfo();
        #[allow(
            clippy::useless_conversion,
            reason = "it has 32 bits on some platforms"
        )]
        let total = u64::from(system.totalram) * u64::from(system.mem_unit);
        let resident = process::bytes("VmRSS");
        for (name, bytes) in [
            ("used_memory_rss", resident),
            ("used_memory_peak", process::bytes("VmHWM")),
            ("total_system_memory", Some(total)),
        ] {
            if let Some(bytes) = bytes {
                fields.push((name.into(), bytes.to_string()));
                fields.push((format!("{name}_human"), human(bytes)));
            }
        }
        // Redis divides by what it has allocated, and an empty one has about a mebibyte.
        let allocated = self.machine.store().allocated_bytes() + (1 << 20);
        let ratio = resident.map(|resident| format!("{:.2}", resident as f64 / allocated as f64));
        fields.extend(ratio.map(|ratio| ("mem_fragmentation_ratio".into(), ratio)));
        fields
    }

    /// The answer to MEMORY STATS: the figures of INFO under other names.
    pub(crate) fn memory_stats(&self) -> Vec<(&'static str, Answer<'static>)> {
        let store = self.machine.store();
        let (dataset, total) = (store.used_bytes(), store.allocated_bytes());
        let keys: u64 = store.databases().map(|(_, keys, _)| keys as u64).sum();
        let figures = [
            ("total.allocated", Some(total)),
            ("overhead.total", Some(total.saturating_sub(dataset))),
            ("keys.count", Some(keys)),
            (
                "keys.bytes-per-key",
                Some(total.checked_div(keys).unwrap_or(0)),
            ),
            ("dataset.bytes", Some(dataset)),
            ("allocator.resident", process::bytes("VmRSS")),
            ("peak.allocated", process::bytes("VmHWM")),
        ];
        let known =
            |(name, figure): (_, Option<u64>)| Some((name, Answer::Integer(figure?.cast_signed())));
        figures.into_iter().filter_map(known).collect()
    }

    fn persistence(&self) -> Fields {
        fields! {
            "loading": 0,
            // No RDB file is ever saved, so these are all changes.
            "rdb_changes_since_last_save": self.machine.store().changes(),
            "aof_enabled": u8::from(self.settings.on_disk),
        }
    }

    fn stats(&self) -> Fields {
        let (statistics, hub) = (&self.statistics, &self.hub);
        fields! {
            "total_connections_received": statistics.connections,
            "rejected_connections": statistics.refused,
            "total_commands_processed": statistics.calls().iter().map(|it| it.count).sum::<u64>(),
            "instantaneous_ops_per_sec": statistics.rate.per_second(self.now),
            "total_net_input_bytes": statistics.bytes_in,
            "total_net_output_bytes": statistics.bytes_out,
            "keyspace_hits": statistics.hits,
            "keyspace_misses": statistics.misses,
            "expired_keys": self.machine.store().expired_keys(),
            "evicted_keys": self.machine.store().evicted_keys(),
            "pubsub_channels": hub.channels.counts(Kind::Channel).read().len(),
            "pubsub_patterns": hub.channels.counts(Kind::Pattern).read().len(),
            "pubsubshard_channels": hub.channels.counts(Kind::Shard).read().len(),
            "tracking_total_keys": hub.tracking.keys(),
            "total_error_replies": statistics.errors,
            "total_requests": statistics.requests,
            "total_request_usec": statistics.request_time / 1000,
        }
    }

    fn commands(&self) -> Fields {
        let calls = self.statistics.calls().into_iter();
        let lines = calls.filter(|calls| calls.count + calls.rejected > 0).map(|calls| {
            let (count, usec) = (calls.count, calls.time / 1000);
            let each = usec as f64 / count.max(1) as f64;
            let line = format!("calls={count},usec={usec},usec_per_call={each:.2},rejected_calls={},failed_calls={}", calls.rejected, calls.failed);
            (format!("cmdstat_{}", calls.name), line)
        });
        lines.collect()
    }

    fn errors(&self) -> Fields {
        let line = |(code, count)| (format!("errorstat_{code}"), format!("count={count}"));
        self.statistics.error_codes.iter().map(line).collect()
    }

    fn keyspace(&self) -> Fields {
        // Clients expect the third field, and Redis has 0 there when it doesn't know.
        let line = |(db, keys, expires)| {
            (
                format!("db{db}"),
                format!("keys={keys},expires={expires},avg_ttl=0"),
            )
        };
        self.machine.store().databases().map(line).collect()
    }
}

fn cpu() -> Fields {
    let per_second = rustix::param::clock_ticks_per_second() as f64;
    let seconds = |(name, field): (&str, usize)| {
        let seconds = process::stat(field)? as f64 / per_second;
        Some((name.into(), format!("{seconds:.6}")))
    };
    let fields = [("used_cpu_user", 14), ("used_cpu_sys", 15)];
    fields.into_iter().filter_map(seconds).collect()
}

fn human(bytes: u64) -> String {
    let units = [(30, 'G'), (20, 'M'), (10, 'K')];
    match units.into_iter().find(|(shift, _)| bytes >> shift > 0) {
        Some((shift, unit)) => format!("{:.2}{unit}", bytes as f64 / f64::from(1 << shift)),
        None => format!("{bytes}B"),
    }
}
