//! Contexts of programs that observe the kernel or processes: the processor's registers, a
//! tracepoint's record, or an array of words.

use super::super::error::BuildErrorKind;
use super::super::function::Function;
use super::super::hooks::{
    Fentry, Fexit, Iter, Kind, Kprobe, Kretprobe, Kretsyscall, Ksyscall, Lsm, PerfEvent,
    RawTracepoint, SleepableUprobe, SleepableUretprobe, TpBtf, Tracepoint, Uprobe, Uretprobe,
};
use super::super::ir::{Base, Reg};
use super::super::memory::size;
use super::super::remote::Remote;
use super::super::scalar::{Cell, Field};
use super::super::value::Val;
use crate::hook::registers;

/// The most arguments of a hook whose context is an array of words.
const MOST_WORDS: usize = 12;

/// The offset of an argument, or an error.
#[track_caller]
fn place<K: Kind>(f: Function<'_, K>, number: usize, places: &[i32]) -> i32 {
    match places.get(number) {
        Some(place) => *place,
        None => {
            f.body.fail(BuildErrorKind::OutOfRange {
                index: number as u64,
                len: places.len() as u64,
            });
            0
        }
    }
}

macro_rules! registers {
    ($($kind:ident)*) => {$(
        impl<'f> Function<'f, $kind> {
            /// The instruction pointer.
            #[track_caller]
            pub fn instruction_pointer(self) -> Val<'f, u64> {
                self.context_field::<u64>(registers::INSTRUCTION)
            }

            /// The stack pointer.
            #[track_caller]
            pub fn stack_pointer(self) -> Val<'f, u64> {
                self.context_field::<u64>(registers::STACK)
            }
        }
    )*};
}
registers! { Kprobe Kretprobe Uprobe Uretprobe SleepableUprobe SleepableUretprobe PerfEvent }

macro_rules! entries {
    ($($kind:ident)*) => {$(
        impl<'f> Function<'f, $kind> {
            /// An argument of the function, counted from 0. The calling convention is that of the
            /// processor on which the program is built: six arguments on x86-64, eight on AArch64.
            #[track_caller]
            pub fn argument(self, number: usize) -> Val<'f, u64> {
                let offset = place(self, number, registers::ARGUMENTS);
                self.context_field::<u64>(offset)
            }
        }
    )*};
}
entries! { Kprobe Uprobe SleepableUprobe }

impl<'f> Function<'f, Ksyscall> {
    /// One of the six arguments of the system call, counted from 0. If its type is narrower than 64
    /// bits, the upper bits are undefined: `cast` it.
    #[track_caller]
    pub fn argument(self, number: usize) -> Val<'f, u64> {
        let offset = place(self, number, registers::SYSCALL_ARGUMENTS);
        // The kernel's function gets a pointer to the registers of the process.
        let saved = self.context_field::<u64>(registers::ARGUMENTS[0]);
        let address = saved + u64::from(offset.cast_unsigned());
        self.kernel::<u64>(address).load(Field::whole())
    }
}

macro_rules! results {
    ($($kind:ident)*) => {$(
        impl<'f> Function<'f, $kind> {
            /// The function's return value.
            #[track_caller]
            pub fn returned(self) -> Val<'f, u64> {
                self.context_field::<u64>(registers::RESULT)
            }
        }
    )*};
}
results! { Kretprobe Kretsyscall Uretprobe SleepableUretprobe }

impl<'f> Function<'f, PerfEvent> {
    /// `sample_period`: the number of events since the last sample.
    #[track_caller]
    pub fn sample_period(self) -> Val<'f, u64> {
        self.context_field::<u64>(168)
    }

    /// `addr`: the address of the data, for counters that have one.
    #[track_caller]
    pub fn address(self) -> Val<'f, u64> {
        self.context_field::<u64>(176)
    }
}

impl<'f> Function<'f, Tracepoint> {
    /// A field of the tracepoint's record. `R` is the record's layout from `events/*/*/format`. Its
    /// first 8 bytes are common to all tracepoints and can't be read.
    #[track_caller]
    pub fn record<R, T: Cell>(self, field: Field<R, T>) -> Val<'f, T::Value> {
        let context = self.body.context();
        let offset = i32::try_from(field.offset()).unwrap_or(i32::MAX);
        let value = self.body.load(size::<T>(), Base::Reg(context), offset);
        Val::loaded(self.body, value)
    }
}

#[track_caller]
fn word<K: Kind>(f: Function<'_, K>, number: usize) -> i32 {
    let places: [i32; MOST_WORDS] = std::array::from_fn(|place| 8 * place as i32);
    place(f, number, &places)
}

macro_rules! words {
    ($($kind:ident)*) => {$(
        impl<'f> Function<'f, $kind> {
            /// An argument of the hook as a number, counted from 0. If its type is narrower than 64
            /// bits, the upper bits are undefined: `cast` it.
            #[track_caller]
            pub fn argument(self, number: usize) -> Val<'f, u64> {
                let offset = word(self, number);
                self.context_field::<u64>(offset)
            }
        }
    )*};
}
words! { RawTracepoint TpBtf Fentry Fexit Lsm }

macro_rules! pointers {
    ($($kind:ident)*) => {$(
        impl<'f> Function<'f, $kind> {
            /// An argument that points to a kernel struct `S`, whose fields can be read without a
            /// helper.
            #[track_caller]
            pub fn pointer<S>(self, number: usize) -> Remote<'f, S> {
                let offset = word(self, number);
                Remote::known(self.body, self.context_pointer(offset))
            }
        }
    )*};
}
pointers! { TpBtf Fentry Fexit Lsm }

impl<'f> Function<'f, Iter> {
    /// A pointer in the context.
    #[track_caller]
    pub(in crate::builder) fn context_word_pointer(self, number: usize) -> Reg {
        let offset = word(self, number);
        self.context_pointer(offset)
    }
}

impl<'f> Function<'f, Fexit> {
    /// The function's return value, which comes after its `arguments`.
    #[track_caller]
    pub fn returned(self, arguments: usize) -> Val<'f, u64> {
        let offset = word(self, arguments);
        self.context_field::<u64>(offset)
    }
}

impl<'f> Function<'f, Lsm> {
    /// Ends the program and refuses the operation, with an error number of errno.h (`EPERM` is 1).
    #[track_caller]
    pub fn refuse(self, errno: u16) {
        self.ret((-i32::from(errno)).cast_unsigned());
    }
}
