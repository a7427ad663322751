//! The allocator, and the return of freed memory to the system. mimalloc does that only inside its calls, and an idle replica makes few.

use std::cell::Cell;
use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, Thread};
use std::time::Duration;

use electrode::without_signals;
use electrode_vr::Time;
use mimalloc::MiMalloc;

const PERIOD: Duration = Duration::from_secs(1);

/// The replica's thread does its part in one of so many periods.
const PERIODS: u64 = 3;

/// While another thread frees large data, it does its part after so many nanoseconds, and after so many times as long as that took
/// at least. That part visits each freed block, so it would take 40 ms at once for ten million keys. A rest that followed
/// the last time would make the next one longer still.
const WHILE_FREEING: (u64, u64) = (3_000_000, 4);

/// Free memory that the replica wants to keep is returned in one of so many periods.
const KEPT_PERIODS: u64 = 20 * PERIODS;

/// After so many milliseconds any thread that frees memory returns it, so they are more than [`KEPT_PERIODS`].
const PURGE_DELAY_MS: std::ffi::c_long = 120_000;

/// The thread that frees a block of so many KiB returns it at once. No block has that size.
const PURGED_AT_ONCE_KIB: std::ffi::c_long = 1 << 30;

static IS_DUE: AtomicBool = AtomicBool::new(false);
static KEEPS: AtomicBool = AtomicBool::new(false);
static PURGER: OnceLock<Thread> = OnceLock::new();

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// Frees this thread's empty pages. With `purges` all free pages go back to the system at once.
fn collect(purges: bool) {
    // SAFETY: any thread may call it at any time; it only touches free memory.
    #[allow(unsafe_code, reason = "the crate has no safe wrapper")]
    unsafe {
        libmimalloc_sys::mi_collect(purges);
    }
}

/// Returns all free pages at once, for a replica that replays its log and serves nobody.
pub(super) fn release_at_once() {
    collect(true);
}

/// Starts the thread that does it. Returning a gigabyte would stall the replica's own.
pub(super) fn return_freed_memory() -> io::Result<()> {
    // SAFETY: each call stores one number, and mimalloc works with the old or the new one.
    #[allow(unsafe_code, reason = "the crate has no safe wrapper")]
    unsafe {
        libmimalloc_sys::mi_option_set(libmimalloc_sys::mi_option_purge_delay, PURGE_DELAY_MS);
        libmimalloc_sys::mi_option_set(libmimalloc_sys::mi_option_arena_purge_mult, 1);
        libmimalloc_sys::mi_option_set(
            libmimalloc_sys::mi_option_arena_purge_immediate_size,
            PURGED_AT_ONCE_KIB,
        );
    }
    let work = || {
        // mimalloc ignores the call in a thread that has never allocated.
        drop(std::hint::black_box(Box::new(0_u8)));
        for round in (1..=KEPT_PERIODS).cycle() {
            thread::park_timeout(PERIOD);
            if round == KEPT_PERIODS || !KEEPS.load(Ordering::Relaxed) {
                collect(true);
            }
            IS_DUE.fetch_or(round % PERIODS == 0, Ordering::Relaxed);
        }
    };
    let purger = without_signals(|| thread::Builder::new().name("purge".into()).spawn(work))??;
    PURGER.get_or_init(|| purger.thread().clone());
    Ok(())
}

/// Lets both threads do their part now, instead of at the end of the period.
pub(super) fn release_early() {
    IS_DUE.store(true, Ordering::Relaxed);
    if let Some(purger) = PURGER.get() {
        purger.unpark();
    }
}

/// Sets whether the process keeps its free pages for reuse. When that ends, they are returned at once.
pub(super) fn keep_free_memory(keeps: bool) {
    if KEEPS.load(Ordering::Relaxed) != keeps {
        KEEPS.store(keeps, Ordering::Relaxed);
        if let Some(purger) = PURGER.get().filter(|_| !keeps) {
            purger.unpark();
        }
    }
}

thread_local! {
    /// While another thread frees: when this one does its part next, and the fewest nanoseconds that this has taken.
    static NEXT: Cell<Option<(Time, u64)>> = const { Cell::new(None) };
}

/// When [`release_pages`] has to be called again.
pub(super) fn deadline() -> Option<Time> {
    NEXT.get().map(|(next, _)| next)
}

/// For the replica's thread: only it can release its pages that another thread has emptied.
pub(super) fn release_pages(clock: &mut dyn FnMut() -> Time) {
    let known = NEXT.take();
    if electrode_store::lazy_free::pending() > 0 {
        let start = clock();
        NEXT.set(Some(match known {
            None => (start.plus(WHILE_FREEING.0), u64::MAX),
            Some((next, least)) if next > start => (next, least),
            Some((_, least)) => {
                collect(false);
                let end = clock();
                let least = least.min(end.0.saturating_sub(start.0));
                (
                    end.plus(WHILE_FREEING.0.max(least * WHILE_FREEING.1)),
                    least,
                )
            }
        }));
    }
    if IS_DUE.load(Ordering::Relaxed) {
        IS_DUE.store(false, Ordering::Relaxed);
        collect(false);
    }
}
