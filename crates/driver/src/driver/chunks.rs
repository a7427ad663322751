//! Spreads requests for chunks of a log or a checkpoint over turns.
//!
//! A peer or a backup tool sends up to 32 of them at once, and each takes up to a millisecond. Clients are served between the turns.

use std::collections::VecDeque;

use electrode_vr::{ClientId, Message, Wish};

use super::Driver;
use crate::{Received, System};

/// Most such requests that one turn serves.
pub(super) const CHUNKS_PER_TURN: u8 = 2;

/// Most that wait. More are lost, and their senders ask again.
pub(super) const WAITING_CHUNKS: usize = 256;

#[derive(Clone, Debug, Default)]
pub(super) struct Chunks {
    /// In the order of their arrival.
    waiting: VecDeque<Received>,
    /// How many this turn has served.
    served: u8,
}

impl Chunks {
    pub(super) fn are_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns the message, unless it has to wait for a later turn.
    pub(super) fn admit(&mut self, received: Received) -> Option<Received> {
        if !asks_for_chunk(&received) {
            return Some(received);
        }
        if self.served < CHUNKS_PER_TURN {
            self.served += 1;
            return Some(received);
        }
        if self.waiting.len() < WAITING_CHUNKS {
            self.waiting.push_back(received);
        }
        None
    }
}

fn asks_for_chunk(received: &Received) -> bool {
    match received {
        Received::Message { message, .. } => {
            matches!(message, Message::GetState(_) | Message::GetCheckpoint(_))
        }
        Received::Request { question, op } => {
            question.client == ClientId::GROUP
                && matches!(Wish::decode(op), Some(Wish::Piece { .. }))
        }
        _ => false,
    }
}

impl Driver<'_> {
    /// Renews the turn's budget, and spends it on the requests that have waited.
    pub(super) fn take_waiting_chunks<Y: System>(
        &mut self,
        system: &mut Y,
    ) -> Result<(), Y::Error> {
        self.chunks.served = 0;
        while self.chunks.served < CHUNKS_PER_TURN
            && let Some(received) = self.chunks.waiting.pop_front()
        {
            self.take(system, received)?;
        }
        Ok(())
    }
}
