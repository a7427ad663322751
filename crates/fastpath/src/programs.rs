//! The programs, and the maps that they share.
//!
//! `dispatch` is attached to XDP or to TC ingress. It continues in `prepare`, `slice`, `read_probe`, `prepare_ok`,
//! `alive`, `confirm` or `lookup` through a jump table, so that each can be left out. `broadcast` is attached to TC egress,
//! `order` to TC ingress, and `delivered` to the replica's socket. Their behaviour is specified in
//! docs/internals/fast-path.md, in the same order of steps as here.

mod alive;
mod answer;
mod broadcast;
mod checksum;
mod confirm;
mod delivered;
mod dispatch;
mod frames;
mod header;
mod helpers;
mod ingress;
mod lookup;
mod maps;
mod order;
mod peer;
mod prepare;
mod prepare_ok;
mod read_probe;
mod request;
mod siphash;
mod slice;

use bpf_asm::builder::{BuildError, Tc, Xdp};
use bpf_asm::insn::{AluOp, Insn, Reg, Source};
use bpf_asm::object::{Object, ObjectError};
use bpf_asm::program::{Program, ProgramKind};
use bpf_asm::target::Target;

pub use delivered::KEEP;

/// The parts of the fast path that may be left out. Programs of one part are loaded together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Programs {
    /// TC egress on the primary: one Prepare in, a copy per backup out.
    pub broadcast: bool,
    /// Ingress on the backups: store a Prepare, whole or in segments, and acknowledge it; confirm the view for reads.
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
    /// That of `read_probe`.
    ReadProbe,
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

/// A replica starts without the estimate of the verifier's work, which a test makes.
fn target() -> Target {
    Target::common().without_path_check()
}

/// The table of programs.
const TABLE: [Listed; 11] = [
    Listed {
        name: "dispatch",
        build: [dispatch::dispatch::<Xdp>, dispatch::dispatch::<Tc>],
        wanted: |of, _| of.prepare || of.prepare_ok,
        jump: None,
    },
    Listed {
        name: "prepare",
        build: [prepare::prepare::<Xdp>, prepare::prepare::<Tc>],
        wanted: |of, _| of.prepare,
        jump: Some(Jump::Prepare),
    },
    Listed {
        name: "slice",
        build: [slice::slice::<Xdp>, slice::slice::<Tc>],
        wanted: |of, _| of.prepare,
        jump: Some(Jump::Slice),
    },
    Listed {
        name: "read_probe",
        build: [read_probe::read_probe::<Xdp>, read_probe::read_probe::<Tc>],
        wanted: |of, _| of.prepare,
        jump: Some(Jump::ReadProbe),
    },
    Listed {
        name: "prepare_ok",
        build: [prepare_ok::prepare_ok::<Xdp>, prepare_ok::prepare_ok::<Tc>],
        wanted: |of, _| of.prepare_ok,
        jump: Some(Jump::PrepareOk),
    },
    Listed {
        name: "alive",
        build: [alive::alive::<Xdp>, alive::alive::<Tc>],
        wanted: |of, _| of.prepare_ok,
        jump: Some(Jump::Alive),
    },
    Listed {
        name: "broadcast",
        build: [broadcast::broadcast; 2],
        wanted: |of, _| of.broadcast,
        jump: None,
    },
    Listed {
        name: "delivered",
        build: [delivered::delivered; 2],
        wanted: |of, _| of.prepare || of.prepare_ok,
        jump: None,
    },
    Listed {
        name: "order",
        build: [order::order; 2],
        wanted: |_, of| of.writes,
        jump: None,
    },
    Listed {
        name: "confirm",
        build: [confirm::confirm::<Xdp>, confirm::confirm::<Tc>],
        wanted: |_, of| of.writes,
        jump: Some(Jump::Confirm),
    },
    Listed {
        name: "lookup",
        build: [lookup::lookup::<Xdp>, lookup::lookup::<Tc>],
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

/// The same for bpf-asm's interpreter and rbpf, which have no socket filters. `delivered` runs there as a TC program,
/// which has the same context and helpers, on a frame without VLAN tags.
///
/// # Errors
/// See [`ProgramsError`].
pub fn build_interpreted(name: &str, hook: IngressHook) -> Option<Result<Program, BuildError>> {
    let built = build_for(name, hook)?;
    Some(built.map(|mut program| {
        if program.kind == ProgramKind::SocketFilter {
            program.kind = ProgramKind::Classifier;
        }
        program
    }))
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
    // Those that answer no whole requests are always built, since the loader expects their maps.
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
pub const SOURCES: &[(&str, &str)] = {
    macro_rules! files {
        ($($name:literal)*) => {
            &[$((concat!("src/programs", $name, ".rs"), include_str!(concat!("programs", $name, ".rs")))),*]
        };
    }
    files!(
        "" "/alive" "/answer" "/broadcast" "/checksum" "/confirm" "/delivered" "/dispatch" "/frames" "/header"
        "/helpers" "/ingress" "/lookup" "/maps" "/order" "/peer" "/prepare" "/prepare_ok" "/read_probe" "/request" "/siphash" "/slice"
    )
};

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
    fn the_verifier_of_linux_6_1_can_follow_all_paths() {
        for hook in [IngressHook::Xdp, IngressHook::Tc] {
            let programs = NAMES.map(|name| build_for(name, hook).unwrap().unwrap());
            let costs = programs
                .iter()
                .filter_map(|it| Some((&it.main.name, bpf_asm::verifier::cost(&it.main)?)));
            for (name, cost) in costs {
                println!("{hook:?} {name}: {}", cost.instructions);
                assert!(
                    cost.instructions < bpf_asm::verifier::MOST_INSTRUCTIONS,
                    "{name}"
                );
            }
        }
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
