//! The body of the fuzz target, which `tests/parser.rs` uses too.

use electrode_redis_server::protocol::parser::{Found, Limits, Parser, ProtocolError};
use electrode_redis_server::room::Room;

const LIMITS: Limits = Limits {
    bytes: 400,
    short: 50,
    arguments: 8,
};

/// The longest line that the parser keeps while its end is missing.
const LINE_BYTES: usize = 64 << 10;

/// What a parser finds, in order, until the bytes end or aren't the protocol.
type Finds = (Vec<(Found, Vec<Vec<u8>>)>, Option<ProtocolError>);

/// A parser finds the same whatever the pieces are in which the bytes come. It keeps no more than
/// its limits allow, and gives back the room of each long command.
pub(crate) fn parse(data: &[u8]) {
    let Some((size, bytes)) = data.split_first() else {
        return;
    };
    let whole = in_pieces(bytes, bytes.len().max(1));
    assert_eq!(in_pieces(bytes, usize::from(*size) + 1), whole);
}

fn in_pieces(bytes: &[u8], size: usize) -> Finds {
    let room = Room::new(LIMITS.bytes);
    let mut parser = Parser::new(LIMITS);
    parser.set_room(Some(room.clone()));
    let mut finds = (Vec::new(), None);
    for piece in bytes.chunks(size) {
        parser.receive(piece);
        loop {
            match parser.advance() {
                Ok(Found::Nothing) => break,
                Ok(found) => {
                    let arguments = parser.arguments().map(<[u8]>::to_vec).collect();
                    finds.0.push((found, arguments));
                }
                Err(error) => {
                    finds.1 = Some(error);
                    return finds;
                }
            }
        }
        assert!(parser.buffered() <= LIMITS.bytes + LINE_BYTES + size);
    }
    drop(parser);
    assert!(room.take(LIMITS.bytes).is_some(), "all room is free again");
    finds
}
