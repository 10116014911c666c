//! Renews the leases of this node.

use std::sync::Arc;
use std::time::Duration;

use stead_operation::fencing::{Grant, LEASE, RENEWAL_INTERVAL};
use stead_sys::clock::boot_time;

use super::{Holder, jobs_of};
use crate::feature::Moves;

/// Leaves time for several servers within one lease, because a dead leader sends no reset.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Has no timer while no allocation needs a lease.
#[expect(clippy::infinite_loop, reason = "the caller cancels it")]
pub(crate) async fn keep_leases(cx: Arc<Moves>) {
    let Ok(node) = cx.node() else { return };
    let mut renewed = boot_time();
    loop {
        let allocs = node.enforce_leases().await;
        if allocs.is_empty() {
            node.lease_wanted().await;
            renewed = boot_time();
            continue;
        }
        let holders: Vec<Holder> =
            allocs.iter().map(|it| Holder { alloc: it.id.clone(), jobs: jobs_of(it) }).collect();
        let sent = boot_time();
        let call = cx.call_leader::<Vec<Grant>>("fence/renew", &holders, REQUEST_TIMEOUT);
        // The call's own timeout omits the registration and the dial.
        let response = tokio::time::timeout(REQUEST_TIMEOUT + RETRY_INTERVAL, call).await;
        let pause = if let Ok(Ok(grants)) = response {
            for (holder, grant) in holders.iter().zip(grants) {
                let decide = move |current| grant.deadline(current, sent, boot_time());
                node.extend_lease(&holder.alloc, decide).await;
            }
            renewed = sent;
            RENEWAL_INTERVAL
        } else {
            tracing::debug!(?response, "failed to renew the fencing leases");
            if renewed + LEASE <= boot_time() {
                node.report_node_event(
                    "Jobs with automatic failover are stopped: no leader renews the fencing lease",
                );
            }
            RETRY_INTERVAL
        };
        tokio::time::timeout(pause, node.lease_wanted()).await.unwrap_or_default();
    }
}
