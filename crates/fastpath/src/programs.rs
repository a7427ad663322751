//! The programs, and the maps that they share.
//!
//! `dispatch` is attached to XDP or to TC ingress. It continues in `prepare`, `slice`, `prepare_ok`, `alive`, `confirm`
//! or `lookup` through a jump table, so that each can be left out. `broadcast` is attached to TC egress,
//! and `order` to TC ingress. Their behaviour is specified in docs/internals/fast-path.md, in the same
//! order of steps as here.

mod alive;
mod answer;
mod broadcast;
mod confirm;
mod dispatch;
mod frames;
mod header;
mod ingress;
mod lookup;
mod order;
mod peer;
mod prepare;
mod prepare_ok;
mod request;
mod siphash;
mod slice;

use bpf_asm::builder::{
    Array, BuildError, Field, Function, Kind, ProgArray, Ptr, RingBuf, Tc, XDP_PASS, Xdp,
};
use bpf_asm::insn::{AluOp, Insn, Reg, Source};
use bpf_asm::object::{Object, ObjectError};
use bpf_asm::program::{Program, ProgramKind};

use crate::abi::delegation::{Delegated, Scratch};
use crate::abi::{Heard, PEERS, RING_BYTES, SLOTS, Shared, Target};
use crate::counters::Counters;

const SHARED: Array<Shared> = Array::new("shared", 1).mmapable();
const SLOT_WORDS: Array<u64> = Array::new("slots", SLOTS).mmapable();
const HEARD: Array<Heard> = Array::new("heard", PEERS as u32).mmapable();
const TARGETS: Array<Target> = Array::new("targets", PEERS as u32).mmapable();
const DELEGATED: Array<Delegated> = Array::new("delegated", 1).mmapable();
const SCRATCH: Array<Scratch> = Array::per_cpu("scratch", 1);
const COUNTERS: Array<Counters> = Array::per_cpu("counters", 1);
const RING: RingBuf = RingBuf::new("ring", RING_BYTES);
const PROGRAMS: ProgArray = ProgArray::new("programs", TABLE.len() as u32);

/// The parts of the fast path that may be left out. Programs of one part are loaded together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Programs {
    /// TC egress on the primary: one Prepare in, a copy per backup out.
    pub broadcast: bool,
    /// Ingress on the backups: store a Prepare, whole or in segments, and acknowledge it.
    pub prepare: bool,
    /// Ingress on the primary: count PrepareOks, and answer liveness probes.
    pub prepare_ok: bool,
}

impl Programs {
    /// The whole fast path.
    pub const ALL: Programs = Programs {
        broadcast: true,
        prepare: true,
        prepare_ok: true,
    };

    /// Whether there is a fast path at all.
    #[must_use]
    pub fn any(self) -> bool {
        self != Programs::default()
    }

    /// The names of the programs that are needed.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        Requests::NONE.names(self)
    }

    /// The programs in which `dispatch` continues.
    pub fn jumps(self) -> impl Iterator<Item = (Jump, &'static str)> {
        Requests::NONE.jumps(self)
    }
}

/// The whole requests that a primary's kernel answers, beside [`Programs`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Requests {
    /// `order` and `confirm`: writes that need no result. They need `broadcast` and `prepare_ok`.
    pub writes: bool,
    /// `lookup`: reads under a lease. It needs `prepare_ok`.
    pub reads: bool,
}

impl Requests {
    /// Neither.
    pub const NONE: Requests = Requests {
        writes: false,
        reads: false,
    };

    /// Both.
    pub const ALL: Requests = Requests {
        writes: true,
        reads: true,
    };

    /// Those of them that can run beside these programs.
    #[must_use]
    pub fn beside(self, programs: Programs) -> Requests {
        Requests {
            writes: self.writes && programs.prepare_ok && programs.broadcast,
            reads: self.reads && programs.prepare_ok,
        }
    }

