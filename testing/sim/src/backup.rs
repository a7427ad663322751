//! A backup of the group's state, taken amid all faults, by the requests that `electrode backup` sends.

use std::sync::Arc;

use electrode_vr::{
    ClientId, GroupId, GroupReply, Nonce, OpNumber, RequestNumber, Shown, StoredCheckpoint, Token,
    Wish,
};
use electrode_wire::{Cookie, Key, Question, encode_request, proof};

use crate::client::ENVELOPE;
use crate::random::Random;

/// Bytes of a piece: its answer fits a packet.
const PIECE: u32 = 1000;

/// Larger states aren't read to their end, since that would take most of a run's packets.
const MOST: u64 = 300_000;

#[derive(Debug)]
pub(crate) struct Backup {
    random: Random,
    key: Key,
    replicas: usize,
    /// The replica that is read, and the name that it knows the reader by.
    from: usize,
    name: Nonce,
    shown: Option<Shown>,
    content: Vec<u8>,
    /// The token of the present question.
    token: Token,
}

impl Backup {
    pub(crate) fn new(replicas: usize, key: Key, random: Random) -> Backup {
        Backup {
            random,
            key,
            replicas,
            from: 0,
            name: Nonce(1),
            shown: None,
            content: Vec::new(),
            token: Token(0),
        }
    }

    pub(crate) fn set_key(&mut self, key: Key) {
        self.key = key;
    }

    /// Begins anew, at any replica.
    fn begin(&mut self) {
        self.from = self.random.index(self.replicas);
        self.name = Nonce(self.name.0 + 1);
        self.shown = None;
        self.content.clear();
    }

    /// The next question, and the replica that it goes to.
    pub(crate) fn due(&mut self, group: GroupId, cookies: &[Cookie]) -> (usize, Vec<u8>) {
        // The replica may have ended, or may serve another reader.
        if self.random.chance(20) {
            self.begin();
        }
        let reader = self.name;
        let wish = match &self.shown {
            None => Wish::Checkpoint {
                reader,
                from: OpNumber(0),
            },
            Some(shown) => Wish::Piece {
                reader,
                offset: self.content.len() as u64,
                count: PIECE,
                of: Some(shown.digest),
            },
        };
        let (op, request) = (wish.encode(), RequestNumber(1));
        self.token = proof(&self.key, group, request, &op);
        let question = Question {
            client: ClientId::GROUP,
            token: self.token,
            request,
        };
        let mut bytes = Vec::new();
        encode_request(&ENVELOPE, question, cookies[self.from], &op, &mut bytes);
        (self.from, bytes)
    }

    /// Whether this is the token of its present question.
    pub(crate) fn asked(&self, token: Token) -> bool {
        token == self.token
    }

    /// Takes the answer. Returns the checkpoint when it is whole, and the replica that it was read
    /// from.
    pub(crate) fn on_answer(&mut self, answer: &GroupReply) -> Option<(usize, StoredCheckpoint)> {
        // A copy of the answer may come later.
        self.token = Token(0);
        match answer {
            GroupReply::Checkpoint(shown) if shown.length > MOST => self.begin(),
            GroupReply::Checkpoint(shown) => self.shown = Some(*shown),
            GroupReply::Piece(piece) => self.content.extend(piece),
            GroupReply::Refused(_) => self.begin(),
            GroupReply::NotYet(_)
            | GroupReply::Members(_)
            | GroupReply::Everything(..)
            | GroupReply::Log(_)
            | GroupReply::Loss(_)
            | GroupReply::Waiting(_) => {}
        }
        let shown = self.shown?;
        if (self.content.len() as u64) < shown.length {
            return None;
        }
        let whole = StoredCheckpoint {
            op: shown.op,
            log_digest: shown.log_digest,
            digest: shown.digest,
            content: Arc::new(std::mem::take(&mut self.content)),
        };
        let from = self.from;
        self.begin();
        Some((from, whole))
    }
}
