//! A loop that is too long for the verifier becomes a callback. Virtual machines run this on each kernel.

use bpf_asm::builder::{BuildError, BuildErrorKind};
use bpf_asm::harness::Harness;
use bpf_asm::lang::*;
use bpf_asm::program::Program;
use bpf_asm::target::{Feature, Target};

use super::verdicts;

const RING: RingBuf = RingBuf::new("ring", 1 << 16);
const TABLE: Array<[u16; 10_000]> = Array::new("table", 1);

/// The program, which has to have so many callbacks.
#[track_caller]
fn with_callbacks(count: usize, program: Result<Program, BuildError>) -> Program {
    let program = program.unwrap();
    assert_eq!(program.subprograms.len(), count);
    program
}

/// A target for which building needn't find out that a loop is long, which takes time.
fn forced() -> Target {
    Target::common().with_all_loops_as_callbacks()
}

#[bpf_asm::tool(Firewall)]
mod firewall {
    use bpf_asm::lang::*;

    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    pub(super) struct Rule {
        pub network: u32,
        pub mask: u32,
        pub ports: [u16; 2],
        pub verdict: u32,
    }

    pub(super) const RULES: Array<Rule> = Array::new("rules", 5000);

    #[function]
    fn first_match(source: u32, port: u16) -> Option<&'static Rule> {
        for number in 0..5000 {
            let rule = RULES.get(number)?;
            if source & rule.mask == rule.network && rule.ports[0] <= port && port < rule.ports[1] {
                return Some(rule);
            }
        }
        None
    }

    #[program(Xdp, otherwise = XDP_PASS)]
    pub(super) fn filter(ctx: &Ctx<Xdp>) -> u32 {
        let source = ctx.packet::<Be32>(0)?.get();
        first_match(source, ctx.packet::<Be16>(4)?.get())?.verdict
    }
}

#[test]
fn a_firewall_searches_5000_rules() {
    with_callbacks(1, firewall::filter());
    let in_kernel = electrode_testkit::require_root().then(|| Firewall::load().unwrap());
    for mut tool in in_kernel
        .into_iter()
        .chain([Firewall::on_harness().unwrap()])
    {
        for (number, network, verdict) in [(0, 1, XDP_TX), (4998, 2, XDP_DROP), (4999, 2, XDP_TX)] {
            let rule = firewall::Rule {
                network: network << 24,
                mask: 0xff << 24,
                ports: [10, 20 + number as u16 % 2],
                verdict,
            };
            tool.rules.insert(&number, &rule).unwrap();
        }
        let verdicts = [(1, 10), (2, 19), (2, 20), (2, 21), (3, 10)].map(|(network, port)| {
            let mut packet = [0; 14];
            (packet[0], packet[5]) = (network, port);
            tool.filter.run(&packet).unwrap().verdict
        });
        assert_eq!(verdicts, [XDP_TX, XDP_DROP, XDP_TX, XDP_PASS, XDP_PASS]);
    }
}

#[test]
fn a_loop_runs_over_all_bytes_of_a_packet() {
    #[program(Xdp, otherwise = 0)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        ctx.bytes().iter().filter(|byte| **byte == b'\n').count() as u32
    }
    let lines = b"line\n".repeat(300);
    let outcomes = super::run(with_callbacks(1, it()), &[&lines, &lines[..14]]);
    assert_eq!([outcomes[0].0, outcomes[1].0], [300, 2]);
}

#[test]
fn only_the_outer_one_of_two_loops_becomes_a_callback_if_that_is_enough() {
    #[program(Xdp, otherwise = 0)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let mut sum = u32::from(*ctx.packet::<u8>(0)?);
        for row in 0..1000 {
            for column in 0..300 {
                sum += row ^ column;
            }
        }
        sum
    }
    let sum: u32 = (0..1000)
        .flat_map(|row| (0..300).map(move |column| row ^ column))
        .sum();
    assert_eq!(verdicts(with_callbacks(1, it()), [&[7]]), [sum + 7]);
}

/// Linux 6.1 follows one iteration, and would remove the branches that only later ones take.
#[test]
fn the_verifier_assumes_nothing_of_what_iterations_change() {
    #[program(Xdp, otherwise = 0, target = &forced())]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let (mut number, mut last, mut words) = (0u32, None, [0u64; 3]);
        for _ in 0..*ctx.packet::<u8>(0)? {
            if last.is_some() && words[0] == 2 {
                words[2] += 10;
            }
            number += 1;
            words[0] += 1;
            last = Some(number);
        }
        u32::from(number == 5)
            + 2 * u32::from(words[0] == 5)
            + words[2] as u32
            + 100 * last.unwrap_or(9)
    }
    assert_eq!(
        verdicts(with_callbacks(1, it()), [&[0], &[1], &[5]]),
        [900, 100, 513]
    );
}

