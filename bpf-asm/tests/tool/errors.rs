//! A tool that can't be loaded or attached names the place and the remedy.

#![allow(non_camel_case_types)]

use bpf_asm::interpreter::{EventInput, XdpInput};
use bpf_asm::lang::*;
use bpf_asm::loader::ToolError;
use electrode_testkit::{require_root, skip};

use crate::loader::has_btf;

#[bpf_asm::tool(Faulty)]
mod bpf {
    use bpf_asm::lang::*;

    #[derive(Kernel)]
    struct task_struct {
        tgdi: u32,
    }

    const LOOK_UP: KernelFunction<(u64, u64), u64> =
        KernelFunction::helper(bpf_asm::helper::MAP_LOOKUP_ELEM);
    const MISSING: KernelFunction<(), u32> = KernelFunction::named("bpf_no_such_function");
    const LIMIT: Constant<u32> = Constant::new("limit", 2);

    #[program(Xdp)]
    pub(super) fn fails(fault: u8) -> u32 {
        match fault {
            1 => LOOK_UP.call((1, 2)) as u32,
            2 => kernel::<task_struct>(0).tgdi,
            3 => MISSING.call(()),
            _ => *LIMIT.get_ref(),
        }
    }

    #[program(RawTracepoint(""))]
    pub(super) fn unplaced() {}

    #[program(Tracepoint(""))]
    pub(super) fn traces() {}
}

/// Asserts what `main` would print.
#[track_caller]
fn says<T>(result: Result<T, ToolError>, words: &[&str]) {
    let text = format!("{:?}", result.map(drop).unwrap_err());
    assert!(words.iter().all(|word| text.contains(word)), "{text}");
}

#[test]
fn a_rejection_quotes_its_line() {
    if require_root() {
        says(
            Faulty::load(1),
            &[
                "rejects `fails`",
                "errors.rs:",
                "1 => LOOK_UP.call((1, 2)) as u32,",
            ],
        );
    }
}

#[test]
fn a_field_or_a_function_that_the_kernel_lacks_is_named_before_loading() {
    if !has_btf() {
        return skip("this kernel has no BTF");
    }
    says(Faulty::load(2), &["errors.rs:", "`tgdi`", "`tgid`"]);
    says(Faulty::load(3), &["errors.rs:", "`bpf_no_such_function`"]);
}

#[test]
fn a_missing_place_and_a_constant_of_another_type_are_errors() {
    let tool = Faulty::on_harness(0).unwrap();
    says(tool.attach(), &["no program names its place"]);
    says(tool.unplaced.attach(), &["`unplaced`", "attach_to"]);
    let built = Faulty::build(0).unwrap();
    says(
        built.constant(&Constant::new("limit", 0u8), &1),
        &["`limit`", "another type"],
    );
}

#[test]
fn registers_for_a_hook_that_gets_none_are_an_error_whose_advice_works() {
    let tool = Faulty::on_harness(0).unwrap();
    for event in [
        EventInput::call(&[1]),
        EventInput::syscall(&[1]),
        EventInput::returned(1),
    ] {
        says(
            tool.unplaced.simulate(event.clone()),
            &["`unplaced`", "EventInput::words"],
        );
        says(
            tool.traces.simulate(event),
            &["`traces`", "EventInput::new"],
        );
    }
    tool.unplaced.simulate(EventInput::words(&[1])).unwrap();
    tool.traces.simulate(EventInput::new([0; 16])).unwrap();
}

#[test]
fn the_kernel_s_refusals_name_the_program_and_the_place() {
    if !require_root() {
        return;
    }
    let tool = Faulty::load(0).unwrap();
    says(
        tool.fails.attach("no-such-device"),
        &["attach `fails` to no-such-device"],
    );
    says(tool.fails.attach("a\0b"), &["zero byte"]);
    says(
        tool.unplaced.attach_to("no_such_event"),
        &["attach `unplaced` to no_such_event"],
    );
    let missing = tool
        .traces
        .attach_to("no/such_event")
        .unwrap_err()
        .to_string();
    assert!(
        missing.contains("events/no/such_event") || missing.contains("`mount -t tracefs"),
        "{missing}"
    );
    says(tool.fails.run(&[]), &["run `fails`"]);
    says(
        tool.fails.simulate(XdpInput::new([0; 14])),
        &["`on_harness`"],
    );
}
