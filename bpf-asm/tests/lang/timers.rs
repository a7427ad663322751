//! Timers. The kernel hides their bytes in a map's value, so building refuses every access to them.

use bpf_asm::harness::Harness;
use bpf_asm::lang::*;
use electrode_testkit::require_root;

use crate::hooks::load::load;

#[derive(Clone, Copy, Data)]
#[repr(C)]
struct Flow {
    timer: Timer,
    packets: u64,
}

const FLOWS: Hash<u32, Flow> = Hash::new("flows", 4);
const EVENTS: Events<Flow> = Events::new("events", 4096);
const RING: RingBuf = RingBuf::new("ring", 4096);
const QUEUE: Queue<[u8; 8]> = Queue::new("queue", 4);

/// The ways to get a reference. Only the last one never leads to a map's value.
const SOURCES: u8 = 5;
/// The uses of it. Those from `BEHIND_THE_TIMER` on touch only the other field.
const USES: u8 = 17;
const BEHIND_THE_TIMER: u8 = 13;

#[function]
fn apply(ctx: &Ctx<Xdp>, flow: &mut Flow, usage: u8) -> u32 {
    let few = ctx.rx_queue_index() as usize & 7;
    match usage {
        0 => EVENTS.send(flow).into(),
        1 => FLOWS.insert(&1, flow).into(),
        2 => FLOWS.get_or_insert(&1, flow).is_some().into(),
        3 => RING.send(bytes_of(flow), 0).into(),
        4 => RING.send(&bytes_of(flow)[..few], 0).into(),
        5 => ctx.load_bytes(0, flow).into(),
        6 => ctx.load_slice(0, &mut bytes_of_mut(flow)[..few]).into(),
        7 => csum_diff(&[], bytes_of(flow), 0),
        8 => QUEUE.insert(part(flow, 8)).into(),
        9 => bytes_of(flow)[few].into(),
        10 => atomic_fetch_add(part_mut::<u32, _>(flow, 4), 1),
        11 => {
            *part_mut::<u32, _>(flow, 12) = 1;
            0
        }
        12 => (bytes_of(flow) == &[1; 24]).into(),
        13 => QUEUE.insert(part(flow, 16)).into(),
        14 => RING.send(&bytes_of(flow)[16..][..few], 0).into(),
        15 => ctx.load_bytes(0, &mut flow.packets).into(),
        _ => atomic_fetch_add(&mut flow.packets, 1) as u32,
    }
}

#[program(Xdp, otherwise = 0)]
fn uses(ctx: &Ctx<Xdp>, source: u8, usage: u8) -> u32 {
    let mut local = build_time!(Flow::zeroed());
    match source {
        0 => apply(ctx, FLOWS.get_mut(&0)?, usage),
        1 => {
            let flow = if cpu() == 0 {
                FLOWS.get_mut(&0)?
            } else {
                FLOWS.get_mut(&2)?
            };
            apply(ctx, flow, usage)
        }
        2 => {
            let flow = if cpu() == 0 {
                &mut local
            } else {
                FLOWS.get_mut(&0)?
            };
            apply(ctx, flow, usage)
        }
        3 => {
            let mut flow = &mut local;
            for _ in 0..2 {
                apply(ctx, flow, usage);
                flow = FLOWS.get_mut(&0)?;
            }
            0
        }
        _ => apply(ctx, &mut local, usage),
    }
}

#[test]
fn a_use_of_a_value_with_a_timer_is_refused_or_loads() {
    let is_root = require_root();
    let mut problems = Vec::new();
    for source in 0..SOURCES {
        for usage in 0..USES {
            let touches_timer = source < SOURCES - 1 && usage < BEHIND_THE_TIMER;
            let problem = match uses(source, usage) {
                Err(error) if touches_timer && error.to_string().contains("bytes of a timer") => {
                    None
                }
                Err(error) => Some(error.to_string()),
                Ok(_) if touches_timer => Some("it builds".to_owned()),
                Ok(program) if is_root => load(&program).err(),
                Ok(_) => None,
            };
            problems.extend(problem.map(|text| format!("source {source}, use {usage}: {text}")));
        }
    }
    assert!(problems.is_empty(), "{problems:#?}");
}

const FIRED: Events<[u64; 2]> = Events::new("fired", 4096);

impl Expires<u32> for Flow {
    #[function]
    fn expire(&mut self, key: &u32) {
        FIRED.send(&[u64::from(*key), ktime_ns()]);
        self.packets += 1;
        if self.packets < 2 {
            self.timer.restart(25);
        } else {
            FLOWS.remove(key);
            FIRED.send(&[u64::from(*key), 0]);
        }
    }
}

#[test]
fn timers_fire_in_the_harness_at_their_times_and_end_with_their_values() {
    #[program(Xdp, otherwise = 0)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let [key, delay_ns] = *ctx.packet::<[u8; 2]>(0)?;
        let flow = FLOWS.get_or_zeroed(&key.into())?;
        if delay_ns == 0 {
            flow.timer.cancel();
            return flow.timer.restart(1).into();
        }
        FLOWS.schedule(flow, delay_ns.into()).into()
    }
    // A cancelled timer has no function, in the kernel too.
    assert_eq!(super::verdicts(it().unwrap(), [&[1, 200], &[1, 0]]), [1, 0]);

    let harness = Harness::new([it().unwrap()]).unwrap();
    harness.machine().set_time_ns(100);
    for packet in [[0, 30], [1, 10], [2, 5], [2, 0], [3, 5]] {
        harness.xdp("it", packet).unwrap();
    }
    let mut flows = FLOWS.open(&harness).unwrap();
    flows.insert(&3, &Flow::zeroed()).unwrap();
    harness.machine().advance_ns(54).unwrap();
    let mut fired = FIRED.open(&harness).unwrap();
    let fired: Vec<_> = std::iter::from_fn(|| fired.receive().unwrap()).collect();
    assert_eq!(fired, [[1, 110], [0, 130], [1, 135], [1, 0]]);
    assert_eq!(harness.machine().time_ns(), 154);
    assert!(flows.get(&0).unwrap().is_some() && flows.get(&1).unwrap().is_none());
}
