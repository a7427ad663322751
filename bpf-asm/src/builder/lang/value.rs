//! The types, values and places of a function that is being written.

use std::rc::Rc;

use super::copies::{Provenance, Region};
use super::references::Kinds;
use super::types::{Data, Stored, Typed};
use crate::builder::ir::{Base, Operand, Reg};
use crate::builder::remote::Access;
use crate::program::{FieldAccess, MapDef, Shape};

/// A type that fits into a register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IntTy {
    pub(super) bytes: usize,
    pub(super) form: Form,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Unsigned,
    Signed,
    Bool,
    /// Unsigned, in network byte order.
    Big,
}

impl IntTy {
    pub(super) const BOOL: IntTy = IntTy::new(1, Form::Bool);
    pub(super) const U32: IntTy = IntTy::new(4, Form::Unsigned);
    pub(super) const U64: IntTy = IntTy::new(8, Form::Unsigned);

    pub(super) const fn new(bytes: usize, form: Form) -> IntTy {
        IntTy { bytes, form }
    }

    pub(super) const fn bits(self) -> u32 {
        8 * self.bytes as u32
    }

    pub(super) fn is_signed(self) -> bool {
        self.form == Form::Signed
    }

    pub(super) fn unsigned(self) -> IntTy {
        IntTy::new(self.bytes, Form::Unsigned)
    }

    /// Its least and its greatest number.
    pub(super) fn range(self) -> (i128, i128) {
        match self.form {
            Form::Bool => (0, 1),
            Form::Signed => (-1 << (self.bits() - 1), (1 << (self.bits() - 1)) - 1),
            Form::Unsigned | Form::Big => (0, (1 << self.bits()) - 1),
        }
    }

    /// The greatest value of a register that holds it. Signed types have at least 32 bits there.
    pub(super) fn mask(self) -> u64 {
        match self.form {
            Form::Signed if self.bytes < 8 => u32::MAX.into(),
            Form::Signed => u64::MAX,
            _ => self.range().1 as u64,
        }
    }

    /// A constant that is in its range.
    pub(super) fn of(self, number: i128) -> Int {
        self.with(Operand::Const(number as u64 & self.mask()))
    }

    pub(super) fn with(self, operand: Operand) -> Int {
        Int { ty: self, operand }
    }
}

/// A number. Nothing assigns to its register while it is in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Int {
    pub(super) ty: IntTy,
    pub(super) operand: Operand,
}

impl Int {
    pub(super) fn constant(self) -> Option<i128> {
        let Operand::Const(bits) = self.operand else {
            return None;
        };
        Some(match (self.ty.form, self.ty.bytes) {
            (Form::Signed, 8) => bits.cast_signed().into(),
            (Form::Signed, _) => (bits as i32).into(),
            _ => bits.into(),
        })
    }
}

