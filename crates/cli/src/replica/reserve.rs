//! Warns if the memory limit leaves no reserve in the replica's machine or cgroup.

use electrode_redis_machine::settings::LEAST_MEMORY_MIB;
use electrode_replica::available_memory;

use crate::cluster::memory::highest_limit;

/// The memory limit that was last compared.
#[derive(Debug, Default)]
pub(super) struct Reserve(Option<u64>);

impl Reserve {
    /// Compares a limit that has changed. It can't refuse one, since the group's other replicas may have the memory.
    pub(super) fn check(&mut self, limit: u64) {
        if self.0.replace(limit) != Some(limit)
            && let Some(memory) = available_memory()
            && limit > highest_limit(memory, 1)
        {
            tracing::warn!(
                "the memory limit of {} MiB leaves no reserve: this machine or cgroup has {} MiB, so the kernel may kill this \
                 replica. Add memory, or run `electrode config set memory-limit {}mb`",
                limit >> 20,
                memory >> 20,
                (highest_limit(memory, 1) >> 20).max(LEAST_MEMORY_MIB)
            );
        }
    }
}
