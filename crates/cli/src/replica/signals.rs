//! The signals that the library doesn't take.

use std::io;
use std::thread;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::signals::effects::{self, Effect, Receiver};

/// The replica's event loop reads these itself.
const OF_THE_LIBRARY: [Signal; 3] = [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP];

/// Starts the thread that logs the other signals, and turns those that ask for a stop into SIGTERM.
pub(super) fn start() -> io::Result<()> {
    let mut signals = effects::blocked();
    for signal in OF_THE_LIBRARY {
        signals.remove(signal);
    }
    let receiver = Receiver::waiting(&signals)?;
    let thread = thread::Builder::new().name("signals".into());
    thread.spawn(move || {
        if let Err(error) = forward(&receiver) {
            tracing::error!("reading signals: {error}; only SIGTERM and SIGINT stop the replica");
        }
    })?;
    Ok(())
}

fn forward(receiver: &Receiver) -> nix::Result<()> {
    while let Some(signal) = receiver.receive()? {
        if signal.effect() == Effect::Stop {
            tracing::info!("stopping at {signal}");
            kill(Pid::this(), Signal::SIGTERM)?;
        } else {
            tracing::warn!("ignored {signal}");
        }
    }
    Ok(())
}
