//! Loads the lab's own programs, and attaches them to interfaces in its namespaces.

use std::ffi::CString;
use std::fmt::Display;

use aya::Ebpf;
use aya::programs::tc::{TcAttach, TcAttachType};
use aya::programs::xdp::XdpMode;
use aya::programs::{LinkOrder, ProgramError, SchedClassifier, Xdp};
use bpf_asm::asm::Assembler;
use bpf_asm::insn::Reg;
use bpf_asm::object::{self, Linked, Object};
use bpf_asm::program::{Program, ProgramKind};
use bpf_asm::verifier;

use crate::{LabError, namespace};

/// Verdict of XDP programs: pass the packet to the network stack.
const XDP_PASS: i32 = 2;

/// A loaded program. Dropping it detaches it everywhere.
#[derive(Debug)]
pub struct Loaded {
    name: String,
    kind: ProgramKind,
    ebpf: Ebpf,
}

impl Loaded {
    /// Loads a program with its maps.
    ///
    /// # Errors
    /// The program can't be made an object, or the kernel refuses it; the error has the verifier's
    /// message.
    pub fn new(program: Program) -> Result<Loaded, LabError> {
        let name = program.main.name.clone();
        let kind = program.kind;
        let loading = format!("loading the program {name}");
        let linked = object::link(&program).map_err(refused(&loading))?;
        let elf = Object::new("Dual MIT/GPL")
            .program(program)
            .to_elf()
            .map_err(refused(&loading))?;
        let mut ebpf = Ebpf::load(&elf).map_err(refused(&loading))?;
        match kind {
            ProgramKind::Xdp | ProgramKind::XdpFrags => {
                find::<Xdp>(&mut ebpf, &name)?
                    .load()
                    .map_err(rejected(&loading, &linked))?;
            }
            ProgramKind::Classifier => {
                find::<SchedClassifier>(&mut ebpf, &name)?
                    .load()
                    .map_err(rejected(&loading, &linked))?;
            }
            other => return Err(unattachable(&loading, other)),
        }
        Ok(Loaded { name, kind, ebpf })
    }

    /// The loader's handle, for access to the program's maps.
    pub fn ebpf(&mut self) -> &mut Ebpf {
        &mut self.ebpf
    }

    /// Attaches it to an interface in the namespace: XDP in native mode, a classifier to the
    /// egress.
    pub(crate) fn attach(&mut self, namespace: &str, interface: &str) -> Result<(), LabError> {
        let attaching = format!("attaching the program {} to {interface}", self.name);
        let interface = &CString::new(interface).map_err(refused(&attaching))?;
        namespace::run(namespace, || match self.kind {
            ProgramKind::Xdp | ProgramKind::XdpFrags => find::<Xdp>(&mut self.ebpf, &self.name)?
                .attach(interface, XdpMode::Driver)
                .map(drop)
                .map_err(refused(&attaching)),
            ProgramKind::Classifier => {
                // This fails if there is a clsact qdisc already. From Linux 6.6 on none is needed.
                let _ = aya::programs::tc::qdisc_add_clsact(interface);
                let program = find::<SchedClassifier>(&mut self.ebpf, &self.name)?;
                // It comes before existing programs, as another software's filter might.
                let first = TcAttach::Tcx {
                    attach_type: TcAttachType::Egress,
                    order: LinkOrder::first(),
                };
                let filter = TcAttach::Netlink {
                    parent: TcAttachType::Egress.into(),
                    options: aya::programs::tc::NlOptions {
                        priority: 1,
                        ..Default::default()
                    },
                };
                program
                    .attach(interface, first)
                    .or_else(|_| program.attach(interface, filter))
                    .map(drop)
                    .map_err(refused(&attaching))
            }
            other => Err(unattachable(&attaching, other)),
        })?
    }
}

/// The error for programs that don't attach to interfaces.
fn unattachable(doing: &str, kind: ProgramKind) -> LabError {
    LabError::Program {
        doing: doing.to_owned(),
        message: format!(
            "`{}` programs aren't attached to interfaces",
            kind.hook().section
        ),
    }
}

/// The names of the programs that TCX links attach to the egress.
pub(crate) fn egress_links(namespace: &str, interface: &str) -> Result<Vec<String>, LabError> {
    let asking = format!("asking for the links of {interface}");
    let interface = CString::new(interface).map_err(refused(&asking))?;
    let query = || SchedClassifier::query_tcx(&interface, TcAttachType::Egress);
    let (_, programs) = namespace::run(namespace, query)?.map_err(refused(&asking))?;
    let name =
        |program: &aya::programs::ProgramInfo| String::from_utf8_lossy(program.name()).into_owned();
    Ok(programs.iter().map(name).collect())
}

/// The program on every port of the switch. Without an XDP program on the other end of its veth
/// pair, a host's frames that leave by XDP_TX vanish silently.
pub(crate) fn pass() -> Result<Program, LabError> {
    let mut code = Assembler::new("lab_pass");
    code.mov64_imm(Reg::R0, XDP_PASS).exit();
    Ok(Program::new(
        ProgramKind::Xdp,
        code.finish()
            .map_err(refused("assembling the switch's program"))?,
    ))
}

/// A filter that accepts every packet, so that later programs see none.
pub(crate) fn accept() -> Result<Program, LabError> {
    /// TC_ACT_OK, and TCX_PASS.
    const OK: i32 = 0;
    let mut code = Assembler::new("lab_accept");
    code.mov64_imm(Reg::R0, OK).exit();
    Ok(Program::new(
        ProgramKind::Classifier,
        code.finish().map_err(refused("assembling a filter"))?,
    ))
}

/// For `map_err`: an error of a loader or an assembler, with all its causes.
pub(crate) fn refused<E: std::error::Error>(doing: &str) -> impl FnOnce(E) -> LabError {
    move |error| {
        let mut message = error.to_string();
        let mut cause = error.source();
        while let Some(error) = cause {
            message.push_str(": ");
            message.push_str(&error.to_string());
            cause = error.source();
        }
        LabError::Program {
            doing: doing.to_owned(),
            message,
        }
    }
}

/// For `map_err`: the error of a program that didn't load, with its Rust lines if the verifier
/// refused it.
fn rejected(doing: &str, linked: &Linked) -> impl FnOnce(ProgramError) -> LabError {
    move |error| match error {
        ProgramError::LoadError {
            io_error,
            verifier_log,
        } => LabError::Program {
            doing: doing.to_owned(),
            message: format!(
                "{io_error}; {}",
                verifier::explain(&verifier_log.to_string(), linked, &[])
            ),
        },
        other => refused(doing)(other),
    }
}

fn find<'a, P>(ebpf: &'a mut Ebpf, name: &str) -> Result<&'a mut P, LabError>
where
    &'a mut P: TryFrom<&'a mut aya::programs::Program, Error = ProgramError>,
{
    let program = ebpf
        .program_mut(name)
        .ok_or_else(|| missing(name, "gone"))?;
    program.try_into().map_err(|error| missing(name, error))
}

fn missing(name: &str, why: impl Display) -> LabError {
    LabError::Program {
        doing: format!("finding the program {name} in its own object"),
        message: why.to_string(),
    }
}
