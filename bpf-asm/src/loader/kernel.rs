//! Loading and attaching by aya.

use std::any::Any;
use std::cell::OnceCell;
use std::fs::File;
use std::io::{ErrorKind, Read};
use std::num::NonZeroU32;
use std::path::Path;

use aya::programs::perf_event::{PerfEventConfig, PerfEventScope, SamplePolicy, SoftwareEvent};
use aya::programs::uprobe::{UProbeAttachPoint, UProbeScope};
use aya::programs::{
    CgroupAttachMode, CgroupSkbAttachType, Program, ProgramError, TcAttachType, TestRun,
    TestRunOptions, XdpMode,
};
use aya::util::KernelVersion;
use aya::{Btf, Ebpf, EbpfLoader};

use super::ToolError;
use super::error::Cause;
use super::place::Place;
use crate::btf::Reader;
use crate::object::{Object, link};
use crate::verifier;

const KERNEL_TYPES: &str = "/sys/kernel/btf/vmlinux";
/// The most bytes by which a program can grow a packet in a test run.
const MOST_GROWTH_BYTES: usize = 1 << 16;

pub(super) fn load_object(mut object: Object, source: (&str, &str)) -> Result<Ebpf, ToolError> {
    let unreadable = |cause: Cause| ToolError::failed(format!("read {KERNEL_TYPES}"), cause);
    match std::fs::read(KERNEL_TYPES) {
        Ok(bytes) => {
            let types = Reader::new(&bytes).map_err(|error| unreadable(error.into()))?;
            object.check_fields(&types)?;
            object = object.resolve_kfuncs(&types)?;
        }
        // Programs that use none of the kernel's types load without them.
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(unreadable(error.into())),
    }
    // aya has no type for task storage, but it can create the map.
    let loaded = EbpfLoader::new()
        .allow_unsupported_maps()
        .load(&object.to_elf()?);
    let mut ebpf = loaded.map_err(|error| ToolError::failed("load the tool", error))?;
    let types = OnceCell::new();
    for built in &object.programs {
        let name = &built.main.name;
        let place = built.attach.as_deref().unwrap_or_default();
        let Err(cause) = program(&mut ebpf, name).and_then(|program| load(program, place, &types))
        else {
            continue;
        };
        let log = match cause.downcast_ref() {
            Some(ProgramError::LoadError { verifier_log, .. }) => verifier_log.to_string(),
            _ => String::new(),
        };
        if verifier::complaint(&log).is_none() {
            return Err(ToolError::failed(
                format!("load `{name}` for `{}`", built.section()),
                cause,
            ));
        }
        return Err(ToolError::Rejected {
            program: name.clone(),
            explanation: Box::new(verifier::explain(&log, &link(built)?, &[source])),
        });
    }
    Ok(ebpf)
}

pub(super) fn program<'e>(ebpf: &'e mut Ebpf, name: &str) -> Result<&'e mut Program, Cause> {
    Ok(ebpf
        .program_mut(name)
        .ok_or("aya doesn't know its hook: load the object file by libbpf")?)
}

/// Passes a program to the verifier. `place` is what its section names, and `types` keeps the kernel's BTF once it is parsed.
pub fn load(program: &mut Program, place: &str, types: &OnceCell<Btf>) -> Result<(), Cause> {
    let types = || -> Result<&Btf, Cause> {
        if let Some(parsed) = types.get() {
            return Ok(parsed);
        }
        let parsed = Btf::from_sys_fs()?;
        Ok(types.get_or_init(|| parsed))
    };
    macro_rules! load {
        ($($plain:ident)*; $($typed:ident)*) => {
            match program {
                $(Program::$plain(program) => program.load()?,)*
                $(Program::$typed(program) => program.load(place, types()?)?,)*
                _ => return Err("programs of this hook need another loader, such as libbpf".into()),
            }
        };
    }
    load! {
        CgroupDevice CgroupSkb CgroupSock CgroupSockAddr CgroupSockopt CgroupSysctl FlowDissector KProbe PerfEvent RawTracePoint
        SchedClassifier SkLookup SkMsg SkReuseport SkSkb SockOps SocketFilter TracePoint UProbe Xdp;
        BtfTracePoint FEntry FExit Iter Lsm
    }
    Ok(())
}

