//! Takes over the static ports of an allocation's predecessor, and waits for its connections.

use std::sync::Arc;
use std::time::Duration;

use stead_model::{Allocation, handover};
use stead_network::{Network, NetworkPlan};
use stead_sys::backoff::Backoff;
use stead_sys::error;

use super::handover::for_tasks;
use super::network;
use crate::context::ClientContext;
use crate::task::env::identity;
use crate::task::interpolate::Interpolator;

/// Delay before the first count of the predecessor's connections. It covers those that were being
/// established during the switch, and doubles with each count.
const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(500));

/// Time for which a promoted canary keeps the ports that its services were registered at. Templates
/// delay their `change_mode` by up to 5 seconds by default.
const CANARY_PORT_GRACE: Duration = Duration::from_secs(10);

async fn subsystem(client: &ClientContext) -> Result<&Network, String> {
    client.networks.opened().await.ok_or_else(|| "this agent has no bridge network".to_owned())
}

/// Publishes exactly the ports of `alloc`, and returns its new network plan.
pub(super) async fn move_ports(
    client: Arc<ClientContext>,
    alloc: Arc<Allocation>,
) -> Result<NetworkPlan, String> {
    let (node, region) = (Arc::clone(&client.node.borrow()), &client.settings.region);
    let env =
        alloc.job.as_ref().map(|job| identity(&alloc, job, &node, region)).unwrap_or_default();
    let request = network::request(&alloc, &Interpolator { node: &node, region, env: &env });
    let request = request.map_err(|error| error::chain(&error))?;
    let from = alloc.handover.as_ref().map_or("", |handover| handover.from.as_str());
    let moved = subsystem(&client).await?.move_ports(&request, from).await;
    moved.map(|status| status.plan).map_err(|error| error::chain(&error))
}

/// Waits until the predecessor has no open connections or the drain timeout has passed, then closes
/// the canary ports. Returns the final network plan.
pub(super) async fn drain(
    client: Arc<ClientContext>,
    alloc: Arc<Allocation>,
) -> Result<NetworkPlan, String> {
    // The next agent must not return the ports to a predecessor that is stopping.
    client.journal.commit(Vec::new()).await.map_err(|error| error::chain(&error))?;
    let permanent = for_tasks(&alloc);
    if let (Some(job), Some(group), Some(from)) = (&alloc.job, alloc.group(), &alloc.handover) {
        let timeout = handover::drain_timeout(job, group).to_std();
        let closed = connections_closed(subsystem(&client).await?, from.from.as_str());
        let has_canary_ports = permanent.allocated_resources != alloc.allocated_resources;
        let is_registered = has_canary_ports && group.all_services().next().is_some();
        let grace = if is_registered { CANARY_PORT_GRACE } else { Duration::ZERO };
        let (drained, ()) =
            tokio::join!(tokio::time::timeout(timeout, closed), tokio::time::sleep(grace));
        if drained.is_err() {
            tracing::info!(alloc = %from.from, "stopping allocation with open connections: the drain timeout has passed");
        }
    }
    move_ports(client, permanent).await
}

/// Polls, because the kernel has no notification for this. An error counts as open connections.
async fn connections_closed(subsystem: &Network, alloc_id: &str) {
    let mut delays = POLL_BACKOFF.start();
    loop {
        delays.sleep().await;
        if subsystem.inbound_connections(alloc_id).await.is_ok_and(|count| count == 0) {
            return;
        }
    }
}
