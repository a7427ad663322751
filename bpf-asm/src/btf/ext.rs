//! `.BTF.ext`: the function and the source line of each instruction, and the CO-RE relocations of
//! kernel structs, section by section.

use super::{Btf, TypeId, header, put};

/// The header's length up to the place and length of the CO-RE part. LLVM refuses the shorter
/// header that the kernel's documentation shows.
const HEADER_BYTES: u32 = 32;
const FUNCTION_RECORD_BYTES: u32 = 8;
const LINE_RECORD_BYTES: u32 = 16;
const FACT_RECORD_BYTES: u32 = 16;

/// The facts that loaders know, numbered as in `enum bpf_core_relo_kind` of linux/bpf.h.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fact {
    /// Bytes from the start of the struct to the field.
    FieldOffset = 0,
    /// The field's length in bytes.
    FieldBytes = 1,
    /// Whether the field exists.
    FieldExists = 2,
    /// The shift to the left that removes the bits above a field.
    LeftShift = 4,
    /// The shift to the right that follows it.
    RightShift = 5,
    /// The type's length in bytes.
    TypeSize = 9,
    /// Whether the variant exists.
    VariantExists = 10,
    /// The variant's value.
    VariantValue = 11,
    /// Whether the field is signed.
    FieldSigned = 3,
}

/// The largest line and column that a record can hold: 22 bits for the line, 10 for the column.
const MAX_LINE: u32 = (1 << 22) - 1;
const MAX_COLUMN: u32 = (1 << 10) - 1;

/// A function begins here.
#[derive(Clone, Copy, Debug)]
pub struct FunctionInfo {
    /// Bytes from the start of the ELF section.
    pub offset: u32,
    /// The function's BTF type.
    pub function: TypeId,
}

/// A source line begins here.
#[derive(Clone, Copy, Debug)]
pub struct LineInfo<'a> {
    /// Bytes from the start of the ELF section.
    pub offset: u32,
    /// The file's name.
    pub file: &'a str,
    /// The line's text.
    pub text: &'a str,
    /// Its number, from 1. A number that doesn't fit into 22 bits is written as 0.
    pub line: u32,
    /// Its column, from 1. A column that doesn't fit into 10 bits is written as 0.
    pub column: u32,
}

/// A CO-RE relocation: the loader replaces the instruction's immediate by a fact about the kernel's
/// types.
#[derive(Clone, Copy, Debug)]
pub struct FactInfo<'a> {
    /// Bytes from the start of the ELF section.
    pub offset: u32,
    /// The struct or the enumeration, as this object's BTF declares it.
    pub ty: TypeId,
    /// The way to the field or the variant: indices with colons between them.
    pub path: &'a str,
    /// The fact.
    pub fact: Fact,
}

/// The `.BTF.ext` section under construction.
#[derive(Clone, Debug, Default)]
pub struct BtfExt {
    functions: Vec<u8>,
    lines: Vec<u8>,
    facts: Vec<u8>,
}

impl BtfExt {
    /// An empty section.
    pub fn new() -> BtfExt {
        BtfExt::default()
    }

    /// Adds the functions, lines and facts of an ELF section, each by ascending offset. Their
    /// strings go into `btf`.
    pub fn section(
        &mut self,
        btf: &mut Btf,
        name: &str,
        functions: &[FunctionInfo],
        lines: &[LineInfo<'_>],
        facts: &[FactInfo<'_>],
    ) {
        let name = btf.string(name);
        if !functions.is_empty() {
            put(&mut self.functions, &[name, functions.len() as u32]);
        }
        for function in functions {
            put(
                &mut self.functions,
                &[function.offset, function.function.number()],
            );
        }
        if !lines.is_empty() {
            put(&mut self.lines, &[name, lines.len() as u32]);
        }
        for line in lines {
            let number = if line.line > MAX_LINE { 0 } else { line.line };
            let column = if line.column > MAX_COLUMN {
                0
            } else {
                line.column
            };
            let record = [
                line.offset,
                btf.string(line.file),
                btf.string(line.text),
                number << 10 | column,
            ];
            put(&mut self.lines, &record);
        }
        if !facts.is_empty() {
            put(&mut self.facts, &[name, facts.len() as u32]);
        }
        for info in facts {
            let path = btf.string(info.path);
            let record = [info.offset, info.ty.number(), path, info.fact as u32];
            put(&mut self.facts, &record);
        }
    }

    /// The `.BTF.ext` section.
    pub fn to_bytes(&self) -> Vec<u8> {
        let part = |record_bytes: u32, records: &[u8]| {
            let mut part = record_bytes.to_le_bytes().to_vec();
            part.extend_from_slice(records);
            part
        };
        let functions = part(FUNCTION_RECORD_BYTES, &self.functions);
        let lines = part(LINE_RECORD_BYTES, &self.lines);
        let (functions_len, lines_len) = (super::length(&functions), super::length(&lines));
        let facts = match &self.facts[..] {
            [] => Vec::new(),
            facts => part(FACT_RECORD_BYTES, facts),
        };
        let mut out = header(HEADER_BYTES);
        let end = functions_len + lines_len;
        let facts_len = super::length(&facts);
        put(
            &mut out,
            &[0, functions_len, functions_len, lines_len, end, facts_len],
        );
        out.extend_from_slice(&functions);
        out.extend_from_slice(&lines);
        out.extend_from_slice(&facts);
        out
    }
}
