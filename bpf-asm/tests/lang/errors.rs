//! Errors that only building can find name the line of the mistake, and so does the verifier.

use bpf_asm::builder::BuildError;
use bpf_asm::lang::*;
use bpf_asm::program::Program;
use bpf_asm::target::Target;

const SOURCE: &str = include_str!("errors.rs");

/// Asserts the text of an error, and that of its line.
#[track_caller]
fn refused(result: Result<Program, BuildError>, code: &str, words: &str) {
    let error = result.unwrap_err();
    let line = SOURCE.lines().nth(error.line.line as usize - 1).unwrap();
    assert!(
        error.line.file.ends_with("lang/errors.rs") && line.contains(code),
        "{error}: {line}"
    );
    assert!(error.to_string().contains(words), "{error}");
}

#[test]
fn a_large_value_in_a_ring_record_needs_a_later_kernel_than_6_1() {
    const RING: RingBuf = RingBuf::new("ring", 4096);
    #[program(Xdp, otherwise = 0, target = target)]
    fn it<const N: usize>(target: &Target, is_inserted: bool) -> u32 {
        let record = RING.record::<[u8; N]>()?;
        if is_inserted {
            build_time!(Hash::<u32, [u8; N]>::new("values", 1)).insert(&0, record);
        } else {
            build_time!(Events::<[u8; N]>::new("events", 4096)).send(record);
        }
        discard(record, 0);
        1
    }
    let common = Target::common();
    refused(it::<264>(&common, true), ".insert(", "per-CPU `Array`");
    super::helpers::loads(it::<256>(&common, true));
    super::helpers::loads(it::<264>(&common, false));
    it::<264>(&common.without_path_check(), true).unwrap();
}

#[test]
fn a_possible_panic_needs_a_result() {
    #[function]
    fn pick(index: usize) -> u32 {
        let table = [1, 2, 3];
        table[index]
    }
    #[program(Xdp)]
    fn it(mistake: u8) -> u32 {
        let number = random_u32();
        match mistake {
            0 => pick(number as usize),
            1 => 100 / number,
            2 => number.checked_sub(1).unwrap(),
            _ => pick(number as usize % 3) / 2,
        }
    }
    refused(it(0), "table[index]", "may be out of range");
    refused(it(1), "100 / number", "may be 0");
    refused(it(2), "unwrap", "may be `None`");
    it(3).unwrap();
}

#[test]
fn a_loop_without_a_visible_bound_is_named() {
    #[program(Xdp)]
    fn it(is_bounded: bool) -> u32 {
        let (mut sum, end) = (0, if is_bounded { cpu().min(9) } else { cpu() });
        for number in 0..end {
            sum += number;
        }
        sum
    }
    refused(it(false), "for number", "needs a bound");
    it(true).unwrap();
}

#[test]
fn the_rules_of_the_builder_name_the_line() {
    #[program(Xdp)]
    fn it(is_large: bool) -> u32 {
        if is_large {
            let mut large = [0u8; 600];
            large[1] = 1;
        }
        current_task::<task_struct>().pid
    }
    #[derive(Kernel)]
    #[allow(non_camel_case_types)]
    struct task_struct {
        pid: u32,
    }
    #[program(CgroupSkb::Ingress)]
    fn answer() -> u32 {
        if cpu() == 0 {
            return 77;
        }
        1
    }
    refused(it(true), "let mut large", "the stack needs");
    refused(answer(), "return 77", "77");
}

#[test]
fn a_reference_to_a_register_cannot_be_chosen_at_run_time() {
    #[program(Xdp)]
    fn it() -> u32 {
        let (mut a, mut b) = (1, 2);
        *(if cpu() == 0 { &mut a } else { &mut b }) += 1;
        a + b
    }
    refused(it(), "&mut a", "has no address");
}

#[test]
fn the_conversions_that_rustc_inserts_are_refused_where_they_would_change_a_result() {
    #[program(Xdp)]
    #[allow(clippy::needless_borrow)]
    fn it(is_nested: bool) -> u32 {
        if is_nested {
            let inner = &cpu();
            let outer: &u32 = &inner;
            return *outer;
        }
        let slice: &[u8] = if cpu() == 0 { &[1, 2] } else { &[3] };
        slice.len() as u32
    }
    refused(it(true), "let outer", "references to references");
    it(false).unwrap();
}

#[test]
fn a_coerced_argument_of_a_predicate_is_refused_where_it_would_change_a_result() {
    #[program(Xdp)]
    fn it() -> u32 {
        let large = Some(&cpu())
            .filter(|nested| {
                let number: &u32 = nested;
                (if cpu() == 0 { 1 } else { *number }) > 3
            })
            .is_some();
        large.into()
    }
    refused(it(), "*number", "references to references");
}

