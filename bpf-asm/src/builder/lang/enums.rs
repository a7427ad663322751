//! Enums, and the methods of `Option` and `Result`.
//!
//! An enum is a tuple: its tag, an option of the fields of each variant, and its [`Names`].

use super::shadow::Comparable;
use super::tree::{Cmp, Expr, Method};
use super::types::Typed;
use super::value::{IntTy, Names, Place, Ty, Value};
use super::writer::{Frame, NO_METHOD, Ways, Writer};
use crate::builder::ir::BlockId;

const RESULT: &Names = &Names {
    identity: "Result",
    parts: &["Ok", "Err"],
    tags: &[0, 1],
};
const CONTENT: Ty = Ty::Names(&Names {
    identity: "Result",
    parts: &["0"],
    tags: &[],
});

impl<T: Typed, E: Typed> Typed for Result<T, E> {
    type Static = Result<T::Static, E::Static>;
    const TY: Ty = Ty::Tuple(&[
        i64::TY,
        Ty::Option(&Ty::Tuple(&[T::TY, CONTENT])),
        Ty::Option(&Ty::Tuple(&[E::TY, CONTENT])),
        Ty::Names(RESULT),
    ]);

    fn value(&self) -> Value {
        Value::result(self.as_ref().map(T::value).map_err(E::value))
    }
}

impl<T: Comparable, E: Comparable> Comparable for Result<T, E> {}

macro_rules! errors {
    ($($type:ty),*) => {$(
        impl Typed for $type {
            type Static = Self;
            const TY: Ty = Ty::Tuple(&[]);

            fn value(&self) -> Value {
                Value::UNIT
            }
        }
    )*};
}
errors! { std::array::TryFromSliceError, std::convert::Infallible, std::num::TryFromIntError }

impl Value {
    pub(super) fn result(result: Result<Value, Value>) -> Value {
        let variant = result.is_err().into();
        let (Ok(content) | Err(content)) = result;
        Result::<(), ()>::TY.construct(variant, vec![content])
    }
}

impl Ty {
    /// The value of a struct with `#[derive(Typed)]`, or of an enum's variant.
    #[must_use]
    pub fn construct(self, variant: usize, mut fields: Vec<Value>) -> Value {
        let Ty::Tuple(types @ [.., Ty::Names(names)]) = self else {
            unreachable!("the derive makes such a type")
        };
        if let (Some(tag), Some(Ty::Option(content))) =
            (names.tags.get(variant), types.get(variant + 1))
        {
            let content = content.construct(0, fields);
            fields = vec![Value::NONE; types.len() - 1];
            (fields[0], fields[variant + 1]) = (tag.value(), Value::some(content));
        }
        fields.push(Value::Names(names));
        Value::Tuple(fields)
    }
}

impl Place {
    pub(super) fn names(&self) -> Option<&'static Names> {
        match self {
            Place::Tuple(places) if let Some(Place::Fixed(Value::Names(names))) = places.last() => {
                Some(names)
            }
            Place::Fixed(Value::Tuple(values)) if let Some(Value::Names(names)) = values.last() => {
                Some(names)
            }
            _ => None,
        }
    }

    /// The elements of a tuple.
    pub(super) fn parts(self) -> Vec<Place> {
        match self {
            Place::Tuple(places) => places,
            Place::Fixed(Value::Tuple(values)) => values.into_iter().map(Place::Fixed).collect(),
            _ => Vec::new(),
        }
    }
}

