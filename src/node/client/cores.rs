//! Enforces `resources.cores`: keeps all other tasks off the cores that a task has reserved.

use std::sync::Arc;

use stead_sys::tasks::CancellationToken;
use tokio::sync::watch;

use super::context::ClientContext;
use super::reserved_cores::CoreAssignment;
use super::run::AllocHandles;

/// Updates the cpusets whenever the set of allocations changes. Idle while no cores are reserved.
pub(crate) async fn enforce(
    client: Arc<ClientContext>,
    allocs: watch::Receiver<AllocHandles>,
    stop: CancellationToken,
) {
    // The previous agent may have left restricted cpusets, so always apply once.
    let mut was_shared = false;
    loop {
        let mut assignment = CoreAssignment::default();
        for handle in allocs.borrow().clone().values() {
            let snapshot = handle.snapshot.borrow();
            if !snapshot.ended {
                assignment.add(&snapshot.alloc);
            }
        }
        let is_shared = assignment.reserved.is_empty();
        if !(is_shared && was_shared) {
            let parent = &client.settings.cgroup_parent;
            let is_done =
                client.drivers.keep_off(parent, assignment.reserved, assignment.shared_tasks).await;
            was_shared = is_shared && is_done;
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Cancel safe: the notification carries no data.
            () = client.crowd_changed.notified() => {}
        }
    }
}
