//! Loads the object's programs, fills the jump table, and attaches the XDP and TC programs. Each
//! error says what to do.

use std::io;
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::thread;
use std::time::Duration;

use aya::maps::{Map, MapData, PerCpuArray, ProgramArray, RingBuf};
use aya::programs::links::FdLink;
use aya::programs::tc::{SchedClassifierLink, TcAttach};
use aya::programs::{
    LinkOrder, Program, ProgramError, ProgramInfo, SchedClassifier, TcAttachType, TestRun,
    TestRunOptions, Xdp, XdpMode,
};
use aya::{Ebpf, EbpfError};
use bpf_asm::{object, verifier};
use electrode_fastpath::counters::Counters;
use electrode_fastpath::programs;

use crate::filter::Filter;
use crate::link::Link;
use crate::memory::Maps;
use crate::probe::{self, Foreign};
use crate::{Attachment, Hook, Programs, Ran, Requests, Size, missing_capabilities, uninterrupted};

/// Why the fast path can't be used here; each message says what to do.
#[derive(Debug, thiserror::Error)]
pub enum AttachError {
    /// There is no such interface.
    #[error("interface {0}: there is no such interface; `ip link` lists them")]
    NoInterface(String),
    /// The programs can't be built: a defect of this software.
    #[error("the programs can't be built: {0}")]
    Build(String),
    /// The process lacks the rights.
    #[error(
        "loading the programs needs CAP_BPF, CAP_NET_ADMIN and CAP_PERFMON (or root), and a kernel that allows bpf(): {0}"
    )]
    Permission(String),
    /// The process has the rights, and bpf() is denied nevertheless.
    #[error(
        "the system call bpf is denied, though this process has the capabilities; allow it in the unit's SystemCallFilter or the container's seccomp profile, and use no user namespace: {0}"
    )]
    Denied(String),
    /// The kernel refuses a program.
    #[error(
        "program {program}: the kernel refuses it (Linux 5.15 or later is needed; `electrode doctor` shows what is missing): {reason}"
    )]
    Load {
        /// The program.
        program: &'static str,
        /// The kernel's error, and the verifier's with the Rust lines that it is about.
        reason: String,
    },
    /// The kernel would interpret a program.
    #[error(
        "program {0}: the kernel didn't compile it, and interpreted programs that call each other can crash it: `sysctl -w net.core.bpf_jit_enable=1`, then start again"
    )]
    NotCompiled(&'static str),
    /// The maps can't be created or mapped.
    #[error("the fast path's maps: {0}")]
    Maps(String),
    /// The kernel doesn't answer questions about routes and neighbours.
    #[error("can't query routes and neighbours: {0}")]
    Neighbours(#[source] io::Error),
    /// The kernel doesn't report changes of IPsec policies.
    #[error(
        "can't watch the IPsec policies, which the programs would bypass (that needs CAP_NET_ADMIN and NETLINK_XFRM sockets): {0}"
    )]
    Policies(#[source] io::Error),
    /// Another XDP program is attached to the interface.
    #[error(
        "interface {interface} has another XDP program, {program}; `{removal}` removes it, and --hook tc runs beside it",
        removal = program.removal(interface)
    )]
    Occupied {
        /// The interface.
        interface: String,
        /// The program.
        program: Foreign,
    },
    /// The driver has no native XDP.
    #[error(
        "interface {interface}: its driver has no native XDP ({reason}); use --hook tc, or go without prepare and prepare_ok"
    )]
    NoNativeXdp {
        /// The interface.
        interface: String,
        /// The kernel's error.
        reason: String,
    },
    /// The attachment would outlive this process.
    #[error(
        "interface {0}: the kernel has no XDP links, so a program would outlive this process; `ip link set dev {0} xdp off`, and use Linux 5.15 or later"
    )]
    NoLink(String),
    /// The kernel refuses to attach a program to TC.
    #[error("interface {interface}: TC refuses the program: {reason}")]
    Tc {
        /// The interface.
        interface: String,
        /// The kernel's error.
        reason: String,
    },
}

/// Loads a program of a few instructions in place of the one with this name. It has the newest
/// instruction that the real programs use.
pub(crate) fn check_kernel(name: &'static str) -> Result<(), AttachError> {
    let mut ebpf = Ebpf::load(&probe::minimal().map_err(AttachError::Build)?).map_err(from_ebpf)?;
    ebpf.programs_mut()
        .try_for_each(|(_, program)| load(name, program))
}

