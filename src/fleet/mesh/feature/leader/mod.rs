//! The leader's side: stores the settings and the nodes' announcements, and serves the feed.

pub(super) mod status;

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::json;
use stead_client::bridge_subnet::{ACTIVE, ASSIGNED};
use stead_feature::feed::{caller, serve};
use stead_feature::{Store, decode, fail, respond};
use stead_http::feature_api::{FeatureRequest, FeatureResponse};
use stead_http::node_api::NodeApiResult;
use stead_model::{Node, NodeId, NodeStatus};
use stead_state::Table;
use stead_sys::error::ErrorKind;
use stead_sys::sort::Order as _;

use super::Mesh;
use crate::plan::{Announcement, Catalog, ClusterSettings, Directory, Entry, Record};

const SETTINGS: &str = "mesh/settings";
/// Prefix of the records, which the node's ID follows.
const RECORDS: &str = "mesh/nodes/";

fn path(node: &NodeId) -> String {
    format!("{RECORDS}{node}")
}

/// Returns whether agents on other hosts can join this server.
pub(super) fn accepts_other_hosts(mesh: &Mesh) -> bool {
    mesh.config.rpc_bind.is_some_and(|address| !address.is_loopback())
}

fn settings(store: &Store) -> NodeApiResult<ClusterSettings> {
    Ok(store.get(SETTINGS)?.unwrap_or_default())
}

/// Reads the settings, the nodes and their records.
pub(super) fn directory(mesh: &Mesh, store: &Store) -> NodeApiResult<Directory> {
    let (state, mut records) = (store.0.state(), store.list::<Record>(RECORDS)?);
    let mut nodes: Vec<&Node> = state.nodes().map(|node| &**node).collect();
    nodes.order_by_key(|node| node.create_index);
    let entry = |node: &Node| {
        // A new node reports the default subnet until it has adopted its own.
        let subnet = node.attributes.get(ACTIVE);
        let settled = subnet.filter(|_| subnet == node.attributes.get(ASSIGNED));
        Entry {
            id: node.id.clone(),
            name: node.name.clone(),
            is_down: matches!(node.status, NodeStatus::Down | NodeStatus::Disconnected),
            bridge: settled.and_then(|text| text.parse().ok()),
            record: records
                .remove(&path(&node.id))
                .filter(|it| it.registered_at == node.create_index),
        }
    };
    Ok(Directory {
        settings: settings(store)?,
        is_on_by_default: mesh.config.is_on_by_default,
        nodes: nodes.into_iter().map(entry).collect(),
        bypass_ports: bypass_ports(mesh, store),
    })
}

/// Returns the configured ports and those of the servers. A client cannot add one.
fn bypass_ports(mesh: &Mesh, store: &Store) -> Vec<u16> {
    let mut ports: BTreeSet<u16> = mesh.config.mesh.bypass_ports.iter().copied().collect();
    for server in store.0.raft().members() {
        let port = |address: &String| address.rsplit_once(':')?.1.parse::<u16>().ok();
        let addresses = [&server.member.address, &server.member.http_address];
        ports.extend(addresses.into_iter().filter_map(port).filter(|port| *port != 0));
    }
    ports.into_iter().collect()
}

/// Serves a node's blocking query.
pub(super) async fn feed(
    mesh: &Mesh,
    request: FeatureRequest<'_>,
) -> NodeApiResult<FeatureResponse> {
    let (store, id) = (mesh.cx.store()?, caller(&request));
    if !accepts_other_hosts(mesh) {
        return serve(&store, request, &[], || Ok(Catalog::default())).await;
    }
    let read = || {
        // A cluster without a mesh does not pay for reading all nodes.
        let is_off = !settings(&store)?.enabled.unwrap_or(mesh.config.is_on_by_default);
        Ok(if is_off { Catalog::default() } else { directory(mesh, &store)?.catalog(&id) })
    };
    serve(&store, request, &[Table::Nodes, Table::Variables], read).await
}

/// Stores a node's announcement, and the default once the announcements have decided it.
pub(super) async fn announce(
    mesh: &Mesh,
    request: FeatureRequest<'_>,
) -> NodeApiResult<FeatureResponse> {
    let (store, id) = (mesh.cx.store()?, caller(&request));
    let announcement: Announcement = decode(request.body)?;
    let _writing = mesh.writing.lock().await;
    let before = directory(mesh, &store)?;
    if before.is_enabled() == Some(false) {
        return respond(&json!({}));
    }
    if let Some(reason) = before.refusal(&id, &announcement) {
        return Err(fail(ErrorKind::Invalid, format!("failed to join the mesh: {reason}")));
    }
    let state = store.0.state();
    let node =
        state.node(&id).ok_or_else(|| fail(ErrorKind::Conflict, "node is not registered"))?;
    let previous = before.node(&id).and_then(|entry| entry.record.as_ref());
    let record = Record::new(previous, announcement, node.create_index, state.index());
    if previous != Some(&record) {
        store.put(&path(&id), &record).await?;
    }
    let after = directory(mesh, &store)?;
    let decided = ClusterSettings { enabled: after.is_enabled(), ..after.settings };
    if decided != after.settings {
        store.put(SETTINGS, &decided).await?;
    }
    delete_records(&store, |id| after.node(id).is_none()).await?;
    respond(&json!({}))
}

async fn delete_records(
    store: &Store,
    is_obsolete: impl Fn(&NodeId) -> bool + Send + Sync,
) -> NodeApiResult<()> {
    let records: BTreeMap<String, Record> = store.list(RECORDS)?;
    for path in records.keys() {
        if is_obsolete(&NodeId::from(path.trim_start_matches(RECORDS))) {
            store.delete(path).await?;
        }
    }
    Ok(())
}

/// The body of `PUT /v1/mesh/config`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Change {
    enabled: bool,
}

/// Turns the mesh on or off.
pub(super) async fn configure(
    mesh: &Mesh,
    request: FeatureRequest<'_>,
) -> NodeApiResult<FeatureResponse> {
    let expected = "invalid request body: expected {\"Enabled\": true} or {\"Enabled\": false}";
    let Change { enabled } =
        decode(request.body).map_err(|_| fail(ErrorKind::Invalid, expected))?;
    let store = mesh.cx.store()?;
    let _writing = mesh.writing.lock().await;
    let before = directory(mesh, &store)?;
    if enabled && before.is_enabled() == Some(false) {
        // Nodes do not announce their changes while the mesh is off.
        delete_records(&store, |_| true).await?;
    }
    store.put(SETTINGS, &ClusterSettings { enabled: Some(enabled), ..before.settings }).await?;
    respond(&json!({ "Enabled": enabled }))
}

/// Makes all nodes replace their keys.
pub(super) async fn rotate(mesh: &Mesh) -> NodeApiResult<FeatureResponse> {
    let store = mesh.cx.store()?;
    let _writing = mesh.writing.lock().await;
    let before = directory(mesh, &store)?;
    if before.is_enabled() != Some(true) {
        return Err(fail(ErrorKind::Conflict, "the mesh is off; hint: run `stead mesh enable`"));
    }
    let generation = before.settings.generation.wrapping_add(1);
    store.put(SETTINGS, &ClusterSettings { generation, ..before.settings }).await?;
    respond(&json!({}))
}
