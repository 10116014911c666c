//! `drain_on_shutdown`: drains the node before the agent exits, and undoes that at the next start.

use std::time::Duration;

use stead_client::upstream::SelfDrain;
use stead_client::{ClientEndpoint, UpstreamError};
use stead_sys::error::ErrorKind;
use stead_sys::tasks::TaskSet;
use tokio::time::{sleep, timeout};

use super::reload::Reloader;

/// Time the servers have to accept the drain, which covers a leader election.
const START_TIMEOUT: Duration = Duration::from_secs(15);
/// Time that tasks have to stop after the drain's deadline.
const STOP_GRACE: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Drains the node if the operator configured that for `signal`. Returns whether it did.
pub(super) async fn run(reloader: &Reloader, signal: &str) -> bool {
    let drain = reloader.current().drain.filter(|drain| drain.signals.contains(&signal));
    let Some((node, drain)) = reloader.node.as_ref().zip(drain) else { return false };
    let (deadline, ignore_system_jobs) = (drain.deadline, drain.ignore_system_jobs);
    tracing::info!(signal, "draining the node before shutdown; a second signal exits immediately");
    let start = send(node, SelfDrain::Start { deadline, ignore_system_jobs });
    let failure = match timeout(START_TIMEOUT, start).await {
        Ok(result) => result.err().map(|error| error.to_string()),
        Err(_) => Some("no server responded".to_owned()),
    };
    if let Some(error) = failure {
        tracing::warn!(%error, "failed to drain the node");
        return false;
    }
    let limit = match deadline.0 {
        0 => Duration::MAX,
        ..0 => STOP_GRACE,
        _ => deadline.to_std().saturating_add(STOP_GRACE),
    };
    if timeout(limit, wait(node, ignore_system_jobs)).await.is_err() {
        tracing::warn!("the drain did not complete in time");
    }
    true
}

async fn wait(node: &ClientEndpoint, ignore_system_jobs: bool) {
    loop {
        let status = timeout(STATUS_TIMEOUT, node.drain_self(SelfDrain::Status)).await;
        // Without a server, the local allocations decide.
        if !matches!(status, Ok(Ok(true))) && node.is_drained(ignore_system_jobs) {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Sends `step`, and retries while no leader is reachable.
async fn send(node: &ClientEndpoint, step: SelfDrain) -> Result<bool, UpstreamError> {
    loop {
        match node.drain_self(step).await {
            Err(error) if matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Busy) => {
                sleep(POLL_INTERVAL).await;
            }
            result => return result,
        }
    }
}

/// Makes the node eligible again in the background, if the previous agent drained it.
pub(super) fn spawn_undo(reloader: &Reloader, tasks: &TaskSet) {
    let node = reloader.node.clone().filter(|_| reloader.current().drain.is_some());
    let Some(node) = node else { return };
    let stop = tasks.stop_token();
    tasks.spawn("undo drain", async move {
        let undo = async {
            node.registered().await;
            send(&node, SelfDrain::Undo).await
        };
        if let Some(Err(error)) = stop.run_until_cancelled(undo).await {
            tracing::warn!(%error, "failed to make the node eligible after its drain on shutdown");
        }
    });
}
