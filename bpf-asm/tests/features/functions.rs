//! Subprograms that the verifier checks alone, kernel functions, and records of any length.

use aya::maps::RingBuf as LoadedRing;
use aya::programs::Xdp as LoadedXdp;
use bpf_asm::btf::Reader;
use bpf_asm::builder::{
    Context, Function, KernelObject, Kfunc, Memory, RingBuf, Subprogram, XDP_ABORTED, XDP_PASS,
    Xdp, xdp,
};
use bpf_asm::harness::Harness;
use bpf_asm::program::Program;
use electrode_testkit::{require_root, skip};

use crate::features::kernel::Running;

/// Adds up the numbers below `limit`, several times.
fn sums(is_global: bool, calls: u64) -> Program {
    type Numbers = (u8, u16);
    let program = xdp("sums", |f| {
        fn add(
            g: Function<'_, Xdp>,
            (limit, first): <Numbers as bpf_asm::builder::Arguments>::In<'_>,
        ) {
            let mut sum = g.var(0u32);
            sum += first.widen::<u32>();
            g.loop_up_to(40, |round, inner| {
                // Linux 6.1 rules out a branch only if the known number is on the right.
                g.if_(limit.widen::<u64>().le(round), || inner.break_());
                sum += round.cast::<u32>();
            });
            g.return_value(sum.get());
        }
        let add: Subprogram<Numbers, u32> = if is_global {
            f.global_subprogram("add", add)
        } else {
            f.subprogram("add", add)
        };
        let packet = f.packet();
        let limit = packet.view::<u8>(0, || f.ret(XDP_ABORTED)).read();
        let mut total = f.var(0u32);
        f.unroll(calls, |first, _| {
            total += f.call(add, (limit, f.value(first as u16)));
        });
        f.ret(total.get());
    });
    program.unwrap()
}

#[test]
fn a_global_subprogram_is_checked_once_for_all_calls() {
    let mut packet = [0; 64];
    packet[0] = 5;
    // The caller's instructions, and how many instructions the verifier checked.
    let sizes = |is_global, calls: u64| {
        // For each call the sum of 0 to 4, and its number.
        let expected = u32::try_from(calls * 10 + (0..calls).sum::<u64>()).unwrap();
        let program = sums(is_global, calls);
        let own = u32::try_from(program.main.insns.len()).unwrap();
        let harness = Harness::new([program.clone()]).unwrap();
        let outcome = harness.xdp("sums", packet.to_vec()).unwrap();
        assert_eq!(outcome.verdict, expected);
        let mut running = require_root().then(|| Running::new(program))?;
        assert_eq!(running.run(&packet).0, expected);
        let loaded = running.ebpf.program("sums").unwrap();
        let loaded: &LoadedXdp = loaded.try_into().unwrap();
        let checked = loaded.info().unwrap().verified_instruction_count();
        Some((own, checked?))
    };
    // How much a loop costs differs between kernels. But twelve more calls of a global subprogram
    // cost only the caller's own instructions.
    if let [Some(few), Some(many), Some(local)] =
        [sizes(true, 12), sizes(true, 24), sizes(false, 24)]
    {
        assert!(many.1 - few.1 <= many.0 - few.0, "{few:?}, {many:?}");
        assert!(many.1 < local.1, "{many:?}, {local:?}");
    }
}

