//! Targets: the instructions and helpers that the machine running a program supports.
//!
//! A kernel's version is only a hint, because distributions backport patches. [`Target::probe`]
//! finds out what a kernel supports. [`Target::lower`] replaces instructions that a target lacks,
//! where that is possible; elsewhere it returns an error with the Rust line.

mod lower;
mod probe;

pub use lower::{LowerError, LowerErrorKind};
pub use probe::{Answer, probe_programs};

use std::collections::BTreeMap;
use std::fmt;

use crate::hook::ProgramType;
use crate::insn::{AluOp, AtomicOp, EndianKind, Insn, Size};
use crate::program::{MapType, ProgramKind};

/// A feature that some targets lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Feature {
    /// Atomic additions without the old value, of 32 and 64 bits: the oldest atomics.
    AtomicAdd,
    /// All other atomics of 32 and 64 bits: and, or, xor, exchange, compare-and-exchange, and those
    /// that return the old value (Linux 5.12).
    Atomics,
    /// Loads with acquire and stores with release ordering (Linux 6.15, by architecture).
    OrderedAccess,
    /// `r1 = (s8)r2` (Linux 6.6).
    SignExtendingMove,
    /// `r1 = *(s8 *)(r2 + 0)` (Linux 6.6).
    SignExtendingLoad,
    /// `r1 = bswap16 r1`, whatever the host's byte order (Linux 6.6).
    ByteSwap,
    /// `r1 s/= r2` and `r1 s%= r2` (Linux 6.6).
    SignedDivision,
    /// Jumps of more than 32767 instructions (Linux 6.6).
    LongJump,
    /// Jumps that the kernel takes when a loop's budget is used up (Linux 6.9).
    MayGoto,
    /// The address of a subprogram as a helper's argument (Linux 5.13). With it, a `#[program]` calls `bpf_loop` (Linux 5.17)
    /// for a loop that is too long for the verifier.
    Callback,
    /// Calls of subprograms (Linux 4.16).
    LocalCall,
    /// Tail calls from subprograms, and everything else that rbpf lacks because it runs a single
    /// function.
    TailCall,
    /// 64-bit comparisons sign-extend their immediate, as RFC 9669 says. rbpf 0.4 doesn't.
    SignExtendedCompare,
    /// A 32-bit remainder by a zero register clears the upper half. rbpf 0.4 doesn't do that.
    RemainderClears,
    /// Negation of the least number wraps. rbpf 0.4 panics if overflow checks are on.
    WrappingNegation,
}

/// Every feature with its name, in the order of the enumeration.
const NAMES: [(Feature, &str); 15] = [
    (Feature::AtomicAdd, "atomic addition"),
    (
        Feature::Atomics,
        "atomics other than an addition without its old value",
    ),
    (
        Feature::OrderedAccess,
        "load with acquire, store with release",
    ),
    (Feature::SignExtendingMove, "sign-extending move"),
    (Feature::SignExtendingLoad, "sign-extending load"),
    (Feature::ByteSwap, "unconditional byte swap"),
    (Feature::SignedDivision, "signed division"),
    (Feature::LongJump, "32-bit jump (gotol)"),
    (Feature::MayGoto, "may_goto"),
    (Feature::Callback, "callback"),
    (Feature::LocalCall, "call of a subprogram"),
    (Feature::TailCall, "tail call"),
    (
        Feature::SignExtendedCompare,
        "64-bit comparison with a negative immediate",
    ),
    (Feature::RemainderClears, "32-bit remainder by zero"),
    (Feature::WrappingNegation, "negation of the smallest number"),
];

impl Feature {
    /// Every feature.
    pub const ALL: [Feature; NAMES.len()] = {
        let mut all = [NAMES[0].0; NAMES.len()];
        let mut at = 1;
        while at < all.len() {
            all[at] = NAMES[at].0;
            at += 1;
        }
        all
    };

    const fn bit(self) -> u32 {
        1 << self as u32
    }

