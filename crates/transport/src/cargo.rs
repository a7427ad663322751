//! The messages that a stream may carry.

use electrode_vr::{Entry, Message, OpNumber};
use electrode_wire::{ENTRY_HEADER_BYTES, HEADER_BYTES, Header, Kind, peek};

/// Their kinds between replicas. All others are short, and must not wait behind data.
pub(crate) const KINDS: [u8; 3] = [
    Kind::Prepare as u8,
    Kind::NewState as u8,
    Kind::CheckpointChunk as u8,
];

/// Most bytes of a retransmission that bypasses a stalled stream. The link may be congested, and longer
/// ones would starve the stream.
pub(crate) const BYPASS_BYTES: usize = 16 << 10;

/// A Prepare's view, first op and last op, or the question of a request or reply. A retransmission has
/// the same.
pub(crate) type Name = [u64; 3];

/// The name of a request, and of its reply.
pub(crate) fn question(header: &Header) -> Name {
    [
        header.client.get(),
        header.first.get(),
        header.request.get(),
    ]
}

/// The order of a batch of messages from both paths: Prepares by their ops, and Commits after them.
/// Otherwise a backup would ask for ops that are in the same batch.
#[must_use]
pub fn rank(message: &[u8]) -> u64 {
    match peek(message).map(|header| (Kind::try_from(header.kind), header.op.get())) {
        Ok((Ok(Kind::Prepare | Kind::Slice), op)) => op,
        Ok((Ok(Kind::Commit), _)) => u64::MAX,
        _ => 0,
    }
}

/// What the choice of a path needs to know of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cargo {
    /// State has none.
    pub(crate) name: Option<Name>,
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
        let (name, body) = match message {
            Message::Prepare(it) => (
                Some([it.view.0, it.first.0, it.last().0]),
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
            name,
            log,
            is_long: bytes > packet,
            bytes,
        })
    }

    /// A long request or reply.
    pub(crate) fn of_client(name: Name, bytes: usize) -> Cargo {
        Cargo {
            name: Some(name),
            log: None,
            is_long: true,
            bytes,
        }
    }
}
