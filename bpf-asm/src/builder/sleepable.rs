//! Programs that may sleep: what they may use, and how they read text from pages that aren't
//! resident.

use super::arithmetic::alu;
use super::body::Body;
use super::ir::{Arg, Operand, Reg};
use super::value::Val;
use crate::helper;
use crate::insn::{AluOp, Width};
use crate::program::{MapType, ProgramKind};

/// The smallest page of any kernel.
const PAGE_BYTES: u64 = 4096;

/// Whether only sleepable programs may call a helper.
pub(super) const fn sleeps(helper: u32) -> bool {
    matches!(helper, helper::COPY_FROM_USER | helper::COPY_FROM_USER_TASK)
}

/// Whether every kernel lets sleepable programs use its maps of this type.
pub(super) const fn may_use(map_type: MapType) -> bool {
    use MapType as T;
    matches!(
        map_type,
        T::Hash
            | T::PerCpuHash
            | T::LruHash
            | T::LruPerCpuHash
            | T::Array
            | T::PerCpuArray
            | T::ArrayOfMaps
            | T::HashOfMaps
            | T::RingBuf
            | T::SkStorage
            | T::InodeStorage
            | T::TaskStorage
            | T::CgrpStorage
    )
}

impl Body {
    pub(super) fn is_sleepable(&self) -> bool {
        let kind = self.session.borrow().kind;
        kind.is_some_and(ProgramKind::is_sleepable)
    }

    /// `bpf_probe_read_user_str`, which never waits for a page. After each failure this reads a byte
    /// of the next page by a helper that does, so it touches no page after the end of the text.
    #[track_caller]
    pub(super) fn copy_text_sleeping(&self, into: Arg, bytes: u64, from: Operand) -> Reg {
        let arguments = vec![into, Arg::Value(Operand::Const(bytes)), Arg::Value(from)];
        let (result, done) = (self.fresh_variable(false, u64::MAX), self.block());
        let last = bytes.saturating_sub(1);
        let pages = last.div_ceil(PAGE_BYTES) + 1;
        for page in 0..=pages {
            let copied = self.helper(helper::PROBE_READ_USER_STR, arguments.clone());
            self.copy(result, Operand::Reg(copied));
            if page == pages || bytes == 0 {
                break;
            }
            let (failed, resident) = (self.block(), self.block());
            let copied = Val::<i64>::new(self, Operand::Reg(copied));
            copied.is_negative().branch(failed, done);
            self.begin(failed);
            let distance = Operand::Const(last.min(page * PAGE_BYTES));
            let address = alu(self, Width::W64, AluOp::Add, from, distance);
            let byte = vec![into, Arg::Value(Operand::Const(1)), Arg::Value(address)];
            let touched = Operand::Reg(self.helper(helper::COPY_FROM_USER, byte));
            Val::<i64>::new(self, touched).eq(0).branch(resident, done);
            self.begin(resident);
        }
        self.jump(done);
        self.begin(done);
        result
    }
}
