//! The errors of this crate. Their messages say how to fix the problem.

use std::io;
use std::path::PathBuf;

use electrode_client::ConnectError as SocketError;
use electrode_config::{ConfigError, ResolveError};
use electrode_replica::Stopped;

/// Why a replica didn't start, or stopped unexpectedly.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RunError {
    /// The builder got no configuration.
    #[error("configuration not set: call `.config(path)` or `.group(config)`")]
    NoConfig,
    /// The builder got no index for this replica.
    #[error("replica index not set: call `.index(i)` (0-based)")]
    NoIndex,
    /// The configuration has no replica of this index.
    #[error("there is no replica {index}: the configuration has {replicas}, counted from 0")]
    NoSuchReplica {
        /// The index that was given.
        index: u8,
        /// The number of replicas in the configuration.
        replicas: usize,
    },
    /// The timeout factor is out of range.
    #[error("timeout factor {0}: expected 1 to 100")]
    TimeoutFactor(u32),
    /// The configuration can't be read.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A name in the configuration has no address.
    #[error(transparent)]
    Resolve(#[from] ResolveError),
    /// The group's key can't be read.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The thread of the replica couldn't be started.
    #[error("starting the replica's thread: {0}")]
    Thread(#[source] io::Error),
    /// The replica itself failed: its address, its disk, or its programs.
    #[error(transparent)]
    Replica(#[from] ReplicaError),
}

/// Why the running replica ended. The message says what happened and how to fix it.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct ReplicaError(#[from] electrode_replica::RunError);

impl ReplicaError {
    /// Adds the remedy if the group refuses a replica whose name is that of its type.
    pub(crate) fn explained(mut error: electrode_replica::RunError, unnamed: bool) -> ReplicaError {
        if let electrode_replica::RunError::Stopped(Stopped::Unfit(why)) = &mut error
            && unnamed
            && why.contains("app is ")
        {
            why.push_str(
                ". The application's name defaults to that of the Rust type: if you renamed the type, pass its former name to \
                 `.name(..)`",
            );
        }
        ReplicaError(error)
    }

    /// Whether another process holds the replica's port or its state directory.
    #[cfg(feature = "testing")]
    pub(crate) fn is_in_use(&self) -> bool {
        use electrode_replica::{RunError, StateError};
        matches!(
            self.0,
            RunError::Bind { .. } | RunError::State(StateError::Locked(_))
        )
    }

    /// Whether the replica ended because it was removed from its group. That is not a failure.
    #[must_use]
    pub fn was_removed(&self) -> bool {
        use electrode_replica::RunError;
        matches!(self.0, RunError::Stopped(Stopped::Removed { .. }))
    }

    /// Whether another start would fail in the same way until an operator has changed something.
    #[must_use]
    pub fn wants_a_person(&self) -> bool {
        self.0.wants_a_person()
    }
}

/// Why there is no group key.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// The file can't be read.
    #[error("the group's key, {path}: {source}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The file doesn't contain a key.
    #[error("the group's key, {path}: {why}")]
    Content {
        /// The file.
        path: PathBuf,
        /// The expected content.
        why: String,
    },
}

/// Why a client can't be created.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// A name in the configuration has no address.
    #[error(transparent)]
    Resolve(#[from] ResolveError),
    /// The system provides no socket.
    #[error(transparent)]
    Socket(#[from] SocketError),
    /// The configuration says `encrypt`, and this client can't.
    #[error(transparent)]
    Encryption(#[from] crate::EncryptionError),
}

/// Why the replicas' status can't be requested.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StatusError {
    /// A name in the configuration has no address.
    #[error(transparent)]
    Resolve(#[from] ResolveError),
    /// The system provides no socket.
    #[error("opening a socket: {0}")]
    Socket(#[from] io::Error),
}
