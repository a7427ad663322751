//! The fault injector: packet loss, corruption, duplication, reordering, delay and one-way
//! partitions, by an eBPF program on a host's port of the switch.
//!
//! netem does most of this, but isn't part of every kernel and has no seed. Faults apply on the way
//! to a host: with faults for every host, every link is bad.

mod delay_line;
mod program;

use std::ops::AddAssign;
use std::time::Duration;

use anyhow::{Context, Result};
use aya::maps::{Array, Map, MapData};
use electrode_local::{Host, Loaded};
use zerocopy::transmute;

use delay_line::DelayLine;
pub use program::FaultCounts;
use program::Rule;

/// The faults of IP packets on a link; each is a share in 1024ths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// The packet is lost.
    pub drop: u32,
    /// The packet arrives with one flipped bit, anywhere after the Ethernet header.
    pub corrupt: u32,
    /// The packet arrives twice.
    pub duplicate: u32,
    /// The packet is held until the link's next one has overtaken it, for at most 150 ms.
    pub reorder: u32,
    /// The packet is held for up to 40 ms, now and then for up to 300 ms.
    pub delay: u32,
    /// A copy of the packet arrives 10 ms to 5 s later.
    pub late: u32,
}

/// The settings of the link from one host to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Link {
    /// The faults.
    pub faults: Faults,
    /// Whether every packet is dropped.
    pub cut: bool,
    /// With the link and a packet's number on it, this decides the packet's faults.
    pub seed: u64,
    /// If not 0, only UDP datagrams from this port, or to `destination_port`, are affected.
    pub source_port: u16,
    /// If not 0, only UDP datagrams to this port, or from `source_port`, are affected.
    pub destination_port: u16,
}

/// Faults on the way to a host. The first call loads the injector.
///
/// # Errors
/// Each method fails if the kernel refuses the program, or the lab is on the loopback device.
pub trait HostFaults {
    /// Sets the faults of all packets to this host.
    fn set_faults(&self, faults: Faults) -> Result<()> {
        self.set_faults_from(0, faults)
    }

    /// Sets the faults of UDP datagrams from `source_port`, and ends those of other packets. With
    /// it a test can disturb the replicas' messages, and not the clients'.
    fn set_faults_from(&self, source_port: u16, faults: Faults) -> Result<()>;

    /// Delays all packets to this host by `latency`, and by the time that a thread takes to wake.
    fn set_latency(&self, latency: Duration) -> Result<()>;

    /// Sets the link from one other host to this one.
    fn set_link(&self, from: &Host, link: Link) -> Result<()>;

    /// How often each fault has happened. Also fails if held packets can no longer be sent.
    fn fault_counts(&self) -> Result<FaultCounts>;
}

impl HostFaults for Host {
    fn set_faults_from(&self, source_port: u16, faults: Faults) -> Result<()> {
        let link = Link {
            faults,
            source_port,
            ..Link::default()
        };
        Injector::with(self, |injector| {
            (0..=u8::MAX).try_for_each(|from| injector.set(from, link))
        })
    }

    fn set_latency(&self, latency: Duration) -> Result<()> {
        Injector::with(self, |injector| {
            injector.line.set_latency(latency);
            Ok(())
        })?;
        let all = Faults {
            delay: 1024,
            ..Faults::default()
        };
        self.set_faults(all)
    }

    fn set_link(&self, from: &Host, link: Link) -> Result<()> {
        Injector::with(self, |injector| injector.set(from.mac()[5], link))
    }

    fn fault_counts(&self) -> Result<FaultCounts> {
        Injector::with(self, |injector| {
            let mut counts: FaultCounts = transmute!(injector.counts.get(&0, 0)?);
            let (sent, overtaken) = injector.line.released()?;
            counts.held = counts.held.saturating_sub(sent);
            counts.reordered = overtaken;
            Ok(counts)
        })
    }
}

/// [`FaultCounts`] as the map stores it.
type Words = [u64; size_of::<FaultCounts>() / 8];

impl AddAssign for FaultCounts {
    fn add_assign(&mut self, other: FaultCounts) {
        let [own, other]: [Words; 2] = transmute!([*self, other]);
        let sum: Words = std::array::from_fn(|index| own[index] + other[index]);
        *self = transmute!(sum);
    }
}

/// The program on one host's port, and its delay line.
struct Injector {
    /// The host's number: the last byte of its Ethernet address.
    number: u8,
    rules: Array<MapData, [u64; size_of::<Rule>() / 8]>,
    counts: Array<MapData, Words>,
    line: DelayLine,
    _program: Loaded,
}

impl Injector {
    /// Runs `work` on the host's injector, which lives as long as the host.
    fn with<R>(host: &Host, work: impl FnOnce(&mut Injector) -> Result<R>) -> Result<R> {
        let mut slot = host.extension();
        let injector = match &mut *slot {
            Some(injector) => injector,
            empty => empty.insert(Box::new(Injector::attach(host)?)),
        };
        let injector = injector.downcast_mut();
        work(injector.context("the host's extension is not a fault injector")?)
    }

    fn attach(host: &Host) -> Result<Injector> {
        let mut loaded = Loaded::new(program::injector()?)?;
        host.attach_at_port(&mut loaded)?;
        let ring = take_map(&mut loaded, program::RING)?.try_into()?;
        Ok(Injector {
            number: host.mac()[5],
            rules: take_map(&mut loaded, program::RULES)?.try_into()?,
            counts: take_map(&mut loaded, program::COUNTS)?.try_into()?,
            // The new thread inherits the switch's namespace.
            line: host.in_switch(|| DelayLine::start(ring))??,
            _program: loaded,
        })
    }

    fn set(&mut self, from: u8, link: Link) -> Result<()> {
        let rule = Rule {
            seed: link.seed ^ (u64::from_be_bytes([from, self.number, 0, 0, 0, 0, 0, 0])),
            cut: link.cut.into(),
            drop: link.faults.drop,
            corrupt: link.faults.corrupt,
            duplicate: link.faults.duplicate,
            reorder: link.faults.reorder,
            delay: link.faults.delay,
            late: link.faults.late,
            source_port: link.source_port.into(),
            destination_port: link.destination_port.into(),
        };
        let words: [u64; 5] = transmute!(rule);
        Ok(self.rules.set(from.into(), &words, 0)?)
    }
}

fn take_map(loaded: &mut Loaded, name: &str) -> Result<Map> {
    let map = loaded.ebpf().take_map(name);
    map.with_context(|| format!("the program has no map {name}"))
}
