//! Building hides numbers by itself, where a loop would have too many paths.

use bpf_asm::builder::BuildError;
use bpf_asm::harness::Harness;
use bpf_asm::lang::*;
use bpf_asm::program::Program;
use bpf_asm::target::Target;
use bpf_asm::verifier::{MOST_INSTRUCTIONS, cost};

const NAME: Array<[u8; 256]> = Array::new("name", 1);

/// Copies the labels of a DNS name, and gives a digest of them.
#[program(Xdp, otherwise = 0, target = target)]
fn dns_name(ctx: &Ctx<Xdp>, target: &Target) -> u32 {
    let name = NAME.get_mut(0)?;
    let (mut from, mut to, mut digest) = (0, 0, 1u32);
    for _ in 0..16 {
        let len = usize::from(*ctx.packet::<u8>(from)?);
        if len == 0 {
            break;
        }
        for at in 0..len.min(63) {
            name[to] = ctx.packet::<u8>(from + 1 + at)?.to_ascii_lowercase();
            digest = digest * 31 + u32::from(name[to]);
            to += 1;
        }
        from += len + 1;
    }
    digest ^ to as u32
}

#[function]
fn find(ctx: &Ctx<Xdp>, header: &[u8; 6]) -> Option<usize> {
    for at in 0..600 {
        if ctx.packet::<[u8; 6]>(at)? == header {
            return Some(at + 6);
        }
    }
    None
}

/// Gives the end of an HTTP header's value.
#[program(Xdp, otherwise = 0, target = target)]
fn host(ctx: &Ctx<Xdp>, target: &Target) -> u32 {
    let (start, name) = (find(ctx, b"Host: ")?, NAME.get_mut(0)?);
    for at in 0..253 {
        name[at] = *ctx.packet(start + at)?;
        if name[at] == b'\r' {
            return (start + at) as u32;
        }
    }
    1
}

/// The program has too many paths as it is written. What building makes of it has to load, and give the same results.
#[track_caller]
fn hides(build: fn(&Target) -> Result<Program, BuildError>, packets: &[&[u8]]) -> Vec<u32> {
    let written = build(&Target::common().without_path_check()).unwrap();
    assert!(cost(&written.main).unwrap().at_worst > MOST_INSTRUCTIONS);
    let name = written.main.name.clone();
    let harness = Harness::new([written]).unwrap();
    let outcomes = super::run(build(&Target::common()).unwrap(), packets);
    let verdicts: Vec<u32> = outcomes.iter().map(|(verdict, _)| *verdict).collect();
    let expected = packets
        .iter()
        .map(|packet| harness.xdp(&name, *packet).unwrap().verdict);
    assert_eq!(verdicts, Vec::from_iter(expected));
    verdicts
}

#[test]
fn a_parser_of_dns_names_needs_no_black_box() {
    let verdicts = hides(
        dns_name,
        &[
            b"\x03www\x07example\x03org\0",
            b"\x03WWW\x07Example\x03org\0",
            b"\x03www\x30cut short.....",
        ],
    );
    assert!(verdicts[0] > 1 && verdicts[1] == verdicts[0] && verdicts[2] == 0);
}

#[test]
fn a_search_for_a_header_needs_no_black_box() {
    let verdicts = hides(
        host,
        &[
            b"GET / HTTP/1.1\r\nHost: a.org\r\n",
            b"GET / HTTP/1.1\r\n\r\n",
        ],
    );
    assert_eq!(verdicts, [27, 0]);
}
