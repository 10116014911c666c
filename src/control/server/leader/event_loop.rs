//! The event loop shared by the leader's subsystems, and helpers for retries.

use std::pin::pin;
use std::time::Duration;

use stead_model::Timestamp;
use stead_sys::tasks::CancellationToken;
use stead_sys::{clock, cluster_clock};
use tokio::sync::mpsc;

use crate::error::ServerError;

/// Maximum number of events per turn.
const MAX_BATCH: usize = 256;
/// Capacity of a loop's mailbox.
const MAILBOX_CAPACITY: usize = 4096;

/// Creates a mailbox for a loop.
pub(crate) fn mailbox<E>() -> (mpsc::Sender<E>, mpsc::Receiver<E>) {
    mpsc::channel(MAILBOX_CAPACITY)
}

/// Calls `turn` until `stop` is cancelled: once at the start, then for each batch of events and at
/// each deadline and jump of the wall clock. `turn` receives [`steady_now`], and returns the next
/// deadline by that clock.
pub(crate) async fn drive<E>(
    mut mailbox: mpsc::Receiver<E>,
    stop: CancellationToken,
    mut turn: impl FnMut(Vec<E>, Timestamp) -> Option<Timestamp>,
) {
    let mut jumped = pin!(cluster_clock::jumped());
    let mut deadline = turn(Vec::new(), steady_now());
    loop {
        let mut events = Vec::new();
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // `recv_many` is cancel-safe: it removes events only when it returns.
            received = mailbox.recv_many(&mut events, MAX_BATCH) => if received == 0 { return },
            () = sleep_until(deadline) => {}
            () = &mut jumped => jumped.set(cluster_clock::jumped()),
        }
        // Heartbeats arrive here, so jumps are detected without a timer.
        cluster_clock::lead();
        deadline = turn(events, steady_now());
    }
}

/// Returns the time of the loops, which never jumps. It is not comparable with a stored time.
pub(crate) fn steady_now() -> Timestamp {
    Timestamp(clock::steady_nanos())
}

/// Converts a time of the wall clock to the time of the loops.
pub(crate) fn to_steady(at: Timestamp) -> Timestamp {
    let left = at.since(crate::now());
    steady_now().plus(left)
}

/// Delay after a failed proposal, for example on a full disk or without a quorum.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Backs off after a failure so that the loop does not spin. Returns `false` if `stop` was
/// cancelled.
pub(crate) async fn back_off(stop: &CancellationToken) -> bool {
    tokio::select! {
        biased;
        () = stop.cancelled() => false,
        () = tokio::time::sleep(RETRY_INTERVAL) => true,
    }
}

/// Runs `work`, retrying transient proposal errors until `stop` is cancelled. Abandoning it is
/// safe, because the next leader starts from the committed state.
pub(crate) async fn retry<T, F>(
    stop: &CancellationToken,
    mut work: impl FnMut() -> F,
) -> Result<T, ServerError>
where
    F: Future<Output = Result<T, ServerError>>,
{
    let mut has_warned = false;
    loop {
        let result = work().await;
        let Some(error) = result.as_ref().err().filter(|error| error.is_transient()) else {
            return result;
        };
        if !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(%error, "failed to commit a leader operation; retrying");
        }
        if !back_off(stop).await {
            return result;
        }
    }
}

/// Sleeps until [`steady_now`] is `at`, or forever if it is `None`.
pub(crate) async fn sleep_until(at: Option<Timestamp>) {
    match at {
        Some(at) => tokio::time::sleep(at.since(steady_now()).to_std()).await,
        None => std::future::pending().await,
    }
}
