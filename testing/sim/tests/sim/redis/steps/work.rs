//! A clock that counts work, so that it shows the same on every machine. Visiting a client, a key or an element
//! usually allocates or frees something, so it counts this thread's calls of the allocator.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::io::Write as _;

use mimalloc::MiMalloc;

/// A call stands for so many nanoseconds.
const CALL: u64 = 100;

thread_local! {
    static CALLS: Cell<u64> = const { Cell::new(0) };
    static ALARM: Cell<u64> = const { Cell::new(0) };
}

fn count() {
    CALLS.set(CALLS.get() + 1);
    if CALLS.get() == ALARM.get() {
        let trace = std::backtrace::Backtrace::force_capture().to_string();
        // An allocator must not panic.
        let _ = writeln!(std::io::stderr(), "the bound is reached at:\n{trace}");
        CALLS.set(ALARM.get());
    }
}

/// Runs a step, and prints where it is when it has worked for so many nanoseconds.
pub(super) fn within<T>(bound: u64, step: impl FnOnce() -> T) -> T {
    ALARM.set(CALLS.get() + bound / CALL);
    let result = step();
    ALARM.set(0);
    result
}

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

// SAFETY: it only counts, and leaves the rest to mimalloc.
#[expect(unsafe_code, reason = "an allocator can't be written without")]
unsafe impl GlobalAlloc for Counting {
    // SAFETY: the caller's promises are those that the system's allocator needs.
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count();
        unsafe { MiMalloc.alloc(layout) }
    }

    // SAFETY: as above.
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count();
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    // SAFETY: as above.
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count();
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    // SAFETY: as above.
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // It allocates and frees.
        count();
        count();
        unsafe { MiMalloc.realloc(block, layout, size) }
    }
}

/// This thread's work so far, in nanoseconds.
pub(super) fn now() -> u64 {
    CALLS.get() * CALL
}