    /// The names of all programs that are needed, with these others.
    pub fn names(self, programs: Programs) -> impl Iterator<Item = &'static str> {
        self.listed(programs).map(|listed| listed.name)
    }

    /// All programs in which `dispatch` continues, with these others.
    pub fn jumps(self, programs: Programs) -> impl Iterator<Item = (Jump, &'static str)> {
        let listed = self.listed(programs);
        listed.filter_map(|listed| Some((listed.jump?, listed.name)))
    }

    fn listed(self, programs: Programs) -> impl Iterator<Item = &'static Listed> {
        let requests = self.beside(programs);
        let table = TABLE.iter();
        table.filter(move |listed| (listed.wanted)(programs, requests))
    }
}

/// An index in the jump table of `dispatch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Jump {
    /// That of `prepare`.
    Prepare,
    /// That of `prepare_ok`.
    PrepareOk,
    /// That of `alive`.
    Alive,
    /// That of `slice`.
    Slice,
    /// That of `confirm`.
    Confirm,
    /// That of `lookup`.
    Lookup,
}

/// A program, as the table has it.
struct Listed {
    name: &'static str,
    /// For XDP, and for TC ingress.
    build: [fn() -> Result<Program, BuildError>; 2],
    /// Whether it is needed for these parts of the fast path.
    wanted: fn(Programs, Requests) -> bool,
    /// `dispatch` continues in it by this index.
    jump: Option<Jump>,
}

/// The hook of `dispatch`, and of the programs in which it continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IngressHook {
    /// XDP.
    Xdp,
    /// XDP for an interface whose frames may exceed a page. It needs Linux 5.18.
    XdpFrags,
    /// TC ingress.
    Tc,
}

impl Listed {
    fn build_for(&self, hook: IngressHook) -> Result<Program, BuildError> {
        let mut program = self.build[usize::from(hook == IngressHook::Tc)]()?;
        if (hook, program.kind) == (IngressHook::XdpFrags, ProgramKind::Xdp) {
            // A message that the programs take is always in the first fragment.
            program.kind = ProgramKind::XdpFrags;
        }
        Ok(program)
    }
}

/// The table of programs.
const TABLE: [Listed; 9] = [
    Listed {
        name: "dispatch",
        build: [dispatch::build::<Xdp>, dispatch::build::<Tc>],
        wanted: |of, _| of.prepare || of.prepare_ok,
        jump: None,
    },
    Listed {
        name: "prepare",
        build: [prepare::build::<Xdp>, prepare::build::<Tc>],
        wanted: |of, _| of.prepare,
        jump: Some(Jump::Prepare),
    },
    Listed {
        name: "slice",
        build: [slice::build::<Xdp>, slice::build::<Tc>],
        wanted: |of, _| of.prepare,
        jump: Some(Jump::Slice),
    },
    Listed {
        name: "prepare_ok",
        build: [prepare_ok::build::<Xdp>, prepare_ok::build::<Tc>],
        wanted: |of, _| of.prepare_ok,
        jump: Some(Jump::PrepareOk),
    },
    Listed {
        name: "alive",
        build: [alive::build::<Xdp>, alive::build::<Tc>],
        wanted: |of, _| of.prepare_ok,
        jump: Some(Jump::Alive),
    },
    Listed {
        name: "broadcast",
        build: [broadcast::build; 2],
        wanted: |of, _| of.broadcast,
        jump: None,
    },
    Listed {
        name: "order",
        build: [order::build; 2],
        wanted: |_, of| of.writes,
        jump: None,
    },
    Listed {
        name: "confirm",
        build: [confirm::build::<Xdp>, confirm::build::<Tc>],
        wanted: |_, of| of.writes,
        jump: Some(Jump::Confirm),
    },
    Listed {
        name: "lookup",
        build: [lookup::build::<Xdp>, lookup::build::<Tc>],
        wanted: |_, of| of.reads,
        jump: Some(Jump::Lookup),
    },
];

/// The names of the programs.
pub const NAMES: [&str; TABLE.len()] = {
    let mut names = [""; TABLE.len()];
    let mut at = 0;
    while at < names.len() {
        names[at] = TABLE[at].name;
        at += 1;
    }
    names
};

