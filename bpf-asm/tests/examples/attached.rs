//! Attaches the examples for other hooks than XDP through aya, and makes happen what they watch.
//! This needs root, and prints a notice without it.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use aya::Ebpf;
use aya::maps::{Array, HashMap, RingBuf, SockHash, StackTraceMap};
use aya::programs::perf_event::{PerfEventConfig, PerfEventScope, SamplePolicy, SoftwareEvent};
use aya::programs::tc::TcAttachType;
use aya::programs::uprobe::UProbeScope;
use aya::programs::{
    BtfTracePoint, CgroupAttachMode, CgroupSockAddr, FEntry, FExit, Iter, PerfEvent, ProgramError,
    SchedClassifier, SkSkb, UProbe, Xdp, XdpMode,
};
use bpf_asm::object::Object;
use bpf_asm::program::Program;
use electrode_testkit::{require_root, skip};

use crate::hooks::load::probed;
use crate::loader::{BTF, load_object};
use crate::tools::{
    connections, fingerprint, iotop, mallocs, profiler, programs, socket_echo, tasks, tcp_lifetime,
};

/// The program as aya loads it; None without root, or if the kernel was built without its hook.
pub(crate) fn loaded(program: Program) -> Option<Ebpf> {
    all_loaded(vec![program])
}

/// The same for programs that share their maps.
fn all_loaded(programs: Vec<Program>) -> Option<Ebpf> {
    if !require_root() {
        return None;
    }
    let kinds: Vec<_> = programs.iter().map(|program| program.kind).collect();
    let target = probed(&kinds, None);
    let lacking = |program: &&Program| target.has_hook(program.kind) == Some(false);
    if let Some(program) = programs.iter().find(lacking) {
        let section = program.section();
        skip(&format!("this kernel takes no `{section}`"));
        return None;
    }
    let object = programs
        .into_iter()
        .fold(Object::new("GPL"), Object::program);
    Some(load_object(&object.to_elf().unwrap()).unwrap())
}

#[test]
fn tasks_lists_this_process_with_its_parent_and_name() {
    let Some(mut ebpf) = loaded(tasks::tasks().unwrap()) else {
        return;
    };
    let program: &mut Iter = ebpf.program_mut("tasks").unwrap().try_into().unwrap();
    program.load("task", &BTF).unwrap();
    let link = program.attach().unwrap();
    let mut file = program.take_link(link).unwrap().into_file().unwrap();
    let mut rows = Vec::new();
    file.read_to_end(&mut rows).unwrap();
    let (rows, rest) = rows.as_chunks::<24>();
    assert!(rest.is_empty());
    let own = std::process::id().to_ne_bytes();
    let row = rows.iter().find(|row| row[..4] == own).unwrap();
    assert_eq!(row[4..8], std::os::unix::process::parent_id().to_ne_bytes());
    let name = std::fs::read_to_string("/proc/self/comm").unwrap();
    assert!(row[8..].starts_with(name.trim().as_bytes()), "{row:?}");
}

/// A control group that is removed with this value.
struct Group(PathBuf);

impl Drop for Group {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir(&self.0);
    }
}

#[test]
fn connections_reports_who_connects_to_what() {
    if !require_root() {
        return;
    }
    let Some(groups) = cgroups() else {
        return;
    };
    let name = format!("bpf-asm-{}", std::process::id());
    let group = Group(groups.join(name));
    std::fs::create_dir(&group.0).unwrap();

    let Some(mut ebpf) = loaded(connections::connect().unwrap()) else {
        return;
    };
    let program: &mut CgroupSockAddr = ebpf.program_mut("connect").unwrap().try_into().unwrap();
    program.load().unwrap();
    let folder = File::open(&group.0).unwrap();
    program.attach(folder, CgroupAttachMode::Single).unwrap();
    let mut events = RingBuf::try_from(ebpf.map_mut("connections").unwrap()).unwrap();

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    TcpStream::connect(("127.0.0.1", port)).unwrap();
    assert!(events.next().is_none(), "this process is in no such group");
    let script = "echo $$ > \"$0/cgroup.procs\"; exec 3<>\"/dev/tcp/127.0.0.1/$1\"; echo $$";
    let mut bash = Command::new("bash");
    bash.args(["-c", script])
        .arg(&group.0)
        .arg(port.to_string());
    let output = bash.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let process: u32 = String::from_utf8_lossy(&output.stdout)
        .trim()
        .parse()
        .unwrap();

    let mut expected = process.to_ne_bytes().to_vec();
    expected.extend([127, 0, 0, 1]);
    expected.extend(port.to_be_bytes());
    expected.extend([0; 6]);
    expected.extend(b"bash\0\0\0\0\0\0\0\0\0\0\0\0");
    assert_eq!(*events.next().unwrap(), expected);
    assert!(events.next().is_none());
}

