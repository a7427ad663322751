//! The ledger as openraft's state machine.

use std::io;

use electrode::typed::Application;
use electrode::{ClientId, Context, OpNumber, UnixTime};
use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{EntryPayload, RaftSnapshotBuilder, Snapshot, SnapshotMeta, StoredMembership};

use super::Types;
use crate::ledger::Ledger;

#[derive(Default)]
pub(super) struct Machine {
    ledger: Ledger,
    applied: Option<LogIdOf<Types>>,
    members: StoredMembershipOf<Types>,
    snapshot: Option<SnapshotOf<Types, Vec<u8>>>,
}

/// A snapshot that is built already, since the state is small.
pub(super) struct Built(SnapshotOf<Types, Vec<u8>>);

impl RaftSnapshotBuilder<Types> for Built {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, Vec<u8>>> {
        Ok(self.0.clone())
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = Built;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        Ok((self.applied, self.members.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.applied = Some(entry.log_id);
            let output = match entry.payload {
                EntryPayload::Normal(op) => {
                    let command = postcard::from_bytes(&op.0).map_err(io::Error::other)?;
                    let context =
                        Context::new(OpNumber(entry.log_id.index), ClientId(0), UnixTime(0));
                    self.ledger.apply(&context, command)
                }
                EntryPayload::Membership(members) => {
                    self.members = StoredMembership::new(self.applied, members);
                    Ok(())
                }
                EntryPayload::Blank => Ok(()),
            };
            if let Some(responder) = responder {
                responder.send(output);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Built {
        let snapshot = Snapshot {
            meta: SnapshotMeta {
                last_log_id: self.applied,
                last_membership: self.members.clone(),
            },
            snapshot: postcard::to_vec(&self.ledger).expect("postcard encodes a ledger"),
        };
        Built(self.snapshot.insert(snapshot).clone())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        snapshot: Vec<u8>,
    ) -> io::Result<()> {
        self.ledger = postcard::from_bytes(&snapshot).map_err(io::Error::other)?;
        self.applied = meta.last_log_id;
        self.members = meta.last_membership.clone();
        let meta = meta.clone();
        self.snapshot = Some(Snapshot { meta, snapshot });
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, Vec<u8>>>> {
        Ok(self.snapshot.clone())
    }
}
