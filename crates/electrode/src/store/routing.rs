//! In a cluster, sends each op to the group that owns its key. A group's refusal names the owner.
//!
//! A shard's number doesn't identify its group. A session ends when the cluster lists another group under its number, or
//! when another group replies.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use electrode_store_api::error_kind::ErrorKind;
use electrode_store_api::slot::{Moved, PAUSED, refusal_in, slot_of};
use electrode_store_api::{KvOp, KvResult};
use smol::Timer;

use super::shard_list::{Listed, ShardList};
use super::{Store, StoreError};
use crate::{Client, ClientKey, Config, RequestError};

/// The pause before an op is sent again whose slot is changing its owner.
const PAUSE: Duration = Duration::from_millis(10);

/// A group that has replied within this time is taken to be up.
const FRESH: Duration = Duration::from_secs(1);

/// How long a group may take to name a key's owner, before the next one is asked.
const PROBE: Duration = Duration::from_millis(250);

/// The other groups of a client's cluster.
#[derive(Debug)]
pub(crate) struct Cluster {
    /// The file's, with the shards that the cluster has named since.
    config: Mutex<Config>,
    own: u16,
    key: Option<ClientKey>,
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    clients: BTreeMap<u16, Client>,
    /// The owners that refusals have named, by slot.
    owners: BTreeMap<u16, u16>,
    /// When each group last replied.
    replied: BTreeMap<u16, Instant>,
    /// The group that the cluster last listed under each number.
    listed: BTreeMap<u16, Listed>,
    /// Whether the session that the client began with is with a former group.
    is_own_replaced: bool,
}

