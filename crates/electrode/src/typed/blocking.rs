//! The typed client for programs without async.

use std::fmt;
use std::time::Duration;

use smol::block_on;

use super::{Application, Error};
use crate::{ClientKey, Config, ConnectError};

/// A client of the application `A` whose calls block. Clones share the session, and several threads
/// may use them at the same time.
pub struct Client<A>(super::Client<A>);

impl<A: Application> Client<A> {
    /// As [`crate::Client::connect`].
    ///
    /// # Errors
    /// A name can't be resolved, or the system provides no sockets.
    pub fn connect(config: &Config) -> Result<Client<A>, ConnectError> {
        super::Client::connect(config).map(Client)
    }

    /// As [`crate::Client::connect_with_key`].
    ///
    /// # Errors
    /// As [`Client::connect`].
    pub fn connect_with_key(config: &Config, key: ClientKey) -> Result<Client<A>, ConnectError> {
        super::Client::connect_with_key(config, key).map(Client)
    }

    /// As [`crate::Client::with_deadline`].
    #[must_use]
    pub fn with_deadline(self, deadline: Duration) -> Client<A> {
        Client(self.0.with_deadline(deadline))
    }

    /// As [`crate::Client::with_nearest_reads`].
    #[must_use]
    pub fn with_nearest_reads(self) -> Client<A> {
        Client(self.0.with_nearest_reads())
    }

    /// As [`crate::Client::with_synced_writes`].
    #[must_use]
    pub fn with_synced_writes(self) -> Client<A> {
        Client(self.0.with_synced_writes())
    }

    /// As [`super::Client::execute`].
    ///
    /// # Errors
    /// See [`Error`]. [`Error::outcome_unknown`] returns whether the command may have been executed.
    pub fn execute(&self, command: A::Command) -> Result<A::Output, Error> {
        block_on(self.0.execute(command))
    }

    /// As [`super::Client::query`].
    ///
    /// # Errors
    /// See [`Error`]. A query can always be repeated.
    pub fn query(&self, query: A::Query) -> Result<A::Answer, Error> {
        block_on(self.0.query(query))
    }
}

impl<A> From<crate::blocking::Client> for Client<A> {
    fn from(client: crate::blocking::Client) -> Client<A> {
        Client(client.0.into())
    }
}

impl<A> Clone for Client<A> {
    fn clone(&self) -> Client<A> {
        Client(self.0.clone())
    }
}

impl<A> fmt::Debug for Client<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
