//! The tools in `examples/tools`. Those that trace are attached, and have to see this process.

use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::ops::Deref;
use std::os::unix::fs::{FileExt, MetadataExt};

use bpf_asm::btf::Reader;
use bpf_asm::harness::Harness;
use bpf_asm::interpreter::EventInput;
use bpf_asm::lang::{Data, XDP_DROP, XDP_PASS};
use bpf_asm::loader::{Built, Tool, ToolError};
use bpf_asm::object::Object;
use bpf_asm::program::Program;
use electrode_testkit::{require_root, skip};

use crate::examples::attached::loaded_tool;
use crate::examples::frames::{Frame, UDP};
use crate::hooks::load::{load, probed};
use crate::loader::has_btf;
use crate::tools::{execsnoop, filetop, opensnoop, programs, rate_limiter, runqlat, tcpconnect};

/// Whether the kernel has the hook of these programs, and root may use it.
pub(super) fn can_load(programs: &[Program]) -> bool {
    if !require_root() {
        return false;
    }
    let kind = programs[0].kind;
    let has_hook = probed(&[kind], None).has_hook(kind) != Some(false);
    if !has_hook {
        skip(&format!("this kernel takes no `{}`", programs[0].section()));
    }
    has_hook
}

#[track_caller]
pub(super) fn attached<T: Deref<Target = Tool>>(built: Result<Built<T>, ToolError>) -> Option<T> {
    loaded_tool(built).inspect(|tool| tool.attach().unwrap())
}

#[test]
fn the_rate_limiter_passes_a_burst_then_the_rate_and_always_the_exempt_ports() {
    let program = rate_limiter::bpf::rate_limiter(10, 2, &[22]).unwrap();
    super::run(program.clone(), &[&Frame::new(UDP, [10, 0, 0, 9]).bytes()]);
    let harness = Harness::new([program]).unwrap();
    let steps = [
        (1000, 1, 53, XDP_PASS),
        (1000, 1, 53, XDP_PASS),
        (1000, 1, 53, XDP_DROP),
        (1000, 1, 22, XDP_PASS),
        (1000, 2, 53, XDP_PASS),
        (1099, 1, 53, XDP_DROP),
        (1100, 1, 53, XDP_PASS),
        (1100, 1, 53, XDP_DROP),
    ];
    for step @ (time_ms, host, port, verdict) in steps {
        harness.machine().set_time_ns(time_ms * 1_000_000);
        let frame = Frame {
            ports: [9, port],
            ..Frame::new(UDP, [10, 0, 0, host])
        };
        assert_eq!(
            harness.xdp("rate_limiter", frame.bytes()).unwrap().verdict,
            verdict,
            "{step:?}"
        );
    }
}

#[test]
fn opensnoop_reports_the_path_of_the_entry_with_the_result_of_the_exit() {
    let programs = programs("opensnoop").unwrap();
    let harness = Harness::new(programs.clone()).unwrap();
    let event = |words: [u64; 2]| {
        let record = [0, 257, words[0], words[1]].to_bytes();
        EventInput::new(record)
            .by(7, "cat")
            .with_memory(0x1000, *b"/etc/motd\0")
    };
    harness.run("exit", event([3, 0])).unwrap();
    harness.run("enter", event([0, 0x1000])).unwrap();
    harness
        .run("exit", event([2u64.wrapping_neg(), 0]))
        .unwrap();
    let mut opens = opensnoop::bpf::OPENS.open(&harness).unwrap();
    let open = opens.receive().unwrap().unwrap();
    assert_eq!((open.process, open.result), (7, -2));
    assert!(open.name.starts_with(b"cat\0") && open.path.starts_with(b"/etc/motd\0"));
    assert!(opens.receive().unwrap().is_none());
    if can_load(&programs) {
        programs
            .iter()
            .for_each(|program| drop(load(program).unwrap()));
    }
}

#[test]
fn runqlat_counts_wakeups() {
    let Some(tool) = attached(runqlat::Runqlat::build()) else {
        return;
    };
    for _ in 0..20 {
        std::thread::sleep(std::time::Duration::from_millis(1));
    }
    let waits = tool.waits.entries().unwrap();
    assert!(
        waits.iter().map(|(_, count)| count).sum::<u64>() >= 10,
        "{waits:?}"
    );
}

#[test]
fn tcpconnect_reports_the_address_and_the_port() {
    let Some(mut tool) = attached(tcpconnect::Tcpconnect::build()) else {
        return;
    };
    let connects = &mut tool.connects;
    for (host, reported) in [("127.0.0.1", "::ffff:127.0.0.1"), ("::1", "::1")] {
        let Ok(listener) = TcpListener::bind((host, 0)) else {
            return skip(&format!("this kernel has no {host}"));
        };
        let to = listener.local_addr().unwrap();
        TcpStream::connect(to).unwrap();
        let address = reported.parse::<std::net::Ipv6Addr>().unwrap().octets();
        let mut all = std::iter::from_fn(|| connects.receive().unwrap());
        assert!(
            all.any(|it| it.port == to.port() && it.address.to_bytes() == address),
            "{to}"
        );
    }
}

#[test]
fn execsnoop_reports_a_child_with_its_file() {
    let Some(mut tool) = attached(execsnoop::Execsnoop::build()) else {
        return;
    };
    let execs = &mut tool.execs;
    let mut child = std::process::Command::new("/bin/sh")
        .args(["-c", ":"])
        .spawn()
        .unwrap();
    child.wait().unwrap();
    let exec = std::iter::from_fn(|| execs.receive().unwrap()).find(|it| it.process == child.id());
    let exec = exec.unwrap();
    assert_eq!(exec.parent, std::process::id());
    assert!(exec.name.starts_with(b"sh\0") && exec.file.starts_with(b"/bin/sh\0"));
}

#[test]
fn filetop_sums_the_bytes_of_a_file() {
    let Some(tool) = attached(filetop::Filetop::build()) else {
        return;
    };
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(&[0; 100]).unwrap();
    file.read_exact_at(&mut [0; 30], 0).unwrap();
    let own = (file.metadata().unwrap().ino(), std::process::id());
    let entries = tool.bytes.entries().unwrap();
    let mut entries = entries
        .iter()
        .filter(|(key, _)| (key.inode, key.process) == own);
    // Another test's file may have had the same inode.
    assert!(entries.any(|(_, [read, written])| *read >= 30 && *written >= 100));
}

#[test]
fn this_kernel_has_the_fields_of_all_tools() {
    if !has_btf() {
        return skip("this kernel has no BTF");
    }
    let bytes = std::fs::read("/sys/kernel/btf/vmlinux").unwrap();
    let kernel = Reader::new(&bytes).unwrap();
    let all = crate::tools::NAMES
        .iter()
        .flat_map(|tool| programs(tool).unwrap());
    all.fold(Object::new("GPL"), Object::program)
        .check_fields(&kernel)
        .unwrap();
}
