//! Tests the commands for projects: `new`, `build`, `load` and `explain`.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use bpf_asm::asm::Assembler;
use bpf_asm::builder::{CgroupSkb, SocketFilter, program};
use bpf_asm::insn::Reg;
use bpf_asm::object::Object;
use bpf_asm::program::{Program, ProgramKind};
use electrode_testkit::{require_root, skip};

use crate::command::{printed, refused};

/// Runs a command in a folder. It has to succeed, and returns its output.
#[track_caller]
fn succeeds(command: &mut Command, folder: &Path) -> String {
    // All projects share the compiled dependencies.
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join("projects");
    let output = command
        .current_dir(folder)
        .env("CARGO_TARGET_DIR", target)
        .env("CARGO_NET_OFFLINE", "true")
        .output()
        .unwrap();
    let [out, error] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(output.status.success(), "{command:?}: {out}{error}");
    out.into_owned()
}

/// Runs a program that goes on until it is killed, a minute at most. Returns its first line that
/// contains `words`. Datagrams travel over the loopback interface of its own network namespace.
#[track_caller]
fn first_line(command: &[&str], words: &str) -> String {
    let script = "ip link set lo up\n\
        while sleep 0.1; do echo hello > /dev/udp/127.0.0.1/9; done > /dev/null 2>&1 &\n\
        exec timeout 60 \"$@\"";
    let mut unshare = Command::new("unshare");
    // The first process of a namespace takes all others with it, and `unshare` takes that one.
    unshare.args(["--net", "--pid", "--fork", "--kill-child"]);
    unshare.args(["bash", "-c", script, "bash"]).args(command);
    let mut program = unshare.stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(program.stdout.take().unwrap()).lines();
    let mut lines = lines.map(Result::unwrap);
    let found = lines.find(|line| line.contains(words));
    let _ = program.kill();
    program.wait().unwrap();
    found.unwrap_or_else(|| panic!("{command:?} ended, or took a minute, without {words:?}"))
}

#[test]
fn a_new_project_passes_its_test_and_counts_packets() {
    // Here cargo finds the registries that the workspace uses.
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let project = folder.path().join("count-things");
    let path = project.to_str().unwrap();
    let told = printed(&["new", path], "");
    assert!(told.ends_with("then `cargo test`\n"), "{told}");
    let again = refused(&["new", path], "", 1);
    assert!(again.contains("count-things: File exists"), "{again}");

    // Nothing in it depends on its place, or on that of this crate.
    let moved = folder.path().join("elsewhere");
    std::fs::rename(project, &moved).unwrap();
    let project = moved;
    let manifest = std::fs::read_to_string(project.join("Cargo.toml")).unwrap();
    let relative = "bpf-asm = { path = \"vendor/bpf-asm\" }";
    assert!(manifest.contains(relative), "{manifest}");

    // The versions of the workspace are on this machine.
    let lock = Path::new(env!("CARGO_MANIFEST_DIR")).join("../Cargo.lock");
    std::fs::copy(lock, project.join("Cargo.lock")).unwrap();
    let tested = succeeds(Command::new(env!("CARGO")).arg("test"), &project);
    assert!(tested.contains("1 passed; 0 failed"), "{tested}");
    let command = env!("CARGO_BIN_EXE_bpf-asm");
    succeeds(
        Command::new(command).args(["build", "-o", "it.o"]),
        &project,
    );
    let object = project.join("it.o");
    let object = object.to_str().unwrap();
    let listing = printed(&["disasm", object], "");
    assert!(listing.contains("count_packets:\n"), "{listing}");

    if !require_root() {
        return;
    }
    let checked = printed(&["load", "--check", object], "");
    assert_eq!(checked, "count_packets (xdp): loaded\n");
    let loaded = first_line(&[command, "load", object, "--interface", "lo"], "attached");
    assert_eq!(loaded, "count_packets (xdp): attached to lo");
    let built = Path::new(env!("CARGO_TARGET_TMPDIR")).join("projects/debug/count-things");
    first_line(&[built.to_str().unwrap(), "lo"], "UDP: 1");
}

