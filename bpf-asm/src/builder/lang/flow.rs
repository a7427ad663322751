//! Functions that end a program, or give the compiler a hint.

use super::bridge::Lower;
use super::callee::{Bpf, Code, native};
use super::shadow::{Never, Number};
use super::types::Typed;
use super::value::{Place, Value};
use crate::builder::Val;

/// Ends the program with this result, also from a `#[function]`.
pub fn exit(_verdict: u32) -> Bpf<Never, impl Code> {
    native!(|writer, verdict| {
        let verdict = u32::lower(writer, verdict);
        writer.function().ret(verdict);
        None
    })
}

/// Marks the rest of this branch as rare. It goes behind the other code, and gets registers last.
pub fn cold_path() -> Bpf<(), impl Code> {
    native!(|writer| {
        let block = writer.body.suspend()?;
        writer.body.state.borrow_mut().cold += 1;
        writer.join_blocks([block])?;
        Some(writer.way(Value::UNIT))
    })
}

/// The same number, of which the verifier knows nothing: see [`Val::black_box`].
pub fn black_box<T: Number>(_number: T) -> Bpf<T, impl Code + use<T>> {
    native!(|writer, number| {
        let number = writer.int(number.clone())?;
        let hidden = Val::<u64>::new(writer.body, number.operand).black_box();
        Some(writer.way(Value::Int(writer.normal(number.ty, hidden.used()))))
    })
}

/// Makes the program's stack frame larger by this constant number of bytes. Without the JIT compiler, Linux 6.10 and
/// later run the target of a tail call in the first program's frame.
pub fn reserve_stack(_bytes: usize) -> Bpf<(), impl Code> {
    native!(|writer, bytes| {
        let bytes = writer.constant(bytes)?.max(8) as usize;
        // Unlike a temporary, this buffer is never shared.
        let first = super::writer::stack(
            u64::TY,
            writer.body.buffer(bytes.try_into().unwrap_or(u32::MAX)),
        );
        writer.write(&Place::Memory(first), 0u64.value())?;
        Some(writer.way(Value::UNIT))
    })
}
