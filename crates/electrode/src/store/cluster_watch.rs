//! Following the changes of keys in all groups of a cluster.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::{Duration, Instant};

use electrode_store_api::slot::ACROSS_MOVES;
use smol::future::or;
use smol::{Task, Timer};

use super::watch::PAUSE;
use super::{Change, Store, StoreError, Watch};
use crate::RequestError;

/// How long the other groups' changes wait for a group, and the pause between two requests for the list of groups.
const SLOW: Duration = Duration::from_secs(1);

const NO_LIST: &str = "ERR the group doesn't name its cluster's shards: it has to have joined, and to run 0.4.0 or later";

/// Yields every change of the keys with a prefix in a whole cluster, while slots move and groups come and go. A
/// group that is down holds back only its own changes.
///
/// The changes of one key come in order, unless its former group takes over a second to reply. Their numbers are
/// those of their groups, so another process can't resume this watch.
#[derive(Debug)]
pub struct ClusterWatch {
    store: Store,
    prefix: Vec<u8>,
    groups: BTreeMap<u16, Group>,
    /// The request for the groups' numbers.
    listing: Option<Task<Result<Vec<u16>, RequestError>>>,
    /// The changes of this round of requests, and of the last one. Those wait for earlier changes of their keys.
    arrived: Vec<Change>,
    held: Vec<Change>,
    ready: VecDeque<Change>,
}

#[derive(Debug)]
struct Group {
    watch: Watch,
    asking: Option<Task<(Watch, Result<(), StoreError>)>>,
    /// Since when it owes a reply.
    asked: Option<Instant>,
}

impl Store {
    /// Watches the keys with a prefix in all groups of the cluster, from now on; without a cluster, in the one group.
    /// Read the keys *after* this call, and no change is missed.
    ///
    /// # Errors
    /// [`StoreError`], also if one of the groups is down now.
    pub async fn watch_cluster(
        &self,
        prefix: impl AsRef<[u8]>,
    ) -> Result<ClusterWatch, StoreError> {
        let mut watch = ClusterWatch {
            store: self.clone(),
            prefix: prefix.as_ref().to_vec(),
            groups: BTreeMap::new(),
            listing: None,
            arrived: Vec::new(),
            held: Vec::new(),
            ready: VecDeque::new(),
        };
        let shards = self.shards().await?;
        if shards.is_empty() {
            return Err(StoreError::Refused(NO_LIST.to_owned()));
        }
        for shard in shards {
            let own = self.of_shard(shard).await?.watch(&watch.prefix).await?;
            watch.add(shard, own);
        }
        Ok(watch)
    }

    async fn shards(&self) -> Result<Vec<u16>, RequestError> {
        match &self.client.cluster {
            Some(cluster) => cluster.discover(&self.client).await,
            None => Ok(vec![0]),
        }
    }

    async fn of_shard(&self, shard: u16) -> Result<Store, StoreError> {
        let Some(cluster) = &self.client.cluster else {
            return Ok(self.clone());
        };
        let client = cluster.client_of(shard).await;
        let client =
            client.map_err(|why| StoreError::Refused(format!("ERR shard {shard}: {why}")))?;
        Ok(Store::new(client.with_deadline(self.client.deadline)))
    }
}

impl Group {
    fn ask(&mut self) {
        self.asked.get_or_insert_with(Instant::now);
        self.asking.get_or_insert_with(|| {
            let mut watch = self.watch.clone();
            smol::spawn(async move {
                let done = watch.catch_up().await;
                (watch, done)
            })
        });
    }

    /// Takes its reply, unless it is slow.
    async fn take(&mut self, changes: &mut Vec<Change>) -> Result<(), StoreError> {
        let Some((asking, asked)) = self.asking.as_mut().zip(self.asked) else {
            return Ok(());
        };
        let late = async {
            Timer::at(asked + SLOW).await;
            None
        };
        let Some((watch, done)) = or(async { Some(asking.await) }, late).await else {
            return Ok(());
        };
        (self.watch, self.asking) = (watch, None);
        changes.extend(self.watch.waiting.drain(..));
        match done {
            Err(StoreError::Request(error))
                if !matches!(
                    error,
                    RequestError::Forbidden | RequestError::WrongGroup { .. }
                ) =>
            {
                Ok(())
            }
            done => {
                self.asked = None;
                done
            }
        }
    }
}

impl ClusterWatch {
    /// Waits for the next change. After an error you can call it again without missing a change.
    ///
    /// # Errors
    /// As [`Watch::next`], but it waits for a group that doesn't reply. A group that was restored or replaced needs a
    /// new watch.
    pub async fn next(&mut self) -> Result<Change, StoreError> {
        loop {
            if let Some(change) = self.ready.pop_front() {
                return Ok(change);
            }
            self.follow_list().await?;
            self.groups.values_mut().for_each(Group::ask);
            for group in self.groups.values_mut() {
                group.take(&mut self.arrived).await?;
            }
            self.ready
                .extend(release(&mut self.held, &mut self.arrived));
            if self.ready.is_empty() && self.held.is_empty() {
                Timer::after(PAUSE).await;
            }
        }
    }

    fn add(&mut self, shard: u16, mut watch: Watch) {
        watch.flag = self
            .store
            .client
            .cluster
            .as_ref()
            .map_or(0, |_| ACROSS_MOVES);
        let (asking, asked) = (None, None);
        self.groups.insert(
            shard,
            Group {
                watch,
                asking,
                asked,
            },
        );
    }

    /// All changes of a new group are later than the start of this watch.
    async fn follow_list(&mut self) -> Result<(), StoreError> {
        if let Some(listing) = self.listing.take_if(|it| it.is_finished()) {
            let shards = listing.await.unwrap_or_default();
            let is_up = |group: &Group| group.asked.is_none_or(|it| it.elapsed() < SLOW);
            self.groups
                .retain(|shard, group| shards.is_empty() || shards.contains(shard) || is_up(group));
            for shard in shards {
                if !self.groups.contains_key(&shard) {
                    let watch = self
                        .store
                        .of_shard(shard)
                        .await?
                        .watch_after(&self.prefix, 0);
                    self.add(shard, watch);
                }
            }
        }
        self.listing.get_or_insert_with(|| {
            let store = self.store.clone();
            smol::spawn(async move {
                Timer::after(SLOW).await;
                store.shards().await
            })
        });
        Ok(())
    }
}

/// The changes that are due. Every group was asked after the held ones had been made, so their keys' earlier changes
/// have arrived.
fn release(held: &mut Vec<Change>, arrived: &mut Vec<Change>) -> Vec<Change> {
    let mut due = std::mem::take(held);
    let latest: HashMap<_, _> = due.iter().map(|it| (it.key.clone(), it.number)).collect();
    for change in arrived.drain(..) {
        match latest
            .get(&change.key)
            .is_some_and(|number| change.number < *number)
        {
            true => due.push(change),
            false => held.push(change),
        }
    }
    due.sort_by_key(|it| it.number);
    due
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Value;

    #[test]
    fn a_change_at_a_key_s_new_group_waits_for_those_at_its_old_one() {
        let (mut held, change) = (Vec::new(), |number| Change {
            number,
            key: b"k".into(),
            value: Value::Nothing,
        });
        let rounds = [&[7][..], &[9, 5], &[8], &[]].map(|numbers| {
            let due = release(
                &mut held,
                &mut numbers.iter().copied().map(change).collect(),
            );
            due.iter().map(|it| it.number).collect::<Vec<_>>()
        });
        assert_eq!(rounds, [&[][..], &[5, 7], &[8, 9], &[]]);
    }
}
