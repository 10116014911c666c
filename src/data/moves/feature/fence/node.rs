//! Renews the leases of this node, and hands their jobs over before the agent stops.

use std::sync::Arc;
use std::time::Duration;

use stead_client::fence::needs_lease;
use stead_feature::feed;
use stead_model::Node;
use stead_model::fencing::{DISK_FAULT, LEAVING, UNLIMITED, has_lost_disk, is_broken};
use stead_operation::fencing::{Grant, LEASE, RENEWAL_INTERVAL};
use stead_server::Server;
use stead_sys::clock::boot_time;

use super::{Holder, has_flag, jobs_of};
use crate::feature::Moves;

/// Leaves time for several servers within one lease, because a dead leader sends no reset.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The lease of a node whose own server is the only voter.
const NO_LIMIT: Duration = Duration::from_hours(100 * 365 * 24);
/// Time for which a stopping agent tries to reach a leader. It covers an election, and ends before
/// the alert about a lost quorum.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest delay of a shutdown.
const HANDOVER_TIMEOUT: Duration = Duration::from_mins(5);

/// Has no timer while no allocation needs a lease.
pub(crate) async fn keep_leases(cx: Arc<Moves>) {
    let Ok(node) = cx.node() else { return };
    let mut renewed = boot_time();
    // The end of the last ordinary lease that this process was granted.
    let mut limit = Duration::ZERO;
    let mut is_probing = false;
    loop {
        let allocs = node.enforce_leases().await;
        is_probing =
            (is_probing || !allocs.is_empty() || node.node().attributes.contains_key(DISK_FAULT))
                && node.probe_disks();
        let only_voter = cx.server.as_ref().filter(|it| it.is_only_voter());
        let own = node.node();
        let has_disk = |id| only_voter.is_some() || !has_lost_disk(&own, id);
        for alloc in allocs.iter().filter(|_| only_voter.is_none()) {
            if has_disk(&alloc.id) {
                node.limit_lease(&alloc.id, boot_time() + LEASE, limit).await;
            } else {
                node.limit_lease(&alloc.id, Duration::ZERO, Duration::ZERO).await;
            }
        }
        // The flag is stored before a lease loses its limit, and removed after it has one again.
        node.announce(UNLIMITED, only_voter.is_some() && !allocs.is_empty());
        let is_unlimited = only_voter.is_some_and(|it| has_flag(&it.state(), &own.id, UNLIMITED));
        step_down_if_broken(&cx, &own).await;
        let holders: Vec<Holder> = allocs
            .iter()
            .filter(|it| has_disk(&it.id))
            .map(|it| Holder { alloc: it.id.clone(), jobs: jobs_of(it) })
            .collect();
        if holders.is_empty() {
            tokio::select! {
                () = node.lease_wanted() => {}
                () = tokio::time::sleep(RENEWAL_INTERVAL), if is_probing => {}
            }
            renewed = boot_time();
            continue;
        }

        let sent = boot_time();
        // A failed attempt may have been too short for a slow link.
        let timeout = REQUEST_TIMEOUT * if sent > renewed + REQUEST_TIMEOUT { 2 } else { 1 };
        let call = cx.call_leader::<Vec<Grant>>("fence/renew", &holders, timeout);
        // The call's own timeout omits the registration and the dial.
        let response = tokio::time::timeout(timeout + RETRY_INTERVAL, call).await;
        let pause = if let Ok(Ok(grants)) = response {
            for (holder, grant) in holders.iter().zip(grants) {
                if grant == Grant::Revoked {
                    node.limit_lease(&holder.alloc, boot_time() + LEASE, Duration::ZERO).await;
                }
                let decide = move |current: Duration| match grant {
                    Grant::Run if is_unlimited => Some(sent + NO_LIMIT),
                    Grant::Finish if current > sent + LEASE => Some(current),
                    Grant::Run | Grant::Finish | Grant::Revoked => {
                        grant.deadline(current, sent, boot_time())
                    }
                };
                node.extend_lease(&holder.alloc, decide).await;
            }
            (renewed, limit) = (sent, sent + LEASE);
            cx.is_unlimited.send_replace(is_unlimited);
            if only_voter.is_some() && !is_unlimited { RETRY_INTERVAL } else { RENEWAL_INTERVAL }
        } else {
            tracing::debug!(?response, "failed to renew the fencing leases");
            if renewed + LEASE <= boot_time() && !is_unlimited {
                node.report_node_event(
                    "Jobs with automatic failover are stopped: no leader renews the fencing lease",
                );
            }
            RETRY_INTERVAL
        };
        tokio::time::timeout(pause, node.lease_wanted()).await.unwrap_or_default();
    }
}

/// A failover needs a leader that can write.
async fn step_down_if_broken(cx: &Moves, own: &Node) {
    if let Some(server) = cx.server.as_ref().filter(|_| is_broken(own)) {
        tokio::time::timeout(REQUEST_TIMEOUT, server.retire(|_| true)).await.unwrap_or_default();
    }
}

/// Returns once the jobs with automatic failover run elsewhere, or cannot be handed over. Those
/// keep running for the rest of their lease, and the leader then waits for this node.
pub(crate) async fn leave(cx: &Moves) {
    let Ok(node) = cx.node() else { return };
    if !node.assigned_allocs().iter().any(|it| needs_lease(it)) {
        return;
    }
    if cx.server.as_ref().is_some_and(Server::is_only_voter) {
        // Right after a shrink or a first start, the leases still have their limit.
        let mut is_unlimited = cx.is_unlimited.subscribe();
        if node.assigned_allocs().iter().any(|it| needs_lease(it) && !it.is_terminal()) {
            drop(tokio::time::timeout(REQUEST_TIMEOUT * 2, is_unlimited.wait_for(|it| *it)).await);
        }
        return;
    }
    tracing::info!(
        "handing over the jobs with automatic failover; a second signal exits immediately"
    );
    node.announce(LEAVING, true);
    let started = boot_time();
    let mut responded = started;
    while boot_time() < (started + HANDOVER_TIMEOUT).min(responded + LEADER_TIMEOUT) {
        let call = cx.call_leader::<bool>("fence/leave", &(), REQUEST_TIMEOUT);
        match tokio::time::timeout(REQUEST_TIMEOUT + RETRY_INTERVAL, call).await {
            Ok(Ok(true)) => return,
            Ok(Ok(false)) => responded = boot_time(),
            Ok(Err(error))
                if feed::is_unsupported(&error)
                    || error.kind == stead_sys::error::ErrorKind::NotFound =>
            {
                break;
            }
            Ok(Err(_)) | Err(_) => {}
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    tracing::warn!("no leader has confirmed the handover of the jobs with automatic failover");
}
