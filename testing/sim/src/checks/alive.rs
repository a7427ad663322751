//! A kernel answers for its process only while the process leads the view that was asked about and
//! had a turn lately. Such an answer is no sign of life.

use std::collections::BTreeMap;

use electrode_vr::message::AliveOk;
use electrode_vr::{Message, Time, View};

use super::{Rule, Verdict};
use crate::plan::MS;
use crate::process::Seen;

pub(super) const RULE: Rule = Rule {
    name: "a kernel answers for a process that leads the asked view and had a turn lately",
    source: "docs/internals/protocol.md, rule 22",
};

pub(super) const NO_SIGN: Rule = Rule {
    name: "an answer of the primary's kernel is no sign of life",
    source: "docs/internals/protocol.md, rule 22",
};

/// Nanoseconds for which a program may stand still between its last look and its answer.
const LATE: u64 = 200 * MS;

/// The views that a replica has led in its present life, and when it left each office.
#[derive(Clone, Debug, Default)]
pub(super) struct Offices {
    led: BTreeMap<View, Option<u64>>,
    /// While the core takes an answer of the primary's kernel: when it had heard the primary
    /// before.
    heard: Option<Option<Time>>,
}

impl Offices {
    /// After each step of the core.
    pub(super) fn note(&mut self, process: Seen<'_>, at: u64) {
        let core = process.core();
        let present = core.is_serving_primary().then(|| core.summary().view);
        for (view, end) in &mut self.led {
            if Some(*view) != present {
                end.get_or_insert(at);
            }
        }
        if let Some(view) = present {
            self.led.insert(view, None);
        }
    }

    /// A program's answer leaves.
    pub(super) fn answers(&self, node: usize, message: &Message, starved: u64, at: u64) -> Verdict {
        let Message::AliveOk(AliveOk { view, since, .. }) = *message else {
            return Ok(());
        };
        let says = format!("the kernel of replica {node} says that the primary of view {view}");
        match self.led.get(&view) {
            None => Err(format!("{says} lives, which it never was")),
            Some(Some(end)) if end.saturating_add(LATE) < at => Err(format!(
                "{says} lives, {} ms after it left its office",
                (at - end) / MS
            )),
            _ if since > starved => Err(format!(
                "{says} lives, {} ms after its last turn",
                since / MS
            )),
            _ => Ok(()),
        }
    }

    /// The core is about to take a message.
    pub(super) fn taking(&mut self, process: Seen<'_>, message: &Message) {
        let answer = matches!(message, Message::AliveOk(_));
        self.heard = answer.then(|| process.core().heard_primary_at());
    }

    /// The core has taken the message.
    pub(super) fn taken(&mut self, process: Seen<'_>, node: usize) -> Verdict {
        match self.heard.take() {
            Some(before) if before != process.core().heard_primary_at() => Err(format!(
                "replica {node} takes an answer of its primary's kernel for a sign of life"
            )),
            _ => Ok(()),
        }
    }
}
