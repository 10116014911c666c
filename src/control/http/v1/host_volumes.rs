//! `/v1/volumes`, `/v1/volume/host/…` and the claims of sticky volumes.

use axum::body::Bytes;
use serde::Deserialize;
use serde_json::{Value, json};
use stead_model::acl::{Capability, Permission};
use stead_model::host_volume::{HOLDS_DATA, HostVolume, TaskGroupClaim};
use stead_model::trash::MOUNTED_BY;
use stead_server::{DeleteHostVolume, HostVolumeAction, HostVolumeDeleted};
use stead_state::State;
use stead_state::records::RECORD_TOPIC;
use stead_sys::error::ErrorKind;
use stead_sys::sort::Order as _;

use super::csi_volumes;
use super::view::{self, AllocStubOptions};
use crate::context::Context;
use crate::control::Resource;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};
use crate::{blocking_query, body};

pub(crate) const READ: &[Capability] = &[Capability::HostVolumeRead];
pub(crate) const CREATE: &[Capability] = &[Capability::HostVolumeCreate];
pub(crate) const REGISTER: &[Capability] = &[Capability::HostVolumeRegister];
pub(crate) const DELETE: &[Capability] = &[Capability::HostVolumeDelete];

const NOT_FOUND: &str = "volume not found";

/// Body of `PUT /v1/volume/host/create` and `PUT /v1/volume/host/register`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct VolumeRequest {
    volume: Option<HostVolume>,
}

/// Returns the permission to read volumes in the request's namespace.
pub(super) fn read_permission(query: &Query) -> Permission<'_> {
    match query.namespace() {
        "*" => Permission::Somewhere(READ),
        namespace => Permission::In(namespace, READ),
    }
}

/// Returns the volumes that the request selects and its caller may read.
pub(super) fn visible<'a>(
    state: &'a State,
    query: &'a Query,
) -> impl Iterator<Item = HostVolume> + use<'a> {
    let volumes = state.host_volumes(query.namespace());
    volumes.filter(|volume| query.allows(Permission::In(&volume.namespace, READ)))
}

/// `GET /v1/volumes`.
pub(crate) async fn list(cx: &Context, query: &Query) -> HandlerResult {
    match query.text("type") {
        "host" => {}
        "csi" => return csi_volumes::list(cx, query).await,
        "" => return response::plain(query, &json!([])),
        _ => return Err(HttpError::not_found("resource not found")),
    }
    let (node, pool) = (query.non_empty("node_id"), query.non_empty("node_pool"));
    let prefix = query.text("prefix");
    let is_selected = |volume: &HostVolume| {
        (volume.id.starts_with(prefix) || volume.name.starts_with(prefix))
            && node.is_none_or(|node| volume.node_id.as_str() == node)
            && pool.is_none_or(|pool| volume.node_pool == pool)
    };
    let read = |state: &State| {
        let volumes = visible(state, query).filter(is_selected);
        let keyed = volumes.map(|volume| (page_key(&volume.namespace, &volume.id), volume));
        let mut rows: Vec<_> = keyed.collect();
        rows.order_by(|a, b| a.0.cmp(&b.0));
        (state.records_index(), rows)
    };
    let filter_view = |volume: &HostVolume| {
        let mut fields = view::value(volume);
        // A filter may name the fields that the JSON omits when they are empty.
        fields["Constraints"] = view::value(&volume.constraints);
        fields["Parameters"] = view::value(&volume.parameters);
        fields
    };
    let render = |_: &State, volume: HostVolume| volume.stub();
    blocking_query::typed_rows(cx, query, &[RECORD_TOPIC], read, filter_view, render).await
}

fn page_key(namespace: &str, id: &str) -> String {
    format!("{namespace}.{id}")
}

fn find(state: &State, query: &Query, id: &str) -> Option<HostVolume> {
    match query.namespace() {
        "*" => visible(state, query).find(|volume| volume.id == id),
        namespace => state.host_volume(namespace, id),
    }
}

/// `GET /v1/volume/host/<id>`.
pub(crate) async fn read(cx: &Context, query: &Query, id: &str) -> HandlerResult {
    blocking_query::object(cx, query, &[RECORD_TOPIC], NOT_FOUND, |state| {
        let Some(volume) = find(state, query, id) else { return (state.records_index(), None) };
        let options = AllocStubOptions { resources: false, task_states: true };
        let users = state.host_volume_users(&volume).into_iter();
        let users: Vec<Value> = users.map(|alloc| view::alloc_stub(alloc, options)).collect();
        let mut fields = view::value(&volume);
        if !users.is_empty() {
            fields["Allocations"] = users.into();
        }
        (volume.modify_index, Some(fields))
    })
    .await
}

/// `GET /v1/volume/host/<id>/usage`. Nomad has no such route.
pub(crate) async fn usage(cx: &Context, query: &Query, id: &str) -> HandlerResult {
    let server = cx.server()?;
    let volume = find(&server.state(), query, id).ok_or_else(|| HttpError::not_found(NOT_FOUND))?;
    let usage = server.host_volume_usage(&volume).await.map_err(|error| {
        HttpError::standard(ErrorKind::Unavailable, format!("failed to measure volume: {error}"))
    })?;
    response::plain(query, &usage)
}

