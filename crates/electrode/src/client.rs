//! The client for async programs.

use std::future::Future;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use electrode_client::encryption::encrypting;
use electrode_client::{ClientKey, Options};
use electrode_config::Config;

use crate::status::resolver;
use crate::store::routing::Cluster;
use crate::{ConnectError, KeyError, OpNumber, RequestError};

/// A client of one group, for async programs with any runtime. Clones share the session and its
/// requests in flight.
///
/// Threads outside of any runtime receive replies and resend requests. They start with the first
/// client. Every request ends at its deadline at the latest.
#[derive(Clone, Debug)]
pub struct Client {
    inner: electrode_client::Client,
    pub(crate) deadline: Duration,
    /// For the store, which routes keys.
    pub(crate) cluster: Option<Arc<Cluster>>,
}

impl Client {
    /// Connects to the group. This sends nothing yet, and no replica has to be up. It may block on
    /// the system's resolver if the configuration has names instead of addresses. A name that doesn't
    /// resolve is a replica that is down, and is tried again.
    ///
    /// # Errors
    /// The addresses can't be those of one group, the system provides no sockets, or the configuration says `encrypt`
    /// and there is no usable [`Config::key_file`].
    pub fn connect(config: &Config) -> Result<Client, ConnectError> {
        let key = config.key_file.as_ref().map(read_group_key);
        Client::with_key(config, key.transpose()?)
    }

    /// The same for a group whose clients have keys. If the configuration says `encrypt`, requests and
    /// replies are encrypted with the key.
    ///
    /// # Errors
    /// As [`Client::connect`], but `encrypt` only needs the feature `encryption`.
    pub fn connect_with_key(config: &Config, key: ClientKey) -> Result<Client, ConnectError> {
        Client::with_key(config, Some(key))
    }

    fn with_key(config: &Config, key: Option<ClientKey>) -> Result<Client, ConnectError> {
        Ok(Client {
            cluster: Cluster::of(config, key.as_ref()).map(Arc::new),
            ..Client::of_group(config, key)?
        })
    }

    /// A client that knows no other group.
    pub(crate) fn of_group(
        config: &Config,
        key: Option<ClientKey>,
    ) -> Result<Client, ConnectError> {
        let key = if config.encrypt {
            Some(encrypting(key)?)
        } else {
            key
        };
        let options = Options {
            key,
            ..Options::following(resolver(config)?)
        };
        let deadline = options.deadline;
        let inner = electrode_client::Client::connect(options)?;
        Ok(Client {
            inner,
            deadline,
            cluster: None,
        })
    }

    /// The same session, with another deadline for its requests. The default is five seconds.
    #[must_use]
    pub fn with_deadline(self, deadline: Duration) -> Client {
        Client { deadline, ..self }
    }

    /// The same session, but each read goes to the voter with the shortest round trip. Reads stay linearizable. A
    /// backup answers at once under [`Builder::backup_leases`](crate::Builder::backup_leases), and otherwise asks the
    /// primary or sends the client there.
    #[must_use]
    pub fn with_nearest_reads(mut self) -> Client {
        self.inner = self.inner.with_reader(electrode_client::Reader::Nearest);
        self
    }

    /// The same client, whose writes return only when they are on a majority's disks. With
    /// [adaptive durability](crate::Builder::adaptive_durability), use a clone like this for the few writes that no power cut may cost.
    #[must_use]
    pub fn with_synced_writes(mut self) -> Client {
        self.inner = self.inner.with_synced_writes(true);
        self
    }

    /// The same session, whose reads go where those of `other` do.
    pub(crate) fn reading_like(mut self, other: &Client) -> Client {
        self.inner = self
            .inner
            .with_reader(other.inner.reader())
            .with_synced_writes(other.inner.has_synced_writes());
        self
    }

    /// Executes `op` once in the group, and returns the state machine's result. Dropping the future
    /// doesn't cancel the request.
    ///
    /// # Errors
    /// See [`RequestError`]. [`RequestError::outcome_unknown`] returns whether the group may have
    /// executed the op despite the error.
    pub fn request<O: Into<Vec<u8>>>(
        &self,
        op: O,
    ) -> impl Future<Output = Result<Vec<u8>, RequestError>> + Send + use<O> {
        self.inner.request_within(op.into(), self.deadline)
    }

    /// Executes `op` once in the group, for a caller that needs no result. Returns the op's number
    /// ([`Context::op`](crate::Context::op)) when it is committed; every later read or request sees it.
    /// With the fast path, the replicas' kernels can do that without waking a process.
    ///
    /// # Errors
    /// As [`Client::request`], and [`RequestError::NoNumber`].
    pub fn append<O: Into<Vec<u8>>>(
        &self,
        op: O,
    ) -> impl Future<Output = Result<OpNumber, RequestError>> + Send + use<O> {
        self.inner.append_within(op.into(), self.deadline)
    }

    /// As [`Client::request`], but the result is empty if the primary's kernel answers.
    pub(crate) fn write(
        &self,
        op: Vec<u8>,
    ) -> impl Future<Output = Result<Vec<u8>, RequestError>> + Send + use<> {
        self.inner.write_within(op, self.deadline)
    }

    /// Returns the result of `op`, which the state machine has to recognise as read-only
    /// ([`StateMachine::is_read`](crate::StateMachine::is_read)). The read sees every request that
    /// completed before it was sent. It may or may not see requests in flight.
    ///
    /// # Errors
    /// As [`Client::request`], and [`RequestError::NotRead`].
    pub fn read<O: Into<Vec<u8>>>(
        &self,
        op: O,
    ) -> impl Future<Output = Result<Vec<u8>, RequestError>> + Send + use<O> {
        self.inner.read_within(op.into(), self.deadline)
    }
}

/// Reads the file of [`Builder::group_key_file`](crate::Builder::group_key_file), as a key for `connect_with_key`. That
/// client may do everything, so it suits a program that runs a replica and has the file anyway.
///
/// # Errors
/// The file can't be read, or has no key.
pub fn read_group_key(file: impl AsRef<Path>) -> Result<ClientKey, KeyError> {
    let keys = crate::builder::read_keys(file.as_ref())?;
    ClientKey::of_group(keys.own).ok_or_else(|| KeyError::Content {
        path: file.as_ref().to_owned(),
        why: "expected a random key, not zeros".into(),
    })
}
