//! Other builds of the programs in the same kernel, with maps of their own.
//! [`shadow`](crate::shadow) gives them the frames that our XDP programs get.

use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use bpf_asm::builder::{TC_ACT_REDIRECT, TC_ACT_SHOT, TC_ACT_UNSPEC};
use electrode_dataplane::{Dataplane, Image, IngressHook, Programs, Requests};
use electrode_fastpath::programs::object_for;

use crate::clang::{self, load};
use crate::group::{ALL, XDP_DROP, XDP_PASS, XDP_TX};

/// Ethernet and IPv6. A test run at TC may refuse a frame that is shorter.
const HEADERS: usize = 54;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Build {
    /// The same programs in C.
    Clang,
    /// Ours, for TC ingress.
    Tc,
}

/// Programs that no test uses at present: loading them takes the verifier half a second.
fn idle() -> MutexGuard<'static, Vec<Twin>> {
    static IDLE: Mutex<Vec<Twin>> = Mutex::new(Vec::new());
    IDLE.lock().unwrap_or_else(PoisonError::into_inner)
}

fn for_tc() -> &'static [u8] {
    static OBJECT: OnceLock<Vec<u8>> = OnceLock::new();
    OBJECT.get_or_init(|| object_for(ALL, Requests::NONE, IngressHook::Tc).expect("it builds"))
}

pub(crate) struct Twin {
    pub(crate) build: Build,
    programs: Programs,
    pub(crate) dataplane: Dataplane,
    /// The ring's positions when the present test borrowed it.
    began: [u64; 2],
}

impl Twin {
    /// Borrows programs that no other test uses, with an empty ring; None if that needs a missing clang.
    pub(crate) fn borrow(build: Build, programs: Programs) -> Option<Twin> {
        let object = match build {
            Build::Clang => clang::object()?,
            Build::Tc => for_tc(),
        };
        let idle = {
            let mut idle = idle();
            let fits = |it: &Twin| (it.build, it.programs) == (build, programs);
            idle.iter().position(fits).map(|at| idle.swap_remove(at))
        };
        let mut twin = idle.unwrap_or_else(|| Twin {
            build,
            programs,
            dataplane: load(programs, object),
            began: [0; 2],
        });
        while twin.dataplane.take_record(&mut Vec::new()) {}
        twin.began = twin.dataplane.image().ring;
        assert_eq!(twin.began[0], twin.began[1], "its ring is empty");
        Some(twin)
    }

    /// Returns them for the next test.
    pub(crate) fn give_back(self) {
        idle().push(self);
    }

    /// The verdict in XDP's terms, and the frame. None if this build has nothing to compare.
    pub(crate) fn run(&self, program: &str, frame: &[u8]) -> Option<(u32, Vec<u8>)> {
        let run = || self.dataplane.runner().run(program, frame);
        match (self.build, program) {
            (Build::Clang, _) => Some(run().expect("the kernel runs it")),
            (Build::Tc, "dispatch") => {
                let (verdict, after) = match run() {
                    Err(_) if frame.len() < HEADERS => return None,
                    ran => ran.expect("the kernel runs it"),
                };
                let verdict = match verdict {
                    TC_ACT_UNSPEC => XDP_PASS,
                    TC_ACT_SHOT => XDP_DROP,
                    TC_ACT_REDIRECT => XDP_TX,
                    other => panic!("{other} is no verdict of `dispatch`"),
                };
                Some((verdict, after))
            }
            (Build::Tc, _) => None,
        }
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
