//! Stops an evaluation of users' input that uses too much CPU time or memory, or whose caller has
//! disconnected.
//!
//! Job files and templates have step limits, which give the same result on every host. This module
//! is the backstop for work that the steps underestimate. The evaluators report every charge to
//! [`check`]. Only the thread's own usage counts, so the host's load has no effect.

use std::cell::{Cell, RefCell};
use std::io;
use std::marker::PhantomData;
use std::time::Duration;

use tokio::sync::Semaphore;

use crate::tasks::{CancellationToken, blocking};
use crate::{allocator, clock};

/// CPU time of one evaluation. Unoptimized code is several times slower.
pub const CPU_TIME: Duration = Duration::from_secs(if cfg!(debug_assertions) { 100 } else { 20 });
/// Memory that one evaluation may hold, in bytes.
pub const MEMORY: i64 = 256 << 20;
/// Steps between two readings of the clock, each of which is a system call.
const POLL_STEPS: u64 = 256;

thread_local! {
    static LIMITS: Cell<Option<Limits>> = const { Cell::new(None) };
    static STEPS: Cell<u64> = const { Cell::new(0) };
    static CALLER: RefCell<Option<CancellationToken>> = const { RefCell::new(None) };
}

/// The reason to stop an evaluation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Interrupt {
    /// The thread has run for too long.
    #[error("CPU time limit exceeded")]
    CpuTime,
    /// The thread holds too much memory.
    #[error("memory limit exceeded")]
    Memory,
    /// The future of [`cancellable`] was dropped.
    #[error("the request was cancelled")]
    Cancelled,
}

/// The readings of the thread's counters at which to stop.
#[derive(Debug, Clone, Copy)]
struct Limits {
    cpu_time: Duration,
    retained: i64,
}

/// Limits the current thread until it is dropped. The limits of an outer guard still apply.
#[derive(Debug)]
#[must_use]
pub struct Guard {
    outer: Option<Limits>,
    not_send: PhantomData<*const ()>,
}

impl Guard {
    /// Allows `cpu_time` and `memory` bytes in addition to the thread's usage so far.
    pub fn new(cpu_time: Duration, memory: i64) -> Self {
        let mut limits = Limits {
            cpu_time: clock::thread_cpu_time().saturating_add(cpu_time),
            retained: allocator::retained().saturating_add(memory),
        };
        if let Some(outer) = LIMITS.get() {
            limits.cpu_time = limits.cpu_time.min(outer.cpu_time);
            limits.retained = limits.retained.min(outer.retained);
        }
        Self { outer: LIMITS.replace(Some(limits)), not_send: PhantomData }
    }
}

impl Default for Guard {
    fn default() -> Self {
        Self::new(CPU_TIME, MEMORY)
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        LIMITS.set(self.outer);
    }
}

/// Records `steps` of work that is about to start. Never fails without a [`Guard`].
pub fn check(steps: usize) -> Result<(), Interrupt> {
    let before = STEPS.get();
    let after = before.wrapping_add(steps as u64);
    STEPS.set(after);
    if before / POLL_STEPS == after / POLL_STEPS {
        return Ok(());
    }
    let Some(limits) = LIMITS.get() else { return Ok(()) };
    if CALLER.with_borrow(|it| it.as_ref().is_some_and(CancellationToken::is_cancelled)) {
        Err(Interrupt::Cancelled)
    } else if allocator::retained() > limits.retained {
        Err(Interrupt::Memory)
    } else if clock::thread_cpu_time() > limits.cpu_time {
        Err(Interrupt::CpuTime)
    } else {
        Ok(())
    }
}

/// Returns the steps that this thread has recorded.
pub fn steps() -> u64 {
    STEPS.get()
}

/// Runs `work` on the blocking pool while it holds one of `slots`. Once the future is dropped,
/// [`check`] fails in `work`.
pub async fn cancellable<T: Send + 'static>(
    slots: &'static Semaphore,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    struct Reset;
    impl Drop for Reset {
        fn drop(&mut self) {
            CALLER.set(None);
        }
    }
    let slot = slots.acquire().await.map_err(io::Error::other)?;
    let caller = CancellationToken::new();
    let _cancel = caller.clone().drop_guard();
    blocking(move || {
        let _held = (slot, Reset);
        CALLER.set(Some(caller));
        Ok(work())
    })
    .await
}