#[test]
fn a_global_subprogram_takes_memory_and_the_context() {
    let program = xdp("first_bytes", |f| {
        type Given = (Context, Memory<[u64; 2]>, i8);
        let copy = f.global_subprogram::<Given, u8>("copy", |g, (_, to, change)| {
            let packet = g.packet();
            let bytes = packet.view::<[u8; 8]>(0, || g.return_value(0u8));
            let first = bytes.element(0).read().widen::<u64>();
            to.element(1).write(first + change.cast::<u64>());
            g.return_value(7u8);
        });
        let memory = f.stack::<[u64; 2]>();
        memory.write([1, 2]);
        let done = f.call(copy, (Context, memory, f.value(-3i8)));
        f.require(done.eq(7), || f.ret(XDP_ABORTED));
        f.ret(memory.element(1).read().cast::<u32>());
    });
    let program = program.unwrap();
    let mut packet = [0; 64];
    packet[0] = 50;
    let harness = Harness::new([program.clone()]).unwrap();
    let verdict = harness.xdp("first_bytes", packet.to_vec()).unwrap().verdict;
    assert_eq!(verdict, 47);
    if require_root() {
        assert_eq!(Running::new(program).run(&packet).0, 47);
    }
}

#[test]
fn a_global_subprogram_takes_no_kernel_objects() {
    let result = xdp("objects", |f| {
        f.global_subprogram::<(KernelObject<u64>,), u32>("look", |g, _| g.return_value(0u32));
        f.ret(XDP_PASS);
    });
    let error = result.unwrap_err().to_string();
    assert!(error.contains("takes no kernel objects"), "{error}");
}

bpf_asm::kernel! {
    struct Task: task_struct {
        tgid: u32,
    }
}

#[test]
fn a_kernel_function_finds_a_process() {
    if !require_root() {
        return;
    }
    let types = std::fs::read("/sys/kernel/btf/vmlinux").unwrap();
    let types = Reader::new(&types).unwrap();
    assert_eq!(types.function("function_of_no_kernel"), None);
    let [find, release] =
        ["bpf_task_from_pid", "bpf_task_release"].map(|name| types.function(name));
    let (Some(find), Some(release)) = (find, release) else {
        skip("this kernel has no bpf_task_from_pid");
        return;
    };
    let find = Kfunc::<(u32,)>::new(find);
    let release = Kfunc::<(KernelObject<Task>,)>::new(release);
    let program = xdp("finds", |f| {
        let process = f.value(std::process::id());
        let task = f.call_kernel_for::<_, Task>(find, (process,), || f.ret(XDP_ABORTED));
        let found = task.load(Task::tgid);
        f.call_kernel::<_, u32>(release, (task,));
        f.ret(found);
    });
    let verdict = Running::new(program.unwrap()).verdict();
    assert_eq!(verdict, std::process::id());
}

#[test]
fn a_record_is_as_long_as_the_program_says_when_it_runs() {
    const RECORDS: RingBuf = RingBuf::new("records", 4096);
    if !require_root() {
        return;
    }
    let program = xdp("lengths", |f| {
        let packet = f.packet();
        let length = packet.view::<u8>(0, || f.ret(XDP_ABORTED)).read();
        let after = f.var(0i64);
        let failed = RECORDS.with_bytes(f, length.widen::<u32>(), |record| {
            record.write::<u32>(0, 0x0403_0201);
            after.set(record.write::<u64>(length.widen::<u32>(), 5));
        });
        f.require(failed.eq(0) & after.get().ne(0), || f.ret(XDP_ABORTED));
        f.ret(XDP_PASS);
    });
    let mut running = Running::new(program.unwrap());
    for length in [4, 9, 200] {
        let mut packet = [0; 64];
        packet[0] = length;
        assert_eq!(running.run(&packet).0, XDP_PASS);
        let mut ring = LoadedRing::try_from(running.ebpf.map_mut("records").unwrap()).unwrap();
        let record = ring.next().unwrap();
        assert_eq!(
            (record.len(), &record[..4]),
            (length.into(), &[1, 2, 3, 4][..])
        );
    }
}

#[test]
fn a_record_of_any_length_can_t_be_left_open() {
    const RECORDS: RingBuf = RingBuf::new("records", 4096);
    let result = xdp("leaves", |f| {
        RECORDS.with_bytes(f, 8, |_| f.ret(XDP_PASS));
        f.ret(XDP_PASS);
    });
    let error = result.unwrap_err().to_string();
    assert!(error.contains("submit"), "{error}");
}
