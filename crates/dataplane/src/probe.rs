//! Finds out what the running kernel supports by loading tiny programs. A version number would only
//! suggest it.
//!
//! There is one program per instruction or helper that the fast path uses, so that a refusal names
//! the one missing feature. Nothing stays behind: programs and maps are freed when their probe
//! ends, and [`xdp`] and [`tcx`] detach the programs that they attach.

mod foreign;
mod interface;

use aya::programs::{ProgramError, SchedClassifier, SocketFilter, Xdp};
use aya::{Ebpf, EbpfError};
use bpf_asm::asm::Assembler;
use bpf_asm::insn::Reg;
use bpf_asm::object::Object;
use bpf_asm::program::{MapDef, MapType, Program, ProgramKind};

use crate::attach::{chain, is_forbidden};
use crate::memory::Pages;
use crate::uninterrupted;

pub use foreign::Foreign;
pub use interface::{
    Attachable, Interface, Neighbour, check_egress, has_xdp_frags, interface, tcx, xdp,
};

/// The result of a probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The kernel accepts it.
    Works,
    /// The kernel refuses it; its reason.
    Missing(String),
    /// This process isn't allowed to load programs.
    Forbidden,
}

/// An instruction, helper or map type, and the result of its probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Feature {
    /// Its name, for example `64-bit atomic fetch-add`.
    pub name: &'static str,
    /// The programs that need it, separated by `, `.
    pub needed_by: &'static str,
    /// The result.
    pub outcome: Outcome,
}

/// Probes each feature that the fast path's programs need.
#[must_use]
pub fn features() -> Vec<Feature> {
    PROBES
        .iter()
        .map(|probe| Feature {
            name: probe.name,
            needed_by: probe.needed_by,
            outcome: probe.ask(),
        })
        .collect()
}

/// A program of a few instructions, and the map that it uses.
struct Probe {
    name: &'static str,
    needed_by: &'static str,
    kind: ProgramKind,
    map: Option<(MapType, u32)>,
    /// Emits the program, without its return.
    code: fn(&mut Assembler),
}

/// The name of a probe's map.
const MAP: &str = "probe_map";
const BPF_F_MMAPABLE: u32 = 1 << 10;
const XDP_PASS: i32 = 2;
/// Offset of `mark` in `struct __sk_buff`.
const SKB_MARK: i16 = 8;

// Numbers of the helpers in linux/bpf.h.
const MAP_LOOKUP_ELEM: u32 = 1;
const KTIME_GET_NS: u32 = 5;
const L4_CSUM_REPLACE: u32 = 11;
const TAIL_CALL: u32 = 12;
const CLONE_REDIRECT: u32 = 13;
const SKB_STORE_BYTES: u32 = 9;
const REDIRECT: u32 = 23;
const SKB_LOAD_BYTES: u32 = 26;
const SKB_CHANGE_TAIL: u32 = 38;
const SKB_PULL_DATA: u32 = 39;
const KTIME_GET_BOOT_NS: u32 = 125;
const KTIME_GET_COARSE_NS: u32 = 160;
const SKB_LOAD_BYTES_RELATIVE: u32 = 68;
const XDP_ADJUST_HEAD: u32 = 44;
const XDP_ADJUST_TAIL: u32 = 65;
const RINGBUF_OUTPUT: u32 = 130;
const RINGBUF_RESERVE: u32 = 131;
const RINGBUF_SUBMIT: u32 = 132;
const RINGBUF_QUERY: u32 = 134;

const RING: Option<(MapType, u32)> = Some((MapType::RingBuf, 0));
const ALL: &str = "dispatch, prepare, prepare_ok, alive, broadcast";

