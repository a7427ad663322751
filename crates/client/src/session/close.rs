//! The end of a session. Its slot at the replicas is then free for another client.

use electrode_vr::RequestNumber;
use electrode_wire::{Envelope, Question};

use super::{Session, Transmit};

impl Session {
    /// Ends the session, if there is one, and returns the datagram that reports this to the primary.
    /// It is sent once: if it is lost, the session is evicted when it has been idle long enough.
    pub fn close(&mut self) -> Option<Transmit<'static>> {
        let question = Question {
            client: self.client.take()?,
            token: self.token,
            request: RequestNumber::CLOSE,
        };
        self.pending.clear();
        self.spent = true;
        let to = self.members.primary(self.view);
        let envelope = Envelope::of_client(self.group);
        Some(Transmit::bare(to, envelope, question, &self.cookies))
    }
}
