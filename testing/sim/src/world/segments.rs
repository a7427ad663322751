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
        let replicas = self.plan.replicas;
        let is_link_up = (to >= replicas || self.machines[to].clogged_until <= self.now)
            && (from.max(to) >= replicas
                || !self.cut[from][to]
                    && self.clogged[from][to] <= self.now
                    && self.prepares_lost != Some(from));
        if let Some(link) = self
            .links
            .get_mut(&to)
            .filter(|_| is_link_up && from < replicas)
            && let Some(at) = self.tcp.cross(self.now, pipe, link)
        {
            self.put(at, Happening::Segment { pipe });
            return;
        }
        if let Some(fault) = self.tcp.deliver(self.now, pipe, is_link_up) {
            self.fault(None, || {
                format!("the connection from {from} to {to} {fault}")
            });
        }
        for node in [from, to] {
            if let Some(index) = node.checked_sub(replicas) {
                self.serve_client(index);
            } else if !self.tcp.events(node).is_empty() {
                let latency = self.latency(node);
                self.schedule_wake(node, self.now + latency);
            }
        }
    }

    /// A client takes its sockets' events at once. Its machine follows the replicas'.
    fn serve_client(&mut self, index: usize) {
        while !self.tcp.events(self.plan.replicas + index).is_empty() && self.violation().is_none()
        {
            let read = self.clients[index].read_streams(self.now, &mut self.tcp, &mut self.known);
            let heard = read.map(|replies| self.checks.streamed.replies += replies);
            self.after_client_heard(index, heard);
        }
    }
}
