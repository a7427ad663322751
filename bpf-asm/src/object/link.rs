//! Links a program as loaders do: its functions in a row, in the order in which loaders append
//! them.
//!
//! Loaders renumber the instructions when they link. Linking in the same way here maps a number in
//! a verifier log back to the Rust line, even on kernels whose logs don't print lines.

use std::fmt::Write;

use super::{ObjectError, collect};
use crate::insn::{Imm64, Insn};
use crate::program::{Function, Line, Program, Target};

/// The linked functions of a program. Map loads are unchanged; local calls have their offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Linked {
    /// The instructions.
    pub insns: Vec<Insn>,
    /// For each instruction, its line in the Rust source.
    pub lines: Vec<Line>,
    /// For each instruction, its slot.
    pub slots: Vec<usize>,
    /// For each function, the index of its first instruction in `insns`, and its name. The main
    /// function comes first.
    pub functions: Vec<(usize, String)>,
    /// The map loads, as indices into `insns`, with their maps' names.
    pub maps: Vec<(usize, String)>,
}

/// Links `program` as aya and libbpf do: callees follow in the order of the first calls, depth
/// first.
///
/// # Errors
/// As [`Object::to_elf`](super::Object::to_elf), for this program alone.
pub fn link(program: &Program) -> Result<Linked, ObjectError> {
    collect::check_program(program)?;
    let mut linked = Linked {
        insns: Vec::new(),
        lines: Vec::new(),
        slots: Vec::new(),
        functions: Vec::new(),
        maps: Vec::new(),
    };
    linked.append(program, &program.main)?;
    Ok(linked)
}

impl Linked {
    /// The source line of the instruction at `slot`, a number in a verifier log. The second slot of
    /// a 64-bit immediate load belongs to the first.
    pub fn line_at(&self, slot: usize) -> Option<Line> {
        let after = self.slots.partition_point(|start| *start <= slot);
        let index = after.checked_sub(1)?;
        let end = self.slots[index] + self.insns[index].slots();
        (slot < end).then(|| self.lines[index])
    }

    /// Adds Rust lines to a verifier log: one before each instruction whose line differs from the
    /// previous one.
    pub fn annotate(&self, log: &str) -> String {
        let mut out = String::with_capacity(log.len() * 2);
        let mut last = None;
        for text in log.lines() {
            let line = slot_of(text).and_then(|slot| self.line_at(slot));
            if let Some(line) = line.filter(|line| last != Some(*line)) {
                // Writing to a string can't fail.
                let _ = writeln!(out, "; {}:{}:{}", line.file, line.line, line.column);
                last = Some(line);
            }
            out.push_str(text);
            out.push('\n');
        }
        out
    }

    /// Appends `function` and its callees, unless they are there already. Returns its first slot.
    /// The recursion ends because each function is appended only once.
    fn append(&mut self, program: &Program, function: &Function) -> Result<usize, ObjectError> {
        let known = self
            .functions
            .iter()
            .find(|(_, name)| *name == function.name);
        if let Some((index, _)) = known {
            return Ok(self.slots[*index]);
        }
        let first = self.insns.len();
        let first_slot = match self.insns.last() {
            Some(insn) => self.slots[first - 1] + insn.slots(),
            None => 0,
        };
        self.functions.push((first, function.name.clone()));
        let mut slot = first_slot;
        for (insn, line) in function.insns.iter().zip(&function.lines) {
            self.insns.push(*insn);
            self.lines.push(*line);
            self.slots.push(slot);
            slot += insn.slots();
        }
        for relocation in &function.relocations {
            let at = first + relocation.at;
            match &relocation.target {
                Target::Map(name) => self.maps.push((at, name.clone())),
                Target::Kernel(_) | Target::Kfunc(_) => {}
                Target::Subprogram(name) => {
                    let callee = program.subprograms.iter().find(|f| f.name == *name);
                    let callee = callee.ok_or_else(|| ObjectError::UnknownSubprogram {
                        function: function.name.clone(),
                        callee: name.clone(),
                    })?;
                    let target = self.append(program, callee)?;
                    let offset = target as i64 - (self.slots[at] as i64 + 1);
                    let offset = i32::try_from(offset).map_err(|_| ObjectError::TooLarge)?;
                    match &mut self.insns[at] {
                        Insn::LoadImm64 { value, .. } => *value = Imm64::Function { offset },
                        call => *call = Insn::CallLocal { offset },
                    }
                }
            }
        }
        Ok(first_slot)
    }
}

/// The slot number of a log line like `12: (b7) r0 = 1`.
fn slot_of(text: &str) -> Option<usize> {
    let (number, rest) = text.split_once(": ")?;
    if rest.starts_with('(') {
        number.parse().ok()
    } else {
        None
    }
}
