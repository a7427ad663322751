//! The types of keys, values and variables, as other tools show them.

use std::process::Command;

use aya::maps::Map;
use bpf_asm::builder::{Array, Constant, Global, Hash, XDP_DROP, XDP_PASS, xdp};
use bpf_asm::object::Object;
use bpf_asm::program::Program;
use bpf_asm::{fields, layout};
use electrode_testkit::{require_root, skip};
use zerocopy::byteorder::big_endian::{U16, U32};

use crate::features::kernel::Running;

layout! {
    struct Flow: 8 bytes {
        0 => address: U32,
        4 => port: U16,
        6 => r#type: u16,
    }
    struct Count: 24 bytes {
        0 => packets: u64,
        8 => change: i64,
        16 => last: [u32; 2],
    }
}

const FLOWS: Hash<Flow, Count> = Hash::new("flows", 8);
const SIZES: Array<u64> = Array::new("sizes", 2);
const LIMIT: Constant<u16> = Constant::new("limit", 9);
const SEEN: Global<[u32; 3]> = Global::zeroed("seen");

fn typed() -> Program {
    let program = xdp("typed", |f| {
        let flow = fields!(Flow {
            address: bpf_asm::builder::Be::new(0x0a00_0001),
            port: bpf_asm::builder::Be::new(443),
            r#type: 3
        });
        let none = fields!(Count {
            change: -5,
            last: [6, 7],
            ..
        });
        let count = FLOWS.lookup_or_insert(f, flow, none, || f.ret(XDP_DROP));
        count.at(Count::packets).atomic_add(1);
        SIZES.lookup(f, 1, || f.ret(XDP_DROP)).write(64);
        SEEN.ptr(f).element(1).write(LIMIT.read(f).widen::<u32>());
        f.ret(XDP_PASS);
    });
    program.unwrap()
}

/// The output of bpftool; None if it isn't installed.
fn bpftool(arguments: &[&str]) -> Option<String> {
    let Ok(output) = Command::new("bpftool").args(arguments).output() else {
        skip("bpftool is not installed");
        return None;
    };
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?}: {errors}");
    Some(String::from_utf8(output.stdout).unwrap())
}

#[test]
fn bpftool_shows_the_fields_of_keys_and_values() {
    if !require_root() {
        return;
    }
    let mut running = Running::new(typed());
    assert_eq!(running.verdict(), XDP_PASS);
    let dump = |map: &str| {
        let (Map::HashMap(data) | Map::Array(data)) = running.ebpf.map(map).unwrap() else {
            panic!("`{map}` is of another type");
        };
        let id = data.info().unwrap().id().to_string();
        let text = bpftool(&["map", "dump", "id", &id])?;
        Some(text.split_whitespace().collect::<String>())
    };
    let Some(flows) = dump("flows") else { return };
    let flow = r#""key":{"address":[10,0,0,1],"port":[1,187],"type":3}"#;
    let count = r#""value":{"packets":1,"change":-5,"last":[6,7]}"#;
    assert!(flows.contains(flow) && flows.contains(count), "{flows}");
    let sizes = dump("sizes").unwrap();
    assert!(sizes.contains(r#""key":1,"value":64"#), "{sizes}");
}

#[test]
fn skeletons_have_the_types_of_variables() {
    let scratch = tempfile::tempdir().unwrap();
    let file = scratch.path().join("typed.o");
    let elf = Object::new("GPL").program(typed()).to_elf().unwrap();
    std::fs::write(&file, elf).unwrap();
    let Some(skeleton) = bpftool(&["gen", "skeleton", file.to_str().unwrap()]) else {
        return;
    };
    for variable in ["u16 limit;", "u32 seen[3];"] {
        assert!(
            skeleton.contains(variable),
            "no `{variable}` in:\n{skeleton}"
        );
    }
}
