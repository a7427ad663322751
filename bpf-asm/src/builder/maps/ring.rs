//! Ring buffers, and records in them.

use std::ops::Deref;

use super::definition::definition;
use crate::builder::checks::non_null;
use crate::builder::content::{InMemory, Role};
use crate::builder::error::BuildErrorKind;
use crate::builder::function::Function;
use crate::builder::helpers::map_arguments;
use crate::builder::hooks::Kind;
use crate::builder::ir::{Arg, Base, Op, Operand};
use crate::builder::memory::Ptr;
use crate::builder::value::{IntoVal, Val};
use crate::helper;
use crate::program::{MapDef, MapType};

/// A ring buffer: `BPF_MAP_TYPE_RINGBUF`.
#[derive(Clone, Copy, Debug)]
pub struct RingBuf {
    name: &'static str,
    bytes: u32,
}

/// Flags of [`Record::submit`] and [`RingBuf::output`]: don't wake the reader.
pub const BPF_RB_NO_WAKEUP: u64 = 1;
/// Flags of [`Record::submit`] and [`RingBuf::output`]: wake the reader.
pub const BPF_RB_FORCE_WAKEUP: u64 = 2;
/// [`RingBuf::query`]: the number of unread bytes.
pub const BPF_RB_AVAIL_DATA: u64 = 0;

impl RingBuf {
    /// A ring of this many bytes: a power of two and a multiple of the page size.
    #[must_use]
    pub const fn new(name: &'static str, bytes: u32) -> RingBuf {
        RingBuf { name, bytes }
    }

    pub(in crate::builder) fn definition(&self) -> MapDef {
        definition(self.name, MapType::RingBuf, [0, 0], self.bytes, 0)
    }

    #[track_caller]
    pub(super) fn arg<'f, K: Kind>(&self, f: Function<'f, K>) -> Arg {
        Arg::Map(f.body.map(self.definition()))
    }

    /// Reserves memory for an `R`. `full` runs if there is no room, and has to end the program or
    /// leave the loop. Every path has to submit or discard the record.
    #[track_caller]
    pub fn reserve<'f, R, K: Kind>(
        &self,
        f: Function<'f, K>,
        full: impl FnOnce(),
    ) -> Record<'f, R> {
        let body = f.body;
        if size_of::<R>() as u64 >= u64::from(self.bytes) {
            body.fail(BuildErrorKind::OutOfRange {
                index: size_of::<R>() as u64,
                len: u64::from(self.bytes),
            });
        }
        let size = Arg::Value(Operand::Const(size_of::<R>() as u64));
        let record = body.pointer_helper(
            helper::RINGBUF_RESERVE,
            vec![self.arg(f), size, Arg::Value(Operand::Const(0))],
        );
        non_null(body, record, full);
        let number = {
            let records = &mut body.state.borrow_mut().records;
            records.push((std::panic::Location::caller(), record));
            records.len() - 1
        };
        body.emit(Op::OpenRecord(number));
        Record {
            ptr: Ptr::new(body, Base::Reg(record), 0),
            register: record,
            number,
        }
    }

    /// Copies an `S` into the ring. Returns 0, or a negative error if there is no room.
    #[track_caller]
    pub fn output<'f, S, K: Kind>(
        &self,
        f: Function<'f, K>,
        data: impl InMemory<'f, S>,
        flags: impl IntoVal<'f, u64>,
    ) -> Val<'f, i64> {
        let flags = flags.operand(f.body);
        let ring = self.arg(f);
        let [data, len] = data.sized(f.body, Role::Value);
        let arguments = vec![ring, data, len, Arg::Value(flags)];
        Val::new(
            f.body,
            Operand::Reg(f.body.helper(helper::RINGBUF_OUTPUT, arguments)),
        )
    }

    /// Information about the ring (`BPF_RB_*`).
    #[track_caller]
    pub fn query<'f, K: Kind>(&self, f: Function<'f, K>, what: u64) -> Val<'f, u64> {
        let arguments = vec![self.arg(f), Arg::Value(Operand::Const(what))];
        Val::new(
            f.body,
            Operand::Reg(f.body.helper(helper::RINGBUF_QUERY, arguments)),
        )
    }
}

/// A reserved record. It has the methods of its memory, a [`Ptr`].
pub struct Record<'f, R> {
    ptr: Ptr<'f, R>,
    register: u32,
    number: usize,
}

impl<R> Clone for Record<'_, R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<R> Copy for Record<'_, R> {}

impl<'f, R> Deref for Record<'f, R> {
    type Target = Ptr<'f, R>;

    fn deref(&self) -> &Ptr<'f, R> {
        &self.ptr
    }
}

impl<'f, R> Record<'f, R> {
    /// Its memory, which the program can use until it submits or discards the record.
    #[must_use]
    pub fn ptr(self) -> Ptr<'f, R> {
        self.ptr
    }

    /// Passes it to the reader.
    #[track_caller]
    pub fn submit(self, flags: impl IntoVal<'f, u64>) {
        let flags = flags.operand(self.ptr.body);
        self.close(helper::RINGBUF_SUBMIT, flags);
    }

    /// Drops it and frees its memory.
    #[track_caller]
    pub fn discard(self, flags: impl IntoVal<'f, u64>) {
        let flags = flags.operand(self.ptr.body);
        self.close(helper::RINGBUF_DISCARD, flags);
    }

    #[track_caller]
    fn close(self, helper: u32, flags: Operand) {
        let body = self.ptr.body;
        body.helper(
            helper,
            vec![Arg::Value(Operand::Reg(self.register)), Arg::Value(flags)],
        );
        body.emit(Op::CloseRecord(self.number));
    }
}

map_arguments! { RingBuf }