/// Attaches a loaded program until the returned links are dropped.
pub fn attach(program: &mut Program, place: Place<'_>) -> Result<Vec<Box<dyn Any>>, Cause> {
    let mut links: Vec<Box<dyn Any>> = Vec::new();
    macro_rules! attach {
        ($program:ident $(, $argument:expr)*) => {{
            let id = $program.attach($($argument),*)?;
            links.push(Box::new($program.take_link(id)?));
        }};
    }
    // From Linux 5.7 on, cgroups take links. Links are always shared, and take no other mode.
    let shared = CgroupAttachMode::Single;
    let cgroup = File::open::<&Path>;
    match (program, place) {
        (
            Program::Xdp(_) | Program::SchedClassifier(_),
            Place::Ingress(name) | Place::Egress(name),
        ) if name.contains('\0') => {
            return Err("no interface has a zero byte in its name".into());
        }
        (Program::Xdp(program), Place::Ingress(interface)) => {
            attach!(program, interface, XdpMode::default())
        }
        (
            Program::SchedClassifier(program),
            Place::Ingress(interface) | Place::Egress(interface),
        ) => {
            if !KernelVersion::current().is_ok_and(|version| version >= KernelVersion::new(6, 6, 0))
            {
                // Kernels without TCX need this queueing discipline. It may be there already.
                let _ = aya::programs::tc::qdisc_add_clsact(interface);
            }
            let side = if let Place::Egress(_) = place {
                TcAttachType::Egress
            } else {
                TcAttachType::Ingress
            };
            attach!(program, interface, side);
        }
        (Program::KProbe(program), Place::Named(function)) => attach!(program, function, 0),
        (Program::UProbe(program), Place::Named(place)) => {
            let (file, function) = place.rsplit_once(':').ok_or("its section names no file")?;
            attach!(program, function, file, UProbeScope::AllProcesses);
        }
        (
            Program::UProbe(program),
            Place::Function {
                file,
                name,
                process,
            },
        ) => {
            let scope = match process.map(NonZeroU32::new) {
                None => UProbeScope::AllProcesses,
                Some(Some(process)) => UProbeScope::OneProcess(process),
                Some(None) => {
                    return Err("there is no process 0: pass `None` for all processes".into());
                }
            };
            attach!(program, name, file, scope);
        }
        (Program::UProbe(program), Place::Probe { file, probe }) => {
            for site in probe.sites() {
                let point = UProbeAttachPoint {
                    location: site.offset.into(),
                    cookie: site.cookie,
                };
                attach!(program, point, file, UProbeScope::AllProcesses);
            }
        }
        (Program::TracePoint(program), Place::Named(place)) => {
            let (category, name) = place
                .split_once('/')
                .ok_or("name the tracepoint with its category: `sched/sched_switch`")?;
            attach!(program, category, name);
        }
        (Program::RawTracePoint(program), Place::Named(name)) => attach!(program, name),
        (Program::BtfTracePoint(program), Place::Named(_)) => attach!(program),
        (Program::FEntry(program), Place::Named(_)) => attach!(program),
        (Program::FExit(program), Place::Named(_)) => attach!(program),
        (Program::Lsm(program), Place::Named(_)) => attach!(program),
        (Program::PerfEvent(program), Place::Clock { hertz }) => {
            for cpu in
                aya::util::online_cpus().map_err(|(file, error)| format!("{file}: {error}"))?
            {
                let clock = PerfEventConfig::Software(SoftwareEvent::CpuClock);
                let scope = PerfEventScope::AllProcessesOneCpu { cpu };
                attach!(program, clock, scope, SamplePolicy::Frequency(hertz), false);
            }
        }
        (Program::CgroupSkb(program), Place::Cgroup(folder)) => {
            let side = program
                .expected_attach_type()
                .unwrap_or(CgroupSkbAttachType::Ingress);
            attach!(program, cgroup(folder)?, side, shared);
        }
        (Program::CgroupDevice(program), Place::Cgroup(folder)) => {
            attach!(program, cgroup(folder)?, shared)
        }
        (Program::CgroupSock(program), Place::Cgroup(folder)) => {
            attach!(program, cgroup(folder)?, shared)
        }
        (Program::CgroupSockAddr(program), Place::Cgroup(folder)) => {
            attach!(program, cgroup(folder)?, shared)
        }
        (Program::CgroupSockopt(program), Place::Cgroup(folder)) => {
            attach!(program, cgroup(folder)?, shared)
        }
        (Program::CgroupSysctl(program), Place::Cgroup(folder)) => {
            attach!(program, cgroup(folder)?, shared)
        }
        (Program::SockOps(program), Place::Cgroup(folder)) => {
            attach!(program, cgroup(folder)?, shared)
        }
        (Program::SocketFilter(program), Place::Descriptor(socket)) => program.attach(socket)?,
        (Program::SkReuseport(program), Place::Descriptor(socket)) => program.attach(socket)?,
        (Program::FlowDissector(program), Place::Descriptor(namespace)) => {
            attach!(program, namespace)
        }
        (Program::SkLookup(program), Place::Descriptor(namespace)) => attach!(program, namespace),
        (Program::SkMsg(program), Place::Sockets(map)) => attach!(program, map),
        (Program::SkSkb(program), Place::Sockets(map)) => attach!(program, map),
        _ => return Err("its hook takes another kind of place".into()),
    }
    Ok(links)
}

/// The verdict and the packet after a test run.
pub(super) fn run(ebpf: &mut Ebpf, name: &str, packet: &[u8]) -> Result<(u32, Vec<u8>), Cause> {
    let mut after = vec![0; packet.len() + MOST_GROWTH_BYTES];
    let options = TestRunOptions {
        data_in: Some(packet),
        data_out: Some(&mut after),
        ..TestRunOptions::default()
    };
    let result = match program(ebpf, name)? {
        Program::Xdp(program) => program.test_run(options)?,
        Program::SchedClassifier(program) => program.test_run(options)?,
        _ => return Err("its hook takes no packets".into()),
    };
    after.truncate(result.data_size_out as usize);
    Ok((result.return_value, after))
}

/// The output of an iterator.
pub(super) fn iterate(ebpf: &mut Ebpf, name: &str) -> Result<Vec<u8>, Cause> {
    let program: &mut aya::programs::Iter = program(ebpf, name)?.try_into()?;
    let id = program.attach()?;
    let mut output = Vec::new();
    program
        .take_link(id)?
        .into_file()?
        .read_to_end(&mut output)?;
    Ok(output)
}
