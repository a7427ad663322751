//! Calls of kernel functions by their names.

/// A kernel function (kfunc) that a program calls by its name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KfuncCall {
    /// Its name in the kernel's BTF.
    pub name: String,
    /// The kinds of its parameters.
    pub parameters: Vec<KfuncType>,
    /// The kind of its result, if it has one.
    pub result: Option<KfuncType>,
}

/// The kind of a parameter or a result, which libbpf compares with the kernel's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KfuncType {
    /// An integer.
    Integer,
    /// A pointer to a struct: a kernel object, or the context.
    Struct,
    /// A pointer to `void`.
    Memory,
}