/// Why the object can't be built: a defect of the programs or of bpf-asm.
#[derive(Debug, thiserror::Error)]
pub enum ProgramsError {
    /// A program breaks a rule of the builder.
    #[error(transparent)]
    Build(#[from] BuildError),
    /// The object can't be written.
    #[error(transparent)]
    Object(#[from] ObjectError),
}

/// Builds one program by name; None if there is no such program.
///
/// # Errors
/// See [`ProgramsError`].
pub fn build(name: &str) -> Option<Result<Program, BuildError>> {
    build_for(name, IngressHook::Xdp)
}

/// The same for a hook.
///
/// # Errors
/// See [`ProgramsError`].
pub fn build_for(name: &str, hook: IngressHook) -> Option<Result<Program, BuildError>> {
    let listed = TABLE.iter().find(|listed| listed.name == name)?;
    Some(listed.build_for(hook))
}

/// An object of these programs, with their Rust source lines for listings and verifier logs.
///
/// # Errors
/// See [`ProgramsError`].
pub fn object_of(programs: Vec<Program>) -> Result<Vec<u8>, ProgramsError> {
    let mut object = Object::new("Dual MIT/GPL").sources(SOURCES);
    for program in programs {
        object = object.program(program);
    }
    Ok(object.to_elf()?)
}

/// The object of all programs.
///
/// # Errors
/// See [`ProgramsError`].
pub fn object() -> Result<Vec<u8>, ProgramsError> {
    let built = TABLE
        .iter()
        .map(|listed| listed.build_for(IngressHook::Xdp));
    object_of(built.collect::<Result<_, _>>()?)
}

/// The object of those programs that are needed.
///
/// # Errors
/// See [`ProgramsError`].
pub fn object_for(
    programs: Programs,
    requests: Requests,
    hook: IngressHook,
) -> Result<Vec<u8>, ProgramsError> {
    // The first six are always built, since the loader expects their maps.
    let needed = requests.beside(programs).listed(Programs::ALL);
    let built = needed.map(|listed| listed.build_for(hook));
    object_of(built.collect::<Result<_, _>>()?)
}

/// Bytes of stack that a program uses, up to the lowest address that it accesses.
#[must_use]
pub fn stack_bytes(program: &Program) -> u32 {
    // A called function has a frame of its own after its caller's.
    let functions = std::iter::once(&program.main).chain(&program.subprograms);
    functions
        .map(|function| lowest(&function.insns).unsigned_abs())
        .sum()
}

fn lowest(insns: &[Insn]) -> i32 {
    // The register that holds a copy of the frame pointer, if the last instruction made one: the
    // builder adds the offset right after the copy.
    let mut copied: Option<Reg> = None;
    let mut lowest = 0;
    for insn in insns {
        let (reached, copy) = match *insn {
            Insn::Load { base, offset, .. }
            | Insn::Store { base, offset, .. }
            | Insn::Atomic { base, offset, .. }
                if base == Reg::R10 =>
            {
                (i32::from(offset), None)
            }
            Insn::Alu {
                op: AluOp::Mov,
                dst,
                src: Source::Reg(Reg::R10),
                ..
            } => (0, Some(dst)),
            Insn::Alu {
                op: AluOp::Add,
                dst,
                src: Source::Imm(by),
                ..
            } if copied == Some(dst) => (by, None),
            Insn::Alu {
                op: AluOp::Sub,
                dst,
                src: Source::Imm(by),
                ..
            } if copied == Some(dst) => (-by, None),
            _ => (0, None),
        };
        copied = copy;
        lowest = lowest.min(reached);
    }
    lowest
}

/// The source texts that the object's line numbers refer to. Their names begin in the crate's
/// folder, since the name of that folder has a version if the crate is from a registry.
pub const SOURCES: &[(&str, &str)] = &[
    ("src/programs.rs", include_str!("programs.rs")),
    ("src/programs/alive.rs", include_str!("programs/alive.rs")),
    ("src/programs/answer.rs", include_str!("programs/answer.rs")),
    (
        "src/programs/broadcast.rs",
        include_str!("programs/broadcast.rs"),
    ),
    (
        "src/programs/dispatch.rs",
        include_str!("programs/dispatch.rs"),
    ),
    ("src/programs/frames.rs", include_str!("programs/frames.rs")),
    ("src/programs/header.rs", include_str!("programs/header.rs")),
    (
        "src/programs/confirm.rs",
        include_str!("programs/confirm.rs"),
    ),
    (
        "src/programs/ingress.rs",
        include_str!("programs/ingress.rs"),
    ),
    ("src/programs/lookup.rs", include_str!("programs/lookup.rs")),
    ("src/programs/order.rs", include_str!("programs/order.rs")),
    (
        "src/programs/request.rs",
        include_str!("programs/request.rs"),
    ),
    ("src/programs/peer.rs", include_str!("programs/peer.rs")),
    (
        "src/programs/prepare.rs",
        include_str!("programs/prepare.rs"),
    ),
    (
        "src/programs/prepare_ok.rs",
        include_str!("programs/prepare_ok.rs"),
    ),
    (
        "src/programs/siphash.rs",
        include_str!("programs/siphash.rs"),
    ),
    ("src/programs/slice.rs", include_str!("programs/slice.rs")),
];

/// Counts one on this CPU.
#[track_caller]
fn count<'f, K: Kind>(f: Function<'f, K>, field: Field<Counters, u64>) {
    add(f, field, 1);
}

#[track_caller]
fn add<'f, K: Kind>(f: Function<'f, K>, field: Field<Counters, u64>, n: u64) {
    // The one entry always exists, but the verifier requires the test.
    let counters = COUNTERS.lookup(f, 0u32, || f.ret(XDP_PASS));
    counters.store(field, counters.load(field) + n);
}

