//! `/v1/volumes?type=csi` and `/v1/volume/csi/<id>`.

use axum::body::Bytes;
use axum::http::HeaderMap;
use serde::Deserialize;
use serde_json::{Value, json};
use stead_model::acl::Capability::{
    CsiListVolume, CsiMountVolume, CsiReadVolume, CsiRegisterPlugin, CsiWriteVolume, ListJobs,
    ReadJob,
};
use stead_model::acl::{Capability, Level, Permission};
use stead_model::csi::{self, Secrets, Volume, VolumeStub};
use stead_model::{Index, Job, NodeId};
use stead_server::PutCsiVolume;
use stead_state::records::RECORD_TOPIC;
use stead_state::{State, Table, Topic};

use super::host_volumes;
use super::view::{self, AllocStubOptions};
use crate::context::Context;
use crate::control::Resource;
use crate::error::HttpError;
use crate::query::Query;
use crate::request::path_id;
use crate::response::{self, HandlerResult};
use crate::{blocking_query, body};

/// Any of these capabilities lists volumes, at the provider too, and snapshots.
pub(crate) const LIST: &[Capability] = &[CsiListVolume, CsiReadVolume, CsiMountVolume, ListJobs];
/// Any of these capabilities reads a volume.
pub(crate) const READ: &[Capability] = &[CsiReadVolume, CsiMountVolume, ReadJob];
/// The capability that changes volumes and snapshots. It also needs `read` on `plugin`.
pub(crate) const WRITE: &[Capability] = &[CsiWriteVolume];
/// The capability that mounts and detaches volumes. It also needs `read` on `plugin`.
pub(crate) const MOUNT: &[Capability] = &[CsiMountVolume];

/// Maximum number of volumes or snapshots in one request.
pub(super) const MAX_BATCH: usize = 32;

/// The tables from which the status of a volume or plugin is derived.
const STATUS_TABLES: [Table; 3] = [Table::Nodes, Table::Jobs, Table::Allocs];

/// Body of a request to create or register volumes.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct PutRequest {
    volumes: Vec<Volume>,
}

/// Returns the topics that change a volume or plugin.
pub(super) fn topics() -> Vec<Topic> {
    STATUS_TABLES.map(Topic::Table).into_iter().chain([RECORD_TOPIC]).collect()
}

/// Returns the index of the last change that can affect a plugin.
pub(super) fn status_index(state: &State) -> Index {
    state.tables_index(&STATUS_TABLES)
}

fn volumes_index(state: &State) -> Index {
    let has_volumes = state.csi_volumes().next().is_some();
    state.records_index().max(if has_volumes { status_index(state) } else { 0 })
}

/// Parses `X-Nomad-CSI-Secrets`: `key=value` pairs, separated by commas.
pub(super) fn header_secrets(headers: &HeaderMap) -> Result<Secrets, HttpError> {
    let invalid = || {
        HttpError::bad_request("invalid X-Nomad-CSI-Secrets header: expected key=value,key=value")
    };
    let mut secrets = Secrets::default();
    for header in headers.get_all("x-nomad-csi-secrets") {
        let text = std::str::from_utf8(header.as_bytes()).map_err(|_| invalid())?;
        for pair in text.split(',').filter(|pair| !pair.is_empty()) {
            let (key, value) = pair.split_once('=').ok_or_else(invalid)?;
            secrets.0.insert(key.to_owned(), value.to_owned());
        }
    }
    Ok(secrets)
}

/// Requires the permissions to mount the job's CSI volumes and to run its plugins.
pub(super) fn authorize_job(query: &Query, job: &Job) -> Result<(), HttpError> {
    if job.task_groups.iter().flat_map(csi::requests).next().is_some() {
        query.require(Permission::In(&job.namespace, MOUNT))?;
        query.require(Permission::Plugin(Level::Read))?;
    }
    if job.task_groups.iter().any(csi::has_plugin) {
        query.require(Permission::In(&job.namespace, &[CsiRegisterPlugin]))?;
    }
    Ok(())
}

