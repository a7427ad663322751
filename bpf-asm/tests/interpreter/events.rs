//! Programs without a packet: the context, the current process, and foreign memory.

use bpf_asm::builder::{
    Be, CgroupSockAddr, Field, Hash, Kprobe, Kretprobe, RingBuf, Tracepoint, Uprobe, program,
};
use bpf_asm::harness::Harness;
use bpf_asm::interpreter::{EventInput, FaultKind};

#[test]
fn a_tracepoint_counts_by_process() {
    const OPENED: Hash<u32, u64> = Hash::new("opened", 1024);
    let program = program(
        Tracepoint("syscalls/sys_enter_openat"),
        "count_opens",
        |f| {
            let count = OPENED.lookup_or_insert(f, f.current_process(), 0, || f.ret(0));
            count.atomic_add(1);
            f.ret(0);
        },
    );
    let harness = Harness::new([program.unwrap()]).unwrap();
    for process in [5, 6, 5] {
        let open = EventInput::new([0; 40]).by(process, "cat");
        harness.run("count_opens", open).unwrap();
    }
    let opened = harness.map("opened").unwrap();
    for (process, count) in [(5u32, Some(2u64)), (6, Some(1)), (7, None)] {
        let found = opened.lookup(&process.to_ne_bytes()).unwrap();
        assert_eq!(found, count.map(|count| count.to_ne_bytes().to_vec()));
    }
}

#[test]
fn probes_have_arguments_and_results() {
    let entry = program(Kprobe("vfs_read"), "entry", |f| {
        f.ret((f.argument(0) * 10 + f.argument(2)).cast::<u32>());
    });
    let exit = program(Kretprobe("vfs_read"), "exit", |f| {
        f.ret(f.returned().cast::<u32>());
    });
    let harness = Harness::new([entry.unwrap(), exit.unwrap()]).unwrap();
    let call = EventInput::call(&[4, 9, 2]);
    assert_eq!(harness.run("entry", call).unwrap().verdict, 42);
    let back = EventInput::returned(7);
    assert_eq!(harness.run("exit", back).unwrap().verdict, 7);
}

#[test]
fn memory_that_the_test_has_not_reads_as_zero() {
    const TEXTS: RingBuf = RingBuf::new("texts", 4096);
    let program = program(Uprobe("/bin/sh:main"), "reads", |f| {
        let text = f.stack::<[u8; 4]>();
        text.write([9, 9, 9, 9]);
        let length = f.user::<u8>(f.argument(0)).copy_text(text);
        TEXTS.output(f, text, 0);
        let word = f.user::<u32>(f.argument(1)).load(Field::whole());
        f.ret(length.cast::<u32>() * 1000u32 + word);
    });
    let harness = Harness::new([program.unwrap()]).unwrap();
    let with = |text: &[u8]| {
        EventInput::call(&[0x1000, 0x2002])
            .with_memory(0x1000, text)
            .with_memory(0x2000, [0, 0, 5, 0, 0, 0])
    };
    for (text, copied, length) in [
        (&b"a\0bc"[..], [b'a', 0, 9, 9], 2u32),
        (b"abcdef\0", [b'a', b'b', b'c', 0], 4),
        // The text ends without a zero byte, where nothing can be read.
        (b"ab", [0; 4], (-14i32).cast_unsigned()),
    ] {
        let outcome = harness.run("reads", with(text)).unwrap();
        assert_eq!(harness.records("texts").unwrap(), [copied], "{text:?}");
        assert_eq!(outcome.verdict, length.wrapping_mul(1000).wrapping_add(5));
    }
    let nowhere = harness.run("reads", EventInput::call(&[])).unwrap();
    assert_eq!(nowhere.verdict, (-14_000i32).cast_unsigned());
}

#[test]
fn a_program_of_a_control_group_changes_the_address() {
    let program = program(CgroupSockAddr::Connect4, "to_proxy", |f| {
        f.require(f.user_port().eq(Be::new(80)), || f.ret(1));
        f.set_user_port(Be::new(8080));
        f.ret(1);
    });
    let harness = Harness::new([program.unwrap()]).unwrap();
    for (before, after) in [(80u16, 8080u16), (443, 443)] {
        let mut context = vec![0; 72];
        context[24..26].copy_from_slice(&before.to_be_bytes());
        let outcome = harness.run("to_proxy", EventInput::new(context)).unwrap();
        assert_eq!(outcome.event.unwrap().context[24..26], after.to_be_bytes());
    }
}

#[test]
fn the_context_ends_where_the_test_ends_it() {
    let program = program(Kprobe(""), "beyond", |f| f.ret(f.argument(1).cast::<u32>()));
    let harness = Harness::new([program.unwrap()]).unwrap();
    let fault = harness.run("beyond", EventInput::new([0; 8])).unwrap_err();
    assert!(
        matches!(fault.kind, FaultKind::ContextField { .. }),
        "{fault}"
    );
}
