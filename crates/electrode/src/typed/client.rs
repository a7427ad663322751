//! The typed client for async programs.

use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use super::encoding::{COMMAND, QUERY, decode_result, encode_op};
use super::{Application, Error};
use crate::{ClientKey, Config, ConnectError};

/// A [`crate::Client`] of the application `A`, for async programs with any runtime. Clones share
/// the session.
pub struct Client<A> {
    inner: crate::Client,
    application: PhantomData<fn() -> A>,
}

impl<A: Application> Client<A> {
    /// As [`crate::Client::connect`].
    ///
    /// # Errors
    /// A name can't be resolved, or the system provides no sockets.
    pub fn connect(config: &Config) -> Result<Client<A>, ConnectError> {
        crate::Client::connect(config).map(Client::from)
    }

    /// As [`crate::Client::connect_with_key`].
    ///
    /// # Errors
    /// As [`Client::connect`].
    pub fn connect_with_key(config: &Config, key: ClientKey) -> Result<Client<A>, ConnectError> {
        crate::Client::connect_with_key(config, key).map(Client::from)
    }

    /// As [`crate::Client::with_deadline`].
    #[must_use]
    pub fn with_deadline(self, deadline: Duration) -> Client<A> {
        self.inner.with_deadline(deadline).into()
    }

    /// As [`crate::Client::with_nearest_reads`].
    #[must_use]
    pub fn with_nearest_reads(self) -> Client<A> {
        self.inner.with_nearest_reads().into()
    }

    /// As [`crate::Client::with_synced_writes`].
    #[must_use]
    pub fn with_synced_writes(self) -> Client<A> {
        self.inner.with_synced_writes().into()
    }

    /// Executes a command exactly once, and returns its output. Commands are executed in the order
    /// of these calls. Dropping the future doesn't cancel the request; dropping the last clone of the
    /// client ends it with an error.
    ///
    /// # Errors
    /// See [`Error`]. [`Error::outcome_unknown`] returns whether the command may have been executed.
    pub fn execute(
        &self,
        command: A::Command,
    ) -> impl Future<Output = Result<A::Output, Error>> + Send + use<A> {
        let request = encode_op::<A>(COMMAND, &command).map(|op| self.inner.request(op));
        async move {
            let request = request?;
            decode_result::<A, _>(&request.await?)
        }
    }

    /// Answers a query. It sees every command that completed before this call.
    ///
    /// # Errors
    /// See [`Error`]. A query can always be repeated.
    pub fn query(
        &self,
        query: A::Query,
    ) -> impl Future<Output = Result<A::Answer, Error>> + Send + use<A> {
        let request = encode_op::<A>(QUERY, &query).map(|op| self.inner.read(op));
        async move {
            let request = request?;
            decode_result::<A, _>(&request.await?)
        }
    }
}

impl<A> From<crate::Client> for Client<A> {
    fn from(inner: crate::Client) -> Client<A> {
        Client {
            inner,
            application: PhantomData,
        }
    }
}

impl<A> Clone for Client<A> {
    fn clone(&self) -> Client<A> {
        self.inner.clone().into()
    }
}

impl<A> fmt::Debug for Client<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}