/// `PUT /v1/volume/host/create`.
pub(crate) async fn create(cx: &Context, query: &Query, body: &Bytes) -> HandlerResult {
    write(cx, query, body, HostVolumeAction::Create, CREATE).await
}

/// `PUT /v1/volume/host/register`.
pub(crate) async fn register(cx: &Context, query: &Query, body: &Bytes) -> HandlerResult {
    write(cx, query, body, HostVolumeAction::Register, REGISTER).await
}

async fn write(
    cx: &Context,
    query: &Query,
    body: &Bytes,
    action: HostVolumeAction,
    needed: &'static [Capability],
) -> HandlerResult {
    let VolumeRequest { volume } = body::decode_small(body)?;
    let Some(mut volume) = volume else {
        return Err(HttpError::nomad(ErrorKind::Invalid, "missing volume definition"));
    };
    if volume.namespace.is_empty() {
        query.namespace().clone_into(&mut volume.namespace);
    }
    query.require(Permission::In(&volume.namespace, needed))?;
    let state = cx.state()?;
    for affected in state.host_volume(&volume.namespace, &volume.id).iter().chain([&volume]) {
        query.require_control(&state, &volume.namespace, &Resource::of_volume(affected))?;
    }
    let done = cx.server()?.put_host_volume(action, volume).await?;
    let result = json!({ "Index": done.index, "Volume": done.volume, "Warnings": done.warning });
    response::indexed(query, done.index, &result)
}

/// Returns the parameter that overrides whether a stopped job prevents the deletion of its volume.
pub(super) fn if_unused(query: &Query) -> Result<Option<bool>, HttpError> {
    query.non_empty("if_unused").map(|_| query.flag("if_unused", false)).transpose()
}

/// Fails if there are stopped `jobs` that mount a volume.
pub(super) fn refuse_users(jobs: &[String], if_unused: Option<bool>) -> Result<(), HttpError> {
    if jobs.is_empty() {
        return Ok(());
    }
    let noun = if jobs.len() == 1 { "job" } else { "jobs" };
    let mut text = format!("{MOUNTED_BY} the stopped {noun} {}", jobs.join(", "));
    if if_unused.is_none() {
        text.push_str(
            "; hint: back up any data that the jobs need; then run `stead job stop \
            -purge` first, or `stead volume delete -force`",
        );
    }
    Err(HttpError::standard(ErrorKind::Conflict, text))
}

/// `DELETE /v1/volume/host/<id>`. Nomad lacks three parameters: `if_empty` keeps a volume with data,
/// `if_unused` keeps one that a stopped job mounts, and `no_trash` deletes the data at once.
pub(crate) async fn delete(cx: &Context, query: &Query, id: &str) -> HandlerResult {
    let (force, if_empty) = (query.flag("force", false)?, query.flag("if_empty", false)?);
    let options = DeleteHostVolume { force, if_empty };
    let (server, no_trash) = (cx.server()?, query.flag("no_trash", false)?);
    let if_unused = if_unused(query)?.or_else(|| force.then_some(false));
    refuse_users(&server.idle_volume_users(query.namespace(), id, if_unused)?, if_unused)?;
    let result = server.trash_host_volume(query.namespace(), id, options, no_trash).await;
    let (deleted, entries) = result?;
    match deleted {
        HostVolumeDeleted::At(index) => {
            let mut result = json!({ "Index": index });
            if !entries.is_empty() {
                result["Trash"] = json!(entries);
            }
            response::indexed(query, index, &result)
        }
        HostVolumeDeleted::HoldsData(usage) => {
            let (size, files) = (stead_api::size::binary(usage.used_bytes), usage.files);
            let bound = if usage.partial { "at least " } else { "" };
            let noun = if files == 1 { "file or directory" } else { "files and directories" };
            let text = format!("{HOLDS_DATA}: {bound}{size} in {files} {noun}");
            Err(HttpError::standard(ErrorKind::Conflict, text))
        }
    }
}

/// `GET /v1/volumes/claims`.
pub(crate) async fn claims(cx: &Context, query: &Query) -> HandlerResult {
    let has = |key: &str, value: &str| query.non_empty(key).is_none_or(|wanted| wanted == value);
    let is_selected = |claim: &TaskGroupClaim| {
        query.allows(Permission::In(&claim.namespace, READ))
            && claim.id.starts_with(query.text("prefix"))
            && has("claim_id", &claim.id)
            && has("job_id", &claim.job_id)
            && has("task_group", &claim.task_group_name)
            && has("volume_name", &claim.volume_name)
    };
    blocking_query::rows(cx, query, &[RECORD_TOPIC], |state| {
        let claims = state.task_group_claims(query.namespace()).filter(is_selected);
        let keyed = claims.map(|one| (page_key(&one.namespace, &one.id), view::value(&one)));
        let mut rows: Vec<_> = keyed.collect();
        rows.order_by(|a, b| a.0.cmp(&b.0));
        (state.records_index(), rows)
    })
    .await
}

/// `DELETE /v1/volumes/claim/<id>`.
pub(crate) async fn delete_claim(cx: &Context, query: &Query, id: &str) -> HandlerResult {
    let index = cx.server()?.delete_task_group_claim(query.namespace(), id).await?;
    response::indexed(query, index, &json!({ "Index": index }))
}
