//! Reads the structs of a kernel by name, as CO-RE finds their fields.

use super::{MAX_DEPTH, Reader, Record, kind, word};
use crate::program::Shape;

/// The bit of an integer type that says that it is signed (BTF_INT_SIGNED).
const SIGNED: u32 = 1 << 24;

impl<'d> Reader<'d> {
    fn is_composite(record: &Record<'d>) -> bool {
        matches!(record.kind, kind::STRUCT | kind::UNION)
    }

    /// The names of all structs and unions.
    pub(crate) fn structs(&self) -> impl Iterator<Item = &'d str> {
        let all = self.records.iter().filter(|it| Self::is_composite(it));
        all.map(|it| self.string(it.name))
            .filter(|name| !name.is_empty())
    }

    fn named(&self, name: &str) -> impl Iterator<Item = &Record<'d>> {
        let all = self.records.iter().filter(|it| Self::is_composite(it));
        all.filter(move |it| !name.is_empty() && self.string(it.name) == name)
    }

    /// The fields of the structs and unions of this name, with the numbers of their types. Those of
    /// an anonymous member count as their own.
    pub(crate) fn fields(&self, name: &str) -> Option<Vec<(&'d str, u32)>> {
        let mut named = self.named(name).peekable();
        named.peek()?;
        let mut fields = Vec::new();
        named.for_each(|record| self.add_fields(record, MAX_DEPTH, &mut fields));
        Some(fields)
    }

    pub(crate) fn is_union(&self, name: &str) -> bool {
        self.records
            .iter()
            .any(|it| it.kind == kind::UNION && self.string(it.name) == name)
    }

    /// The name of the enum that a type is, or is an array of.
    pub(crate) fn enum_name(&self, mut number: u32) -> Option<&'d str> {
        for _ in 0..MAX_DEPTH {
            let record = self.resolved_record(number).ok()?;
            match record.kind {
                kind::ARRAY => number = word(record.rest, 0)?,
                kind::ENUM | kind::ENUM64 => return Some(self.string(record.name)),
                _ => break,
            }
        }
        None
    }

    fn add_fields(&self, record: &Record<'d>, depth: usize, fields: &mut Vec<(&'d str, u32)>) {
        for member in record.rest.as_chunks::<12>().0 {
            let [name, ty] = [0, 4].map(|at| word(member, at).unwrap_or(0));
            match (self.string(name), self.resolved_record(ty)) {
                ("", Ok(inner)) if Self::is_composite(&inner) && depth > 0 => {
                    self.add_fields(&inner, depth - 1, fields)
                }
                ("", _) => {}
                (name, _) => fields.push((name, ty)),
            }
        }
    }

    /// Whether a loader takes a field of the type `number` for one that is declared as `shape`.
    pub(crate) fn is_like(&self, number: u32, shape: Shape) -> bool {
        let Ok(record) = self.resolved_record(number) else {
            return false;
        };
        match (shape, record.kind) {
            (Shape::Array(element, _), kind::ARRAY) => {
                self.is_like(word(record.rest, 0).unwrap_or(0), *element)
            }
            (Shape::Int { .. }, kind::INT | kind::ENUM | kind::ENUM64)
            | (Shape::Pointer, kind::PTR)
            | (Shape::Struct { .. }, kind::STRUCT | kind::UNION) => true,
            _ => false,
        }
    }

    /// A type as Rust declares it, if it can. A pointer to a struct that isn't `known` points to
    /// bytes. The structs that it contains are added to `contained`.
    pub(crate) fn rust_type(
        &self,
        mut number: u32,
        known: &dyn Fn(&str) -> bool,
        contained: &mut Vec<&'d str>,
    ) -> Option<String> {
        let mut lens = Vec::new();
        let record = loop {
            let record = self.resolved_record(number).ok()?;
            if record.kind != kind::ARRAY || lens.len() == MAX_DEPTH {
                break record;
            }
            lens.push(word(record.rest, 8)?);
            number = word(record.rest, 0)?;
        };
        let name = self.string(record.name);
        let element = match record.kind {
            kind::INT | kind::ENUM | kind::ENUM64 if [1, 2, 4, 8].contains(&record.size) => {
                let is_signed = record.kind == kind::INT
                    && word(record.rest, 0)? & SIGNED != 0
                    && name != "char";
                format!("{}{}", if is_signed { 'i' } else { 'u' }, 8 * record.size)
            }
            kind::PTR => {
                let target = self
                    .resolved_record(record.size)
                    .ok()
                    .filter(Self::is_composite);
                let target = target.map(|it| self.string(it.name)).filter(|it| known(it));
                format!("&'static {}", target.map_or("u8".to_owned(), identifier))
            }
            kind::STRUCT | kind::UNION if !name.is_empty() => {
                contained.push(name);
                identifier(name)
            }
            _ => return None,
        };
        Some(
            lens.iter()
                .rfold(element, |inner, len| format!("[{inner}; {len}]")),
        )
    }

    /// Rust declarations of these structs for `bpf_asm::lang`, and of the structs that they
    /// contain. A field that Rust can't declare, such as a struct without a name, is left out.
    ///
    /// # Errors
    /// Text that names a struct that isn't there, and the nearest one.
    pub fn declarations(&self, names: &[&str]) -> Result<String, String> {
        let mut all: Vec<(&str, Vec<(&str, u32)>)> = Vec::new();
        let mut next: Vec<&str> = names.iter().rev().copied().collect();
        while let Some(name) = next.pop() {
            if all.iter().any(|(other, _)| *other == name) {
                continue;
            }
            let missing = || {
                format!(
                    "there is no `struct {name}`{}",
                    suggestion(name, self.structs())
                )
            };
            // Of several structs with one name, libbpf takes the fields of only one.
            let largest = self.named(name).max_by_key(|record| record.rest.len());
            let mut fields = Vec::new();
            self.add_fields(largest.ok_or_else(missing)?, MAX_DEPTH, &mut fields);
            for (_, ty) in &fields {
                let mut contained = Vec::new();
                self.rust_type(*ty, &|_| false, &mut contained);
                next.extend(contained);
            }
            all.push((name, fields));
        }
        let known = |name: &str| all.iter().any(|(other, _)| *other == name);
        let mut text = String::new();
        for (name, fields) in &all {
            text += "#[derive(bpf_asm::lang::Kernel)]\n#[allow(non_camel_case_types, non_snake_case)]\n";
            if self.is_union(name) {
                text += "#[kernel(union)]\n";
            }
            text += &format!("pub struct {} {{\n", identifier(name));
            for (place, (field, ty)) in fields.iter().enumerate() {
                let enumeration = self.enum_name(*ty);
                let is_new = fields[..place].iter().all(|(other, _)| other != field);
                let can_be_named = !["self", "Self", "super", "crate", "_"].contains(field);
                if let Some(ty) = self
                    .rust_type(*ty, &known, &mut Vec::new())
                    .filter(|_| is_new && can_be_named)
                {
                    if let Some(name) = enumeration {
                        text += &format!("    #[kernel(enum = \"{name}\")]\n");
                    }
                    text += &format!("    pub {}: {ty},\n", identifier(field));
                }
            }
            text += "}\n\n";
        }
        text.pop();
        Ok(text)
    }
}

