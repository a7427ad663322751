//! The code of `info!` and its kin.
//!
//! A record needs no table to be read. It is a list of fields, each with a head of four `u16`s: its kind, its
//! length, its room, and 0. The first field is a text with zeros between the level, the module, the file,
//! the line, and the format's texts and hints. The values follow.

use super::callee::{Callee, Item, Written};
use super::maps::Events;
use super::tree::Method;
use super::types::{Be16, Be32, Be64, Typed};
use super::value::{Chunk, Form, IntTy, Memory, Place, Ty, Value};
use super::writer::{Ways, Writer};
use crate::builder::ir::Operand;
use crate::helper;
use crate::program::Program;
use crate::target::Target;

pub(super) const LOG: Events<u8> = Events::new("bpf_asm_log", 1 << 18);

/// Longer arrays and slices are cut.
const MOST_BYTES: u64 = 128;

/// The field of an enum is its tag. Its hint has this mark, the tag and the name of each variant.
pub(super) const VARIANT: char = '|';

/// The kinds of fields.
pub(super) const UNSIGNED: u16 = 0;
pub(super) const SIGNED: u16 = 1;
pub(super) const BOOL: u16 = 2;
pub(super) const BYTES: u16 = 3;

#[diagnostic::on_unimplemented(
    message = "programs can't log `{Self}`",
    note = "log integers, `bool`, `Be16` and its kin, enums that derive `Typed`, string literals, and arrays and slices of bytes",
    note = "for other text of build time, write `build_time!(text.as_bytes())`"
)]
pub trait Printable {}

macro_rules! printable {
    ($($type:ty),*) => {$(impl Printable for $type {})*};
}
printable! { u8, u16, u32, u64, usize, i8, i16, i32, i64, isize, bool, Be16, Be32, Be64, [u8] }
impl<const N: usize> Printable for [u8; N] {}
impl<T: Printable + ?Sized> Printable for &T {}
impl<T: Printable + ?Sized> Printable for &mut T {}

pub fn printable<T: Printable + ?Sized>(value: &T) -> &T {
    value
}

pub fn message(level: &'static str, module: &'static str, format: &'static str) -> Item<'static> {
    Item::Callee(Callee::native(move |writer, values| {
        writer.log([level, module, format], values)
    }))
}

/// Keeps the ring of a program whose messages have all vanished, so that its loader needn't know that.
pub(super) fn with_ring(mut program: Program, written: &Written<'_>, target: &Target) -> Program {
    let ring = LOG.definition();
    let is_missing = program.maps.iter().all(|map| map.name != ring.name);
    if is_missing && written.logs() && target.has_map(ring.map_type) != Some(false) {
        program.maps.push(ring);
    }
    program
}

impl Writer<'_> {
    fn log(&mut self, [level, module, format]: [&str; 3], values: &[Value]) -> Option<Ways> {
        let (body, at) = (self.body, self.body.here());
        let file = at.file().rsplit('/').next()?;
        let mut pieces: Vec<String> = format.split('\0').map(str::to_owned).collect();
        let mut fields = Vec::new();
        for (value, hint) in values.iter().zip(pieces.iter_mut().skip(1).step_by(2)) {
            let mut place = self.referent(Place::Fixed(value.clone()))?;
            if let Some(names) = place.names() {
                if !["", "?"].contains(&hint.as_str()) {
                    return self.fail(
                        "an enum is logged by its variant's name: use `{}`, or cast it to a number",
                    );
                }
                let variants = names.tags.iter().zip(names.parts);
                *hint = variants
                    .map(|(tag, name)| format!("{VARIANT}{tag} {name}"))
                    .collect();
                place = place.parts().swap_remove(0);
            }
            let fits = match hint.as_str() {
                "i" => place.ty().is_some_and(|ty| matches!(ty.bytes(), 4 | 16)),
                "mac" => place.len() == Some(Operand::Const(6)),
                _ => true,
            };
            if !fits {
                return self.fail("`{:i}` takes a `u32`, a `Be32`, or 4 or 16 bytes, and `{:mac}` 6 bytes: pass one of those");
            }
            fields.push(match place.len() {
                Some(len) if body.max(len) > MOST_BYTES => {
                    let len = self.of_counts(Method::Min, len, Operand::Const(MOST_BYTES))?;
                    self.subslice(&place, Operand::Const(0), len)?
                }
                _ => place,
            });
        }
        let text = format!(
            "{level}\0{module}\0{file}\0{}\0{}",
            at.line(),
            pieces.join("\0")
        );
        fields.insert(0, self.referent(Place::Fixed(text.as_bytes().value()))?);
        let size = |field: &Place| {
            8 + field
                .len()
                .map_or(8, |len| body.max(len).next_multiple_of(8) as usize)
        };
        let (ring, full) = (self.map(&LOG.value())?, body.block());
        let (record, mut at) = (
            self.reserve(
                ring,
                Ty::Array(&Ty::BYTE, fields.iter().map(size).sum()),
                full,
            ),
            0,
        );
        for field in &fields {
            self.log_field(record.part(Ty::Array(&Ty::BYTE, size(field)), at), field)?;
            at += size(field);
        }
        let mut ways = self.close(
            helper::RINGBUF_SUBMIT,
            &Value::reference(Place::Memory(record)),
            &0u64.value(),
        )?;
        body.begin(full);
        ways.append(&mut self.way(Value::UNIT));
        Some(ways)
    }

    fn log_field(&mut self, to: Memory, field: &Place) -> Option<()> {
        let room = to.ty.bytes() - 8;
        let (kind, len) = match field.len() {
            Some(len) => (BYTES, len),
            None => {
                let int = self.int(Value::reference(field.clone()))?;
                self.write(
                    &Place::Memory(to.part(u64::TY, 8)),
                    Value::Int(self.cast(int, IntTy::U64)),
                )?;
                let kind = match int.ty.form {
                    Form::Signed => SIGNED,
                    Form::Bool => BOOL,
                    Form::Unsigned | Form::Big => UNSIGNED,
                };
                (kind, Operand::Const(int.ty.bytes as u64))
            }
        };
        let head = [
            (0, Operand::Const(kind.into())),
            (2, len),
            (4, Operand::Const(room as u64)),
        ];
        self.store(
            to.part(u64::TY, 0),
            &head.map(|(at, operand)| Chunk {
                at,
                bytes: 2,
                operand,
            }),
        )?;
        if kind == BYTES && room > 0 {
            let content = self.subslice(&Place::Memory(to), Operand::Const(8), len)?;
            self.copy_without_loop(content, field)?;
        }
        Some(())
    }
}
