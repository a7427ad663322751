//! Checks whether the XDP programs see the other replicas' messages.
//!
//! Programs on the wrong interface see none, nor do programs that other software has detached. The
//! kernel gives no notice of either. So the messages that came to the socket are compared with those
//! that `dispatch` counted.

/// So many comparisons in a row have to say the same. A message may be counted before one
/// comparison, and read after it.
const TIMES: u32 = 2;

/// The messages that user space has read, against those that the programs saw.
#[derive(Debug, Default)]
pub(super) struct Ingress {
    /// Whether another replica's message came to the socket since the last comparison.
    heard: bool,
    /// The programs' count at the last comparison.
    seen: u64,
    /// Comparisons in a row that found messages, none of which the programs saw.
    missed: u32,
}

impl Ingress {
    /// Another replica's message came to the socket.
    pub(super) fn hear(&mut self) {
        self.heard = true;
    }

    /// Compares, given how many messages the programs ever saw.
    pub(super) fn judge(&mut self, seen: u64) {
        if seen != self.seen {
            self.missed = 0;
        } else if self.heard {
            self.missed = self.missed.saturating_add(1);
        }
        (self.heard, self.seen) = (false, seen);
    }

    /// Whether messages arrive without passing the programs.
    pub(super) fn is_bypassed(&self) -> bool {
        self.missed >= TIMES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_bypassed_when_messages_keep_coming_and_they_see_none() {
        let mut ingress = Ingress::default();
        let mut after = |heard: bool, seen| {
            if heard {
                ingress.hear();
            }
            ingress.judge(seen);
            ingress.is_bypassed()
        };
        assert!(!after(false, 3));
        assert!(!after(true, 3), "they waited in the socket");
        assert!(!after(false, 3), "silence shows nothing");
        assert!(after(true, 3) && after(false, 3));
        assert!(!after(true, 4));
    }
}