    /// The feature that an instruction needs, if some targets lack it.
    #[must_use]
    pub fn of(insn: &Insn) -> Option<Feature> {
        use crate::insn::{Imm64, JumpOp, Source, Width};
        Some(match *insn {
            Insn::MovSx { .. } => Feature::SignExtendingMove,
            Insn::Load { signed: true, .. } => Feature::SignExtendingLoad,
            Insn::Endian {
                kind: EndianKind::Swap,
                ..
            } => Feature::ByteSwap,
            Insn::Alu {
                op: AluOp::SDiv | AluOp::SMod,
                ..
            } => Feature::SignedDivision,
            Insn::Alu {
                width: Width::W32,
                op: AluOp::Mod,
                src: Source::Reg(_),
                ..
            } => Feature::RemainderClears,
            Insn::Neg { .. } => Feature::WrappingNegation,
            Insn::Jump {
                width: Width::W64,
                op: JumpOp::Eq | JumpOp::Ne | JumpOp::Gt | JumpOp::Ge | JumpOp::Lt | JumpOp::Le,
                src: Source::Imm(..0),
                ..
            } => Feature::SignExtendedCompare,
            Insn::GotoLong { .. } => Feature::LongJump,
            Insn::MayGoto { .. } => Feature::MayGoto,
            Insn::Atomic {
                op: AtomicOp::LoadAcquire | AtomicOp::StoreRelease,
                ..
            } => Feature::OrderedAccess,
            Insn::Atomic {
                op: AtomicOp::Add,
                size: Size::W | Size::DW,
                ..
            } => Feature::AtomicAdd,
            Insn::Atomic { .. } => Feature::Atomics,
            Insn::LoadImm64 {
                value: Imm64::Function { .. },
                ..
            } => Feature::Callback,
            Insn::CallLocal { .. } => Feature::LocalCall,
            Insn::Call {
                helper: crate::helper::TAIL_CALL,
            } => Feature::TailCall,
            _ => return None,
        })
    }
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(NAMES[*self as usize].1)
    }
}

/// A set of features. It also has the known hooks, helpers and map types.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    features: u32,
    /// The helpers of each probed program type, as bits.
    helpers: BTreeMap<ProgramType, [u64; HELPER_WORDS]>,
    /// The probed hooks, and whether they exist.
    hooks: BTreeMap<ProgramKind, bool>,
    /// The probed map types, and whether they exist.
    maps: BTreeMap<MapType, bool>,
    /// Whether plain loads and stores may replace atomics, because only one program runs at a time.
    alone: bool,
    /// Whether building estimates the work of the verifiers of Linux 6.1 and 6.12.
    pub(crate) checks_paths: bool,
    /// Whether short loops become callbacks too.
    pub(crate) prefers_callbacks: bool,
}

/// Helper numbers are below 256. The kernel adds new functions as kfuncs, so this is enough.
const HELPER_WORDS: usize = 4;

impl Default for Target {
    fn default() -> Target {
        Target::common()
    }
}

impl Target {
    /// The features of every kernel that supports all 64-bit atomics (5.12 and later). This is the
    /// builder's default. It lacks signed division, which the builder replaces by
    /// [`Target::lower`].
    #[must_use]
    pub fn common() -> Target {
        let missing = [
            Feature::OrderedAccess,
            Feature::SignExtendingMove,
            Feature::SignExtendingLoad,
            Feature::ByteSwap,
            Feature::SignedDivision,
            Feature::LongJump,
            Feature::MayGoto,
        ];
        missing
            .into_iter()
            .fold(Target::everything(), Target::without)
    }

    /// Every feature. Hooks, helpers and map types are unknown.
    #[must_use]
    pub fn everything() -> Target {
        Target {
            features: Feature::ALL
                .iter()
                .fold(0, |bits, feature| bits | feature.bit()),
            helpers: BTreeMap::new(),
            hooks: BTreeMap::new(),
            maps: BTreeMap::new(),
            alone: false,
            checks_paths: true,
            prefers_callbacks: false,
        }
    }