/// Counts and ends the program.
#[track_caller]
fn leave<'f, K: Kind>(f: Function<'f, K>, field: Field<Counters, u64>, action: u32) {
    count(f, field);
    f.ret(action);
}

/// The words that the programs share with user space.
#[track_caller]
fn shared<'f, K: Kind>(f: Function<'f, K>) -> Ptr<'f, Shared> {
    SHARED.lookup(f, 0u32, || f.ret(XDP_PASS))
}

/// The tail, read by a fully ordered atomic.
#[track_caller]
fn ordered_tail<'f>(shared: Ptr<'f, Shared>) -> bpf_asm::builder::Val<'f, u64> {
    shared.fetch_add(Shared::tail, 0u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In an interpreter, a tail-called program runs on its caller's stack.
    #[test]
    fn dispatch_claims_the_stack_of_the_deepest_program_that_it_goes_on_in() {
        let depth = |name| {
            let of_hook = |hook| stack_bytes(&build_for(name, hook).unwrap().unwrap());
            of_hook(IngressHook::Xdp).max(of_hook(IngressHook::Tc))
        };
        let continued = Requests::ALL
            .jumps(Programs::ALL)
            .map(|(_, name)| depth(name));
        let deepest = continued.max().expect("dispatch continues somewhere");
        assert!(deepest > 0, "these programs use their stack");
        // The kernel rounds to 32 bytes.
        let dispatch = depth("dispatch");
        assert!(
            dispatch >= deepest.next_multiple_of(32),
            "dispatch {dispatch}, deepest {deepest}"
        );
    }

    #[test]
    fn every_file_of_the_programs_is_among_the_sources() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/src/programs");
        let files = std::fs::read_dir(folder).expect("the crate's own folder");
        for file in files {
            let name = file.expect("an entry").file_name();
            let name = format!("src/programs/{}", name.display());
            assert!(SOURCES.iter().any(|(known, _)| *known == name), "{name}");
        }
    }

    /// A registry's copy of this crate is in a folder like `electrode-fastpath-0.1.0`.
    #[test]
    fn sources_are_found_in_the_folder_of_a_published_crate_too() {
        assert!(SOURCES.iter().all(|(name, _)| name.starts_with("src/")));
    }
}
