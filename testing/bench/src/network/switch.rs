//! A switch between tap devices that holds every frame for half a round trip.
//!
//! Frames stay as long as their senders made them. A delay line that took packets one by one would slow
//! TCP unfairly.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use electrode_lab::Host;
use electrode_vr::SplitMix64;
use rustix::event::{PollFd, PollFlags, poll};

use super::{Shape, Zones, tap};

/// Room for the longest frame.
const FRAME_BYTES: usize = 1 << 17;

/// Frames that are taken from one host before the due ones leave.
const AT_ONCE: usize = 64;

/// Most frames that are held. Further ones are lost.
const HELD: usize = 1 << 14;

/// A narrow link's queue holds what it carries in a round trip and this time.
const QUEUE: Duration = Duration::from_millis(20);

/// After this time the thread looks whether it has to end.
const IDLE: Duration = Duration::from_millis(100);

/// The thread. Dropping this ends it, and removes the devices.
pub(super) struct Switch {
    stop: Arc<AtomicBool>,
    /// The link to each host.
    pub(super) shapes: Arc<Mutex<Vec<Shape>>>,
    thread: Option<JoinHandle<()>>,
}

struct Port {
    tap: File,
    mac: [u8; 6],
}

/// A frame, when it is due, and the port that it came from.
struct Held {
    due: Instant,
    from: usize,
    buffer: Vec<u8>,
    length: usize,
}

fn ip(host: &Host, line: &str) -> Result<()> {
    let output = host.command("ip").args(line.split(' ')).output()?;
    ensure!(
        output.status.success(),
        "ip {line}: {}",
        output.stderr.escape_ascii()
    );
    Ok(())
}

impl Switch {
    /// Replaces each host's interface by a tap device with the same IPv4 and MAC address.
    pub(super) fn start<'a>(hosts: impl Iterator<Item = &'a Host>, zones: Zones) -> Result<Switch> {
        let mut ports = Vec::new();
        for host in hosts {
            ip(host, "link delete eth0")?;
            let tap = host
                .in_namespace(tap::open)?
                .context("making a tap device")?;
            let address = host.mac().map(|byte| format!("{byte:02x}")).join(":");
            ip(
                host,
                &format!("link set eth0 address {address} mtu {} up", zones.mtu),
            )?;
            ip(host, &format!("addr add {}/24 dev eth0", host.ipv4()))?;
            ports.push(Port {
                tap,
                mac: host.mac(),
            });
        }
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = thread::Builder::new().name("switch".into());
        let shapes = Arc::new(Mutex::new(vec![Shape::default(); ports.len()]));
        let shared = Arc::clone(&shapes);
        let thread = Some(thread.spawn(move || run(&ports, (zones, &shared), &stopped))?);
        Ok(Switch {
            stop,
            shapes,
            thread,
        })
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.take().map(JoinHandle::join);
    }
}

impl Shape {
    /// When a frame arrives, on a link that is busy until that time. `None`: it is lost.
    fn arrival(
        self,
        bytes: usize,
        busy_until: &mut Instant,
        round_trip: Duration,
    ) -> Option<Instant> {
        let now = Instant::now();
        if self.is_down || *busy_until > now + round_trip + QUEUE {
            return None;
        }
        let takes = (bytes as u64 * 8000).checked_div(self.mbit).unwrap_or(0);
        *busy_until = now.max(*busy_until) + Duration::from_nanos(takes);
        Some(*busy_until + round_trip / 2 + self.delay)
    }
}

fn run(ports: &[Port], (zones, shapes): (Zones, &Mutex<Vec<Shape>>), stop: &AtomicBool) {
    let mut busy_until = vec![Instant::now(); ports.len()];
    // A link doesn't wait for a processor. Both calls concern this thread alone.
    let _ = nix::sys::prctl::set_timerslack(1);
    let _ = rustix::process::setpriority_process(None, -15);
    let (mut held, mut spare) = (VecDeque::<Held>::new(), Vec::new());
    let (mut frame, mut random) = (vec![0; FRAME_BYTES], SplitMix64(1));
    while !stop.load(Ordering::Relaxed) {
        let now = Instant::now();
        while let Some(Held {
            from,
            buffer,
            length,
            ..
        }) = held.pop_front_if(|it| it.due <= now)
        {
            let to = &buffer[tap::HEADER..][..6];
            for (index, port) in ports.iter().enumerate() {
                if index != from && (to[0] & 1 == 1 || to == port.mac) {
                    // A full queue loses the frame.
                    let _ = (&port.tap).write(&buffer[..length]);
                }
            }
            spare.extend((buffer.len() == FRAME_BYTES).then_some(buffer));
        }
        let wait = held
            .front()
            .map_or(IDLE, |it| it.due.saturating_duration_since(Instant::now()));
        let mut taps: Vec<_> = ports
            .iter()
            .map(|it| PollFd::new(&it.tap, PollFlags::IN))
            .collect();
        let _ = poll(&mut taps, wait.try_into().ok().as_ref());
        for (from, port) in ports
            .iter()
            .enumerate()
            .filter(|(at, _)| !taps[*at].revents().is_empty())
        {
            for _ in 0..AT_ONCE {
                let Ok(length) = (&port.tap).read(&mut frame) else {
                    break;
                };
                if length < tap::HEADER + 6
                    || held.len() == HELD
                    || random.next() % 1_000_000 < zones.loss
                {
                    continue;
                }
                let to = ports
                    .iter()
                    .position(|it| it.mac == frame[tap::HEADER..][..6])
                    .unwrap_or(from);
                let shape = shapes.lock().expect("nothing panics with it")[to];
                let Some(due) = shape.arrival(length, &mut busy_until[to], zones.round_trip) else {
                    continue;
                };
                // Copying a long frame would cost as much as reading it.
                let buffer = match length > FRAME_BYTES / 16 {
                    true => std::mem::replace(
                        &mut frame,
                        spare.pop().unwrap_or_else(|| vec![0; FRAME_BYTES]),
                    ),
                    false => frame[..length].to_vec(),
                };
                held.insert(
                    held.partition_point(|it| it.due <= due),
                    Held {
                        due,
                        from,
                        buffer,
                        length,
                    },
                );
            }
        }
    }
}
