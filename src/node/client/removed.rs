//! Stops the tasks of a node that was removed from its cluster.
//!
//! The servers have marked its allocations as lost, and run their jobs elsewhere. Any other error,
//! such as an expired certificate, leaves the tasks running, as a partition does.

use std::sync::Arc;

use stead_model::reason::NodeRemoved;
use stead_sys::tasks::TaskSet;
use tokio::sync::watch;

use crate::alloc::handle::AllocCommand;
use crate::context::ClientContext;
use crate::run::AllocHandles;
use crate::upstream::UpstreamError;

/// Checks the error of a registration or a heartbeat.
pub(crate) fn observe(client: &ClientContext, error: &UpstreamError) {
    if NodeRemoved::is_in(&error.reason) {
        client.removed.notify_one();
    }
}

pub(crate) fn spawn(
    client: &Arc<ClientContext>,
    allocs: watch::Receiver<AllocHandles>,
    tasks: &TaskSet,
) {
    let (client, stop) = (Arc::clone(client), tasks.stop_token());
    tasks.spawn("node removal", async move {
        while stop.run_until_cancelled(client.removed.notified()).await.is_some() {
            let mut running: Vec<_> = allocs.borrow().values().cloned().collect();
            running.retain(|it| !it.snapshot.borrow().ended);
            // CSI plugins unmount the volumes of the others, and stop at a later refusal.
            if running.iter().any(|it| !it.snapshot.borrow().alloc.is_csi_plugin()) {
                running.retain(|it| !it.snapshot.borrow().alloc.is_csi_plugin());
            }
            for handle in running {
                handle.send(AllocCommand::NodeRemoved).await;
            }
        }
    });
}
