//! The messages that a stream may carry.

use electrode_vr::{Entry, Message, OpNumber, View};
use electrode_wire::{ENTRY_HEADER_BYTES, HEADER_BYTES, Kind};

/// Their kinds. All others are short, and must not wait behind data.
pub(crate) const KINDS: [u8; 3] = [
    Kind::Prepare as u8,
    Kind::NewState as u8,
    Kind::CheckpointChunk as u8,
];

/// A Prepare's view, first op and last op. A retransmission has the same.
pub(crate) type Name = (View, OpNumber, OpNumber);

/// What the choice of a path needs to know of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cargo {
    pub(crate) prepare: Option<Name>,
    /// For a chunk of the log in a state transfer: the op before it, and its last op.
    pub(crate) log: Option<(OpNumber, OpNumber)>,
    pub(crate) is_long: bool,
    pub(crate) bytes: usize,
}

impl Cargo {
    /// `None`: the message always travels in datagrams. It is long if it has more than `packet` bytes.
    #[must_use]
    pub fn of(message: &Message, packet: usize) -> Option<Cargo> {
        let of_entry = |entry: &Entry| ENTRY_HEADER_BYTES + entry.op.len().next_multiple_of(8);
        let (prepare, body) = match message {
            Message::Prepare(it) => (
                Some((it.view, it.first, it.last())),
                it.entries.iter().map(of_entry).sum(),
            ),
            Message::NewState(it) => (None, it.entries.iter().map(of_entry).sum()),
            Message::CheckpointChunk(it) => (None, it.bytes.len()),
            _ => return None,
        };
        let log = match message {
            Message::NewState(it) => Some((
                it.after.op,
                OpNumber(it.after.op.0.saturating_add(it.entries.len() as u64)),
            )),
            _ => None,
        };
        let bytes = HEADER_BYTES + body;
        Some(Cargo {
            prepare,
            log,
            is_long: bytes > packet,
            bytes,
        })
    }
}
