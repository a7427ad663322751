//! Keeps a group's users, functions and settings equal to those of the others
//! ([`electrode_redis_machine::settings::shared`]).

use std::collections::{BTreeMap, VecDeque};

use electrode_redis_machine::settings::shared::{Digests, Download};
use electrode_store::answer::{Answer, Answers};
use electrode_store::batch::{Outcome, Results};
use electrode_store::cluster::{Amendment, Cluster, Shard};
use electrode_vr::Time;

use super::exchange::Fetched;
use super::{Reports, Ticket, To, Turn};

/// The transfer of another group's items.
#[derive(Debug)]
struct Transfer {
    source: Shard,
    /// Its digests before that.
    digests: Digests,
    download: Download,
    /// After the download, the ops that haven't been sent.
    ops: Option<VecDeque<Vec<u8>>>,
    ticket: Option<Ticket>,
}

#[derive(Debug, Default)]
pub(super) struct Settings {
    transfer: Option<Transfer>,
    /// Each group's digests when its items were last merged.
    merged: BTreeMap<Shard, Digests>,
    /// When the next transfer from a group may begin, and why the last one has failed.
    pauses: BTreeMap<Shard, (Time, Option<String>)>,
    /// The digests that this primary has announced.
    announced: Option<Digests>,
    amending: Option<Ticket>,
}

fn error_in(result: &[u8]) -> Option<String> {
    let error = match Results::decode(result)?.next()? {
        Outcome::Refused(error) => error,
        Outcome::Executed { answers, .. } => match Answers::new(answers).next()? {
            Answer::Error(error) => error,
            _ => return None,
        },
        _ => "it wasn't executed",
    };
    Some(error.trim_start_matches("ERR ").to_owned())
}

impl Transfer {
    /// Returns whether it has ended.
    fn poll(&mut self, turn: &mut Turn<'_>) -> Result<bool, String> {
        match (
            Ticket::take(&mut self.ticket, turn.now).transpose()?,
            &self.ops,
        ) {
            (Some(result), Some(_)) => error_in(&result).map_or(Ok(()), Err)?,
            (Some(result), None) => {
                self.ops = self
                    .download
                    .take(&result, turn.calls.random())?
                    .map(Into::into)
            }
            (None, _) if self.ticket.is_some() => return Ok(false),
            (None, _) => {}
        }
        let (to, op) = match self.ops.as_mut().map(VecDeque::pop_front) {
            None => (
                To::Shard(self.source),
                self.download.request(turn.calls.random()),
            ),
            Some(Some(op)) => (To::Own, op),
            Some(None) => return Ok(true),
        };
        self.ticket = Some(turn.calls.send(to, op, turn.now, turn.times.0));
        Ok(false)
    }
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
        if cluster.is_member() && Ticket::is_free(&mut self.amending, now) {
            let amendment = match merges {
                true => (self.announced.replace(own) != Some(own)).then_some(Amendment::Announce),
                false => is_equal.then_some(Amendment::Share),
            };
            self.amending = amendment.map(|it| turn.amend(To::Own, &it));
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
            self.transfer = Some(Transfer {
                source,
                digests,
                download: Download::new(turn.store, !merges),
                ops: None,
                ticket: None,
            });
            self.go_on(turn, merges);
        }
    }

    /// Returns whether a transfer was under way.
    fn go_on(&mut self, turn: &mut Turn<'_>, merges: bool) -> bool {
        let Some(transfer) = &mut self.transfer else {
            return false;
        };
        let (pause, error) = match transfer.poll(turn) {
            Ok(false) => return true,
            Ok(true) if merges => {
                self.merged.insert(transfer.source, transfer.digests);
                (0, None)
            }
            Ok(true) => (turn.times.tick(), None),
            Err(error) => (turn.times.frozen(), Some(error)),
        };
        self.pauses
            .insert(transfer.source, (turn.now.plus(pause), error));
        (self.transfer, turn.calls.has_news) = (None, true);
        true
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
