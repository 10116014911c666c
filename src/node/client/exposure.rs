//! Connects the port filter to the node: derives each port's audience, follows the addresses of the
//! cluster's nodes, and reports the effects of the host's firewall and the network's faults.
//!
//! `stead_model::exposure` holds the rules, and `stead_network` enforces them.

use std::net::Ipv4Addr;
use std::sync::Arc;

use stead_model::exposure::{
    Audience, FIREWALL_ATTRIBUTE, Filtering, NodeExposure, PUBLIC_NETWORK, PortPolicy,
};
use stead_model::resources::AllocatedPort;
use stead_model::{Allocation, Node, port_binding};
use stead_network::access::{AllocAccess, PortAccess};
use stead_network::drift;
use stead_network::firewall::FirewallEffect;
use stead_sys::error;
use stead_sys::tasks::TaskSet;
use tokio::sync::watch;

use super::alloc::{mixed, network};
use super::config::ClientConfig;
use super::context::ClientContext;
use super::run::AllocHandles;
use super::upstream::retry_after;

/// Returns the port policy that the node publishes.
pub(crate) fn policy(config: &ClientConfig) -> PortPolicy {
    let filtering = match (&config.network, config.safe_defaults) {
        (None, _) => Filtering::Unavailable,
        (Some(_), true) => Filtering::All,
        (Some(_), false) => Filtering::Predefined,
    };
    let ports = &config.ports;
    PortPolicy { filtering, default_scope: ports.default_scope, public_ports: ports.public.clone() }
}

/// Returns the audiences of all ports of `alloc`, including those that it shares with others.
pub(crate) fn access(alloc: &Allocation, node: &Node) -> AllocAccess {
    let exposure = NodeExposure::of(node);
    let access = |port: &AllocatedPort| {
        let is_static = alloc.static_ports().any(|other| other.label == port.label);
        let host_network = network::host_network(alloc, &port.label).unwrap_or_default();
        PortAccess {
            label: port.label.clone(),
            host_ip: port.host_ip.parse().unwrap_or_else(|_| Ipv4Addr::UNSPECIFIED.into()),
            host_port: port.value,
            audience: match port_binding::address(&port.label) {
                Some(only) if host_network == PUBLIC_NETWORK => Audience::Addresses(vec![only]),
                Some(_) => Audience::Private,
                None => exposure.audience(host_network, is_static.then_some(port.value)),
            },
        }
    };
    let ports = alloc.allocated_resources.shared.ports.iter().map(access).collect();
    AllocAccess { alloc_id: alloc.id.to_string(), ports }
}

/// Spawns the loops of this module. None of them wakes up while nothing changes, except for the
/// blocking queries for the other nodes' addresses and network members.
pub(crate) fn spawn(
    client: &Arc<ClientContext>,
    allocs: watch::Receiver<AllocHandles>,
    tasks: &TaskSet,
) {
    let (client, stop) = (Arc::clone(client), tasks.stop_token());
    tasks.spawn("exposure", async move {
        let loops = async {
            tokio::join!(
                follow_node(&client, &allocs),
                follow_peers(&client),
                super::isolation::follow_remote_members(&client),
                report_firewall(&client),
                report_faults(&client)
            );
        };
        // Cancel-safe: the next agent derives everything again.
        stop.run_until_cancelled(loops).await.unwrap_or_default();
    });
}

/// Updates the audiences when the node's addresses change.
async fn follow_node(client: &ClientContext, allocs: &watch::Receiver<AllocHandles>) {
    let mut changes = client.node.clone();
    while changes.changed().await.is_ok() {
        let node = Arc::clone(&changes.borrow_and_update());
        let handles = allocs.borrow().clone();
        let current: Vec<AllocAccess> = handles
            .values()
            .flat_map(|handle| {
                let alloc = Arc::clone(&handle.snapshot.borrow().alloc);
                let alloc = network::with_node_addresses(alloc, &node);
                let of_host = mixed::host_part(&alloc).map(|part| access(&part, &node));
                std::iter::once(access(&alloc, &node)).chain(of_host)
            })
            .collect();
        client.networks.update_access(current).await;
        super::undeclared_ports::follow(client, &node).await;
    }
}

