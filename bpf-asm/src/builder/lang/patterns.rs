//! The code of patterns and of `match`.

use std::cmp::Ordering;
use std::ops::Range;

use super::tree::{Arm, Cmp, Expr, Pattern};
use super::value::{Int, IntTy, Place, Ty, Value};
use super::writer::{Frame, NESTED, Way, Ways, Writer};
use crate::builder::ir::{BlockId, Operand};

/// An immutable struct of more bytes lies on the stack, not in registers. So does every array.
const MOST_REGISTER_BYTES: usize = 16;

/// A variable of a pattern: its number, whether it is mutable, and the item of its type.
type Variable = (usize, bool, Option<usize>);

/// A block in which a pattern has matched so far, with the values of its variables.
type Partial = (BlockId, Vec<(usize, Value)>);

/// What a part of a pattern is tested against.
#[derive(Clone)]
struct Subject {
    place: Place,
    /// Whether a reference led here, so that variables get references too.
    is_borrowed: bool,
    /// Whether the pattern is known to match.
    is_sure: bool,
}

/// A place that a `match` tests, and the accesses that have read it.
struct Scrutinee {
    place: Place,
    reads: Range<usize>,
}

impl Pattern {
    fn variables(&self, all: &mut Vec<Variable>) {
        match *self {
            Pattern::Bind(number, is_mutable, ty, inner) => {
                all.push((number, is_mutable, ty));
                inner.variables(all);
            }
            Pattern::Or(alternatives) => alternatives[0].variables(all),
            Pattern::Tuple(parts) | Pattern::Slice(parts) | Pattern::Fields(_, parts) => {
                parts.iter().for_each(|part| part.variables(all))
            }
            Pattern::Deref(inner) | Pattern::Some(inner) | Pattern::Variant(_, inner) => {
                inner.variables(all)
            }
            Pattern::Any
            | Pattern::Rest
            | Pattern::Equal(_)
            | Pattern::Range(..)
            | Pattern::None => {}
        }
    }

    fn is_rest(&self) -> bool {
        matches!(self, Pattern::Rest | Pattern::Bind(.., Pattern::Rest))
    }

    /// Its variables, sorted by number.
    fn sorted_variables(&self) -> Vec<Variable> {
        let mut all = Vec::new();
        self.variables(&mut all);
        all.sort_unstable();
        all
    }
}

