//! Probes of system calls see the arguments that the process passed, and the result.

use aya::programs::KProbe;
use bpf_asm::builder::{Array, Kretsyscall, Ksyscall, program};
use bpf_asm::harness::Harness;
use bpf_asm::interpreter::EventInput;
use bpf_asm::program::Program;
use electrode_testkit::skip;
use nix::libc;

use crate::examples::attached::loaded;

const SEEN: Array<[u64; 6]> = Array::new("seen", 1);
/// The first is no file descriptor, so `splice` fails before it looks at an address.
const ARGUMENTS: [u64; 6] = [0x7fff_fff0, 11, 12, 13, 14, 1];

fn entry() -> Program {
    let built = program(Ksyscall("splice"), "probe", |f| {
        f.require(f.argument(0).eq(ARGUMENTS[0]), || f.ret(0));
        let seen = SEEN.lookup(f, 0, || f.ret(0));
        (0..6).for_each(|number| seen.element(number).write(f.argument(number)));
        f.ret(0);
    });
    built.unwrap()
}

#[test]
fn the_harness_passes_the_arguments_of_a_system_call() {
    let harness = Harness::new([entry()]).unwrap();
    harness
        .run("probe", EventInput::syscall(&ARGUMENTS))
        .unwrap();
    let seen = harness.map("seen").unwrap().lookup(&[0; 4]).unwrap();
    assert_eq!(seen.unwrap(), ARGUMENTS.map(u64::to_ne_bytes).concat());
}

#[test]
#[allow(unsafe_code)]
fn a_probe_sees_all_arguments_and_the_result_of_a_system_call() {
    let exit = program(Kretsyscall("splice"), "probe", |f| {
        f.require(
            f.returned().cast::<i64>().eq(-i64::from(libc::EBADF)),
            || f.ret(0),
        );
        SEEN.lookup(f, 0, || f.ret(0)).element(0).write(1);
        f.ret(0);
    });
    for (program, expected) in [(entry(), ARGUMENTS), (exit.unwrap(), [1, 0, 0, 0, 0, 0])] {
        let function = program.attach.clone().unwrap();
        let Some(mut ebpf) = loaded(program) else {
            return;
        };
        let probe: &mut KProbe = ebpf.program_mut("probe").unwrap().try_into().unwrap();
        probe.load().unwrap();
        if !std::path::Path::new("/sys/bus/event_source/devices/kprobe").exists() {
            skip("this kernel has no kprobes");
            return;
        }
        probe.attach(function, 0).unwrap();
        let [a, b, c, d, e, f] = ARGUMENTS;
        // SAFETY: the call fails, and touches no memory.
        let result = unsafe { libc::syscall(libc::SYS_splice, a, b, c, d, e, f) };
        assert_eq!(result, -1);
        let seen = aya::maps::Array::<_, [u64; 6]>::try_from(ebpf.map("seen").unwrap());
        assert_eq!(seen.unwrap().get(&0, 0).unwrap(), expected);
    }
}
