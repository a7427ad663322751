//! Conditions: comparisons of values, combined with `&`, `|` and `!`. They become jumps where they
//! are used.

use std::ops::{BitAnd, BitOr, Not};

use super::body::Body;
use super::ir::{BlockId, Node, Operand, Origin, Terminator};
use super::scalar::{Be, Int, Le, Ordered, Scalar, Signed};
use super::scopes::Mark;
use super::tracked::Tracked;
use super::value::{IntoVal, Val, Var};
use crate::insn::{EndianKind, JumpOp, Width};

/// A condition that is decided at run time. Operands are computed where they are written. `&` and
/// `|` skip comparisons that can't change the result.
#[derive(Clone, Copy)]
pub struct Cond<'f> {
    body: &'f Body,
    node: usize,
    mark: Mark,
}

impl<'f> Cond<'f> {
    fn new(body: &'f Body, node: Node) -> Cond<'f> {
        let mark = body.mark();
        let nodes = &mut body.state.borrow_mut().conditions;
        nodes.push(node);
        Cond {
            body,
            node: nodes.len() - 1,
            mark,
        }
    }

    #[track_caller]
    fn used(self) -> usize {
        self.body.used(self.mark);
        self.node
    }

    /// The condition itself, if it belongs to `body`; else an error and a condition that never
    /// holds.
    #[track_caller]
    pub(super) fn of(self, body: &'f Body) -> Cond<'f> {
        if body.owns(self.body) {
            self
        } else {
            Cond::new(body, Node::Known(false))
        }
    }

    /// 1 if it holds, else 0.
    #[track_caller]
    pub fn to_val<T: Int + From<bool>>(self) -> Val<'f, T> {
        let result = self.body.fresh_variable(false, 1);
        self.body.set_tracked(result, Tracked::of_bits(1));
        self.body.copy(result, Operand::Const(1));
        let (zero, join) = (self.body.block(), self.body.block());
        self.branch(join, zero);
        self.body.begin(zero);
        self.body.copy(result, Operand::Const(0));
        self.body.jump(join);
        self.body.begin(join);
        Val::new(self.body, Operand::Reg(result))
    }

    /// Ends the current block: goes to `then` if the condition holds, else to `otherwise`.
    #[track_caller]
    pub(super) fn branch(self, then: BlockId, otherwise: BlockId) {
        let body = self.body;
        // This is no recursion, because nested conditions could overflow the thread's stack.
        let mut left = vec![Step::Decide(self.used(), then, otherwise)];
        while let Some(step) = left.pop() {
            let (node, then, otherwise) = match step {
                Step::Begin(block) => {
                    body.begin(block);
                    continue;
                }
                Step::Decide(node, then, otherwise) => (node, then, otherwise),
            };
            let node = body.state.borrow().conditions[node];
            match node {
                Node::Known(truth) => body.jump(if truth { then } else { otherwise }),
                Node::Compare { width, op, a, b } => body.end(Terminator::Branch {
                    width,
                    op,
                    a,
                    b,
                    then,
                    otherwise,
                }),
                Node::And(a, b) => {
                    let both = body.block();
                    left.push(Step::Decide(b, then, otherwise));
                    left.push(Step::Begin(both));
                    left.push(Step::Decide(a, both, otherwise));
                }
                Node::Or(a, b) => {
                    let either = body.block();
                    left.push(Step::Decide(b, then, otherwise));
                    left.push(Step::Begin(either));
                    left.push(Step::Decide(a, then, either));
                }
                Node::Not(inner) => left.push(Step::Decide(inner, otherwise, then)),
            }
        }
    }
}

/// The steps that are left to write a condition.
#[derive(Clone, Copy)]
enum Step {
    /// Jumps to the first block if the node holds, else to the second.
    Decide(usize, BlockId, BlockId),
    /// Begins this block, for the code that follows.
    Begin(BlockId),
}

impl<'f> BitAnd for Cond<'f> {
    type Output = Cond<'f>;
    #[track_caller]
    fn bitand(self, other: Cond<'f>) -> Cond<'f> {
        let other = other.of(self.body);
        Cond::new(self.body, Node::And(self.used(), other.used()))
    }
}

impl<'f> BitOr for Cond<'f> {
    type Output = Cond<'f>;
    #[track_caller]
    fn bitor(self, other: Cond<'f>) -> Cond<'f> {
        let other = other.of(self.body);
        Cond::new(self.body, Node::Or(self.used(), other.used()))
    }
}

impl<'f> Not for Cond<'f> {
    type Output = Cond<'f>;
    #[track_caller]
    fn not(self) -> Cond<'f> {
        Cond::new(self.body, Node::Not(self.used()))
    }
}

impl<'f, T: Scalar> Val<'f, T> {
    #[track_caller]
    fn compare(self, op: JumpOp, other: impl IntoVal<'f, T>) -> Cond<'f> {
        let other = other.operand(self.body);
        Cond::new(
            self.body,
            comparison::<T>(self.body, op, self.used(), other),
        )
    }

    /// Equal.
    #[track_caller]
    pub fn eq(self, other: impl IntoVal<'f, T>) -> Cond<'f> {
        self.compare(JumpOp::Eq, other)
    }

    /// Not equal.
    #[track_caller]
    pub fn ne(self, other: impl IntoVal<'f, T>) -> Cond<'f> {
        self.compare(JumpOp::Ne, other)
    }
}

impl<'f, T: Int> Val<'f, T> {
    /// Less, signed if the type is.
    #[track_caller]
    pub fn lt(self, other: impl IntoVal<'f, T>) -> Cond<'f> {
        self.compare(if T::SIGNED { JumpOp::SLt } else { JumpOp::Lt }, other)
    }

    /// Less or equal, signed if the type is.
    #[track_caller]
    pub fn le(self, other: impl IntoVal<'f, T>) -> Cond<'f> {
        self.compare(if T::SIGNED { JumpOp::SLe } else { JumpOp::Le }, other)
    }

    /// Greater, signed if the type is.
    #[track_caller]
    pub fn gt(self, other: impl IntoVal<'f, T>) -> Cond<'f> {
        self.compare(if T::SIGNED { JumpOp::SGt } else { JumpOp::Gt }, other)
    }

    /// Greater or equal, signed if the type is.
    #[track_caller]
    pub fn ge(self, other: impl IntoVal<'f, T>) -> Cond<'f> {
        self.compare(if T::SIGNED { JumpOp::SGe } else { JumpOp::Ge }, other)
    }

    /// `self & bits != 0`, in one jump.
    #[track_caller]
    pub fn has_any(self, bits: impl IntoVal<'f, T>) -> Cond<'f> {
        self.compare(JumpOp::Set, bits)
    }
}

macro_rules! byte_orders {
    ($($order:ident)*) => {$(
        impl<'f, T: Ordered> Val<'f, $order<T>> {
            /// `self & bits != 0`, in one jump.
            #[track_caller]
            pub fn has_any(self, bits: impl IntoVal<'f, $order<T>>) -> Cond<'f> {
                self.compare(JumpOp::Set, bits)
            }
        }

        impl<'f, T: Ordered> Var<'f, $order<T>> {
            /// `has_any` of its current value.
            #[track_caller]
            pub fn has_any(self, bits: impl IntoVal<'f, $order<T>>) -> Cond<'f> {
                self.get().has_any(bits)
            }
        }
    )*};
}
byte_orders! { Be Le }

macro_rules! variables {
    ($($bound:ident: $($name:ident)*;)*) => {$(
        impl<'f, T: $bound> Var<'f, T> {$(
            #[doc = concat!("[`Val::", stringify!($name), "`] of its current value.")]
            #[track_caller]
            pub fn $name(self, other: impl IntoVal<'f, T>) -> Cond<'f> {
                self.get_against(&other).$name(other)
            }
        )*}
    )*};
}
variables! {
    Scalar: eq ne;
    Int: lt le gt ge has_any;
}

impl<'f, T: Signed> Val<'f, T> {
    /// Less than 0, as helpers report errors.
    #[track_caller]
    pub fn is_negative(self) -> Cond<'f> {
        self.compare(JumpOp::SLt, Val::new(self.body, Operand::Const(0)))
    }
}

#[track_caller]
fn comparison<T: Scalar>(body: &Body, op: JumpOp, a: Operand, b: Operand) -> Node {
    let (op, a, b) = match (a, b) {
        (Operand::Const(a), Operand::Const(b)) => return Node::Known(holds::<T>(op, a, b)),
        (Operand::Const(_), Operand::Reg(_)) => (mirrored(op), b, a),
        _ => (op, a, b),
    };
    let mut compared = (op, a, b);
    if let (JumpOp::Eq | JumpOp::Ne, Operand::Const(constant)) = (op, b) {
        match body.origin(a) {
            // Swapping the constant's bytes costs nothing at run time, unlike swapping the
            // register's.
            Some(Origin::Swapped {
                src,
                kind: EndianKind::ToBe,
                bits,
            }) if body.max(Operand::Reg(src)).max(constant) <= u64::MAX >> (64 - bits) => {
                compared = (
                    op,
                    Operand::Reg(src),
                    Operand::Const(constant.swap_bytes() >> (64 - bits)),
                );
            }
            Some(Origin::Masked { a, b }) if constant == 0 => {
                let set = Node::Compare {
                    width: fitting::<T>(JumpOp::Set, b),
                    op: JumpOp::Set,
                    a,
                    b,
                };
                if op == JumpOp::Ne {
                    return set;
                }
                let nodes = &mut body.state.borrow_mut().conditions;
                nodes.push(set);
                return Node::Not(nodes.len() - 1);
            }
            _ => {}
        }
    }
    let (op, a, b) = compared;
    Node::Compare {
        width: fitting::<T>(op, b),
        op,
        a,
        b,
    }
}

/// The width of a comparison. It is 64 bits if the zero-extended values compare alike, because the
/// verifier then learns 64-bit bounds.
fn fitting<T: Scalar>(op: JumpOp, b: Operand) -> Width {
    let signed = matches!(op, JumpOp::SGt | JumpOp::SGe | JumpOp::SLt | JumpOp::SLe);
    let narrow_constant = matches!(b, Operand::Const(value) if i32::try_from(value).is_err());
    if T::BITS < 64 && (signed || narrow_constant) {
        Width::W32
    } else {
        Width::W64
    }
}

const fn mirrored(op: JumpOp) -> JumpOp {
    match op {
        JumpOp::Gt => JumpOp::Lt,
        JumpOp::Ge => JumpOp::Le,
        JumpOp::Lt => JumpOp::Gt,
        JumpOp::Le => JumpOp::Ge,
        JumpOp::SGt => JumpOp::SLt,
        JumpOp::SGe => JumpOp::SLe,
        JumpOp::SLt => JumpOp::SGt,
        JumpOp::SLe => JumpOp::SGe,
        JumpOp::Eq | JumpOp::Ne | JumpOp::Set => op,
    }
}

fn holds<T: Scalar>(op: JumpOp, a: u64, b: u64) -> bool {
    let signed = |value: u64| {
        if T::BITS == 64 {
            value.cast_signed()
        } else {
            i64::from((value as u32).cast_signed())
        }
    };
    match op {
        JumpOp::Eq => a == b,
        JumpOp::Ne => a != b,
        JumpOp::Gt => a > b,
        JumpOp::Ge => a >= b,
        JumpOp::Lt => a < b,
        JumpOp::Le => a <= b,
        JumpOp::Set => a & b != 0,
        JumpOp::SGt => signed(a) > signed(b),
        JumpOp::SGe => signed(a) >= signed(b),
        JumpOp::SLt => signed(a) < signed(b),
        JumpOp::SLe => signed(a) <= signed(b),
    }
}
