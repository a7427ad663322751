//! The report of a run.

use serde::{Deserialize, Serialize};

use super::keys::Distribution;
use super::recorder::Recorder;

/// The load of one run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    /// The number of concurrent clients.
    pub clients: usize,
    /// The requests per second that were due; none in a closed loop.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<u32>,
    /// The number of keys that all clients share; none if each has a key of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<u32>,
    /// How often each shared key is used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub distribution: Option<Distribution>,
    /// The share of gets; none if the group only echoes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_share: Option<f64>,
    /// Whether all shared keys were written before the measurement.
    #[serde(default)]
    pub preload: bool,
}

/// The result of one run, as `electrode bench --json` prints it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct BenchReport {
    /// The load. Its fields are beside the others.
    #[serde(flatten)]
    pub settings: Settings,
    /// The number of answered requests.
    pub requests: u64,
    /// The time from the first measured request to the last reply.
    pub seconds: f64,
    /// Answered requests per second.
    pub requests_per_s: f64,
    /// The median latency in microseconds.
    pub p50_us: f64,
    /// The 90th percentile.
    pub p90_us: f64,
    /// The 95th percentile.
    pub p95_us: f64,
    /// The 99th percentile.
    pub p99_us: f64,
    /// The highest latency.
    pub max_us: f64,
    /// The number of replies that were checked and correct.
    pub replies_verified: u64,
    /// The number of wrong replies and of requests without a reply.
    pub errors: u64,
    /// The number of requests that were due and never sent. They are errors too.
    #[serde(default)]
    pub unsent: u64,
    /// The first failed request's error; none if all were answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_error: Option<String>,
    /// The measurement second by second.
    #[serde(default)]
    pub timeline: Vec<Second>,
}

/// A second of the measurement. In a run of more than two hours, each entry covers several, up to
/// where the next one begins.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Second {
    /// The seconds from the start of the measurement to that of this entry.
    pub second: u64,
    /// The number of answered requests.
    pub requests: u64,
    /// The 99th percentile of their latencies in microseconds; none without an answer. If the entry
    /// covers several seconds, it is that of the slowest.
    pub p99_us: Option<f64>,
}

impl BenchReport {
    /// The report of a run with these settings.
    pub fn new(settings: Settings, recorder: &Recorder) -> BenchReport {
        let requests = recorder.verified + recorder.wrong;
        let seconds = recorder.elapsed.as_secs_f64();
        let quantile = |quantile| recorder.latencies.value_at_quantile(quantile) as f64 / 1e3;
        BenchReport {
            settings,
            requests,
            seconds,
            requests_per_s: if seconds > 0.0 {
                requests as f64 / seconds
            } else {
                0.0
            },
            p50_us: quantile(0.5),
            p90_us: quantile(0.9),
            p95_us: quantile(0.95),
            p99_us: quantile(0.99),
            max_us: recorder.latencies.max() as f64 / 1e3,
            replies_verified: recorder.verified,
            errors: recorder.wrong + recorder.failed,
            unsent: recorder.unsent,
            first_error: recorder.first_error(),
            timeline: timeline(recorder),
        }
    }

    /// Whether every request got a correct answer.
    pub fn is_clean(&self) -> bool {
        self.errors == 0
    }

    /// The report as `electrode bench` prints it.
    pub fn text(&self) -> String {
        let mut text = format!(
            "clients     {}\nrequests    {} in {:.2} s, {} verified, {} errors\nthroughput  {:.0} requests/s\n\
             latency     p50 {:.1} us   p90 {:.1} us   p95 {:.1} us   p99 {:.1} us   max {:.1} us",
            self.settings.clients,
            self.requests,
            self.seconds,
            self.replies_verified,
            self.errors,
            self.requests_per_s,
            self.p50_us,
            self.p90_us,
            self.p95_us,
            self.p99_us,
            self.max_us,
        );
        if let Some(keys) = self.settings.keys {
            let distribution = match self.settings.distribution {
                Some(Distribution::Zipf) => "zipf",
                _ => "uniform",
            };
            text.push_str(&format!("\nkeys        {keys}, {distribution}"));
        }
        if let Some(share) = self.settings.read_share {
            text.push_str(&format!("\nread share  {share}"));
        }
        if let Some(rate) = self.settings.rate {
            text.push_str(&format!(
                "\nopen loop   {rate} requests/s were due, {} never sent",
                self.unsent
            ));
        }
        if let Some(error) = &self.first_error {
            text.push_str("\nfirst error ");
            text.push_str(error);
        }
        text
    }
}

fn timeline(recorder: &Recorder) -> Vec<Second> {
    let width = recorder.seconds.width().as_secs();
    let steps = (0..).zip(recorder.seconds.steps());
    let second = steps.map(|(index, step)| Second {
        second: index * width,
        requests: step.replies,
        p99_us: (step.replies > 0).then(|| step.p99 as f64 / 1e3),
    });
    second.collect()
}