    /// The virtual machine of the crate `rbpf` 0.4. It has no atomics and no instructions newer
    /// than 2021, and it differs from RFC 9669 in three ways, which lowering avoids. Atomics become
    /// plain loads and stores, so only one program may run at a time.
    #[must_use]
    pub fn rbpf() -> Target {
        let missing = [
            Feature::AtomicAdd,
            Feature::Atomics,
            Feature::Callback,
            Feature::TailCall,
            Feature::SignExtendedCompare,
            Feature::RemainderClears,
            Feature::WrappingNegation,
        ];
        Target {
            alone: true,
            ..missing.into_iter().fold(Target::common(), Target::without)
        }
    }

    /// Whether it has a feature.
    #[must_use]
    pub fn has(&self, feature: Feature) -> bool {
        self.features & feature.bit() != 0
    }

    /// The same with a feature.
    #[must_use]
    pub fn with(self, feature: Feature) -> Target {
        Target {
            features: self.features | feature.bit(),
            ..self
        }
    }

    /// The same without a feature.
    #[must_use]
    pub fn without(self, feature: Feature) -> Target {
        Target {
            features: self.features & !feature.bit(),
            ..self
        }
    }

    /// The same, but building doesn't estimate whether Linux 6.1 and 6.12 can follow all paths through the loops,
    /// and allows a large key or value in a ring record, which needs Linux 6.2.
    /// That is quicker, and right for a program that is known to load on its kernels. No loop then becomes a callback.
    #[must_use]
    pub fn without_path_check(self) -> Target {
        Target {
            checks_paths: false,
            ..self
        }
    }

    /// The same, but every loop of a `#[program]` that can be a callback is one. This is for tests of the compiler.
    #[doc(hidden)]
    #[must_use]
    pub fn with_all_loops_as_callbacks(self) -> Target {
        Target {
            prefers_callbacks: true,
            ..self
        }
    }

    /// The features that it has.
    pub fn features(&self) -> impl Iterator<Item = Feature> + '_ {
        Feature::ALL
            .into_iter()
            .filter(|feature| self.has(*feature))
    }

    /// Whether programs of this hook may call a helper; `None` if that wasn't probed.
    #[must_use]
    pub fn has_helper(&self, kind: ProgramKind, number: u32) -> Option<bool> {
        let helpers = self.helpers.get(&kind.hook().program_type)?;
        let word = helpers.get(number as usize / 64)?;
        Some(word >> (number % 64) & 1 == 1)
    }

    /// Whether it has a hook; `None` if that wasn't probed.
    #[must_use]
    pub fn has_hook(&self, kind: ProgramKind) -> Option<bool> {
        self.hooks.get(&kind).copied()
    }

    /// Whether it has maps of this type; `None` if that wasn't probed.
    #[must_use]
    pub fn has_map(&self, map_type: MapType) -> Option<bool> {
        self.maps.get(&map_type).copied()
    }

    /// The same target, with or without a hook.
    #[must_use]
    pub fn with_hook(mut self, kind: ProgramKind, is_there: bool) -> Target {
        self.hooks.insert(kind, is_there);
        self
    }

    /// The same target, with or without maps of a type.
    #[must_use]
    pub fn with_map(mut self, map_type: MapType, is_there: bool) -> Target {
        self.maps.insert(map_type, is_there);
        self
    }

    fn set_helper(&mut self, program_type: ProgramType, number: u32, is_there: bool) {
        let helpers = self.helpers.entry(program_type).or_default();
        if let Some(word) = helpers.get_mut(number as usize / 64) {
            *word |= u64::from(is_there) << (number % 64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_are_in_the_order_of_the_features() {
        for (place, (feature, _)) in NAMES.iter().enumerate() {
            assert_eq!(*feature as usize, place);
        }
    }

    #[test]
    fn helpers_are_known_by_program_type_and_number() {
        let mut target = Target::common();
        assert_eq!(target.has_helper(ProgramKind::Xdp, 44), None);
        target.set_helper(ProgramType::Xdp, 44, true);
        target.set_helper(ProgramType::SchedCls, 44, false);
        assert_eq!(target.has_helper(ProgramKind::XdpFrags, 44), Some(true));
        assert_eq!(target.has_helper(ProgramKind::Classifier, 44), Some(false));
        assert_eq!(target.has_helper(ProgramKind::Kprobe, 44), None);
        assert_eq!(target.has_helper(ProgramKind::Xdp, 1000), None);
    }
}
