//! Ring buffer records whose length is only known when the program runs.

use std::panic::Location;

use super::ring::RingBuf;
use crate::builder::body::Body;
use crate::builder::content::{InMemory, Role};
use crate::builder::function::Function;
use crate::builder::hooks::Kind;
use crate::builder::ir::{Arg, Base, Op, Operand};
use crate::builder::scopes::{Closure, Runs};
use crate::builder::value::{IntoVal, Val};
use crate::helper;

/// Bytes of a `struct bpf_dynptr`.
const DYNPTR_BYTES: u32 = 16;

/// The memory of such a record.
#[derive(Clone, Copy)]
pub struct RecordBytes<'f> {
    body: &'f Body,
    /// The place of its `struct bpf_dynptr` on the stack.
    pointer: Arg,
}

impl RingBuf {
    /// Reserves this many bytes, runs `write`, and passes the record to the reader:
    /// `bpf_ringbuf_reserve_dynptr`. Bytes that `write` doesn't set hold anything. If there is no
    /// room, writing does nothing, and there is no record. Returns 0 or a negative error.
    ///
    /// ```
    /// use bpf_asm::builder::{RingBuf, Tracepoint, program};
    ///
    /// const EVENTS: RingBuf = RingBuf::new("events", 4096);
    ///
    /// let program = program(Tracepoint("syscalls/sys_enter_openat"), "opens", |f| {
    ///     let name = f.stack::<[u8; 16]>();
    ///     f.current_name(name);
    ///     let bytes = (f.random_u32() & 7) + 20;
    ///     EVENTS.with_bytes(f, bytes, |record| {
    ///         record.write::<u32>(0, f.current_process());
    ///         record.write(4, name);
    ///     });
    ///     f.ret(0);
    /// })?;
    /// # Ok::<(), bpf_asm::builder::BuildError>(())
    /// ```
    #[track_caller]
    pub fn with_bytes<'f, K: Kind>(
        &self,
        f: Function<'f, K>,
        bytes: impl IntoVal<'f, u32>,
        write: impl FnOnce(RecordBytes<'f>),
    ) -> Val<'f, i64> {
        let (body, at) = (f.body, Location::caller());
        let bytes = Arg::Value(bytes.operand(body));
        let pointer = Arg::Address(Base::Stack(body.buffer(DYNPTR_BYTES)), 0);
        let flags = Arg::Value(Operand::Const(0));
        let arguments = vec![self.arg(f), bytes, flags, pointer];
        let failed = body.helper(helper::RINGBUF_RESERVE_DYNPTR, arguments);
        // No register points to the record.
        let none = body.fresh(false, 0);
        let number = {
            let records = &mut body.state.borrow_mut().records;
            records.push((at, none));
            records.len() - 1
        };
        body.emit(Op::OpenRecord(number));
        let closure = Closure::of(&write, Runs::Once);
        body.in_closure(closure, || write(RecordBytes { body, pointer }));
        body.on_line(at, || {
            body.helper(helper::RINGBUF_SUBMIT_DYNPTR, vec![pointer, flags]);
            body.emit(Op::CloseRecord(number));
        });
        Val::new(body, Operand::Reg(failed))
    }
}

impl<'f> RecordBytes<'f> {
    /// Writes an `S` at an offset: `bpf_dynptr_write`. Returns 0, or a negative error if it doesn't
    /// fit.
    #[track_caller]
    pub fn write<S>(
        self,
        offset: impl IntoVal<'f, u32>,
        data: impl InMemory<'f, S>,
    ) -> Val<'f, i64> {
        let offset = Arg::Value(offset.operand(self.body));
        let [data, len] = data.sized(self.body, Role::Value);
        let flags = Arg::Value(Operand::Const(0));
        let arguments = vec![self.pointer, offset, data, len, flags];
        let result = self.body.helper(helper::DYNPTR_WRITE, arguments);
        Val::new(self.body, Operand::Reg(result))
    }
}
