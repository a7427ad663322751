//! Reading, writing and borrowing variables and memory.

use std::hash::{DefaultHasher, Hash, Hasher};

use super::chunks;
use super::copies::Region;
use super::hiding::Hiding;
use super::value::{Chunk, Foreign, Form, Int, IntTy, Memory, Place, Ty, Value};
use super::writer::{NO_ADDRESS, Writer};
use crate::builder::checks::check_at_most;
use crate::builder::copy::MOST_BYTES;
use crate::builder::error::BuildErrorKind;
use crate::builder::ir::{Base, Op, Operand, Reg};
use crate::builder::remote::Access;
use crate::program::{RODATA, Shape};

/// Constant data of more bytes lies in `.rodata` when it needs an address, not on the stack.
const MOST_STACK_CONSTANT_BYTES: usize = 32;

impl Value {
    /// Its type, if it can lie in memory.
    pub(super) fn ty(&self) -> Option<Ty> {
        match self {
            Value::Int(int) => Some(Ty::Int(int.ty)),
            Value::Data(ty, _) => Some(*ty),
            _ => None,
        }
    }
}

impl Place {
    /// The type of its value, if that can lie in memory.
    pub(super) fn ty(&self) -> Option<Ty> {
        match self {
            Place::Fixed(value) => value.ty(),
            Place::Register(ty, _) => Some(Ty::Int(*ty)),
            Place::Memory(Memory { ty, .. }) | Place::Foreign(Foreign { ty, .. }) => Some(*ty),
            Place::Tuple(_) | Place::Option(..) | Place::Pointer(..) => None,
        }
    }
}

