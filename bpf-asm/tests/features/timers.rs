//! Timers in the values of maps.

use std::time::{Duration, Instant};

use aya::maps::{Array as LoadedArray, HashMap};
use bpf_asm::builder::{Array, BPF_ANY, Hash, Timed, XDP_DROP, XDP_PASS, xdp};
use bpf_asm::fields;
use electrode_testkit::require_root;

use crate::features::kernel::Running;

/// Waits until `answer` has one.
#[track_caller]
fn wait<T>(answer: impl Fn() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(answer) = answer() {
            return answer;
        }
        assert!(begun.elapsed() < Duration::from_secs(20));
        std::thread::sleep(Duration::from_millis(1));
    }
}

#[test]
fn an_entry_expires_a_while_after_its_last_packet() {
    const FLOWS: Hash<u32, Timed<u64>> = Hash::new("flows", 8);
    const ENDED: Hash<u32, u64> = Hash::new("ended", 8);
    if !require_root() {
        return;
    }
    let program = xdp("expires", |f| {
        let none = fields!(Timed<u64> { value: 0, .. });
        let flow = FLOWS.lookup_or_insert(f, 7, none, || f.ret(XDP_DROP));
        flow.value().atomic_add(1);
        let failed = FLOWS.start_timer(f, flow, 2_000_000_000, "expire", |f, key, flow| {
            ENDED.update(f, key, flow.value(), BPF_ANY);
            FLOWS.delete(f, key);
        });
        f.if_(failed.ne(0), || f.ret(XDP_DROP));
        f.ret(XDP_PASS);
    });
    let mut running = Running::new(program.unwrap());
    for _ in 0..3 {
        assert_eq!(running.verdict(), XDP_PASS);
    }
    let ended = running.ebpf.map("ended").unwrap();
    let ended: HashMap<_, u32, u64> = ended.try_into().unwrap();
    assert_eq!(wait(|| ended.get(&7, 0).ok()), 3);
    let flows = running.ebpf.map("flows").unwrap();
    let flows: HashMap<_, u32, [u64; 3]> = flows.try_into().unwrap();
    wait(|| flows.get(&7, 0).err());
}

#[test]
fn a_timer_may_repeat_and_be_stopped() {
    const TICKS: Array<Timed<u64>> = Array::new("ticks", 2);
    if !require_root() {
        return;
    }
    let program = xdp("beats", |f| {
        let clock = TICKS.lookup(f, 1, || f.ret(XDP_DROP));
        f.if_(clock.value().read().ge(3), || {
            f.ret(clock.cancel_timer().cast::<u32>() + 100);
        });
        TICKS.start_timer(f, clock, 1_000_000, "tick", |_, index, clock| {
            let ticks = clock.value();
            ticks.atomic_add(index.read().widen());
            clock.restart_timer(1_000_000);
        });
        f.ret(XDP_PASS);
    });
    let mut running = Running::new(program.unwrap());
    assert_eq!(running.verdict(), XDP_PASS);
    let ticks = || {
        let ticks = running.ebpf.map("ticks").unwrap();
        let ticks: LoadedArray<_, [u64; 3]> = ticks.try_into().unwrap();
        ticks.get(&1, 0).unwrap()[2]
    };
    wait(|| (ticks() >= 3).then_some(()));
    // The second run finds that the timer is stopped already.
    let verdicts = [running.verdict(), running.verdict()];
    assert!(matches!(verdicts, [100 | 101, 100]), "{verdicts:?}");
}
