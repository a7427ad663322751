//! `bpf-asm load`: loads an object into the kernel and attaches its programs.

use std::error::Error;
use std::fs::File;
use std::io::Write;

use argh::FromArgs;
use aya::programs::perf_event::{PerfEventConfig, PerfEventScope, SamplePolicy, SoftwareEvent};
use aya::programs::tc::qdisc_add_clsact;
use aya::programs::uprobe::UProbeScope;
use aya::programs::{
    CgroupAttachMode, CgroupSkbAttachType, Program, ProgramError, TcAttachType, XdpMode,
};
use aya::{Btf, EbpfLoader};
use bpf_asm::hook::Hook;

use crate::{Failure, objects, read, refusal};

/// How often a program of a perf event runs on each CPU, in hertz.
const SAMPLES_PER_SECOND: u64 = 99;

/// Load an object's programs into the kernel, attach them, and keep them there until Ctrl-C.
#[derive(FromArgs, Debug)]
#[argh(
    subcommand,
    name = "load",
    note = "Probes and tracepoints are attached to what their section names. Programs of perf events run 99 times a second on each CPU.",
    error_code(1, "the kernel refuses a program, or there is nothing to attach it to")
)]
pub(crate) struct Load {
    /// the object file
    #[argh(positional)]
    object: String,

    /// only load them: the verifier's answer is all that counts
    #[argh(switch)]
    check: bool,

    /// the interface for XDP and TC programs
    #[argh(option)]
    interface: Option<String>,

    /// attach TC programs to what the interface sends, not to what it receives
    #[argh(switch)]
    egress: bool,

    /// the folder of the control group for its programs
    #[argh(option)]
    cgroup: Option<String>,
}

pub(crate) fn run(arguments: &Load) -> Result<Vec<u8>, Failure> {
    let path = &arguments.object;
    let bytes = read(path)?;
    let told = |error: String| Failure::Error(format!("{path}: {error}"));
    let programs = refusal::programs(&bytes).map_err(told)?;
    if let Some(name) = objects::undefined(&bytes).map_err(told)? {
        return Err(told(format!(
            "aya can't find `{name}` in the kernel: write the object after `Object::resolve_kfuncs`, or load it by bpftool"
        )));
    }
    // aya has no type for task storage, but it can create the map.
    let loaded = EbpfLoader::new().allow_unsupported_maps().load(&bytes);
    let mut ebpf = loaded.map_err(|error| told(chain(&error)))?;
    let mut done = String::new();
    for (name, section) in &programs {
        let Some(program) = ebpf.program_mut(name) else {
            return Err(told(format!("aya doesn't know section `{section}`")));
        };
        let attach = Hook::of_section(section).and_then(|(_, attach)| attach);
        load(program, attach.unwrap_or_default()).map_err(|error| {
            let log = match error.downcast_ref() {
                Some(ProgramError::LoadError { verifier_log, .. }) => verifier_log.to_string(),
                _ => String::new(),
            };
            let explained = refusal::explain(&bytes, name, &log);
            match explained {
                Ok(explained) if !log.is_empty() => told(format!("`{name}`: {explained}")),
                _ => told(format!("`{name}`: {}", chain(&*error))),
            }
        })?;
        let place = if arguments.check {
            "loaded".to_owned()
        } else {
            let place = attached(program, attach.unwrap_or_default(), arguments);
            let place = place.map_err(|error| told(format!("`{name}`: {}", chain(&*error))))?;
            format!("attached to {place}")
        };
        done.push_str(&format!("{name} ({section}): {place}\n"));
    }
    if arguments.check {
        return Ok(done.into_bytes());
    }
    let mut out = std::io::stdout().lock();
    let shown = out.write_all(done.as_bytes()).and_then(|()| out.flush());
    shown.map_err(Failure::of("standard output"))?;
    // The kernel detaches the programs when this process ends.
    loop {
        std::thread::park();
    }
}

fn load(program: &mut Program, attach: &str) -> Result<(), Box<dyn Error>> {
    match program {
        Program::Xdp(p) => p.load()?,
        Program::SchedClassifier(p) => p.load()?,
        Program::SocketFilter(p) => p.load()?,
        Program::KProbe(p) => p.load()?,
        Program::UProbe(p) => p.load()?,
        Program::TracePoint(p) => p.load()?,
        Program::RawTracePoint(p) => p.load()?,
        Program::BtfTracePoint(p) => p.load(attach, &Btf::from_sys_fs()?)?,
        Program::FEntry(p) => p.load(attach, &Btf::from_sys_fs()?)?,
        Program::FExit(p) => p.load(attach, &Btf::from_sys_fs()?)?,
        Program::Lsm(p) => p.load(attach, &Btf::from_sys_fs()?)?,
        Program::Iter(p) => p.load(attach, &Btf::from_sys_fs()?)?,
        Program::PerfEvent(p) => p.load()?,
        Program::CgroupSkb(p) => p.load()?,
        Program::CgroupSock(p) => p.load()?,
        Program::CgroupSockAddr(p) => p.load()?,
        Program::CgroupSockopt(p) => p.load()?,
        Program::CgroupSysctl(p) => p.load()?,
        Program::CgroupDevice(p) => p.load()?,
        Program::SkMsg(p) => p.load()?,
        Program::SkSkb(p) => p.load()?,
        Program::SockOps(p) => p.load()?,
        Program::SkLookup(p) => p.load()?,
        Program::SkReuseport(p) => p.load()?,
        Program::FlowDissector(p) => p.load()?,
        _ => return Err("this command can't load programs of this hook".into()),
    }
    Ok(())
}

