//! Reads BTF, as far as maps and calls of kernel functions need it. The format is described in `Documentation/bpf/btf.rst` of the
//! kernel.

mod structs;

pub(crate) use structs::suggestion;

/// The most type references to follow until a type has a size; the kernel has the same limit.
const MAX_DEPTH: usize = 32;

/// A type, with the parts that describe maps.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Type<'d> {
    /// A pointer to the type of this number.
    Pointer(u32),
    /// An array.
    Array {
        /// The number of the element's type.
        element: u32,
        /// The number of elements.
        count: u32,
    },
    /// A struct.
    Struct {
        /// Its members, with the numbers of their types.
        members: Vec<(&'d str, u32)>,
    },
    /// Anything else.
    Other,
}

/// A type as stored in the section.
#[derive(Clone, Copy, Debug)]
struct Record<'d> {
    name: u32,
    kind: u32,
    /// The number of members or variables.
    count: usize,
    /// A size, or the number of another type.
    size: u32,
    rest: &'d [u8],
}

/// The types of an object or a kernel, numbered from 1.
#[derive(Debug)]
pub struct Reader<'d> {
    records: Vec<Record<'d>>,
    strings: &'d [u8],
}

mod kind {
    pub(super) const INT: u32 = 1;
    pub(super) const PTR: u32 = 2;
    pub(super) const ARRAY: u32 = 3;
    pub(super) const STRUCT: u32 = 4;
    pub(super) const UNION: u32 = 5;
    pub(super) const ENUM: u32 = 6;
    pub(super) const TYPEDEF: u32 = 8;
    pub(super) const VOLATILE: u32 = 9;
    pub(super) const CONST: u32 = 10;
    pub(super) const RESTRICT: u32 = 11;
    pub(super) const FUNC: u32 = 12;
    pub(super) const FUNC_PROTO: u32 = 13;
    pub(super) const VAR: u32 = 14;
    pub(super) const DATASEC: u32 = 15;
    pub(super) const FLOAT: u32 = 16;
    pub(super) const DECL_TAG: u32 = 17;
    pub(super) const TYPE_TAG: u32 = 18;
    pub(super) const ENUM64: u32 = 19;
}

impl<'d> Reader<'d> {
    /// Reads the content of a section `.BTF` or of `/sys/kernel/btf/vmlinux`.
    ///
    /// # Errors
    /// Text that says where the data isn't BTF.
    pub fn new(data: &'d [u8]) -> Result<Reader<'d>, String> {
        const MAGIC: u32 = 0xeb9f;
        let header = |at| word(data, at).ok_or("`.BTF` is cut off");
        if header(0)? & 0xffff != MAGIC {
            return Err("`.BTF` doesn't begin as BTF does".into());
        }
        let length = header(4)?;
        let part = |offset: u32, bytes: u32| {
            let start = length.checked_add(offset)?;
            let range = start as usize..start.checked_add(bytes)? as usize;
            data.get(range)
        };
        let types = part(header(8)?, header(12)?).ok_or("`.BTF` is cut off")?;
        let strings = part(header(16)?, header(20)?).ok_or("`.BTF` is cut off")?;
        let mut records = Vec::new();
        let mut left = types;
        while !left.is_empty() {
            let (record, after) =
                record(left).ok_or("a type in `.BTF` is cut off, or of no known kind")?;
            records.push(record);
            left = after;
        }
        Ok(Reader { records, strings })
    }

    fn record(&self, number: u32) -> Result<Record<'d>, String> {
        let at = (number as usize).checked_sub(1);
        let found = at.and_then(|at| self.records.get(at)).copied();
        found.ok_or_else(|| format!("`.BTF` has no type {number}"))
    }

