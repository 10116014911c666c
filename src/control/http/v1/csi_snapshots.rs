//! `/v1/volumes/snapshot` and `/v1/volumes/external`, which the storage provider serves.

use axum::body::Bytes;
use axum::http::HeaderMap;
use serde::Deserialize;
use stead_model::acl::{Level, Permission};
use stead_model::csi::{Snapshot, SnapshotList};
use stead_server::CsiPage;

use super::csi_volumes::{MAX_BATCH, check_control, header_secrets};
use crate::body;
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};

/// Body of `PUT /v1/volumes/snapshot`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct CreateRequest {
    snapshots: Vec<Snapshot>,
}

fn page(query: &Query) -> Result<CsiPage, HttpError> {
    let per_page = query.number("per_page")?.unwrap_or_default().max(0);
    Ok(CsiPage {
        plugin_id: query.text("plugin_id").to_owned(),
        per_page: i32::try_from(per_page).unwrap_or(i32::MAX),
        next_token: query.text("next_token").to_owned(),
    })
}

/// `GET /v1/volumes/external`.
pub(crate) async fn external(cx: &Context, query: &Query) -> HandlerResult {
    let list = cx.server()?.list_external_volumes(page(query)?).await;
    response::indexed(query, cx.state()?.index(), &list?)
}

/// `GET /v1/volumes/snapshot`.
pub(crate) async fn list(cx: &Context, query: &Query, headers: &HeaderMap) -> HandlerResult {
    let (page, secrets) = (page(query)?, header_secrets(headers)?);
    let list = cx.server()?.list_csi_snapshots(page, secrets).await;
    response::indexed(query, cx.state()?.index(), &list?)
}

/// `PUT /v1/volumes/snapshot`. Stops at the first failure.
pub(crate) async fn create(cx: &Context, query: &Query, body: &Bytes) -> HandlerResult {
    query.require(Permission::Plugin(Level::Read))?;
    let CreateRequest { snapshots } = body::decode_small(body)?;
    if !(1..=MAX_BATCH).contains(&snapshots.len()) {
        let text = format!("request has {} snapshots; expected 1 to {MAX_BATCH}", snapshots.len());
        return Err(HttpError::bad_request(text));
    }
    let mut created = SnapshotList::default();
    for snapshot in snapshots {
        body::check_name("snapshot name", &snapshot.name)?;
        let source = &snapshot.source_volume_id;
        check_control(cx, query, |it| it.namespace == query.namespace() && it.id == *source)?;
        let done = cx.server()?.create_csi_snapshot(query.namespace(), snapshot).await?;
        created.snapshots.push(done);
    }
    response::indexed(query, cx.state()?.index(), &created)
}

/// `DELETE /v1/volumes/snapshot`.
pub(crate) async fn delete(cx: &Context, query: &Query, headers: &HeaderMap) -> HandlerResult {
    query.require(Permission::Plugin(Level::Read))?;
    let (plugin, id) = (query.text("plugin_id"), query.text("snapshot_id"));
    // Only the provider knows the volume of a snapshot.
    check_control(cx, query, |it| it.plugin_id == plugin)?;
    let secrets = header_secrets(headers)?;
    cx.server()?.delete_csi_snapshot(plugin, id, secrets).await?;
    Ok(response::empty(cx.state()?.index()))
}
