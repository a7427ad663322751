//! Resolves the replicas' names to addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};

use crate::{Config, Endpoint};

/// Why the replicas have no addresses; displayed as `file:line: message`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ResolveError {
    /// The resolver doesn't know the name.
    #[error("{file}:{line}: can't resolve `{endpoint}`: {error}")]
    Unknown {
        /// The configuration file.
        file: String,
        /// The replica's line, from 1.
        line: usize,
        /// The endpoint.
        endpoint: String,
        /// The resolver's error.
        error: String,
    },
    /// There is no address family in which all replicas have an address.
    #[error(
        "{file}:{line}: `{endpoint}` has no {family} address, but another replica has nothing else"
    )]
    Families {
        /// The configuration file.
        file: String,
        /// The replica's line, from 1.
        line: usize,
        /// The endpoint without an address of this family.
        endpoint: String,
        /// "IPv4" or "IPv6".
        family: &'static str,
    },
    /// Two replicas have the same address.
    #[error("{file}:{line}: `{endpoint}` is {address}, as the replica of line {first} is")]
    Duplicate {
        /// The configuration file.
        file: String,
        /// The later replica's line, from 1.
        line: usize,
        /// The later replica.
        endpoint: String,
        /// The address.
        address: SocketAddr,
        /// The earlier replica's line, from 1.
        first: usize,
    },
}

const NOWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);
const NOWHERE_V6: SocketAddr = SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), 0);

/// The addresses of an endpoint, or the resolver's error. `none` fits both families.
fn look_up(endpoint: &Endpoint) -> Result<Vec<SocketAddr>, String> {
    if endpoint.is_none() {
        return Ok(vec![NOWHERE, NOWHERE_V6]);
    }
    let found = (endpoint.host.as_str(), endpoint.port).to_socket_addrs();
    let found: Vec<SocketAddr> = found.map_err(|error| error.to_string())?.collect();
    if found.is_empty() {
        return Err("no address".to_owned());
    }
    Ok(found)
}

impl Config {
    /// The address of each replica; an unspecified one with port 0 where there is none. All are of one family: IPv4 if every replica has such an
    /// address, else IPv6. This asks the system's resolver, so it may block.
    ///
    /// # Errors
    /// [`ResolveError`], which names the line.
    pub fn resolve(&self) -> Result<Vec<SocketAddr>, ResolveError> {
        let (addresses, unknown) = self.resolve_each()?;
        unknown.into_iter().next().map_or(Ok(addresses), Err)
    }

    /// As [`Config::resolve_known`], also if no name resolves.
    pub(crate) fn resolve_each(
        &self,
    ) -> Result<(Vec<SocketAddr>, Vec<ResolveError>), ResolveError> {
        let mut candidates: Vec<Vec<SocketAddr>> = Vec::new();
        let mut unknown = Vec::new();
        for (index, endpoint) in self.replicas.iter().enumerate() {
            let found = look_up(endpoint).unwrap_or_else(|error| {
                unknown.push(ResolveError::Unknown {
                    file: self.file.clone(),
                    line: self.lines[index],
                    endpoint: endpoint.to_string(),
                    error,
                });
                vec![NOWHERE, NOWHERE_V6]
            });
            candidates.push(found);
        }
        self.demote_loopback(&mut candidates);
        let mut addresses = self.choose(&candidates)?;
        for address in addresses.iter_mut().filter(|it| it.port() == 0) {
            *address = NOWHERE;
        }
        for (index, address) in addresses.iter().enumerate() {
            if address.port() == 0 {
                continue;
            }
            if let Some(first) = addresses[..index].iter().position(|other| other == address) {
                return Err(ResolveError::Duplicate {
                    file: self.file.clone(),
                    line: self.lines[index],
                    endpoint: self.replicas[index].to_string(),
                    address: *address,
                    first: self.lines[first],
                });
            }
        }
        Ok((addresses, unknown))
    }

    /// As [`Config::resolve`], but a replica whose name doesn't resolve gets no address, as if it were
    /// `none`: its machine may be gone. Also returns the error of each such name.
    ///
    /// # Errors
    /// No name resolves, or there is another [`ResolveError`].
    pub fn resolve_known(&self) -> Result<(Vec<SocketAddr>, Vec<ResolveError>), ResolveError> {
        let (addresses, mut unknown) = self.resolve_each()?;
        if !unknown.is_empty() && addresses.iter().all(|address| address.port() == 0) {
            return Err(unknown.swap_remove(0));
        }
        Ok((addresses, unknown))
    }

    /// Whether some replica is given by a name, whose address may change.
    #[must_use]
    pub fn has_names(&self) -> bool {
        let mut listed = self.replicas.iter().filter(|endpoint| !endpoint.is_none());
        listed.any(Endpoint::is_name)
    }

    /// The addresses now, in the family of `before`, an earlier result of [`Config::resolve`]. A
    /// replica whose name doesn't resolve keeps its address. This may block.
    #[must_use]
    pub fn resolve_again(&self, before: &[SocketAddr]) -> Vec<SocketAddr> {
        let ipv6 = before.iter().any(SocketAddr::is_ipv6);
        let each = self.replicas.iter().zip(before).map(|(endpoint, before)| {
            let mut found = look_up(endpoint).into_iter().flatten();
            let fits = |address: &SocketAddr| address.port() != 0 && address.is_ipv6() == ipv6;
            found.find(fits).unwrap_or(*before)
        });
        each.collect()
    }

    /// A machine's hosts file often gives loopback for its own name. Beside replicas that aren't on loopback,
    /// such an address is a name's last choice, and doesn't decide the family.
    fn demote_loopback(&self, candidates: &mut [Vec<SocketAddr>]) {
        let is_loopback = |address: &SocketAddr| address.ip().is_loopback();
        let is_real = |address: &SocketAddr| address.port() != 0 && !is_loopback(address);
        if !candidates.iter().any(|found| found.iter().all(is_real)) {
            return;
        }
        for (endpoint, found) in self.replicas.iter().zip(candidates) {
            if endpoint.is_name() && found.iter().any(is_loopback) {
                found.push((Ipv4Addr::LOCALHOST, endpoint.port).into());
                found.push((Ipv6Addr::LOCALHOST, endpoint.port).into());
                found.sort_by_key(is_loopback);
            }
        }
    }

    /// The first address of each replica, in a family that all of them have.
    fn choose(&self, candidates: &[Vec<SocketAddr>]) -> Result<Vec<SocketAddr>, ResolveError> {
        let of = |ipv4: bool| {
            let first =
                move |found: &Vec<SocketAddr>| found.iter().find(|a| a.is_ipv4() == ipv4).copied();
            candidates.iter().map(first).collect::<Vec<_>>()
        };
        let ipv4 = of(true);
        if ipv4.iter().all(Option::is_some) {
            return Ok(ipv4.into_iter().flatten().collect());
        }
        let ipv6 = of(false);
        match ipv6.iter().position(Option::is_none) {
            None => Ok(ipv6.into_iter().flatten().collect()),
            Some(index) => Err(ResolveError::Families {
                file: self.file.clone(),
                line: self.lines[index],
                endpoint: self.replicas[index].to_string(),
                family: "IPv6",
            }),
        }
    }
}
