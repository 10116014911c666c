//! ◇ The one shape of a loop: wait for events, a deadline or the end; take a turn; wait again.

use std::time::Duration;

use stead_model::Timestamp;
use stead_sys::tasks::Stop;
use tokio::sync::mpsc;

use crate::error::ServerError;
use crate::now;

/// Events that one turn takes at most.
const AT_ONCE: usize = 256;
/// Events that may wait.
const MAILBOX: usize = 4096;

/// A mailbox for a loop.
pub(crate) fn mailbox<E>() -> (mpsc::Sender<E>, mpsc::Receiver<E>) {
    mpsc::channel(MAILBOX)
}

/// Takes turns until it is told to stop. A turn gets the events that came, none when its deadline passed, and says when
/// the next deadline is. The first turn comes at once, without events.
pub(crate) async fn drive<E>(
    mut mailbox: mpsc::Receiver<E>,
    stop: Stop,
    mut turn: impl FnMut(Vec<E>, Timestamp) -> Option<Timestamp>,
) {
    let mut deadline = turn(Vec::new(), now());
    loop {
        let mut events = Vec::new();
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Dropping it loses nothing: events are taken only when it returns.
            taken = mailbox.recv_many(&mut events, AT_ONCE) => if taken == 0 { return },
            () = sleep_until(deadline) => {}
        }
        deadline = turn(events, now());
    }
}

/// How long the leader's loops wait when the servers could not agree on something: a full disk, no quorum.
const AGAIN: Duration = Duration::from_secs(1);

/// Waits a moment after a failure, so that a loop that looks again at once does not spin. Returns whether to go on.
pub(crate) async fn pause(stop: &Stop) -> bool {
    tokio::select! {
        biased;
        () = stop.cancelled() => false,
        () = tokio::time::sleep(AGAIN) => true,
    }
}

/// Does `work`, again and again while the servers cannot agree on it. Whoever leads next begins with what stands in the state.
pub(crate) async fn persevere<T, F>(
    stop: &Stop,
    mut work: impl FnMut() -> F,
) -> Result<T, ServerError>
where
    F: Future<Output = Result<T, ServerError>>,
{
    let mut is_told = false;
    loop {
        let answer = work().await;
        let Some(error) = answer.as_ref().err().filter(|error| error.may_pass()) else {
            return answer;
        };
        if !std::mem::replace(&mut is_told, true) {
            tracing::warn!(%error, "what the leader decided cannot be written; it is tried again and again");
        }
        if !pause(stop).await {
            return answer;
        }
    }
}

/// Returns at that time; never, if there is none.
pub(crate) async fn sleep_until(at: Option<Timestamp>) {
    match at {
        Some(at) => tokio::time::sleep(at.since(now()).to_std()).await,
        None => std::future::pending().await,
    }
}
