//! The metrics of `electrode archive`, as Prometheus text.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use electrode_replica::saved::now;
use electrode_status::http::{self, NOT_FOUND, OK, Response};
use electrode_vr::UnixTime;

use super::manifest::Manifest;

#[derive(Clone, Copy, Default)]
struct Values {
    /// The latest moment that can be restored; before there is one, the start of this process.
    latest: UnixTime,
    span_seconds: u64,
    op: u64,
    gaps: u64,
    bytes: u64,
}

/// The metrics of an archiver: of its group, or of each shard of its cluster.
#[derive(Clone)]
pub struct Metrics {
    all: Arc<Mutex<BTreeMap<Option<u16>, Values>>>,
    /// The shard that this handle updates.
    shard: Option<u16>,
}

impl Metrics {
    /// Those of a process that starts now.
    #[must_use]
    pub fn start() -> Metrics {
        let (all, shard) = (Arc::default(), None);
        Metrics { all, shard }.of(None)
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<Option<u16>, Values>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The handle for a shard, which has metrics from now on.
    pub(super) fn of(&self, shard: Option<u16>) -> Metrics {
        let latest = now();
        self.all().entry(shard).or_insert(Values {
            latest,
            ..Values::default()
        });
        Metrics {
            shard,
            ..self.clone()
        }
    }

    pub(super) fn remove(&self) {
        self.all().remove(&self.shard);
    }

    /// Takes a manifest that is durable.
    pub(super) fn update(&self, manifest: &Manifest) {
        let mut all = self.all();
        let Some(values) = all.get_mut(&self.shard) else {
            return;
        };
        if let Some(span) = manifest.spans().last() {
            values.latest = span.until;
            values.span_seconds = span.until.0.saturating_sub(span.first.time.0) / 1000;
        }
        values.op = manifest.last().end.0;
        values.gaps = manifest.runs().count() as u64 - 1;
        let segments = manifest.segments.iter().map(|it| it.bytes);
        values.bytes = segments
            .chain(manifest.checkpoints.iter().map(|it| it.bytes))
            .sum();
    }

    fn text(&self) -> String {
        let all = self.all().clone();
        let family = |name: &str, help: &str, value: fn(&Values) -> u64| {
            let name = format!("electrode_archive_{name}");
            let lines = all.iter().map(|(shard, values)| match shard {
                Some(shard) => format!("{name}{{shard=\"{shard}\"}} {}\n", value(values)),
                None => format!("{name} {}\n", value(values)),
            });
            format!(
                "# HELP {name} {help}\n# TYPE {name} gauge\n{}",
                lines.collect::<String>()
            )
        };
        [
            family(
                "age_seconds",
                "The age of the latest moment that can be restored; before there is one, of this process.",
                |it| now().0.saturating_sub(it.latest.0) / 1000,
            ),
            family("span_seconds", "How far a restore can go back from there, without a gap.", |it| it.span_seconds),
            family("op", "The last durable op.", |it| it.op),
            family("gaps", "The gaps in the archived log.", |it| it.gaps),
            family("bytes", "The size of the log and the checkpoints.", |it| it.bytes),
        ]
        .concat()
    }

    /// Serves them at `/metrics`, until the process ends.
    pub fn serve(&self, address: SocketAddr) -> io::Result<()> {
        let metrics = self.clone();
        http::spawn(address, move |path| match path {
            "/metrics" | "/metrics/" => Response::text(OK, metrics.text()),
            _ => Response::text(NOT_FOUND, "there is only /metrics\n"),
        })
    }
}
