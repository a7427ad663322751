//! The errors of a lab.

use std::io;
use std::net::Ipv4Addr;
use std::process::ExitStatus;
use std::time::Duration;

/// Why a lab, a host or a part of it can't be made.
#[derive(Debug, thiserror::Error)]
pub enum LabError {
    /// The `ip` command is missing.
    #[error("there is no `ip` command; install the package iproute2")]
    NoIpTool,
    /// Only root can make network namespaces.
    #[error("network namespaces need root")]
    NotRoot,
    /// The name can't be part of a namespace's name.
    #[error("`{0}` is no name for a host: 1 to 20 letters, digits and hyphens")]
    BadName(String),
    /// The lab has a host of this name already, or has no address left.
    #[error("host {0}: the name is taken, or the lab has no address left")]
    NoRoom(String),
    /// The lab has no namespaces (see [`crate::Lab::loopback`]), which this operation needs.
    #[error("{0}: not on the loopback device")]
    OnLoopback(&'static str),
    /// Another lab has these loopback addresses.
    #[error("another local group is using the addresses {0}/24")]
    SubnetTaken(Ipv4Addr),
    /// A replica exited without being stopped.
    #[error("replica {replica} exited ({status}):\n{log}")]
    Exited {
        /// The replica.
        replica: usize,
        /// Its exit status.
        status: ExitStatus,
        /// The end of its log.
        log: String,
    },
    /// A group didn't reach a state in time.
    #[error("timed out after {timeout:?} waiting for: {what}\n{group}")]
    Timeout {
        /// The state.
        what: String,
        /// The time limit.
        timeout: Duration,
        /// The replicas' status and logs.
        group: String,
    },
    /// An `ip` command failed.
    #[error("`ip {arguments}`: {message}")]
    Ip {
        /// The command's arguments.
        arguments: String,
        /// Its error output.
        message: String,
    },
    /// An operation on a file, a process or a namespace failed.
    #[error("{doing}: {source}")]
    Io {
        /// The operation.
        doing: String,
        /// The reason.
        source: io::Error,
    },
    /// A link that was set up stays down.
    #[error("{interface} in {namespace} doesn't come up: {shown}")]
    LinkDown {
        /// The interface.
        interface: String,
        /// Its namespace.
        namespace: String,
        /// The output of `ip link show`.
        shown: String,
    },
    /// The kernel or the loader refuses one of the lab's own programs.
    #[error("{doing}: {message}")]
    Program {
        /// The operation.
        doing: String,
        /// The loader's message, and the verifier's if there is one.
        message: String,
    },
}

impl LabError {
    /// For `map_err`: an I/O error with the operation that failed.
    pub fn io(doing: impl Into<String>) -> impl FnOnce(io::Error) -> LabError {
        let doing = doing.into();
        move |source| LabError::Io { doing, source }
    }
}