#[test]
fn an_installed_command_names_its_source_if_other_machines_can_reach_that() {
    let root = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let command = root.path().join("bin/bpf-asm");
    std::fs::create_dir(root.path().join("bin")).unwrap();
    std::fs::hard_link(env!("CARGO_BIN_EXE_bpf-asm"), &command).unwrap();
    let version = env!("CARGO_PKG_VERSION");
    let copy = r#"{ path = "vendor/bpf-asm" }"#;
    for (origin, dependency) in [
        (
            "git+https://example.org/e?branch=main#1f0c",
            r#"{ git = "https://example.org/e", rev = "1f0c" }"#,
        ),
        (
            "git+ssh://git@example.org/e#1f0c",
            r#"{ git = "ssh://git@example.org/e", rev = "1f0c" }"#,
        ),
        (
            "registry+https://example.org/index",
            &format!("{version:?}"),
        ),
        ("git+https://token@example.org/e#1f0c", copy),
        ("git+file:///home/me/e#1f0c", copy),
        ("path+file:///home/me/e/bpf-asm", copy),
    ] {
        let installed = format!("[v1]\n\"bpf-asm {version} ({origin})\" = [\"bpf-asm\"]\n");
        std::fs::write(root.path().join(".crates.toml"), installed).unwrap();
        succeeds(Command::new(&command).args(["new", "it"]), root.path());
        let project = root.path().join("it");
        let manifest = std::fs::read_to_string(project.join("Cargo.toml")).unwrap();
        let line = format!("\nbpf-asm = {dependency}\n");
        assert!(manifest.contains(&line), "{origin}: {manifest}");
        let is_copied = project.join("vendor/bpf-asm/src/lib.rs").exists();
        assert_eq!(is_copied, dependency == copy, "{origin}");
        std::fs::remove_dir_all(project).unwrap();
    }
}

#[test]
fn names_that_no_package_can_have_are_refused() {
    for name in ["9lives", "a b", "..", "/", "naïve"] {
        let told = refused(&["new", name], "", 2);
        assert!(told.contains("is no name of a package"), "{name}: {told}");
    }
}

/// An object in a file.
fn file(folder: &Path, object: Object) -> String {
    let path = folder.join("it.o");
    std::fs::write(&path, object.to_elf().unwrap()).unwrap();
    path.to_str().unwrap().to_owned()
}

/// A program that the kernel refuses, because it reads r9 before it writes it.
fn refused_program(folder: &Path) -> String {
    let mut a = Assembler::new("reads");
    a.mov64_imm(Reg::R0, 1);
    a.mov64(Reg::R0, Reg::R9).exit();
    let program = Program::new(ProgramKind::Xdp, a.finish().unwrap());
    let source = ("command/project.rs", include_str!("project.rs"));
    file(
        folder,
        Object::new("GPL").sources(&[source]).program(program),
    )
}

#[test]
fn a_refusal_is_explained_by_the_lines_in_the_object() {
    let folder = tempfile::tempdir().unwrap();
    let object = refused_program(folder.path());
    let log =
        "0: R1=ctx() R10=fp0\n0: (b7) r0 = 1\n1: (bf) r0 = r9\nR9 !read_ok\nprocessed 2 insns";
    let mut told = vec![printed(&["explain", &object], log)];
    if require_root() {
        told.push(refused(&["load", "--check", &object], "", 1));
    }
    for told in told {
        assert!(told.contains("the verifier says: R9 !read_ok"), "{told}");
        assert!(told.contains("a.mov64(Reg::R0, Reg::R9).exit();"), "{told}");
    }
    let other = refused(&["explain", &object, "--program", "writes"], log, 1);
    assert!(
        other.contains("there is no program `writes` in it"),
        "{other}"
    );
    let text = refused(&["explain", "/proc/self/cmdline"], log, 1);
    assert!(
        text.starts_with("bpf-asm explain: /proc/self/cmdline: "),
        "{text}"
    );
}

#[test]
fn a_program_of_control_groups_is_attached_to_the_given_one() {
    if !require_root() {
        return;
    }
    let mounts = std::fs::read_to_string("/proc/mounts").unwrap();
    let mounted = mounts.lines().find(|line| line.starts_with("cgroup2 "));
    let Some(groups) = mounted.and_then(|line| line.split(' ').nth(1)) else {
        skip("no control groups of version 2");
        return;
    };
    let group = format!("{groups}/bpf-asm-load-{}", std::process::id());
    std::fs::create_dir(&group).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let program = program(CgroupSkb::Egress, "all", |f| f.ret(1)).unwrap();
    let object = file(folder.path(), Object::new("GPL").program(program));
    let command = env!("CARGO_BIN_EXE_bpf-asm");
    let attached = first_line(&[command, "load", &object, "--cgroup", &group], "attached");
    std::fs::remove_dir(&group).unwrap();
    assert_eq!(
        attached,
        format!("all (cgroup_skb/egress): attached to {group}")
    );
}

#[test]
fn a_program_without_a_place_says_what_it_needs() {
    if !require_root() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let of_group = program(CgroupSkb::Egress, "all", |f| f.ret(1)).unwrap();
    let of_socket = program(SocketFilter, "all", |f| f.ret(0)).unwrap();
    for (program, needs) in [(of_group, "--cgroup"), (of_socket, "--check only loads it")] {
        let object = file(folder.path(), Object::new("GPL").program(program));
        let told = refused(&["load", &object], "", 1);
        assert!(told.contains(needs), "{told}");
    }
}
