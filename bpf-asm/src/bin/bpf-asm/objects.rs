//! Reads object files: their functions with relocations, and their maps as text.

use bpf_asm::disasm::listing;
use bpf_asm::insn::{Imm64, Insn};
use bpf_asm::program::{Function, Relocation, Target, has_globals};
use object::read::elf::ElfFile64;
use object::{Object, ObjectSection, ObjectSymbol, RelocationTarget, SectionKind, SymbolKind};

use super::maps;

/// A function without lines and relocations.
pub(crate) fn function(name: String, insns: Vec<Insn>) -> Function {
    Function {
        name,
        arguments: 1,
        insns,
        lines: Vec::new(),
        relocations: Vec::new(),
    }
}

/// The first symbol that an object leaves to the loader, such as a kernel function.
pub(crate) fn undefined(bytes: &[u8]) -> Result<Option<String>, String> {
    let file = parse(bytes)?;
    let undefined = file.symbols().filter(|symbol| symbol.is_undefined());
    let mut names = undefined.filter_map(|symbol| symbol.name().ok());
    Ok(names.find(|name| !name.is_empty()).map(str::to_owned))
}

/// The maps of an object, then every function with its name.
pub(crate) fn text(bytes: &[u8]) -> Result<String, String> {
    let file = parse(bytes)?;
    let mut text = maps::text(&file)?;
    for Placed { function, .. } in functions_of(&file)? {
        if !text.is_empty() {
            text.push('\n');
        }
        text.push_str(&format!("{}:\n{}", function.name, listing(&function)));
    }
    Ok(text)
}

/// An object file for eBPF.
pub(crate) fn parse(bytes: &[u8]) -> Result<ElfFile64<'_>, String> {
    let file = ElfFile64::<object::Endianness>::parse(bytes).map_err(|error| error.to_string())?;
    let machine = file.elf_header().e_machine.get(file.endian());
    if machine != object::elf::EM_BPF || !file.is_little_endian() {
        return Err("this is no object for little-endian eBPF".into());
    }
    Ok(file)
}

/// A function and its place in the object.
pub(crate) struct Placed {
    pub(crate) section: String,
    /// Bytes from the start of the section.
    pub(crate) start: usize,
    pub(crate) function: Function,
}

/// Every function of an object, without its source lines.
pub(crate) fn functions_of(file: &ElfFile64<'_>) -> Result<Vec<Placed>, String> {
    let said = |error: object::Error| error.to_string();
    let mut functions = Vec::new();
    for section in file.sections().filter(|s| s.kind() == SectionKind::Text) {
        let name = section.name().map_err(said)?;
        let code = section.data().map_err(said)?;
        let mut symbols: Vec<_> = file
            .symbols()
            .filter(|s| s.kind() == SymbolKind::Text && s.section_index() == Some(section.index()))
            .collect();
        symbols.sort_by_key(|symbol| symbol.address());
        for symbol in &symbols {
            let start = usize::try_from(symbol.address()).unwrap_or(usize::MAX);
            let size = usize::try_from(symbol.size()).unwrap_or(usize::MAX);
            let code = start.checked_add(size).and_then(|end| code.get(start..end));
            let symbol = symbol.name().map_err(said)?;
            let Some(code) = code else {
                return Err(format!("section {name}: `{symbol}` ends outside of it"));
            };
            let (slots, rest) = code.as_chunks::<8>();
            if !rest.is_empty() {
                return Err(format!(
                    "section {name}: `{symbol}` ends in half an instruction"
                ));
            }
            let insns = Insn::decode_all(slots).map_err(|(slot, error)| {
                format!("section {name}, `{symbol}`, slot {slot}: {error}")
            })?;
            let mut function = function(symbol.to_owned(), insns);
            relocate(file, &section, start, &mut function).map_err(said)?;
            functions.push(Placed {
                section: name.to_owned(),
                start,
                function,
            });
        }
    }
    if functions.is_empty() {
        return Err("there is no function in it".into());
    }
    Ok(functions)
}

/// Applies the relocations of the section to the function's instructions.
fn relocate<'d>(
    file: &ElfFile64<'d>,
    section: &impl ObjectSection<'d>,
    start: usize,
    function: &mut Function,
) -> object::Result<()> {
    let mut offsets = Vec::with_capacity(function.insns.len());
    let mut offset = start;
    for insn in &function.insns {
        offsets.push(offset);
        offset += insn.slots() * 8;
    }
    let mut found = Vec::new();
    for (offset, relocation) in section.relocations() {
        let at = usize::try_from(offset).ok();
        let at = at.and_then(|offset| offsets.binary_search(&offset).ok());
        let (Some(at), RelocationTarget::Symbol(index)) = (at, relocation.target()) else {
            continue;
        };
        let symbol = file.symbol_by_index(index)?;
        let target = match function.insns[at] {
            // The symbol is a section of variables, or a variable in one.
            Insn::LoadImm64 {
                dst,
                value: Imm64::Value(distance),
            } if variables_of(file, &symbol)?.is_some() => {
                let offset = symbol.address().wrapping_add(distance);
                let offset = u32::try_from(offset).unwrap_or(u32::MAX);
                function.insns[at] = Insn::LoadImm64 {
                    dst,
                    value: Imm64::MapValue { fd: 0, offset },
                };
                Target::Map(variables_of(file, &symbol)?.unwrap_or_default())
            }
            Insn::LoadImm64 {
                dst,
                value: Imm64::Function { offset },
            } => {
                let address = symbol.address().wrapping_add(offset as u64);
                let Some(callee) = function_at(file, &symbol, address) else {
                    continue;
                };
                function.insns[at] = Insn::LoadImm64 {
                    dst,
                    value: Imm64::Function { offset: -1 },
                };
                Target::Subprogram(callee)
            }
            Insn::LoadImm64 { .. } => Target::Map(symbol.name()?.to_owned()),
            // clang refers to a function by its section and its offset there.
            Insn::CallLocal { offset } if symbol.kind() == SymbolKind::Section => {
                let address = (i64::from(offset) + 1) * 8;
                let address = u64::try_from(address).unwrap_or(u64::MAX);
                let Some(callee) = function_at(file, &symbol, address) else {
                    continue;
                };
                function.insns[at] = Insn::CallLocal { offset: -1 };
                Target::Subprogram(callee)
            }
            Insn::CallLocal { .. } => Target::Subprogram(symbol.name()?.to_owned()),
            _ => continue,
        };
        found.push(Relocation { at, target });
    }
    found.sort_by_key(|relocation| relocation.at);
    function.relocations = found;
    Ok(())
}

/// The section of variables that the symbol names or belongs to.
fn variables_of<'d>(
    file: &ElfFile64<'d>,
    symbol: &impl ObjectSymbol<'d>,
) -> object::Result<Option<String>> {
    let Some(index) = symbol.section_index() else {
        return Ok(None);
    };
    let section = file.section_by_index(index)?;
    let name = section.name()?;
    Ok(has_globals(name).then(|| name.to_owned()))
}

/// The name of the function that begins at this address, in the symbol's section.
fn function_at<'d>(
    file: &ElfFile64<'d>,
    symbol: &impl ObjectSymbol<'d>,
    address: u64,
) -> Option<String> {
    let is_it = |s: &object::read::elf::ElfSymbol64<'d, '_>| {
        s.kind() == SymbolKind::Text
            && s.section_index() == symbol.section_index()
            && s.address() == address
    };
    let found = file.symbols().find(is_it)?;
    Some(found.name().ok()?.to_owned())
}
