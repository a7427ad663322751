//! Kernel functions by name: resolved for aya, and left to libbpf.

use std::process::Command;

use aya::programs::{TestRun, TestRunOptions, Xdp};
use bpf_asm::btf::{Btf, Linkage, Reader};
use bpf_asm::builder::{KernelObject, Kfunc, xdp};
use bpf_asm::object::{Object, ObjectError};
use electrode_testkit::{require_root, skip};

use crate::loader::{has_btf, load_object};

bpf_asm::kernel! {
    struct Task: task_struct {
        tgid: u32,
    }
}

const FIND: Kfunc<(u32,)> = Kfunc::named("bpf_task_from_pid");
const RELEASE: Kfunc<(KernelObject<Task>,)> = Kfunc::named("bpf_task_release");

/// A program that returns twice this process's id, found in the main function and in a subprogram.
fn object() -> Object {
    let program = xdp("finds", |f| {
        let first = f.subprogram::<(), u32>("first", |g, ()| {
            let own = g.value(std::process::id());
            let task = g.call_kernel_for::<_, Task>(FIND, (own,), || g.return_value(0u32));
            let found = task.load(Task::tgid);
            g.call_kernel_void(RELEASE, (task,));
            g.return_value(found);
        });
        let own = f.value(std::process::id());
        let task = f.call_kernel_for::<_, Task>(FIND, (own,), || f.ret(0));
        let found = task.load(Task::tgid);
        f.call_kernel_void(RELEASE, (task,));
        f.ret(found + f.call(first, ()));
    });
    Object::new("GPL").program(program.unwrap())
}

/// The running kernel's BTF, if XDP programs may call the functions: from Linux 6.12 on.
fn kernel_types() -> Option<Vec<u8>> {
    if !require_root() {
        return None;
    }
    let version = aya::util::KernelVersion::current().unwrap();
    if !has_btf() || version < aya::util::KernelVersion::new(6, 12, 0) {
        skip("this kernel has no bpf_task_from_pid for XDP");
        return None;
    }
    Some(std::fs::read("/sys/kernel/btf/vmlinux").unwrap())
}

#[test]
fn aya_loads_an_object_whose_kernel_functions_are_resolved() {
    let Some(types) = kernel_types() else { return };
    for object in [object(), in_ordinary_rust()] {
        run_resolved(object, &types);
    }
}

fn in_ordinary_rust() -> Object {
    use bpf_asm::lang::{Kernel, KernelFunction, Xdp, program};
    #[derive(Kernel)]
    #[allow(non_camel_case_types)]
    struct task_struct {
        tgid: u32,
    }
    const FIND: KernelFunction<(u32,), Option<&task_struct>> =
        KernelFunction::named("bpf_task_from_pid");
    const RELEASE: KernelFunction<(&task_struct,), ()> = KernelFunction::named("bpf_task_release");
    #[program(Xdp, otherwise = 0)]
    fn finds(own: u32) -> u32 {
        let task = FIND.call((own,))?;
        let found = task.tgid;
        RELEASE.call((task,));
        2 * found
    }
    Object::new("GPL").program(finds(std::process::id()).unwrap())
}

fn run_resolved(object: Object, types: &[u8]) {
    let object = object.resolve_kfuncs(&Reader::new(types).unwrap());
    let mut ebpf = load_object(&object.unwrap().to_elf().unwrap()).unwrap();
    let program: &mut Xdp = ebpf.program_mut("finds").unwrap().try_into().unwrap();
    program.load().unwrap();
    let options = TestRunOptions {
        data_in: Some(&[0; 64]),
        ..TestRunOptions::default()
    };
    let result = program.test_run(options).unwrap().return_value;
    assert_eq!(result, 2 * std::process::id());
}

#[test]
fn libbpf_finds_kernel_functions_by_their_names() {
    if kernel_types().is_none() {
        return;
    }
    if Command::new("bpftool").arg("version").output().is_err() {
        skip("bpftool is not installed");
        return;
    }
    let scratch = tempfile::tempdir().unwrap();
    std::fs::write(scratch.path().join("finds.o"), object().to_elf().unwrap()).unwrap();
    std::fs::write(scratch.path().join("packet"), [0; 64]).unwrap();
    // The mount, and with it the program, ends with the shell.
    let script = "mkdir pins && mount -t bpf bpf pins && bpftool prog load finds.o pins/finds \
                  && bpftool prog run pinned pins/finds data_in packet";
    let mut shell = Command::new("unshare");
    shell.args(["--mount", "sh", "-c", script]);
    let output = shell.current_dir(&scratch).output().unwrap();
    let expected = format!("Return value: {},", 2 * std::process::id());
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.contains(&expected), "{output:?}");
}

#[test]
fn a_function_that_the_kernel_lacks_or_declares_otherwise_is_named_with_its_line() {
    let resolved = |release: &str, parameters: usize| {
        let mut btf = Btf::new();
        let int = btf.int("int", 4, true);
        for (name, count) in [("bpf_task_from_pid", 1), (release, parameters)] {
            let prototype = btf.prototype(int, &vec![("a", int); count]);
            btf.function(name, prototype, Linkage::Static);
        }
        object().resolve_kfuncs(&Reader::new(&btf.to_bytes()).unwrap())
    };
    resolved("bpf_task_release", 1).unwrap();
    let missing = resolved("another", 1).unwrap_err();
    assert!(
        matches!(missing, ObjectError::UnknownKfunc { .. }),
        "{missing}"
    );
    let other = resolved("bpf_task_release", 2).unwrap_err();
    assert!(other.to_string().contains("takes 2 arguments"), "{other}");
    for error in [missing, other].map(|error| error.to_string()) {
        assert!(
            error.starts_with(file!()) && error.contains("`bpf_task_release`"),
            "{error}"
        );
    }
}