/// Fails if the interface has an XDP program. That of a replica gets a second to disappear: the
/// kernel releases a killed process's state directory and its links in any order.
pub(crate) fn check_vacant(interface: &str) -> Result<(), AttachError> {
    for _ in 0..20 {
        if crate::link::Link::named(interface)?.xdp.is_none() {
            return Ok(());
        }
        match occupied(interface.to_owned()) {
            AttachError::Occupied { program, .. }
                if program.is_replica() || program == Foreign::unknown() => {}
            error => return Err(error),
        }
        thread::sleep(Duration::from_millis(50));
    }
    Err(occupied(interface.to_owned()))
}

/// What attaches a TC program. Dropping it detaches the program.
enum TcLink {
    Tcx { _link: SchedClassifierLink },
    Clsact { _filter: Filter },
}

/// The loaded object and its links. Dropping it detaches the programs.
pub(crate) struct Loaded {
    ebpf: Ebpf,
    programs: Programs,
    requests: Requests,
    /// The replica's own.
    address: SocketAddr,
    _jumps: Option<ProgramArray<MapData>>,
    _xdp: Option<FdLink>,
    /// That of `dispatch` at TC ingress.
    _dispatch: Option<TcLink>,
    _tc: Option<TcLink>,
    /// That of `order`.
    _ingress: Option<TcLink>,
}

impl Loaded {
    /// Loads those programs of an object that `programs` asks for.
    pub(crate) fn load(
        programs: Programs,
        requests: Requests,
        object: &[u8],
        address: SocketAddr,
    ) -> Result<Loaded, AttachError> {
        let mut ebpf = Ebpf::load(object).map_err(from_ebpf)?;
        load_together(&mut ebpf, requests.names(programs).collect())?;
        let jumps = if programs.prepare || programs.prepare_ok {
            let map = take(&mut ebpf, "programs")?;
            let mut jumps = ProgramArray::try_from(map).map_err(from_map)?;
            for (at, name) in requests.jumps(programs) {
                let program = ebpf.program(name);
                let program =
                    program.ok_or_else(|| AttachError::Build(format!("no program {name}")))?;
                let fd = program.fd().map_err(|error| refused(name, &error))?;
                jumps.set(at as u32, fd, 0).map_err(from_map)?;
            }
            Some(jumps)
        } else {
            None
        };
        Ok(Loaded {
            ebpf,
            programs,
            requests,
            address,
            _ingress: None,
            _jumps: jumps,
            _xdp: None,
            _dispatch: None,
            _tc: None,
        })
    }

    /// Maps the shared memory.
    pub(crate) fn maps(&self) -> Result<Maps, AttachError> {
        let array = |name: &str| match self.ebpf.map(name) {
            Some(Map::Array(data) | Map::RingBuf(data)) => Ok(data.fd()),
            _ => Err(AttachError::Maps(format!("no map {name}"))),
        };
        Maps::map(
            array("shared")?,
            array("slots")?,
            array("heard")?,
            array("targets")?,
            (self.requests != Requests::NONE)
                .then(|| array("delegated"))
                .transpose()?,
            array("ring")?,
        )
        .map_err(|error| AttachError::Maps(error.to_string()))
    }

    pub(crate) fn ring(&mut self) -> Result<RingBuf<MapData>, AttachError> {
        RingBuf::try_from(take(&mut self.ebpf, "ring")?).map_err(from_map)
    }

    pub(crate) fn counters(
        &mut self,
    ) -> Result<PerCpuArray<MapData, [u64; Counters::LEN]>, AttachError> {
        PerCpuArray::try_from(take(&mut self.ebpf, "counters")?).map_err(from_map)
    }

    /// Attaches `dispatch`, if it is loaded, to the interface with this index. The maps
    /// must be filled before.
    pub(crate) fn attach_dispatch(
        &mut self,
        index: u32,
        allow_generic: bool,
        attachment: &mut Attachment,
    ) -> Result<(), AttachError> {
        if let Some(Program::SchedClassifier(_)) =
            self.ebpf.program("dispatch").filter(|_| self.dispatches())
        {
            (self._dispatch, attachment.ingress) = (None, Hook::Off);
            let (link, hook) =
                self.link_tc("dispatch", TcAttachType::Ingress, &attachment.interface)?;
            (self._dispatch, attachment.ingress) = (Some(link), hook);
        } else if self.dispatches() {
            let (link, hook) = self.link_xdp(&attachment.interface, index, allow_generic)?;
            (self._xdp, attachment.ingress) = (Some(link), hook);
        }
        Ok(())
    }

