//! What a simulation reports.

use std::fmt;

use super::SEED_VARIABLE;

/// The kind of a [`Failure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailureKind {
    /// The same operations gave different results or snapshots, without any restore.
    Divergence,
    /// A snapshot doesn't round-trip: it can't be restored, or the restored machine behaves
    /// differently.
    Snapshot,
    /// The state machine or a generator panicked.
    Panic,
    /// A check of [`Simulation::invariant`](super::Simulation::invariant) failed.
    Invariant,
    /// A typed operation or its result doesn't survive encoding and decoding.
    Encoding,
    /// Electrode broke one of its own rules. This is no fault of your state machine.
    Protocol,
    /// Replicas of two releases would diverge in a rolling upgrade, or the level isn't raised.
    Upgrade,
}

/// The first failure of a [`Simulation`](super::Simulation). `Debug` prints the same text as
/// `Display`, so that `unwrap` and `?` in a test are readable.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Failure {
    /// The seed that reproduces it.
    pub seed: u64,
    /// The op number, as in [`Context::op`](crate::Context::op); 0 for the initial state.
    pub op: u64,
    /// Its kind.
    pub kind: FailureKind,
    /// What was observed.
    pub detail: String,
    /// The operations up to this one: their numbers, and their `Debug` form or escaped bytes.
    pub history: Vec<(u64, String)>,
}

/// Operations that the message shows.
const SHOWN_OPS: usize = 5;
/// Characters that it shows of one value.
const SHOWN_CHARS: usize = 300;

pub(super) fn shorten(text: &str) -> String {
    match text.char_indices().nth(SHOWN_CHARS) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (title, hint) = match self.kind {
            FailureKind::Divergence => (
                "replicas diverge",
                "Look for HashMap or HashSet order, clocks (use `context.time`), random numbers and global state.",
            ),
            FailureKind::Snapshot => (
                "the snapshot doesn't round-trip",
                "Look for a field that the snapshot omits, or that a restore doesn't replace.",
            ),
            FailureKind::Panic => (
                "panic",
                "A panic in a state machine stops every replica: return an error instead.",
            ),
            FailureKind::Invariant => ("an invariant fails", "`Failure::history` has every op."),
            FailureKind::Encoding => (
                "an operation or its result doesn't decode",
                "Look for serde attributes that postcard doesn't support, and check that `LEVEL` covers `level_of`.",
            ),
            FailureKind::Upgrade => (
                "the rolling upgrade isn't safe",
                "Raise the level, and change nothing below it: use `Builder::upgrade_to` for new fields, `level_of` for new commands, or check `context.level`.",
            ),
            FailureKind::Protocol => (
                "Electrode broke one of its own rules",
                "Please report this, with the seed and the number of ops.",
            ),
        };
        writeln!(f, "seed {}, op {}: {title}", self.seed, self.op)?;
        writeln!(f, "{}", self.detail)?;
        let skipped = self.history.len().saturating_sub(SHOWN_OPS);
        for (op, text) in &self.history[skipped..] {
            writeln!(f, "  op {op}: {}", shorten(text))?;
        }
        write!(
            f,
            "{hint}\nTo run only this seed, set {SEED_VARIABLE}={}.",
            self.seed
        )
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Failure {}
