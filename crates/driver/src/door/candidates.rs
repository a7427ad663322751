//! Clients whose next requests the kernel could answer, as far as admission can tell.

use std::net::SocketAddr;

use electrode_fastpath::abi::delegation::Admitted;
use electrode_wire::{Cookie, Envelope, FLAG_AGAIN, Key, Question, Rights};

use super::Door;

/// The sender of a request whose check, address and cookie were right.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    /// What its next requests have to show, but for their numbers.
    pub(crate) entry: Admitted,
    pub(crate) address: SocketAddr,
    /// Whether it got no reply to the request's first transmission, which the kernel could have answered.
    pub(crate) again: bool,
}

impl Door {
    /// Notes the sender of an admitted request, unless its key restricts it: only user space can judge
    /// such requests.
    pub(super) fn note_candidate(
        &mut self,
        envelope: &Envelope,
        question: Question,
        cookie: Cookie,
        address: SocketAddr,
        key_id: u32,
    ) {
        let key = match self.client_keys().and_then(|keys| keys.client(key_id)) {
            Some((key, rights)) if *rights == Rights::default() => *key,
            Some(_) => return,
            None if self.admins.key(key_id).is_some() => return,
            None => Key::UNKEYED,
        };
        let (words, _) = key.0.as_chunks();
        let entry = Admitted {
            client: question.client.0,
            token: question.token.0,
            cookie: cookie.0,
            next: 0,
            key: [words[0], words[1]].map(u64::from_le_bytes),
            key_id: key_id.into(),
            peer: address.into(),
        };
        let again = envelope.flags & FLAG_AGAIN != 0;
        self.candidate = Some(Candidate {
            entry,
            address,
            again,
        });
    }
}
