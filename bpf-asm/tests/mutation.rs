//! Every check that the builder writes is needed: if any is removed, the kernel refuses the
//! program.
//!
//! This needs root, and prints a notice without it.

mod checks;

use electrode_testkit::require_root;

use crate::tools::{echo, firewall, load_balancer, packet_counter, syn_flood};

#[test]
fn an_example_without_any_of_its_checks_is_refused() {
    if !require_root() {
        return;
    }
    let programs = [
        echo::bpf::echo(),
        load_balancer::bpf::load_balancer(),
        firewall::bpf::lpm_firewall(),
        packet_counter::bpf::packet_counter(),
        syn_flood::bpf::syn_flood(),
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