    /// Attaches `broadcast` and `order`, if they are loaded, in place of their earlier attachments.
    pub(crate) fn attach_tc(&mut self, attachment: &mut Attachment) -> Result<(), AttachError> {
        if self.programs.broadcast {
            (self._ingress, self._tc, attachment.tc) = (None, None, Hook::Off);
            let (link, hook) =
                self.link_tc("broadcast", TcAttachType::Egress, &attachment.interface)?;
            (self._tc, attachment.tc) = (Some(link), hook);
        }
        if self.requests.writes {
            match self.link_tc("order", TcAttachType::Ingress, &attachment.interface) {
                Ok((link, _)) => self._ingress = Some(link),
                Err(error) => tracing::warn!("user space orders all writes: {error}"),
            }
        }
        Ok(())
    }

    /// Attaches `delivered`, if it is loaded, until the socket is closed.
    pub(crate) fn attach_delivered(&self, socket: BorrowedFd<'_>) -> Result<(), AttachError> {
        let loaded = self.ebpf.program("delivered").filter(|_| self.dispatches());
        let Some(Program::SocketFilter(program)) = loaded else {
            return Ok(());
        };
        program
            .attach(socket)
            .map_err(|error| refused("delivered", &error))
    }

    fn dispatches(&self) -> bool {
        self.programs.prepare || self.programs.prepare_ok
    }

    /// Whether `order` is attached.
    pub(crate) fn orders(&self) -> bool {
        self._ingress.is_some()
    }

    /// Detaches all programs. They stay loaded, and keep their memory.
    pub(crate) fn detach(&mut self, attachment: &mut Attachment) {
        (self._ingress, self._dispatch) = (None, None);
        (self._xdp, attachment.ingress) = (None, Hook::Off);
        (self._tc, attachment.tc) = (None, Hook::Off);
    }

    /// The kernel's id of `dispatch`, if it is loaded for XDP.
    pub(crate) fn xdp_id(&self) -> Option<u32> {
        let program = self
            .ebpf
            .program("dispatch")
            .filter(|it| matches!(it, Program::Xdp(_)))?;
        Some(program.info().ok()?.id())
    }

    /// Runs a program by BPF_PROG_TEST_RUN.
    pub(crate) fn run(&self, name: &str, frame: &[u8], repeat: u32) -> io::Result<Ran> {
        let mut out = vec![0; frame.len() + 512];
        let options = TestRunOptions {
            data_in: Some(frame),
            data_out: Some(&mut out),
            repeat,
            ..TestRunOptions::default()
        };
        let result = match self.ebpf.program(name) {
            Some(Program::Xdp(program)) => program.test_run(options),
            Some(Program::SchedClassifier(program)) => program.test_run(options),
            _ => return Err(no_program(name)),
        }
        .map_err(|error| io::Error::other(chain(&error)))?;
        out.truncate(result.data_size_out as usize);
        Ok(Ran {
            verdict: result.return_value,
            frame: out,
            time: result.duration,
        })
    }

    /// The size of a loaded program.
    pub(crate) fn size(&self, name: &str) -> io::Result<Size> {
        let program = self.ebpf.program(name).ok_or_else(|| no_program(name))?;
        let info = program
            .info()
            .map_err(|error| io::Error::other(chain(&error)))?;
        let missing = || io::Error::other("the kernel doesn't report it");
        Ok(Size {
            instructions: info.size_translated().ok_or_else(missing)? / 8,
            native_bytes: info.size_jitted(),
            verified: info.verified_instruction_count().ok_or_else(missing)?,
        })
    }

