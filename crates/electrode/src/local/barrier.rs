//! The read that tells how far a local state has to be for a linearizable read.
//!
//! It is a read of the group like any other, which [`Observed`](super::Observed) answers with its position. It goes to this
//! replica first. One that can't answer reads, such as a learner, sends it on to the primary.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use electrode_client::encryption::encrypting;
use electrode_client::{Client, ClientKey, Options, Reader};
use electrode_replica::Progress;
use electrode_vr::ReplicaId;
use electrode_wire::Key;

use super::LocalError;
use crate::{OpNumber, RequestError, lock};

/// The read's bytes. No typed op begins like this.
pub(super) const READ: &[u8] = b"\xff\0electrode: position of the state\0";

/// The read's result.
pub(super) struct Required {
    pub(super) op: OpNumber,
    /// The elapsed clock when it was answered.
    pub(super) elapsed: u64,
}

impl Required {
    pub(super) fn encode(&self) -> Vec<u8> {
        [self.op.0, self.elapsed].map(u64::to_le_bytes).concat()
    }

    fn decode(bytes: &[u8]) -> Option<Required> {
        let ([op, elapsed], []) = bytes.as_chunks() else {
            return None;
        };
        Some(Required {
            op: OpNumber(u64::from_le_bytes(*op)),
            elapsed: u64::from_le_bytes(*elapsed),
        })
    }
}

/// Sends the read.
pub(super) async fn ask(client: &Client, deadline: Duration) -> Result<Required, LocalError> {
    match client.read_within(READ.to_vec(), deadline).await {
        Ok(result) => Required::decode(&result).ok_or(LocalError::Unsupported),
        Err(RequestError::NotRead) => Err(LocalError::Unsupported),
        Err(error) => Err(LocalError::Unconfirmed(error)),
    }
}

/// The way to the group. `None` until the replica runs.
#[derive(Default)]
pub(super) struct Barrier(Mutex<Option<Route>>);

struct Route {
    index: ReplicaId,
    addresses: Vec<SocketAddr>,
    key: Key,
    encrypts: bool,
    /// It is made for the first read.
    client: Option<Client>,
}

impl Barrier {
    /// Follows the replica's members and its key. Returns whether they have changed.
    pub(super) fn update(&self, progress: &Progress<'_>) -> bool {
        let mut route = lock(&self.0);
        let is_same = route.as_ref().is_some_and(|route| {
            route.addresses == progress.addresses
                && route.key == progress.key
                && route.encrypts == progress.encrypts
        });
        if !is_same {
            *route = Some(Route {
                index: progress.index,
                addresses: progress.addresses.to_vec(),
                key: progress.key,
                encrypts: progress.encrypts,
                client: None,
            });
        }
        !is_same
    }

    /// Forgets the route of a replica that has stopped.
    pub(super) fn close(&self) {
        lock(&self.0).take();
    }

    /// `None` while the replica doesn't run.
    pub(super) fn client(&self) -> Result<Option<Client>, LocalError> {
        let mut route = lock(&self.0);
        let Some(route) = route.as_mut() else {
            return Ok(None);
        };
        if route.client.is_none() {
            route.client = Some(
                route
                    .connect()
                    .map_err(|error| LocalError::Connect(error.to_string()))?,
            );
        }
        Ok(route.client.clone())
    }
}

impl Route {
    fn connect(&self) -> Result<Client, crate::ConnectError> {
        let mut key = ClientKey::of_group(self.key);
        if self.encrypts {
            key = Some(encrypting(key)?);
        }
        let options = Options {
            key,
            ..Options::new(self.addresses.clone())
        };
        Ok(Client::connect(options)?.with_reader(Reader::Replica(self.index)))
    }
}
