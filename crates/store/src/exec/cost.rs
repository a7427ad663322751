//! The cost of a transaction, computed before it runs.
//!
//! A single op is bounded by the longest key, value and result. A transaction may repeat ops, so
//! their sum is bounded as well, in bytes that are compared, copied or hashed. Finding a key counts
//! as [`LOOKUP`] bytes.

use std::collections::HashMap;

use crate::Kv;
use crate::kv::{KvOp, KvTxn, MAX_RESULT_BYTES};

/// A look-up takes about as long as copying and hashing this many bytes.
const LOOKUP: u64 = 256;

/// An upper bound of the transaction's cost on this state.
pub(crate) fn of_txn(txn: &KvTxn<'_>, kv: &Kv) -> u64 {
    let compares = txn.compares.iter().map(|compare| {
        let expected = compare.expected.unwrap_or_default();
        LOOKUP + bytes(&[compare.key, expected])
    });
    let branch = |ops| of_branch(ops, kv);
    compares.sum::<u64>() + branch(&txn.success).max(branch(&txn.failure))
}

fn of_branch(ops: &[KvOp<'_>], kv: &Kv) -> u64 {
    let mut cost = 0;
    // Each append copies and hashes the whole value: its present bytes, and those that other ops of
    // the branch may have added.
    let mut lengths: HashMap<&[u8], u64> = HashMap::new();
    for op in ops {
        let key = op.key();
        cost += LOOKUP + bytes(&[key]);
        match *op {
            KvOp::Put { value, .. } => {
                cost += 2 * bytes(&[value]);
                raise(&mut lengths, kv, key, value);
            }
            KvOp::CompareAndSwap { expected, new, .. } => {
                cost += bytes(&[expected.unwrap_or_default()]) + 2 * bytes(&[new]);
                raise(&mut lengths, kv, key, new);
            }
            KvOp::Append { value, .. } => cost += 2 * raise(&mut lengths, kv, key, value),
            KvOp::Get { .. }
            | KvOp::Delete { .. }
            | KvOp::Scan { .. }
            | KvOp::Count { .. }
            | KvOp::Changes { .. } => {}
        }
    }
    // All results together are never longer than this.
    cost + MAX_RESULT_BYTES as u64
}

/// Adds `by` to the greatest length that a key's value can have at this point, and returns the sum.
fn raise<'a>(lengths: &mut HashMap<&'a [u8], u64>, kv: &Kv, key: &'a [u8], by: &[u8]) -> u64 {
    let now = || {
        kv.text(key)
            .ok()
            .flatten()
            .map_or(0, |value| value.len() as u64)
    };
    let length = lengths.entry(key).or_insert_with(now);
    *length += by.len() as u64;
    *length
}

fn bytes(parts: &[&[u8]]) -> u64 {
    parts.iter().map(|part| part.len() as u64).sum()
}
