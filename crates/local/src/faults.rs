//! Bad links: loss, damage, duplication and reordering, by a program of the lab's own on the ports
//! of the switch.
//!
//! The kernel's netem does this too, but isn't part of every kernel; a program works everywhere
//! that Electrode does. Faults belong to the way to a host: with faults for every host, every link
//! is bad.

mod program;

use std::sync::PoisonError;

use crate::{Host, LabError, Loaded};

/// The faults of IP packets on their way to a host; each is a share in 1024ths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// The packet is lost.
    pub drop: u32,
    /// The packet arrives with one flipped bit, anywhere after the Ethernet header.
    pub corrupt: u32,
    /// The packet arrives twice.
    pub duplicate: u32,
    /// The packet is held back until the next one to this host has arrived, however long that
    /// takes.
    pub reorder: u32,
}

/// How often each fault has happened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FaultCounts {
    /// Packets that were lost.
    pub dropped: u64,
    /// Packets with a flipped bit.
    pub corrupted: u64,
    /// Packets that left twice.
    pub duplicated: u64,
    /// Packets that were overtaken.
    pub reordered: u64,
}

impl Host {
    /// Sets the faults on the way to this host, from now on.
    ///
    /// # Errors
    /// The kernel refuses the program, or the lab is on the loopback device.
    pub fn set_faults(&self, faults: Faults) -> Result<(), LabError> {
        self.set_shares(faults, 0)
    }

    /// As [`Host::set_faults`], but only for UDP datagrams from `source_port` (without IP options
    /// or extension headers). With it a test can disturb the replicas' messages, and not the
    /// clients'.
    ///
    /// # Errors
    /// As [`Host::set_faults`].
    pub fn set_faults_from(&self, source_port: u16, faults: Faults) -> Result<(), LabError> {
        self.set_shares(faults, source_port)
    }

    /// Sets the shares of the faults; port 0 means every packet.
    fn set_shares(&self, faults: Faults, source_port: u16) -> Result<(), LabError> {
        let wiring = self.wired("faults")?;
        let mut loaded = self.faults.lock().unwrap_or_else(PoisonError::into_inner);
        if loaded.is_none() {
            let mut program = Loaded::new(program::program()?)?;
            program.attach(&wiring.switch, &wiring.port)?;
            *loaded = Some(program);
        }
        let Some(loaded) = loaded.as_mut() else {
            return Ok(());
        };
        let Faults {
            drop,
            corrupt,
            duplicate,
            reorder,
        } = faults;
        let shares = [drop, corrupt, duplicate, reorder, source_port.into()];
        loaded.set::<[u32; 5]>(program::SHARES, 0, shares)
    }

    /// How often each fault has happened on the way to this host.
    ///
    /// # Errors
    /// The kernel refuses to read the map.
    pub fn fault_counts(&self) -> Result<FaultCounts, LabError> {
        let mut loaded = self.faults.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(loaded) = loaded.as_mut() else {
            return Ok(FaultCounts::default());
        };
        let [dropped, corrupted, duplicated, reordered] =
            loaded.value::<[u64; 4]>(program::COUNTS, 0)?;
        Ok(FaultCounts {
            dropped,
            corrupted,
            duplicated,
            reordered,
        })
    }
}