    fn link_xdp(
        &mut self,
        name: &str,
        interface: u32,
        allow_generic: bool,
    ) -> Result<(FdLink, Hook), AttachError> {
        let name = || name.to_owned();
        let program: &mut Xdp = program_of(&mut self.ebpf, "dispatch")?;
        let no_xdp = |error| AttachError::NoNativeXdp {
            interface: name(),
            reason: chain(&error),
        };
        let (attached, hook) = match program.attach(interface, XdpMode::Driver) {
            Err(error) if allow_generic && !is_occupied(&error) => {
                tracing::warn!(%error, interface = name(), "no native XDP; using generic XDP, which is slower");
                (program.attach(interface, XdpMode::Skb), Hook::Generic)
            }
            attached => (attached, Hook::Native),
        };
        let id = match attached {
            Err(error) if is_occupied(&error) => return Err(occupied(name())),
            attached => attached.map_err(no_xdp)?,
        };
        let link = program.take_link(id).map_err(no_xdp)?;
        // aya falls back to an attachment by netlink without an error, and that one would outlive
        // this process.
        let link = FdLink::try_from(link).map_err(|_| AttachError::NoLink(name()))?;
        Ok((link, hook))
    }

    fn link_tc(
        &mut self,
        name: &'static str,
        direction: TcAttachType,
        interface: &str,
    ) -> Result<(TcLink, Hook), AttachError> {
        let program: &mut SchedClassifier = program_of(&mut self.ebpf, name)?;
        // Ours pass on all that isn't theirs, and a program in front of them might not.
        let first = TcAttach::Tcx {
            attach_type: direction,
            order: LinkOrder::first(),
        };
        let id = program.attach(Link::named(interface)?.index, first);
        match id.and_then(|id| program.take_link(id)) {
            Ok(link) => Ok((TcLink::Tcx { _link: link }, Hook::Tcx)),
            // Kernels before 6.6 don't know TCX links.
            Err(tcx) => {
                tracing::debug!(error = chain(&tcx), "no TCX link; using clsact");
                let program = program.fd().map_err(|error| refused(name, &error))?;
                let filter = Filter::attach((name, program), (interface, direction), self.address)?;
                Ok((TcLink::Clsact { _filter: filter }, Hook::Clsact))
            }
        }
    }
}

fn no_program(name: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("no program {name}"))
}

pub(crate) fn take(ebpf: &mut Ebpf, name: &str) -> Result<Map, AttachError> {
    ebpf.take_map(name)
        .ok_or_else(|| AttachError::Maps(format!("no map {name}")))
}

pub(crate) fn program_of<'e, P>(ebpf: &'e mut Ebpf, name: &'static str) -> Result<P, AttachError>
where
    P: TryFrom<&'e mut Program, Error = ProgramError>,
{
    let program = ebpf
        .program_mut(name)
        .ok_or_else(|| AttachError::Build(format!("no program {name}")))?;
    program.try_into().map_err(|error| refused(name, &error))
}

/// Loads the programs at the same time, each in a thread: the kernel's verifier takes some tenths of
/// a second for each.
fn load_together(ebpf: &mut Ebpf, wanted: Vec<&'static str>) -> Result<(), AttachError> {
    thread::scope(|scope| {
        let mut loading = Vec::new();
        for (name, program) in ebpf.programs_mut() {
            if let Some(name) = wanted.iter().copied().find(|wanted| *wanted == name) {
                let thread = thread::Builder::new().name(format!("load {name}"));
                let started = thread.spawn_scoped(scope, move || load(name, program));
                loading.push(started.map_err(|error| AttachError::Load {
                    program: name,
                    reason: format!("no thread for the verifier: {error}"),
                })?);
            }
        }
        let loaded = loading.into_iter().map(|thread| match thread.join() {
            Ok(loaded) => loaded,
            Err(panic) => std::panic::resume_unwind(panic),
        });
        loaded.collect()
    })
}

pub(crate) fn load(name: &'static str, program: &mut Program) -> Result<(), AttachError> {
    let loaded = uninterrupted::load(|| match program {
        Program::Xdp(program) => program.load(),
        Program::SchedClassifier(program) => program.load(),
        Program::SocketFilter(program) => program.load(),
        _ => Err(ProgramError::UnexpectedProgramType),
    });
    loaded.map_err(|error| refused(name, &error))?;
    compiled(name, program.info())
}

