//! The client for programs without async.

use std::time::Duration;

use electrode_config::Config;
use smol::block_on;

use crate::{ClientKey, ConnectError, OpNumber, RequestError};

/// A client of one group whose calls block until the reply arrives. Clones share the session, and
/// several threads may use them at the same time. In async code use [`crate::Client`] instead, because
/// this one blocks its thread.
#[derive(Clone, Debug)]
pub struct Client(pub(crate) crate::Client);

impl Client {
    /// As [`crate::Client::connect`].
    ///
    /// # Errors
    /// As [`crate::Client::connect`].
    pub fn connect(config: &Config) -> Result<Client, ConnectError> {
        crate::Client::connect(config).map(Client)
    }

    /// As [`crate::Client::connect_with_key`].
    ///
    /// # Errors
    /// As [`crate::Client::connect`].
    pub fn connect_with_key(config: &Config, key: ClientKey) -> Result<Client, ConnectError> {
        crate::Client::connect_with_key(config, key).map(Client)
    }

    /// As [`crate::Client::with_deadline`].
    #[must_use]
    pub fn with_deadline(self, deadline: Duration) -> Client {
        Client(self.0.with_deadline(deadline))
    }

    /// As [`crate::Client::with_nearest_reads`].
    #[must_use]
    pub fn with_nearest_reads(self) -> Client {
        Client(self.0.with_nearest_reads())
    }

    /// As [`crate::Client::with_synced_writes`].
    #[must_use]
    pub fn with_synced_writes(self) -> Client {
        Client(self.0.with_synced_writes())
    }

    /// As [`crate::Client::request`].
    ///
    /// # Errors
    /// See [`RequestError`]. [`RequestError::outcome_unknown`] returns whether the group may have
    /// executed the op despite the error.
    pub fn request(&self, op: impl Into<Vec<u8>>) -> Result<Vec<u8>, RequestError> {
        block_on(self.0.request(op))
    }

    /// As [`crate::Client::append`].
    ///
    /// # Errors
    /// As [`Client::request`], and [`RequestError::NoNumber`].
    pub fn append(&self, op: impl Into<Vec<u8>>) -> Result<OpNumber, RequestError> {
        block_on(self.0.append(op))
    }

    /// As [`crate::Client::read`].
    ///
    /// # Errors
    /// As [`Client::request`], and [`RequestError::NotRead`].
    pub fn read(&self, op: impl Into<Vec<u8>>) -> Result<Vec<u8>, RequestError> {
        block_on(self.0.read(op))
    }
}