impl Writer<'_> {
    /// Sorts ways into those that match, with a tuple of the pattern's variables, and the others.
    pub(super) fn test(
        &mut self,
        frame: &Frame<'_>,
        pattern: &Pattern,
        ways: Ways,
        is_sure: bool,
    ) -> (Ways, Ways) {
        let (mut matched, mut others) = (Vec::new(), Vec::new());
        for Way { block, value, at } in ways {
            let (place, mut failed) = (Place::Fixed(value.clone()), Vec::new());
            let subject = Subject {
                place,
                is_borrowed: false,
                is_sure,
            };
            for (block, mut variables) in
                self.part(frame, pattern, &subject, (block, Vec::new()), &mut failed)
            {
                variables.sort_by_key(|(number, _)| *number);
                let value = Value::Tuple(variables.into_iter().map(|(_, value)| value).collect());
                matched.push(Way { block, value, at });
            }
            others.append(&mut self.ways_of(failed, &value));
        }
        (matched, others)
    }

    fn part(
        &mut self,
        frame: &Frame<'_>,
        pattern: &Pattern,
        subject: &Subject,
        (block, variables): Partial,
        failed: &mut Vec<BlockId>,
    ) -> Vec<Partial> {
        if let Pattern::Or(alternatives) = pattern {
            let subject = Subject {
                is_sure: false,
                ..subject.clone()
            };
            let (mut matched, mut open) = (Vec::new(), vec![block]);
            for alternative in *alternatives {
                if self.join_blocks(std::mem::take(&mut open)).is_some()
                    && let Some(block) = self.body.suspend()
                {
                    matched.append(&mut self.part(
                        frame,
                        alternative,
                        &subject,
                        (block, variables.clone()),
                        &mut open,
                    ));
                }
            }
            failed.append(&mut open);
            return matched;
        }
        self.body.resume(Some(block));
        let mut variables = variables;
        let parts = self.step(frame, pattern, subject.clone(), &mut variables, failed);
        let (Some(parts), Some(block)) = (parts, self.body.suspend()) else {
            return Vec::new();
        };
        let mut matched = vec![(block, variables)];
        for (pattern, subject) in parts {
            let each = matched
                .into_iter()
                .flat_map(|partial| self.part(frame, pattern, &subject, partial, failed));
            matched = each.collect();
        }
        matched
    }

    /// Tests the outermost level of a pattern, and returns the parts that are left.
    fn step(
        &mut self,
        frame: &Frame<'_>,
        pattern: &Pattern,
        mut subject: Subject,
        variables: &mut Vec<(usize, Value)>,
        failed: &mut Vec<BlockId>,
    ) -> Option<Vec<(&'static Pattern, Subject)>> {
        if !matches!(
            pattern,
            Pattern::Any | Pattern::Rest | Pattern::Bind(..) | Pattern::Deref(_)
        ) {
            subject.is_borrowed |= Self::is_reference(&subject.place);
            subject.place = self.referent(subject.place)?;
        }
        let at = |place| Subject {
            place,
            ..subject.clone()
        };
        match *pattern {
            Pattern::Any | Pattern::Rest | Pattern::Or(_) => {}
            Pattern::Bind(number, is_mutable, _, inner) => {
                let place = subject.place.clone();
                if subject.is_borrowed && Self::is_reference(&place) {
                    if is_mutable {
                        return self.fail(NESTED);
                    }
                    frame.nested.borrow_mut().insert(number);
                }
                let value = if subject.is_borrowed {
                    Value::reference(place)
                } else {
                    self.read(&place)?
                };
                variables.push((number, value));
                return Some(vec![(inner, subject)]);
            }
            Pattern::Deref(inner) => {
                let place = self.deref(subject.place.clone())?;
                return Some(vec![(
                    inner,
                    Subject {
                        is_borrowed: false,
                        ..at(place)
                    },
                )]);
            }
            Pattern::Tuple(parts) => {
                let places = self.numbered_fields(&subject.place, parts)?;
                return Some(parts.iter().zip(places.into_iter().map(at)).collect());
            }
            Pattern::Fields(names, parts) => {
                let fields = names
                    .iter()
                    .map(|name| self.field(subject.place.clone(), name));
                return parts
                    .iter()
                    .zip(fields)
                    .map(|(part, field)| Some((part, at(field?))))
                    .collect();
            }
            Pattern::Variant(variant, fields) => {
                let mut place = subject.place.clone();
                if let Some(names) = place.names().filter(|names| !names.tags.is_empty()) {
                    place = self.variant(
                        place,
                        self.variant_number(names, variant)?,
                        subject.is_sure,
                        failed,
                    )?;
                }
                return Some(vec![(fields, at(place))]);
            }
            Pattern::Slice(parts) => {
                let places = self.elements(&subject.place, parts, failed)?;
                return Some(parts.iter().zip(places.into_iter().map(at)).collect());
            }
            Pattern::Some(_) | Pattern::None => {
                let (tag, content) = match subject.place.clone() {
                    Place::Option(tag, content) => (Operand::Reg(tag), Some(*content)),
                    Place::Fixed(Value::Option(tag, content)) => {
                        (tag, content.map(|it| Place::Fixed(*it)))
                    }
                    _ => unreachable!("rustc matches only an option against this"),
                };
                if !subject.is_sure || matches!(tag, Operand::Const(_)) {
                    self.require_flag(tag, matches!(pattern, Pattern::Some(_)), failed)?;
                }
                if let Pattern::Some(inner) = *pattern {
                    return Some(vec![(inner, at(content?))]);
                }
            }
            Pattern::Equal(_) | Pattern::Range(..) if subject.is_sure => {}
            Pattern::Equal(_) | Pattern::Range(..) => {
                self.require_constants(frame, pattern, &subject.place, failed)?
            }
        }
        Some(Vec::new())
    }

    /// Goes on where a place matches a constant or a range.
    fn require_constants(
        &mut self,
        frame: &Frame<'_>,
        pattern: &Pattern,
        place: &Place,
        failed: &mut Vec<BlockId>,
    ) -> Option<()> {
        let value = self.read(place)?;
        match pattern {
            Pattern::Equal(constant) => {
                let constant = self.referent(Place::Fixed(limit(frame, constant, &value)))?;
                let constant = self.read(&constant)?;
                self.require_equal(value, constant, failed)
            }
            Pattern::Range(start, end, is_inclusive) => {
                let (int, below) = (
                    self.int(value.clone())?,
                    if *is_inclusive { Cmp::Le } else { Cmp::Lt },
                );
                for (cmp, bound) in [(Cmp::Ge, start), (below, end)] {
                    if let Some(bound) = bound {
                        let bound = self.int(limit(frame, bound, &value))?;
                        self.require(cmp, int, bound, failed)?;
                    }
                }
                Some(())
            }
            _ => unreachable!("`step` passes only these"),
        }
    }

    /// A place for each pattern of a tuple, or of a tuple struct.
    fn numbered_fields(&mut self, whole: &Place, parts: &[Pattern]) -> Option<Vec<Place>> {
        let count = match (whole.ty(), whole.names()) {
            (Some(Ty::Struct { members, .. }), _) => members.len(),
            (_, Some(names)) => names.parts.len(),
            _ => whole.clone().parts().len(),
        };
        let rest = parts.iter().position(Pattern::is_rest).unwrap_or(count);
        let places = (0..parts.len()).map(|number| match number.cmp(&rest) {
            Ordering::Less => self.field(whole.clone(), &number.to_string()),
            Ordering::Equal => Some(Place::Fixed(Value::UNIT)),
            Ordering::Greater => {
                self.field(whole.clone(), &(number + count - parts.len()).to_string())
            }
        });
        places.collect()
    }

    /// Goes on where an array or a slice has the length for these patterns, with a place for each.
    fn elements(
        &mut self,
        whole: &Place,
        parts: &[Pattern],
        failed: &mut Vec<BlockId>,
    ) -> Option<Vec<Place>> {
        let (len, rest) = (whole.len()?, parts.iter().position(Pattern::is_rest));
        let constant = |number: usize| Operand::Const(number as u64);
        let (before, needed) = (
            rest.unwrap_or(parts.len()),
            constant(parts.len() - usize::from(rest.is_some())),
        );
        let cmp = if rest.is_some() { Cmp::Ge } else { Cmp::Eq };
        self.require(cmp, IntTy::U64.with(len), IntTy::U64.with(needed), failed)?;
        // One check serves all elements of the head.
        let head = if whole.ty().is_some() {
            whole.clone()
        } else {
            self.subslice(whole, constant(0), constant(before))?
        };
        let places = parts.iter().enumerate().map(|(number, part)| match part {
            Pattern::Any | Pattern::Rest => Some(Place::Fixed(Value::UNIT)),
            _ if number < before => self.nth(&head, constant(number)),
            _ if number > before => {
                self.nth(whole, self.difference(len, constant(parts.len() - number)))
            }
            _ if len == needed => Some(Place::Fixed(Value::Data(
                Ty::Array(whole.element_ty()?, 0),
                Vec::new(),
            ))),
            _ => self.subslice(whole, constant(before), self.difference(len, needed)),
        });
        places.collect()
    }

    /// Goes on after the ways that have matched a pattern, with its variables.
    pub(super) fn bind(
        &mut self,
        frame: &mut Frame<'_>,
        pattern: &Pattern,
        matched: Ways,
    ) -> Option<()> {
        let Value::Tuple(values) = self.join(matched)? else {
            unreachable!("`test` makes tuples")
        };
        for ((number, is_mutable, ty), value) in pattern.sorted_variables().into_iter().zip(values)
        {
            let is_large = match &value {
                Value::Data(ty, all) => {
                    let is_constant = all.iter().all(|it| matches!(it.operand, Operand::Const(_)));
                    !is_constant
                        && (matches!(ty, Ty::Array(..)) || ty.bytes() > MOST_REGISTER_BYTES)
                }
                _ => false,
            };
            frame.variables[number] = if is_mutable || is_large {
                self.variable(ty.map(|ty| frame.ty(ty)), value, true)?
            } else {
                Place::Fixed(value)
            };
        }
        Some(())
    }

    /// Binds a single variable to the content of a place. Large data goes from memory to memory.
    pub(super) fn bind_copy(
        &mut self,
        frame: &mut Frame<'_>,
        pattern: &Pattern,
        place: &Place,
    ) -> Option<()> {
        match (pattern, place) {
            (Pattern::Bind(number, ..), Place::Memory(from))
                if from.ty.bytes() > MOST_REGISTER_BYTES =>
            {
                self.check_copyable(*from)?;
                let to = self.scoped_buffer(from.ty);
                super::chunks::copy(self.body, to, *from, false);
                frame.variables[*number] = Place::Memory(to);
                Some(())
            }
            _ => {
                let value = self.read(place)?;
                self.destructure(frame, pattern, value)
            }
        }
    }

    /// Binds a pattern that matches every value.
    pub(super) fn destructure(
        &mut self,
        frame: &mut Frame<'_>,
        pattern: &Pattern,
        value: Value,
    ) -> Option<()> {
        let ways = self.way(value);
        let (matched, others) = self.test(frame, pattern, ways, true);
        others.iter().for_each(|way| self.impossible(way.block));
        self.bind(frame, pattern, matched)
    }

    pub(super) fn matching(
        &mut self,
        frame: &mut Frame<'_>,
        value: &Expr,
        arms: &[Arm],
    ) -> Option<Ways> {
        let (mut open, scrutinee) = if value.is_place() {
            let (place, start) = (self.place(frame, value)?, self.accesses.position());
            let (value, reads) = (self.read(&place)?, start..self.accesses.position());
            (self.way(value), Some(Scrutinee { place, reads }))
        } else {
            (self.ways(frame, value), None)
        };
        let mut all = Vec::new();
        for (number, arm @ Arm(pattern, guard, _)) in arms.iter().enumerate() {
            let mut matched = Vec::new();
            if let Some(guard) = guard {
                // Rust tries the guard for each alternative.
                let alternatives = match *pattern {
                    Pattern::Or(alternatives) => alternatives,
                    _ => std::slice::from_ref(pattern),
                };
                for alternative in alternatives {
                    let passed = |writer: &mut Self, frame: &mut Frame<'_>, mut ways| {
                        // Each copy of a guard has variables of its own, so it needs its own copy of the body.
                        if guard.has_let() {
                            all.append(&mut writer.arm(frame, arm, ways));
                        } else {
                            matched.append(&mut ways);
                        }
                    };
                    open =
                        self.guarded(frame, alternative, guard, scrutinee.as_ref(), open, passed);
                }
            } else {
                (matched, open) = self.test(frame, pattern, open, number + 1 == arms.len());
            }
            all.append(&mut self.arm(frame, arm, matched));
            open = self.gathered(open);
        }
        open.iter().for_each(|way| self.impossible(way.block));
        Some(all)
    }

    /// Writes the body of an arm after the ways that have matched it.
    fn arm(&mut self, frame: &mut Frame<'_>, Arm(pattern, _, body): &Arm, matched: Ways) -> Ways {
        self.scoped(|writer| {
            writer.bind(frame, pattern, matched)?;
            Some(writer.branch(|writer| writer.ways(frame, body)))
        })
    }

    /// Gives the ways that pass a pattern and its guard to `then`, and returns the others.
    fn guarded(
        &mut self,
        frame: &mut Frame<'_>,
        pattern: &Pattern,
        guard: &Expr,
        scrutinee: Option<&Scrutinee>,
        ways: Ways,
        mut then: impl FnMut(&mut Self, &mut Frame<'_>, Ways),
    ) -> Ways {
        let (mut open, mut changed) = (Vec::new(), None);
        for way in self.gathered(ways) {
            let subject = way.value.clone();
            let (passed, mut failed) = self.test(frame, pattern, vec![way], false);
            open.append(&mut failed);
            for Way { block, value, .. } in passed {
                if let Value::Tuple(values) = &value {
                    for ((number, ..), value) in pattern.sorted_variables().into_iter().zip(values)
                    {
                        frame.variables[number] = Place::Fixed(value.clone());
                    }
                }
                self.join_blocks([block]);
                let start = self.accesses.position();
                let (yes, no) = self.condition(frame, guard);
                let writes = start..self.accesses.position();
                changed = changed
                    .or(scrutinee.filter(|it| self.accesses.changes(writes, it.reads.clone())));
                open.append(&mut self.ways_of(no, &subject));
                let yes = self.ways_of(yes, &value);
                then(self, frame, yes);
            }
        }
        // A guard may change the parts that no pattern tests, and later arms bind their new values.
        let Some(Scrutinee { place, .. }) = changed else {
            return open;
        };
        let joined = self.join_blocks(open.iter().map(|way| way.block));
        let value = joined.and_then(|()| self.read(place));
        value.map_or_else(Vec::new, |value| self.way(value))
    }

    /// Joins the ways that have the same value, so that they share the next test.
    fn gathered(&mut self, mut ways: Ways) -> Ways {
        let mut all = Vec::new();
        while let Some(first) = ways.first() {
            let value = first.value.clone();
            let same = ways.extract_if(.., |way| way.value == value);
            self.join_blocks(same.map(|way| way.block));
            all.append(&mut self.way(value));
        }
        all
    }
}

/// A constant of a pattern, which is compared with `value`.
fn limit(frame: &Frame<'_>, constant: &Expr, value: &Value) -> Value {
    match (constant, value) {
        (Expr::Untyped(number), Value::Int(Int { ty, .. })) => Value::Int(ty.of(*number)),
        (Expr::Constant(item), _) => frame.constant(*item),
        _ => unreachable!("a pattern has numbers and constants only"),
    }
}
