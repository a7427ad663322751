//! Explains a verifier log in terms of the Rust source: the complaint, the last instructions before
//! it with their lines, and the contents of the registers.
//!
//! Only kernels from 6.12 on print Rust lines themselves. [`Linked`] knows the line of each
//! instruction, so the explanation has lines on every kernel.
//!
//! ```
//! # use bpf_asm::{asm::Assembler, insn::Reg, object::link, program::{Program, ProgramKind}, verifier};
//! let mut a = Assembler::new("drop");
//! a.mov64(Reg::R0, Reg::R9).exit();
//! let main = a.finish().unwrap();
//! let program = Program::new(ProgramKind::Xdp, main);
//! let log = "0: R1=ctx() R10=fp0\n0: (bf) r0 = r9\nR9 !read_ok\nprocessed 1 insns";
//! let told = verifier::explain(log, &link(&program).unwrap(), &[]);
//! assert_eq!(told.complaint, ["R9 !read_ok"]);
//! assert!(told.to_string().starts_with("the verifier says: R9 !read_ok"));
//! ```

mod advice;
mod bits;
mod cost;
mod log;
mod range;
mod state;
#[cfg(test)]
mod tests;

use std::fmt;

use crate::object::{Linked, Sources};
use crate::program::Line;

pub use cost::{Cost, MOST_INSTRUCTIONS, cost};

/// The number of instructions before the complaint that are shown.
pub const MAX_STEPS: usize = 12;

/// The number of complaint lines that are shown; the verifier prints one to three.
pub const MAX_COMPLAINT_LINES: usize = 8;

/// The explanation of a refused program. `Display` prints all of it, in some twenty lines.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Explanation {
    /// The verifier's complaint, without its statistics; empty if the log ends without one.
    pub complaint: Vec<String>,
    /// The reason in the verifier's words. Linux 7.3 and later print it under a heading of its own.
    pub reason: Option<String>,
    /// The verifier's suggestion, from Linux 7.3 on.
    pub suggestion: Option<String>,
    /// How to fix the program, for well-known complaints.
    pub advice: Option<&'static str>,
    /// The last instructions that the verifier walked, at most [`MAX_STEPS`]. It stopped at the
    /// last one.
    pub steps: Vec<Step>,
    /// The number of instructions that it walked before those.
    pub omitted: usize,
    /// The contents of registers and stack slots before the last instruction, as `R1=ctx()`, in the
    /// order of their names.
    pub state: Vec<String>,
}

/// An instruction that the verifier walked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// Its number, in slots.
    pub slot: usize,
    /// The instruction, as the verifier printed it.
    pub insn: String,
    /// Its line in the Rust source.
    pub line: Option<Line>,
    /// The text of that line.
    pub source: Option<String>,
}

/// Explains the `log` of a refusal of `linked`. `sources` pairs the end of a file's name with its
/// text, as for [`Object::sources`](crate::object::Object::sources). Without them the explanation
/// has line numbers only.
#[must_use]
pub fn explain(log: &str, linked: &Linked, sources: &[(&str, &str)]) -> Explanation {
    let mut texts = Sources::default();
    texts.add(sources);
    let read = log::read(log);
    let step = |(slot, insn): (usize, String)| {
        let line = linked.line_at(slot);
        let source = line.as_ref().and_then(|line| texts.known(line));
        Step {
            slot,
            insn,
            line,
            source,
        }
    };
    Explanation {
        advice: advice::on(&read.complaint),
        complaint: read.complaint,
        reason: read.reason,
        suggestion: read.suggestion,
        steps: read.steps.into_iter().map(step).collect(),
        omitted: read.omitted,
        state: read.state,
    }
}

/// The verifier's complaint in one line, or `None` if the log has none. This works without the
/// program; [`explain`] gives more.
///
/// ```
/// let log = "0: (bf) r0 = r9\nR9 !read_ok\nprocessed 1 insns";
/// assert_eq!(bpf_asm::verifier::complaint(log).as_deref(), Some("R9 !read_ok"));
/// ```
#[must_use]
pub fn complaint(log: &str) -> Option<String> {
    let read = log::read(log);
    match read.complaint.is_empty() {
        true => read.reason,
        false => Some(read.complaint.join("; ")),
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.complaint.split_first() {
            None => writeln!(f, "the verifier gave no reason")?,
            Some((first, rest)) => {
                writeln!(f, "the verifier says: {first}")?;
                for line in rest {
                    writeln!(f, "  {line}")?;
                }
            }
        }
        if let Some(reason) = &self.reason {
            writeln!(f, "because: {reason}")?;
        }
        let culprit = self.steps.last();
        if let Some(line) = culprit.and_then(|step| step.line) {
            writeln!(f, "at {}:{}:{}", line.file, line.line, line.column)?;
        }
        if let Some(suggestion) = &self.suggestion {
            writeln!(f, "it suggests: {suggestion}")?;
        }
        if let Some(advice) = self.advice {
            writeln!(f, "that is: {advice}")?;
        }
        if culprit.is_some() {
            writeln!(f, "what led there:")?;
        }
        if self.omitted > 0 {
            writeln!(f, "  ({} instructions before)", self.omitted)?;
        }
        let mut last = None;
        for step in &self.steps {
            let place = step.line.map(|line| (line.file, line.line));
            if let Some((file, line)) = place.filter(|_| place != last) {
                match &step.source {
                    Some(source) => writeln!(f, "  {file}:{line}  {source}")?,
                    None => writeln!(f, "  {file}:{line}")?,
                }
            }
            last = place;
            writeln!(f, "    {:4}: {}", step.slot, step.insn)?;
        }
        if !self.state.is_empty() {
            writeln!(f, "with {}", self.state.join(" "))?;
        }
        Ok(())
    }
}
