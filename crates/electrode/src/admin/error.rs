//! The errors of administrative calls.

use std::io;

use electrode_client::MembershipError;
use electrode_replica::saved::SavedError;

use crate::{ConfigError, KeyError, ResolveError};

/// Why an administrative call failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdminError {
    /// A name in the configuration has no address.
    #[error(transparent)]
    Resolve(#[from] ResolveError),
    /// The group's members don't form a configuration.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The group's key can't be read.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The configuration says `encrypt`, and this program can't.
    #[error(transparent)]
    Encryption(#[from] crate::EncryptionError),
    /// The system provides no socket.
    #[error("opening a socket: {0}")]
    Socket(#[source] io::Error),
    /// No replica replied, or not the one that was named.
    #[error("{0}")]
    Unreachable(String),
    /// The group listed its members, but ignored this request. A change may have been made if only
    /// its reply was lost.
    #[error(
        "the group ignores this request: does it have another key? See `Admin::connect_with_key_file`"
    )]
    Ignored,
    /// Too few replicas replied to know whether one of them has every acknowledged operation.
    #[error(
        "only {replied} of {voters} voters reply, so a backup may lack operations: to save what one replica has, use `Admin::backup_from`"
    )]
    NoQuorum {
        /// The voters that replied.
        replied: usize,
        /// All voters.
        voters: usize,
    },
    /// The request is invalid, or the group refuses it. Nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// The group wasn't ready for the change in time, for this reason.
    #[error("timed out: {0}")]
    Timeout(String),
    /// Another change of the members came first.
    #[error("the members were changed meanwhile: list them, and try again")]
    Conflict,
    /// A backup file or a state directory can't be used.
    #[error("{0}")]
    Storage(#[source] Box<dyn std::error::Error + Send + Sync>),
}

#[doc(hidden)]
impl From<MembershipError> for AdminError {
    fn from(error: MembershipError) -> AdminError {
        match error {
            MembershipError::Silent => AdminError::Unreachable(error.to_string()),
            MembershipError::NoKey => AdminError::Ignored,
            MembershipError::NotYet(why) => AdminError::Timeout(why),
            MembershipError::Overtaken => AdminError::Conflict,
            MembershipError::Encryption(error) => AdminError::Encryption(error),
            MembershipError::Socket(error) => AdminError::Socket(error),
            error => AdminError::Refused(error.to_string()),
        }
    }
}

#[doc(hidden)]
impl From<SavedError> for AdminError {
    fn from(error: SavedError) -> AdminError {
        match error {
            SavedError::Group(error) => error.into(),
            SavedError::NoQuorum { answer, voters } => AdminError::NoQuorum {
                replied: answer,
                voters,
            },
            SavedError::NoSuchReplica(_) => AdminError::Unreachable(error.to_string()),
            SavedError::Incomplete(_) => AdminError::Refused(error.to_string()),
            error => AdminError::Storage(error.into()),
        }
    }
}
