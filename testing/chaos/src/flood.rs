//! A flood of sessions: a client registers one after the other and uses none.

use std::io;
use std::net::SocketAddr;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use electrode_client::datagrams::Datagrams;
use electrode_lab::Host;
use electrode_sim::Random;
use electrode_vr::{GroupId, Token};
use electrode_wire::{CLIENT, Cookie, Envelope, Question, encode_request};

/// Registrations of one flood. All floods of a group's life together don't fill its places for
/// sessions: unused ones are freed after ten seconds.
const REGISTRATIONS: u64 = 256;

/// How long answers are read after each registration.
const PAUSE: Duration = Duration::from_millis(2);

/// A flood. It ends by itself.
#[derive(Debug)]
pub(crate) struct Flood(JoinHandle<Result<()>>);

impl Flood {
    /// Starts a flood from this host.
    pub(crate) fn begin(host: Host, replicas: Vec<SocketAddr>, random: Random) -> Result<Flood> {
        let thread = std::thread::Builder::new().name("flood".to_owned());
        let thread = thread.spawn(move || {
            host.enter()?;
            let first = replicas.first().context("no replicas")?;
            register(&mut Datagrams::towards(*first)?, &replicas, random)?;
            Ok(())
        });
        Ok(Flood(thread.context("starting a flood")?))
    }

    /// Waits until the flood has ended.
    pub(crate) fn end(self) -> Result<()> {
        let Flood(thread) = self;
        thread.join().map_err(|_| anyhow!("a flood panicked"))?
    }
}

fn register(socket: &mut Datagrams, replicas: &[SocketAddr], mut random: Random) -> io::Result<()> {
    let envelope = Envelope {
        group: GroupId(0),
        epoch: 0,
        sender: CLIENT,
        flags: 0,
    };
    let mut datagram = Vec::new();
    for _ in 0..REGISTRATIONS {
        let question = Question::registration(Token(random.next()));
        encode_request(&envelope, question, Cookie(0), &[], &mut datagram);
        for replica in replicas {
            // A replica that doesn't run refuses the datagram.
            let _ = socket.send_to(&datagram, *replica);
        }
        let until = Instant::now() + PAUSE;
        while socket.receive(until)?.is_some() {}
    }
    Ok(())
}
