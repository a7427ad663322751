//! Helpers, timers, and the maps that aren't tables.

use bpf_asm::builder::BuildError;
use bpf_asm::harness::Harness;
use bpf_asm::lang::*;
use bpf_asm::program::Program;
use electrode_testkit::require_root;

use super::{in_kernel, run, verdicts};
use crate::hooks::load::load;

/// As root, the verifier has to accept the program if the kernel has its hook.
#[track_caller]
pub(super) fn loads(program: Result<Program, BuildError>) {
    let program = program.unwrap();
    if require_root()
        && let Err(log) = load(&program)
    {
        assert!(!super::tools::can_load(&[program]), "{log}");
    }
}

#[test]
fn queues_stacks_and_filters_keep_their_values() {
    const QUEUE: Queue<u32> = Queue::new("queue", 2);
    const STACK: Stack<u32> = Stack::new("stack", 2);
    const SEEN: Bloom<u32> = Bloom::new("seen", 64);
    #[program(Xdp, otherwise = 0)]
    fn it() -> u32 {
        assert!(QUEUE.remove().is_none() && !SEEN.may_contain(&1));
        for number in 1..4 {
            assert_eq!(QUEUE.insert(&number) && STACK.insert(&number), number < 3);
            SEEN.insert(&number);
        }
        assert!(SEEN.may_contain(&1));
        QUEUE.first()? * 1000 + QUEUE.remove()? * 100 + QUEUE.remove()? * 10 + STACK.remove()?
    }
    assert_eq!(verdicts(it().unwrap(), [&[]]), [1122]);
}

#[test]
fn helpers_take_slices_of_any_length() {
    const RING: RingBuf = RingBuf::new("ring", 4096);
    const LOAD: KernelFunction<(&Ctx<Xdp>, u32, &mut [u8]), i64> =
        KernelFunction::helper(bpf_asm::helper::XDP_LOAD_BYTES);
    #[program(Xdp, otherwise = 0)]
    fn it(ctx: &mut Ctx<Xdp>) -> u32 {
        let (mut head, mut buffer) = ([0u8; 2], [0; 16]);
        assert_eq!(LOAD.call((ctx, 0, &mut head)), 0);
        let part = &mut buffer[usize::from(head[0] & 3)..][..usize::from(head[1] & 7)];
        assert!(ctx.load_slice(2, part) && ctx.store_slice(8, part) && RING.send(part, 0));
        *split_as_mut::<u16>(&mut ctx.bytes()[14..])?.0 = csum_fold(csum_diff(&[], &buffer, 0));
        RING.unread_bytes() as u32
    }
    let outcomes = run(
        it().unwrap(),
        &[b"\x01\x03abc...........", b"\x02\0abc..........."],
    );
    assert_eq!(
        outcomes,
        [
            (16, b"\x01\x03abc...abc...\x9d\x3b".to_vec()),
            (24, b"\x02\0abc.........\xff\xff".to_vec())
        ]
    );
}

#[test]
fn a_checksum_takes_bytes_of_any_length() {
    const BYTES: Array<[u8; 1100]> = Array::new("bytes", 1);
    #[program(Xdp, otherwise = 0)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let bytes = BYTES.get_mut(0)?;
        *bytes = *ctx.packet(0)?;
        let [old, new] = *ctx.packet::<[u16; 2]>(0)?;
        csum_diff(&bytes[2..][..old.into()], &bytes[..new.into()], 7) % 0xffff
    }
    let lengths = [0u16, 1, 2, 3, 4, 511, 512, 513, 518, 1027, 1098];
    let pairs = lengths
        .into_iter()
        .flat_map(|old| lengths.map(|new| [old, new]));
    let content = (4..1100u32).map(|at| (at * at / 3) as u8);
    let packet =
        |pair: [u16; 2]| Vec::from_iter(pair.to_bytes().into_iter().chain(content.clone()));
    let packets: Vec<_> = pairs.clone().map(packet).collect();
    let outcomes = run(
        it().unwrap(),
        &Vec::from_iter(packets.iter().map(Vec::as_slice)),
    );
    let sum = |bytes: &[u8]| -> i64 {
        let weighted = bytes.iter().zip([1, 256].into_iter().cycle());
        weighted
            .map(|(byte, weight)| i64::from(*byte) * weight)
            .sum()
    };
    for ([old, new], (verdict, packet)) in pairs.zip(outcomes) {
        let expected = 7 - sum(&packet[2..][..old.into()]) + sum(&packet[..new.into()]);
        assert_eq!(
            i64::from(verdict),
            expected.rem_euclid(0xffff),
            "{old}, {new}"
        );
    }
}

#[test]
fn a_tail_call_and_a_redirect_fall_back_without_a_target() {
    const NEXT: ProgArray = ProgArray::new("next", 1);
    const PORTS: DevMap = DevMap::new("ports", 1);
    #[program(Xdp)]
    fn first(ctx: &Ctx<Xdp>) -> u32 {
        NEXT.jump(ctx, 0);
        PORTS.redirect_to(0, XDP_TX)
    }
    #[program(Xdp)]
    fn second() -> u32 {
        let mut bits = 0b1100u32;
        atomic_fetch_or(&mut bits, 0b101)
            + atomic_fetch_and(&mut bits, 0b111)
            + atomic_fetch_xor(&mut bits, 3)
            + bits
    }
    assert_eq!(verdicts(first().unwrap(), [&[]]), [XDP_TX]);
    let harness = Harness::new([first().unwrap(), second().unwrap()]).unwrap();
    harness.jump("next", 0, "second").unwrap();
    assert_eq!(
        harness.xdp("first", [0; 20]).unwrap().verdict,
        12 + 13 + 5 + 6
    );
}

