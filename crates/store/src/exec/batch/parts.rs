//! Ops that are longer than a log entry. Each part but the last is a key of the internal database, so
//! a checkpoint has it. The last part makes the whole op take effect.

use crate::answer::{Answer, Answers};
use crate::batch::{Header, Kind, Marks, Results, read_part};

/// How long parts are kept whose last one doesn't come, in milliseconds.
const TIMEOUT_MS: &[u8] = b"120000";

/// The key of a part in the internal database.
pub(crate) fn key(seed: u64, index: u32) -> Vec<u8> {
    [&b"part"[..], &seed.to_be_bytes(), &index.to_be_bytes()].concat()
}

/// Takes a part of the op with this seed, which may be an admin request only if `is_admin`. `call` runs a command in the internal database. Returns the
/// whole op, or else the part's own result.
pub(super) fn take(
    (seed, is_admin): (u64, bool),
    body: &[u8],
    call: &mut dyn FnMut(&[&[u8]]) -> Vec<u8>,
) -> Result<Vec<u8>, Vec<u8>> {
    let incomplete =
        || Results::refusal("TRYAGAIN a part of the command was lost: it was not executed");
    let (index, is_last, bytes) = read_part(body).ok_or_else(incomplete)?;
    let key = |index| key(seed, index);
    if !is_last {
        call(&[b"set", &key(index), bytes, b"px", TIMEOUT_MS]);
        return Err(Results::default().encode());
    }
    let mut op = Vec::new();
    for earlier in 0..index {
        match Answers::new(&call(&[b"getdel", &key(earlier)])).next() {
            Some(Answer::Bulk(bytes)) => op.extend_from_slice(bytes),
            _ => return Err(incomplete()),
        }
    }
    op.extend_from_slice(bytes);
    let is_whole = Header::read(&op).is_some_and(|(header, _)| {
        !matches!(header.kind, Kind::Part | Kind::Cluster | Kind::Memory)
            && (is_admin || !header.marks.contains(Marks::ADMIN))
    });
    is_whole.then_some(op).ok_or_else(incomplete)
}
