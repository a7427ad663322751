//! What each signal does to `electrode replica` and `electrode dev` (docs/reference/exit-codes.md,
//! "Signals").
//!
//! There are no handlers. `main` blocks the signals first, every thread and child inherits that, and
//! a signal waits until it is read from a descriptor. A real fault ends the process even so: the
//! kernel doesn't let it be blocked.

use std::fmt;

use nix::errno::Errno;
use nix::sys::signal::{SigSet, SigmaskHow, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};

/// The signals that keep their default action. systemd's watchdog ends a hung replica by SIGABRT,
/// and the others don't end a process.
const DEFAULT: [Signal; 8] = [
    Signal::SIGABRT,
    Signal::SIGCHLD,
    Signal::SIGCONT,
    Signal::SIGTSTP,
    Signal::SIGTTIN,
    Signal::SIGTTOU,
    Signal::SIGURG,
    Signal::SIGWINCH,
];

/// All other signals, with the real-time ones.
pub(crate) fn blocked() -> SigSet {
    let mut signals = SigSet::all();
    for signal in DEFAULT {
        signals.remove(signal);
    }
    signals
}

/// Blocks the signals for this thread, and returns its previous mask.
pub(crate) fn block() -> SigSet {
    let before = blocked().thread_swap_mask(SigmaskHow::SIG_BLOCK);
    before.expect("the call fails only for an unknown operation")
}

/// Gives this thread the mask that [`block`] returned. Signals that waited take effect now.
pub(crate) fn unblock(before: &SigSet) {
    let set = before.thread_set_mask();
    set.expect("the call fails only for an unknown operation");
}

/// What a signal asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Stop,
    Reload,
    Ignore,
}

/// A signal that was received.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Received {
    number: u32,
    /// The sender's process ID; 0 for the kernel, and for a process outside this PID namespace.
    sender: u32,
}

impl Received {
    pub(crate) fn effect(self) -> Effect {
        use Signal::{SIGHUP, SIGINT, SIGPWR, SIGQUIT, SIGTERM, SIGXCPU};
        match self.named() {
            // The last two announce a power failure, and the SIGKILL at the hard limit of CPU time.
            Some(SIGTERM | SIGINT | SIGQUIT | SIGPWR | SIGXCPU) => Effect::Stop,
            Some(SIGHUP) => Effect::Reload,
            _ => Effect::Ignore,
        }
    }

    fn named(self) -> Option<Signal> {
        Signal::try_from(self.number.cast_signed()).ok()
    }
}

impl fmt::Display for Received {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.named() {
            Some(signal) => write!(f, "{signal}")?,
            None => write!(f, "signal {}", self.number)?,
        }
        match self.sender {
            0 => Ok(()),
            sender => write!(f, " from process {sender}"),
        }
    }
}

/// Reads blocked signals.
pub(crate) struct Receiver(SignalFd);

impl Receiver {
    /// A receiver of these signals that waits for the next one.
    pub(crate) fn waiting(signals: &SigSet) -> nix::Result<Receiver> {
        SignalFd::with_flags(signals, SfdFlags::SFD_CLOEXEC).map(Receiver)
    }

    /// A receiver of these signals that never waits.
    pub(crate) fn polling(signals: &SigSet) -> nix::Result<Receiver> {
        SignalFd::with_flags(signals, SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK).map(Receiver)
    }

    /// The next signal, if there is one.
    pub(crate) fn receive(&self) -> nix::Result<Option<Received>> {
        loop {
            match self.0.read_signal() {
                // A failed write raises SIGPIPE or SIGXFSZ in the process's own name. The writer gets
                // an error too, and reporting the signal could raise the next one.
                Ok(Some(signal)) if signal.ssi_pid == std::process::id() => {}
                Err(Errno::EINTR) => {}
                read => {
                    return Ok(read?.map(|signal| Received {
                        number: signal.ssi_signo,
                        sender: signal.ssi_pid,
                    }));
                }
            }
        }
    }
}
