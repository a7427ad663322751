//! CONFIG GET and RESETSTAT, SLOWLOG, COMMANDLOG, and LATENCY HISTOGRAM.

use electrode_store::answer::Answer;
use electrode_store::commands::{integer, matches};

use super::Connection;
use super::cluster::text;
use crate::service::Service;

impl Connection {
    pub(super) fn config(&mut self, service: &mut Service, sub: &str, words: &[&[u8]]) {
        match sub {
            "resetstat" => {
                service.statistics.reset();
                service.machine.store_mut().reset_evicted_keys();
                service.machine.store_mut().reset_expired_keys();
                self.say(&Answer::Status("OK"));
            }
            _ => {
                let patterns: Vec<_> = words.iter().map(|word| word.to_ascii_lowercase()).collect();
                let mut found = service.configuration();
                found.retain(|(name, _)| patterns.iter().any(|it| matches(it, name.as_bytes())));
                let fields = found.iter().map(|(name, value)| (*name, text(value)));
                self.say_map(&fields.collect::<Vec<_>>());
            }
        }
    }

    /// The cumulative histograms of these commands' times, or of all.
    pub(super) fn histograms(&mut self, service: &Service, names: &[&[u8]]) {
        let is_asked = |name: &str| {
            names.is_empty()
                || names
                    .iter()
                    .any(|asked| asked.eq_ignore_ascii_case(name.as_bytes()))
        };
        let mut commands = service.statistics.calls();
        commands
            .retain(|calls| is_asked(calls.name) && calls.histogram.iter().any(|count| *count > 0));
        self.say(&Answer::Map(commands.len() as u32));
        for calls in commands {
            let (mut buckets, mut sum) = (Vec::new(), 0);
            for (bucket, count) in calls
                .histogram
                .iter()
                .enumerate()
                .filter(|(_, count)| **count > 0)
            {
                sum += count.cast_signed();
                buckets.push([1 << bucket, sum].map(Answer::Integer));
            }
            self.say_all([
                Answer::Bulk(calls.name.as_bytes()),
                Answer::Map(2),
                Answer::Bulk(b"calls"),
                Answer::Integer(sum),
            ]);
            self.say_all([
                Answer::Bulk(b"histogram_usec"),
                Answer::Map(buckets.len() as u32),
            ]);
            self.say_all(buckets.into_flattened());
        }
    }

    /// Valkey's name for SLOWLOG. The last word names the log.
    pub(super) fn command_log(
        &mut self,
        service: &mut Service,
        sub: &str,
        words: &[&[u8]],
    ) -> Result<(), &'static str> {
        let (log, words) = words.split_last().expect("a call has words");
        if !log.eq_ignore_ascii_case(b"slow") {
            return Err("ERR the type has to be slow: large requests and replies aren't logged");
        }
        self.slowlog(service, sub, words);
        Ok(())
    }

    pub(super) fn slowlog(&mut self, service: &mut Service, sub: &str, words: &[&[u8]]) {
        let statistics = &mut service.statistics;
        let count = match (sub, words.get(2).map_or(Some(10), |word| integer(word))) {
            ("len", _) => return self.say_count(statistics.slow.len()),
            ("reset", _) => {
                statistics.slow.clear();
                return self.say(&Answer::Status("OK"));
            }
            (_, Some(count @ -1..)) => usize::try_from(count).unwrap_or(usize::MAX),
            _ => {
                return self.say(&Answer::Error(
                    "ERR count should be greater than or equal to -1",
                ));
            }
        };
        let slow = &statistics.slow;
        self.say_array(count.min(slow.len()));
        for line in slow.iter().take(count) {
            self.say_array(6);
            self.say_all([line.id, line.at, line.microseconds].map(Answer::Integer));
            self.say_array(line.words.len());
            self.say_all(line.words.iter().map(|word| Answer::Bulk(word)));
            self.say_all([&line.peer, &line.name].map(|text| Answer::Bulk(text.as_bytes())));
        }
    }
}
