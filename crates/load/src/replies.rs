//! The times of a [`Load`](crate::Load)'s acknowledged requests.

use std::time::{Duration, Instant};

use crate::quantile;

/// One acknowledged request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reply {
    pub(crate) client: usize,
    pub(crate) sent: Instant,
    pub(crate) received: Instant,
}

/// All acknowledged requests of a load. A time that no reply defines is the load's duration.
#[derive(Debug)]
pub struct Replies {
    started: Instant,
    length: Duration,
    /// Sorted by the time of the reply.
    all: Vec<Reply>,
}

impl Replies {
    pub(crate) fn new(started: Instant, ended: Instant, mut all: Vec<Reply>) -> Replies {
        all.sort_unstable_by_key(|reply| reply.received);
        let length = ended - started;
        Replies {
            started,
            length,
            all,
        }
    }

    /// The number of replies.
    #[must_use]
    pub fn count(&self) -> usize {
        self.all.len()
    }

    /// Replies per second.
    #[must_use]
    pub fn rate(&self) -> f64 {
        self.all.len() as f64 / self.length.as_secs_f64()
    }

    /// When each request was sent, and when its reply came, in the order of the replies.
    pub fn times(&self) -> impl Iterator<Item = (Instant, Instant)> {
        self.all.iter().map(|reply| (reply.sent, reply.received))
    }

    /// The latency that this share of the replies (in thousandths) didn't exceed.
    #[must_use]
    pub fn latency(&self, permille: usize) -> Duration {
        let latencies = self.times().map(|(sent, received)| received - sent);
        quantile(latencies, permille).unwrap_or(self.length)
    }

    /// The longest time between two successive replies to any clients.
    #[must_use]
    pub fn longest_gap(&self) -> Duration {
        self.longest_gap_after(self.started)
    }

    /// The same among the gaps that ended after this moment.
    #[must_use]
    pub fn longest_gap_after(&self, after: Instant) -> Duration {
        self.gap(None, after)
    }

    /// The same for a single client: the longest of all clients' own gaps.
    #[must_use]
    pub fn longest_gap_of_one(&self, after: Instant) -> Duration {
        let last = self.all.iter().map(|reply| reply.client).max();
        let gaps = (0..=last.unwrap_or_default()).map(|client| self.gap(Some(client), after));
        gaps.max().unwrap_or(self.length)
    }

    fn gap(&self, client: Option<usize>, after: Instant) -> Duration {
        let (mut before, mut longest) = (self.started, None);
        let all = self.all.iter();
        for reply in all.filter(|reply| client.is_none_or(|client| client == reply.client)) {
            if reply.received > after {
                longest = longest.max(Some(reply.received - before));
            }
            before = reply.received;
        }
        longest.unwrap_or(self.length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_is_between_two_replies_to_any_clients_and_ends_after_the_moment() {
        let (ms, started) = (Duration::from_millis, Instant::now());
        let at = |time| started + ms(time);
        let all = [
            (0, 0, 100),
            (1, 0, 500),
            (0, 100, 510),
            (0, 510, 800),
            (1, 500, 900),
        ];
        let all = all.map(|(client, sent, received)| Reply {
            client,
            sent: at(sent),
            received: at(received),
        });
        let replies = Replies::new(started, at(1000), all.into());
        assert_eq!(replies.rate(), 5.0);
        assert_eq!(replies.latency(1000), ms(500));
        assert_eq!(replies.longest_gap(), ms(400));
        assert_eq!(replies.longest_gap_after(at(505)), ms(290));
        assert_eq!(replies.longest_gap_of_one(at(505)), ms(410));
        assert_eq!(replies.longest_gap_after(at(950)), ms(1000), "no reply");
    }
}