/// Attaches a loaded program. Returns the name of the place.
fn attached(
    program: &mut Program,
    attach: &str,
    arguments: &Load,
) -> Result<String, Box<dyn Error>> {
    let interface = || {
        let name = arguments.interface.as_deref();
        name.ok_or("name an interface with --interface")
    };
    let cgroup = || match &arguments.cgroup {
        Some(folder) => File::open(folder).map_err(|error| format!("{folder}: {error}")),
        None => Err("name a control group's folder with --cgroup".to_owned()),
    };
    // From Linux 5.7 on, this attaches by a link. Links are always shared, and take no other mode.
    let shared = CgroupAttachMode::Single;
    let named = || match attach {
        "" => Err("its section doesn't name what to attach it to"),
        name => Ok(name.to_owned()),
    };
    let in_cgroup = || Ok(arguments.cgroup.clone().unwrap_or_default());
    match program {
        Program::Xdp(p) => {
            p.attach(interface()?, XdpMode::default())?;
            Ok(interface()?.to_owned())
        }
        Program::SchedClassifier(p) => {
            // Kernels before 6.6 need this queueing discipline. It may be there already.
            let _ = qdisc_add_clsact(interface()?);
            let (side, name) = match arguments.egress {
                true => (TcAttachType::Egress, "egress"),
                false => (TcAttachType::Ingress, "ingress"),
            };
            p.attach(interface()?, side)?;
            Ok(format!("{}, {name}", interface()?))
        }
        Program::KProbe(p) => {
            p.attach(named()?, 0)?;
            named().map_err(Into::into)
        }
        Program::UProbe(p) => {
            let place = named()?;
            let (file, function) = place.rsplit_once(':').ok_or("its section names no file")?;
            p.attach(function, file, UProbeScope::AllProcesses)?;
            Ok(place)
        }
        Program::TracePoint(p) => {
            let place = named()?;
            let parts = place.split_once('/');
            let (category, name) = parts.ok_or("its section names no category")?;
            p.attach(category, name)?;
            Ok(place)
        }
        Program::RawTracePoint(p) => {
            p.attach(&named()?)?;
            named().map_err(Into::into)
        }
        Program::BtfTracePoint(p) => p.attach().map(|_| attach.to_owned()).map_err(Into::into),
        Program::FEntry(p) => p.attach().map(|_| attach.to_owned()).map_err(Into::into),
        Program::FExit(p) => p.attach().map(|_| attach.to_owned()).map_err(Into::into),
        Program::Lsm(p) => p.attach().map(|_| attach.to_owned()).map_err(Into::into),
        Program::PerfEvent(p) => {
            let cpus =
                aya::util::online_cpus().map_err(|(file, error)| format!("{file}: {error}"))?;
            for cpu in &cpus {
                let clock = PerfEventConfig::Software(SoftwareEvent::CpuClock);
                let scope = PerfEventScope::AllProcessesOneCpu { cpu: *cpu };
                p.attach(
                    clock,
                    scope,
                    SamplePolicy::Frequency(SAMPLES_PER_SECOND),
                    false,
                )?;
            }
            Ok(format!("the clock of {} CPUs", cpus.len()))
        }
        Program::CgroupSkb(p) => {
            let side = p
                .expected_attach_type()
                .unwrap_or(CgroupSkbAttachType::Ingress);
            p.attach(cgroup()?, side, shared)?;
            in_cgroup()
        }
        Program::CgroupSock(p) => {
            p.attach(cgroup()?, shared)?;
            in_cgroup()
        }
        Program::CgroupSockAddr(p) => {
            p.attach(cgroup()?, shared)?;
            in_cgroup()
        }
        Program::CgroupSockopt(p) => {
            p.attach(cgroup()?, shared)?;
            in_cgroup()
        }
        Program::CgroupSysctl(p) => {
            p.attach(cgroup()?, shared)?;
            in_cgroup()
        }
        Program::CgroupDevice(p) => {
            p.attach(cgroup()?, shared)?;
            in_cgroup()
        }
        Program::SockOps(p) => {
            p.attach(cgroup()?, shared)?;
            in_cgroup()
        }
        Program::Iter(_) => Err(
            "an iterator is read from a file: make one by `bpftool iter pin OBJECT FILE`".into(),
        ),
        _ => Err(
            "programs of this hook belong to a socket or a map, which needs a loader of your \
                  own; --check only loads it"
                .into(),
        ),
    }
}

/// An error with its causes.
fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}
