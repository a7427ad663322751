//! Plays other software that has programs at TC ingress.

use std::ffi::CString;

use aya::programs::tc::{self, NlOptions, TcAttach};
use aya::programs::{LinkOrder, SchedClassifier, TcAttachType};
use electrode_local::Loaded;

/// Attaches a classifier in front of all others, to an interface of this thread's network namespace.
///
/// # Panics
/// It is no classifier, or the kernel refuses.
pub fn attach_first_at_ingress(program: &mut Loaded, interface: &str) {
    let (_, program) = program.ebpf().programs_mut().next().expect("a program");
    let program: &mut SchedClassifier = program.try_into().expect("a classifier");
    let interface = &CString::new(interface).expect("a name");
    let first = TcAttach::Tcx {
        attach_type: TcAttachType::Ingress,
        order: LinkOrder::first(),
    };
    if program.attach(interface, first).is_err() {
        // Before Linux 6.6 it is a filter. The qdisc may be there already.
        let _ = tc::qdisc_add_clsact(interface);
        let options = NlOptions {
            priority: 1,
            ..NlOptions::default()
        };
        let parent = TcAttachType::Ingress.into();
        program
            .attach(interface, TcAttach::Netlink { parent, options })
            .expect("a filter");
    }
}
