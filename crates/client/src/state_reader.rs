//! Reads the state of a running group from one of its replicas, for a backup (docs/operating/backups.md).
//!
//! The replica takes a checkpoint and keeps it while it is being read. It takes the group's key, if
//! the group has one.

use std::collections::BTreeMap;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use electrode_vr::{Digest, GroupId, GroupReply, Nonce, OpNumber, Shown, Token, Wish};

use crate::admin_socket::{AdminReply, AdminSocket};
use crate::membership::MembershipError;

/// Bytes of a piece; a replica may give fewer.
const PIECE: u32 = 256 << 10;

/// How many pieces are on their way at once in datagrams.
const AHEAD_IN_DATAGRAMS: u128 = 2;

/// The same on a stream: the least and the most.
const AHEAD_ON_STREAM: (u128, u128) = (4, 32);

/// A piece takes so long at a gigabyte a second.
const PIECE_TIME: Duration = Duration::from_micros(250);

/// How long a piece may take before it is asked for again. Two of them take less on a link of ten
/// megabits.
const AGAIN: Duration = Duration::from_secs(1);

/// How often a replica is asked whether it has come far enough.
const SOON: Duration = Duration::from_millis(20);

/// How long a replica may say nothing.
const SILENT: Duration = Duration::from_secs(8);

/// How long a replica may take to serialize its state.
const SERIALIZING: Duration = Duration::from_secs(600);

/// A checkpoint that a replica keeps for this reader.
#[derive(Debug)]
pub struct StateReader {
    socket: AdminSocket,
    replica: SocketAddr,
    name: Nonce,
    checkpoint: Shown,
    /// The length of the log that follows the checkpoint's content.
    log: u64,
    /// The next byte that is given out.
    next: u64,
    /// How many bytes a piece has, once one has come.
    piece: u64,
    /// The shortest time from a request to its piece.
    round_trip: Duration,
    /// Pieces that have come before their turn, by their offset.
    early: BTreeMap<u64, Vec<u8>>,
    /// When each of the missing ones was asked for.
    asked: BTreeMap<u64, Instant>,
}

impl StateReader {
    /// Has a replica that answers take a checkpoint that contains everything up to op `from`. With
    /// `None` it also gives its log after the checkpoint, committed or not.
    ///
    /// # Errors
    /// The replica doesn't do that, or not within this time.
    pub fn begin(
        replica: SocketAddr,
        group: GroupId,
        key: crate::GroupKey,
        from: Option<OpNumber>,
        patience: Duration,
    ) -> Result<StateReader, MembershipError> {
        let mut reader = StateReader {
            socket: AdminSocket::towards(replica, group, key)?,
            replica,
            name: Nonce(RandomState::new().hash_one(0)),
            checkpoint: Shown {
                op: OpNumber(0),
                log_digest: Digest(0),
                digest: Digest(0),
                length: 0,
            },
            log: 0,
            next: 0,
            piece: 0,
            round_trip: Duration::MAX,
            early: BTreeMap::new(),
            asked: BTreeMap::new(),
        };
        let begun = Instant::now();
        let mut until = begun + patience;
        let name = reader.name;
        let wish = match from {
            Some(from) => Wish::Checkpoint { reader: name, from },
            None => Wish::Everything { reader: name },
        };
        let mut reason = None;
        while Instant::now() < until {
            let token = reader.ask(&wish);
            let round = until.min(Instant::now() + AGAIN / 4);
            match reader.answer(round)? {
                Some((answered, reply)) if answered == token => match reply {
                    GroupReply::Checkpoint(checkpoint) => {
                        reader.checkpoint = checkpoint;
                        return Ok(reader);
                    }
                    GroupReply::Everything(checkpoint, log) => {
                        (reader.checkpoint, reader.log) = (checkpoint, log);
                        return Ok(reader);
                    }
                    GroupReply::NotYet(why) => {
                        // Another reader would make the replica begin again.
                        if why == GroupReply::SERIALIZING && begun.elapsed() < SERIALIZING {
                            until = Instant::now() + SILENT;
                        }
                        reason = Some(why);
                    }
                    // A primary of an earlier release takes it for a change of the members.
                    _ if from.is_none() => return Err(MembershipError::TooOld),
                    GroupReply::Refused(why) => return Err(MembershipError::Refused(why)),
                    _ => return Err(MembershipError::TooOld),
                },
                _ => continue,
            }
            thread::sleep(SOON);
        }
        Err(reason.map_or(MembershipError::NoKey, MembershipError::NotYet))
    }

