//! The parser with random bytes of a client: the body of the fuzz target, a bounded number of times.

#[path = "../fuzz/body.rs"]
mod body;

use proptest::prelude::*;

/// Pieces of the protocol, right and wrong, and other bytes.
fn piece() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        4 => (0..4_i32).prop_map(|count| format!("*{count}\r\n").into_bytes()),
        6 => (0..90_usize).prop_map(|length| {
            let text = "x".repeat(length);
            format!("${length}\r\n{text}\r\n").into_bytes()
        }),
        1 => (0..900_usize).prop_map(|length| format!("${length}\r\n").into_bytes()),
        2 => Just(b"get \"a b\\x41\" 'c'\r\n".to_vec()),
        1 => prop::collection::vec(any::<u8>(), 0..9),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3000))]

    #[test]
    fn what_is_found_depends_on_no_pieces(size in any::<u8>(), pieces in prop::collection::vec(piece(), 0..12)) {
        let mut data = vec![size];
        data.extend(pieces.concat());
        body::parse(&data);
    }
}