/// Returns the permission to list volumes in the request's namespace.
pub(super) fn list_permission(query: &Query) -> Permission<'_> {
    match query.namespace() {
        "*" => Permission::Somewhere(LIST),
        namespace => Permission::In(namespace, LIST),
    }
}

/// Returns the volumes that the request selects and its caller may list, whose IDs start with
/// `prefix`.
pub(super) fn visible(state: &State, query: &Query, prefix: &str) -> Vec<Volume> {
    let is_visible = |volume: &Volume| {
        query.selects_namespace(&volume.namespace)
            && volume.id.starts_with(prefix)
            && query.allows(Permission::In(&volume.namespace, LIST))
    };
    state.csi_volumes().filter(is_visible).collect()
}

/// `GET /v1/volumes?type=csi`. Authorizes the request itself.
pub(crate) async fn list(cx: &Context, query: &Query) -> HandlerResult {
    query.require(list_permission(query))?;
    let (plugin, node) = (query.non_empty("plugin_id"), query.non_empty("node_id"));
    let read = |state: &State| {
        let mut found = visible(state, query, query.text("prefix"));
        found.retain(|volume| {
            plugin.is_none_or(|plugin| volume.plugin_id == plugin)
                && node.is_none_or(|node| volume.attachments.contains_key(node))
        });
        let plugins = found.first().map(|_| state.csi_plugins()).unwrap_or_default();
        let row = |volume: Volume| {
            let (token, plugin) = (volume.key(), plugins.get(&volume.plugin_id));
            (token, volume.with_status(plugin).stub())
        };
        (volumes_index(state), found.into_iter().map(row).collect())
    };
    let filter_view = |stub: &VolumeStub| view::value(stub);
    blocking_query::typed_rows(cx, query, &topics(), read, filter_view, |_: &State, stub| stub)
        .await
}

/// Returns the JSON of a volume. Its allocations are listed only for a caller that may read jobs.
fn volume_view(state: &State, query: &Query, volume: Volume) -> Value {
    let plugin = state.csi_plugin(&volume.plugin_id);
    let mut volume = volume.with_status(plugin.as_ref());
    if query.allows(Permission::In(&volume.namespace, &[ReadJob])) {
        let options = AllocStubOptions { resources: false, task_states: true };
        let allocs = volume.claims.keys().filter_map(|id| state.alloc(id));
        volume.allocations = allocs.map(|alloc| view::alloc_stub(alloc, options)).collect();
    }
    view::value(&volume)
}

/// `GET /v1/volume/csi/<id>`.
pub(crate) async fn read(cx: &Context, query: &Query, id: &str) -> HandlerResult {
    let id = path_id(id);
    blocking_query::object(cx, query, &topics(), "volume not found", |state| {
        let volume = state.csi_volume(query.namespace(), &id);
        (volumes_index(state), volume.map(|volume| volume_view(state, query, volume)))
    })
    .await
}

/// Authorizes control of the selected volumes, in all namespaces.
pub(super) fn check_control(
    cx: &Context,
    query: &Query,
    is_selected: impl Fn(&Volume) -> bool,
) -> Result<(), HttpError> {
    let state = cx.state()?;
    let mut selected = state.csi_volumes().filter(is_selected);
    selected.try_for_each(|it| {
        query.require_control(&state, &it.namespace, &Resource::CsiVolume(it.id))
    })
}