    /// The checkpoint.
    #[must_use]
    pub fn checkpoint(&self) -> Shown {
        self.checkpoint
    }

    /// The length of the encoded log that follows the checkpoint's content; 0 if none was asked for.
    #[must_use]
    pub fn log_bytes(&self) -> u64 {
        self.log
    }

    /// The next piece of the content; empty at its end.
    ///
    /// # Errors
    /// The replica doesn't keep the checkpoint any more, or doesn't answer.
    pub fn next_piece(&mut self) -> Result<Vec<u8>, MembershipError> {
        let mut heard = Instant::now();
        loop {
            if let Some(piece) = self.early.remove(&self.next) {
                self.next += piece.len() as u64;
                return Ok(piece);
            }
            if self.next >= self.checkpoint.length + self.log {
                return Ok(Vec::new());
            }
            if heard.elapsed() >= SILENT {
                return Err(MembershipError::Silent);
            }
            self.ask_ahead();
            let Some((token, reply)) = self.answer(Instant::now() + AGAIN / 4)? else {
                continue;
            };
            let piece = match reply {
                GroupReply::Piece(piece) => piece,
                GroupReply::Refused(why) => return Err(MembershipError::Refused(why)),
                _ => continue,
            };
            let offset = self.asked.keys().find(|at| self.token_of(**at) == token);
            let Some(offset) = offset.copied() else {
                continue;
            };
            heard = Instant::now();
            if let Some(asked) = self.asked.remove(&offset) {
                self.round_trip = self.round_trip.min(heard - asked);
            }
            self.piece = self.piece.max(piece.len() as u64);
            if !piece.is_empty() {
                self.early.insert(offset, piece);
            }
        }
    }

    /// Asks for the next pieces; for the first one alone until it is known how long they are.
    fn ask_ahead(&mut self) {
        let ahead = if self.piece == 0 {
            1
        } else if self.socket.socket.has_stream_from(self.replica) {
            ahead_on_stream(self.round_trip)
        } else {
            AHEAD_IN_DATAGRAMS
        };
        for number in 0..ahead as u64 {
            let offset = self.next + number * self.piece;
            let waits = |at: &Instant| at.elapsed() < AGAIN;
            let known = self.early.contains_key(&offset);
            if offset >= self.checkpoint.length + self.log
                || known
                || self.asked.get(&offset).is_some_and(waits)
            {
                continue;
            }
            self.ask(&self.wish_at(offset));
            self.asked.insert(offset, Instant::now());
        }
    }

    fn wish_at(&self, offset: u64) -> Wish {
        Wish::Piece {
            reader: self.name,
            offset,
            count: PIECE,
            // The last request releases whichever checkpoint the replica keeps for this reader.
            of: (offset != u64::MAX).then_some(self.checkpoint.digest),
        }
    }

    fn token_of(&self, offset: u64) -> Token {
        self.socket.token_of(&self.wish_at(offset))
    }

    fn ask(&mut self, wish: &Wish) -> Token {
        self.socket.send(wish, self.replica)
    }

    /// The next answer, and the token of its question.
    fn answer(&mut self, until: Instant) -> Result<Option<(Token, GroupReply)>, MembershipError> {
        while let Some(AdminReply { from, token, reply }) = self.socket.receive(until)? {
            if from == self.replica {
                return Ok(Some((token, reply.ok_or(MembershipError::TooOld)?)));
            }
        }
        Ok(None)
    }
}

/// No more pieces than fill the link. More would only keep the replica busy, which slows its clients.
fn ahead_on_stream(round_trip: Duration) -> u128 {
    let (least, most) = AHEAD_ON_STREAM;
    (round_trip.as_nanos() / PIECE_TIME.as_nanos()).clamp(least, most)
}

impl Drop for StateReader {
    /// Frees the replica for the next reader. If this gets lost, it waits for a timeout.
    fn drop(&mut self) {
        self.ask(&self.wish_at(u64::MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_longer_link_gets_more_pieces_at_once() {
        let round_trips = [0, 2, 8, 100].map(Duration::from_millis);
        assert_eq!(round_trips.map(ahead_on_stream), [4, 8, 32, 32]);
    }
}
