//! A session with each shard of a configuration.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use electrode::RequestError;
use electrode::blocking::Client;
use electrode_store::cluster::{Op, Reply, Shard, Survey};

use crate::admin_request::{self, Failure, Group};

const TOO_OLD: &str = "its primary doesn't run the store of 0.4.0 or later";

pub(super) struct Shards {
    /// The cluster's name.
    pub(super) name: String,
    pub(super) timeout: Duration,
    clients: BTreeMap<Shard, Client>,
}

impl Shards {
    pub(super) fn connect(options: &Group<'_>) -> Result<Shards> {
        let config = options.load()?;
        let cluster = config.cluster.as_ref();
        let cluster = cluster.context("the configuration has no `cluster` line")?;
        let mut clients = BTreeMap::new();
        for shard in cluster.shards.keys().copied() {
            let config = config.of_shard(shard).expect("it is listed");
            let client = options.connect_to(&config);
            clients.insert(shard, client.with_context(|| format!("shard {shard}"))?);
        }
        Ok(Shards {
            name: cluster.name.clone(),
            timeout: options.timeout,
            clients,
        })
    }

    pub(super) fn numbers(&self) -> impl Iterator<Item = Shard> {
        self.clients.keys().copied()
    }

    /// Fails unless the configuration has this shard.
    pub(super) fn expect(&self, shard: Shard) -> Result<()> {
        if !self.clients.contains_key(&shard) {
            bail!("the configuration has no shard {shard}: add its `shard` line to all files");
        }
        Ok(())
    }

    pub(super) fn survey(&self, shard: Shard) -> Result<Survey> {
        let survey = match self.clients[&shard].read(Survey::request()) {
            Ok(result) => Survey::decode(&result),
            Err(RequestError::NotRead) => None,
            Err(error) => {
                let place = format!(
                    "shard {shard} (if it was drained and stopped, remove its `shard` line)"
                );
                return Err(Failure::from(error)).context(place);
            }
        };
        let survey = survey.ok_or_else(|| Failure::Refused(TOO_OLD.into()));
        survey.with_context(|| format!("shard {shard}"))
    }

    pub(super) fn send(&self, shard: Shard, op: &Op<'_>) -> Result<Reply> {
        let result = self.clients[&shard].request(op.encode(0, false));
        let result = result.map_err(Failure::from);
        Ok(Reply::decode(
            &result.with_context(|| format!("shard {shard}"))?,
        ))
    }

    /// Runs a command at a shard's primary. Returns the strings and numbers of its reply.
    pub(super) fn run(&self, shard: Shard, words: &[&[u8]]) -> Result<Vec<Vec<u8>>> {
        admin_request::run_at(&self.clients[&shard], self.timeout, words)
            .with_context(|| format!("shard {shard}"))
    }
}
