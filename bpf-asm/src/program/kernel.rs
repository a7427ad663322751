//! Facts about the kernel's types that only the loader knows (CO-RE).

use super::shape::Shape;

/// A number that the loader reads from the kernel's BTF and puts into an instruction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum KernelFact {
    /// A fact about a field.
    Field(FieldAccess, FieldFact),
    /// The length of the struct of this name, in bytes.
    Size(&'static str),
    /// The value of a variant.
    Value(KernelVariant),
    /// 1 if the kernel has the variant, else 0.
    HasVariant(KernelVariant),
}

/// The facts about a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum FieldFact {
    /// Bytes from the start of its struct. For a bit field, this is the place of the integer that
    /// contains it.
    Offset,
    /// Its length in bytes, or that of the integer that contains a bit field.
    Bytes,
    /// 1 if the kernel has it, else 0.
    Exists,
    /// The distance by which to shift a 64-bit integer left, so that the bits above the field are
    /// gone.
    LeftShift,
    /// The distance by which to shift it back, so that only the field is left.
    RightShift,
    /// 1 if it is a signed integer, else 0.
    Signed,
}

/// A field of a kernel struct.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct FieldAccess {
    /// The struct, as the kernel's BTF names it. A union's name begins with `union `.
    pub structure: &'static str,
    /// The field.
    pub field: &'static str,
    /// The field's type. Loaders refuse a field of another kind, but integers may differ in size.
    pub shape: Shape,
    /// The name of its enum type, or of that of its elements. Loaders don't take an integer for an enum.
    pub(crate) enumeration: Option<&'static str>,
}

impl FieldAccess {
    /// A field of a struct.
    #[must_use]
    pub const fn new(structure: &'static str, field: &'static str, shape: Shape) -> FieldAccess {
        FieldAccess {
            structure,
            field,
            shape,
            enumeration: None,
        }
    }

    #[cfg(feature = "lang")]
    pub(crate) fn of_enum(mut self, enumeration: Option<&'static str>) -> FieldAccess {
        // Objects declare enums without a sign.
        if let (Shape::Int { signed, .. }, Some(_)) = (&mut self.shape, enumeration) {
            *signed = false;
        }
        FieldAccess {
            enumeration,
            ..self
        }
    }
}

/// A variant of a kernel enumeration. [`kernel!`](crate::kernel) makes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct KernelVariant {
    /// The enumeration, as the kernel's BTF names it.
    pub enumeration: &'static str,
    /// The variant.
    pub name: &'static str,
}

impl KernelVariant {
    /// A variant of an enumeration.
    #[must_use]
    pub const fn new(enumeration: &'static str, name: &'static str) -> KernelVariant {
        KernelVariant { enumeration, name }
    }
}

impl KernelFact {
    /// The number that stands for it without a loader. Fields have their declared types.
    pub(crate) fn declared(self) -> u32 {
        let KernelFact::Field(FieldAccess { shape, .. }, fact) = self else {
            return 0;
        };
        match fact {
            FieldFact::Offset | FieldFact::Exists => 0,
            FieldFact::Bytes => shape.bytes(),
            FieldFact::LeftShift | FieldFact::RightShift => {
                64u32.saturating_sub(shape.bytes().saturating_mul(8))
            }
            FieldFact::Signed => matches!(shape, Shape::Int { signed: true, .. }).into(),
        }
    }
}

impl std::fmt::Display for KernelFact {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            KernelFact::Field(access, fact) => {
                let what = match fact {
                    FieldFact::Offset => "offset of",
                    FieldFact::Bytes => "size of",
                    FieldFact::Exists => "existence of",
                    FieldFact::LeftShift | FieldFact::RightShift => "shift for",
                    FieldFact::Signed => "signedness of",
                };
                write!(f, "{what} {}.{}", access.structure, access.field)
            }
            KernelFact::Size(structure) => write!(f, "size of {structure}"),
            KernelFact::Value(variant) => write!(f, "value of {}", variant.name),
            KernelFact::HasVariant(variant) => write!(f, "existence of {}", variant.name),
        }
    }
}
