//! Kernel functions that programs call by name: declared for libbpf, or resolved for other loaders.

use std::collections::BTreeMap;

use super::ObjectError;
use super::collect::Parts;
use crate::btf::{Btf, Placed, Reader, TypeId};
use crate::insn::Insn;
use crate::program::{Function, KfuncCall, KfuncType, Target};

/// Replaces the names in a function's calls by their numbers in a kernel.
pub(super) fn resolve(function: &mut Function, kernel: &Reader<'_>) -> Result<(), ObjectError> {
    for relocation in &function.relocations {
        let (Target::Kfunc(call), at) = (&relocation.target, relocation.at) else {
            continue;
        };
        let (Some(Insn::CallKfunc { btf_id, .. }), Some(&line)) =
            (function.insns.get_mut(at), function.lines.get(at))
        else {
            let function = function.name.clone();
            return Err(ObjectError::Relocation { function, at });
        };
        let (name, given) = (call.name.clone(), call.parameters.len());
        let Some(id) = kernel.function(&name) else {
            return Err(ObjectError::UnknownKfunc { name, line });
        };
        if let Some(takes) = kernel.parameter_count(id).filter(|takes| *takes != given) {
            return Err(ObjectError::KfuncArguments {
                name,
                line,
                takes,
                given,
            });
        }
        *btf_id = id.cast_signed();
    }
    let relocations = &mut function.relocations;
    relocations.retain(|relocation| !matches!(relocation.target, Target::Kfunc(_)));
    Ok(())
}

/// Declares the functions in the section `.ksyms` of the BTF. Returns their names.
pub(super) fn declare<'a>(btf: &mut Btf, parts: &Parts<'a>) -> Vec<&'a str> {
    let functions = parts.sections.iter().flat_map(|section| &section.functions);
    let mut calls: BTreeMap<&str, &KfuncCall> = BTreeMap::new();
    for relocation in functions.flat_map(|function| &function.relocations) {
        if let Target::Kfunc(call) = &relocation.target {
            let known = calls.entry(&call.name).or_insert(call);
            // One call may ignore the result that another uses.
            if known.result.is_none() {
                *known = call;
            }
        }
    }
    let placed = calls.values().map(|call| Placed {
        variable: declaration(btf, call),
        offset: 0,
        size: 0,
    });
    let placed: Vec<Placed> = placed.collect();
    if !placed.is_empty() {
        btf.section(".ksyms", 0, &placed);
    }
    calls.into_keys().collect()
}

fn declaration(btf: &mut Btf, call: &KfuncCall) -> TypeId {
    // libbpf compares only the kinds of types, not their names or sizes.
    let mut type_of = |kind: KfuncType| match kind {
        KfuncType::Integer => btf.int("u64", 8, false),
        KfuncType::Memory => btf.pointer(TypeId::VOID),
        KfuncType::Struct => {
            let structure = btf.structure("kernel_object", 0, &[]);
            btf.pointer(structure)
        }
    };
    let result = call.result.map_or(TypeId::VOID, &mut type_of);
    let types = call.parameters.iter().copied().map(type_of);
    let parameters: Vec<_> = ["r1", "r2", "r3", "r4", "r5"]
        .into_iter()
        .zip(types)
        .collect();
    let prototype = btf.prototype(result, &parameters);
    btf.external_function(&call.name, prototype)
}
