//! Packets that are recorded, and sent again any number of times.

use electrode_wire::header::Kind;
use electrode_wire::peek;

use super::{Happening, World};
use crate::frame::{Host, parse};

/// How many packets are kept: the latest ones.
const KEPT: usize = 512;

impl World {
    /// From now on, packets are recorded that show that a primary or a backup lives.
    pub(crate) fn record(&mut self) {
        self.recorded = Some(std::collections::VecDeque::new());
        self.recording = true;
    }

    /// Forgets the recorded packets.
    pub(crate) fn forget_recorded(&mut self) {
        self.recorded = None;
    }

    /// Keeps a packet that is on its way.
    pub(super) fn keep_recorded(&mut self, to: Host, frame: &[u8]) {
        let Some(recorded) = self.recorded.as_mut().filter(|_| self.recording) else {
            return;
        };
        let header = parse(frame).ok().and_then(|it| peek(it.payload).ok());
        let of_life = [
            Kind::Prepare,
            Kind::PrepareOk,
            Kind::Commit,
            Kind::StartView,
        ];
        if header.is_some_and(|header| of_life.iter().any(|kind| *kind as u8 == header.kind)) {
            recorded.push_back((to, frame.to_vec()));
            if recorded.len() > KEPT {
                recorded.pop_front();
            }
        }
    }

    /// All recorded packets come again, in their order. No more are recorded: to bring new packets
    /// as well would be to repair the network.
    pub(crate) fn replay(&mut self) {
        self.recording = false;
        let recorded = self.recorded.take().unwrap_or_default();
        for ((to, frame), later) in recorded.iter().zip(0..) {
            let packet = Happening::Arrival {
                to: *to,
                frame: frame.clone(),
                intact: true,
            };
            self.put(self.now + 1000 * later, packet);
        }
        self.recorded = Some(recorded);
    }
}
