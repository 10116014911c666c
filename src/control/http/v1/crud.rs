//! Shared handlers for namespaces and node pools, which are stored as JSON rows.

use base64::Engine as _;
use serde_json::{Value, json};
use sha2::Digest as _;
use stead_model::acl::Permission;
use stead_model::acl::rules::NodePoolCapability;
use stead_state::command::RowTable;
use stead_state::{RowKey, Table, Topic};
use stead_sys::error::{self, ErrorKind};

use crate::blocking_query;
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};

/// Adds the fields that Nomad always includes in a namespace or node pool.
fn view(table: RowTable, row: &Value) -> Value {
    let mut view = row.clone();
    let defaults = match table {
        RowTable::NodePools => json!({ "Hash": null, "NodeIdentityTTL": NODE_IDENTITY_TTL_NS }),
        RowTable::Namespaces => json!({
            "Hash": "",
            "ConsulConfiguration": null,
            "VaultConfiguration": null,
            "OptionalExtraClaims": null,
            "RequiredExtraClaims": null,
        }),
        RowTable::SchedulerConfig
        | RowTable::AutopilotConfig
        | RowTable::ScalingPolicies
        | RowTable::ScalingEvents
        | RowTable::PeriodicLaunches
        | RowTable::Salts => json!({}),
    };
    for (key, value) in defaults.as_object().into_iter().flatten() {
        if view.get(key).is_none() {
            view[key] = value.clone();
        }
    }
    view
}

/// Default TTL of a node identity: one day, in nanoseconds.
const NODE_IDENTITY_TTL_NS: i64 = 86_400_000_000_000;

/// `GET /v1/namespaces` or `/v1/node/pools`.
pub(crate) async fn list(
    cx: &Context,
    query: &Query,
    rows: RowTable,
    table: Table,
) -> HandlerResult {
    let prefix = query.text("prefix").to_owned();
    blocking_query::rows(cx, query, &[Topic::Table(table)], |state| {
        let found = state.rows(rows).filter(|(key, _)| key.starts_with(&prefix));
        let found = found.filter(|(key, _)| query.allows(read_permission(rows, key)));
        let found = found.map(|(key, row)| (key.to_string(), view(rows, &row.value))).collect();
        (state.table_index(table), found)
    })
    .await
}

/// Returns the permission needed to see that a row exists.
pub(crate) fn read_permission(rows: RowTable, key: &str) -> Permission<'_> {
    match rows {
        RowTable::Namespaces => Permission::Anything(key),
        RowTable::NodePools => Permission::NodePool(key, NodePoolCapability::Read),
        RowTable::SchedulerConfig
        | RowTable::AutopilotConfig
        | RowTable::ScalingPolicies
        | RowTable::ScalingEvents
        | RowTable::PeriodicLaunches
        | RowTable::Salts => Permission::Management,
    }
}

/// `GET /v1/namespace/<name>` or `/v1/node/pool/<name>`.
pub(crate) async fn get(
    cx: &Context,
    query: &Query,
    rows: RowTable,
    table: Table,
    key: &str,
    missing: &str,
) -> HandlerResult {
    blocking_query::object(
        cx,
        query,
        &[Topic::Row(RowKey::Row(rows, key.into()))],
        missing,
        |state| match state.row(rows, key) {
            Some(row) => (row.modify_index, Some(view(rows, &row.value))),
            None => (state.table_index(table), None),
        },
    )
    .await
}

/// Stores a row with its content hash.
pub(crate) async fn put(cx: &Context, rows: RowTable, name: &str, mut row: Value) -> HandlerResult {
    row["Hash"] = hash(&row).into();
    Ok(response::empty(cx.server()?.put_row(rows, name, row, None).await?))
}

/// Returns a content hash, used only to detect changes.
pub(crate) fn hash(contents: &Value) -> String {
    let hash = sha2::Sha256::digest(contents.to_string());
    base64::engine::general_purpose::STANDARD.encode(hash)
}

/// Deletes a row. Fails if `blockers` lists anything that still uses it.
pub(crate) async fn delete(
    cx: &Context,
    rows: RowTable,
    name: &str,
    blockers: &[String],
) -> HandlerResult {
    if !blockers.is_empty() {
        return Err(HttpError::nomad(ErrorKind::Internal, error::multierror(blockers)));
    }
    Ok(response::empty(cx.server()?.delete_row(rows, name).await?))
}

/// Validates a name and a description. The name may contain letters, digits and the characters in
/// `extra_chars`. `rule` is appended to the error for an invalid name.
pub(crate) fn validation_errors(
    name: &str,
    extra_chars: &str,
    rule: &str,
    description: &str,
) -> Option<String> {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || extra_chars.contains(c);
    let mut errors = Vec::new();
    if !(1..=128).contains(&name.len()) || !name.chars().all(is_valid) {
        errors.push(format!("invalid name \"{name}\"{rule}"));
    }
    if description.len() > 256 {
        errors.push("description longer than 256".to_owned());
    }
    (!errors.is_empty()).then(|| error::multierror(&errors))
}