const PROBES: &[Probe] = &[
    xdp_probe("XDP program", ALL, None, |_| {}),
    xdp_probe("64-bit atomic fetch-add", ALL, None, |a| {
        a.st_dw(Reg::R10, -8, 0).mov64_imm(Reg::R1, 1);
        a.fetch_add64(Reg::R10, -8, Reg::R1);
    }),
    xdp_probe(
        "64-bit atomic compare-and-exchange",
        "prepare, prepare_ok",
        None,
        exchange,
    ),
    xdp_probe(
        "bounded loop",
        "prepare, prepare_ok, broadcast",
        None,
        |a| {
            let again = a.label();
            a.mov64_imm(Reg::R1, 0).bind(again).add64_imm(Reg::R1, 1);
            a.jlt64_imm(Reg::R1, 64, again);
        },
    ),
    xdp_probe("ring buffer reserve and submit", "prepare", RING, |a| {
        let full = a.label();
        a.load_map(Reg::R1, MAP)
            .mov64_imm(Reg::R2, 16)
            .mov64_imm(Reg::R3, 0);
        a.call(RINGBUF_RESERVE).jeq64_imm(Reg::R0, 0, full);
        a.st_dw(Reg::R0, 0, 1).st_dw(Reg::R0, 8, 2);
        a.mov64(Reg::R1, Reg::R0)
            .mov64_imm(Reg::R2, 0)
            .call(RINGBUF_SUBMIT);
        a.bind(full);
    }),
    xdp_probe("ring buffer output", "prepare_ok", RING, |a| {
        a.st_dw(Reg::R10, -8, 0).load_map(Reg::R1, MAP);
        a.mov64(Reg::R2, Reg::R10).add64_imm(Reg::R2, -8);
        a.mov64_imm(Reg::R3, 8)
            .mov64_imm(Reg::R4, 0)
            .call(RINGBUF_OUTPUT);
    }),
    xdp_probe("ring buffer query", "prepare", RING, |a| {
        a.load_map(Reg::R1, MAP)
            .mov64_imm(Reg::R2, 0)
            .call(RINGBUF_QUERY);
    }),
    xdp_probe(
        "tail call",
        "dispatch",
        Some((MapType::ProgArray, 0)),
        |a| {
            a.load_map(Reg::R2, MAP)
                .mov64_imm(Reg::R3, 0)
                .call(TAIL_CALL);
        },
    ),
    xdp_probe("xdp_adjust_tail", "prepare", None, |a| {
        a.mov64_imm(Reg::R2, 0).call(XDP_ADJUST_TAIL);
    }),
    xdp_probe("xdp_adjust_head", "lookup", None, |a| {
        a.mov64_imm(Reg::R2, 0).call(XDP_ADJUST_HEAD);
    }),
    xdp_probe("ktime_get_ns", "prepare, prepare_ok, alive", None, |a| {
        a.call(KTIME_GET_NS);
    }),
    xdp_probe(
        "per-CPU array",
        ALL,
        Some((MapType::PerCpuArray, 0)),
        look_up,
    ),
    xdp_probe(
        "array mapped into memory",
        ALL,
        Some((MapType::Array, BPF_F_MMAPABLE)),
        look_up,
    ),
    xdp_probe("ktime_get_boot_ns", "order, lookup", None, |a| {
        a.call(KTIME_GET_BOOT_NS);
    }),
    xdp_probe("ktime_get_coarse_ns", "dispatch, delivered", None, |a| {
        a.call(KTIME_GET_COARSE_NS);
    }),
    Probe {
        name: "socket filter that reads the IP header",
        needed_by: "delivered",
        kind: ProgramKind::SocketFilter,
        map: None,
        code: |a| {
            a.st_dw(Reg::R10, -8, 0).mov64_imm(Reg::R2, 0);
            a.mov64(Reg::R3, Reg::R10).add64_imm(Reg::R3, -8);
            a.mov64_imm(Reg::R4, 8).mov64_imm(Reg::R5, 1);
            a.call(SKB_LOAD_BYTES_RELATIVE);
        },
    },
    Probe {
        needed_by: "order",
        ..tc_probe("helpers that rewrite and redirect a packet", rewrite)
    },
    tc_probe("TC program", |_| {}),
    tc_probe("clone_redirect", |a| {
        a.mov64_imm(Reg::R2, 1)
            .mov64_imm(Reg::R3, 0)
            .call(CLONE_REDIRECT);
    }),
    tc_probe("l4_csum_replace", |a| {
        a.mov64_imm(Reg::R2, 40)
            .mov64_imm(Reg::R3, 0)
            .mov64_imm(Reg::R4, 0);
        a.mov64_imm(Reg::R5, 2).call(L4_CSUM_REPLACE);
    }),
    tc_probe("packet mark", |a| {
        a.mov64_imm(Reg::R2, 1).stx_w(Reg::R1, SKB_MARK, Reg::R2);
    }),
];

const fn xdp_probe(
    name: &'static str,
    needed_by: &'static str,
    map: Option<(MapType, u32)>,
    code: fn(&mut Assembler),
) -> Probe {
    Probe {
        name,
        needed_by,
        kind: ProgramKind::Xdp,
        map,
        code,
    }
}

