//! Parts of memory whose length or offset is computed at run time.

use super::body::Body;
use super::checks::check_at_most;
use super::error::BuildErrorKind;
use super::ir::{Arg, Operand};
use super::memory::Ptr;
use super::packet::View;
use super::value::{IntoVal, Val};

/// Bytes whose number is computed at run time, at least one. [`Ptr::prefix`] and [`View::prefix`]
/// make pointers to them, which the methods that call helpers accept: `output`, `load_bytes`,
/// `store_bytes`, `csum_diff` and [`Remote::copy_bytes`](super::Remote::copy_bytes).
///
/// ```
/// use bpf_asm::builder::{RingBuf, XDP_PASS, xdp};
/// use bpf_asm::harness::Harness;
///
/// const FRAMES: RingBuf = RingBuf::new("frames", 4096);
///
/// let program = xdp("short_frames", |f| {
///     let buffer = f.stack::<[u8; 64]>();
///     buffer.write([0u8; 64]);
///     let frame = buffer.prefix(f.buffer_len(), || f.ret(XDP_PASS));
///     f.load_bytes(0, frame);
///     FRAMES.output(f, frame, 0);
///     f.ret(XDP_PASS);
/// })?;
/// let harness = Harness::new([program])?;
/// harness.xdp("short_frames", [7; 20])?;
/// assert_eq!(harness.records("frames")?, [[7; 20]]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug)]
pub enum Bytes {}

impl<'f, S> Ptr<'f, S> {
    /// The first `len` bytes. `or_else` runs if `len` is 0 or more than an `S` has, and has to end
    /// the program or leave the loop.
    #[track_caller]
    pub fn prefix(self, len: impl IntoVal<'f, u64>, or_else: impl FnOnce()) -> Ptr<'f, Bytes> {
        const { assert!(size_of::<S>() > 0, "prefix needs memory of a fixed size") };
        let len = Val::<u64>::new(self.body, len.operand(self.body));
        // The length is computed again from the checked value. Verifiers before Linux 6.8 would
        // lose a bound that was found on a copy of a spilled value.
        let last = at_most(len - 1u64, size_of::<S>() as u64 - 1, or_else);
        Ptr::new(self.body, self.base, self.offset).with_len((last + 1u64).used())
    }

    /// A `T` at a computed offset in bytes, for example to append to a text. `or_else` runs if it
    /// would end after the `S`, and has to end the program or leave the loop.
    #[track_caller]
    pub fn at_offset<T>(self, offset: impl IntoVal<'f, u64>, or_else: impl FnOnce()) -> Ptr<'f, T> {
        const {
            assert!(
                size_of::<T>() <= size_of::<S>(),
                "the part is larger than the whole"
            )
        };
        let offset = Val::<u64>::new(self.body, offset.operand(self.body));
        let max = (size_of::<S>() - size_of::<T>()) as u64;
        // As in `prefix`.
        let room = at_most(max - offset, max, or_else);
        self.moved((max - room).used())
    }

    /// Its address and its length, as two arguments of a call in `body`.
    #[track_caller]
    pub(super) fn with_length(self, body: &Body) -> [Arg; 2] {
        [self.argument(body), Arg::Value(self.len_in(body))]
    }

    /// Its length in bytes, for a call in `body`.
    #[track_caller]
    pub(super) fn len_in(self, body: &Body) -> Operand {
        match self.len {
            Some(len) if body.owns(self.body) => len,
            _ => Operand::Const(size_of::<S>() as u64),
        }
    }

    /// Refuses a run-time length, where instructions copy or pass the memory.
    #[track_caller]
    pub(super) fn check_fixed_len(self) {
        if self.len.is_some() {
            self.body.fail(BuildErrorKind::Misuse(
                "only helpers take a run-time length: use the whole memory here, or a loop",
            ));
        }
    }
}

impl<'f> Ptr<'f, Bytes> {
    /// The number of bytes, with the bounds that the verifier requires of a helper's argument.
    #[track_caller]
    pub fn length(self) -> Val<'f, u64> {
        Val::new(self.body, self.len_in(self.body))
    }
}

impl<'p, 'f, S> View<'p, 'f, S> {
    /// The first `len` bytes, as [`Ptr::prefix`]. The verifier requires the whole `S` to be in the
    /// packet; if it may be missing, copy the bytes by `load_bytes`.
    #[track_caller]
    pub fn prefix(self, len: impl IntoVal<'f, u64>, or_else: impl FnOnce()) -> View<'p, 'f, Bytes> {
        View::of(self.ptr.prefix(len, or_else))
    }
}

impl<'f> View<'_, 'f, Bytes> {
    /// The number of bytes, as [`Ptr::length`].
    #[track_caller]
    pub fn length(self) -> Val<'f, u64> {
        self.ptr.length()
    }
}

#[track_caller]
fn at_most(value: Val<'_, u64>, max: u64, or_else: impl FnOnce()) -> Val<'_, u64> {
    check_at_most(value.body, value.used(), max, or_else);
    value
}
