//! Declares the types of the kernel with only the fields and variants that programs ask about.
//! Loaders compare the names, and take the facts from the kernel's BTF.

use std::collections::{BTreeMap, BTreeSet};

use super::ObjectError;
use super::collect::Parts;
use super::types::shape;
use crate::btf::{Btf, Fact, Member, TypeId};
use crate::program::{FieldAccess, FieldFact, KernelFact, Shape, Target};

/// The alignment of fields in the declarations.
const ALIGN: u32 = 8;

/// A fact in the terms of these declarations.
#[derive(Clone, Debug)]
pub(super) struct Declared {
    pub(super) ty: TypeId,
    /// The indices of the member or the variant, as `.BTF.ext` has them.
    pub(super) path: String,
    pub(super) fact: Fact,
    /// The fact for the declaration. The instruction holds it too, and loaders check that.
    pub(super) value: u32,
}

/// The facts that an object's programs ask for.
pub(super) type Facts = BTreeMap<KernelFact, Declared>;

/// Declares the types.
pub(super) fn add(btf: &mut Btf, parts: &Parts<'_>) -> Result<Facts, ObjectError> {
    let functions = parts.sections.iter().flat_map(|section| &section.functions);
    let relocations = functions.flat_map(|function| &function.relocations);
    let asked: BTreeSet<KernelFact> = relocations
        .filter_map(|relocation| match relocation.target {
            Target::Kernel(fact) => Some(fact),
            _ => None,
        })
        .collect();
    let mut facts = Facts::new();
    add_structures(btf, &asked, &mut facts)?;
    add_enumerations(btf, &asked, &mut facts);
    Ok(facts)
}

fn add_structures(
    btf: &mut Btf,
    asked: &BTreeSet<KernelFact>,
    facts: &mut Facts,
) -> Result<(), ObjectError> {
    let mut structures: BTreeMap<&str, BTreeMap<&str, FieldAccess>> = BTreeMap::new();
    for fact in asked {
        let access = match fact {
            KernelFact::Field(access, _) => access,
            KernelFact::Size(name) => {
                structures.entry(name).or_default();
                continue;
            }
            _ => continue,
        };
        let fields = structures.entry(access.structure).or_default();
        let before = fields.insert(access.field, *access);
        if before.is_some_and(|before| before != *access) {
            return Err(ObjectError::ConflictingField {
                structure: access.structure.to_owned(),
                field: access.field.to_owned(),
            });
        }
    }
    for (name, fields) in structures {
        let (mut members, mut end) = (Vec::new(), 0u32);
        let union = name.strip_prefix("union ");
        for access in fields.values() {
            let start = if union.is_some() { 0 } else { end };
            members.push(Member {
                name: access.field,
                ty: field_type(btf, access.shape, access.enumeration),
                bit_offset: start.checked_mul(8).ok_or(ObjectError::TooLarge)?,
            });
            let next = end.checked_add(access.shape.bytes());
            let next = next.and_then(|next| next.checked_next_multiple_of(ALIGN));
            end = next.ok_or(ObjectError::TooLarge)?;
        }
        let ty = match union {
            Some(name) => btf.union(name, end, &members),
            None => btf.structure(name, end, &members),
        };
        for fact in asked {
            let (path, kind, value) = match fact {
                KernelFact::Size(structure) if *structure == name => {
                    ("0".to_owned(), Fact::TypeSize, end)
                }
                KernelFact::Field(access, fact) if access.structure == name => {
                    let number = fields.keys().position(|field| *field == access.field);
                    let number = number.unwrap_or(0);
                    let (kind, value) = about_field(access, *fact, members[number].bit_offset / 8);
                    // The first index is that of the struct in an array of one.
                    (format!("0:{number}"), kind, value)
                }
                _ => continue,
            };
            let declared = Declared {
                ty,
                path,
                fact: kind,
                value,
            };
            facts.insert(*fact, declared);
        }
    }
    Ok(())
}

fn field_type(btf: &mut Btf, declared: Shape, enumeration: Option<&str>) -> TypeId {
    match (declared, enumeration) {
        (Shape::Int { bytes, .. }, Some(name)) => btf.opaque_enumeration(name, bytes.into()),
        (Shape::Array(element, count), Some(_)) => {
            let (element, index) = (
                field_type(btf, *element, enumeration),
                btf.int("int", 4, true),
            );
            btf.array(element, index, count)
        }
        _ => shape(btf, declared),
    }
}

/// A fact about a field at this offset of its declaration.
fn about_field(access: &FieldAccess, fact: FieldFact, offset: u32) -> (Fact, u32) {
    let declared = KernelFact::Field(*access, fact).declared();
    match fact {
        FieldFact::Offset => (Fact::FieldOffset, offset),
        FieldFact::Bytes => (Fact::FieldBytes, declared),
        FieldFact::Exists => (Fact::FieldExists, 1),
        FieldFact::Signed => (Fact::FieldSigned, declared),
        FieldFact::LeftShift => (Fact::LeftShift, declared),
        FieldFact::RightShift => (Fact::RightShift, declared),
    }
}

fn add_enumerations(btf: &mut Btf, asked: &BTreeSet<KernelFact>, facts: &mut Facts) {
    let mut enumerations: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for fact in asked {
        if let KernelFact::Value(variant) | KernelFact::HasVariant(variant) = fact {
            let variants = enumerations.entry(variant.enumeration).or_default();
            variants.insert(variant.name);
        }
    }
    for (name, variants) in enumerations {
        let numbered: Vec<(&str, u32)> = variants.iter().copied().zip(0..).collect();
        let ty = btf.enumeration(name, &numbered);
        for fact in asked {
            let (variant, kind) = match fact {
                KernelFact::Value(variant) => (variant, Fact::VariantValue),
                KernelFact::HasVariant(variant) => (variant, Fact::VariantExists),
                _ => continue,
            };
            let number = numbered.iter().find(|known| known.0 == variant.name);
            let Some((_, number)) = number.filter(|_| variant.enumeration == name) else {
                continue;
            };
            let value = if matches!(kind, Fact::VariantExists) {
                1
            } else {
                *number
            };
            let declared = Declared {
                ty,
                path: number.to_string(),
                fact: kind,
                value,
            };
            facts.insert(*fact, declared);
        }
    }
}
