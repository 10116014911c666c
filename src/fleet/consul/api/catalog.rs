//! Reads below `/v1/catalog/` and `/v1/health/`.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use stead_model::Index;
use stead_model::consul::{
    AgentService, CatalogNode, HealthCheck, HealthStatus, NodeServices, Query, Response,
    ServiceEntry,
};

use super::call::Call;
use super::reply::{Failure, Reply};

/// Number of services that a filtered list reads at a time.
const CONCURRENT_READS: usize = 4;

pub(super) async fn datacenters(call: &Call<'_>) -> Reply {
    let (_, names) = result_of!(Datacenters, call.read(Query::Datacenters, 0));
    call.json(&names)
}

pub(super) async fn nodes(call: &Call<'_>) -> Reply {
    let (index, mut nodes) = result_of!(Nodes, call.watch(Query::Nodes));
    nodes.retain(|node| has_node_meta(call, node));
    call.indexed(index, &call.filter(nodes, |node| json!(node))?)
}

pub(super) async fn node(call: &Call<'_>, name: &str) -> Reply {
    let (index, node) = watch_node(call, name).await?;
    call.indexed(index, &node)
}

pub(super) async fn node_services(call: &Call<'_>, name: &str) -> Reply {
    let (index, node) = watch_node(call, name).await?;
    let as_list = |NodeServices { node, services }| json!({ "Node": node, "Services": services.into_values().collect::<Vec<_>>() });
    call.indexed(index, &node.map(as_list))
}

async fn watch_node(call: &Call<'_>, name: &str) -> Result<(Index, Option<NodeServices>), Failure> {
    let (index, found) = result_of!(Node, call.watch(Query::Node(name.to_owned())));
    let Some(NodeServices { node, services }) = found.map(|found| *found) else {
        return Ok((index, None));
    };
    Ok((index, Some(NodeServices { node, services: filter_services(call, services)? })))
}

pub(super) fn filter_services(
    call: &Call<'_>,
    services: BTreeMap<String, AgentService>,
) -> Result<BTreeMap<String, AgentService>, Failure> {
    let kept = call.filter(Vec::from_iter(services), |(_, service)| filter_view(service))?;
    Ok(kept.into_iter().collect())
}

pub(super) async fn services(call: &Call<'_>) -> Reply {
    if call.has("node-meta") || call.text("filter").is_some() {
        return filtered_services(call).await;
    }
    let (index, names) = result_of!(Services, call.watch(Query::Services));
    call.indexed(index, &names)
}

/// Lists the services that have a matching instance. The checks change with every instance.
async fn filtered_services(call: &Call<'_>) -> Reply {
    let (index, checks) = result_of!(Checks, call.watch(Query::Checks));
    let mut names: BTreeSet<_> = checks.into_iter().map(|check| check.service_name).collect();
    names.remove("");
    let reads: Vec<_> = names.into_iter().map(|name| call.read(Query::Service(name), 0)).collect();
    let results: Vec<_> = stream::iter(reads).buffered(CONCURRENT_READS).try_collect().await?;
    let mut entries = Vec::new();
    for (_, result) in results {
        let Response::Service(found) = result else { return Err(Failure::mismatch()) };
        entries.extend(found.into_iter().filter(|entry| has_node_meta(call, &entry.node)));
    }
    let mut found: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for ServiceEntry { service, .. } in call.filter(entries, flat_filter_view)? {
        found.entry(service.service).or_default().extend(service.tags);
    }
    call.indexed(index, &found)
}

pub(super) async fn service(call: &Call<'_>, name: &str) -> Reply {
    let (index, entries) = watch_service(call, name).await?;
    let entries = call.filter(entries, flat_filter_view)?;
    call.indexed(index, &entries.iter().map(flat).collect::<Vec<_>>())
}

pub(super) async fn health(call: &Call<'_>, name: &str) -> Reply {
    let is_passing_only = call.flag("passing")?;
    let (index, mut entries) = watch_service(call, name).await?;
    entries.retain(|entry| !is_passing_only || entry.status() == HealthStatus::Passing);
    let view = |ServiceEntry { node, service, checks }: &ServiceEntry| json!({ "Node": node, "Service": filter_view(service), "Checks": checks });
    call.indexed(index, &call.filter(entries, view)?)
}

/// Responds with an empty list, for gateways and for callers outside the service mesh.
pub(super) async fn mesh_instances(call: &Call<'_>) -> Reply {
    call.indexed(call.watch(Query::Datacenters).await?.0, &json!([]))
}

pub(super) async fn checks(
    call: &Call<'_>,
    is_selected: &(dyn Fn(&HealthCheck) -> bool + Sync),
) -> Reply {
    let (index, mut checks) = result_of!(Checks, call.watch(Query::Checks));
    checks.retain(is_selected);
    if call.has("node-meta") {
        let (_, mut nodes) = result_of!(Nodes, call.read(Query::Nodes, 0));
        nodes.retain(|node| has_node_meta(call, node));
        checks.retain(|check| nodes.iter().any(|node| node.node == check.node));
    }
    call.indexed(index, &call.filter(checks, |check| json!(check))?)
}

/// Returns the instances that have every `tag` and `node-meta` of the request.
pub(super) async fn watch_service(
    call: &Call<'_>,
    name: &str,
) -> Result<(Index, Vec<ServiceEntry>), Failure> {
    let (index, mut entries) = result_of!(Service, call.watch(Query::Service(name.to_owned())));
    entries.retain(|ServiceEntry { node, service, .. }| {
        let has_tag = |tag: &str| service.tags.iter().any(|own| own.eq_ignore_ascii_case(tag));
        call.all("tag").all(has_tag) && has_node_meta(call, node)
    });
    Ok((index, entries))
}

fn has_node_meta(call: &Call<'_>, node: &CatalogNode) -> bool {
    call.all("node-meta").all(|pair| {
        let (key, value) = pair.split_once(':').unwrap_or((pair, ""));
        node.meta.get(key).is_some_and(|own| own == value)
    })
}

/// Returns a service with the empty fields that its JSON omits, which a filter may still name.
fn filter_view(service: &AgentService) -> Value {
    let mut view = json!(service);
    view["Kind"] = json!("");
    view["TaggedAddresses"] = json!(service.tagged_addresses);
    view
}

fn flat_filter_view(entry: &ServiceEntry) -> Value {
    let mut view = flat(entry);
    view["ServiceTaggedAddresses"] = json!(entry.service.tagged_addresses);
    view
}

/// Returns an instance in the form of `/v1/catalog/service/`.
pub(super) fn flat(ServiceEntry { node, service, .. }: &ServiceEntry) -> Value {
    let mut flat = json!({
        "ID": node.id,
        "Node": node.node,
        "Address": node.address,
        "Datacenter": node.datacenter,
        "TaggedAddresses": node.tagged_addresses,
        "NodeMeta": node.meta,
        "ServiceKind": "",
        "ServiceID": service.id,
        "ServiceName": service.service,
        "ServiceTags": service.tags,
        "ServiceAddress": service.address,
        "ServiceWeights": service.weights,
        "ServiceMeta": service.meta,
        "ServicePort": service.port,
        "ServiceEnableTagOverride": service.enable_tag_override,
        "ServiceProxy": { "MeshGateway": {}, "Expose": {} },
        "ServiceConnect": {},
        "CreateIndex": service.create_index,
        "ModifyIndex": service.modify_index,
    });
    if !service.tagged_addresses.is_empty() {
        flat["ServiceTaggedAddresses"] = json!(service.tagged_addresses);
    }
    flat
}