#[test]
fn socket_echo_answers_while_its_process_sleeps() {
    let Some(mut ebpf) = loaded(socket_echo::socket_echo().unwrap()) else {
        return;
    };
    let sockets: SockHash<_, u32> = ebpf.map("sockets").unwrap().try_into().unwrap();
    let fd = sockets.fd().try_clone().unwrap();
    let program: &mut SkSkb = ebpf.program_mut("socket_echo").unwrap().try_into().unwrap();
    program.load().unwrap();
    program.attach(&fd).unwrap();

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (accepted, peer) = listener.accept().unwrap();
    let mut sockets: SockHash<_, u32> = ebpf.map_mut("sockets").unwrap().try_into().unwrap();
    sockets
        .insert(u32::from(peer.port()), accepted.as_raw_fd(), 0)
        .unwrap();
    client
        .set_read_timeout(Some(Duration::from_secs(10)))
        .unwrap();
    for text in [&b"hello"[..], b"and again"] {
        client.write_all(text).unwrap();
        let mut answer = vec![0; text.len()];
        client.read_exact(&mut answer).unwrap();
        assert_eq!(answer, text);
    }
}

#[test]
fn tcp_lifetime_reports_both_ends_of_a_connection() {
    let Some(mut ebpf) = loaded(tcp_lifetime::tcp_lifetime().unwrap()) else {
        return;
    };
    let program = ebpf.program_mut("tcp_lifetime").unwrap();
    let program: &mut BtfTracePoint = program.try_into().unwrap();
    program.load("inet_sock_set_state", &BTF).unwrap();
    program.attach().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (server, peer) = listener.accept().unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::sleep(Duration::from_millis(50));
    drop((client, server));

    // Other connections of the machine may end at the same time.
    let mut lifetimes = RingBuf::try_from(ebpf.map_mut("lifetimes").unwrap()).unwrap();
    let mut ends = [(port, peer.port()), (peer.port(), port)].to_vec();
    let begun = Instant::now();
    while !ends.is_empty() {
        assert!(begun.elapsed() < Duration::from_secs(20), "{ends:?}");
        let Some(event) = lifetimes.next() else {
            std::thread::sleep(Duration::from_millis(1));
            continue;
        };
        let nanoseconds = u64::from_ne_bytes(event[..8].try_into().unwrap());
        let local = u16::from_ne_bytes([event[8], event[9]]);
        let remote = u16::from_be_bytes([event[10], event[11]]);
        if let Some(end) = ends.iter().position(|end| *end == (local, remote)) {
            ends.remove(end);
            assert!((50_000_000..20_000_000_000).contains(&nanoseconds));
        }
    }
}

#[test]
fn profiler_counts_where_this_process_computes() {
    let Some(mut ebpf) = loaded(profiler::profiler().unwrap()) else {
        return;
    };
    let program: &mut PerfEvent = ebpf.program_mut("profiler").unwrap().try_into().unwrap();
    program.load().unwrap();
    let clock = PerfEventConfig::Software(SoftwareEvent::CpuClock);
    let here = PerfEventScope::CallingProcess { cpu: None };
    program
        .attach(clock, here, SamplePolicy::Frequency(1000), false)
        .unwrap();
    let samples: HashMap<_, [u32; 6], u64> = ebpf.map("samples").unwrap().try_into().unwrap();
    let stacks = StackTraceMap::try_from(ebpf.map("stacks").unwrap()).unwrap();
    let begun = Instant::now();
    let found = loop {
        let seen: Vec<([u32; 6], u64)> = samples.iter().map(Result::unwrap).collect();
        let stack = seen
            .iter()
            .find(|([.., stack], _)| stack.cast_signed() >= 0);
        if let Some(stack) = stack {
            break *stack;
        }
        assert!(
            begun.elapsed() < Duration::from_secs(20),
            "no sample: {seen:?}"
        );
    };
    let ([name, .., stack], count) = found;
    let own = std::fs::read("/proc/thread-self/comm").unwrap();
    assert_eq!(name.to_ne_bytes(), own[..4]);
    assert!(count > 0);
    assert!(!stacks.get(&stack, 0).unwrap().frames().is_empty());
}

