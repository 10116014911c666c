//! Reads below `/v1/agent/`. The agent's services and checks are those of its node in the catalog.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use serde_json::{Value, json};
use stead_model::consul::{CatalogNode, HealthStatus, NodeServices, Query};

use super::call::Call;
use super::catalog::filter_services;
use super::reply::{Failure, Reply};

/// The version of Consul whose API this is. Nodes report the same one as `consul.version`.
const VERSION: &str = "1.8.0";
const GOSSIP_PORT: u16 = 8301;
/// Member states of Consul's gossip.
const ALIVE: u8 = 1;
const FAILED: u8 = 4;

/// Returns the agent's node. A node that has not registered yet has only a name.
pub(super) async fn own_node(call: &Call<'_>) -> Result<NodeServices, Failure> {
    let agent = &call.api.agent;
    let (_, found) = result_of!(Node, call.read(Query::Node(agent.name.clone()), 0));
    let mut own = found.map(|found| *found).unwrap_or_default();
    own.node.node.clone_from(&agent.name);
    own.node.datacenter.clone_from(&agent.datacenter);
    Ok(own)
}

pub(super) async fn describe(call: &Call<'_>) -> Reply {
    let (node, is_server) = (own_node(call).await?.node, call.api.agent.is_server);
    call.json(&json!({
        "Config": {
            "Datacenter": node.datacenter,
            "PrimaryDatacenter": node.datacenter,
            "NodeName": node.node,
            "NodeID": node.id,
            "Revision": concat!("stead-", env!("CARGO_PKG_VERSION")),
            "Server": is_server,
            "Version": VERSION,
        },
        "DebugConfig": {},
        "Coord": null,
        "Member": member(&node, ALIVE, is_server),
        "Stats": {},
        "Meta": node.meta,
    }))
}

/// Lists the nodes that run an agent.
pub(super) async fn members(call: &Call<'_>) -> Reply {
    let (_, nodes) = result_of!(Nodes, call.read(Query::Nodes, 0));
    let (_, checks) = result_of!(Checks, call.read(Query::Checks, 0));
    let describe = |node: &CatalogNode| {
        let own = || checks.iter().filter(|check| check.node == node.node);
        let is_alive =
            own().find(|it| it.check_id == "serfHealth")?.status == HealthStatus::Passing;
        let is_server = own().any(|check| check.service_name == "nomad");
        Some(member(node, if is_alive { ALIVE } else { FAILED }, is_server))
    };
    call.json(&nodes.iter().filter_map(describe).collect::<Vec<_>>())
}

fn member(node: &CatalogNode, status: u8, is_server: bool) -> Value {
    json!({
        "Name": node.node,
        "Addr": node.address,
        "Port": GOSSIP_PORT,
        "Tags": {
            "build": format!("{VERSION}:"),
            "dc": node.datacenter,
            "id": node.id,
            "role": if is_server { "consul" } else { "node" },
            "segment": "",
            "vsn": "2",
        },
        "Status": status,
    })
}

pub(super) async fn services(call: &Call<'_>) -> Reply {
    let mut services = own_node(call).await?.services;
    // In Consul, the servers register this service, so no agent has it.
    services.remove("consul");
    call.json(&filter_services(call, services)?)
}

pub(super) async fn service(call: &Call<'_>, id: &str) -> Reply {
    let unknown = || Failure::new(StatusCode::NOT_FOUND, format!("unknown service ID: {id}"));
    call.json(own_node(call).await?.services.get(id).ok_or_else(unknown)?)
}

pub(super) async fn checks(call: &Call<'_>) -> Reply {
    let (_, mut checks) = result_of!(Checks, call.read(Query::Checks, 0));
    checks.retain(|check| check.node == call.api.agent.name && check.check_id != "serfHealth");
    let checks = call.filter(checks, |check| json!(check))?;
    call.json(&checks.iter().map(|check| (&check.check_id, check)).collect::<BTreeMap<_, _>>())
}
