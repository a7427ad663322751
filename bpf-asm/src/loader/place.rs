//! The places that programs are attached to.

use std::os::fd::BorrowedFd;
use std::path::Path;

/// What a program is attached to. Each hook takes one of these.
#[derive(Clone, Copy)]
#[allow(missing_docs)]
pub enum Place<'p> {
    /// A function or a tracepoint, as a section names it.
    Named(&'p str),
    Ingress(&'p str),
    Egress(&'p str),
    /// A function in a file, in one process or in all.
    Function {
        file: &'p Path,
        name: &'p str,
        process: Option<u32>,
    },
    /// The sites of a static probe in a file.
    Probe {
        file: &'p Path,
        probe: &'p crate::usdt::Probe,
    },
    /// The clock of each CPU.
    Clock {
        hertz: u64,
    },
    Cgroup(&'p Path),
    /// A socket or a network namespace.
    Descriptor(BorrowedFd<'p>),
    #[cfg(feature = "kernel")]
    Sockets(&'p aya::maps::sock::SockMapFd),
}

impl std::fmt::Display for Place<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Place::Named(name) | Place::Ingress(name) | Place::Egress(name) => f.write_str(name),
            Place::Function { file, name, .. } => write!(f, "{}:{name}", file.display()),
            Place::Probe { file, .. } => write!(f, "a probe of {}", file.display()),
            Place::Clock { .. } => f.write_str("the clocks of the CPUs"),
            Place::Cgroup(folder) => folder.display().fmt(f),
            Place::Descriptor(_) => f.write_str("the descriptor"),
            #[cfg(feature = "kernel")]
            Place::Sockets(_) => f.write_str("the map of sockets"),
        }
    }
}
