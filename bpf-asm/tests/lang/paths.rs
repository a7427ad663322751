//! Loops with more paths than the verifier of Linux 6.1 follows. Virtual machines run this on each kernel.

use bpf_asm::builder::{BuildError, BuildErrorKind, OnWarning, program_for};
use bpf_asm::lang::*;
use bpf_asm::program::Program;
use bpf_asm::target::Target;
use bpf_asm::verifier::{MOST_INSTRUCTIONS, cost};

const BUFFER: Array<[u8; 4096]> = Array::per_cpu("buffer", 1);
const RING: RingBuf = RingBuf::new("ring", 1 << 16);

/// A program for a target and a loop's bound, with or without the remedy.
type Shape = fn(&Target, usize, bool) -> Result<Program, BuildError>;

/// The second loop starts where the first one ended.
#[program(Xdp, otherwise = 0, target = target)]
fn host_header(ctx: &Ctx<Xdp>, target: &Target, bound: usize, hides: bool) -> u32 {
    let found = 'search: {
        for at in 0..bound {
            if *ctx.packet::<[u8; 6]>(at)? == *b"Host: " {
                break 'search at + 6;
            }
        }
        return 0;
    };
    let found = if hides { black_box(found) } else { found };
    let name = BUFFER.get_mut(0)?;
    for at in 0..253 {
        name[at] = *ctx.packet(found + at)?;
        if name[at] == b'\r' {
            return at as u32;
        }
    }
    1
}

/// The first loop shows the verifier the exact length, which the second one uses.
#[program(Xdp, otherwise = 0, target = target)]
fn two_passes(ctx: &Ctx<Xdp>, target: &Target, bound: usize, hides: bool) -> u32 {
    let (length, buffer) = (u64::from(*ctx.packet::<u16>(0)?), BUFFER.get_mut(0)?);
    let mut sum = 0;
    for at in 0..(length as usize).min(bound) {
        sum ^= buffer[at];
    }
    let length = if hides { black_box(length) } else { length };
    for at in 0..bound {
        if at >= length as usize {
            break;
        }
        buffer[at] += sum;
    }
    1
}

/// Each iteration moves an offset in one of several ways.
#[program(Xdp, otherwise = 0, target = target)]
fn options(ctx: &Ctx<Xdp>, target: &Target, bound: usize, hides: bool) -> u32 {
    let mut at = 0;
    for _ in 0..bound {
        match *ctx.packet::<u8>(at)? {
            0 => break,
            1 => at += 1,
            2 => at += 4,
            8 => at += 10,
            _ => at += 23,
        }
        if hides {
            at = black_box(at);
        }
    }
    1
}

/// Each exit of the inner loop has checked another length of the packet, which also holds for `first`.
#[program(Xdp, otherwise = 0, target = target)]
fn texts(ctx: &Ctx<Xdp>, target: &Target, bound: usize, hides: bool) -> u32 {
    let (first, mut sum) = (ctx.packet::<u8>(0)?, 0);
    for at in 0..bound {
        let start = if hides { black_box(at) } else { at };
        for byte in ctx.bytes()[start..].iter().take(128) {
            if *byte == 0 {
                break;
            }
            sum += u32::from(*byte);
        }
    }
    sum + u32::from(*first)
}

/// Joins buffers of any length, with the builder. Its warning counts as an error here.
fn iovecs(target: &Target, bound: usize, hides: bool) -> Result<Program, BuildError> {
    let program = program_for(target, RawTracepoint("sched_switch"), "iovecs", |f| {
        f.on_warning(OnWarning::Refuse);
        let (buffer, end) = (BUFFER.lookup(f, 0, || f.ret(0)), f.var(0u64));
        let count = f.random_u32().widen::<u64>();
        f.loop_up_to(bound as u64, |at, lp| {
            f.if_(at.ge(count), || lp.break_());
            let length = f.random_u32().widen::<u64>();
            let to = buffer.at_offset::<[u8; 2048]>(end.get(), || lp.break_());
            let to = to.prefix(f.choose(length.lt(2048), length, 2048u64), || {
                lp.continue_()
            });
            f.user::<u8>(f.argument(0)).copy_bytes(to);
            let sum = end + to.length();
            end.set(if hides { sum.black_box() } else { sum });
        });
        RING.output(f, buffer.prefix(end.get(), || f.ret(0)), 0);
        f.ret(0);
    })?;
    let kind = BuildErrorKind::LoopPaths;
    match program
        .warnings
        .iter()
        .find(|it| it.message == kind.to_string())
    {
        Some(warning) => Err(BuildError {
            kind,
            line: warning.line,
        }),
        None => Ok(program),
    }
}

