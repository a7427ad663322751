//! What a connection asks of the group, and what becomes of it.

use electrode_store::batch::{Commands, Marks, ReadIndex, Unit};
use electrode_store::cluster::Op;
use electrode_store::command::{Command, Flags, Group};
use electrode_store::commands::find;
use electrode_vr::Time;

use crate::pubsub::Item;
use crate::room::Lease;

/// The words of a command that is kept, its name first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Call(Commands);

impl Call {
    pub(crate) fn new(words: &[&[u8]]) -> Call {
        let mut call = Call::default();
        call.0.push(words);
        call
    }

    pub(crate) fn words(&self) -> Vec<&[u8]> {
        let mut words = Vec::new();
        self.0.list().next_into(&mut words);
        words
    }
}

/// A reply that its client may cache.
#[derive(Clone, Debug)]
pub(crate) struct Cached {
    /// The keys that the command names.
    pub(crate) keys: Vec<Vec<u8>>,
    pub(crate) is_script: bool,
    /// Whether it reads keys that nothing reports.
    pub(crate) has_other_keys: bool,
}

/// How recent a state a connection's reads need.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Recency {
    /// Whether it has sent READONLY.
    pub(crate) allows_lag: bool,
    /// Whether it has used the log since its last read index. This replica may lack what it saw there.
    pub(crate) is_ahead: bool,
    /// The store's number of changes at its last read here.
    pub(crate) changes: u64,
}

/// Commands of one connection for the group to execute, in order.
#[derive(Debug, Default)]
pub(crate) struct Request {
    /// Those that haven't been executed yet.
    pub(crate) commands: Commands,
    /// Those that follow when these reads are answered. The first of them writes.
    later: Commands,
    /// Whether its first command has been taken out of the log once.
    was_unlogged: bool,
    pub(crate) db: u8,
    /// Whether they are a transaction.
    pub(crate) atomic: bool,
    /// As [`Unit::watched`].
    pub(crate) watched: Commands,
    /// Whether it may change something.
    pub(crate) writes: bool,
    /// Whether one of them only reads.
    pub(crate) has_reads: bool,
    /// Whether it goes through the log although it doesn't.
    pub(crate) is_logged: bool,
    /// Whether one of them publishes.
    pub(crate) publishes: bool,
    /// The feature level that it needs. One below 2 is checked by the store.
    pub(crate) level: u32,
    /// The highest [`Command::deterministic_from`] among them.
    pub(crate) deterministic_from: u32,
    pub(crate) marks: Marks,
    /// The user's rules, for scripts.
    pub(crate) user: Vec<u8>,
    pub(crate) cached: Vec<Cached>,
    /// What all replicas are told with it.
    pub(crate) notice: Vec<Item>,
    /// Whether it has no commands, and ends when this replica executes its notice.
    pub(crate) is_barrier: bool,
    /// Whether it has no commands, and ends when this replica has the group's present settings.
    pub(crate) awaits_settings: bool,
    /// In place of commands, an op that changes the cluster, and whether it ends only with the move that it queues.
    pub(crate) for_cluster: Option<Box<(Op<'static>, bool)>>,
    /// Whether it is an admin request that starts from the present users.
    pub(crate) changes_users: bool,
    /// The read index that its reads have got, and this replica has reached.
    pub(crate) index: Option<ReadIndex>,
    /// When it was made.
    pub(crate) since: Time,
    /// The room of its long commands.
    pub(crate) lease: Option<Lease>,
}

impl Request {
    /// Adds a command of the store, or a script.
    pub(crate) fn push(&mut self, command: &Command, words: &[&[u8]]) {
        self.commands.push(words);
        let is_script = command.group == Group::Scripting;
        self.writes |= is_script || command.flags.contains(Flags::WRITE);
        self.has_reads |= command.flags.contains(Flags::READONLY);
        self.publishes |= command.group == Group::PubSub;
        self.need_level(command.level_for(words));
        self.deterministic_from = self.deterministic_from.max(command.deterministic_from);
        if is_script {
            self.marks |= Marks::AT_PRIMARY;
            self.need_level(electrode_store::level::BATCHES);
        }
    }

    pub(crate) fn need_level(&mut self, level: u32) {
        self.level = self.level.max(level);
    }

