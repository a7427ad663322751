//! The kernel refuses our programs if one of their checks is removed, except for a few checks that
//! the verifier doesn't need.

use electrode_fastpath::programs::build;
use electrode_testkit::require_root;

#[path = "../../../../bpf-asm/tests/mutation/checks.rs"]
mod checks;

/// For each program: how many checks there are per removed one (`MUTATE_ALL=1` removes each), and
/// how many of them the verifier doesn't need at most. Those test a bound again after an offset was
/// computed again, or test a part before the whole. The builder doesn't see that they are needless,
/// and the verifier does.
const PROGRAMS: [(&str, usize, usize); 7] = [
    ("dispatch", 1, 0),
    // The verifier takes longest for this one, above all if it finds nothing to refuse.
    ("prepare", 8, 8),
    ("slice", 8, 8),
    ("prepare_ok", 2, 1),
    ("alive", 2, 4),
    ("read_probe", 2, 4),
    ("broadcast", 2, 4),
];

#[test]
fn a_program_without_any_of_its_checks_is_refused() {
    if !require_root() {
        return;
    }
    let all = std::env::var_os("MUTATE_ALL").is_some();
    for (name, every, needless) in PROGRAMS {
        let program = build(name).unwrap().unwrap();
        let taken = checks::take_out(&program, if all { 1 } else { every });
        let (ends, nulls) = (taken.ends, taken.nulls);
        println!(
            "{name}: {ends} checks of the packet's end, {nulls} of null; needless: {:?}",
            taken.needless
        );
        assert!(ends + nulls > 0, "{name}");
        assert!(
            taken.needless.len() <= needless,
            "{name}: {:?}",
            taken.needless
        );
    }
}
