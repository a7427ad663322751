//! A function's syntax as data. The attributes generate it, after rustc has checked the same text.
//!
//! Numbers name a function's variables, labels, items and lines.

type Inner = &'static Expr;
type List = &'static [Expr];

#[derive(Clone, Copy, Debug)]
pub struct Tree {
    pub parameters: &'static [Pattern],
    pub variables: usize,
    /// Whether it has type parameters.
    pub is_generic: bool,
    pub body: Inner,
}

#[derive(Debug)]
pub enum Expr {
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
    /// The item of its type, its fields, and what follows `..`.
    Struct(usize, &'static [(&'static str, Expr)], Option<Inner>),
    Some(Inner),
    None,
    Try(Inner),
    Block(List, Inner),
    Labeled(usize, Inner),
    /// A `let` statement, and its `else`.
    Let(&'static Pattern, Inner, Option<Inner>),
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
    Method(Method, Inner, Option<Inner>),
}

/// A pattern, a guard and a body.
#[derive(Debug)]
pub struct Arm(pub Pattern, pub Option<Inner>, pub Expr);

/// What a `for` loop runs over.
#[derive(Debug)]
pub enum Source {
    /// Inclusive if true.
    Range(Expr, Expr, bool),
    /// An array, or a reference to one.
    Array(Expr),
    /// `iter`, or `iter_mut` if true.
    Borrowed(bool, Expr),
    /// The item of a list of build time.
    List(usize),
}

#[derive(Debug)]
pub enum Pattern {
    Any,
    /// The variable, whether it is mutable, the item of its type, and what follows `@`.
    Bind(usize, bool, Option<usize>, &'static Pattern),
    Equal(Expr),
    /// Inclusive if true.
    Range(Option<Expr>, Option<Expr>, bool),
    Or(&'static [Pattern]),
    Tuple(&'static [Pattern]),
    Deref(&'static Pattern),
    Some(&'static Pattern),
    None,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Op {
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
pub enum Cmp {
    Eq,
    Ne,
    Lt,
    Le,
    Gt,
    Ge,
}

/// A method of an integer, an option or an array.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    Abs,
    AbsDiff,
    Add,
    CheckedAdd,
    CheckedIlog2,
    CheckedSub,
    Copied,
    CountOnes,
    Div,
    Get,
    Ilog2,
    IsNone,
    IsSome,
    LeadingZeros,
    Len,
    Max,
    Min,
    Mul,
    Negate,
    Rem,
    RotateLeft,
    RotateRight,
    SaturatingAdd,
    SaturatingSub,
    Set,
    Shl,
    Shr,
    Sub,
    SwapBytes,
    ToBeBytes,
    ToLeBytes,
    TrailingZeros,
    Unwrap,
    UnwrapOr,
}
