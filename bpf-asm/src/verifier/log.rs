//! Parses a verifier log: instructions, states, complaints, and the verifier's remarks about its
//! own work.

use std::collections::{BTreeMap, VecDeque};

use super::{MAX_COMPLAINT_LINES, MAX_STEPS};

/// The headings of the reports that end logs from Linux 7.3 on. The lines under a heading are
/// indented.
const HEADINGS: &[&str] = &[REASON, "At:", "Causal path:", SUGGESTION];
const REASON: &str = "Reason:";
const SUGGESTION: &str = "Suggestion:";

/// The lines with which the statistics can start.
const STATISTICS: &[&str] = &["verification time ", "stack depth ", "processed "];

/// The most text that is kept of a section.
const MAX_SECTION_BYTES: usize = 4096;

/// The parsed log.
#[derive(Debug, Default)]
pub(super) struct Read {
    pub(super) complaint: Vec<String>,
    pub(super) reason: Option<String>,
    pub(super) suggestion: Option<String>,
    pub(super) steps: Vec<(usize, String)>,
    pub(super) omitted: usize,
    pub(super) state: Vec<String>,
}

/// The registers and stack slots of the current function, in order: r0 to r10, then the stack.
#[derive(Debug, Default)]
struct State {
    values: BTreeMap<(bool, i64), String>,
    /// The frame that they belong to. The verifier names frames from the second one on.
    frame: String,
}

pub(super) fn read(log: &str) -> Read {
    let mut read = Read::default();
    let mut steps: VecDeque<(usize, String)> = VecDeque::new();
    let mut state = State::default();
    let mut section = None;
    // Each kernel adds lines to the statistics at the end, so none after their first is a complaint.
    let mut in_statistics = false;
    // At a call, the verifier prints the states of caller and callee indented, and then the
    // callee's state once more.
    for line in log.lines() {
        let text = line.trim_end();
        if let Some(heading) = HEADINGS.iter().find(|heading| **heading == text) {
            section = Some(*heading);
            continue;
        }
        if let Some(heading) = section.filter(|_| text.starts_with(' ')) {
            match heading {
                REASON => add(&mut read.reason, text),
                SUGGESTION => add(&mut read.suggestion, text),
                _ => {}
            }
            continue;
        }
        if !text.is_empty() {
            section = None;
        }
        in_statistics |= STATISTICS.iter().any(|start| text.starts_with(start));
        if text.is_empty() || text.starts_with([';', ' ']) || is_remark(text) {
            continue;
        }
        if let Some((slot, rest)) = numbered(text) {
            match rest
                .strip_prefix('(')
                .and_then(|rest| rest.split_once(") "))
            {
                Some((_, insn)) => {
                    let (insn, after) = insn.split_once(" ; ").unwrap_or((insn, ""));
                    read.state = state.shown();
                    // The walk went on after the earlier lines, so they were no complaint; the end
                    // of a branch is printed too.
                    read.complaint.clear();
                    in_statistics = false;
                    (read.reason, read.suggestion) = (None, None);
                    if steps.len() == MAX_STEPS {
                        steps.pop_front();
                        read.omitted += 1;
                    }
                    steps.push_back((slot, insn.trim_end().to_owned()));
                    state.update(after);
                }
                None => state.replace(rest),
            }
        } else if let Some((_, states)) =
            text.strip_prefix("from ").and_then(|t| t.split_once(": "))
        {
            // `from 5 to 9: R0=...`: the verifier goes on with another branch.
            state.replace(states);
        } else if !in_statistics && read.complaint.len() < MAX_COMPLAINT_LINES {
            read.complaint.push(text.to_owned());
        }
    }
    read.steps = steps.into();
    read
}

/// Adds a line to a section whose text is wrapped.
fn add(to: &mut Option<String>, line: &str) {
    let to = to.get_or_insert_default();
    if to.len() < MAX_SECTION_BYTES {
        if !to.is_empty() {
            to.push(' ');
        }
        to.push_str(line.trim());
    }
}

/// `12: ...`
fn numbered(text: &str) -> Option<(usize, &str)> {
    let (number, rest) = text.split_once(':')?;
    Some((number.parse().ok()?, rest.trim_start()))
}

/// Whether a line is about the verifier's own work, such as its backtracking for precision.
fn is_remark(text: &str) -> bool {
    const REMARKS: &[&str] = &[
        "last_idx ",
        "regs=",
        "parent ",
        "parent_",
        "mark_precise: ",
        "caller:",
        "callee:",
        "returning from callee:",
        "to caller at ",
        "propagating ",
        "func#",
        "Func#",
        "live regs ",
        "max_states",
        "topo_order[",
        "subprog#",
        "stack use/def ",
        "Program dump ",
    ];
    let is_scalar_check = text.starts_with('R') && text.ends_with(" is not a scalar");
    is_scalar_check || REMARKS.iter().any(|remark| text.starts_with(remark))
}

impl State {
    /// Takes over a whole state: registers that it doesn't name hold nothing.
    fn replace(&mut self, states: &str) {
        self.values.clear();
        self.update(states);
    }

    /// Takes over the values that an instruction changed.
    fn update(&mut self, states: &str) {
        let mut states = states.trim();
        if let Some((frame, rest)) = states
            .split_once(": ")
            .filter(|(frame, _)| frame.starts_with("frame"))
        {
            if self.frame != frame {
                self.values.clear();
                self.frame = frame.to_owned();
            }
            states = rest;
        } else if states.starts_with('R') && !self.frame.is_empty() {
            self.values.clear();
            self.frame.clear();
        }
        for state in pieces(states) {
            let Some((name, value)) = state.split_once('=') else {
                continue;
            };
            // `R1_w` means written, `R1_rw` also read.
            let name = name.split_once('_').map_or(name, |(name, _)| name);
            let place = match (name.strip_prefix('R'), name.strip_prefix("fp")) {
                (Some(number), _) => number.parse().ok().map(|number: i64| (false, number)),
                (_, Some(offset)) => offset.parse().ok().map(|offset: i64| (true, offset)),
                _ => None,
            };
            if let Some(place) = place {
                self.values.insert(place, format!("{name}={value}"));
            }
        }
    }

    fn shown(&self) -> Vec<String> {
        self.values.values().cloned().collect()
    }
}

/// Splits at white space outside of parentheses.
fn pieces(text: &str) -> Vec<&str> {
    let mut depth = 0i32;
    let at = |c: char| {
        depth += match c {
            '(' => 1,
            ')' => -1,
            _ => 0,
        };
        depth <= 0 && c.is_whitespace()
    };
    text.split(at).filter(|piece| !piece.is_empty()).collect()
}