#[derive(Clone, Copy, Debug)]
pub enum Ty {
    Int(IntTy),
    Tuple(&'static [Ty]),
    Option(&'static Ty),
    /// A function, because kernel structs refer to themselves.
    Ref(fn() -> Ty),
    Array(&'static Ty, usize),
    Slice(&'static Ty),
    Struct {
        /// A text that no other type has.
        identity: &'static str,
        bytes: usize,
        align: usize,
        members: &'static [Member],
    },
    /// A struct whose layout only the loader knows.
    Kernel {
        name: &'static str,
        members: &'static [Member],
    },
    /// The last element of a tuple that stands for a struct or an enum with `#[derive(Typed)]`.
    Names(&'static Names),
    /// A map or the context: it has no value at run time.
    Opaque,
}

#[derive(Debug, PartialEq)]
pub struct Names {
    /// A text that no other type has.
    pub identity: &'static str,
    /// The fields of a struct, or the variants of an enum.
    pub parts: &'static [&'static str],
    /// The number of each variant. A struct has none.
    pub tags: &'static [i64],
}

/// Values are only compared with others of the same Rust type. That may be a slice, which rustc has
/// made of arrays of different lengths.
impl PartialEq for Ty {
    fn eq(&self, other: &Ty) -> bool {
        match (self, other) {
            (Ty::Array(_, len), Ty::Array(_, other)) => len == other,
            _ => true,
        }
    }
}

impl Ty {
    pub(super) const BYTE: Ty = Ty::Int(IntTy::new(1, Form::Unsigned));

    /// Its size in memory.
    pub(super) fn bytes(self) -> usize {
        match self {
            Ty::Int(int) => int.bytes,
            Ty::Ref(_) => 8,
            Ty::Array(element, len) => element.bytes() * len,
            Ty::Struct { bytes, .. } => bytes,
            Ty::Tuple(_)
            | Ty::Option(_)
            | Ty::Slice(_)
            | Ty::Kernel { .. }
            | Ty::Names(_)
            | Ty::Opaque => 0,
        }
    }

    pub(super) fn has_nested_reference(self) -> bool {
        match self {
            Ty::Ref(target) => matches!(target(), Ty::Ref(_)) || target().has_nested_reference(),
            Ty::Tuple(parts) => parts.iter().any(|part| part.has_nested_reference()),
            Ty::Option(content) => content.has_nested_reference(),
            _ => false,
        }
    }

    /// The alignment that each value of it has in memory.
    pub(super) fn align(self) -> usize {
        match self {
            Ty::Int(int) if int.form != Form::Big => int.bytes,
            Ty::Array(element, _) | Ty::Slice(element) => element.align(),
            Ty::Struct { align, .. } => align,
            _ => 1,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Member {
    pub(super) name: &'static str,
    pub(super) offset: usize,
    pub(super) ty: Ty,
    pub(super) shape: Shape,
    pub(super) enumeration: Option<&'static str>,
}

impl Member {
    #[must_use]
    pub const fn of<T: Stored>(name: &'static str, offset: usize) -> Member {
        Member {
            name,
            offset,
            ty: <T as Typed>::TY,
            shape: T::SHAPE,
            enumeration: None,
        }
    }

    /// The same field, which has this enum type in the kernel.
    #[must_use]
    pub const fn of_enum(mut self, name: &'static str) -> Member {
        self.enumeration = Some(name);
        self
    }
}

/// Up to 8 bytes of a struct or an array, zero-extended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chunk {
    pub(super) at: usize,
    pub(super) bytes: usize,
    pub(super) operand: Operand,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Int(Int),
    Tuple(Vec<Value>),
    /// 1 for `Some` and 0 for `None`; and the content, unless it is known to be `None`.
    Option(Operand, Option<Box<Value>>),
    /// A struct or an array. Bytes without a chunk are 0.
    Data(Ty, Vec<Chunk>),
    Ref(Box<Place>),
    /// The target of a reference, never a value by itself.
    Slice(Slice),
    Map(Rc<MapDef>),
    /// A map that was found in a map of maps.
    InnerMap(Reg),
    /// A kernel function, and the types of its arguments and its result.
    Function(super::kfuncs::Id, [Ty; 2]),
    Probe(Rc<crate::usdt::Probe>),
    /// A global variable: its section, name, initial bytes and shape.
    Global(String, &'static str, Vec<u8>, Shape),
    /// See [`Ty::Names`].
    Names(&'static Names),
    /// The context, or a kernel struct that was made at build time.
    Unusable,
}

impl Value {
    pub(super) const UNIT: Value = Value::Tuple(Vec::new());
    pub(super) const NONE: Value = Value::Option(Operand::Const(0), None);

    pub(super) fn some(content: Value) -> Value {
        Value::Option(Operand::Const(1), Some(Box::new(content)))
    }

    pub(super) fn bool(truth: bool) -> Value {
        Value::Int(IntTy::BOOL.of(truth.into()))
    }

    pub(super) fn reference(place: Place) -> Value {
        Value::Ref(Box::new(place))
    }

    pub fn of_data<T: Data>(data: &T) -> Value {
        let bytes = data.to_bytes();
        let chunks = bytes.chunks(8).enumerate().map(|(number, bytes)| {
            let word = bytes
                .iter()
                .rfold(0, |word, byte| word << 8 | u64::from(*byte));
            Chunk {
                at: 8 * number,
                bytes: bytes.len(),
                operand: Operand::Const(word),
            }
        });
        Value::Data(
            T::TY,
            chunks
                .filter(|it| it.operand != Operand::Const(0))
                .collect(),
        )
    }
}

/// Memory that instructions can address.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Memory {
    pub(super) ty: Ty,
    pub(super) base: Base,
    pub(super) offset: i32,
    /// The alignment of `base`, if the verifier may demand aligned accesses.
    pub(super) align: Option<usize>,
    pub(super) kinds: Kinds,
    pub(super) provenance: Provenance,
}

impl Memory {
    /// A map's value, or other memory of the kernel's that the program owns.
    pub(super) fn new(ty: Ty, region: Region, base: Base, offset: i32) -> Memory {
        let has_timer =
            matches!(region, Region::MapValue(..)) && super::timers::begins_with_timer(ty);
        Memory {
            ty,
            base,
            offset,
            align: None,
            kinds: if has_timer { Kinds::TIMER } else { Kinds::OWN },
            provenance: Provenance {
                region,
                is_view: false,
            },
        }
    }

    pub(super) fn part(self, ty: Ty, at: usize) -> Memory {
        let offset = self
            .offset
            .saturating_add(at.try_into().unwrap_or(i32::MAX));
        Memory {
            ty,
            offset,
            kinds: self.kinds.at(at),
            ..self
        }
    }

    /// The widest access at `at` of at most `left` bytes.
    pub(super) fn widest(self, at: usize, left: usize) -> usize {
        let start = self.offset as usize + at;
        let allowed = |bytes| {
            self.align
                .is_none_or(|to| bytes <= to && start.is_multiple_of(bytes))
        };
        let mut sizes = [8, 4, 2].into_iter();
        sizes
            .find(|bytes| *bytes <= left && allowed(*bytes))
            .unwrap_or(1)
    }
}

/// Some elements of an array or of the packet. The verifier can't relate a pointer to a length, so each access is
/// computed from the start of the whole.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Slice {
    pub(super) element: &'static Ty,
    pub(super) memory: Memory,
    /// The number of elements in `memory`. The verifier knows it on each path.
    pub(super) capacity: Operand,
    pub(super) start: Operand,
    pub(super) len: Operand,
}

/// Memory of the kernel, which the program can only read.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Foreign {
    pub(super) ty: Ty,
    /// The address, or that of the struct if `field` is there.
    pub(super) address: Operand,
    /// `Known` if the address may be a pointer to the verifier.
    pub(super) access: Access,
    /// The number of its `Origin`, if it has one.
    pub(super) origin: Option<usize>,
    pub(super) field: Option<FieldAccess>,
}

/// Where a value is kept.
#[derive(Clone, Debug, PartialEq)]
pub enum Place {
    /// An immutable variable, or a temporary.
    Fixed(Value),
    Register(IntTy, Reg),
    Tuple(Vec<Place>),
    /// The register that tells `Some` from `None`, and the content.
    Option(Reg, Box<Place>),
    /// A register with the address of a value of this type.
    Pointer(Ty, Reg),
    Memory(Memory),
    Foreign(Foreign),
}