impl Writer<'_> {
    pub(super) fn variant_number(&self, names: &Names, variant: Option<&str>) -> Option<usize> {
        let number = names.parts.iter().position(|name| Some(*name) == variant);
        number.or_else(|| self.fail("name this variant with its enum: `Kind::Variant(..)`"))
    }

    /// Goes on where an enum is this variant, with its fields.
    pub(super) fn variant(
        &mut self,
        place: Place,
        number: usize,
        is_sure: bool,
        failed: &mut Vec<BlockId>,
    ) -> Option<Place> {
        let (wanted, mut parts) = (place.names()?.tags[number], place.parts());
        let fields = match parts.swap_remove(number + 1) {
            Place::Option(_, fields) => *fields,
            Place::Fixed(Value::Option(_, Some(fields))) => Place::Fixed(*fields),
            _ => {
                failed.extend(self.body.suspend());
                return None;
            }
        };
        if !is_sure {
            let tag = self.int(Value::reference(parts.swap_remove(0)))?;
            self.require(Cmp::Eq, tag, tag.ty.of(wanted.into()), failed)?;
        }
        Some(fields)
    }

    /// Sorts the ways of an `Option` or a `Result` into those with its content, and those with a `None` or an `Err`.
    pub(super) fn split(&mut self, ways: Ways) -> (Ways, Ways) {
        let mut failures = Vec::new();
        let contents = self.each(ways, |writer, value| {
            let (place, mut failed) = (writer.referent(Place::Fixed(value))?, Vec::new());
            let (content, failure) = match writer.read(&place)? {
                Value::Option(tag, content) => (
                    writer
                        .require_flag(tag, true, &mut failed)
                        .and(content.map(|it| *it)),
                    Value::NONE,
                ),
                result if place.names() == Some(RESULT) => {
                    let (content, error) = (content_of(&result, 0), content_of(&result, 1));
                    let is_ok =
                        writer.variant(Place::Fixed(result), 0, error.is_none(), &mut failed);
                    (
                        is_ok.and(content),
                        Value::result(Err(error.unwrap_or(Value::UNIT))),
                    )
                }
                _ => return writer.fail(NO_METHOD),
            };
            failures.append(&mut writer.ways_of(failed, &failure));
            Some(writer.way(content?))
        });
        (contents, failures)
    }

    /// Rust reads the receiver before the arguments, which may change it.
    fn read_receiver(&mut self, frame: &mut Frame<'_>, method: Method, receiver: &Expr) -> Ways {
        use Method as M;
        let ways = self.ways(frame, receiver);
        self.each(ways, |writer, value| {
            let place = writer.referent(Place::Fixed(value))?;
            let exists = match method {
                M::Filter | M::IsNone | M::IsSome | M::IsSomeAnd | M::OkOr => {
                    place.names().is_none()
                }
                M::Err | M::IsErr | M::IsOk | M::MapErr | M::Ok => place.names().is_some(),
                _ => true,
            };
            let value = if exists {
                writer.read(&place)
            } else {
                writer.fail(NO_METHOD)
            };
            Some(writer.way(value?))
        })
    }

    /// A method of an `Option` or a `Result`, whose own result is a `result`.
    pub(super) fn of_option(
        &mut self,
        frame: &mut Frame<'_>,
        method: Method,
        result: Ty,
        receiver: &Expr,
        arguments: &[Expr],
    ) -> Option<Ways> {
        use Method as M;
        let mut ways = self.read_receiver(frame, method, receiver);
        let mut default = Value::UNIT;
        if matches!(method, M::MapOr | M::OkOr | M::Or | M::UnwrapOr) {
            if arguments[0].is_constant() {
                default = self.value(frame, &arguments[0])?;
            } else {
                let value = self.join(ways)?;
                default = self.value(frame, &arguments[0])?;
                ways = self.way(value);
            }
        }
        let (mut contents, mut failures) = self.split(ways);
        // A closure is written once.
        let mut join = |ways: &mut Ways| {
            *ways = self
                .join(std::mem::take(ways))
                .map_or_else(Vec::new, |value| self.way(value))
        };
        match method {
            M::AndThen | M::Filter | M::IsSomeAnd | M::Map | M::MapOr => join(&mut contents),
            M::MapErr | M::UnwrapOrElse => join(&mut failures),
            _ => {}
        }
        let closure = arguments.last().unwrap_or(&Expr::None);
        let mut all = self.each(contents, |writer, content| {
            writer.of_content(frame, method, result, closure, content)
        });
        if method == M::Unwrap {
            self.panic_in(
                failures.iter().map(|way| way.block).collect(),
                "this may be `None` or an `Err`, and the program has no result for that: use `let .. else`, or add \
                 `otherwise = ..` to `#[program]`",
            );
            return Some(all);
        }
        all.append(&mut self.each(failures, |writer, failure| {
            let error = content_of(&failure, 1);
            let value = match method {
                M::UnwrapOrElse => {
                    return Some(writer.closure(frame, closure, Vec::from_iter(error)));
                }
                M::MapErr => {
                    Value::result(Err(writer.closure_value(frame, closure, vec![error?])?))
                }
                M::IsOk | M::IsSome | M::IsSomeAnd => Value::bool(false),
                M::IsErr | M::IsNone => Value::bool(true),
                M::Err => Value::some(error?),
                M::Ok => Value::NONE,
                M::OkOr => Value::result(Err(default.clone())),
                M::MapOr | M::Or | M::UnwrapOr => default.clone(),
                M::UnwrapOrDefault => match result {
                    Ty::Int(ty) => Value::Int(ty.of(0)),
                    _ => return writer.fail("only integers have this: use `unwrap_or`"),
                },
                _ => failure,
            };
            Some(writer.way(value))
        }));
        Some(all)
    }

    /// What a method gives for the content of a `Some` or an `Ok`.
    fn of_content(
        &mut self,
        frame: &mut Frame<'_>,
        method: Method,
        result: Ty,
        closure: &Expr,
        content: Value,
    ) -> Option<Ways> {
        use Method as M;
        let wrapped = |content| {
            if let Ty::Option(_) = result {
                Value::some(content)
            } else {
                Value::result(Ok(content))
            }
        };
        let value = match method {
            M::AndThen | M::IsSomeAnd | M::MapOr => {
                return Some(self.closure(frame, closure, vec![content]));
            }
            M::Filter => {
                let mut failed = Vec::new();
                let passed = self.require_closure(
                    frame,
                    closure,
                    Value::reference(Place::Fixed(content.clone())),
                    true,
                    &mut failed,
                );
                return Some(self.either(passed.map(|()| wrapped(content)), failed, &Value::NONE));
            }
            M::Map => wrapped(self.closure_value(frame, closure, vec![content])?),
            M::Copied => {
                let place = self.deref(Place::Fixed(content))?;
                wrapped(self.read(&place)?)
            }
            M::IsOk | M::IsSome => Value::bool(true),
            M::IsErr | M::IsNone => Value::bool(false),
            M::Err => Value::NONE,
            M::MapErr | M::Ok | M::OkOr | M::Or => wrapped(content),
            _ => content,
        };
        Some(self.way(value))
    }

    /// `try_into`, of an integer or a slice.
    pub(super) fn convert(&mut self, from: Value, result: Ty) -> Option<Ways> {
        let Ty::Tuple([_, Ty::Option(Ty::Tuple([to, _])), ..]) = result else {
            return self.fail(NO_METHOD);
        };
        let (from, mut failed) = (self.referent(Place::Fixed(from))?, Vec::new());
        let target = if let Ty::Ref(target) = to {
            target()
        } else {
            *to
        };
        let value = match (target, from.len()) {
            (Ty::Array(_, wanted), Some(len)) => self
                .require(
                    Cmp::Eq,
                    IntTy::U64.with(len),
                    IntTy::U64.of(wanted as i128),
                    &mut failed,
                )
                .and_then(|()| {
                    let slice = self.slice_of(&from)?;
                    let array = self.window(slice, IntTy::U64.of(0).operand, target)?;
                    if let Ty::Ref(_) = to {
                        Some(Value::reference(array))
                    } else {
                        self.read(&array)
                    }
                }),
            (_, None) if let Ty::Int(to) = *to => {
                let int = self.int(Value::reference(from))?;
                let int = self.native(int);
                let ((least, most), (low, high)) = (to.range(), int.ty.range());
                let limits = [(Cmp::Ge, least, low < least), (Cmp::Le, most, high > most)];
                let mut needed = limits.into_iter().filter(|(.., is_needed)| *is_needed);
                let fits = needed.try_for_each(|(cmp, limit, _)| {
                    self.require(cmp, int, int.ty.of(limit), &mut failed)
                });
                fits.map(|()| Value::Int(self.cast(int, to)))
            }
            _ => {
                return self.fail(
                    "`try_into` converts integers, and slices to arrays: use a `#[function]`",
                );
            }
        };
        Some(self.either(
            value.map(|value| Value::result(Ok(value))),
            failed,
            &Value::result(Err(Value::UNIT)),
        ))
    }
}

/// The content of a `Result`'s variant, unless it is known to be the other.
fn content_of(result: &Value, variant: usize) -> Option<Value> {
    if let Value::Tuple(parts) = result
        && let Value::Option(_, Some(fields)) = &parts[variant + 1]
        && let Value::Tuple(fields) = &**fields
    {
        return fields.first().cloned();
    }
    None
}