/// Creates or registers the volumes in `body`, in order, and stops at the first failure.
async fn put(
    cx: &Context,
    query: &Query,
    body: &Bytes,
    create: bool,
) -> Result<(Index, Vec<Volume>), HttpError> {
    query.require(Permission::Plugin(Level::Read))?;
    let PutRequest { mut volumes } = body::decode_small(body)?;
    if volumes.is_empty() {
        return Err(HttpError::bad_request("missing volume definition").into_internal());
    }
    if volumes.len() > MAX_BATCH {
        let text = format!("request has {} volumes; the limit is {MAX_BATCH}", volumes.len());
        return Err(HttpError::bad_request(text));
    }
    for volume in &mut volumes {
        if volume.namespace.is_empty() {
            query.namespace().clone_into(&mut volume.namespace);
        }
        query.require(Permission::In(&volume.namespace, WRITE))?;
        // Only the provider knows the volume of a snapshot.
        let is_source = |other: &Volume| {
            !volume.snapshot_id.is_empty()
                || other.remote_id() == volume.remote_id()
                || other.remote_id() == volume.clone_id
        };
        let is_affected = |other: &Volume| {
            other.key() == volume.key() || (other.plugin_id == volume.plugin_id && is_source(other))
        };
        check_control(cx, query, is_affected)?;
    }
    let (server, is_operator) = (cx.server()?, query.allows(Permission::Management));
    let is_import = !create && query.flag("import", false)?;
    if is_import {
        query.require(Permission::Management)?;
    }
    let mut written = Vec::new();
    for volume in volumes {
        let result = if is_import {
            Box::pin(server.import_csi_volume(volume)).await
        } else {
            server.put_csi_volume(PutCsiVolume { volume, create, is_operator }).await
        };
        written.push(result?);
    }
    Ok((server.state().records_index(), written))
}

/// `PUT /v1/volume/csi/<id>` and, with `create`, `PUT /v1/volume/csi/<id>/create`. As in Nomad, the
/// IDs in the body count and the one in the path does not.
pub(crate) async fn write(
    cx: &Context,
    query: &Query,
    body: &Bytes,
    create: bool,
) -> HandlerResult {
    let (index, written) = put(cx, query, body, create).await?;
    let state = cx.state()?;
    let volumes: Vec<Value> =
        written.into_iter().map(|one| volume_view(&state, query, one)).collect();
    response::indexed(query, index, &json!({ "Volumes": volumes, "Warnings": "", "Index": index }))
}

/// `DELETE /v1/volume/csi/<id>`.
pub(crate) async fn deregister(cx: &Context, query: &Query, id: &str) -> HandlerResult {
    let (id, force) = (path_id(id), query.flag("force", false)?);
    Ok(response::empty(cx.server()?.deregister_csi_volume(query.namespace(), &id, force).await?))
}

/// `DELETE /v1/volume/csi/<id>/delete`.
pub(crate) async fn delete(
    cx: &Context,
    query: &Query,
    id: &str,
    headers: &HeaderMap,
) -> HandlerResult {
    query.require(Permission::Plugin(Level::Read))?;
    let (id, secrets) = (path_id(id), header_secrets(headers)?);
    let if_unused = host_volumes::if_unused(query)?;
    let users = cx.server()?.idle_csi_users(query.namespace(), &id, if_unused)?;
    host_volumes::refuse_users(&users, if_unused)?;
    Ok(response::empty(cx.server()?.delete_csi_volume(query.namespace(), &id, secrets).await?))
}

/// `DELETE /v1/volume/csi/<id>/detach?node=<id>`.
pub(crate) async fn detach(cx: &Context, query: &Query, id: &str) -> HandlerResult {
    query.require(Permission::Plugin(Level::Read))?;
    let node = query.non_empty("node").map(NodeId::from);
    let node = node.ok_or_else(|| HttpError::bad_request("detach requires node ID"))?;
    let done = cx.server()?.detach_csi_volume(query.namespace(), &path_id(id), &node).await?;
    Ok(response::empty(done))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_secrets_header_is_split_at_the_first_equals_sign() {
        let parse = |text: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("x-nomad-csi-secrets", text.parse().expect("a header value"));
            header_secrets(&headers)
                .map(|secrets| json!(secrets))
                .map_err(|error| error.text().to_owned())
        };
        assert_eq!(parse("a=1,key=dGVzdA=="), Ok(json!({"a": "1", "key": "dGVzdA=="})));
        assert_eq!(parse(""), Ok(json!({})));
        assert!(!parse("a=1,hunter2").unwrap_err().contains("hunter2"));
    }
}