#[test]
fn read_latency_counts_reads() {
    let Some(mut ebpf) = all_loaded(programs("read_latency").unwrap()) else {
        return;
    };
    let begins: &mut FEntry = ebpf.program_mut("read_begins").unwrap().try_into().unwrap();
    begins.load("vfs_read", &BTF).unwrap();
    begins.attach().unwrap();
    let ends: &mut FExit = ebpf.program_mut("read_ends").unwrap().try_into().unwrap();
    ends.load("vfs_read", &BTF).unwrap();
    ends.attach().unwrap();
    for _ in 0..100 {
        File::open("/dev/zero")
            .unwrap()
            .read_exact(&mut [0; 64])
            .unwrap();
    }
    let reads: Array<_, u64> = ebpf.map("reads").unwrap().try_into().unwrap();
    let reads: Vec<u64> = reads.iter().map(Result::unwrap).collect();
    // No read takes less than 32 ns or more than a minute.
    let likely: u64 = reads[6..37].iter().sum();
    assert!(likely >= 100, "{reads:?}");
}

/// Writes a file of this many bytes, and waits until it is on the disk. None if the folder is no
/// disk's. `DISK` names another folder.
fn written_to_disk(bytes: usize) -> Option<()> {
    let folder = std::env::var("DISK").unwrap_or(env!("CARGO_TARGET_TMPDIR").to_owned());
    let stat = Command::new("stat")
        .args(["-f", "-c", "%T", &folder])
        .output()
        .unwrap();
    let kind = String::from_utf8_lossy(&stat.stdout).trim().to_owned();
    if ["tmpfs", "ramfs", "overlayfs"].contains(&&*kind) {
        skip(&format!("{folder} is on no disk, but {kind}"));
        return None;
    }
    let mut file = tempfile::tempfile_in(folder).unwrap();
    file.write_all(&vec![7; bytes]).unwrap();
    file.sync_all().unwrap();
    Some(())
}

#[test]
fn block_latency_counts_writes_to_the_disk() {
    let Some(mut ebpf) = all_loaded(programs("block_latency").unwrap()) else {
        return;
    };
    for (name, tracepoint) in [
        ("request_begins", "block_rq_issue"),
        ("request_ends", "block_rq_complete"),
    ] {
        let program: &mut BtfTracePoint = ebpf.program_mut(name).unwrap().try_into().unwrap();
        program.load(tracepoint, &BTF).unwrap();
        program.attach().unwrap();
    }
    if written_to_disk(1 << 20).is_none() {
        return;
    }
    let requests: HashMap<_, [u32; 2], u64> = ebpf.map("requests").unwrap().try_into().unwrap();
    let requests: Vec<([u32; 2], u64)> = requests.iter().map(Result::unwrap).collect();
    let is_write = |([operation, bits], count): &([u32; 2], u64)| {
        *operation == 1 && (10..40).contains(bits) && *count > 0
    };
    assert!(requests.iter().any(is_write), "{requests:?}");
}

/// The map has one thread name for each process, so no other test may use the disk meanwhile.
mod exclusive {
    use super::*;

    #[test]
    fn iotop_knows_how_much_this_process_wrote() {
        let Some(mut ebpf) = loaded(iotop::iotop().unwrap()) else {
            return;
        };
        let program: &mut BtfTracePoint = ebpf.program_mut("iotop").unwrap().try_into().unwrap();
        match program.load("block_bio_queue", &BTF) {
            // The log names the type of the argument that the program takes for a `bio`.
            Err(ProgramError::LoadError { verifier_log, .. })
                if verifier_log.to_string().contains("'request_queue'") =>
            {
                skip("this kernel is older than 5.11: `block_bio_queue` begins with the queue");
                return;
            }
            loaded => loaded.unwrap(),
        }
        program.attach().unwrap();
        if written_to_disk(1 << 20).is_none() {
            return;
        }
        let traffic: HashMap<_, u32, [u64; 4]> = ebpf.map("traffic").unwrap().try_into().unwrap();
        let [name, _, _, written] = traffic.get(&std::process::id(), 0).unwrap();
        // Tests run in threads that have their names.
        assert!(name.to_ne_bytes().starts_with(b"example"), "{name:x}");
        assert!(written >= 1 << 20, "{written}");
    }
}

