//! Delays the stop of an allocation until no proxy sends it requests.
//!
//! ```text
//! its node ──RPC──▶ a server ──▶ every node: the table lacks it ─▶ its requests have finished
//! ```

use std::time::Duration;

use futures::future::join_all;
use stead_http::middleware::forward::Destination;
use stead_model::handover::{self, MAX_DRAIN_TIMEOUT};
use stead_model::{Allocation, NodeStatus, job_meta};
use stead_sys::backoff::Backoff;
use stead_sys::clock;
use tokio::time::timeout;

use super::Ingress;
use super::feed::may_route;
use super::feed::rpc::{self, Drain};
use super::node::controller::Applied;

/// Time for a controller to remove a deregistered allocation from its table.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for requests if the route has no other instance, so that waiting prolongs an outage.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay between two counts of the requests. It doubles with each count.
const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(250));

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn bounded(millis: u64) -> Duration {
    Duration::from_millis(millis).min(MAX_DRAIN_TIMEOUT.to_std())
}

/// Returns the longest time that the proxies take to respond to `drain`.
fn time_limit(drain: &Drain) -> Duration {
    bounded(drain.timeout_ms) + 2 * REMOVAL_TIMEOUT
}

impl Ingress {
    /// Drains an allocation of this node, if it may be behind a route.
    pub(super) async fn drain_own(&self, alloc: &Allocation) {
        let (Some(job), Some(group)) = (alloc.job.as_deref(), alloc.group()) else { return };
        // Other nodes may serve the route even if this one has the ingress disabled.
        let traefik = self.settings().traefik.is_some();
        let has_tags = group.all_services().any(|service| {
            may_route(&service.tags, traefik) || may_route(&service.canary_tags, traefik)
        });
        if !has_tags && !self.applied.borrow().has_served(alloc.id.as_str()) {
            return;
        }
        let limit = handover::drain_timeout(job, group).to_std();
        let is_explicit = job_meta::drain_timeout(job, group).is_set();
        let drain = Drain {
            alloc: alloc.id.clone(),
            timeout_ms: millis(limit),
            outage_timeout_ms: millis(if is_explicit { limit } else { limit.min(OUTAGE_TIMEOUT) }),
            all_nodes: true,
        };
        let through_server = async {
            let Some(node) = self.node.as_ref().filter(|_| self.server.is_none()) else { return };
            let (limit, request) = (time_limit(&drain), serde_json::json!(drain));
            // The server's own limit passes first, so that the connection is not taken for broken.
            let call = node.upstream().ingress_call(&alloc.node_id, rpc::DRAIN, request, 2 * limit);
            if let Ok(Err(error)) = timeout(limit, call).await {
                tracing::debug!(alloc = %alloc.id, %error, "ingress: failed to drain the allocation on other nodes");
            }
        };
        tokio::join!(self.drain(&drain), through_server);
    }

    /// Waits for this node's proxy, and on a server also for the others if `drain` selects them.
    pub(super) async fn drain(&self, drain: &Drain) {
        let relayed = &Drain { all_nodes: false, ..drain.clone() };
        let nodes = if drain.all_nodes { self.other_nodes() } else { Vec::new() };
        let ready = nodes.into_iter().filter(|node| node.status == NodeStatus::Ready);
        // A node that fails the request is unreachable, or of a release without an ingress.
        let calls = ready.filter_map(|node| {
            Some(self.others.as_ref()?.ask(Destination::Node(node), relayed.request()))
        });
        let calls: Vec<_> = calls.collect();
        let all = async {
            tokio::join!(self.drain_here(drain), join_all(calls));
        };
        timeout(time_limit(drain), all).await.unwrap_or_default();
    }

    async fn drain_here(&self, drain: &Drain) {
        if self.node.is_none() {
            return;
        }
        let (alloc, mut applied) = (drain.alloc.as_str(), self.applied.subscribe());
        let is_removed = |applied: &Applied| applied.index > 0 && !applied.routes_to(alloc);
        let removed = async { drop(applied.wait_for(is_removed).await) };
        timeout(REMOVAL_TIMEOUT, removed).await.unwrap_or_default();
        let departure = self.applied.borrow().departures.get(alloc).copied();
        let is_outage = departure.is_some_and(|departure| departure.is_outage);
        let limit = bounded(if is_outage { drain.outage_timeout_ms } else { drain.timeout_ms });
        let deadline = departure.map_or_else(clock::monotonic, |departure| departure.at) + limit;
        let mut delays = POLL_BACKOFF.start();
        while let Some(open) = self.proxy.status().await.in_flight.get(alloc).copied() {
            if clock::monotonic() >= deadline {
                tracing::info!(
                    alloc,
                    open,
                    "ingress: the drain timeout has passed with open requests"
                );
                return;
            }
            delays.sleep().await;
        }
    }
}
