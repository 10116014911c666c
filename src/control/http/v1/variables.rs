//! `/v1/vars` and `/v1/var/<path>`: variables and their locks.
//!
//! As in Nomad, a conflict returns the current variable as JSON with a `text/plain` content type.
//! If another caller holds its lock, only the path is returned.

use std::sync::Arc;

use axum::body::Bytes;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use serde_json::{Value, json};
use stead_api::variable::{Lock, Variable};
use stead_model::acl::Permission;
use stead_model::acl::rules::VariableCapability;
use stead_model::{Index, Items, Timestamp, VariableKey, VariableMetadata};
use stead_server::{PutVariable, ServerError, VariableConflict};
use stead_state::command::LockOperation;
use stead_state::{RowKey, State, Table, Topic};
use stead_sys::clock;
use stead_sys::error::ErrorKind;

use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::request::written_variable_key;
use crate::response::{self, HandlerResult};
use crate::{blocking_query, body};

type WriteResult = Result<Result<stead_model::Variable, VariableConflict>, ServerError>;

/// `GET /v1/vars`. Lists only the variables that the caller may list.
pub(crate) async fn list(cx: &Context, query: &Query) -> HandlerResult {
    let prefix = query.text("prefix");
    let read = |state: &State| {
        let found = state.variables().map(|variable| &variable.metadata).filter(|metadata| {
            query.selects_namespace(&metadata.key.namespace)
                && metadata.key.path.starts_with(prefix)
                && query.allows(Permission::Variable(&metadata.key, VariableCapability::List))
        });
        let token = |key: &VariableKey| format!("{}.{}", key.namespace, key.path);
        let rows = found.map(|metadata| (token(&metadata.key), metadata.clone())).collect();
        (state.table_index(Table::Variables), rows)
    };
    let render = |_: &State, metadata: VariableMetadata| Variable::metadata(&metadata, now());
    blocking_query::typed_rows(
        cx,
        query,
        &[Topic::Table(Table::Variables)],
        read,
        filter_view,
        render,
    )
    .await
}

/// Returns the JSON that filters are evaluated on. Nomad nests the fields under `VariableMetadata`.
fn filter_view(metadata: &VariableMetadata) -> Value {
    let mut fields = json!(Variable::metadata(metadata, now()));
    fields["Lock"] = fields.get("Lock").cloned().unwrap_or_default();
    json!({ "VariableMetadata": fields })
}

pub(crate) async fn read(cx: &Context, query: &Query, key: &VariableKey) -> HandlerResult {
    check_not_reserved(key)?;
    query.validate()?;
    let (after, wait) = query.wait()?;
    let topics = [Topic::Row(RowKey::Variable(key.clone()))];
    let find = |state: &State| match state.variable(key) {
        Some(variable) => (variable.metadata.modify_index, Some(Arc::clone(variable))),
        None => (state.table_index(Table::Variables).max(1), None),
    };
    let (state, index, found) = cx.watch()?.block(&topics, after, wait, find).await;
    let Some(encrypted) = found else {
        return Ok(response::not_found(index, "variable not found"));
    };
    let variable = cx.server()?.open_variable(&state, &encrypted)?;
    response::indexed(query, index, &Variable::whole(variable, now()))
}

pub(crate) async fn write(cx: &Context, query: &Query, path: &str, body: &Bytes) -> HandlerResult {
    let Variable { items, lock, .. } = body::decode(body)?;
    let key = written_variable_key(query, path, body);
    check_not_reserved(&key)?;
    let lock = lock.unwrap_or_default();
    let is_set = |operation: &&str| query.flag(operation, false).unwrap_or_default();
    let operation = ["lock-acquire", "lock-renew", "lock-release"].into_iter().find(is_set);
    if let Some(operation) = operation {
        return change_lock(cx, query, operation, &key, items.unwrap_or_default(), lock).await;
    }
    let items = items.filter(|items| !items.0.is_empty());
    let missing = || HttpError::bad_request("variable missing required Items object");
    let items = items.ok_or_else(missing)?;
    let check_index = check_index(query)?;
    if query.flag("admit_only", false)? {
        return response::plain(query, &());
    }
    let put = PutVariable { key: key.clone(), items, check_index, lock_id: lock.id };
    write_response(query, &key, cx.server()?.put_variable(put).await)
}