#[test]
fn an_index_keeps_its_bound_on_its_way_into_and_out_of_a_loop() {
    #[program(Xdp, otherwise = 0, target = &forced())]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let (packet, table, mut sum) = (ctx.packet::<[u8; 4]>(0)?, TABLE.get_mut(0)?, 0);
        let index = usize::from(packet[0] & 63);
        for _ in 0..2 {
            let found = 'search: {
                for at in 0..9000 {
                    if index > at {
                        continue;
                    }
                    table[index] = 3;
                    if at == usize::from(packet[1]) {
                        break 'search at & 31;
                    }
                }
                0
            };
            table[found] = 4;
            sum += u32::from(table[index]);
        }
        sum
    }
    assert_eq!(
        verdicts(with_callbacks(2, it()), [&[5, 9], &[5, 37], &[5, 2]]),
        [6, 8, 6]
    );
}

#[test]
fn a_loop_fills_a_ring_record_and_a_panic_discards_it() {
    #[program(Xdp, otherwise = 0, target = &forced())]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let (record, len) = (RING.record::<[u8; 16]>()?, *ctx.packet::<u8>(0).unwrap());
        for at in 0..len {
            record[usize::from(at)] = at;
            if at == 15 && len == 16 {
                submit(record, 0);
                return 1;
            }
        }
        discard(record, 0);
        2
    }
    let program = with_callbacks(1, it());
    assert_eq!(verdicts(program.clone(), [&[16], &[3], &[17]]), [1, 2, 0]);
    let harness = Harness::new([program]).unwrap();
    harness.xdp("it", [16]).unwrap();
    assert_eq!(harness.records("ring").unwrap(), [Vec::from_iter(0..16)]);
}

#[test]
fn memory_of_the_builder_that_only_the_loop_uses_keeps_its_content() {
    #[program(Xdp, otherwise = 0, target = &forced())]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let (previous, mut sum) = (
            builder!(|ctx: &Ctx<Xdp>| -> &mut u32 { ctx.stack::<u32>() }),
            0,
        );
        for number in 0..4 {
            if number > 0 {
                sum += *previous;
            }
            *previous = number * 10;
        }
        sum
    }
    let harness = Harness::new([with_callbacks(1, it())]).unwrap();
    assert_eq!(harness.xdp("it", [0; 14]).unwrap().verdict, 30);
}

#[test]
fn a_loop_ends_by_a_tail_call_or_a_move_of_the_packet() {
    const NEXT: ProgArray = ProgArray::new("next", 1);
    #[program(Xdp, otherwise = 0, target = &forced())]
    fn it(ctx: &mut Ctx<Xdp>) -> u32 {
        for at in 0..16 {
            match *ctx.packet::<u8>(at)? {
                1 => {
                    NEXT.jump(ctx, 0);
                    return 1;
                }
                2 => {
                    ctx.adjust_head(at as i64);
                    break;
                }
                _ => {}
            }
        }
        ctx.packet_len() as u32
    }
    assert_eq!(
        verdicts(with_callbacks(1, it()), [&[], &[0, 1], &[0, 0, 2]]),
        [16, 1, 14]
    );
}

#[test]
fn a_timer_s_function_has_a_long_loop() {
    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    struct Sweep {
        timer: Timer,
        sum: u64,
    }
    const SWEEPS: Array<Sweep> = Array::new("sweeps", 1);
    impl Expires<u32> for Sweep {
        #[function]
        fn expire(&mut self, _: &u32) {
            for number in 0..10_000 {
                self.sum += number;
            }
        }
    }
    #[program(Xdp, otherwise = 0, target = &forced())]
    fn it() -> u32 {
        let sweep = SWEEPS.get_mut(0)?;
        SWEEPS.schedule(sweep, 5);
        sweep.sum as u32
    }
    let harness = Harness::new([with_callbacks(2, it())]).unwrap();
    harness.xdp("it", [0; 14]).unwrap();
    harness.machine().advance_ns(5).unwrap();
    assert_eq!(harness.xdp("it", [0; 14]).unwrap().verdict, 49_995_000);
    super::helpers::loads(it());
}

#[track_caller]
fn advises(result: Result<Program, BuildError>, advice: &str) {
    let error = result.unwrap_err();
    let line = include_str!("long_loops.rs")
        .lines()
        .nth(error.line.line as usize - 1);
    assert!(line.unwrap().contains(" for "), "{error}");
    assert!(error.to_string().contains(advice), "{error}");
}

