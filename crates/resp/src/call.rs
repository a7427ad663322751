//! A command with its arguments, and what a connection asks of the group.

use std::sync::Arc;

use crate::room::Lease;
use crate::scripts::Script;

/// The words of a command, its name first. There is always one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// The words one after the other.
    bytes: Vec<u8>,
    /// Where each of them ends.
    ends: Vec<usize>,
    /// The room that it takes if it is long.
    leases: Option<Arc<Vec<Lease>>>,
}

impl Call {
    /// Copies words; `None` if there are none.
    pub fn new<'a>(words: impl Iterator<Item = &'a [u8]> + Clone) -> Option<Call> {
        let mut call = Call {
            bytes: Vec::with_capacity(words.clone().map(<[u8]>::len).sum()),
            ends: Vec::new(),
            leases: None,
        };
        for word in words {
            call.bytes.extend(word);
            call.ends.push(call.bytes.len());
        }
        (!call.ends.is_empty()).then_some(call)
    }

    /// The same command, which keeps this room as long as there are copies of it.
    #[must_use]
    pub fn in_room(self, leases: Vec<Lease>) -> Call {
        Call {
            leases: (!leases.is_empty()).then(|| Arc::new(leases)),
            ..self
        }
    }

    /// Whether it has room of its own.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.leases.is_some()
    }

    /// The words.
    #[must_use]
    pub fn words(&self) -> Vec<&[u8]> {
        let mut start = 0;
        let word = |end: &usize| {
            let word = &self.bytes[start..*end];
            start = *end;
            word
        };
        self.ends.iter().map(word).collect()
    }

    /// The command's name, as the client wrote it.
    #[must_use]
    pub fn name(&self) -> &[u8] {
        &self.bytes[..self.ends[0]]
    }

    /// How much memory it takes, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.bytes.len() + self.ends.len() * size_of::<usize>()
    }
}

/// Commands of one connection for the group to execute, in order.
#[derive(Clone, Debug)]
pub struct Request {
    /// The commands. Those before `from` were executed already.
    pub calls: Arc<Vec<Call>>,
    /// The first command to execute.
    pub from: usize,
    /// How they belong together.
    pub kind: Kind,
}

/// How the commands of a request belong together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// None of them changes anything.
    Reads,
    /// Some may change something. Each takes effect by itself.
    Writes,
    /// All of them take effect together, if the keys still have these versions.
    Transaction(Arc<Vec<(Vec<u8>, u64)>>),
    /// The command is a script's: this replica runs it.
    Script(Arc<Script>),
}

/// What became of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The first commands were executed; a transaction's all. The others have to be asked again.
    Executed {
        /// Number of commands that were executed, at least one if there was one.
        commands: u32,
        /// The items of their answers ([`electrode_apps::answer::Answers`]).
        answers: Vec<u8>,
    },
    /// A watched key had changed: nothing of the transaction was executed.
    Aborted,
    /// The transaction, or the first command, can't be executed, for this reason.
    Refused(String),
    /// The group didn't answer.
    Failed {
        /// Number of commands that were sent.
        sent: usize,
        /// Whether they may have been executed.
        unknown: bool,
        /// What happened.
        problem: String,
    },
}
