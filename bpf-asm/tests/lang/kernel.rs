//! The kernel's structs: reading them, and naming what a kernel lacks.

#![allow(non_camel_case_types)]

use std::io::Read;

use bpf_asm::btf::{Btf, Member, Reader};
use bpf_asm::lang::*;
use bpf_asm::object::Object;
use bpf_asm::program::Program;

use crate::examples::attached::loaded;
use crate::loader::BTF;

#[derive(Kernel)]
struct task_struct {
    pid: i32,
    tgid: u64,
    comm: [u8; 16],
    real_parent: &'static task_struct,
    group_leader: &'static task_struct,
    thread_pid: &'static pid,
}

#[derive(Kernel)]
struct pid {
    level: u32,
    numbers: [upid; 32],
}

#[derive(Kernel)]
struct upid {
    nr: u32,
}

#[test]
fn pointers_arrays_and_chains_of_kernel_structs_are_read() {
    #[program(Iter("task"))]
    fn it(ctx: &Ctx<Iter>) {
        let task = ctx.object::<task_struct>(1)?;
        if task.tgid != task.pid as u64 {
            return;
        }
        let (mut ancestor, mut ids) = (task, [0; 2]);
        for id in &mut ids {
            let pid = ancestor.thread_pid;
            *id = pid.numbers[pid.level as usize].nr;
            // The parent is the thread that has started the process.
            ancestor = ancestor.real_parent.group_leader;
        }
        let again = kernel::<task_struct>(address(task) + u64::from(cpu() >> 20));
        ctx.output(&[
            ids[0],
            ids[1],
            task.comm[1].into(),
            u32::from(again.comm == task.comm),
        ]);
    }
    let Some(mut ebpf) = loaded(it().unwrap()) else {
        return;
    };
    let program: &mut aya::programs::Iter = ebpf.program_mut("it").unwrap().try_into().unwrap();
    program.load("task", &BTF).unwrap();
    let (link, mut rows) = (program.attach().unwrap(), Vec::new());
    let mut file = program.take_link(link).unwrap().into_file().unwrap();
    file.read_to_end(&mut rows).unwrap();
    let letter = std::fs::read("/proc/self/comm").unwrap()[1];
    let own = [
        std::process::id(),
        std::os::unix::process::parent_id(),
        letter.into(),
        1,
    ];
    assert!(rows.chunks(16).any(|row| row == own.to_bytes()), "{own:?}");
}

/// A kernel with a few fields of `task_struct`.
pub(crate) fn small_kernel() -> Vec<u8> {
    let mut btf = Btf::new();
    let (int, byte) = (btf.int("int", 4, true), btf.int("char", 1, true));
    let member = |name, ty| Member {
        name,
        ty,
        bit_offset: 0,
    };
    let (comm, text) = (btf.array(byte, int, 16), btf.pointer(byte));
    let node = btf.structure("node", 8, &[member("name", text)]);
    let (unnamed, first) = (
        btf.structure("", 4, &[member("type", int)]),
        btf.pointer(node),
    );
    let fields = [
        ("pid", int),
        ("comm", comm),
        ("", unnamed),
        ("tasks", node),
        ("first", first),
        ("odd", unnamed),
    ];
    btf.structure(
        "task_struct",
        64,
        &fields.map(|(name, ty)| member(name, ty)),
    );
    btf.to_bytes()
}

fn problem(program: Program) -> Option<String> {
    let checked = Object::new("GPL")
        .program(program)
        .check_fields(&Reader::new(&small_kernel()).unwrap());
    checked.err().map(|error| error.to_string())
}

#[test]
fn a_field_that_the_kernel_lacks_is_named_with_the_nearest_one() {
    #[derive(Kernel)]
    struct task_struct {
        pid: u64,
        r#type: u8,
        pdi: u32,
        comm: u32,
    }
    #[derive(Kernel)]
    struct task_strct {
        pid: u32,
    }
    #[program(Kprobe(""))]
    fn it(case: u8) -> u32 {
        let task = current_task::<task_struct>();
        let has_pdi = kernel_has(&task.pdi);
        match case {
            0 => task.pid as u32 + u32::from(task.r#type),
            1 if has_pdi => task.pdi,
            2 if !kernel_has(&task.pid) => task.pdi,
            1 | 2 => 0,
            3 => task.pdi,
            4 => task.comm,
            _ => current_task::<task_strct>().pid,
        }
    }
    let line = line!() - 5;
    for case in 0..3 {
        assert_eq!(problem(it(case).unwrap()), None, "{case}");
    }
    let problems = [
        "the kernel's `struct task_struct` has no field `pdi`; the nearest is `pid`",
        "`comm` of `struct task_struct` is declared as an integer, and the kernel has `[u8; 16]`",
        "the kernel has no `struct task_strct`; the nearest is `task_struct`",
    ];
    for (number, words) in (0..).zip(problems) {
        let expected = format!("{}:{}: {words}", file!(), line + u32::from(number));
        assert_eq!(problem(it(3 + number).unwrap()), Some(expected));
    }
}

#[test]
fn structs_are_declared_from_a_kernel_with_those_that_they_contain() {
    let kernel = small_kernel();
    let kernel = Reader::new(&kernel).unwrap();
    let head = "#[derive(bpf_asm::lang::Kernel)]\n#[allow(non_camel_case_types, non_snake_case)]\npub struct";
    let task = "pub pid: i32,\n    pub comm: [u8; 16],\n    pub r#type: i32,\n    pub tasks: node,\n    pub first: &'static node,";
    let expected = format!(
        "{head} task_struct {{\n    {task}\n}}\n\n{head} node {{\n    pub name: &'static u8,\n}}\n"
    );
    assert_eq!(kernel.declarations(&["task_struct"]), Ok(expected));
    let missing = kernel.declarations(&["nod"]).unwrap_err();
    assert_eq!(missing, "there is no `struct nod`; the nearest is `node`");
}