    /// The text at an offset of the strings.
    #[must_use]
    pub fn string(&self, offset: u32) -> &'d str {
        let rest = self.strings.get(offset as usize..).unwrap_or_default();
        let end = rest.iter().position(|byte| *byte == 0);
        let text = &rest[..end.unwrap_or(rest.len())];
        std::str::from_utf8(text).unwrap_or_default()
    }

    /// The number of a function, by which programs call it.
    #[must_use]
    pub fn function(&self, name: &str) -> Option<u32> {
        let mut records = self.records.iter();
        let is_it =
            |record: &Record<'d>| record.kind == kind::FUNC && self.string(record.name) == name;
        let at = records.position(is_it)?;
        u32::try_from(at + 1).ok()
    }

    /// How many parameters the function of this number has.
    pub(crate) fn parameter_count(&self, function: u32) -> Option<usize> {
        let prototype = self.record(self.record(function).ok()?.size).ok()?;
        (prototype.kind == kind::FUNC_PROTO).then_some(prototype.count)
    }

    /// The variables of a section in order, with name and type.
    #[must_use]
    pub fn variables_of(&self, section: &str) -> Vec<(&'d str, u32)> {
        let is_it = |record: &&Record<'d>| {
            record.kind == kind::DATASEC && self.string(record.name) == section
        };
        let Some(found) = self.records.iter().find(is_it) else {
            return Vec::new();
        };
        let mut placed: Vec<(u32, u32)> = (0..found.count)
            .filter_map(|at| Some((word(found.rest, 12 * at + 4)?, word(found.rest, 12 * at)?)))
            .collect();
        placed.sort_unstable();
        let variables = placed.into_iter().filter_map(|(_, number)| {
            let variable = self.record(number).ok()?;
            (variable.kind == kind::VAR).then(|| (self.string(variable.name), variable.size))
        });
        variables.collect()
    }

    /// A type without its aliases and qualifiers.
    ///
    /// # Errors
    /// Text that says what the type lacks.
    pub fn resolved(&self, number: u32) -> Result<Type<'d>, String> {
        let record = self.resolved_record(number)?;
        let rest = |at| word(record.rest, at).unwrap_or(0);
        Ok(match record.kind {
            kind::PTR => Type::Pointer(record.size),
            kind::ARRAY => Type::Array {
                element: rest(0),
                count: rest(8),
            },
            kind::STRUCT => Type::Struct {
                members: (0..record.count)
                    .map(|at| (self.string(rest(12 * at)), rest(12 * at + 4)))
                    .collect(),
            },
            _ => Type::Other,
        })
    }

    fn resolved_record(&self, mut number: u32) -> Result<Record<'d>, String> {
        for _ in 0..MAX_DEPTH {
            let record = self.record(number)?;
            match record.kind {
                kind::TYPEDEF | kind::VOLATILE | kind::CONST | kind::RESTRICT | kind::TYPE_TAG => {
                    number = record.size;
                }
                _ => return Ok(record),
            }
        }
        Err(format!("type {number} of `.BTF` leads to no end"))
    }

    /// `int (*name)[N]`: N.
    ///
    /// # Errors
    /// Text that says what the type lacks.
    pub fn number(&self, number: u32) -> Result<u32, String> {
        if let Type::Pointer(array) = self.resolved(number)?
            && let Type::Array { count, .. } = self.resolved(array)?
        {
            return Ok(count);
        }
        Err(format!(
            "type {number} of `.BTF` is no pointer to an array, by whose length a map's member is said"
        ))
    }

    /// The size of a pointer's target in bytes.
    ///
    /// # Errors
    /// Text that says what the type lacks.
    pub fn pointee_bytes(&self, number: u32) -> Result<u32, String> {
        match self.resolved(number)? {
            Type::Pointer(to) => self.bytes(to),
            _ => Err(format!("type {number} of `.BTF` is no pointer")),
        }
    }

    /// `struct {...} *values[]`: the struct, if it is one.
    ///
    /// # Errors
    /// Text that says what the type lacks.
    pub fn values(&self, number: u32) -> Result<Option<u32>, String> {
        if let Type::Array { element, .. } = self.resolved(number)?
            && let Type::Pointer(to) = self.resolved(element)?
            && let Type::Struct { .. } = self.resolved(to)?
        {
            return Ok(Some(to));
        }
        Ok(None)
    }

    fn bytes(&self, mut number: u32) -> Result<u32, String> {
        let mut times: u32 = 1;
        for _ in 0..MAX_DEPTH {
            let record = self.resolved_record(number)?;
            let bytes = match record.kind {
                kind::PTR => 8,
                kind::ARRAY => {
                    let count = word(record.rest, 8).unwrap_or(0);
                    times = times
                        .checked_mul(count)
                        .ok_or("an array of more than 4 GiB")?;
                    number = word(record.rest, 0).unwrap_or(0);
                    continue;
                }
                kind::INT
                | kind::STRUCT
                | kind::UNION
                | kind::ENUM
                | kind::FLOAT
                | kind::ENUM64 => record.size,
                _ => break,
            };
            return times
                .checked_mul(bytes)
                .ok_or_else(|| "a type of more than 4 GiB".into());
        }
        Err(format!("type {number} of `.BTF` has no size"))
    }
}

/// The first type in these bytes, and the bytes after it.
fn record(data: &[u8]) -> Option<(Record<'_>, &[u8])> {
    let (name, info, size) = (word(data, 0)?, word(data, 4)?, word(data, 8)?);
    let (kind, count) = (info >> 24 & 0x1f, (info & 0xffff) as usize);
    let bytes = match kind {
        kind::INT | kind::VAR | kind::DECL_TAG => 4,
        kind::ARRAY => 12,
        kind::STRUCT | kind::UNION | kind::DATASEC | kind::ENUM64 => 12 * count,
        kind::ENUM | kind::FUNC_PROTO => 8 * count,
        1..=kind::ENUM64 => 0,
        _ => return None,
    };
    let (rest, after) = data.get(12..)?.split_at_checked(bytes)?;
    let record = Record {
        name,
        kind,
        count,
        size,
        rest,
    };
    Some((record, after))
}

#[doc(hidden)]
#[must_use]
pub fn word(data: &[u8], at: usize) -> Option<u32> {
    let bytes = data.get(at..)?.first_chunk()?;
    Some(u32::from_le_bytes(*bytes))
}
