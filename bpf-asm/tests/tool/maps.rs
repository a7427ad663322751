//! The fields for the maps that aren't tables.

use std::fs::File;

use bpf_asm::interpreter::EventInput;
use bpf_asm::lang::*;
use electrode_testkit::require_root;

use super::on_both;

#[bpf_asm::tool(Relay)]
mod relay {
    use bpf_asm::lang::*;

    pub(super) const QUEUE: Queue<u32> = Queue::new("queue", 4);
    pub(super) const STACK: Stack<u32> = Stack::new("stack", 4);
    pub(super) const KNOWN: Bloom<u32> = Bloom::new("known", 64);
    pub(super) const RING: RingBuf = RingBuf::new("ring", 4096);
    pub(super) const SAMPLES: PerfEventArray = PerfEventArray::new("samples", 0);
    pub(super) const NEXT: ProgArray = ProgArray::new("next", 1);
    pub(super) const PORTS: DevMap = DevMap::hash("ports", 2);
    pub(super) const CPUS: CpuMap = CpuMap::new("cpus", 1);
    pub(super) const RECEIVERS: XskMap = XskMap::new("receivers", 1);

    #[program(Xdp, otherwise = 0)]
    pub(super) fn moves(ctx: &Ctx<Xdp>) -> u32 {
        let value = QUEUE.remove()?;
        STACK.insert(&value);
        RING.send(&value.to_le_bytes()[..3], 0);
        SAMPLES.send(ctx, bytes_of(&u64::from(value)));
        KNOWN.may_contain(&value).into()
    }

    #[program(Xdp)]
    pub(super) fn to_port(ctx: &Ctx<Xdp>) -> u32 {
        NEXT.jump(ctx, 0);
        PORTS.redirect_to(7, XDP_PASS)
    }

    #[program(Xdp)]
    pub(super) fn to_cpu() -> u32 {
        CPUS.redirect_to(0, XDP_DROP)
    }
}

#[test]
fn values_and_records_pass_between_user_space_and_a_program() {
    for mut tool in on_both(Relay::build) {
        assert!(!tool.known.may_contain(&2).unwrap());
        tool.queue.insert(&1).unwrap();
        tool.queue.insert(&2).unwrap();
        assert_eq!(tool.moves.run(&[0; 14]).unwrap().verdict, 0);
        tool.known.insert(&2).unwrap();
        assert!(tool.known.may_contain(&2).unwrap());
        assert_eq!(tool.moves.run(&[0; 14]).unwrap().verdict, 1);
        assert_eq!(tool.queue.remove().unwrap(), None);
        assert_eq!(
            [(); 3].map(|()| tool.stack.remove().unwrap()),
            [Some(2), Some(1), None]
        );
        let records: Result<Vec<_>, _> = tool.ring.iter().take(2).collect();
        assert_eq!(records.unwrap(), [[1, 0, 0], [2, 0, 0]]);
        // The two runs may have had different CPUs.
        let mut samples = [(); 2].map(|()| tool.samples.receive().unwrap().unwrap());
        samples.sort();
        // The kernel pads them.
        assert_eq!(
            samples.each_ref().map(|bytes| u64::from_prefix(bytes)),
            [Some(1), Some(2)]
        );
        assert_eq!(<[u64; 2]>::from_prefix(&samples[0]), None);
        assert_eq!(tool.samples.receive().unwrap(), None);
    }
}

#[test]
fn destinations_and_jumps_are_set_and_removed() {
    const LOOPBACK: u32 = 1;
    for mut tool in on_both(Relay::build) {
        let verdict = |tool: &Relay| tool.to_port.run(&[0; 14]).unwrap().verdict;
        assert_eq!(verdict(&tool), XDP_PASS);
        tool.ports.insert(7, LOOPBACK).unwrap();
        assert_eq!(verdict(&tool), XDP_REDIRECT);
        tool.next.insert(0, &tool.to_cpu).unwrap();
        assert_eq!(verdict(&tool), XDP_DROP);
        tool.cpus.insert(0, 16).unwrap();
        assert_eq!(verdict(&tool), XDP_REDIRECT);
        tool.next.remove(0).unwrap();
        tool.ports.remove(7).unwrap();
        assert_eq!(verdict(&tool), XDP_PASS);
        let error = tool.receivers.insert(1, &std::io::stdin()).unwrap_err();
        assert_eq!(error.map, "receivers");
    }
}

#[test]
fn a_call_stack_is_read_by_its_key() {
    #[bpf_asm::tool(Tracer)]
    mod bpf {
        use bpf_asm::lang::*;

        pub(super) const STACKS: StackTraces = StackTraces::new("stacks", 4);

        #[program(Kprobe("vfs_read"), otherwise = 99)]
        pub(super) fn captures(ctx: &Ctx<Kprobe>) -> u32 {
            STACKS.capture(ctx, 0)?
        }
    }
    let mut tool = Tracer::on_harness().unwrap();
    let mut event = EventInput::call(&[]);
    event.kernel_stack = vec![3, 2];
    let key = tool.captures.simulate(event).unwrap().verdict;
    assert_eq!(tool.stacks.get(key).unwrap(), Some(vec![3, 2]));
    assert!(tool.stacks.remove(key).unwrap());
    assert_eq!(tool.stacks.get(key).unwrap(), None);
}

#[test]
fn a_cgroup_enters_an_array_by_its_folder() {
    #[bpf_asm::tool(Member)]
    mod bpf {
        use bpf_asm::lang::*;

        pub(super) const GROUPS: CgroupArray = CgroupArray::new("groups", 1);

        #[program(Xdp)]
        pub(super) fn passes() -> u32 {
            XDP_PASS
        }
    }
    let Some(root) = require_root()
        .then(crate::examples::attached::cgroups)
        .flatten()
    else {
        return;
    };
    let mut tool = Member::load().unwrap();
    tool.groups
        .insert(0, &File::open("/dev/null").unwrap())
        .unwrap_err();
    tool.groups.insert(0, &File::open(root).unwrap()).unwrap();
    tool.groups.remove(0).unwrap();
}
