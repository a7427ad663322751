//! Finds the kernel fields that a loader won't, before the verifier reports an unknown helper.

use std::collections::{BTreeMap, HashSet};

use super::ObjectError;
use crate::btf::{Reader, suggestion};
use crate::insn::{AluOp, Insn, JumpOp, Source};
use crate::program::{FieldAccess, FieldFact, Function, KernelFact, Line, Shape, Target};

/// The search for reachable code gives up after this many states, and leaves the rest to the verifier.
const MOST_STATES: usize = 1 << 18;

/// The registers that are known to hold 0 or 1.
type Flags = [Option<bool>; 11];

/// Refuses a struct or a field that the kernel lacks, unless a test for a field skips its use.
pub(super) fn check(function: &Function, kernel: &Reader<'_>) -> Result<(), ObjectError> {
    let (mut tests, mut missing) = (BTreeMap::new(), Vec::new());
    // Each look-up scans all of the kernel's types.
    let mut known = BTreeMap::new();
    for relocation in &function.relocations {
        let (at, Target::Kernel(fact)) = (relocation.at, &relocation.target) else {
            continue;
        };
        let (structure, field) = match *fact {
            KernelFact::Field(access, _) => (access.structure, Some(access)),
            KernelFact::Size(structure) => (structure, None),
            // Variants aren't looked up, so nothing is known of the code behind a test for one.
            KernelFact::HasVariant(_) => return Ok(()),
            KernelFact::Value(_) => continue,
        };
        let problem = known
            .entry((structure, field))
            .or_insert_with(|| problem(kernel, structure, field));
        match (fact, problem) {
            (KernelFact::Field(_, FieldFact::Exists), problem) => {
                tests.insert(at, problem.is_none());
            }
            (_, Some(problem)) => missing.push((at, problem.clone())),
            (_, None) => {}
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    let reached = reachable(function, &tests);
    let mut reached = missing.into_iter().filter(|(at, _)| reached.contains(at));
    let first = reached.find_map(|(at, problem)| Some((*function.lines.get(at)?, problem)));
    first.map_or(Ok(()), |(line, problem): (Line, _)| {
        Err(ObjectError::KernelType { problem, line })
    })
}

fn problem(kernel: &Reader<'_>, structure: &str, field: Option<FieldAccess>) -> Option<String> {
    let (is_union, structure) = structure
        .strip_prefix("union ")
        .map_or((false, structure), |name| (true, name));
    // Loaders ignore the suffix of a flavour, `task_struct___old`.
    let structure = structure
        .rsplit_once("___")
        .map_or(structure, |(name, _)| name);
    let Some(fields) = kernel.fields(structure) else {
        return Some(format!(
            "the kernel has no `struct {structure}`{}",
            suggestion(structure, kernel.structs())
        ));
    };
    if is_union != kernel.is_union(structure) {
        let (kind, remedy) = if is_union {
            ("struct", "remove")
        } else {
            ("union", "add")
        };
        return Some(format!(
            "the kernel's `{structure}` is a {kind}: {remedy} `#[kernel(union)]`"
        ));
    }
    let FieldAccess {
        field,
        shape,
        enumeration,
        ..
    } = field?;
    let mut types = fields
        .iter()
        .filter(|(name, _)| *name == field)
        .map(|(_, ty)| *ty)
        .peekable();
    let Some(&actual) = types.peek() else {
        let nearest = suggestion(field, fields.iter().map(|(name, _)| *name));
        return Some(format!(
            "the kernel's `struct {structure}` has no field `{field}`{nearest}"
        ));
    };
    if let Some(ty) = types.find(|ty| kernel.is_like(*ty, shape)) {
        let remedy = match kernel.enum_name(ty) {
            actual if actual == enumeration => return None,
            Some(name) => format!("an enum: write `#[kernel(enum = \"{name}\")]` before it"),
            None => "no enum: remove its `#[kernel]`".to_owned(),
        };
        return Some(format!("`{field}` of `struct {structure}` is {remedy}"));
    }
    let declared = match shape {
        Shape::Int { .. } => "an integer",
        Shape::Pointer => "a pointer",
        Shape::Array(..) => "an array",
        Shape::Struct { .. } => "a struct",
    };
    let actual = kernel.rust_type(actual, &|name| !name.is_empty(), &mut Vec::new());
    let actual = actual.map_or_else(|| "another type".to_owned(), |it| format!("`{it}`"));
    Some(format!(
        "`{field}` of `struct {structure}` is declared as {declared}, and the kernel has {actual}"
    ))
}

/// The instructions that run on some path, given the results of the tests for fields.
fn reachable(function: &Function, tests: &BTreeMap<usize, bool>) -> HashSet<usize> {
    let slots = function.insns.iter().scan(0, |slot, insn| {
        Some(std::mem::replace(slot, *slot + insn.slots()))
    });
    let slots: Vec<usize> = slots.collect();
    let (mut seen, mut next) = (HashSet::new(), vec![(0, Flags::default())]);
    while let Some((at, mut flags)) = next.pop() {
        let Some(insn) = function.insns.get(at) else {
            continue;
        };
        if seen.len() == MOST_STATES || !seen.insert((at, flags)) {
            continue;
        }
        let target = |offset: i32| {
            slots
                .binary_search(&(slots[at] + 1).wrapping_add_signed(offset as isize))
                .ok()
        };
        let (mut goes_on, mut jumps) = (true, None);
        match *insn {
            Insn::Alu {
                op: AluOp::Mov,
                dst,
                src,
                ..
            } => {
                flags[usize::from(dst.number())] = match src {
                    _ if tests.contains_key(&at) => tests.get(&at).copied(),
                    Source::Reg(src) => flags[usize::from(src.number())],
                    Source::Imm(number) => {
                        (number & !1 == 0 && !tests.is_empty()).then_some(number == 1)
                    }
                };
            }
            Insn::Jump {
                op,
                dst,
                src,
                offset,
                ..
            } => {
                let taken = match (op, src, flags[usize::from(dst.number())]) {
                    (JumpOp::Eq | JumpOp::Ne, Source::Imm(0), Some(flag)) => {
                        Some(flag == (op == JumpOp::Ne))
                    }
                    _ => None,
                };
                (goes_on, jumps) = (
                    taken != Some(true),
                    target(offset.into()).filter(|_| taken != Some(false)),
                );
            }
            Insn::MayGoto { offset } => jumps = target(offset.into()),
            Insn::Goto { offset } => (goes_on, jumps) = (false, target(offset.into())),
            Insn::GotoLong { offset } => (goes_on, jumps) = (false, target(offset)),
            Insn::Exit => goes_on = false,
            Insn::Store { .. } => {}
            Insn::Alu { dst, .. }
            | Insn::MovSx { dst, .. }
            | Insn::Neg { dst, .. }
            | Insn::Endian { dst, .. }
            | Insn::Load { dst, .. }
            | Insn::LoadImm64 { dst, .. } => flags[usize::from(dst.number())] = None,
            Insn::Call { .. } | Insn::CallLocal { .. } | Insn::CallKfunc { .. } => {
                flags[..6].fill(None)
            }
            _ => flags = Flags::default(),
        }
        next.extend(
            jumps
                .into_iter()
                .chain(goes_on.then_some(at + 1))
                .map(|to| (to, flags)),
        );
    }
    seen.into_iter().map(|(at, _)| at).collect()
}
