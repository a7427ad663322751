//! The store of disk format 1: its snapshot, and its ops with the limits that they had.
//!
//! That store kept no versions, and replicas convert it at different ops. So the result depends on
//! keys and values alone: every key has version 1.

use electrode_vr::RestoreError;

use crate::Kv;
use crate::data::history::History;
use crate::data::keyspace::Entry;
use crate::data::value::ValueRef;
use crate::kv::{Compare, KvOp, MAX_KEY_BYTES, Operation};
use crate::pipeline::take;

/// The longest value in format 1.
const MAX_VALUE_BYTES: usize = 32 << 10;

impl Kv {
    /// Reads a snapshot of format 1: a count, then each key and its value.
    pub(crate) fn from_format_1(snapshot: &[u8]) -> Result<Kv, RestoreError> {
        let wrong = || RestoreError("it isn't a key-value store of disk format 1".into());
        let (count, mut rest) = take::<usize>(snapshot).ok_or_else(wrong)?;
        let mut kv = Kv::default();
        for _ in 0..count {
            let ((key, value), after) = take::<(&[u8], &[u8])>(rest).ok_or_else(wrong)?;
            kv.put_migrated(key, value);
            rest = after;
        }
        if !rest.is_empty() || kv.len() != count {
            return Err(wrong());
        }
        kv.reset_versions();
        Ok(kv)
    }

    /// Applies an op of format 1. No client waits for its result.
    pub(crate) fn apply_migrated(&mut self, op: &[u8]) {
        self.space.select(0);
        let steps = match Operation::decode(op) {
            Some(Operation::Single(op)) => vec![op],
            Some(Operation::Txn(txn)) => {
                let holds = |compare: &Compare<'_>| self.value(compare.key) == compare.expected;
                match txn.compares.iter().all(holds) {
                    true => txn.success,
                    false => txn.failure,
                }
            }
            _ => Vec::new(),
        };
        for step in steps {
            match step {
                KvOp::Put { key, value } => self.put_migrated(key, value),
                KvOp::Delete { key } => _ = self.space.remove(key),
                KvOp::CompareAndSwap { key, expected, new } if self.value(key) == expected => {
                    self.put_migrated(key, new);
                }
                KvOp::Append { key, value } => {
                    let longer = [self.value(key).unwrap_or_default(), value].concat();
                    self.put_migrated(key, &longer);
                }
                _ => {}
            }
        }
        self.reset_versions();
    }

    fn put_migrated(&mut self, key: &[u8], value: &[u8]) {
        if key.len() <= MAX_KEY_BYTES && value.len() <= MAX_VALUE_BYTES {
            self.space.remove(key);

            self.space
                .add(0, Entry::new(key, ValueRef::of(value), 0, 1));
        }
    }

    fn reset_versions(&mut self) {
        let changes = u64::from(!self.is_empty());
        self.space.set_clocks(changes, Default::default());
        self.space.recent = Default::default();
        self.history = History::since(changes);
    }
}

#[cfg(test)]
mod tests {
    use electrode_vr::{
        ClientId, Context, CoreMachine as _, OpNumber, Pieces, StateMachine, UnixTime,
    };

    use super::*;
    use crate::kv::KvTxn;

    #[test]
    fn the_state_is_the_same_whichever_checkpoint_it_came_from() {
        let put = |key, value| KvOp::Put { key, value };
        let (key, value) = (&b"a"[..], &[0; MAX_VALUE_BYTES][..]);
        let txn = KvTxn {
            compares: vec![Compare {
                key,
                expected: None,
            }],
            success: vec![put(b"c", b"3")],
            failure: vec![put(b"b", b"2"), KvOp::Delete { key: b"gone" }],
        };
        let too_long = KvOp::Append { key, value };
        let ops = [put(b"gone", b""), put(key, b"0"), put(key, b"1"), too_long];
        let mut replayed = Kv::default();
        for op in ops.iter().map(KvOp::encode).chain([txn.encode()]) {
            let context = Context::new(OpNumber(1), ClientId::MIGRATED, UnixTime(0));
            replayed.apply(&context, &op);
        }
        let snapshot = b"\x02\x01a\x011\x01b\x012";
        let restored = replayed.migrate_snapshot(snapshot).unwrap();
        assert_eq!(replayed.piece(0, 1000), restored.piece(0, 1000));
        assert_eq!(replayed.digest(), restored.digest());
        assert!(replayed.migrate_snapshot(&snapshot[..8]).is_err());
    }
}
