//! Openraft's log: in memory for reading, and in a file that a thread syncs for all waiting appends at once.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::{LogState, RaftLogReader};
use tokio::sync::mpsc;

use super::Types;

/// The file is a ring of this length, which is more than the entries between two purges. It is filled at the start, so
/// that no sync has to write metadata.
const FILE_BYTES: u64 = 16 << 20;

/// The most appends that wait for the disk.
const PENDING: usize = 4096;

type Append = (Vec<u8>, IOFlushed<Types>);

#[derive(Default)]
struct Memory {
    entries: VecDeque<EntryOf<Types>>,
    purged: Option<LogIdOf<Types>>,
    vote: Option<VoteOf<Types>>,
}

impl Memory {
    /// The number of entries before this index.
    fn before(&self, index: u64) -> usize {
        let first = self.entries.front().map_or(0, |entry| entry.log_id.index);
        index.saturating_sub(first).min(self.entries.len() as u64) as usize
    }
}

#[derive(Clone)]
pub(super) struct Log {
    memory: Arc<Mutex<Memory>>,
    appends: mpsc::Sender<Append>,
}

impl Log {
    pub(super) fn create(path: &Path) -> io::Result<Log> {
        let file = File::create(path)?;
        for offset in (0..FILE_BYTES).step_by(4096) {
            file.write_all_at(&[0; 4096], offset)?;
        }
        file.sync_all()?;
        let (appends, receiver) = mpsc::channel(PENDING);
        std::thread::spawn(move || write(&file, receiver).expect("writing openraft's log"));
        Ok(Log {
            memory: Arc::default(),
            appends,
        })
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap()
    }

    async fn persist(&self, append: Append) -> io::Result<()> {
        let sent = self.appends.send(append).await;
        sent.map_err(|_| io::Error::other("the log's thread has ended"))
    }
}

fn write(file: &File, mut appends: mpsc::Receiver<Append>) -> io::Result<()> {
    let mut offset = 0;
    let mut group = Vec::new();
    while appends.blocking_recv_many(&mut group, PENDING) > 0 {
        let (bytes, callbacks): (Vec<_>, Vec<_>) = group.drain(..).unzip();
        let bytes = bytes.concat();
        if offset + bytes.len() as u64 > FILE_BYTES {
            offset = 0;
        }
        if !bytes.is_empty() {
            file.write_all_at(&bytes, offset)?;
            file.sync_data()?;
        }
        offset += bytes.len() as u64;
        for callback in callbacks {
            callback.io_completed(Ok(()));
        }
    }
    Ok(())
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64>>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<EntryOf<Types>>> {
        let memory = self.memory();
        let start = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index + 1,
            Bound::Unbounded => 0,
        };
        let entries = memory.entries.range(memory.before(start)..);
        let entries = entries.take_while(|entry| range.contains(&entry.log_id.index));
        Ok(entries.cloned().collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(self.memory().vote)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Log;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let memory = self.memory();
        Ok(LogState {
            last_purged_log_id: memory.purged,
            last_log_id: memory
                .entries
                .back()
                .map(|entry| entry.log_id)
                .or(memory.purged),
        })
    }

    async fn get_log_reader(&mut self) -> Log {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        self.memory().vote = Some(*vote);
        let (sender, synced) = Types::oneshot();
        let bytes = postcard::to_vec(vote).map_err(io::Error::other)?;
        self.persist((bytes, IOFlushed::signal(sender))).await?;
        synced.await.map_err(io::Error::other)?
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + Send,
    {
        let mut bytes = Vec::new();
        for entry in entries {
            postcard::to_extend(&entry, &mut bytes).map_err(io::Error::other)?;
            self.memory().entries.push_back(entry);
        }
        self.persist((bytes, callback)).await
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        let mut memory = self.memory();
        let kept = memory.before(last.map_or(0, |last| last.index + 1));
        memory.entries.truncate(kept);
        Ok(())
    }

    async fn purge(&mut self, last: LogIdOf<Types>) -> io::Result<()> {
        let mut memory = self.memory();
        let purged = memory.before(last.index + 1);
        memory.entries.drain(..purged);
        memory.purged = Some(last);
        Ok(())
    }
}
