//! Distributes work over threads.

use std::sync::Mutex;
use std::thread;

use stead_sys::sort::Order as _;

use crate::error::{EngineError, Failure, Result};
use crate::lock;

/// Enough for a recursion through the deepest directory.
const STACK_BYTES: usize = 8 << 20;

/// Applies `work` to the items, on one thread for each of `states`, and keeps their order. No item
/// is started after a failure.
pub(super) fn map<S: Send, T, R: Send>(
    states: &mut [S],
    items: impl Iterator<Item = T> + Send,
    work: impl Fn(&mut S, T) -> Result<R> + Sync,
) -> Result<Vec<R>> {
    let threads = items.size_hint().1.unwrap_or(usize::MAX).clamp(1, states.len());
    if let [only] = &mut states[..threads] {
        let mut results = Vec::new();
        for item in items {
            results.push(work(only, item)?);
        }
        return Ok(results);
    }
    let queue = Mutex::new(Some(items.enumerate()));
    let next = || lock(&queue).as_mut()?.next();
    let drain = &|state: &mut S| -> Result<Vec<(usize, R)>> {
        let results = std::iter::from_fn(next).map(|(at, item)| Ok((at, work(state, item)?)));
        results.collect::<Result<_>>().inspect_err(|_| *lock(&queue) = None)
    };
    thread::scope(|scope| {
        let (mut running, mut results) = (Vec::new(), Vec::new());
        for state in &mut states[..threads] {
            let builder = thread::Builder::new().stack_size(STACK_BYTES);
            running.push(builder.spawn_scoped(scope, move || drain(state)).map_err(|error| {
                *lock(&queue) = None;
                EngineError::new(Failure::OutOfMemory, format!("failed to spawn thread: {error}"))
            })?);
        }
        for thread in running {
            let panicked = |_| EngineError::new(Failure::Other, "a thread panicked");
            results.extend(thread.join().map_err(panicked)??);
        }
        results.order_by_key(|(at, _)| *at);
        Ok(results.into_iter().map(|(_, result)| result).collect())
    })
}
