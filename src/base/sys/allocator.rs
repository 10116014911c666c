//! The system's allocator, with counters for each thread. The `watchdog` reads them.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

/// Approximate size of the allocator's own header and padding, in bytes.
const OVERHEAD: u64 = 16;

thread_local! {
    // Neither has a destructor or a lazy initializer, so an access never allocates.
    static ALLOCATED: Cell<u64> = const { Cell::new(0) };
    static FREED: Cell<u64> = const { Cell::new(0) };
}

/// A `#[global_allocator]`. In a program that does not install it, the counters stay at 0.
#[derive(Debug, Clone, Copy)]
pub struct Counting;

/// Returns the bytes that this thread has ever allocated.
pub fn allocated() -> u64 {
    ALLOCATED.get()
}

/// Returns the bytes that this thread has allocated, less those that it has freed.
pub fn retained() -> i64 {
    ALLOCATED.get().wrapping_sub(FREED.get()).cast_signed()
}

#[inline]
fn add(counter: &Cell<u64>, size: usize) {
    counter.set(counter.get().wrapping_add(size as u64 + OVERHEAD));
}

#[expect(unsafe_code, reason = "the allocator's interface is unsafe")]
// SAFETY: every method passes its arguments to `System` unchanged, and returns its result.
unsafe impl GlobalAlloc for Counting {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATED.with(|it| add(it, layout.size()));
        // SAFETY: the caller upholds the same contract.
        unsafe { System.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        ALLOCATED.with(|it| add(it, layout.size()));
        // SAFETY: the caller upholds the same contract.
        unsafe { System.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, ptr: *mut u8, layout: Layout) {
        FREED.with(|it| add(it, layout.size()));
        // SAFETY: the caller upholds the same contract.
        unsafe { System.dealloc(ptr, layout) };
    }

    #[inline]
    unsafe fn realloc(&self, ptr: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        FREED.with(|it| add(it, layout.size()));
        ALLOCATED.with(|it| add(it, new_size));
        // SAFETY: the caller upholds the same contract.
        unsafe { System.realloc(ptr, layout, new_size) }
    }
}