#[test]
fn a_packet_is_not_written_where_it_is_read_only_or_used_after_a_tail_call() {
    const NEXT: ProgArray = ProgArray::new("next", 1);
    #[program(CgroupSkb::Egress, otherwise = 0)]
    fn written(ctx: &Ctx<CgroupSkb>) -> u32 {
        ctx.bytes()[8] = 64;
        1
    }
    #[program(Xdp, otherwise = 0)]
    fn kept(ctx: &Ctx<Xdp>) -> u32 {
        let byte = ctx.packet::<u8>(0)?;
        NEXT.jump(ctx, 0);
        u32::from(*byte)
    }
    refused(written(), "= 64", "only read the packet");
    refused(kept(), "*byte", "ask for it again");
}

#[test]
fn an_update_whose_order_depends_on_types_is_refused() {
    #[function]
    fn next<T: Int>(index: &mut usize, step: T) -> T {
        *index += 1;
        step
    }
    #[function]
    fn add<T: Int>(step: T) -> T {
        let (mut sums, mut index) = ([step; 2], 0);
        sums[index] += next(&mut index, step);
        sums[0]
    }
    #[program(Xdp, otherwise = 0)]
    fn it() -> u32 {
        add(1)
    }
    refused(it(), "sums[index] +=", "compute the right one first");
}

#[test]
fn a_slice_that_the_verifier_could_not_follow_is_refused() {
    #[program(Xdp, otherwise = 0)]
    fn it(ctx: &Ctx<Xdp>, case: u8) -> u32 {
        let (packet, mut buffer) = (&*ctx.bytes(), [0; 64]);
        match case {
            0 => (if cpu() == 0 { packet } else { b"other" })[0].into(),
            1 => ctx.load_slice(0, &mut buffer[cpu() as usize..]).into(),
            2 => csum_diff(&[], packet, 0),
            _ => buffer.iter().map(|byte| byte + 1).skip(1).count() as u32,
        }
    }
    refused(it(0), "other", "on one path only");
    refused(it(1), "load_slice", "greatest start");
    refused(it(2), "csum_diff", "copy it to an array");
    refused(it(3), "skip", "last adapters");
}

#[test]
fn an_index_that_changes_another_operand_is_refused() {
    #[program(Xdp)]
    fn it<T: Int>(one: T, is_update: bool) -> u32 {
        let others = [[2; 2]; 2];
        let (mut sums, mut step, mut rows) = ([one; 2], one, &[[1u32; 2]; 2]);
        if is_update {
            sums[{
                step += one;
                0
            }] += step;
        }
        u32::from(sums[0] == one)
            + rows[0][1]
            + rows[1][{
                rows = &others;
                0
            }]
    }
    refused(it(1u8, true), "+= step", "compute the right one first");
    refused(it(1u8, false), "rows[1]", "compute the index first");
}

#[test]
fn a_long_copy_of_unknown_direction_is_refused_if_it_may_overlap() {
    const ROWS: Global<[[u8; 300]; 2]> = Global::zeroed("rows");
    #[program(Xdp)]
    fn it(has_part: bool) -> u32 {
        let (rows, mut source) = (ROWS.get_mut(), &ROWS.get_mut()[0]);
        for _ in 0..2 {
            rows[1] = *source;
            if has_part {
                source = part(ROWS.get_mut(), 296);
            }
        }
        0
    }
    refused(it(true), "= *source", "may overlap");
    it(false).unwrap();
}

#[test]
fn a_method_that_only_a_trait_gives_an_integer_is_refused() {
    trait Magnitude {
        fn abs(self) -> u32;
    }
    impl Magnitude for u32 {
        fn abs(self) -> u32 {
            self & 0xff
        }
    }
    #[program(Xdp)]
    fn it() -> u32 {
        cpu().abs()
    }
    impl Magnitude for i32 {
        fn abs(self) -> u32 {
            0
        }
    }
    #[program(Xdp)]
    fn generic<T: Int + Magnitude>(number: T) -> u32 {
        number.abs()
    }
    refused(it(), "cpu().abs()", "no such method");
    refused(generic(-1), "number.abs()", "no such method");
}

#[test]
fn a_refusal_of_the_verifier_quotes_the_line() {
    #[program(Tracepoint(""))]
    fn it(ctx: &Ctx<Tracepoint>) -> u32 {
        let words = ctx.record::<[u32; 4]>();
        let allowed = words[2];
        allowed + words[0] // the common fields
    }
    let program = it().unwrap();
    assert!(
        program
            .main
            .lines
            .iter()
            .all(|line| line.file.ends_with("lang/errors.rs"))
    );
    if !electrode_testkit::require_root() {
        return;
    }
    let kinds = [program.kind];
    if crate::hooks::load::probed(&kinds, None).has_hook(program.kind) == Some(false) {
        return electrode_testkit::skip("this kernel takes no `tracepoint`");
    }
    let log = crate::hooks::load::load(&program).unwrap_err();
    let linked = bpf_asm::object::link(&program).unwrap();
    let told = bpf_asm::verifier::explain(&log, &linked, &[("lang/errors.rs", SOURCE)]);
    let source = told.steps.last().and_then(|step| step.source.clone());
    assert!(
        source.is_some_and(|it| it.ends_with("the common fields")),
        "{told}"
    );
}
