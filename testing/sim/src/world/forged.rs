//! Messages that no replica sent. In a group without a key, every host on the network can write
//! those.

use electrode_vr::message::{Commit, Recovery, StartViewChange};
use electrode_vr::{Message, View};
use electrode_wire::{Key, Packet, decode, encode};

use super::World;
use crate::frame::{Host, parse};

impl World {
    /// The same message, but of a view that may be as far away as any (docs/internals/protocol.md, rule 19).
    /// Messages that could tell of a false log are left out, since only a key helps against those.
    /// So are votes where replicas have disks: one that restarts would take its disk for an old copy
    /// (rule 24), and f+1 of those at a time can't recover.
    pub(super) fn of_a_far_view(&mut self, from: Host, frame: &[u8]) -> Option<Vec<u8>> {
        let key = self.key();
        if key != Key::UNKEYED {
            return None;
        }
        let datagram = parse(frame).ok()?;
        let (envelope, packet) = decode(datagram.payload, &key).ok()?;
        let Packet::Message(mut message) = packet else {
            return None;
        };
        let on_disk = self.plan.disk;
        let view = match &mut message {
            Message::StartViewChange(_) if on_disk => return None,
            Message::Recovery(Recovery { promised, .. }) => promised,
            Message::StartViewChange(StartViewChange { view })
            | Message::Commit(Commit { view, .. }) => view,
            _ => return None,
        };
        // The primary stays the same, since only a view's primary speaks for it.
        let bits = self.later_faults.below(40);
        let rounds = 2 + self.later_faults.below(1 << bits);
        *view = View(view.0 + rounds * self.plan.replicas as u64);
        let mut bytes = Vec::new();
        encode(&envelope, &key, &Packet::Message(message), &mut bytes);
        self.counts.far_views += 1;
        let to = datagram.destination;
        self.plan.layout.frame(from, to, &bytes, 7).ok()
    }
}
