//! TCP segments cross the same links as datagrams, so cuts and clogs hold them up.

use electrode_transport::Id;

use super::{Happening, World};

impl World {
    /// Gives each pipe with segments in flight its next event.
    pub(super) fn schedule_segments(&mut self) {
        while let Some((at, pipe)) = self.tcp.next_due() {
            self.put(at, Happening::Segment { pipe });
        }
    }

    pub(super) fn deliver_segment(&mut self, pipe: Id) {
        let (from, to) = self.tcp.ends(pipe);
        let clogged_until = self.clogged[from][to].max(self.machines[to].clogged_until);
        let is_link_up =
            !self.cut[from][to] && clogged_until <= self.now && self.prepares_lost != Some(from);
        if let Some(fault) = self.tcp.deliver(self.now, pipe, is_link_up) {
            self.fault(Some(from), || format!("its connection to {to} {fault}"));
        }
        for node in [from, to] {
            if !self.tcp.events(node).is_empty() {
                let latency = self.latency(node);
                self.schedule_wake(node, self.now + latency);
            }
        }
    }
}