impl Writer<'_> {
    pub(super) fn read(&mut self, place: &Place) -> Option<Value> {
        self.accesses.read(place);
        Some(match place {
            Place::Fixed(value) => value.clone(),
            Place::Register(ty, register) => Value::Int(self.current(*ty, *register)),
            Place::Tuple(places) => Value::Tuple(
                places
                    .iter()
                    .map(|it| self.read(it))
                    .collect::<Option<_>>()?,
            ),
            Place::Option(tag, content) => {
                let tag = self.snapshot(IntTy::BOOL, *tag, 1).operand;
                Value::Option(tag, Some(Box::new(self.read(content)?)))
            }
            Place::Pointer(ty, register) => self.read_pointer(*ty, *register)?,
            Place::Memory(memory) => {
                self.check_copyable(*memory)?;
                let all = self.load(*memory);
                self.assemble(memory.ty, &all, 0)
            }
            Place::Foreign(foreign) => self.read_foreign(*foreign)?,
        })
    }

    /// A variable's number. It keeps the bound of the last assignment, if every path to here comes from that one.
    fn current(&self, ty: IntTy, register: Reg) -> Int {
        let leaves_it = |op: &Op| op.assigned() != Some(register);
        match self.assigned.get(&register) {
            Some(&(number, point))
                if self.body.max(number) < ty.mask() && self.is_quiet_since(point, &leaves_it) =>
            {
                ty.with(number)
            }
            _ => self.snapshot(ty, register, ty.mask()),
        }
    }

    pub(super) fn check_copyable(&self, memory: Memory) -> Option<()> {
        self.check_timer(memory)?;
        let bytes = memory.ty.bytes() as u64;
        if bytes > MOST_BYTES {
            self.body.fail(BuildErrorKind::TooLarge { bytes });
            self.body.suspend();
        }
        (bytes <= MOST_BYTES).then_some(())
    }

    /// The `ty` that lies at `at` in these chunks.
    pub(super) fn assemble(&self, ty: Ty, all: &[Chunk], at: usize) -> Value {
        match ty {
            Ty::Int(int) => {
                let bits = chunks::extract(self.body, all, at, int.bytes);
                Value::Int(if matches!(int.form, Form::Signed | Form::Bool) {
                    self.normal(int, bits)
                } else {
                    int.with(bits)
                })
            }
            // Only kernel structs contain pointers.
            Ty::Ref(target) => {
                let address = chunks::extract(self.body, all, at, 8);
                Value::reference(Place::Foreign(Foreign::at(
                    target(),
                    address,
                    Access::Kernel,
                )))
            }
            _ => Value::Data(ty, chunks::slice(self.body, all, at, ty.bytes())),
        }
    }

    /// Adds a value to the chunks of a struct or an array.
    pub(super) fn append(&self, all: &mut Vec<Chunk>, at: usize, value: Value) -> Option<()> {
        let value = match value {
            Value::Int(int) => Value::Int(self.bits_of(int)),
            other => other,
        };
        if !chunks::append(all, at, value) {
            return self
                .fail("memory holds plain data only: keep a reference in a variable of its own");
        }
        Some(())
    }

    pub(super) fn write(&mut self, place: &Place, value: Value) -> Option<()> {
        self.accesses.write(place);
        if let Place::Memory(memory) = place {
            self.check_packet_write(*memory)?;
            self.check_timer(*memory)?;
        }
        match (place, value) {
            (Place::Register(_, register), Value::Int(mut int)) => {
                let depth = self.body.state.borrow().depth;
                if self
                    .depths
                    .get(register)
                    .is_some_and(|declared| *declared < depth)
                {
                    int = self.hidden(Hiding::Results, int);
                }
                self.body.copy(*register, int.operand);
                if let Some(point) = self.point().filter(|_| self.learned.is_thorough) {
                    self.assigned.insert(*register, (int.operand, point));
                }
            }
            (Place::Tuple(places), Value::Tuple(values)) => {
                places
                    .iter()
                    .zip(values)
                    .try_for_each(|(place, value)| self.write(place, value))?;
            }
            (Place::Option(register, place), Value::Option(tag, content)) => {
                self.body.copy(*register, tag);
                match content {
                    Some(content) => self.write(place, *content)?,
                    None => self.clear(place),
                }
            }
            (Place::Pointer(_, register), Value::Ref(target)) => {
                self.write_pointer(*register, &target)?
            }
            (Place::Memory(memory), Value::Int(int))
                if memory.widest(0, int.ty.bytes) == int.ty.bytes =>
            {
                self.body.store(
                    chunks::size(int.ty.bytes),
                    memory.base,
                    memory.offset,
                    int.operand,
                );
            }
            (Place::Memory(memory), value) => {
                self.check_copyable(*memory)?;
                let mut all = Vec::new();
                self.append(&mut all, 0, value)?;
                self.store(*memory, &all)?;
            }
            (Place::Fixed(old), value) if *old == value => {}
            _ => {
                return self
                    .fail("this can't change at run time: bind it by a `let` without `mut`");
            }
        }
        Some(())
    }

    /// Writes zeros, so that the content of a `None` can be copied.
    fn clear(&self, place: &Place) {
        match place {
            Place::Pointer(_, register) => self.clear_pointer(*register),
            Place::Register(_, register) => {
                self.body.copy(*register, Operand::Const(0));
            }
            Place::Tuple(places) => places.iter().for_each(|place| self.clear(place)),
            Place::Option(tag, content) => {
                self.body.copy(*tag, Operand::Const(0));
                self.clear(content);
            }
            Place::Memory(memory) => chunks::store(self.body, *memory, &[]),
            Place::Fixed(_) | Place::Foreign(_) => {}
        }
    }

    /// A mutable variable with its initial value. Without `ty`, the value has to show its type.
    pub(super) fn variable(
        &mut self,
        ty: Option<Ty>,
        value: Value,
        is_scoped: bool,
    ) -> Option<Place> {
        let place = self.storage(ty, Some(&value), is_scoped)?;
        self.write(&place, value)?;
        Some(place)
    }

    /// A variable without a value. It holds zeros, since building doesn't know that rustc has checked each path.
    pub(super) fn unassigned(&mut self, ty: Ty) -> Option<Place> {
        let place = self.storage(Some(ty), None, true)?;
        self.clear(&place);
        Some(place)
    }

    fn storage(&mut self, ty: Option<Ty>, value: Option<&Value>, is_scoped: bool) -> Option<Place> {
        let body = self.body;
        Some(match (ty.or_else(|| value?.ty()), value) {
            (Some(Ty::Int(ty)), _) => {
                let register = body.fresh_variable(false, ty.mask());
                self.depths.insert(register, body.state.borrow().depth);
                Place::Register(ty, register)
            }
            (Some(ty @ (Ty::Array(..) | Ty::Struct { .. })), _) => Place::Memory(if is_scoped {
                self.scoped_buffer(ty)
            } else {
                self.buffer(ty)
            }),
            (Some(Ty::Tuple(types)), None) => {
                let places = types
                    .iter()
                    .map(|ty| self.storage(Some(*ty), None, is_scoped));
                Place::Tuple(places.collect::<Option<_>>()?)
            }
            (_, Some(Value::Tuple(values))) => {
                let places = values.iter().enumerate().map(|(number, value)| {
                    let ty = if let Some(Ty::Tuple(types)) = ty {
                        Some(types[number])
                    } else {
                        None
                    };
                    self.storage(ty, Some(value), is_scoped)
                });
                Place::Tuple(places.collect::<Option<_>>()?)
            }
            (Some(Ty::Option(_)), _) | (_, Some(Value::Option(..))) => {
                let ty = if let Some(Ty::Option(ty)) = ty {
                    Some(*ty)
                } else {
                    None
                };
                let content = if let Some(Value::Option(_, it)) = value {
                    it.as_deref()
                } else {
                    None
                };
                let content = self.storage(ty, content, is_scoped)?;
                Place::Option(body.fresh_variable(false, 1), Box::new(content))
            }
            (Some(Ty::Ref(target)), _) if !matches!(target(), Ty::Opaque) => {
                self.pointer_variable(target())
            }
            (None, Some(Value::Ref(target))) if target.ty().is_some() => {
                self.pointer_variable(target.ty()?)
            }
            (None, Some(Value::Ref(target))) if target.is_sequence() => {
                self.pointer_variable(Ty::Slice(target.element_ty()?))
            }
            (_, Some(value)) => Place::Fixed(value.clone()),
            (Some(Ty::Names(names)), None) => Place::Fixed(Value::Names(names)),
            (_, None) => {
                return self.fail(
                    "this variable's type isn't known here: declare it by `let mut` with its value",
                );
            }
        })
    }

    /// The same place, or a copy of a temporary that can be changed.
    pub(super) fn writable(&mut self, place: Place) -> Option<Place> {
        match place {
            Place::Fixed(Value::Slice(mut slice)) => {
                slice.memory = self.writable_memory(slice.memory);
                Some(Place::Fixed(Value::Slice(slice)))
            }
            Place::Fixed(value) => self.variable(None, value, false),
            Place::Memory(memory) => Some(Place::Memory(self.writable_memory(memory))),
            other => Some(other),
        }
    }

    /// The same for a part of a temporary that lies in `.rodata`: `&mut [0; 64][..len]`.
    fn writable_memory(&self, memory: Memory) -> Memory {
        if memory.ty.bytes() == 0 || !self.constants.contains(&memory.provenance.region) {
            return memory;
        }
        let copy = self.buffer(memory.ty);
        chunks::copy(self.body, copy, memory, false);
        copy
    }

    pub(super) fn borrow(&mut self, is_mutable: bool, place: Place) -> Option<Value> {
        Some(Value::reference(match place {
            place if is_mutable => self.writable(place)?,
            place @ (Place::Memory(_) | Place::Foreign(_)) => place,
            // Nothing changes it while it is borrowed.
            place => Place::Fixed(self.read(&place)?),
        }))
    }

    pub(super) fn deref(&mut self, place: Place) -> Option<Place> {
        match self.read(&place)? {
            Value::Ref(target) => Some(*target),
            Value::Unusable => self
                .fail("a program can't change a value of build time: pass it by value, or by `&`"),
            _ => self
                .fail("programs can apply `*` to references only: use a field or a `#[function]`"),
        }
    }

    pub(super) fn is_reference(place: &Place) -> bool {
        matches!(place, Place::Fixed(Value::Ref(_)) | Place::Pointer(..))
            || matches!(place.ty(), Some(Ty::Ref(_)))
    }

    /// What is behind all references.
    pub(super) fn referent(&mut self, mut place: Place) -> Option<Place> {
        while Self::is_reference(&place) {
            place = self.deref(place)?;
        }
        Some(place)
    }

    /// The place's memory. An immutable value is copied there.
    pub(super) fn memory(
        &mut self,
        place: &Place,
        buffer: impl FnOnce(&Self, Ty) -> Memory,
    ) -> Option<Memory> {
        let (ty, value) = match (place, place.ty()) {
            (Place::Memory(memory), _) => return Some(*memory),
            (Place::Fixed(value), Some(ty)) => (ty, value),
            _ => return self.fail(NO_ADDRESS),
        };
        if let Value::Data(_, all) = value
            && ty.bytes() > MOST_STACK_CONSTANT_BYTES
            && let Some(bytes) = chunks::constant(all, ty.bytes())
        {
            let mut hasher = DefaultHasher::new();
            bytes.hash(&mut hasher);
            let name = format!("constant_{:016x}", hasher.finish());
            let memory = self.global(
                ty,
                RODATA,
                &name,
                &bytes,
                Shape::of_bytes(bytes.len() as u32),
            );
            self.constants.push(memory.provenance.region);
            return Some(memory);
        }
        let memory = buffer(self, ty);
        self.write(&Place::Memory(memory), value.clone())?;
        Some(memory)
    }

    pub(super) fn global(
        &self,
        ty: Ty,
        section: &str,
        name: &str,
        bytes: &[u8],
        shape: Shape,
    ) -> Memory {
        let (map, offset) = self.body.global(section, name, bytes, shape);
        let dst = self.body.fresh(true, u64::MAX);
        self.body.emit(Op::Global { dst, map, offset });
        Memory::new(ty, Region::MapValue(map, dst), Base::Reg(dst), 0)
    }

    pub(super) fn field(&mut self, place: Place, name: &str) -> Option<Place> {
        let place = self.referent(place)?;
        let member = match place.ty() {
            Some(Ty::Struct { members, .. } | Ty::Kernel { members, .. }) => {
                members.iter().find(|it| it.name == name)
            }
            _ => None,
        };
        let number = match place.names() {
            Some(names) => names.parts.iter().position(|it| *it == name),
            _ => name.parse().ok(),
        };
        Some(match (place, member, number) {
            (Place::Tuple(mut places), _, Some(number)) => places.swap_remove(number),
            (Place::Fixed(Value::Tuple(mut values)), _, Some(number)) => {
                Place::Fixed(values.swap_remove(number))
            }
            (Place::Fixed(Value::Data(_, all)), Some(it), _) => {
                Place::Fixed(self.assemble(it.ty, &all, it.offset))
            }
            (Place::Memory(memory), Some(it), _) => Place::Memory(memory.part(it.ty, it.offset)),
            (Place::Foreign(foreign), Some(it), _) => {
                Place::Foreign(self.foreign_field(foreign, it))
            }
            _ => {
                return self
                    .fail("programs don't follow `Deref`: name the field of the struct itself");
            }
        })
    }

    /// An element of an array. `missing` ends the current block, in which the index is out of range.
    pub(super) fn element(
        &mut self,
        array: Place,
        index: Int,
        missing: impl Fn(&Self),
    ) -> Option<Place> {
        let body = self.body;
        let (Some(Ty::Array(&ty, len)), Form::Unsigned) = (array.ty(), index.ty.form) else {
            return self.fail("programs index arrays only: use a `#[function]` for this type");
        };
        if len == 0 || index.constant().is_some_and(|index| index >= len as i128) {
            missing(self);
            return None;
        }
        let (mut index, last, bytes) = (index.operand, len as u64 - 1, ty.bytes());
        match (&array, index) {
            (Place::Fixed(Value::Data(_, all)), Operand::Const(index)) => {
                return Some(Place::Fixed(self.assemble(ty, all, index as usize * bytes)));
            }
            (Place::Memory(memory), Operand::Const(index)) => {
                return Some(Place::Memory(memory.part(ty, index as usize * bytes)));
            }
            (Place::Foreign(foreign), _) => {
                if body.max(index) > last {
                    check_at_most(body, index, last, || missing(self));
                }
                // The verifier adds only a bounded number to a pointer.
                if foreign.access == Access::Known {
                    index = self.shown(index, Operand::Const(last))?;
                }
                return Some(Place::Foreign(self.foreign_element(*foreign, ty, index)));
            }
            _ => {}
        }
        let memory = self.memory(&array, Self::buffer)?;
        if body.max(index) <= last {
            let shown = body.provably_at_most(index, last);
            self.inherit_exactness(shown, &[index]);
            index = shown;
        } else {
            // The verifier has to learn the bound of the register that is used, so that is a new one.
            index = self.bounded(index, u64::MAX);
            check_at_most(body, index, last, || missing(self));
        }
        self.at_index(memory, [index, Operand::Const(last)], bytes, ty)
    }
}
