//! Finds the interface that carries the traffic between this replica's address and the others.

use std::io;
use std::net::SocketAddr;

use electrode_dataplane::{interface_towards, interface_with, probe};

/// Why no interface was found.
#[derive(Debug, thiserror::Error)]
pub enum InterfaceError {
    /// A group of one has no other replica to reach, and its own address is of no interface that
    /// others could come by.
    #[error("a group of one replica has no other replica to reach: there is nothing to accelerate")]
    Alone,
    /// The peer runs on this machine, in this network namespace: its packets never see an
    /// interface's driver.
    #[error(
        "{0} is an address of this machine: packets to it go over loopback, where there is nothing to accelerate"
    )]
    Local(SocketAddr),
    /// There is no route.
    #[error("no route to {peer} ({source}); give --interface")]
    NoRoute {
        /// The peer.
        peer: SocketAddr,
        /// The kernel's error.
        source: io::Error,
    },
    /// It is loopback, or a tunnel.
    #[error(
        "the programs would attach to {0}, which is no Ethernet device, and they read only Ethernet frames: give another --interface, or --accelerate none"
    )]
    NoEthernet(String),
    /// Two peers are reached through two interfaces.
    #[error(
        "some replicas are reached through {0} and some through {1}; the fast path uses one: give --interface"
    )]
    Several(String, String),
}

/// The interface through which every other replica is reached from `own`. A group of one may grow: its
/// interface is the one that has the replica's address.
pub(crate) fn find(own: usize, replicas: &[SocketAddr]) -> Result<String, InterfaceError> {
    let mut found: Option<String> = None;
    for (index, peer) in replicas.iter().enumerate() {
        // There needn't be a replica with each index.
        if index == own || peer.port() == 0 {
            continue;
        }
        let name = towards(replicas[own], *peer)?;
        match found {
            Some(other) if other != name => return Err(InterfaceError::Several(other, name)),
            _ => found = Some(name),
        }
    }
    match found {
        Some(name) => ethernet(name),
        None if replicas[own].ip().is_loopback() => Err(InterfaceError::Alone),
        None => ethernet(interface_with(replicas[own].ip()).ok_or(InterfaceError::Alone)?),
    }
}

fn towards(own: SocketAddr, peer: SocketAddr) -> Result<String, InterfaceError> {
    if peer.ip().is_loopback() || interface_with(peer.ip()).is_some() {
        return Err(InterfaceError::Local(peer));
    }
    let source = io::ErrorKind::NetworkUnreachable.into();
    interface_towards(own, peer).ok_or(InterfaceError::NoRoute { peer, source })
}

/// The interface that the operator has named. It may be loopback.
pub(crate) fn named(name: &str) -> Result<String, InterfaceError> {
    match name {
        "lo" => Ok(name.to_owned()),
        _ => ethernet(name.to_owned()),
    }
}

/// Refuses loopback, and tunnels whose packets the programs can't read.
fn ethernet(name: String) -> Result<String, InterfaceError> {
    match probe::interface(&name) {
        Ok(Some(found)) if !found.ethernet || name == "lo" => Err(InterfaceError::NoEthernet(name)),
        _ => Ok(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_on_loopback_has_no_interface_to_accelerate() {
        let replicas: Vec<SocketAddr> = (1..=3)
            .map(|port| SocketAddr::from(([127, 0, 0, 1], port)))
            .collect();
        assert!(
            matches!(find(0, &replicas), Err(InterfaceError::Local(peer)) if peer == replicas[1])
        );
    }

    #[test]
    fn a_group_of_one_has_nobody_to_reach() {
        let replicas = [SocketAddr::from(([127, 0, 0, 1], 1))];
        assert!(matches!(find(0, &replicas), Err(InterfaceError::Alone)));
    }
}