#[test]
fn a_timer_runs_its_function_until_that_ends_it() {
    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    struct Clock {
        timer: Timer,
        ticks: u32,
    }
    const CLOCKS: Hash<u32, Clock> = Hash::new("clocks", 2);
    impl Expires<u32> for Clock {
        #[function]
        fn expire(&mut self, key: &u32) {
            self.ticks += key;
            assert!(self.ticks < 21);
            self.timer.restart(1000);
        }
    }
    #[program(Xdp, otherwise = 0)]
    fn it() -> u32 {
        let clock = CLOCKS.get_or_zeroed(&7)?;
        clock.timer.cancel();
        CLOCKS.schedule(clock, 1000).into()
    }
    if require_root() {
        let mut ebpf = load(&it().unwrap()).unwrap();
        assert_eq!(in_kernel(&mut ebpf, "it", &[0; 20]).0, 1);
        let clocks = CLOCKS.open(&ebpf).unwrap();
        assert!((0..30_000).any(|_| {
            std::thread::sleep(std::time::Duration::from_millis(1));
            clocks.get(&7).unwrap().unwrap().ticks == 21
        }));
    }
}

#[test]
fn the_other_maps_and_helpers_load() {
    const BY_INDEX: SockMap = SockMap::new("by_index", 4);
    const BY_PORT: SockHash<u32> = SockHash::new("by_port", 4);
    const OF_SOCKET: SkStorage<u64> = SkStorage::new("of_socket");
    const GROUP: ReuseportSockets = ReuseportSockets::new("group", 4);
    const SAMPLES: PerfEventArray = PerfEventArray::new("samples", 0);
    const TABLES: ArrayOfMaps<Array<u32>> = ArrayOfMaps::new("tables", 2, Array::new("table", 2));
    #[program(SockOps, otherwise = 0)]
    fn operations(ctx: &Ctx<SockOps>) -> u32 {
        *OF_SOCKET.get_or_zeroed(ctx.socket()?)? = ctx.socket_cookie();
        (BY_INDEX.insert(ctx, 0) && BY_PORT.insert(ctx, &ctx.local_port()) && ctx.set_callbacks(1))
            .into()
    }
    #[program(SkMsg)]
    fn message(ctx: &Ctx<SkMsg>) -> u32 {
        BY_INDEX.redirect_to(ctx, 0, 0)
            & BY_PORT.redirect_to(ctx, &ctx.remote_port().get(), BPF_F_INGRESS)
    }
    #[program(SkReuseport)]
    fn choice(ctx: &Ctx<SkReuseport>) -> u32 {
        GROUP.choose(ctx, ctx.hash() % 4).into()
    }
    #[program(Tc, otherwise = TC_ACT_OK)]
    fn traffic(ctx: &mut Ctx<Tc>) -> u32 {
        assert!(ctx.vlan_pop() && ctx.vlan_push(Be16::new(0x8100), 1) && ctx.adjust_room(-4, 1, 0));
        let interface = *TABLES.get(0)?.get(1)?;
        if ctx.fib_lookup(&mut [0u64; 8], 0) == 0 {
            redirect_neigh(interface)
        } else {
            redirect_peer(interface)
        }
    }
    #[program(Tracepoint(""))]
    fn sample(ctx: &Ctx<Tracepoint>) {
        let mut frames = [0; 8];
        let bytes = ctx.stack_addresses(&mut frames, 0)?;
        assert!(
            read_kernel_slice(&mut bytes_of_mut(&mut frames)[..bytes], ctx.attach_cookie())
                || send_signal(0)
        );
        SAMPLES.send(ctx, &bytes_of(&frames)[..bytes]);
    }
    [operations(), message(), choice(), traffic(), sample()]
        .into_iter()
        .for_each(loads);
}

#[test]
fn a_storage_takes_an_owner_behind_a_pointer() {
    #[derive(Kernel)]
    #[allow(non_camel_case_types)]
    struct task_struct {
        group_leader: &'static task_struct,
    }
    const CALLS: TaskStorage<u64> = TaskStorage::new("calls");
    #[program(TpBtf("sched_process_exit"))]
    fn it(ctx: &Ctx<TpBtf>) {
        *CALLS.get_or_zeroed(ctx.pointer::<task_struct>(0).group_leader)? +=
            *CALLS.get_mut(current_task::<task_struct>())?;
        CALLS.remove(ctx.pointer::<task_struct>(0));
    }
    if !super::tools::can_load(&[it().unwrap()]) {
        return;
    }
    let elf = bpf_asm::object::Object::new("GPL")
        .program(it().unwrap())
        .to_elf()
        .unwrap();
    let mut ebpf = aya::EbpfLoader::new()
        .allow_unsupported_maps()
        .load(&elf)
        .unwrap();
    let program: &mut aya::programs::BtfTracePoint =
        ebpf.program_mut("it").unwrap().try_into().unwrap();
    program
        .load("sched_process_exit", &crate::loader::BTF)
        .unwrap();
}
