//! Describes this node for the leader, and sends the description.

use std::net::IpAddr;
use std::time::Duration;

use serde_json::Value;
use stead_client::{ClientEndpoint, bridge_subnet};
use stead_http::node_api::NodeApiResult;
use stead_model::exposure::{DEFAULT_NETWORK, NodeExposure};
use stead_sys::error::ErrorKind;
use tokio::sync::watch;

use crate::IpNet;
use crate::feature::{Config, Mesh};
use crate::plan::{self, Announcement, Key, Offer};

/// The reason of a node whose traffic Tailscale encrypts instead.
pub(crate) const ON_TAILSCALE: &str = "it advertises its services on Tailscale";

const PATH: &str = "mesh/announce";
const TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which an announcement is repeated until the feed has it.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the reason why the configuration keeps the node out of the mesh, if it does.
pub(super) fn exclusion(config: &Config) -> Option<&'static str> {
    if !config.mesh.enabled {
        return Some("its configuration has `mesh { enabled = false }`");
    }
    config.bridge.is_none().then_some("its agent does not run as root")
}

/// Returns the announcement of the node as it is now.
pub(crate) fn describe(mesh: &Mesh, client: &ClientEndpoint, key: Option<&Key>) -> Announcement {
    let offer = offer(&mesh.config, client, key).map_err(str::to_owned);
    Announcement { is_on_by_default: mesh.config.is_on_by_default, offer }
}

fn offer(
    config: &Config,
    client: &ClientEndpoint,
    key: Option<&Key>,
) -> Result<Offer, &'static str> {
    if let Some(reason) = exclusion(config) {
        return Err(reason);
    }
    let key = key.ok_or("it failed to store a key")?;
    let (node, links) = (client.node(), stead_network::host_links().unwrap_or_default());
    let mut advertised = NodeExposure::of(&node).addresses(DEFAULT_NETWORK);
    let others = node.node_resources.node_networks.iter().flat_map(|network| &network.addresses);
    advertised.extend(others.filter_map(|one| one.address.parse::<IpAddr>().ok()));
    if advertised.first().is_some_and(|default| plan::is_on_tailscale(*default, &links)) {
        return Err(ON_TAILSCALE);
    }
    let addresses = plan::host_addresses(&advertised, &links);
    if addresses.is_empty() {
        return Err("it advertises no address that other hosts can reach");
    }
    let rpc = config.rpc_advertise.map(|it| it.ip());
    let endpoints = match config.mesh.advertise {
        Some(endpoint) => vec![endpoint],
        None => plan::endpoints(&addresses, rpc, &links, config.mesh.port),
    };
    let v4 = node.attributes.get(bridge_subnet::ACTIVE).cloned();
    let v6 = client.bridge_subnet_v6().map(|subnet| subnet.to_string());
    Ok(Offer {
        public_key: key.secret.public_key(),
        key_created_at: key.created_at,
        generation: key.generation,
        endpoints,
        addresses,
        subnets: v4.into_iter().chain(v6).filter_map(|text| text.parse::<IpNet>().ok()).collect(),
    })
}

async fn send(mesh: &Mesh, announcement: &Announcement) -> NodeApiResult<()> {
    mesh.cx.call_leader::<Value>(PATH, announcement, TIMEOUT).await.map(drop)
}

/// Sends the announcement in `pending` while there is one. Returns when its sender is dropped.
pub(crate) async fn run(
    mesh: &Mesh,
    client: &ClientEndpoint,
    mut pending: watch::Receiver<Option<Announcement>>,
) {
    loop {
        let next = pending.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
        let Some(announcement) = next else { return };
        match send(mesh, &announcement).await {
            Ok(()) => {}
            Err(error) if error.kind == ErrorKind::Invalid => {
                client.report_node_event(&format!("Mesh: {}", error.text));
            }
            Err(error) => tracing::debug!(error = error.text, "mesh: failed to announce the node"),
        }
        drop(tokio::time::timeout(RETRY_INTERVAL, pending.changed()).await);
    }
}

/// Announces that the node has left the mesh.
pub(crate) async fn withdraw(mesh: &Mesh) -> NodeApiResult<()> {
    let offer = Err("it has ended its tasks".to_owned());
    send(mesh, &Announcement { is_on_by_default: mesh.config.is_on_by_default, offer }).await
}