fn needs_peers(node: &Node) -> bool {
    let exposure = NodeExposure::of(node);
    exposure.policy().filtering == Filtering::All && exposure.has_public_address()
}

/// Admits the other nodes to the ports that are advertised at a public address.
async fn follow_peers(client: &ClientContext) {
    let (mut node, mut known, mut failures) = (client.node.clone(), Vec::new(), 0);
    while node.wait_for(|node| needs_peers(node)).await.is_ok() {
        let id = node.borrow().id.clone();
        match client.upstream.peers(&id, known.clone()).await {
            Ok(peers) => {
                failures = 0;
                // A server that has applied this node's registration lists at least one address.
                if peers != known && !peers.is_empty() {
                    client.networks.set_peers(peers.clone()).await;
                }
                known = peers;
            }
            Err(error) => {
                tracing::debug!(error = %error::chain(&error), "failed to fetch the addresses of other nodes");
                failures += 1;
                tokio::time::sleep(retry_after(failures)).await;
            }
        }
    }
}

/// Publishes the firewall's effects as a node attribute, and raises an event if tasks are blocked.
async fn report_firewall(client: &ClientContext) {
    let mut changes = client.networks.firewall();
    // Recovery may already have probed the firewall.
    changes.mark_changed();
    while changes.changed().await.is_ok() {
        let effects = changes.borrow_and_update().clone();
        let summary: Vec<&str> = effects.iter().map(|effect| effect.summary()).collect();
        let summary = summary.join("; ");
        let is_changed = set_attribute(client, FIREWALL_ATTRIBUTE, &summary);
        let is_cut_off = effects.contains(&FirewallEffect::BlocksOutbound);
        set_fault(
            client,
            "firewall",
            if is_cut_off { "a firewall drops the test packet of a task" } else { "" },
        );
        if is_changed && effects.into_iter().any(FirewallEffect::is_blocking) {
            client.emit_node_event(&format!(
                "The host's firewall {summary}; run `stead doctor` on the node for the fix"
            ));
        }
    }
}

/// Publishes the faults of the bridge's network.
async fn report_faults(client: &ClientContext) {
    let mut faults = client.networks.faults.subscribe();
    faults.mark_changed();
    while faults.changed().await.is_ok() {
        let fault = faults.borrow_and_update().clone();
        if set_fault(client, "bridge", &fault) && !fault.is_empty() {
            client.emit_node_event(&format!("Network: {fault}"));
        }
    }
}

/// Publishes a fault for `doctor` and the alerts. Returns whether it has changed.
pub(crate) fn set_fault(client: &ClientContext, part: &str, fault: &str) -> bool {
    set_attribute(client, &format!("{}{part}", drift::ATTRIBUTE_PREFIX), fault)
}

/// Tells the scheduler if the `source` of a written bind mount is on a network share.
pub(crate) async fn note_share(
    client: &ClientContext,
    source: &std::path::Path,
    real: std::path::PathBuf,
) {
    use stead_model::bind_mount::SHARED_PATHS_ATTRIBUTE;
    let inspect = move || Ok::<_, std::io::Error>(crate::fingerprint::is_on_network_share(&real));
    if !stead_sys::tasks::blocking(inspect).await.unwrap_or(false) {
        return;
    }
    let entry = format!("{}:", source.display());
    client.node_out.send_if_modified(|node| {
        let known = node.attributes.get(SHARED_PATHS_ATTRIBUTE);
        let Some(all) = known.filter(|it| !it.contains(&format!(":{entry}"))) else { return false };
        let all = format!("{all}{entry}");
        Arc::make_mut(node).attributes.insert(SHARED_PATHS_ATTRIBUTE.to_owned(), all);
        true
    });
}

/// Sets a node attribute, or removes it if `value` is empty. Returns whether it has changed.
pub(crate) fn set_attribute(client: &ClientContext, name: &str, value: &str) -> bool {
    client.node_out.send_if_modified(|node| {
        if node.attributes.get(name).map_or("", String::as_str) == value {
            return false;
        }
        let attributes = &mut Arc::make_mut(node).attributes;
        attributes.remove(name);
        if !value.is_empty() {
            attributes.insert(name.to_owned(), value.to_owned());
        }
        true
    })
}
