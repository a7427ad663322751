//! Returns freed memory to the system. mimalloc does so only inside its calls, and an idle replica makes few.

use std::io;
use std::thread;
use std::time::Duration;

use electrode::without_signals;

const PERIOD: Duration = Duration::from_secs(1);

/// Starts the thread that does it. Returning a gigabyte would stall the replica's own.
pub(super) fn return_freed_memory() -> io::Result<()> {
    let work = || {
        // mimalloc ignores the call in a thread that has never allocated.
        drop(std::hint::black_box(Box::new(0_u8)));
        loop {
            thread::sleep(PERIOD);
            // SAFETY: any thread may call it at any time; it only touches free memory.
            #[allow(unsafe_code, reason = "the crate has no safe wrapper")]
            unsafe {
                libmimalloc_sys::mi_collect(true);
            }
        }
    };
    without_signals(|| thread::Builder::new().name("purge".into()).spawn(work))?.map(drop)
}
