//! Follows the names of a configuration. A name that doesn't resolve is a replica that is down: it is
//! still a member, and its name is tried again.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::{Config, ResolveError};

/// The latest addresses of a configuration's replicas. Clones share them.
#[derive(Clone, Debug)]
pub struct Resolver {
    config: Arc<Config>,
    addresses: Arc<Mutex<Vec<SocketAddr>>>,
    failures: Arc<[ResolveError]>,
}

impl Resolver {
    /// Resolves all names once, which may block. None of them has to resolve.
    ///
    /// # Errors
    /// The addresses can't be those of one group: two are equal, or their families differ.
    pub fn new(config: &Config) -> Result<Resolver, ResolveError> {
        let (addresses, failures) = config.resolve_each()?;
        Ok(Resolver {
            failures: failures.into(),
            ..Resolver::starting_from(config, addresses)
        })
    }

    /// A resolver for addresses that were found earlier.
    #[must_use]
    pub fn starting_from(config: &Config, addresses: Vec<SocketAddr>) -> Resolver {
        Resolver {
            config: Arc::new(config.clone()),
            addresses: Arc::new(Mutex::new(addresses)),
            failures: Arc::default(),
        }
    }

    /// The configuration.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// The errors of the names that [`Resolver::new`] couldn't resolve.
    #[must_use]
    pub fn failures(&self) -> &[ResolveError] {
        &self.failures
    }

    /// The address of each replica. Its port is 0 for `replica none`, and for a name that has never resolved.
    #[must_use]
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.lock().clone()
    }

    /// The indexes of the replicas whose names have never resolved.
    #[must_use]
    pub fn unresolved(&self) -> Vec<usize> {
        let addresses = self.lock();
        let replicas = self.config.replicas.iter().zip(addresses.iter());
        replicas
            .enumerate()
            .filter(|(_, (endpoint, address))| !endpoint.is_none() && address.port() == 0)
            .map(|(index, _)| index)
            .collect()
    }

    /// Resolves the names again, which may block, and returns the addresses. A replica whose name
    /// doesn't resolve keeps its address.
    #[must_use]
    pub fn refresh(&self) -> Vec<SocketAddr> {
        let before = self.addresses();
        let has_family = before.iter().any(|address| address.port() != 0);
        let addresses = if has_family {
            self.config.resolve_again(&before)
        } else {
            let first = self.config.resolve_each();
            first.map_or(before, |(addresses, _)| addresses)
        };
        self.lock().clone_from(&addresses);
        addresses
    }

    fn lock(&self) -> MutexGuard<'_, Vec<SocketAddr>> {
        self.addresses
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
