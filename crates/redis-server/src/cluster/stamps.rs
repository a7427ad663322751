//! Brings the shards of a cluster without a catalog to the same users, functions and settings, from which the catalog is
//! then created ([`electrode_redis_machine::settings::stamps`]).

use std::collections::BTreeMap;

use electrode_redis_machine::settings::shared::Digests;
use electrode_redis_machine::settings::stamps::download;
use electrode_store::cluster::{Amendment, Cluster, Shard};
use electrode_vr::Time;

use super::download::Transfer;
use super::exchange::Fetched;
use super::{Reports, Ticket, To, Turn};

#[derive(Debug, Default)]
pub(super) struct Settings {
    /// The transfer under way, and its source's digests before it.
    transfer: Option<(Transfer, Digests)>,
    /// Each group's digests when its items were last merged, or refused for good.
    merged: BTreeMap<Shard, Digests>,
    /// When the next transfer from a group may begin, and why the last one has failed.
    pauses: BTreeMap<Shard, (Time, Option<String>)>,
    amending: Option<Ticket>,
}

impl Settings {
    /// A group that is joining takes all items of one of the `sources`.
    pub(super) fn poll(
        &mut self,
        turn: &mut Turn<'_>,
        cluster: &Cluster,
        reports: &Reports,
        sources: &[Shard],
    ) {
        let (now, own) = (turn.now, Digests::of(turn.store));
        let merges = cluster.is_member() && cluster.details.shares;
        let is_source = |it: &&Fetched| match cluster.is_member() {
            true => it.shares() && it.standing() == cluster.own.standing,
            false => sources.contains(&it.report.shard),
        };
        let others = reports.fetched().filter(is_source);
        let others: Vec<_> = others
            .filter_map(|it| Some((it.report.shard, it.digests?)))
            .collect();
        let is_equal = others.iter().any(|(_, digests)| *digests == own);
        if cluster.is_member() && Ticket::is_free(&mut self.amending, now) && !merges && is_equal {
            self.amending = Some(turn.amend(To::Own, &Amendment::Share));
        }
        if self.go_on(turn, merges) || turn.store.is_following() || !merges && is_equal {
            return;
        }
        let is_due = |(shard, digests): &(Shard, Digests)| {
            *digests != own
                && self.merged.get(shard) != Some(digests)
                && self
                    .pauses
                    .get(shard)
                    .is_none_or(|(until, _)| *until <= now)
        };
        if let Some((source, digests)) = others.into_iter().find(is_due) {
            self.transfer = Some((
                Transfer::new(source, download(turn.store, !merges)),
                digests,
            ));
            self.go_on(turn, merges);
        }
    }

    /// Returns whether a transfer was under way.
    fn go_on(&mut self, turn: &mut Turn<'_>, merges: bool) -> bool {
        let Some((transfer, digests)) = &mut self.transfer else {
            return false;
        };
        let (pause, error) = match transfer.poll(turn) {
            Ok(false) => return true,
            Ok(true) if merges => {
                self.merged.insert(transfer.source, *digests);
                (0, None)
            }
            Ok(true) => (turn.times.tick(), None),
            Err(error) => {
                if transfer.is_partly_stored && merges {
                    self.merged.insert(transfer.source, *digests);
                }
                (turn.times.frozen(), Some(error))
            }
        };
        self.pauses
            .insert(transfer.source, (turn.now.plus(pause), error));
        (self.transfer, turn.calls.has_news) = (None, true);
        true
    }

    /// Whether this group has all that it can take from another one. Two libraries with the same function can't be merged.
    pub(super) fn has_merged(&self, own: Digests, other: &Fetched) -> bool {
        let shard = other.report.shard;
        other.digests == Some(own) || other.digests.as_ref() == self.merged.get(&shard)
    }

    /// Why the last transfer from a group has failed.
    pub(super) fn error(&self, shard: Shard) -> Option<&str> {
        self.pauses.get(&shard)?.1.as_deref()
    }

    /// The first member from which this group differs, in words.
    pub(super) fn difference(
        &self,
        turn: &Turn<'_>,
        cluster: &Cluster,
        reports: &Reports,
    ) -> Option<String> {
        let own = Digests::of(turn.store);
        reports.of_members().find_map(|other| {
            let (shard, parts) = (other.report.shard, own.difference(&other.digests?)?);
            Some(match (cluster.details.shares || other.shares(), self.error(shard)) {
                (false, _) => format!("its {parts} differ from those of shard {shard}: see `electrode cluster share`"),
                (true, None) => format!("its {parts} aren't those of shard {shard} yet"),
                (true, Some(why)) => format!("its {parts} lag behind those of shard {shard}: {why}"),
            })
        })
    }
}
