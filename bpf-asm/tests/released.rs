//! Programs that were written for commit 9a1fcfe still build.
//!
//! `released/` has the examples of that commit. Don't edit them. One call differs from the
//! original: `lpm_firewall` had `atomic_add(Field::whole(), 1u64)` on a `Ptr<u64>`. Since commit
//! 706c809 that method takes one argument, and Rust can't offer both.

#![allow(deprecated, clippy::duplicate_mod)]

mod echo;
mod load_balancer;
mod lpm_firewall;
mod packet_counter;
mod syn_flood;

use bpf_asm::builder::{Place, Ptr, xdp};
use bpf_asm::harness::Harness;
use bpf_asm::helper::{self, Hook};
use bpf_asm::program::ProgramKind;
use bpf_asm::target::Target;
use electrode_testkit::require_root;

use crate::examples::frames::mixed;
use crate::features::kernel::Running;
use crate::tools;

#[test]
fn the_first_examples_do_what_today_s_do() {
    let pairs = [
        [echo::program(), tools::echo::bpf::echo()],
        [
            load_balancer::program(),
            tools::load_balancer::bpf::load_balancer(),
        ],
        [
            lpm_firewall::program(),
            tools::firewall::bpf::lpm_firewall(),
        ],
        [
            packet_counter::program(),
            tools::packet_counter::bpf::packet_counter(),
        ],
        [syn_flood::program(), tools::syn_flood::bpf::syn_flood()],
    ];
    let is_root = require_root();
    for pair in pairs {
        let pair = pair.map(Result::unwrap);
        let name = pair[0].main.name.clone();
        let mut kernel = is_root.then(|| Running::new(pair[0].clone()));
        let harnesses = pair.map(|program| Harness::new([program]).unwrap());
        for frame in mixed() {
            let [first, today] = harnesses.each_ref().map(|harness| {
                let outcome = harness.xdp(&name, frame.clone()).unwrap();
                (outcome.verdict, outcome.packet)
            });
            assert_eq!(first, today, "{name}");
            if let Some(kernel) = &mut kernel {
                assert_eq!(kernel.run(&frame), today, "{name}");
            }
        }
    }
}

#[test]
fn the_first_names_of_hooks_work() {
    assert_eq!(Hook::ALL, [Hook::Xdp, Hook::Tc]);
    assert_eq!(Hook::of(ProgramKind::XdpFrags), Hook::Xdp);
    for helper in helper::HELPERS {
        let expected = Hook::ALL.map(|hook| helper.is_for(hook));
        assert_eq!([helper.xdp, helper.tc], expected);
    }
    let has = |hook| Target::common().has_helper(hook, helper::CLONE_REDIRECT);
    assert_eq!(has(Hook::Tc), has(ProgramKind::Classifier));
}

#[test]
fn places_and_optional_pointers_work() {
    fn copy<'f>(to: Ptr<'f, u32>, from: impl Place<'f, u32>) {
        to.copy_from(from);
    }
    let program = xdp("sum", |f| {
        let (first, second) = (f.stack::<u32>(), f.stack::<u32>());
        first.write(5);
        copy(second, first);
        f.ret(f.csum_diff::<u32, u32>(None, Some(second), 2u32).cast());
    });
    let harness = Harness::new([program.unwrap()]).unwrap();
    assert_eq!(harness.xdp("sum", [0; 14]).unwrap().verdict, 7);
    let absent = xdp("absent", |f| f.stack::<u32>().write(None));
    let error = absent.unwrap_err().to_string();
    assert!(error.contains("`None` is no memory"), "{error}");
}
