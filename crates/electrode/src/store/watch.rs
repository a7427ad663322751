//! Following the changes of keys.

use std::collections::VecDeque;
use std::time::Duration;

use electrode_store_api::kv::{KvOp, KvResult, NewValue};
use smol::Timer;

use super::{Store, StoreError, of_read};

/// The pause between two questions when nothing has changed.
pub(super) const PAUSE: Duration = Duration::from_millis(50);

/// A key that has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The change's number. It increases with every change, also across a failover.
    pub number: u64,
    /// The key.
    pub key: Vec<u8>,
    /// Its new value.
    pub value: Value,
}

/// A key's value after a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A string.
    String(Vec<u8>),
    /// Another type, such as a list or a hash.
    Other,
    /// The key was deleted, or has expired.
    Nothing,
}

/// Yields every change of the keys with a prefix, in log order. Changes of expiry times aren't
/// reported.
#[derive(Clone, Debug)]
pub struct Watch {
    pub(super) store: Store,
    prefix: Vec<u8>,
    /// The last change that the answers so far covered.
    after: u64,
    pub(super) waiting: VecDeque<Change>,
    /// It is set in that number when the watch asks.
    pub(super) flag: u64,
}

impl Store {
    /// Watches the keys with a prefix, from now on. Read the keys *after* this call, and no change is
    /// missed.
    ///
    /// # Errors
    /// [`StoreError`]
    pub async fn watch(&self, prefix: impl AsRef<[u8]>) -> Result<Watch, StoreError> {
        let mut watch = self.watch_after(prefix, 0);
        watch.after = watch.ask(None).await?;
        Ok(watch)
    }

    /// Watches the keys with a prefix, starting after the change with this number.
    #[must_use]
    pub fn watch_after(&self, prefix: impl AsRef<[u8]>, number: u64) -> Watch {
        Watch {
            store: self.clone(),
            prefix: prefix.as_ref().to_vec(),
            after: number,
            waiting: VecDeque::new(),
            flag: 0,
        }
    }
}

impl Watch {
    /// Waits for the next change. After an error you can call it again without missing a change.
    ///
    /// # Errors
    /// [`StoreError`]; [`StoreError::Compacted`] if the watch has missed changes. Each replica keeps
    /// the last 65,536, up to 8 MiB.
    pub async fn next(&mut self) -> Result<Change, StoreError> {
        loop {
            if let Some(change) = self.waiting.pop_front() {
                return Ok(change);
            }
            let before = self.after;
            let present = self.ask(Some(before)).await?;
            if self.after == present && self.waiting.is_empty() {
                Timer::after(PAUSE).await;
            }
        }
    }

    /// The number up to which this watch has yielded all changes. [`Store::watch_after`] resumes there,
    /// also in another process.
    #[must_use]
    pub fn position(&self) -> u64 {
        (self.waiting.front()).map_or(self.after, |change| change.number - 1)
    }

    /// Asks until it has all changes so far.
    pub(super) async fn catch_up(&mut self) -> Result<(), StoreError> {
        let present = self.ask(Some(self.after)).await?;
        while self.after < present {
            self.ask(Some(self.after)).await?;
        }
        Ok(())
    }

    /// Asks for changes, and returns the number of the store's last one.
    async fn ask(&mut self, after: Option<u64>) -> Result<u64, StoreError> {
        let (prefix, after) = (&self.prefix, after.map(|number| number | self.flag));
        let answer = self
            .store
            .client
            .read(KvOp::Changes { prefix, after }.encode());
        let answer = answer.await.map_err(of_read);
        if answer == Err(StoreError::NotAStore) {
            // Every release of the store knows this read.
            let probe = self.store.client.read(KvOp::Count { prefix }.encode());
            if KvResult::decode(&probe.await.map_err(of_read)?).is_ok() {
                return Err(StoreError::OlderRelease);
            }
        }
        match KvResult::decode(&answer?) {
            Ok(KvResult::Changes {
                changes,
                upto,
                present,
            }) => {
                self.after = upto;
                self.waiting.extend(changes.iter().map(|change| Change {
                    number: change.version,
                    key: change.key.to_vec(),
                    value: match change.new {
                        NewValue::String(value) => Value::String(value.to_vec()),
                        NewValue::Other => Value::Other,
                        NewValue::Nothing => Value::Nothing,
                    },
                }));
                Ok(present)
            }
            Ok(KvResult::Compacted { present }) => {
                self.after = present;
                Err(StoreError::Compacted(present))
            }
            _ => Err(StoreError::NotAStore),
        }
    }
}
