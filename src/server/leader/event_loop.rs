//! The event loop shared by the leader's subsystems, and helpers for retries.

use std::time::Duration;

use stead_model::Timestamp;
use stead_sys::tasks::CancellationToken;
use tokio::sync::mpsc;

use crate::error::ServerError;
use crate::now;

/// Maximum number of events per turn.
const MAX_BATCH: usize = 256;
/// Capacity of a loop's mailbox.
const MAILBOX_CAPACITY: usize = 4096;

/// Creates a mailbox for a loop.
pub(crate) fn mailbox<E>() -> (mpsc::Sender<E>, mpsc::Receiver<E>) {
    mpsc::channel(MAILBOX_CAPACITY)
}

/// Calls `turn` until `stop` is cancelled: once at the start, then for each batch of events and at
/// each deadline. `turn` returns the next deadline.
pub(crate) async fn drive<E>(
    mut mailbox: mpsc::Receiver<E>,
    stop: CancellationToken,
    mut turn: impl FnMut(Vec<E>, Timestamp) -> Option<Timestamp>,
) {
    let mut deadline = turn(Vec::new(), now());
    loop {
        let mut events = Vec::new();
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // `recv_many` is cancel-safe: it removes events only when it returns.
            received = mailbox.recv_many(&mut events, MAX_BATCH) => if received == 0 { return },
            () = sleep_until(deadline) => {}
        }
        deadline = turn(events, now());
    }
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

/// Sleeps until `at`, or forever if it is `None`.
pub(crate) async fn sleep_until(at: Option<Timestamp>) {
    match at {
        Some(at) => tokio::time::sleep(at.since(now()).to_std()).await,
        None => std::future::pending().await,
    }
}