/// A name of C in Rust.
fn identifier(name: &str) -> String {
    const KEYWORDS: &str = "abstract as async await become box dyn false final fn gen impl in let loop macro match mod \
        move mut override priv pub ref trait true try type typeof unsafe unsized use virtual where yield";
    let is_keyword = KEYWORDS.split(' ').any(|keyword| keyword == name);
    format!("{}{name}", if is_keyword { "r#" } else { "" })
}

/// `: the nearest is ..`, by the number of edits, if there is any other name.
pub(crate) fn suggestion<'a>(name: &str, others: impl Iterator<Item = &'a str>) -> String {
    let distance = |other: &&str| {
        let mut row: Vec<usize> = (0..=other.len()).collect();
        for (done, a) in name.bytes().enumerate() {
            let mut diagonal = std::mem::replace(&mut row[0], done + 1);
            for (at, b) in other.bytes().enumerate() {
                let edits = (diagonal + usize::from(a != b))
                    .min(row[at] + 1)
                    .min(row[at + 1] + 1);
                diagonal = std::mem::replace(&mut row[at + 1], edits);
            }
        }
        row[other.len()]
    };
    let nearest = others.min_by_key(distance);
    nearest.map_or_else(String::new, |nearest| {
        format!("; the nearest is `{nearest}`")
    })
}
