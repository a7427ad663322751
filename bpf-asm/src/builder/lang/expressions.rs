//! The code of expressions.

use super::callee::{Callee, Item};
use super::slices::{OUT_OF_RANGE, Selection};
use super::tree::{Cmp, Expr, Op, Pattern};
use super::value::{Int, IntTy, Place, Ty, Value};
use super::writer::{Frame, Jumps, NESTED, Ways, Writer};
use crate::builder::ir::BlockId;

impl Expr {
    pub(super) fn unplaced(&self) -> &Expr {
        match self {
            Expr::Line(_, inner) => inner.unplaced(),
            other => other,
        }
    }

    pub(super) fn is_constant(&self) -> bool {
        matches!(
            self.unplaced(),
            Expr::Literal(..) | Expr::Bool(_) | Expr::Constant(_) | Expr::Tuple([])
        )
    }

    pub(super) fn is_place(&self) -> bool {
        matches!(
            self.unplaced(),
            Expr::Variable(_) | Expr::Deref(_) | Expr::Field(..) | Expr::Index(..)
        )
    }

    /// Whether it is a condition with a `let`.
    pub(super) fn has_let(&self) -> bool {
        match self.unplaced() {
            Expr::And(a, b) => a.has_let() || b.has_let(),
            other => matches!(other, Expr::Test(..)),
        }
    }

    /// Whether it names the same place whenever it is evaluated.
    fn is_fixed_place(&self) -> bool {
        match self.unplaced() {
            Expr::Variable(_) => true,
            Expr::Deref(inner) | Expr::Field(inner, _) => inner.is_fixed_place(),
            Expr::Index(inner, index) => inner.is_fixed_place() && index.is_constant(),
            _ => false,
        }
    }

    /// Whether it only reads and computes.
    fn is_pure(&self) -> bool {
        match self.unplaced() {
            Expr::Binary(_, a, b) => a.is_pure() && b.is_pure(),
            Expr::Cast(inner, _) | Expr::Not(inner) | Expr::Negate(inner) => inner.is_pure(),
            _ => self.is_constant() || self.is_plain_place(),
        }
    }

    /// Whether it names a place, and changes nothing on the way there.
    fn is_plain_place(&self) -> bool {
        match self.unplaced() {
            Expr::Variable(_) => true,
            Expr::Deref(inner) | Expr::Field(inner, _) => inner.is_plain_place(),
            Expr::Index(inner, index) => {
                inner.is_plain_place() && (index.is_constant() || index.is_plain_place())
            }
            _ => false,
        }
    }
}