const fn tc_probe(name: &'static str, code: fn(&mut Assembler)) -> Probe {
    Probe {
        name,
        needed_by: "broadcast",
        kind: ProgramKind::Classifier,
        map: None,
        code,
    }
}

fn exchange(a: &mut Assembler) {
    a.st_dw(Reg::R10, -8, 0)
        .mov64_imm(Reg::R0, 0)
        .mov64_imm(Reg::R1, 1);
    a.cmpxchg64(Reg::R10, -8, Reg::R1);
}

fn rewrite(a: &mut Assembler) {
    a.mov64(Reg::R6, Reg::R1).st_dw(Reg::R10, -8, 0);
    for helper in [SKB_LOAD_BYTES, SKB_STORE_BYTES] {
        a.mov64(Reg::R1, Reg::R6).mov64_imm(Reg::R2, 0);
        a.mov64(Reg::R3, Reg::R10).add64_imm(Reg::R3, -8);
        a.mov64_imm(Reg::R4, 8).mov64_imm(Reg::R5, 0).call(helper);
    }
    a.mov64(Reg::R1, Reg::R6).mov64_imm(Reg::R2, 64);
    a.mov64_imm(Reg::R3, 0).call(SKB_CHANGE_TAIL);
    a.mov64(Reg::R1, Reg::R6).mov64_imm(Reg::R2, 64);
    a.call(SKB_PULL_DATA);
    a.mov64_imm(Reg::R1, 1).mov64_imm(Reg::R2, 0).call(REDIRECT);
}

fn look_up(a: &mut Assembler) {
    a.st_w(Reg::R10, -4, 0).load_map(Reg::R1, MAP);
    a.mov64(Reg::R2, Reg::R10)
        .add64_imm(Reg::R2, -4)
        .call(MAP_LOOKUP_ELEM);
}

impl Probe {
    fn ask(&self) -> Outcome {
        match self.load() {
            Ok(()) => Outcome::Works,
            Err(Refusal::Forbidden) => Outcome::Forbidden,
            Err(Refusal::Because(reason)) => Outcome::Missing(reason),
        }
    }

    fn load(&self) -> Result<(), Refusal> {
        let mut maps = Vec::new();
        if let Some((map_type, flags)) = self.map {
            let (key_size, value_size, max_entries) = match map_type {
                MapType::RingBuf => (0, 0, 1 << 16),
                MapType::ProgArray => (4, 4, 1),
                _ => (4, 8, 1),
            };
            let name = MAP.to_owned();
            maps.push(
                MapDef::new(name, map_type, [key_size, value_size], max_entries).with_flags(flags),
            );
        }
        let ebpf = load(self.kind, maps, self.code)?;
        if let Some((_, BPF_F_MMAPABLE)) = self.map
            && let Some(aya::maps::Map::Array(array)) = ebpf.map(MAP)
        {
            let page = rustix::param::page_size();
            Pages::map(std::os::fd::AsFd::as_fd(array.fd()), page, 0, true)
                .map_err(|error| Refusal::Because(format!("mmap: {error}")))?;
        }
        Ok(())
    }
}

/// Why a probe's program wasn't loaded.
enum Refusal {
    Forbidden,
    Because(String),
}

/// The name of a probe's program.
const PROGRAM: &str = "probe";

/// An object with one tiny XDP program that needs Linux 5.12 or later.
pub(crate) fn minimal() -> Result<Vec<u8>, String> {
    object(ProgramKind::Xdp, Vec::new(), exchange)
}

/// An object with a program that runs `code` and passes the packet on.
fn object(
    kind: ProgramKind,
    maps: Vec<MapDef>,
    code: fn(&mut Assembler),
) -> Result<Vec<u8>, String> {
    let mut a = Assembler::new(PROGRAM);
    code(&mut a);
    let verdict = if kind == ProgramKind::Classifier {
        TCX_NEXT
    } else {
        XDP_PASS
    };
    a.mov64_imm(Reg::R0, verdict).exit();
    let main = a.finish().map_err(|error| error.to_string())?;
    let program = Program::new(kind, main).with_maps(maps);
    // The licence of the real programs, since some helpers require it.
    let object = Object::new("Dual MIT/GPL").program(program).to_elf();
    object.map_err(|error| error.to_string())
}

