//! Socket buffers as drivers and GRO make them. A test run in the kernel can't make those, so the interpreter runs the
//! programs for TC ingress.

use std::sync::OnceLock;

use bpf_asm::builder::{TC_ACT_REDIRECT, TC_ACT_UNSPEC};
use bpf_asm::harness::{Harness, Outcome};
use bpf_asm::interpreter::SkbInput;
use electrode_dataplane::{Image, IngressHook, Requests};
use electrode_fastpath::abi::Shared;
use electrode_fastpath::programs::{NAMES, build_interpreted};
use electrode_testkit::require_root;

use crate::frame::Frame;
use crate::group::{ALL, Group, NETS, V4, VIEW, XDP_PASS, XDP_TX, prepare};
use crate::requests::samples;
use crate::shadow::restore;

const ETHERNET: usize = 14;

/// A frame that this program answers, with these maps.
struct Case {
    program: &'static str,
    image: Image,
    frame: Frame,
}

/// None without root.
fn cases() -> &'static [Case] {
    static CASES: OnceLock<Vec<Case>> = OnceLock::new();
    if !require_root() {
        return &[];
    }
    CASES.get_or_init(|| {
        let backups = [NETS[0], NETS[1]].map(|net| Group::backup(net).dataplane.image());
        let each = NETS.into_iter().zip(samples());
        let each = each.flat_map(|(net, (primary, write, read))| {
            let backup = backups[usize::from(net.v6)].clone();
            [
                (
                    "dispatch",
                    backup,
                    net.frame(0, 1, &prepare(VIEW, 1, &[160])),
                ),
                ("dispatch", primary.clone(), read),
                ("order", primary, write),
            ]
        });
        each.map(|(program, image, frame)| Case {
            program,
            image,
            frame,
        })
        .collect()
    })
}

fn harness() -> Harness {
    let programs = NAMES.map(|name| build_interpreted(name, IngressHook::Tc).unwrap().unwrap());
    let harness = Harness::new(programs).unwrap();
    for (index, name) in Requests::ALL.jumps(ALL) {
        harness.jump("programs", index as u32, name).unwrap();
    }
    harness
}

fn split(frame: &[u8], linear: usize) -> SkbInput {
    SkbInput {
        linear: Some(linear),
        ..SkbInput::new(frame)
    }
}

impl Case {
    fn run(&self, harness: &Harness, input: SkbInput) -> Outcome {
        restore(harness, &self.image);
        let outcome = harness.run(self.program, input).unwrap();
        harness.map("ring").unwrap().consume().unwrap();
        outcome
    }

    /// Asserts that the program passes this packet, without a change and without a pull.
    #[track_caller]
    fn leaves_alone(&self, harness: &Harness, input: &SkbInput) {
        restore(harness, &self.image);
        let outcome = harness.traced(self.program, input.clone()).unwrap();
        let pulls = outcome
            .trace
            .iter()
            .any(|step| step.to_string().contains("skb_pull_data"));
        let is_same = outcome.packet == input.packet;
        assert_eq!(
            (outcome.verdict, is_same, pulls),
            (TC_ACT_UNSPEC, true, false),
            "{}: {input:?}",
            self.program
        );
    }
}

#[test]
fn a_packet_with_segments_is_never_pulled() {
    let harness = harness();
    for case in cases() {
        let frame = case.frame.bytes();
        assert_eq!(
            case.run(&harness, split(&frame, 128)).verdict,
            TC_ACT_REDIRECT
        );
        for linear in [ETHERNET, case.frame.payload_offset(), 128, frame.len()] {
            for gso_segs in [0, 2] {
                let input = SkbInput {
                    gso_segs,
                    gso_size: 48,
                    ..split(&frame, linear)
                };
                case.leaves_alone(&harness, &input);
            }
        }
    }
}

#[test]
fn a_message_is_answered_wherever_its_pages_begin() {
    let harness = harness();
    for case in cases() {
        let frame = case.frame.bytes();
        let whole = case.run(&harness, split(&frame, frame.len())).packet;
        for linear in ETHERNET..frame.len() {
            let outcome = case.run(&harness, split(&frame, linear));
            let result = (outcome.verdict, outcome.packet == whole);
            assert_eq!(
                result,
                (TC_ACT_REDIRECT, true),
                "{} with {linear} linear bytes of {:?}",
                case.program,
                case.frame
            );
        }
    }
}

#[test]
fn other_traffic_stays_in_its_pages() {
    let harness = harness();
    for case in cases() {
        let (ip, udp) = (case.frame.ip_offset(), case.frame.udp_offset());
        let (protocol, address) = if case.frame.to.is_ipv4() {
            (9, 16)
        } else {
            (6, 24)
        };
        // The EtherType, the protocol, both ends of the address, and the port.
        for changed in [ip - 1, ip + protocol, ip + address, udp - 1, udp + 3] {
            let mut frame = case.frame.bytes();
            frame[changed] ^= 1;
            for linear in [ETHERNET, udp, 128] {
                case.leaves_alone(&harness, &split(&frame, linear));
            }
        }
    }
}

fn with_mac(mut image: Image, mac: [u8; 6]) -> Image {
    let word = mac
        .iter()
        .rfold(0, |word, byte| word << 8 | u64::from(*byte));
    image.shared[core::mem::offset_of!(Shared, mac) / 8] = word;
    image
}

#[test]
fn a_frame_needs_the_interfaces_mac_or_the_kernels_word_that_it_is_local() {
    let harness = harness();
    for case in cases() {
        let own = case.frame.to_mac;
        let case = Case {
            program: case.program,
            image: with_mac(case.image.clone(), own),
            frame: case.frame.clone(),
        };
        // The types are those for this host, broadcast, multicast and another host.
        for (to_mac, pkt_type, verdict) in [
            ([2; 6], 0, TC_ACT_REDIRECT),
            ([0xff; 6], 1, TC_ACT_UNSPEC),
            ([1; 6], 2, TC_ACT_UNSPEC),
            ([2; 6], 3, TC_ACT_UNSPEC),
            (own, 3, TC_ACT_REDIRECT),
        ] {
            let frame = Frame {
                to_mac,
                ..case.frame.clone()
            };
            let input = SkbInput {
                pkt_type,
                ..SkbInput::new(frame.bytes())
            };
            assert_eq!(case.run(&harness, input).verdict, verdict, "{frame:?}");
        }
    }
}

#[test]
fn every_build_compares_each_byte_of_the_mac() {
    if !require_root() {
        return;
    }
    let (mut group, frame) = (Group::backup(V4), V4.frame(0, 1, &prepare(VIEW, 1, &[8])));
    let image = with_mac(group.dataplane.image(), frame.to_mac);
    group.dataplane.restore(&image);
    for byte in 0..6 {
        let mut other = frame.bytes();
        other[byte] ^= 4;
        group.refuses(&other, XDP_PASS, ("dispatch", "passed_foreign"));
    }
    assert_eq!(group.run(&frame.bytes()).0, XDP_TX);
}
