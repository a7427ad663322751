//! Questions that a primary's kernel hears from replicas in other views (docs/internals/protocol.md, rule
//! 22).

use electrode_vr::message::Alive;
use electrode_vr::{Message, Nonce, View};
use electrode_wire::{Envelope, Packet, encode};

use super::{Happening, World};
use crate::frame::Host;

impl World {
    /// Another replica asks this primary's kernel about views before and after its own that the
    /// same replica leads.
    pub(crate) fn ask_about_other_views(&mut self, leader: usize) {
        let Some(process) = self.process(leader) else {
            return;
        };
        let now = process.core().snapshot();
        let round = self.plan.replicas as u64;
        let asker = (leader + 1) % self.plan.replicas;
        let envelope = Envelope {
            group: now.group,
            epoch: 0,
            sender: u8::try_from(asker).expect("few replicas"),
            flags: 0,
        };
        let before = now.view.0.checked_sub(round);
        for view in before.into_iter().chain([now.view.0 + round]) {
            let (view, nonce) = (View(view), Nonce(1));
            let message = Packet::Message(Message::Alive(Alive { view, nonce }));
            let mut bytes = Vec::new();
            encode(&envelope, &self.key(), &message, &mut bytes);
            let layout = &self.plan.layout;
            let to = layout.address(Host::Replica(leader));
            let frame = layout.frame(Host::Replica(asker), to, &bytes, 7);
            let packet = Happening::Arrival {
                to: Host::Replica(leader),
                frame: frame.expect("a header fits a packet"),
                intact: true,
            };
            self.put(self.now, packet);
        }
    }
}