/// Each with a bound that Linux 6.1 accepts, and one that it accepts only with the remedy.
const SHAPES: [(Shape, [usize; 2]); 5] = [
    (host_header, [64, 507]),
    (two_passes, [100, 1000]),
    (options, [6, 20]),
    (texts, [1, 16]),
    (iovecs, [8, 256]),
];
/// The shapes before the builder's.
const IN_RUST: usize = 4;

#[test]
fn the_builder_names_a_loop_with_too_many_paths_and_a_black_box_is_the_remedy() {
    let error = iovecs(&Target::common(), 256, false).unwrap_err();
    let line = include_str!("paths.rs")
        .lines()
        .nth(error.line.line as usize - 1)
        .unwrap();
    assert_eq!(error.kind, BuildErrorKind::LoopPaths);
    assert!(line.contains("loop_up_to"), "{line}");
    iovecs(&Target::common(), 256, true).unwrap();
}

#[test]
fn building_hides_the_numbers_that_make_too_many_paths() {
    for (shape, [_, many]) in &SHAPES[..IN_RUST] {
        super::helpers::loads(shape(&Target::common(), *many, false));
    }
}

#[test]
fn the_estimate_refuses_what_linux_6_1_does_and_the_rest_loads() {
    if !electrode_testkit::require_root() {
        return;
    }
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let unchecked = Target::common().without_path_check();
    for (shape, [few, many]) in SHAPES {
        for (bound, hides) in [(few, false), (many, true), (many, false)] {
            let program = shape(&unchecked, bound, hides).unwrap();
            let cost = cost(&program.main).unwrap();
            let (name, estimated, at_worst) =
                (&program.main.name, cost.instructions, cost.at_worst);
            let is_accepted = at_worst <= MOST_INSTRUCTIONS;
            assert_eq!(is_accepted, bound == few || hides, "{name}");
            if is_accepted || release.starts_with("6.1.") {
                let loaded = crate::hooks::load::load(&program);
                let verified = loaded.as_ref().ok().and_then(|ebpf| {
                    ebpf.program(name)?
                        .info()
                        .ok()?
                        .verified_instruction_count()
                });
                println!(
                    "{name}, {bound}, {hides}: estimated {estimated}, at worst {at_worst}, verified {verified:?}"
                );
                assert_eq!(loaded.is_ok(), is_accepted, "{name}");
            }
        }
    }
}

#[test]
fn slices_that_a_loop_logs_leave_one_path() {
    #[program(Xdp, otherwise = 0)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let (first, bytes) = (ctx.packet::<u8>(0)?, &*ctx.bytes());
        for at in 0..64 {
            let part = &bytes[8 * at..][..usize::from(bytes[at] & 15)];
            info!("{bytes} {part}");
        }
        u32::from(*first)
    }
    super::helpers::loads(it());
}

#[test]
fn a_range_between_two_variables_ends_for_linux_6_1() {
    #[program(Xdp, otherwise = 99)]
    fn it(ctx: &Ctx<Xdp>) -> u32 {
        let (ends, mut sum) = (ctx.packet::<[u8; 2]>(0)?, 0);
        for number in ends[0] % 4..=ends[1] % 8 {
            sum += u32::from(number) + 1;
        }
        sum
    }
    assert_eq!(
        super::verdicts(it().unwrap(), [&[0, 7], &[3, 4], &[2, 1]]),
        [36, 9, 0]
    );
}

#[test]
fn a_loop_that_leaves_too_many_branches_unfinished_becomes_a_callback() {
    #[program(Xdp, otherwise = 0)]
    fn it(_ctx: &Ctx<Xdp>, bound: usize) -> u32 {
        let buffer = BUFFER.get_mut(0)?;
        for _ in 0..bound {
            if buffer[0] == 7 {
                buffer[1] += 1;
            }
        }
        1
    }
    let callbacks = |bound| it(bound).unwrap().subprograms.len();
    assert_eq!([8000, 8300].map(callbacks), [0, 1]);
}
