//! In a cluster, sends each op to the group that owns its key. A group's refusal names the owner.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use electrode_store_api::error_kind::ErrorKind;
use electrode_store_api::slot::{Moved, PAUSED, SHARDS, SHARDS_REQUEST, refusal_in, slot_of};
use electrode_store_api::{KvOp, KvResult};
use smol::Timer;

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

    /// Asks a group for the cluster's shards, and returns their numbers. Before 0.4.0 it names none.
    async fn ask_for_shards(&self, client: &Client) -> Result<Vec<u16>, RequestError> {
        let lines = match client.read(SHARDS_REQUEST).await {
            Err(RequestError::NotRead) => Vec::new(),
            result => result?,
        };
        let lines = String::from_utf8_lossy(&lines);
        self.config().add_shards(&lines);
        let number = |line: &str| line.strip_prefix(SHARDS)?.split(' ').next()?.parse().ok();
        Ok(lines.lines().filter_map(number).collect())
    }

    /// The same with all known groups, the own one first, until one names the shards.
    pub(crate) async fn discover(&self, own: &Client) -> Result<Vec<u16>, RequestError> {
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

    async fn ask_each_for_shards(&self, own: &Client) -> Result<Vec<u16>, RequestError> {
        let (deadline, mut found) = (own.deadline.min(FRESH), Ok(Vec::new()));
        let others = self.shards().into_iter().filter(|it| *it != self.own);
        for shard in [self.own].into_iter().chain(others) {
            if let Ok(client) = self.client_of(shard).await {
                match self.ask_for_shards(&client.with_deadline(deadline)).await {
                    Ok(shards) if !shards.is_empty() => return Ok(shards),
                    answer if shard == self.own => found = answer,
                    _ => {}
                }
            }
        }
        found
    }

    /// The group that is taken to own a slot, and its client unless that is the own one.
    fn owner(&self, slot: u16) -> (u16, Option<Client>) {
        let known = self.known();
        let shard = known.owners.get(&slot);
        let client = shard.and_then(|it| known.clients.get(it)).cloned();
        (
            *shard.filter(|_| client.is_some()).unwrap_or(&self.own),
            client,
        )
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

    /// Takes the refusal of a group, which also knows where the owner is.
    async fn learn(&self, moved: Moved, refuser: &Client) -> Result<(), StoreError> {
        if !self.shards().contains(&moved.shard) {
            // The op wasn't executed, whatever becomes of this read.
            let _ = self.ask_for_shards(refuser).await;
        }
        (self.client_of(moved.shard).await).map_err(|why| unreachable_owner(moved, &why))?;
        self.known().owners.insert(moved.slot, moved.shard);
        Ok(())
    }

    /// Finds a key's owner by reads, if the presumed one hasn't replied lately. That one may be down or drained,
    /// and a write that it has been sent can't be sent elsewhere.
    async fn locate(&self, own: &Client, key: &[u8], until: Instant) {
        let slot = slot_of(key);
        let (presumed, client) = self.owner(slot);
        let replied = self.known().replied.get(&presumed).copied();
        if replied.is_some_and(|it| it.elapsed() < FRESH) {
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
        let probe = |client: Client| {
            let left = until.saturating_duration_since(Instant::now());
            (client.with_deadline(PROBE.min(left))).read(KvOp::Get { key }.encode())
        };
        if probe(client.unwrap_or_else(|| own.clone())).await.is_ok() {
            return;
        }
        for shard in others.into_iter().take_while(|_| Instant::now() < until) {
            let asked = Moved { slot, shard };
            let Ok(client) = self.client_of(shard).await else {
                continue;
            };
            let owner = match probe(client.clone()).await {
                Ok(result) if result != KvResult::BadOperation.encode() => {
                    refusal_in(&result).map_or(Some(asked), Moved::parse)
                }
                _ => None,
            };
            if let Some(owner) = owner {
                // Otherwise the op goes to the presumed owner, and fails there.
                if owner.shard != presumed {
                    let _ = self.learn(owner, &client.with_deadline(PROBE)).await;
                }
                return;
            }
        }
    }

    /// The owner may have been drained or replaced, so the next op starts at the client's own group.
    fn forget(&self, slot: u16, error: &RequestError) {
        let known = &mut *self.known();
        if let (Some(shard), RequestError::WrongGroup { .. }) = (known.owners.remove(&slot), error)
        {
            known.clients.remove(&shard);
        }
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
            let (shard, owner) = cluster.map_or((0, None), |it| it.owner(slot_of(key)));
            let owner =
                owner.map_or_else(|| self.client.clone(), |it| it.reading_like(&self.client));
            let owner = owner.with_deadline(left);
            let result = send(owner.clone()).await;
            let result = result.inspect_err(|error| {
                cluster.iter().for_each(|it| it.forget(slot_of(key), error))
            })?;
            if let Some(cluster) = cluster {
                cluster.known().replied.insert(shard, Instant::now());
            }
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
        Some((cluster.config().clone(), named))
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