#[test]
fn an_index_replaces_a_reference_that_iterations_keep() {
    #[program(Xdp, otherwise = 0)]
    fn it(ctx: &Ctx<Xdp>, follows: bool) -> u32 {
        let table = TABLE.get_mut(0)?;
        table[9000] = *ctx.packet(0)?;
        let (mut best, mut index) = (&table[0], 0);
        for at in 0..10_000 {
            if follows {
                index = if table[at] > table[index] { at } else { index };
            } else if table[at] > *best {
                best = &table[at];
            }
        }
        index as u32 + u32::from(*best)
    }
    advises(it(false), "keep an index");
    assert_eq!(
        verdicts(with_callbacks(1, it(true)), [&[0], &[1]]),
        [0, 9000]
    );
}

#[test]
fn a_copy_replaces_a_reference_to_a_variable_that_leaves_the_loop() {
    #[program(Xdp, otherwise = 0)]
    fn it(ctx: &Ctx<Xdp>, follows: bool) -> u32 {
        let (table, wanted) = (TABLE.get_mut(0)?, *ctx.packet::<[u16; 2]>(0)?);
        table[9000] = 7;
        let found = 'search: {
            for at in 0..10_000 {
                let candidate = &wanted[at % 2];
                if table[at] > 0 && table[at] == *candidate {
                    if follows {
                        return u32::from(*candidate);
                    }
                    break 'search candidate;
                }
            }
            return 1;
        };
        u32::from(*found)
    }
    advises(it(false), "a copy of the value");
    assert_eq!(verdicts(with_callbacks(1, it(true)), [&[7], &[8]]), [7, 1]);
}

#[test]
fn the_packet_moves_after_the_loop() {
    #[program(Xdp, otherwise = 0)]
    fn it(ctx: &mut Ctx<Xdp>, follows: bool) -> u32 {
        let (table, mut bytes) = (TABLE.get_mut(0)?, 0);
        table[9000] = 2;
        for at in 0..10_000 {
            if table[at] > 0 {
                bytes += i64::from(table[at]);
                if !follows {
                    ctx.adjust_head(2);
                }
            }
        }
        ctx.adjust_head(bytes);
        ctx.packet_len() as u32
    }
    advises(it(false), "do that after the loop");
    assert_eq!(verdicts(with_callbacks(1, it(true)), [&[]]), [14]);
}

#[test]
fn a_long_loop_needs_a_target_with_callbacks_and_a_bound_that_the_kernel_allows() {
    #[program(Xdp, target = target)]
    fn it(target: &Target, end: u32) -> u32 {
        let mut sum = cpu();
        for number in 0..end {
            sum ^= number;
        }
        sum
    }
    let (most, common) = ((1 << 23) - 1, Target::common());
    super::helpers::loads(Ok(with_callbacks(1, it(&forced(), most))));
    advises(it(&common, most + 1), &format!("between 1 and {most}"));
    let error = it(&common.without(Feature::Callback), most).unwrap_err();
    assert_eq!(error.kind, BuildErrorKind::LoopPaths);
}

#[test]
fn a_callback_shares_the_stack_with_its_caller() {
    #[program(Xdp, otherwise = 0)]
    fn it<const N: usize>(ctx: &Ctx<Xdp>) -> u32 {
        let (table, mut counts) = (TABLE.get_mut(0)?, [0u8; N]);
        table[9000] = *ctx.packet(0)?;
        for at in 0..10_000 {
            if table[at] > 0 {
                counts[usize::from(table[at])] += 1;
            }
        }
        counts[7].into()
    }
    let error = it::<480>().unwrap_err();
    assert!(
        matches!(error.kind, BuildErrorKind::StackOverflow { .. }),
        "{error}"
    );
    assert_eq!(
        verdicts(with_callbacks(1, it::<400>()), [&[7], &[8], &[0, 2]]),
        [1, 0, 0]
    );
}

#[test]
fn a_branch_stays_that_only_some_numbers_of_a_stack_array_take() {
    #[program(Xdp, otherwise = 0)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let mut table = [1_u64; 8];
        match *ctx.packet::<u8>(0)? {
            0 => table[5] = 2,
            1 => table[6] = 3,
            2 => table[7] = 4,
            _ => {}
        }
        for index in 0..8 {
            match table[index] {
                2 => return 20,
                3 => return 30,
                4 => return 40,
                _ => {}
            }
        }
        10
    }
    let found = verdicts(it().unwrap(), [&[0], &[1], &[2], &[3]]);
    assert_eq!(found, [20, 30, 40, 10]);
}
