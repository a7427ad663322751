//! The programs on two CPUs against user space's half on a third thread: a stress test of rules R1
//! to R4.

mod log;
mod slots;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use crate::group::Group;

/// The fewest packets that the programs see in a full run, over all threads.
const PACKETS: u64 = 200_000;
/// A race goes on until each outcome was seen often. After this time its test has failed.
const DEADLINE: Duration = Duration::from_secs(300);

/// What a program has counted under this name.
fn counted(group: &Group, program: &str, name: &str) -> u64 {
    let counters = group.dataplane.counters().expect("the counters");
    let found = counters
        .iter()
        .find(|it| (it.program, it.name) == (program, name));
    found.expect("a counter of this name").value
}

/// Shared with the threads that play the network: the view, and (only as a hint) the log's last op.
#[derive(Default)]
struct Network {
    view: AtomicU64,
    last: AtomicU64,
    packets: AtomicU64,
    over: AtomicBool,
}

impl Network {
    /// Whether a thread has failed, or enough packets were sent and each outcome was seen.
    fn is_done(&self, saw_each_outcome: impl FnOnce() -> bool) -> bool {
        let enough = self.packets.load(SeqCst) >= electrode_testkit::cases(PACKETS);
        self.over.load(SeqCst) || enough && saw_each_outcome()
    }

    /// Ends all threads when one of them fails.
    fn ends_with_me(&self) -> Ending<'_> {
        Ending(self)
    }
}

struct Ending<'n>(&'n Network);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.over.store(true, SeqCst);
    }
}

/// Marsaglia's xorshift64.
struct Dice(u64);

impl Dice {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % limit
    }
}
