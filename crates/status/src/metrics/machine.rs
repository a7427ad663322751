//! The replica's memory, and the space on the filesystem of its state directory.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use smol::Timer;

use super::Metric;

/// How long the filesystem has to respond. The other metrics matter most when its disk hangs.
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct Machine {
    state_dir: PathBuf,
    /// A thread that waits for the filesystem has a clone, so their number is bounded.
    threads: Arc<()>,
}

impl Machine {
    pub(super) fn new(state_dir: PathBuf) -> Machine {
        Machine {
            state_dir,
            threads: Arc::default(),
        }
    }

    /// Those that can be read now.
    pub(super) async fn metrics(&self) -> Vec<Metric> {
        let resident = resident_bytes()
            .map(|bytes| ("resident_bytes", "Resident memory of the process.", bytes));
        let mut metrics = Vec::from_iter(resident);
        if let Some([free, size]) = self.space().await {
            metrics.extend([
                (
                    "filesystem_free_bytes",
                    "Space available on the filesystem of the state directory.",
                    free,
                ),
                (
                    "filesystem_size_bytes",
                    "Size of the filesystem of the state directory.",
                    size,
                ),
            ]);
        }
        metrics
    }

    async fn space(&self) -> Option<[u64; 2]> {
        // Each connection has a clone too.
        if Arc::strong_count(&self.threads) > 2 * super::CONNECTIONS {
            return None;
        }
        let machine = self.clone();
        let read = smol::unblock(move || {
            let Machine {
                state_dir,
                threads: _counted,
            } = { machine };
            let space = rustix::fs::statvfs(state_dir).ok()?;
            Some(
                [space.f_bavail, space.f_blocks]
                    .map(|blocks| blocks.saturating_mul(space.f_frsize)),
            )
        });
        let too_slow = async {
            Timer::after(TIMEOUT).await;
            None
        };
        smol::future::or(read, too_slow).await
    }
}

fn resident_bytes() -> Option<u64> {
    let pages = std::fs::read_to_string("/proc/self/statm").ok()?;
    let pages: u64 = pages.split(' ').nth(1)?.parse().ok()?;
    Some(pages * rustix::param::page_size() as u64)
}