    /// Whether its unit has all of its commands.
    pub(crate) fn is_whole(&self) -> bool {
        self.later.list().is_empty()
    }

    /// The number of commands that have no answer yet.
    pub(crate) fn unanswered(&self) -> usize {
        self.commands.list().len() + self.later.list().len()
    }

    /// So many commands have been answered. If only reads are left, they stay out of the log.
    pub(crate) fn skip(&mut self, count: usize) {
        self.later
            .skip(count.saturating_sub(self.commands.list().len()));
        self.commands.skip(count);
        self.marks.remove(Marks::LONG);
        self.was_unlogged = false;
        if !self.commands.list().is_empty() {
            self.writes = self.writes && self.leading_reads() < self.commands.list().len();
        } else if !self.later.list().is_empty() {
            self.commands = std::mem::take(&mut self.later);
            (self.writes, self.index) = (true, None);
        }
    }

    /// The first command exceeds the limits of an ordinary op. Every replica would have to compute a long
    /// read in the log, so this one answers it alone, with the reads that follow it.
    pub(crate) fn on_long(&mut self) {
        let reads = self.leading_reads();
        if reads == 0 || self.atomic || !self.notice.is_empty() || self.was_unlogged {
            self.marks |= Marks::LONG;
            return;
        }
        if reads < self.commands.list().len() {
            let (mut list, mut words, mut first) =
                (self.commands.list(), Vec::new(), Commands::default());
            while first.list().len() < reads && list.next_into(&mut words) {
                first.push(&words);
            }
            self.later = std::mem::replace(&mut self.commands, first);
            self.later.skip(reads);
        }
        (self.writes, self.is_logged, self.was_unlogged) = (false, false, true);
    }

    /// The number of commands before the first that may write.
    fn leading_reads(&self) -> usize {
        let (mut list, mut words, mut count) = (self.commands.list(), Vec::new(), 0);
        while list.next_into(&mut words)
            && find(words[0]).is_some_and(|it| it.flags.contains(Flags::READONLY))
        {
            count += 1;
        }
        count
    }

    /// Makes it empty, but keeps its buffer.
    pub(crate) fn clear(&mut self) {
        let mut commands = std::mem::take(&mut self.commands);
        commands.clear();
        *self = Request {
            commands,
            ..Request::default()
        };
    }

    /// As a part of a batch, with its encoded notice.
    pub(crate) fn unit<'a>(&'a self, notice: &'a [u8]) -> Unit<'a> {
        Unit {
            atomic: self.atomic,
            db: self.db,
            chain: None,
            user: &self.user,
            notice,
            watched: self.watched.list(),
            commands: self.commands.list(),
        }
    }
}

/// What became of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome<'a> {
    /// The first commands were executed; a transaction's all. The others have to be asked again.
    Executed { commands: u32, answers: &'a [u8] },
    /// A watched key had changed: nothing of the transaction was executed.
    Aborted,
    /// The transaction, or the first command, can't be executed, for this reason.
    Refused(&'a str),
    /// The group didn't answer.
    Failed {
        /// Number of commands that were sent.
        sent: usize,
        /// Whether they may have been executed.
        unknown: bool,
        /// What happened.
        problem: &'a str,
    },
}

impl Outcome<'_> {
    /// The outcome of a barrier.
    pub(crate) const DONE: Outcome<'static> = Outcome::Executed {
        commands: 0,
        answers: &[],
    };

    /// The outcome of a request that was never sent.
    pub(crate) fn unsent(problem: &str) -> Outcome<'_> {
        Outcome::Failed {
            sent: 0,
            unknown: false,
            problem,
        }
    }

    /// The error for a command that has no answer. A command that was never sent can be sent again.
    pub(crate) fn error(&self, was_sent: bool) -> String {
        match self {
            Outcome::Failed {
                unknown: true,
                problem,
                ..
            } if was_sent => format!("UNKNOWN {problem}"),
            Outcome::Failed { unknown: true, .. } => {
                "TRYAGAIN a command before it has no answer: it was not executed".to_owned()
            }
            Outcome::Failed { problem, .. } => format!("TRYAGAIN {problem}"),
            Outcome::Refused(error) => (*error).to_owned(),
            Outcome::Executed { .. } | Outcome::Aborted => {
                "ERR unexpected reply from the group".to_owned()
            }
        }
    }
}