/// Refuses a loaded program that the kernel would interpret. The kernel decides that when it loads
/// the program, so a program that passes stays compiled even if the setting changes later.
///
/// From Linux 6.10 on, the interpreter gives a tail-called program only the stack of its caller,
/// and the machine panics. The setting itself isn't read: only the first network namespace has it,
/// and the JIT compiler may fail on a single program.
fn compiled(
    name: &'static str,
    info: Result<ProgramInfo, ProgramError>,
) -> Result<(), AttachError> {
    let info = info.map_err(|error| refused(name, &error))?;
    if_compiled(name, info.size_jitted())
}

fn if_compiled(name: &'static str, native_bytes: u32) -> Result<(), AttachError> {
    if native_bytes == 0 {
        return Err(AttachError::NotCompiled(name));
    }
    Ok(())
}

fn refused(program: &'static str, error: &ProgramError) -> AttachError {
    match error {
        ProgramError::LoadError {
            io_error,
            verifier_log,
        } => {
            if io_error.kind() == io::ErrorKind::PermissionDenied
                && verifier_log.to_string().trim().is_empty()
            {
                return forbidden(io_error.to_string(), missing_capabilities());
            }
            AttachError::Load {
                program,
                reason: format!("{io_error}; {}", told(program, &verifier_log.to_string())),
            }
        }
        other => AttachError::Load {
            program,
            reason: chain(other),
        },
    }
}

/// The verifier's log in some twenty lines, with the program's Rust lines; only its complaint, if
/// there is no such program.
fn told(program: &str, log: &str) -> String {
    let built = programs::build(program).and_then(Result::ok);
    match built.and_then(|program| object::link(&program).ok()) {
        Some(linked) => verifier::explain(log, &linked, programs::SOURCES).to_string(),
        None => verifier::complaint(log).unwrap_or_default(),
    }
}

pub(crate) fn is_occupied(error: &ProgramError) -> bool {
    is(error, nix::errno::Errno::EBUSY) || is(error, nix::errno::Errno::EEXIST)
}

/// The error for an interface with another XDP program.
fn occupied(interface: String) -> AttachError {
    let found = probe::interface(&interface).ok().flatten();
    let program = found.and_then(|found| found.xdp_program);
    AttachError::Occupied {
        interface,
        // It may have gone meanwhile.
        program: program.unwrap_or_else(Foreign::unknown),
    }
}

/// Whether the error was caused by this error number.
fn is(error: &(dyn std::error::Error + 'static), code: nix::errno::Errno) -> bool {
    let mut source = Some(error);
    while let Some(error) = source {
        if let Some(io) = error.downcast_ref::<io::Error>() {
            return io.raw_os_error() == Some(code as i32);
        }
        source = error.source();
    }
    false
}

/// Whether the kernel refused for lack of a permission. Only the text shows that: aya's transparent
/// wrappers hide some error numbers from the chain of sources.
pub(crate) fn is_forbidden(error: &dyn std::error::Error) -> bool {
    let text = chain(error);
    text.contains("Operation not permitted") || text.contains("Permission denied")
}

pub(crate) fn from_ebpf(error: EbpfError) -> AttachError {
    let text = chain(&error);
    if is_forbidden(&error) {
        forbidden(text, missing_capabilities())
    } else {
        AttachError::Maps(text)
    }
}

/// bpf() isn't permitted. A process that lacks no capability has to look elsewhere for the reason.
fn forbidden(reason: String, missing: Option<Vec<&str>>) -> AttachError {
    match missing {
        Some(missing) if missing.is_empty() => AttachError::Denied(reason),
        _ => AttachError::Permission(reason),
    }
}

pub(crate) fn from_map(error: aya::maps::MapError) -> AttachError {
    AttachError::Maps(chain(&error))
}

/// An error with its causes, in one line.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        source = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_the_kernel_would_interpret_is_refused_with_the_command_that_helps() {
        let error = if_compiled("prepare", 0).unwrap_err().to_string();
        assert!(error.starts_with("program prepare: "), "{error}");
        assert!(
            error.contains("sysctl -w net.core.bpf_jit_enable=1"),
            "{error}"
        );
        assert!(if_compiled("prepare", 1).is_ok());
    }

    #[test]
    fn a_process_that_has_the_capabilities_is_told_to_look_at_its_filters() {
        let said = |missing| forbidden("not permitted".into(), missing).to_string();
        assert!(said(Some(vec![])).contains("SystemCallFilter"));
        for missing in [Some(vec!["CAP_BPF"]), None] {
            assert!(said(missing).contains("needs CAP_BPF"));
        }
    }
}
