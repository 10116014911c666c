//! Selects the IPv4 subnet of the node's bridge.
//!
//! The servers assign each node a subnet that no other node has, in the response to its
//! registration. The node stores it, and uses it from the first moment when no task depends on
//! another one. A configured subnet, and that of a node without `safe_defaults`, never changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use stead_model::Node;
use stead_network::NetworkPlan;
use stead_network::ipam::Subnet4;
use stead_network::types::Attachment;
use stead_sys::fs::write_atomic;
use stead_sys::tasks::blocking;

use super::config::ClientConfig;
use super::context::ClientContext;
use super::journal::{AllocRow, Recovered};
use super::upstream::{Lease, UpstreamError};

/// Node attribute with the subnet that the bridge has now.
pub const ACTIVE: &str = stead_model::address_scope::BRIDGE_SUBNET;
/// Node attribute with the bridge's address.
pub const GATEWAY: &str = "unique.stead.bridge.gateway";
/// Nomad's name for [`GATEWAY`].
pub const DOCKER_GATEWAY: &str = "driver.docker.bridge_ip";
/// Node attribute with the subnet that is reserved for the node. In a registration it is the
/// node's preference.
pub const ASSIGNED: &str = "unique.stead.bridge.assigned_subnet";
/// Node attribute that is present if the servers must not assign another subnet.
pub const FIXED: &str = "unique.stead.bridge.fixed";
/// Node attribute that is present if the agent started with a bridge in the assigned subnet.
#[doc(hidden)]
pub const OCCUPIED: &str = "unique.stead.bridge.occupied";

/// Name of the file with the assigned subnet, in the state directory.
const FILE: &str = "bridge-subnet";

/// The servers' decision on a node's subnet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// The subnet that is reserved for the node.
    pub subnet: Subnet4,
    /// Name of another node that has an overlapping subnet.
    #[serde(default)]
    pub shared_with: Option<String>,
}

/// Sets the subnet in `config` at start-up, and returns the node attributes that describe it.
pub(crate) fn restore(
    config: &mut ClientConfig,
    recovered: &Recovered,
) -> BTreeMap<String, String> {
    let Some(network) = &mut config.network else { return BTreeMap::new() };
    let configured = network.settings.subnet_v4;
    let is_configured = config.has_configured_subnet || configured != Subnet4::DEFAULT;
    let (mut assigned, mut attributes) = (configured, BTreeMap::new());
    if !is_configured {
        let stored = std::fs::read_to_string(config.state_dir.join(FILE)).unwrap_or_default();
        assigned = stored.trim().parse().unwrap_or(configured);
        // After a reboot the journal still has plans, but their namespaces are gone.
        let rows = recovered.allocs.values().map(|(row, _)| row);
        let in_use = rows.filter(|row| !row.ended && !row.doomed).find_map(subnet_of);
        network.settings.subnet_v4 = in_use.filter(|_| network.is_left()).unwrap_or(assigned);
        if network.is_left() && network.settings.subnet_v4 == assigned {
            attributes.insert(OCCUPIED.to_owned(), "true".to_owned());
        }
    }
    describe(&mut attributes, network.settings.subnet_v4, assigned);
    if is_configured || !config.safe_defaults {
        attributes.insert(FIXED.to_owned(), "true".to_owned());
    }
    attributes
}

fn subnet_of(row: &AllocRow) -> Option<Subnet4> {
    let plan: NetworkPlan = stead_sys::json::from_value(row.network.clone()?).ok()?;
    let Attachment::Bridge { v4, .. } = plan.attachment else { return None };
    format!("{}/{}", v4.address, v4.prefix).parse().ok()
}

fn describe(attributes: &mut BTreeMap<String, String>, active: Subnet4, assigned: Subnet4) {
    attributes.insert(ACTIVE.to_owned(), active.to_string());
    attributes.insert(GATEWAY.to_owned(), active.gateway().to_string());
    attributes.insert(DOCKER_GATEWAY.to_owned(), active.gateway().to_string());
    attributes.insert(ASSIGNED.to_owned(), assigned.to_string());
}

/// Registers the node, and applies the assigned subnet before any new allocation can start.
pub(crate) async fn register(
    client: &ClientContext,
    node: Arc<Node>,
) -> Result<Lease, UpstreamError> {
    let (lease, assignment) = client.upstream.register_with_subnet(node).await?;
    if let Some(assignment) = assignment {
        adopt(client, assignment).await;
    }
    Ok(lease)
}

/// Checks the subnet before the first allocation of a new state starts. A node that has joined or
/// was restored with it may have running tasks in the subnet.
pub(crate) async fn renew(client: &ClientContext) {
    let node = Arc::clone(&client.node.borrow());
    let is_sent = register(client, Arc::clone(&node)).await.is_ok();
    // The registration may have overwritten a newer one.
    client.node_out.send_if_modified(|newest| !is_sent || !Arc::ptr_eq(newest, &node));
}

async fn adopt(client: &ClientContext, assignment: Assignment) {
    let Assignment { subnet, shared_with } = assignment;
    let node = Arc::clone(&client.node.borrow());
    let read = |name: &str| node.attributes.get(name)?.parse::<Subnet4>().ok();
    let (Some(before), Some(stored)) = (read(ACTIVE), read(ASSIGNED)) else { return };
    if stored != subnet {
        let path = client.settings.state_dir.join(FILE);
        let store = move || write_atomic(&path, format!("{subnet}\n").as_bytes(), 0o644);
        if let Err(error) = blocking(store).await {
            tracing::warn!(%error, "failed to store the assigned bridge subnet");
        }
    }
    let active =
        if before == subnet || client.networks.use_subnet(subnet).await { subnet } else { before };
    if (active, subnet) != (before, stored) {
        client.node_out.send_modify(|node| {
            describe(&mut Arc::make_mut(node).attributes, active, subnet);
        });
    }
    let message = match shared_with {
        _ if active != subnet => format!(
            "Bridge subnet {active} also belongs to another node; this node moves to {subnet} at \
             its next reboot, or when its agent restarts after a drain"
        ),
        Some(other) => format!(
            "Bridge subnet {subnet} overlaps that of node {other}, whose allocation addresses are \
             therefore hidden from tasks here; set `safe_defaults = true`, and remove or change \
             `bridge_network_subnet`"
        ),
        None => return,
    };
    if node.events.iter().all(|event| event.message != message) {
        client.emit_node_event(&message);
    }
}
