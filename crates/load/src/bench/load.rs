//! A run: one thread receives all answers and sends all requests.
//!
//! A turn of the loop takes one recvmmsg and one sendmmsg, however many clients have got an answer.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use electrode_client::tcp::Tcp;
use electrode_client::{ClientKey, RequestError};

use super::clients::Clients;
use super::recorder::Recorder;
use super::schedule::{Schedule, Timing, nanos};
use super::socket::{PATIENCE, Receiver, open};
use super::workload::{Application, Mix};

/// The interval at which the sessions' timers are checked.
const TICK: Duration = PATIENCE;

/// The settings of a run.
#[derive(Debug)]
pub struct Plan {
    /// The group.
    pub replicas: Vec<SocketAddr>,
    /// The clients' key, if the group wants one.
    pub key: Option<ClientKey>,
    /// What the group runs.
    pub application: Application,
    /// The kinds of requests.
    pub mix: Mix,
    /// The number of shared keys to write before the measurement.
    pub preload: Option<u32>,
    /// The number of sessions.
    pub clients: usize,
    /// Bytes of payload in each request.
    pub value_size: usize,
    /// When requests are due.
    pub timing: Timing,
}

/// Why a run has no result.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The first request failed.
    #[error("no request was answered: {0}")]
    Unavailable(#[from] RequestError),
    /// A shared key couldn't be written before the measurement.
    #[error("--preload: {0}")]
    Preload(String),
    /// The socket failed.
    #[error("socket: {0}")]
    Socket(#[from] io::Error),
}

/// The progress of a run's phases: the preload, if there is one, and the measurement.
#[derive(Clone, Copy, Debug)]
pub enum Progress<'a> {
    /// A phase starts.
    Start(&'a Timing),
    /// So many of its requests have ended, if their number is limited; otherwise milliseconds.
    At(u64),
}

/// The size of a datagram's buffer; no datagram is longer than a packet.
const SLOT: usize = 2048;

/// Runs the plan to its end, on the calling thread.
///
/// # Errors
/// See [`RunError`]. Wrong and missing replies are counted in the result instead.
pub fn run(plan: Plan, progress: &mut dyn FnMut(Progress<'_>)) -> Result<Recorder, RunError> {
    let (mut receiver, sender) = open(&plan.replicas, SLOT)?;
    let (preload, timing) = (plan.preload, plan.timing.clone());
    if timing.rate.is_some() {
        receiver.wait_exactly()?;
    }
    let mut clients = Clients::new(plan, sender, Tcp::new()?);
    if let Some(keys) = preload {
        // Each shared key is written once, as fast as the clients can.
        let timing = Timing {
            requests: Some(u64::from(keys)),
            deadline: timing.deadline,
            ..Timing::default()
        };
        clients.preload(keys);
        let written = follow(&mut receiver, &mut clients, &timing, progress)?;
        if let Some(error) = written.first_error() {
            return Err(RunError::Preload(error));
        }
        clients.expect_values();
    }
    follow(&mut receiver, &mut clients, &timing, progress)
}

/// Sends requests at their times, and waits until all have ended.
fn follow(
    receiver: &mut Receiver,
    clients: &mut Clients,
    timing: &Timing,
    progress: &mut dyn FnMut(Progress<'_>),
) -> Result<Recorder, RunError> {
    progress(Progress::Start(timing));
    let mut now = clients.now();
    clients.begin(Schedule::new(now, timing));
    clients.wake(now);
    let mut next_tick = now.plus(nanos(TICK));
    while clients.are_busy(now) {
        let due = clients.flush();
        let count = receiver.receive(due, clients.streams())?;
        now = clients.now();
        if clients.streams().is_some() {
            clients.on_streams(now);
        }
        for index in 0..count {
            let (from, bytes) = receiver.datagram(index);
            clients.on_datagram(now, from, bytes);
        }
        now = clients.now();
        clients.wake(now);
        if now >= next_tick {
            next_tick = now.plus(nanos(TICK));
            clients.on_tick(now)?;
            progress(Progress::At(clients.progress(now)));
        }
    }
    Ok(clients.finish())
}
