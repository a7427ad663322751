//! The same programs in C, compiled by clang (`crates/fastpath/tests/clang`), in the same kernel.
//! [`shadow`](crate::shadow) gives them every frame that our own programs get.

#[path = "../../../../bpf-asm/tests/clang/compiler.rs"]
mod compiler;

use std::path::Path;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use electrode_dataplane::{Dataplane, Image, Options, Programs};
use electrode_testkit::require_root;
use electrode_vr::{Members, ReplicaId};

use crate::group::{ALL, V4, built};

/// Our instructions in relation to clang's, in hundredths.
const MOST_INSTRUCTIONS: u32 = 110;

/// clang's programs that no test uses at present: loading them takes the verifier half a second.
static IDLE: Mutex<Vec<Clang>> = Mutex::new(Vec::new());

fn idle() -> MutexGuard<'static, Vec<Clang>> {
    IDLE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// clang's object; None if there is no clang, which the last test of this file reports.
fn object() -> Option<&'static [u8]> {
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

fn load(programs: Programs, object: &[u8]) -> Dataplane {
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

/// clang's programs, with maps of their own.
pub(crate) struct Clang {
    programs: Programs,
    pub(crate) dataplane: Dataplane,
    /// The ring's positions when the present test borrowed it.
    began: [u64; 2],
}

impl Clang {
    /// Borrows programs that no other test uses, with an empty ring; None without clang.
    pub(crate) fn borrow(programs: Programs) -> Option<Clang> {
        let object = object()?;
        let idle = {
            let mut idle = idle();
            let found = idle.iter().position(|clang| clang.programs == programs);
            found.map(|at| idle.swap_remove(at))
        };
        let mut clang = idle.unwrap_or_else(|| Clang {
            programs,
            dataplane: load(programs, object),
            began: [0; 2],
        });
        while clang.dataplane.take_record(&mut Vec::new()) {}
        clang.began = clang.dataplane.image().ring;
        assert_eq!(clang.began[0], clang.began[1], "its ring is empty");
        Some(clang)
    }

    /// Returns them for the next test.
    pub(crate) fn give_back(self) {
        idle().push(self);
    }

    /// The maps, with the ring's positions as if it had been new.
    pub(crate) fn image(&self) -> Image {
        let mut image = self.dataplane.image();
        for (position, began) in image.ring.iter_mut().zip(self.began) {
            *position -= began;
        }
        image
    }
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
