//! `/v1/vars` and `/v1/var/<path>`: variables and their locks.
//!
//! As in Nomad, a conflict returns the current variable as JSON with a `text/plain` content type.
//! If another caller holds its lock, only the path is returned.

use std::sync::Arc;

use axum::body::Bytes;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use serde_json::{Value, json};
use stead_api::variable::{Lock, Variable};
use stead_model::acl::Right;
use stead_model::acl::rules::VariableCapability;
use stead_model::{Index, Items, Timestamp, VariableKey, VariableMetadata};
use stead_server::{Contested, PutVariable, ServerError};
use stead_state::command::LockOperation;
use stead_state::{RowKey, State, Table, Topic};
use stead_sys::clock;
use stead_sys::error::Kind;

use crate::context::Context;
use crate::error::HttpError;
use crate::query::{self, Query};
use crate::response::{self, Answer};
use crate::{blocking_query, body};

type Written = Result<Result<stead_model::Variable, Contested>, ServerError>;

/// `GET /v1/vars`. Lists only the variables that the caller may list.
pub(crate) async fn list(cx: &Context, query: &Query) -> Answer {
    let prefix = query.text("prefix");
    let read = |state: &State| {
        let found = state.variables().map(|variable| &variable.metadata).filter(|metadata| {
            query.names(&metadata.key.namespace)
                && metadata.key.path.starts_with(prefix)
                && query.allows(Right::Variable(&metadata.key, VariableCapability::List))
        });
        let token = |key: &VariableKey| format!("{}.{}", key.namespace, key.path);
        let rows = found.map(|metadata| (token(&metadata.key), metadata.clone())).collect();
        (state.table_index(Table::Variables), rows)
    };
    let shown = |_: &State, metadata: VariableMetadata| Variable::metadata(&metadata, now());
    blocking_query::nouns(cx, query, &[Topic::Table(Table::Variables)], read, (seen, shown)).await
}

/// Returns the JSON that filters are evaluated on. Nomad nests the fields under `VariableMetadata`.
fn seen(metadata: &VariableMetadata) -> Value {
    let mut fields = json!(Variable::metadata(metadata, now()));
    fields["Lock"] = fields.get("Lock").cloned().unwrap_or_default();
    json!({ "VariableMetadata": fields })
}

/// Returns the key for the path after `/v1/var/`.
pub(crate) fn key(query: &Query, path: &str) -> VariableKey {
    VariableKey::new(query.namespace(), query::unescape(path).trim_matches('/'))
}

/// `/v1/var/<path>`.
pub(crate) async fn one(
    cx: &Context,
    method: &Method,
    query: &Query,
    path: &str,
    sent: &Bytes,
) -> Answer {
    let key = key(query, path);
    match *method {
        Method::GET => show(cx, query, &key).await,
        Method::PUT | Method::POST => write(cx, query, path, sent).await,
        Method::DELETE => delete(cx, query, &key).await,
        _ => Err(HttpError::method()),
    }
}

async fn show(cx: &Context, query: &Query, key: &VariableKey) -> Answer {
    query.check()?;
    let (after, wait) = query.wait()?;
    let topics = [Topic::Row(RowKey::Variable(key.clone()))];
    let find = |state: &State| match state.variable(key) {
        Some(variable) => (variable.metadata.modify_index, Some(Arc::clone(variable))),
        None => (state.table_index(Table::Variables).max(1), None),
    };
    let (state, index, found) = cx.watch()?.block(&topics, after, wait, find).await;
    let Some(sealed) = found else { return Ok(response::missing(index, "variable not found")) };
    let variable = cx.server()?.open_variable(&state, &sealed).map_err(HttpError::refused)?;
    response::indexed(query, index, &Variable::whole(variable, now()))
}