impl Writer<'_> {
    fn on_line<R>(
        &mut self,
        frame: &mut Frame<'_>,
        line: usize,
        write: impl FnOnce(&mut Self, &mut Frame<'_>) -> R,
    ) -> R {
        let body = self.body;
        body.pinned(Some(frame.written.lines[line]), || write(self, frame))
    }

    /// Writes an expression, and leaves the blocks at its end unfinished.
    pub(super) fn ways(&mut self, frame: &mut Frame<'_>, expr: &Expr) -> Ways {
        self.path.push(std::ptr::from_ref(expr).addr());
        let ways = self.control(frame, expr);
        self.path.pop();
        ways.unwrap_or_default()
    }

    fn control(&mut self, frame: &mut Frame<'_>, expr: &Expr) -> Option<Ways> {
        Some(match *expr {
            Expr::Line(line, inner) => {
                self.on_line(frame, line, |writer, frame| writer.ways(frame, inner))
            }
            Expr::Compare(cmp, a, b) => self.comparison(frame, cmp, a, b)?,
            Expr::And(a, b) | Expr::Or(a, b) => {
                let is_or = matches!(expr, Expr::Or(..));
                let (yes, no) = self.condition(frame, a);
                let (decided, open) = if is_or { (yes, no) } else { (no, yes) };
                let mut ways = self.ways_of(decided, &Value::bool(is_or));
                ways.append(&mut self.ways_after(frame, open, b));
                ways
            }
            Expr::Not(inner) => {
                let ways = self.ways(frame, inner);
                self.each(ways, |writer, value| {
                    let int = writer.int(value)?;
                    Some(writer.way(Value::Int(writer.not(int))))
                })
            }
            Expr::Try(inner) => self.question_mark(frame, inner),
            Expr::Block(statements, value) => {
                self.scoped(|writer| writer.block(frame, statements, value))
            }
            Expr::Declare(number, ty) => {
                frame.variables[number] = self.unassigned(frame.ty(ty))?;
                self.way(Value::UNIT)
            }
            Expr::Labeled(label, inner) => {
                frame.jumps.resize_with(label + 1, Jumps::default);
                let mut ways = self.ways(frame, inner);
                ways.append(&mut frame.jumps[label].breaks);
                ways
            }
            Expr::Let(pattern, value, otherwise) => {
                self.let_statement(frame, pattern, value, otherwise)?
            }
            Expr::Test(pattern, value) => self.let_condition(frame, pattern, value),
            Expr::If(condition, then, otherwise) => {
                let (yes, no) = self.condition(frame, condition);
                let mut ways = self.ways_after(frame, yes, then);
                ways.append(&mut self.ways_after(frame, no, otherwise));
                ways
            }
            Expr::Match(value, arms) => self.matching(frame, value, arms)?,
            Expr::While(label, bound, condition, body) => {
                self.while_loop(frame, label, bound, condition, body)?
            }
            Expr::For(label, bound, pattern, source, body) => {
                self.for_loop(frame, label, bound, pattern, source, body)?
            }
            Expr::Break(label, value) => {
                let ways = self.ways(frame, value);
                frame.jumps[label].breaks.append(&mut self.leaving(ways));
                return None;
            }
            Expr::Continue(label) => {
                frame.jumps[label]
                    .continues
                    .append(&mut self.way(Value::UNIT));
                return None;
            }
            Expr::Return(value) => {
                let mut ways = self.ways(frame, value);
                // The verifier has to know a verdict.
                if !std::ptr::addr_eq(frame.written, self.program) {
                    ways = self.leaving(ways);
                }
                frame.returns.append(&mut ways);
                return None;
            }
            Expr::Panic => {
                return self.panic("the program has no result for a panic: add `otherwise = ..` to `#[program]`, or `return` one");
            }
            Expr::Call(item, receiver, arguments) => {
                let Item::Callee(callee) = &frame.written.items[item] else {
                    unreachable!("the attribute made this item a callee")
                };
                self.call(frame, callee, receiver, arguments)?
            }
            Expr::CallOrStruct(item, name, arguments) => match frame.written.items[item] {
                Item::Callee(Callee::BuiltIn(ty)) => {
                    let value = self.tuple_struct(frame, ty, name, arguments)?;
                    self.way(value)
                }
                _ => self.control(frame, &Expr::Call(item, None, arguments))?,
            },
            Expr::Method(method, item, concrete, receiver, arguments) => {
                match &frame.written.items[item] {
                    Item::Callee(Callee::BuiltIn(result)) => {
                        self.check_concrete(frame, concrete)?;
                        self.method(frame, method, *result, receiver, arguments)?
                    }
                    _ => self.control(frame, &Expr::Call(item, Some(receiver), arguments))?,
                }
            }
            Expr::Consume(consumer, result, source, arguments) => {
                self.consume(frame, consumer, frame.ty(result), source, arguments)?
            }
            _ => {
                let value = self.value(frame, expr)?;
                self.way(value)
            }
        })
    }

    fn block(&mut self, frame: &mut Frame<'_>, statements: &[Expr], value: &Expr) -> Option<Ways> {
        for (number, statement) in statements.iter().enumerate() {
            let ways = self.ways(frame, statement);
            if let Expr::Let(pattern, ..) = statement.unplaced()
                && ways.iter().any(|way| way.value != Value::UNIT)
            {
                // Every path has to close an open record, so the ways with and without one stay apart.
                return Some(self.each(ways, |writer, option| {
                    writer.destructure(frame, pattern, option)?;
                    writer.block(frame, &statements[number + 1..], value)
                }));
            }
            self.go_on(&ways)?;
        }
        Some(self.ways(frame, value))
    }

    fn comparison(&mut self, frame: &mut Frame<'_>, cmp: Cmp, a: &Expr, b: &Expr) -> Option<Ways> {
        Some(if matches!(cmp, Cmp::Eq | Cmp::Ne) {
            let (a, b) = (self.value(frame, a)?, self.value(frame, b)?);
            self.decide(cmp == Cmp::Eq, |writer, failed| {
                writer.require_equal(a, b, failed)
            })
        } else {
            let (a, b) = (self.number(frame, a)?, self.number(frame, b)?);
            self.decide(true, |writer, failed| writer.require(cmp, a, b, failed))
        })
    }

    fn question_mark(&mut self, frame: &mut Frame<'_>, inner: &Expr) -> Ways {
        let ways = self.ways(frame, inner);
        let (some, mut failures) = self.split(ways);
        if std::ptr::addr_eq(frame.written, self.program) {
            self.panic_in(
                failures.iter().map(|way| way.block).collect(),
                "add `otherwise = ..` to `#[program]`",
            );
        } else {
            frame.returns.append(&mut failures);
        }
        some
    }

    /// The ways of a `let` have no value, unless it is the option of a new ring record, which [`Writer::block`] binds.
    fn let_statement(
        &mut self,
        frame: &mut Frame<'_>,
        pattern: &Pattern,
        value: &Expr,
        otherwise: Option<&Expr>,
    ) -> Option<Ways> {
        if let (Pattern::Bind(.., Pattern::Any), None) = (pattern, otherwise)
            && value.is_plain_place()
        {
            let place = self.place(frame, value)?;
            self.bind_copy(frame, pattern, &place)?;
            return Some(self.way(Value::UNIT));
        }
        let older = self.body.state.borrow().records.len();
        let ways = self.ways(frame, value);
        if let Pattern::Bind(_, is_mutable, _, Pattern::Any) = *pattern
            && ways.iter().any(|way| self.is_new_record(&way.value, older))
        {
            if is_mutable {
                return self.fail("building couldn't tell where this record is open: bind its option by a `let` without `mut`");
            }
            return Some(ways);
        }
        let (matched, failed) = self.test(frame, pattern, ways, otherwise.is_none());
        let failed = failed.into_iter().map(|way| way.block).collect();
        if let Some(otherwise) = otherwise {
            let body = self.body;
            body.coldly(|| self.ways_after(frame, failed, otherwise));
        } else {
            failed.into_iter().for_each(|block| self.impossible(block));
        }
        self.bind(frame, pattern, matched)?;
        Some(self.way(Value::UNIT))
    }

    fn let_condition(&mut self, frame: &mut Frame<'_>, pattern: &Pattern, value: &Expr) -> Ways {
        let ways = self.ways(frame, value);
        let (matched, mut all) = self.test(frame, pattern, ways, false);
        all.iter_mut()
            .for_each(|way| way.value = Value::bool(false));
        if self.bind(frame, pattern, matched).is_some() {
            all.append(&mut self.way(Value::bool(true)));
        }
        all
    }

    /// Writes an expression after these blocks, if there are any.
    pub(super) fn ways_after(
        &mut self,
        frame: &mut Frame<'_>,
        blocks: Vec<BlockId>,
        expr: &Expr,
    ) -> Ways {
        self.join_blocks(blocks).map_or_else(Vec::new, |()| {
            self.branch(|writer| writer.ways(frame, expr))
        })
    }

    /// The blocks in which a condition holds, and those in which it doesn't.
    pub(super) fn condition(
        &mut self,
        frame: &mut Frame<'_>,
        expr: &Expr,
    ) -> (Vec<BlockId>, Vec<BlockId>) {
        let ways = self.ways(frame, expr);
        self.sorted(ways)
    }

    /// The same for the ways of a `bool`.
    pub(super) fn sorted(&mut self, ways: Ways) -> (Vec<BlockId>, Vec<BlockId>) {
        let mut no = Vec::new();
        let yes = self.each(ways, |writer, value| {
            let flag = writer.int(value)?.operand;
            writer.require_flag(flag, true, &mut no)?;
            Some(writer.way(Value::UNIT))
        });
        (yes.into_iter().map(|way| way.block).collect(), no)
    }

    pub(super) fn number(&mut self, frame: &mut Frame<'_>, expr: &Expr) -> Option<Int> {
        let value = self.value(frame, expr)?;
        self.int(value)
    }

    /// Writes an expression, and goes on after it.
    pub(super) fn value(&mut self, frame: &mut Frame<'_>, expr: &Expr) -> Option<Value> {
        Some(match *expr {
            Expr::Line(line, inner) => {
                self.on_line(frame, line, |writer, frame| writer.value(frame, inner))?
            }
            Expr::Literal(number, ty) => match frame.ty(ty) {
                Ty::Int(ty) if (ty.range().0..=ty.range().1).contains(&number) => {
                    Value::Int(ty.of(number))
                }
                _ => {
                    return self
                        .fail("this number doesn't fit its type: give it a suffix, such as `u64`");
                }
            },
            Expr::Bool(truth) => Value::bool(truth),
            Expr::Constant(item) => frame.constant(item),
            Expr::Variable(_) | Expr::Deref(_) | Expr::Field(..) | Expr::Index(..) => {
                let place = self.place(frame, expr)?;
                self.read(&place)?
            }
            Expr::Negate(inner) => {
                let int = self.number(frame, inner)?;
                Value::Int(self.compute(Op::Sub, int.ty.of(0), int))
            }
            Expr::Binary(op, a, b) => {
                let (a, b) = (self.number(frame, a)?, self.number(frame, b)?);
                Value::Int(self.operator(op, a, b)?)
            }
            Expr::Cast(inner, to) => match (self.value(frame, inner)?, frame.ty(to)) {
                // `from_le_bytes`
                (Value::Data(_, all), to) => self.assemble(to, &all, 0),
                // An enum begins with its tag.
                (Value::Tuple(parts), Ty::Int(to)) if let [Value::Int(tag), ..] = parts[..] => {
                    Value::Int(self.cast(tag, to))
                }
                (value, Ty::Int(to)) => {
                    let int = self.int(value)?;
                    Value::Int(self.cast(int, to))
                }
                _ => unreachable!("the shadow casts to integers only"),
            },
            Expr::Assign(to, from) => {
                self.assignment(frame, to, from)?;
                Value::UNIT
            }
            Expr::Update(op, to, by) => {
                // Rust evaluates the right side first for two integers, and last for other types.
                let order_matters = !by.is_pure() && !to.is_fixed_place();
                let start = self.accesses.position();
                let by = self.value(frame, by)?;
                let may_be_last = frame.written.tree.is_generic || matches!(by, Value::Ref(_));
                let (by, middle) = (self.int(by)?, self.accesses.position());
                let to = self.place(frame, to)?;
                let (accesses, end) = (&self.accesses, self.accesses.position());
                if may_be_last
                    && (order_matters
                        || accesses.changes(middle..end, start..middle)
                        || accesses.redirects(start..middle, middle..end))
                {
                    return self.fail("the order of these two sides depends on their types: compute the right one first, by `let`");
                }
                let to = self.writable(to)?;
                let Value::Int(old) = self.read(&to)? else {
                    return self.fail(
                        "programs have this operator for integers only: use a `#[function]`",
                    );
                };
                let new = self.operator(op, old, by)?;
                self.write(&to, Value::Int(new))?;
                Value::UNIT
            }
            Expr::Borrow(is_mutable, inner) => {
                let place = self.place(frame, inner)?;
                if Self::is_reference(&place) {
                    return self.fail(NESTED);
                }
                self.borrow(is_mutable, place)?
            }
            Expr::Tuple(elements) => Value::Tuple(
                elements
                    .iter()
                    .map(|it| self.value(frame, it))
                    .collect::<Option<_>>()?,
            ),
            Expr::Array(..) | Expr::Repeat(..) | Expr::Struct(..) => self.aggregate(frame, expr)?,
            Expr::Some(inner) => Value::some(self.value(frame, inner)?),
            Expr::None => Value::NONE,
            Expr::SwapBytes(inner) => {
                let int = self.number(frame, inner)?;
                Value::Int(self.swap_bytes(int))
            }
            Expr::Closure(..) | Expr::Range(..) => return self.fail(super::writer::NO_METHOD),
            Expr::Untyped(_) => unreachable!("only patterns have such numbers"),
            _ => {
                let ways = self.ways(frame, expr);
                self.join(ways)?
            }
        })
    }

    /// A place whose references the caller follows, so that it may be a `&&T`.
    pub(super) fn followed(&mut self, frame: &mut Frame<'_>, expr: &Expr) -> Option<Place> {
        match *expr.unplaced() {
            Expr::Variable(number) => Some(frame.variables[number].clone()),
            _ => self.place(frame, expr),
        }
    }

    pub(super) fn place(&mut self, frame: &mut Frame<'_>, expr: &Expr) -> Option<Place> {
        match *expr {
            Expr::Line(line, inner) => {
                self.on_line(frame, line, |writer, frame| writer.place(frame, inner))
            }
            Expr::Variable(number) if frame.nested.borrow().contains(&number) => self.fail(NESTED),
            Expr::Variable(number) => Some(frame.variables[number].clone()),
            Expr::Deref(inner) => {
                let place = self.followed(frame, inner)?;
                self.deref(place)
            }
            Expr::Field(inner, name) => {
                let place = self.followed(frame, inner)?;
                self.field(place, name)
            }
            Expr::Index(array, index) => {
                let start = self.accesses.position();
                let (array, middle) = (self.followed(frame, array)?, self.accesses.position());
                let (index, end) = (self.selection(frame, index)?, self.accesses.position());
                // Rust follows the references to the array only now.
                if self.accesses.redirects(middle..end, start..middle) {
                    return self.fail("this index changes the reference to its array: compute the index first, by `let`");
                }
                let array = self.referent(array)?;
                if let (Selection::One(index), Some(_)) = (index, array.ty()) {
                    return self.element(array, IntTy::U64.with(index), |writer| {
                        writer.panic::<()>(OUT_OF_RANGE);
                    });
                }
                let mut failed = Vec::new();
                let place = self.selected(&array, index, &mut failed);
                self.panic_in(failed, OUT_OF_RANGE);
                place
            }
            _ => self.value(frame, expr).map(Place::Fixed),
        }
    }

    fn assignment(&mut self, frame: &mut Frame<'_>, to: &Expr, from: &Expr) -> Option<()> {
        if !(to.is_plain_place() && from.is_plain_place()) {
            let value = self.value(frame, from)?;
            return self.assign(frame, to, value);
        }
        let (from, to) = (self.place(frame, from)?, self.place(frame, to)?);
        self.transfer(&to, &from)
    }

    fn assign(&mut self, frame: &mut Frame<'_>, to: &Expr, value: Value) -> Option<()> {
        match (to, value) {
            // `_` is a tuple without elements.
            (Expr::Tuple([]), _) => Some(()),
            (Expr::Tuple(places), Value::Tuple(values)) => places
                .iter()
                .zip(values)
                .try_for_each(|(to, value)| self.assign(frame, to, value)),
            (_, value) => {
                let place = self.place(frame, to)?;
                let place = self.writable(place)?;
                self.write(&place, value)
            }
        }
    }

    fn aggregate(&mut self, frame: &mut Frame<'_>, expr: &Expr) -> Option<Value> {
        let (Expr::Array(ty, _) | Expr::Repeat(ty, _) | Expr::Struct(ty, ..)) = *expr else {
            unreachable!("only these are aggregates")
        };
        let (ty, mut all) = (frame.ty(ty), Vec::new());
        match (expr, ty) {
            (Expr::Array(_, elements), Ty::Array(element, _)) => {
                for (number, expr) in elements.iter().enumerate() {
                    let value = self.value(frame, expr)?;
                    self.append(&mut all, number * element.bytes(), value)?;
                }
            }
            (Expr::Repeat(_, expr), Ty::Array(element, len)) => {
                let value = self.value(frame, expr)?;
                (0..len).try_for_each(|number| {
                    self.append(&mut all, number * element.bytes(), value.clone())
                })?;
            }
            (Expr::Struct(_, _, fields, rest), Ty::Struct { members, .. }) => {
                for (name, expr) in *fields {
                    let value = self.value(frame, expr)?;
                    self.append(
                        &mut all,
                        members.iter().find(|it| it.name == *name)?.offset,
                        value,
                    )?;
                }
                if let Some(rest) = rest {
                    let rest = self.place(frame, rest)?;
                    for member in members
                        .iter()
                        .filter(|it| fields.iter().all(|field| field.0 != it.name))
                    {
                        let place = self.field(rest.clone(), member.name)?;
                        let value = self.read(&place)?;
                        self.append(&mut all, member.offset, value)?;
                    }
                }
            }
            (Expr::Struct(_, variant, fields, rest), Ty::Tuple(types @ [.., Ty::Names(names)])) => {
                let (mut number, mut parts) = (0, names.parts);
                if !names.tags.is_empty() {
                    number = self.variant_number(names, *variant)?;
                    if let Ty::Option(Ty::Tuple([.., Ty::Names(own)])) = types[number + 1] {
                        parts = own.parts;
                    }
                }
                return Some(ty.construct(number, self.named_fields(frame, parts, fields, *rest)?));
            }
            _ => return self.fail("a program can't make a struct of the kernel: read its fields"),
        }
        Some(Value::Data(ty, all))
    }

    /// The value of `NAME(..)`. That is a plain function unless its type has this name and numbered fields.
    fn tuple_struct(
        &mut self,
        frame: &mut Frame<'_>,
        ty: Ty,
        name: &str,
        fields: &[Expr],
    ) -> Option<Value> {
        let values = fields.iter().map(|field| self.value(frame, field));
        let values = values.collect::<Option<Vec<_>>>()?;
        let is_it = |identity: &str, first: Option<&str>| {
            identity.rsplit(':').next() == Some(name) && first.is_none_or(|first| first == "0")
        };
        match ty {
            Ty::Struct { identity, members, .. } if is_it(identity, members.first().map(|member| member.name)) => {
                let mut all = Vec::new();
                for (member, value) in members.iter().zip(values) {
                    self.append(&mut all, member.offset, value)?;
                }
                Some(Value::Data(ty, all))
            }
            Ty::Tuple([.., Ty::Names(names)]) if is_it(names.identity, names.parts.first().copied()) => Some(ty.construct(0, values)),
            _ => self.fail("programs can't call this: mark it `#[function]`, or name the struct or `Kind::VARIANT` as it is declared"),
        }
    }

    /// The fields of a type with `#[derive(Typed)]`, in the order of their declaration.
    fn named_fields(
        &mut self,
        frame: &mut Frame<'_>,
        names: &'static [&'static str],
        fields: &[(&str, Expr)],
        rest: Option<&Expr>,
    ) -> Option<Vec<Value>> {
        let given = fields.iter().map(|(_, expr)| self.value(frame, expr));
        let given = given.collect::<Option<Vec<_>>>()?;
        let rest = rest.map(|rest| self.place(frame, rest));
        let values = names.iter().map(|name| {
            if let Some(number) = fields.iter().position(|field| field.0 == *name) {
                return Some(given[number].clone());
            }
            let place = self.field(rest.clone()??, name)?;
            self.read(&place)
        });
        values.collect()
    }
}
