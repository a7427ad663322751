//! The client table at a checkpoint. It shares its sessions with the table, which copies a session
//! before it changes it. So taking it costs a look at each session, and never at their replies.
//!
//! Its bytes are records: for each session its numbers, and then its replies.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::replies::Replies;
use super::{ClientTable, Session};
use crate::ids::{ClientId, Digest, OpNumber, QuotaClass, RequestNumber, Token};
use crate::pieces::{Piece, Pieces, RECORD_FRONT, Records, digest_of};
use crate::state_machine::RestoreError;

/// Bytes of a session's numbers.
const NUMBERS: usize = 6 * size_of::<u64>();

/// All sessions, in the order of their names.
#[derive(Clone, Debug, Default)]
pub(in crate::replica) struct Sessions {
    all: Arc<Vec<Saved>>,
    /// While it is being put together: the replies of the last session that haven't come.
    missing: u64,
    records: Records,
}

/// A session and the offset after it.
#[derive(Clone, Debug)]
struct Saved {
    client: ClientId,
    session: Arc<Session>,
    end: u64,
}

/// A session's first record, with its length in front.
fn numbers(client: ClientId, session: &Session) -> [u8; RECORD_FRONT + NUMBERS] {
    let mut record = [0; RECORD_FRONT + NUMBERS];
    let (front, rest) = record.split_at_mut(RECORD_FRONT);
    front.copy_from_slice(&(NUMBERS as u32).to_le_bytes());
    let numbers = [
        client.0,
        session.token.0,
        session.class.0,
        session.highest.0,
        session.used.0,
        session.replies.len() as u64,
    ];
    for (to, number) in rest.as_chunks_mut().0.iter_mut().zip(numbers) {
        *to = number.to_le_bytes();
    }
    record
}

impl Sessions {
    pub(super) fn of(table: &ClientTable) -> Sessions {
        let mut sessions = Sessions::default();
        for (client, seat) in table.sessions.sorted() {
            sessions.put(client, Arc::clone(&seat.session));
        }
        sessions
    }

    fn put(&mut self, client: ClientId, session: Arc<Session>) {
        let length = (RECORD_FRONT + NUMBERS) as u64 + session.replies.length();
        let end = self.end() + length;
        Arc::make_mut(&mut self.all).push(Saved {
            client,
            session,
            end,
        });
    }

    fn end(&self) -> u64 {
        self.all.last().map_or(0, |last| last.end)
    }

    /// Takes one record: a reply, if one is missing, or else a session's numbers.
    fn take(&mut self, record: &[u8]) -> Result<(), RestoreError> {
        if let Some(missing) = self.missing.checked_sub(1) {
            let last = Arc::make_mut(&mut self.all).last_mut();
            let last = last.expect("replies belong to a session");
            last.end += (RECORD_FRONT + record.len()) as u64;
            let session = Arc::make_mut(&mut last.session);
            let request = RequestNumber(session.highest.0.wrapping_sub(missing));
            session.replies.push(request, record);
            self.missing = missing;
            return Ok(());
        }
        let mut numbers = record.as_chunks().0.iter().copied().map(u64::from_le_bytes);
        let mut next = || numbers.next().unwrap_or_default();
        if record.len() != NUMBERS {
            return Err(RestoreError("a session without its numbers".into()));
        }
        let client = ClientId(next());
        if self.all.last().is_some_and(|last| last.client >= client) {
            return Err(RestoreError("sessions that are out of order".into()));
        }
        let session = Session {
            token: Token(next()),
            class: QuotaClass(next()),
            highest: RequestNumber(next()),
            used: OpNumber(next()),
            replies: Replies::default(),
        };
        self.missing = next();
        self.put(client, Arc::new(session));
        Ok(())
    }
}

impl Pieces for Sessions {
    fn length(&self) -> u64 {
        self.end() + self.records.unfinished() as u64
    }

    fn piece(&self, offset: u64, count: usize) -> Vec<u8> {
        let at = self.all.partition_point(|saved| saved.end <= offset);
        let begin = at.checked_sub(1).map_or(0, |before| self.all[before].end);
        let mut piece = Piece::new(offset - begin, count);
        for Saved {
            client, session, ..
        } in &self.all[at..]
        {
            piece.put(&numbers(*client, session));
            for reply in session.replies.after(0) {
                let length = u32::try_from(reply.len()).expect("a reply fits a message");
                piece.put(&length.to_le_bytes());
                piece.put(&reply);
            }
            if piece.is_full() {
                break;
            }
        }
        piece.into_bytes()
    }

    fn add(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        let mut records = core::mem::take(&mut self.records);
        let added = records.add(piece, |record| self.take(record));
        self.records = records;
        added
    }

    fn digest(&self) -> Digest {
        let each = RECORD_FRONT + NUMBERS + size_of::<u64>();
        let mut bytes = Vec::with_capacity(self.all.len() * each);
        for saved in self.all.iter() {
            bytes.extend_from_slice(&numbers(saved.client, &saved.session));
            bytes.extend_from_slice(&saved.session.replies.sum().to_le_bytes());
        }
        digest_of(&bytes)
    }
}

impl TryFrom<&Sessions> for ClientTable {
    type Error = RestoreError;

    fn try_from(sessions: &Sessions) -> Result<ClientTable, RestoreError> {
        if sessions.missing > 0 || sessions.records.unfinished() > 0 {
            return Err(RestoreError("the client table is cut short".into()));
        }
        let sessions = sessions.all.iter();
        Ok(ClientTable::of(
            sessions.map(|saved| (saved.client, Arc::clone(&saved.session))),
        ))
    }
}