#[test]
fn mallocs_counts_the_bytes_of_a_call_stack() {
    const BYTES: usize = 123_457;
    let Some(mut ebpf) = loaded(mallocs::mallocs().unwrap()) else {
        return;
    };
    let program: &mut UProbe = ebpf.program_mut("mallocs").unwrap().try_into().unwrap();
    program.load().unwrap();
    let attached = program.attach("malloc", "libc.so.6", UProbeScope::CallingProcess);
    attached.unwrap();
    for _ in 0..10 {
        std::hint::black_box(Vec::<u8>::with_capacity(BYTES));
    }
    let map = ebpf.map("allocated").unwrap();
    let allocated: HashMap<_, [u32; 2], [u64; 2]> = map.try_into().unwrap();
    let allocated: Vec<([u32; 2], [u64; 2])> = allocated.iter().map(Result::unwrap).collect();
    let is_here = |([process, stack], [calls, bytes]): &&([u32; 2], [u64; 2])| {
        *process == std::process::id()
            && stack.cast_signed() >= 0
            && *calls >= 10
            && *bytes >= 10 * BYTES as u64
    };
    let ([_, stack], _) = allocated.iter().find(is_here).expect("the loop above");
    let stacks = StackTraceMap::try_from(ebpf.map("stacks").unwrap()).unwrap();
    assert!(!stacks.get(stack, 0).unwrap().frames().is_empty());
}

/// Runs `test` in a network of its own, which has only a loopback device.
pub(crate) fn in_own_network(test: impl FnOnce() + Send) {
    std::thread::scope(|scope| {
        let own = scope.spawn(|| {
            nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
            let mut up = Command::new("ip");
            assert!(
                up.args(["link", "set", "lo", "up"])
                    .status()
                    .unwrap()
                    .success()
            );
            test();
        });
        own.join().unwrap();
    });
}

#[test]
fn fingerprint_recognises_this_kernel() {
    let Some(mut ebpf) = loaded(fingerprint::fingerprint().unwrap()) else {
        return;
    };
    in_own_network(|| {
        let program: &mut Xdp = ebpf.program_mut("fingerprint").unwrap().try_into().unwrap();
        program.load().unwrap();
        program.attach("lo", XdpMode::Skb).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let hosts: HashMap<_, [u8; 4], [u64; 2]> = ebpf.map("hosts").unwrap().try_into().unwrap();
        let [options, rest] = hosts.get(&[127, 0, 0, 1], 0).unwrap();
        assert_eq!(options, 0x24813);
        assert_eq!(rest.to_ne_bytes()[5], 64, "the first hop has the whole TTL");
    });
}

#[test]
fn replies_guards_both_ways_of_an_interface() {
    let Some(mut ebpf) = all_loaded(programs("replies").unwrap()) else {
        return;
    };
    in_own_network(|| {
        // Kernels before 6.6 need this queueing discipline.
        aya::programs::tc::qdisc_add_clsact("lo").unwrap();
        for (name, side) in [
            ("remember", TcAttachType::Egress),
            ("admit", TcAttachType::Ingress),
        ] {
            let program: &mut SchedClassifier = ebpf.program_mut(name).unwrap().try_into().unwrap();
            program.load().unwrap();
            program.attach("lo", side).unwrap();
        }
        let [one, other] = [(); 2].map(|()| {
            let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
            socket
                .set_read_timeout(Some(Duration::from_millis(200)))
                .unwrap();
            socket
        });
        let arrives = |from: &UdpSocket, to: &UdpSocket| {
            from.send_to(b"hello", to.local_addr().unwrap()).unwrap();
            to.recv(&mut [0; 16]).is_ok()
        };
        assert!(!arrives(&one, &other), "nobody has asked");
        assert!(
            arrives(&other, &one),
            "this looks like an answer to the first datagram"
        );
        assert!(arrives(&one, &other), "and this like one to the second");
    });
}

/// The root of the control groups of version 2. Without one the test is reported as skipped.
pub(crate) fn cgroups() -> Option<PathBuf> {
    let mounts = std::fs::read_to_string("/proc/mounts").unwrap();
    let root = mounts.lines().find_map(|line| {
        let mut parts = line.split(' ');
        (parts.next() == Some("cgroup2")).then(|| parts.next())?
    });
    if root.is_none() {
        skip("no control groups of version 2");
    }
    root.map(PathBuf::from)
}
