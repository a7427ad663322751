//! The same programs in C, compiled by clang (`crates/fastpath/tests/clang`), in the same kernel.
//! [`shadow`](crate::shadow) gives them every frame that our own programs get.

#[path = "../../../../bpf-asm/tests/clang/compiler.rs"]
mod compiler;

use std::path::Path;
use std::sync::OnceLock;

use electrode_dataplane::{Dataplane, Options, Programs};
use electrode_testkit::require_root;
use electrode_vr::{Members, ReplicaId};

use crate::group::{ALL, V4, built};

/// Our instructions in relation to clang's, in hundredths.
const MOST_INSTRUCTIONS: u32 = 110;

/// clang's object; None if there is no clang, which the last test of this file reports.
pub(crate) fn object() -> Option<&'static [u8]> {
    static OBJECT: OnceLock<Option<Vec<u8>>> = OnceLock::new();
    let object = OBJECT.get_or_init(|| {
        if !compiler::has_clang() {
            return None;
        }
        let here = Path::new(env!("CARGO_MANIFEST_DIR"));
        Some(compiler::compiled(
            &here.join("../fastpath/tests/clang/programs.c"),
            &here.join("../../bpf-asm/tests/clang"),
            &[("VERSION", electrode_wire::header::VERSION.into())],
        ))
    });
    object.as_deref()
}

pub(crate) fn load(programs: Programs, object: &[u8]) -> Dataplane {
    let options = Options {
        interface: "lo".to_owned(),
        programs,
        answer: true,
        starved: 1_000_000_000,
        allow_generic: false,
        hook: electrode_dataplane::IngressHook::Xdp,
        requests: electrode_dataplane::Requests::NONE,
        members: Members::new(1, ReplicaId(0)),
        replicas: vec![V4.address(0)],
        key: [0; 16],
        other_key: None,
    };
    Dataplane::load_object(&options, object).expect("the programs load")
}

/// Both have the same logic and the same instruction set. `examples/against_clang.rs` compares
/// their times.
#[test]
fn programs_are_at_most_a_tenth_longer_than_clang_s() {
    if !require_root() {
        return;
    }
    let Some(object) = object() else {
        return electrode_testkit::skip(
            "clang with a BPF target isn't installed; no test compares with its programs",
        );
    };
    let theirs = load(ALL, object).runner();
    let ours = load(ALL, built()).runner();
    for name in ALL.names() {
        let [ours, theirs] = [&ours, &theirs].map(|runner| runner.size(name).expect("a size"));
        assert!(
            ours.instructions * 100 <= theirs.instructions * MOST_INSTRUCTIONS,
            "{name}: {ours:?}, clang's: {theirs:?}"
        );
    }
}
