//! The smallest state machine that tells whether every op was executed once and in order: it
//! remembers the executed ops.

use electrode_vr::{Context, RestoreError, StateMachine};

/// The executed ops in order: client and number of each.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Sequence(Vec<(u8, u8)>);

/// The op of a client's request.
pub(super) fn op(client: u8, number: u8) -> [u8; 2] {
    [client, number]
}

/// The op that reads how many ops were executed.
pub(super) const READ: &[u8] = b"?";

impl StateMachine for Sequence {
    type Snapshot = Vec<u8>;

    fn apply(&mut self, _context: &Context, op: &[u8]) -> Vec<u8> {
        let &[client, number] = op else {
            unreachable!("no other ops are sent: {op:?}")
        };
        let before = self.0.iter().filter(|one| one.0 == client).count();
        assert!(
            before + 1 == usize::from(number),
            "op {number} of client {client} is executed after {before} others of its: twice, or out of order"
        );
        self.0.push((client, number));
        vec![u8::try_from(self.0.len()).expect("few ops")]
    }

    fn is_read(&self, op: &[u8]) -> bool {
        op == READ
    }

    fn read(&self, op: &[u8]) -> Option<Vec<u8>> {
        (op == READ).then(|| vec![u8::try_from(self.0.len()).expect("few ops")])
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.iter().flat_map(|one| [one.0, one.1]).collect()
    }

    fn restore(&mut self, snapshot: Vec<u8>) -> Result<(), RestoreError> {
        self.0 = snapshot
            .as_chunks::<2>()
            .0
            .iter()
            .map(|one| (one[0], one[1]))
            .collect();
        Ok(())
    }
}
