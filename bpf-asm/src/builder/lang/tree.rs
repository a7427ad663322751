//! A function's syntax as data. The attributes generate it, after rustc has checked the same text.
//!
//! Numbers name a function's variables, labels, items and lines.

use super::text::{Read, Words, readable};

type Inner = &'static Expr;
type List = &'static [Expr];
/// In a generic function, the item of the type that `Rivalry` gives with its list.
pub(super) type Concrete = Option<usize>;

#[derive(Clone, Copy, Debug)]
pub(super) struct Tree {
    pub(super) parameters: &'static [Pattern],
    pub(super) variables: usize,
    /// Whether it has type parameters.
    pub(super) is_generic: bool,
    pub(super) body: Inner,
}

/// A pattern, a guard and a body.
#[derive(Debug)]
pub(super) struct Arm(
    pub(super) Pattern,
    pub(super) Option<Inner>,
    pub(super) Expr,
);

readable! {
    #[derive(Debug)]
    pub(super) enum Expr {
        Line(usize, Inner),
        /// A number, and the item of its type.
        Literal(i128, usize),
        /// A number in a pattern, which has the type of the value that it is compared with.
        Untyped(i128),
        Bool(bool),
        Constant(usize),
        Variable(usize),
        Not(Inner),
        Negate(Inner),
        Binary(Op, Inner, Inner),
        Compare(Cmp, Inner, Inner),
        And(Inner, Inner),
        Or(Inner, Inner),
        /// A conversion to the type of an item.
        Cast(Inner, usize),
        Assign(Inner, Inner),
        Update(Op, Inner, Inner),
        Deref(Inner),
        Field(Inner, &'static str),
        Index(Inner, Inner),
        /// `&`, or `&mut` if true.
        Borrow(bool, Inner),
        Tuple(List),
        Array(usize, List),
        Repeat(usize, Inner),
        /// The item of its type, its variant, its fields, and what follows `..`.
        Struct(
            usize,
            Option<&'static str>,
            &'static [(&'static str, Expr)],
            Option<Inner>,
        ),
        Some(Inner),
        None,
        Try(Inner),
        Block(List, Inner),
        Labeled(usize, Inner),
        /// A `let` statement, and its `else`.
        Let(&'static Pattern, Inner, Option<Inner>),
        /// A `let` without a value: the variable, and the item of its type.
        Declare(usize, usize),
        /// `let` in a condition.
        Test(&'static Pattern, Inner),
        If(Inner, Inner, Inner),
        Match(Inner, &'static [Arm]),
        /// The label, the item of the bound, the condition and the body.
        While(usize, usize, Inner, Inner),
        /// The label, the item of the bound, and the parts of `for _ in _ _`.
        For(
            usize,
            Option<usize>,
            &'static Pattern,
            &'static Source,
            Inner,
        ),
        Break(usize, Inner),
        Continue(usize),
        Return(Inner),
        Panic,
        /// The item of the callee, the receiver and the arguments.
        Call(usize, Option<Inner>, List),
        /// The same for a name in capitals, which may be that of a tuple struct.
        CallOrStruct(usize, &'static str, List),
        /// The same for a name that a built-in method has.
        Method(Method, usize, Concrete, Inner, List),
        /// The item is the result's type.
        Consume(Consumer, usize, &'static Source, List),
        Closure(&'static [Pattern], Inner),
        /// The range of a sub-slice, inclusive if true.
        Range(Option<Inner>, Option<Inner>, bool),
        SwapBytes(Inner),
    }

    /// What a `for` loop runs over.
    #[derive(Debug)]
    pub(super) enum Source {
        /// Inclusive if true.
        Range(Expr, Expr, bool),
        /// An array, or a reference to one.
        Array(Expr),
        Iter(Concrete, Expr),
        IterMut(Concrete, Expr),
        ChunksExact(Concrete, Expr, Expr),
        Windows(Concrete, Expr, Expr),
        Zip(&'static Source, &'static Source),
        Adapted(Adapter, &'static Source, List),
        /// The item of a list of build time.
        List(usize),
    }

    #[derive(Debug)]
    pub(super) enum Pattern {
        Any,
        /// The variable, whether it is mutable, the item of its type, and what follows `@`.
        Bind(usize, bool, Option<usize>, &'static Pattern),
        Equal(Expr),
        /// Inclusive if true.
        Range(Option<Expr>, Option<Expr>, bool),
        Or(&'static [Pattern]),
        Tuple(&'static [Pattern]),
        Slice(&'static [Pattern]),
        /// `..` in a tuple or a slice.
        Rest,
        /// A struct or the named variant, and the pattern of its fields.
        Variant(Option<&'static str>, &'static Pattern),
        Fields(&'static [&'static str], &'static [Pattern]),
        Deref(&'static Pattern),
        Some(&'static Pattern),
        None,
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(super) enum Op {
        Add,
        Sub,
        Mul,
        Div,
        Rem,
        And,
        Or,
        Xor,
        Shl,
        Shr,
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(super) enum Cmp {
        Eq,
        Ne,
        Lt,
        Le,
        Gt,
        Ge,
    }

    /// A built-in method.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(super) enum Method {
        Abs,
        AbsDiff,
        Add,
        AndThen,
        AsSlice,
        CheckedAdd,
        CheckedDiv,
        CheckedIlog2,
        CheckedMul,
        CheckedRem,
        CheckedSub,
        Clamp,
        Contains,
        Copied,
        CopyFromSlice,
        CountOnes,
        Div,
        DivCeil,
        Element,
        ElementMut,
        EndsWith,
        Err,
        Fill,
        Filter,
        First,
        FirstChunk,
        Get,
        Ilog2,
        IsAsciiDigit,
        IsEmpty,
        IsErr,
        IsMultipleOf,
        IsNone,
        IsOk,
        IsSome,
        IsSomeAnd,
        Last,
        LeadingZeros,
        Len,
        Map,
        MapErr,
        MapOr,
        Max,
        Min,
        Mul,
        Negate,
        Ok,
        OkOr,
        Or,
        Rem,
        RotateLeft,
        RotateRight,
        SaturatingAdd,
        SaturatingMul,
        SaturatingSub,
        Set,
        Shl,
        Shr,
        SplitAt,
        SplitAtChecked,
        SplitAtMut,
        SplitFirst,
        SplitFirstChunk,
        StartsWith,
        StripPrefix,
        Sub,
        Swap,
        SwapBytes,
        ThenSome,
        ToAsciiLowercase,
        ToBeBytes,
        ToLeBytes,
        TrailingZeros,
        TryInto,
        Unwrap,
        UnwrapOr,
        UnwrapOrDefault,
        UnwrapOrElse,
    }

    /// A method that makes an iterator of another.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(super) enum Adapter {
        Copied,
        Enumerate,
        Filter,
        Map,
        Rev,
        Skip,
        StepBy,
        Take,
    }

    /// A method that runs an iterator.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(super) enum Consumer {
        All,
        Any,
        Contains,
        Count,
        Find,
        Fold,
        Position,
        Sum,
    }
}