/// Loads the program of such an [`object`].
fn load(kind: ProgramKind, maps: Vec<MapDef>, code: fn(&mut Assembler)) -> Result<Ebpf, Refusal> {
    let object = object(kind, maps, code).map_err(Refusal::Because)?;
    let mut ebpf = Ebpf::load(&object).map_err(|error| from_ebpf(&error))?;
    let program = ebpf.program_mut(PROGRAM).ok_or(Refusal::Forbidden)?;
    match kind {
        ProgramKind::Classifier => {
            <&mut SchedClassifier>::try_from(program).and_then(|p| uninterrupted::load(|| p.load()))
        }
        ProgramKind::SocketFilter => {
            <&mut SocketFilter>::try_from(program).and_then(|p| uninterrupted::load(|| p.load()))
        }
        _ => <&mut Xdp>::try_from(program).and_then(|p| uninterrupted::load(|| p.load())),
    }
    .map_err(|error| from_program(&error))?;
    Ok(ebpf)
}

/// `TCX_NEXT`, alias `TC_ACT_UNSPEC`: the next program decides.
const TCX_NEXT: i32 = -1;

fn from_ebpf(error: &EbpfError) -> Refusal {
    if is_forbidden(error) {
        Refusal::Forbidden
    } else {
        Refusal::Because(chain(error))
    }
}

fn from_program(error: &ProgramError) -> Refusal {
    let ProgramError::LoadError {
        io_error,
        verifier_log,
    } = error
    else {
        return Refusal::Because(chain(error));
    };
    match bpf_asm::verifier::complaint(&verifier_log.to_string()) {
        Some(line) => Refusal::Because(format!("{io_error}: {line}")),
        None if io_error.kind() == std::io::ErrorKind::PermissionDenied => Refusal::Forbidden,
        None => Refusal::Because(io_error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use bpf_asm::insn::Insn;

    use super::*;

    #[test]
    fn helpers_have_the_numbers_of_their_names() {
        for (number, name) in [
            (MAP_LOOKUP_ELEM, "map_lookup_elem"),
            (KTIME_GET_NS, "ktime_get_ns"),
            (L4_CSUM_REPLACE, "l4_csum_replace"),
            (TAIL_CALL, "tail_call"),
            (CLONE_REDIRECT, "clone_redirect"),
            (XDP_ADJUST_TAIL, "xdp_adjust_tail"),
            (RINGBUF_OUTPUT, "ringbuf_output"),
            (RINGBUF_RESERVE, "ringbuf_reserve"),
            (RINGBUF_SUBMIT, "ringbuf_submit"),
            (RINGBUF_QUERY, "ringbuf_query"),
        ] {
            assert_eq!(Insn::helper_name(number), Some(name));
        }
    }

    /// Every helper that a real program calls is probed. Otherwise the kernel could refuse a
    /// program for a reason that no probe names.
    #[test]
    fn every_helper_of_the_real_programs_is_probed() {
        let helpers = |insns: &[Insn]| -> Vec<u32> {
            let call = |insn: &Insn| match insn {
                Insn::Call { helper } => Some(*helper),
                _ => None,
            };
            insns.iter().filter_map(call).collect()
        };
        let mut probed = vec![133]; // ringbuf_discard came with submit, in one commit of Linux 5.8.
        for probe in PROBES {
            let mut a = Assembler::new(PROGRAM);
            (probe.code)(&mut a);
            a.exit();
            probed.extend(helpers(&a.finish().unwrap().insns));
        }
        for name in electrode_fastpath::programs::NAMES {
            let program = electrode_fastpath::programs::build(name).unwrap().unwrap();
            for helper in helpers(&program.main.insns) {
                let called = Insn::helper_name(helper);
                assert!(probed.contains(&helper), "{name} calls {called:?}");
            }
        }
    }

    #[test]
    fn a_program_that_the_verifier_refuses_is_missing_with_its_words() {
        let probe = xdp_probe("reads r9 before it is written", ALL, None, |a| {
            a.mov64(Reg::R0, Reg::R9);
        });
        match probe.ask() {
            Outcome::Missing(reason) => assert!(reason.contains("R9 !read_ok"), "{reason}"),
            Outcome::Forbidden => electrode_testkit::skip("needs root"),
            Outcome::Works => panic!("no kernel takes this"),
        }
    }
}
