//! A state machine that does nothing, to measure a group without an application.

use electrode_vr::{Context, RestoreError, StateMachine};

/// Returns each op's own bytes as its result. Its state is the number of ops, so that an op that is
/// executed twice is noticed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Null {
    ops: u64,
}

impl Null {
    /// Number of ops that were executed.
    #[must_use]
    pub fn ops(&self) -> u64 {
        self.ops
    }
}

impl StateMachine for Null {
    type Snapshot = Vec<u8>;

    fn apply(&mut self, _context: &Context, op: &[u8]) -> Vec<u8> {
        self.ops += 1;
        op.to_vec()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.ops.to_le_bytes().to_vec()
    }

    fn restore(&mut self, snapshot: Vec<u8>) -> Result<(), RestoreError> {
        let wrong = |bytes: Vec<u8>| RestoreError(format!("{} bytes instead of 8", bytes.len()));
        self.ops = u64::from_le_bytes(snapshot.try_into().map_err(wrong)?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use electrode_vr::{ClientId, OpNumber, UnixTime};

    #[test]
    fn echoes_and_counts() {
        let mut null = Null::default();
        const CONTEXT: Context = Context::new(OpNumber(1), ClientId(1), UnixTime(1));
        assert_eq!(null.apply(&CONTEXT, b"hello"), b"hello");
        assert_eq!(null.apply(&CONTEXT, b""), b"");
        assert_eq!(null.ops(), 2);
    }

    #[test]
    fn a_snapshot_restores_and_anything_else_changes_nothing() {
        let mut null = Null { ops: 7 };
        let mut other = Null::default();
        other.restore(null.snapshot()).unwrap();
        assert_eq!(other, null);
        assert_eq!(
            null.restore(b"short".to_vec()).unwrap_err().0,
            "5 bytes instead of 8"
        );
        assert_eq!(null, Null { ops: 7 });
    }
}
