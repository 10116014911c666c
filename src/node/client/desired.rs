//! Watches the allocations that the servers assign to this node.

use std::sync::Arc;

use stead_sys::error::{self, ErrorKind};
use stead_sys::tasks::CancellationToken;
use tokio::sync::watch;

use super::bridge_subnet;
use super::context::{self, ClientContext};
use super::pacing::Pacer;
use super::run::AllocHandles;
use super::upstream::{self, DesiredAllocs};

/// Follows the node's assigned allocations with a blocking query.
pub(crate) async fn watch_desired(
    client: Arc<ClientContext>,
    allocs: watch::Receiver<AllocHandles>,
    mut registered: watch::Receiver<u64>,
    desired: watch::Sender<Option<Arc<DesiredAllocs>>>,
    stop: CancellationToken,
) {
    let node = client.node.borrow().id.clone();
    let probe = async {
        client.affiliation.probe(&node).await;
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        () = stop.cancelled() => return,
        _ = registered.wait_for(|times| *times > 0) => {}
        () = probe => {}
    }
    let (mut index, mut failures, mut epoch) = (0, 0, 0);
    let mut pacer = Pacer::default();
    loop {
        let response = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // The servers lost the node or rolled back, so their indexes start over.
            Ok(()) = registered.changed() => {
                (index, epoch) = (0, epoch + 1);
                continue;
            }
            // Cancel safe: the query is read-only.
            response = client.upstream.desired(&node, index) => response,
        };
        let pause = match response {
            Ok(response) => {
                failures = 0;
                let pause = pacer.after_pass(response.allocs.len(), context::monotonic_now());
                // A response from a lagging server must not replace a newer one.
                if response.index >= index {
                    index = response.index;
                    let last = desired.borrow().clone();
                    stop.run_until_cancelled(prepare(&client, &allocs, last.as_deref(), &response))
                        .await;
                    desired.send_replace(Some(Arc::new(DesiredAllocs { epoch, ..response })));
                }
                pause
            }
            Err(error) => {
                tracing::debug!(error = %error::chain(&error), "failed to fetch assigned allocations");
                if error.kind == ErrorKind::NotFound {
                    client.affiliation.hold();
                    (index, epoch) = (0, epoch + 1);
                }
                failures += 1;
                upstream::retry_after(failures)
            }
        };
        if !pause.is_zero() && stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
            return;
        }
    }
}

/// Adapts the node to the cluster that sent `next`, before its allocations start.
async fn prepare(
    client: &ClientContext,
    allocs: &watch::Receiver<AllocHandles>,
    last: Option<&DesiredAllocs>,
    next: &DesiredAllocs,
) {
    if last.is_some_and(|last| last.cluster != next.cluster) {
        Box::pin(bridge_subnet::renew(client)).await;
    }
    let has_tasks = allocs.borrow().values().any(|it| !it.snapshot.borrow().ended);
    client.affiliation.observe(next, has_tasks).await;
}