async fn change_lock(
    cx: &Context,
    query: &Query,
    operation: &str,
    key: &VariableKey,
    items: Items,
    lock: Lock,
) -> HandlerResult {
    if query.non_empty("cas").is_some() {
        return Err(HttpError::bad_request("CAS can't be used with lock operations"));
    }
    let server = cx.server()?;
    let written = match operation {
        "lock-acquire" => {
            let times = lock.times().map_err(|error| HttpError::bad_request(error.to_string()))?;
            server.acquire_lock(key, items, times).await
        }
        "lock-renew" => {
            let renewed = server.change_lock(key, LockOperation::Renew(lock.id)).await;
            // The only conflict for which Nomad returns a message instead of a variable.
            if matches!(renewed, Ok(Err(VariableConflict::Locked))) {
                let text = "attempting to modify locked variable";
                return Err(HttpError::standard(ErrorKind::Conflict, text));
            }
            renewed
        }
        _ => server.change_lock(key, LockOperation::Release(lock.id)).await,
    };
    write_response(query, key, written)
}

pub(crate) async fn delete(cx: &Context, query: &Query, key: &VariableKey) -> HandlerResult {
    check_not_reserved(key)?;
    match cx.server()?.delete_variable(key, check_index(query)?).await {
        Ok(Ok(index)) => Ok((StatusCode::NO_CONTENT, response::empty(index)).into_response()),
        Ok(Err(cause)) => Ok(conflict(query, key, cause)),
        Err(error) => error_response(error),
    }
}

/// Hides the secrets of CSI volumes and auth methods, also while ACLs are disabled.
fn check_not_reserved(key: &VariableKey) -> Result<(), HttpError> {
    if stead_model::acl::is_reserved_namespace(&key.namespace) {
        return Err(HttpError::nomad(ErrorKind::Denied, "Permission denied"));
    }
    Ok(())
}

/// Parses the `cas` parameter: the modify index that the variable must have.
fn check_index(query: &Query) -> Result<Option<Index>, HttpError> {
    let parse = |text: &str| {
        text.parse().map_err(|_| {
            HttpError::bad_request(format!(
                "can not parse cas: strconv.ParseUint: parsing \"{text}\": invalid syntax"
            ))
        })
    };
    query.non_empty("cas").map(parse).transpose()
}

/// Builds the response to a write. Items are included only if the variable has any.
fn write_response(query: &Query, key: &VariableKey, written: WriteResult) -> HandlerResult {
    match written {
        Ok(Ok(variable)) => {
            let index = variable.metadata.modify_index;
            let mut rendered = Variable::whole(variable, now());
            rendered.items = rendered.items.filter(|items| !items.0.is_empty());
            response::indexed(query, index, &rendered)
        }
        Ok(Err(cause)) => Ok(conflict(query, key, cause)),
        Err(error) => error_response(error),
    }
}

fn conflict(query: &Query, key: &VariableKey, cause: VariableConflict) -> Response {
    let may_read = query.allows(Permission::Variable(key, VariableCapability::Read));
    let key_only = || VariableMetadata { key: key.clone(), ..VariableMetadata::default() };
    let current = match cause {
        VariableConflict::Changed(variable) if variable.metadata.modify_index > 0 && may_read => {
            Variable::whole(*variable, now())
        }
        VariableConflict::Changed(variable) if variable.metadata.modify_index > 0 => {
            Variable::metadata(&variable.metadata, now())
        }
        VariableConflict::Changed(_) | VariableConflict::Locked => {
            Variable::metadata(&key_only(), now())
        }
    };
    let text = json!(current).to_string();
    response::indexed_error(current.modify_index, HttpError::standard(ErrorKind::Conflict, text))
}

/// Maps a server error. Nomad returns validation errors with their internal RPC prefix.
fn error_response(error: ServerError) -> HandlerResult {
    match error {
        ServerError::Invalid(text) => {
            let text = format!("RPC Error:: 400,{text}");
            Ok(response::indexed_error(0, HttpError::bad_request(text)))
        }
        error => Err(error.into()),
    }
}

fn now() -> Timestamp {
    Timestamp(clock::unix_nanos())
}
