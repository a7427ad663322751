//! Every check that the builder writes is needed: if any is removed, the kernel refuses the
//! program.
//!
//! This needs root, and prints a notice without it.

#![allow(clippy::duplicate_mod)] // each example brings its headers

#[path = "../../examples/echo.rs"]
mod echo;
#[path = "../../examples/load_balancer.rs"]
mod load_balancer;
#[path = "../../examples/lpm_firewall.rs"]
mod lpm_firewall;
#[path = "../../examples/packet_counter.rs"]
mod packet_counter;
#[path = "../../examples/syn_flood.rs"]
mod syn_flood;

mod checks;
#[path = "../machine/skip.rs"]
mod skip;

use skip::is_root;

#[test]
fn an_example_without_any_of_its_checks_is_refused() {
    if !is_root() {
        return;
    }
    let programs = [
        echo::program(),
        load_balancer::program(),
        lpm_firewall::program(),
        packet_counter::program(),
        syn_flood::program(),
    ];
    let (mut ends, mut nulls) = (0, 0);
    for program in programs {
        let taken = checks::take_out(&program.unwrap(), 1);
        assert!(taken.needless.is_empty(), "{:?}", taken.needless);
        (ends, nulls) = (ends + taken.ends, nulls + taken.nulls);
    }
    // Each program reads the packet at least once, and all but the echo use a map.
    assert!(ends >= 5 && nulls >= 4, "{ends} and {nulls} checks");
}