impl Cluster {
    /// `None` if the configuration has no cluster.
    pub(crate) fn of(config: &Config, key: Option<&ClientKey>) -> Option<Cluster> {
        config.cluster.as_ref().map(|cluster| Cluster {
            config: config.clone().into(),
            own: cluster.own,
            key: key.cloned(),
            known: Mutex::default(),
        })
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn config(&self) -> MutexGuard<'_, Config> {
        self.config.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn shards(&self) -> Vec<u16> {
        self.config()
            .cluster
            .iter()
            .flat_map(|it| it.shards.keys().copied())
            .collect()
    }

    /// Asks a group for the cluster's shards, and follows its list.
    async fn ask_for_shards(&self, client: &Client) -> Result<ShardList, RequestError> {
        let list = ShardList::ask(client).await?;
        for (&shard, listed) in &list.shards {
            let before = self.known().listed.insert(shard, listed.clone());
            let former = before.filter(|before| listed.is_other_than(before.incarnation));
            // The file may reach a group at other addresses than the cluster does.
            let has_moved = (former.as_ref()).is_some_and(|it| it.addresses != listed.addresses);
            if has_moved || !self.shards().contains(&shard) {
                self.config().set_shard(shard, &listed.addresses);
            }
            if former.is_some() {
                self.end_session(shard);
            }
        }
        Ok(list)
    }

    /// The same with all known groups, the own one first, until one names the shards.
    pub(crate) async fn discover(&self, own: &Client) -> Result<ShardList, RequestError> {
        let began = Instant::now();
        loop {
            let round = Instant::now();
            let found = self.ask_each_for_shards(own).await;
            // Only silence is worth another round.
            if found.is_ok() || round.elapsed() < FRESH || began.elapsed() >= own.deadline {
                return found;
            }
        }
    }

    async fn ask_each_for_shards(&self, own: &Client) -> Result<ShardList, RequestError> {
        let (deadline, mut found) = (own.deadline.min(FRESH), Ok(ShardList::default()));
        let others = self.shards().into_iter().filter(|it| *it != self.own);
        for shard in [self.own].into_iter().chain(others) {
            if let Ok(client) = self.client_of(shard).await {
                let answer = self.ask_for_shards(&client.with_deadline(deadline)).await;
                match answer.inspect_err(|error| self.on_error(shard, error)) {
                    Ok(list) if !list.shards.is_empty() => return Ok(list),
                    answer if shard == self.own => found = answer,
                    _ => {}
                }
            }
        }
        found
    }

    /// The group that is taken to own a slot.
    fn owner(&self, slot: u16) -> u16 {
        *self.known().owners.get(&slot).unwrap_or(&self.own)
    }

    fn is_fresh(&self, shard: u16) -> bool {
        (self.known().replied.get(&shard)).is_some_and(|it| it.elapsed() < FRESH)
    }

    /// The next request for this shard goes to whichever group is there then.
    fn end_session(&self, shard: u16) {
        let known = &mut *self.known();
        known.clients.remove(&shard);
        known.replied.remove(&shard);
        known.is_own_replaced |= shard == self.own;
    }

    pub(super) fn on_error(&self, shard: u16, error: &RequestError) {
        if matches!(error, RequestError::WrongGroup { .. }) {
            self.end_session(shard);
        }
    }

    /// The client for an op, with the options of the one that the program has.
    async fn session(&self, shard: u16, own: &Client) -> Result<Client, String> {
        if shard == self.own && !self.known().is_own_replaced {
            return Ok(own.clone());
        }
        Ok(self.client_of(shard).await?.reading_like(own))
    }

    pub(super) async fn client_of(&self, shard: u16) -> Result<Client, String> {
        if let Some(client) = self.known().clients.get(&shard) {
            return Ok(client.clone());
        }
        let (config, key) = (
            self.config().of_shard(shard).ok_or(LACKS)?,
            self.key.clone(),
        );
        let connected = smol::unblock(move || Client::of_group(&config, key)).await;
        let client = connected.map_err(|error| error.to_string())?;
        self.known().clients.insert(shard, client.clone());
        Ok(client)
    }

    /// Takes the refusal of a group, which also knows who and where the owner is.
    async fn learn(&self, moved: Moved, refuser: &Client) -> Result<(), StoreError> {
        if !self.is_fresh(moved.shard) {
            // The op wasn't executed, whatever becomes of this read.
            let _ = self.ask_for_shards(refuser).await;
        }
        (self.client_of(moved.shard).await).map_err(|why| unreachable_owner(moved, &why))?;
        self.known().owners.insert(moved.slot, moved.shard);
        Ok(())
    }

    /// Finds a key's owner by reads, if the presumed one hasn't replied lately. That one may be down, drained or
    /// replaced, and a write that it has been sent can't be sent elsewhere.
    async fn locate(&self, own: &Client, key: &[u8], until: Instant) {
        let slot = slot_of(key);
        let presumed = self.owner(slot);
        if self.is_fresh(presumed) {
            return;
        }
        let others: Vec<u16> = self
            .shards()
            .into_iter()
            .filter(|it| *it != presumed)
            .collect();
        if others.is_empty() {
            return;
        }
        let probe = |shard: u16| async move {
            let client = self.session(shard, own).await.ok()?;
            let left = until.saturating_duration_since(Instant::now());
            let client = client.with_deadline(PROBE.min(left));
            let result = client.read(KvOp::Get { key }.encode()).await;
            let result = result.inspect_err(|error| self.on_error(shard, error));
            Some((result.ok()?, client))
        };
        if probe(presumed).await.is_some() {
            return;
        }
        for shard in others.into_iter().take_while(|_| Instant::now() < until) {
            if let Some((result, client)) = probe(shard).await
                && result != KvResult::BadOperation.encode()
                && let Some(owner) =
                    refusal_in(&result).map_or(Some(Moved { slot, shard }), Moved::parse)
            {
                // Otherwise the op goes to the presumed owner, and fails there.
                let _ = self.learn(owner, &client).await;
                return;
            }
        }
    }

    /// The owner may have been drained or replaced, so the next op starts at the client's own group.
    fn forget(&self, Moved { slot, shard }: Moved, error: &RequestError) {
        self.known().owners.remove(&slot);
        self.on_error(shard, error);
    }
}

const LACKS: &str = "the configuration has no `shard` line for it";

fn unreachable_owner(moved: Moved, why: &str) -> StoreError {
    StoreError::Refused(format!("{moved}: that group owns the key, and {why}"))
}

impl Store {
    /// Has `send` execute an op for this key at its group, within so much time.
    pub(super) async fn route<F: Future<Output = Result<Vec<u8>, RequestError>>>(
        &self,
        key: &[u8],
        within: Duration,
        send: impl Fn(Client) -> F,
    ) -> Result<Vec<u8>, StoreError> {
        let (cluster, began) = (self.client.cluster.as_deref(), Instant::now());
        if let Some(cluster) = cluster {
            let limit = (within / 2).min(Duration::from_secs(60));
            cluster.locate(&self.client, key, began + limit).await;
        }
        let mut left = within.saturating_sub(began.elapsed());
        let mut has_moved = false;
        loop {
            let owner = match cluster {
                Some(cluster) => {
                    let slot = slot_of(key);
                    let shard = cluster.owner(slot);
                    let place = Moved { slot, shard };
                    let client = cluster.session(shard, &self.client).await;
                    let client = client.map_err(|why| unreachable_owner(place, &why))?;
                    (client, Some((cluster, place)))
                }
                None => (self.client.clone(), None),
            };
            let (owner, place) = (owner.0.with_deadline(left), owner.1);
            let result = send(owner.clone()).await;
            match (place, &result) {
                (Some((cluster, place)), Err(error)) => cluster.forget(place, error),
                (Some((cluster, place)), Ok(_)) => {
                    cluster.known().replied.insert(place.shard, Instant::now());
                }
                (None, _) => {}
            }
            let result = result?;
            let waits = match (refusal_in(&result).map(ErrorKind::of), cluster) {
                (Some(ErrorKind::Paused), _) => true,
                (Some(ErrorKind::Moved(moved)), None) => {
                    return Err(unreachable_owner(moved, LACKS));
                }
                (Some(ErrorKind::Moved(moved)), Some(cluster)) => {
                    cluster.learn(moved, &owner).await?;
                    std::mem::replace(&mut has_moved, true)
                }
                _ => return Ok(result),
            };
            if waits {
                Timer::after(PAUSE).await;
            }
            left = within.saturating_sub(began.elapsed());
            if left < PAUSE {
                return Err(StoreError::Refused(PAUSED.to_owned()));
            }
        }
    }

    /// The configuration with all shards that the cluster names; `None` outside one. For the command `electrode`.
    #[doc(hidden)]
    pub async fn whole_config(&self) -> Option<(Config, Vec<u16>)> {
        let cluster = self.client.cluster.as_deref()?;
        let named = cluster.discover(&self.client).await.unwrap_or_default();
        Some((cluster.config().clone(), named.shards.into_keys().collect()))
    }

    /// Executes an op for this key at its group, and returns the result. For the command `electrode client`.
    #[doc(hidden)]
    pub async fn execute(
        &self,
        key: &[u8],
        op: &[u8],
        is_read: bool,
    ) -> Result<Vec<u8>, StoreError> {
        match is_read {
            true => {
                self.route(key, self.client.deadline, |it| it.read(op.to_vec()))
                    .await
            }
            false => {
                self.route(key, self.client.deadline, |it| it.request(op.to_vec()))
                    .await
            }
        }
    }
}