/// Returns the key that a write targets. As in Nomad, a namespace in the body takes precedence.
pub(crate) fn written_key(query: &Query, path: &str, sent: &Bytes) -> VariableKey {
    let named = key(query, path);
    let sent: Variable = body::decode(sent).unwrap_or_default();
    if sent.namespace.is_empty() {
        return named;
    }
    VariableKey { namespace: sent.namespace.into(), ..named }
}

async fn write(cx: &Context, query: &Query, path: &str, sent: &Bytes) -> Answer {
    let Variable { items, lock, .. } = body::decode(sent)?;
    let key = written_key(query, path, sent);
    let lock = lock.unwrap_or_default();
    let is_asked = |operation: &&str| query.flag(operation, false).unwrap_or_default();
    let operation = ["lock-acquire", "lock-renew", "lock-release"].into_iter().find(is_asked);
    if let Some(operation) = operation {
        return change_lock(cx, query, operation, (&key, items.unwrap_or_default(), lock)).await;
    }
    let items = items.filter(|items| !items.0.is_empty());
    let missing = || HttpError::bad_request("variable missing required Items object");
    let items = items.ok_or_else(missing)?;
    let check_index = check_index(query)?;
    let put = PutVariable { key: key.clone(), items, check_index, lock_id: lock.id };
    told(query, &key, cx.server()?.put_variable(put).await)
}

async fn change_lock(
    cx: &Context,
    query: &Query,
    operation: &str,
    (key, items, lock): (&VariableKey, Items, Lock),
) -> Answer {
    if query.given("cas").is_some() {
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
            if matches!(renewed, Ok(Err(Contested::Locked))) {
                let text = "attempting to modify locked variable";
                return Err(HttpError::ours(Kind::Conflict, text));
            }
            renewed
        }
        _ => server.change_lock(key, LockOperation::Release(lock.id)).await,
    };
    told(query, key, written)
}

async fn delete(cx: &Context, query: &Query, key: &VariableKey) -> Answer {
    match cx.server()?.delete_variable(key, check_index(query)?).await {
        Ok(Ok(index)) => Ok((StatusCode::NO_CONTENT, response::done(index)).into_response()),
        Ok(Err(contested)) => Ok(conflict(query, key, contested)),
        Err(error) => refused(error),
    }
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
    query.given("cas").map(parse).transpose()
}

/// Builds the response to a write. Items are included only if the variable has any.
fn told(query: &Query, key: &VariableKey, written: Written) -> Answer {
    match written {
        Ok(Ok(variable)) => {
            let index = variable.metadata.modify_index;
            let mut shown = Variable::whole(variable, now());
            shown.items = shown.items.filter(|items| !items.0.is_empty());
            response::indexed(query, index, &shown)
        }
        Ok(Err(contested)) => Ok(conflict(query, key, contested)),
        Err(error) => refused(error),
    }
}

fn conflict(query: &Query, key: &VariableKey, contested: Contested) -> Response {
    let may_read = query.allows(Right::Variable(key, VariableCapability::Read));
    let nothing = || VariableMetadata { key: key.clone(), ..VariableMetadata::default() };
    let there = match contested {
        Contested::Changed(variable) if variable.metadata.modify_index > 0 && may_read => {
            Variable::whole(*variable, now())
        }
        Contested::Changed(variable) if variable.metadata.modify_index > 0 => {
            Variable::metadata(&variable.metadata, now())
        }
        Contested::Changed(_) | Contested::Locked => Variable::metadata(&nothing(), now()),
    };
    let text = json!(there).to_string();
    response::refused(there.modify_index, HttpError::ours(Kind::Conflict, text))
}

/// Maps a server error. Nomad returns validation errors with their internal RPC prefix.
fn refused(error: ServerError) -> Answer {
    match error {
        ServerError::Invalid(text) => {
            let text = format!("RPC Error:: 400,{text}");
            Ok(response::refused(0, HttpError::bad_request(text)))
        }
        error => Err(HttpError::refused(error)),
    }
}

fn now() -> Timestamp {
    Timestamp(clock::unix_nanos())
}
