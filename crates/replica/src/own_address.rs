//! Chooses the address that a replica binds (docs/reference/network.md, "Names and addresses").
//!
//! A machine's own name often gives addresses that no other machine reaches: loopback from its hosts
//! file, or the address of a bridge for containers.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::Path;
use std::time::Duration;

use electrode_client::datagrams::any_source;
use electrode_client::{GroupKey, Membership};
use electrode_dataplane::interface_with;
use electrode_driver::NOWHERE;
use electrode_vr::{Epoch, ReplicaId};

use crate::error::RunError;
use crate::inspect::member_list;

/// How long a start waits for a reply at each of several addresses. The whole group may be down.
const PROBE: Duration = Duration::from_millis(300);
/// How long a running group gets to reply, before an address counts as not reached.
pub(crate) const REPLY: Duration = Duration::from_secs(3);

/// The address for replica `own`, whose line in the configuration has this `host`. `configured` has
/// the resolved addresses of all lines. This may block for some seconds.
///
/// # Errors
/// The name gives only loopback, and nothing shows by which address the other machines reach this one.
pub(crate) fn choose_address(
    host: &str,
    own: ReplicaId,
    configured: &[SocketAddr],
    state_dir: &Path,
    key: GroupKey,
) -> Result<SocketAddr, RunError> {
    let resolved = configured[own.index()];
    let epoch = member_list(state_dir);
    let listed = epoch.as_ref().and_then(|epoch| listed_at(epoch, own));
    let remote = remote_peers(own, configured, epoch.as_deref());
    // An operator who writes an address or `localhost` means it.
    let is_name = host.parse::<IpAddr>().is_err() && host != "localhost";
    let mut candidates = vec![resolved];
    if is_name {
        let found = (host, resolved.port()).to_socket_addrs();
        candidates.extend(found.into_iter().flatten());
    }
    candidates.retain(|address| address.is_ipv4() == resolved.is_ipv4());
    // A resolver may rotate a name's addresses, which is no reason to move.
    candidates.sort_by_key(|address| Some(*address) != listed);
    let is_only_loopback = candidates.iter().all(is_loopback);
    // The configuration may be from before this replica moved.
    candidates.extend(listed);
    candidates.retain(|address| is_local(*address));
    if is_name && (!remote.is_empty() || !candidates.iter().all(is_loopback)) {
        candidates.retain(|address| !is_loopback(address));
    }
    if is_name && is_only_loopback && candidates.is_empty() && !remote.is_empty() {
        let source = remote.iter().find_map(|peer| source_towards(*peer));
        let mut source = source.ok_or_else(|| RunError::OnlyLoopback {
            host: host.to_owned(),
            peer: remote[0],
        })?;
        source.set_port(resolved.port());
        candidates.push(source);
    }
    let likeliest = || likeliest(&candidates, listed, *remote.first()?).filter(|_| is_name);
    let chosen = first_reached(&candidates, &remote, key).or_else(likeliest);
    let chosen = chosen.or(candidates.first().copied()).unwrap_or(resolved);
    if chosen != resolved && is_local(resolved) {
        tracing::warn!(
            "using {chosen}, although `{host}` gives {}, where no other replica has reached this one: check /etc/hosts, \
             DNS and the configuration",
            resolved.ip()
        );
    }
    Ok(chosen)
}

/// The first of the candidates that the peers reach. They aren't asked if there is no choice.
fn first_reached(
    candidates: &[SocketAddr],
    peers: &[SocketAddr],
    key: GroupKey,
) -> Option<SocketAddr> {
    let first = *candidates.first()?;
    let mut hosts = vec![first];
    for candidate in candidates.iter().filter(|address| !is_loopback(address)) {
        if hosts.iter().all(|known| known.ip() != candidate.ip()) {
            hosts.push(*candidate);
        }
    }
    if hosts.len() == 1 {
        return Some(first);
    }
    let mut hosts = hosts.into_iter();
    let reached = hosts.find(|host| is_reached(*host, peers, key, PROBE))?;
    // The peers may have started between two probes.
    if reached != first && is_reached(first, peers, key, REPLY) {
        return Some(first);
    }
    Some(reached)
}

/// The candidate for a start while the others are down: the listed one, which they have reached
/// before, or else one on the interface that leads to this peer.
fn likeliest(
    candidates: &[SocketAddr],
    listed: Option<SocketAddr>,
    peer: SocketAddr,
) -> Option<SocketAddr> {
    let on_route = || {
        let interface = interface_with(source_towards(peer)?.ip());
        let mut candidates = candidates.iter().copied();
        candidates.find(|address| interface_with(address.ip()) == interface)
    };
    let listed = listed.filter(|listed| candidates.contains(listed));
    listed.or_else(on_route)
}

/// Whether one of the peers replies to a request from this address's host.
pub(crate) fn is_reached(
    address: SocketAddr,
    peers: &[SocketAddr],
    key: GroupKey,
    timeout: Duration,
) -> bool {
    let group = Membership::new(peers, key).and_then(|group| group.sending_from(address));
    group.and_then(|mut group| group.members(timeout)).is_ok()
}

/// Whether this machine can bind the address's host.
fn is_local(mut address: SocketAddr) -> bool {
    address.set_port(0);
    UdpSocket::bind(address).is_ok()
}

/// Whether one of this machine's interfaces has the address. With `ip_nonlocal_bind` it can bind any other too.
pub(crate) fn is_assigned(address: &SocketAddr) -> bool {
    is_loopback(address) || interface_with(address.ip()).is_some()
}

fn is_loopback(address: &SocketAddr) -> bool {
    address.ip().is_loopback()
}

pub(crate) fn listed_at(epoch: &Epoch, replica: ReplicaId) -> Option<SocketAddr> {
    epoch.current_member(replica)?.address.parse().ok()
}

/// The other members that are on other machines, each at its configured address if it has one.
fn remote_peers(
    own: ReplicaId,
    configured: &[SocketAddr],
    epoch: Option<&Epoch>,
) -> Vec<SocketAddr> {
    let first = Epoch::first(configured);
    let epoch = epoch.unwrap_or(&first);
    let others = epoch.members.iter().filter(|member| member.replica != own);
    let addresses = others.filter_map(|member| {
        let listed = listed_at(epoch, member.replica)?;
        let configured = configured.get(member.replica.index()).copied();
        let mut both = configured.into_iter().chain([listed]);
        both.find(|address| *address != NOWHERE)
    });
    addresses.filter(|peer| !is_assigned(peer)).collect()
}

/// The address that the kernel's route to this peer sends from.
fn source_towards(peer: SocketAddr) -> Option<SocketAddr> {
    let socket = UdpSocket::bind(any_source(peer)).ok()?;
    socket.connect(peer).ok()?;
    let source = socket.local_addr().ok();
    source.filter(|source| !is_loopback(source))
}
