//! `/v1/consul/…`: the keys and external services of the built-in stand-in for Consul. Nomad has no
//! such routes. The Consul-compatible listener writes through them.

use axum::body::Bytes;
use futures::{StreamExt as _, stream};
use serde_json::json;
use stead_model::acl::Permission;
use stead_model::acl::rules::VariableCapability;
use stead_model::consul::{ExternalChange, KvPair, MAX_VALUE_BYTES, check_key, variable_key};
use stead_model::{Index, SealedVariable, Timestamp};
use stead_server::consul::{external_nodes, stored_keys};
use stead_server::{ServerError, VariableConflict};
use stead_state::{State, Table, Topic};
use stead_sys::cluster_clock;
use stead_sys::error::{self, ErrorKind};

use crate::body;
use crate::context::Context;
use crate::error::HttpError;
use crate::query::{Query, unescape};
use crate::response::{self, HandlerResult};

/// Number of deletions in flight, which share fsyncs.
const CONCURRENT_DELETES: usize = 64;

/// `GET /v1/consul/kv/<key>`.
pub(crate) async fn read_key(cx: &Context, query: &Query, key: &str) -> HandlerResult {
    let (state, index) = wait_for_keys(cx, query).await?;
    let Some(stored) = state.variable(&variable_key(&unescape(key))) else {
        return Ok(response::not_found(index, "key not found"));
    };
    response::indexed(query, index, &cx.server()?.open_key(&state, stored).map_err(failed)?)
}

/// `GET /v1/consul/tree/<prefix>`. Returns the keys that the caller may read, or with
/// `values=false` those that it may list.
pub(crate) async fn read_tree(cx: &Context, query: &Query, prefix: &str) -> HandlerResult {
    let has_values = query.flag("values", true)?;
    let required = if has_values { VariableCapability::Read } else { VariableCapability::List };
    let (state, index) = wait_for_keys(cx, query).await?;
    let mut stored = stored_keys(&state, &unescape(prefix));
    stored.retain(|one| query.allows(Permission::Variable(&one.metadata.key, required)));
    let pairs = if has_values {
        cx.server()?.open_keys(&state, &stored).map_err(failed)?
    } else {
        stored.iter().map(|one| KvPair::from_metadata(&one.metadata)).collect()
    };
    response::indexed(query, index, &pairs)
}

/// `PUT /v1/consul/kv/<key>`. The body is the value.
pub(crate) async fn put_key(cx: &Context, query: &Query, key: &str, body: &Bytes) -> HandlerResult {
    let key = unescape(key);
    check_key(&key).map_err(HttpError::bad_request)?;
    if body.len() > MAX_VALUE_BYTES {
        let text = format!("value has {} bytes; the limit is {MAX_VALUE_BYTES}", body.len());
        return Err(HttpError::bad_request(text));
    }
    let flags = unsigned(query, "flags")?.unwrap_or_default();
    let pair = KvPair { key, flags, value: body.to_vec(), ..KvPair::default() };
    let written = cx.server()?.put_key(&pair, unsigned(query, "cas")?).await;
    let written = written.map_err(failed)?.map_err(|cause| conflict(&pair.key, &cause))?;
    response::indexed(query, written.modify_index, &written)
}

/// `DELETE /v1/consul/kv/<key>`. Succeeds if the key does not exist.
pub(crate) async fn delete_key(cx: &Context, query: &Query, key: &str) -> HandlerResult {
    let key = unescape(key);
    check_key(&key).map_err(HttpError::bad_request)?;
    let deleted = cx.server()?.delete_variable(&variable_key(&key), unsigned(query, "cas")?).await;
    Ok(response::empty(deleted.map_err(failed)?.map_err(|cause| conflict(&key, &cause))?))
}

/// `DELETE /v1/consul/tree/<prefix>`. Deletes nothing unless the caller may delete every key. The
/// deletions are separate commands.
pub(crate) async fn delete_tree(cx: &Context, query: &Query, prefix: &str) -> HandlerResult {
    let (server, state) = (cx.server()?, cx.state()?);
    let stored: Vec<&SealedVariable> = stored_keys(&state, &unescape(prefix));
    let mut deletions = Vec::new();
    for one in &stored {
        query.require(Permission::Variable(&one.metadata.key, VariableCapability::Destroy))?;
        deletions.push(server.delete_variable(&one.metadata.key, None));
    }
    let results: Vec<_> = stream::iter(deletions).buffered(CONCURRENT_DELETES).collect().await;
    let mut index = state.table_index(Table::Variables).max(1);
    for (one, result) in stored.iter().zip(results) {
        let locked = |cause| conflict(&KvPair::from_metadata(&one.metadata).key, &cause);
        index = index.max(result.map_err(failed)?.map_err(locked)?);
    }
    response::indexed(query, index, &json!({ "Deleted": stored.len() }))
}

/// `GET /v1/consul/external`.
pub(crate) fn list_external(cx: &Context, query: &Query) -> HandlerResult {
    let state = cx.state()?;
    let (nodes, _) = external_nodes(&state, Timestamp(cluster_clock::now()));
    response::indexed(query, state.records_index(), &nodes)
}

/// `PUT /v1/consul/external/register`.
pub(crate) async fn register(cx: &Context, body: &Bytes) -> HandlerResult {
    change(cx, &ExternalChange::Register(Box::new(body::decode_small(body)?))).await
}

/// `PUT /v1/consul/external/deregister`.
pub(crate) async fn deregister(cx: &Context, body: &Bytes) -> HandlerResult {
    change(cx, &ExternalChange::Deregister(body::decode_small(body)?)).await
}

/// `PUT /v1/consul/external/check`.
pub(crate) async fn update_check(cx: &Context, body: &Bytes) -> HandlerResult {
    change(cx, &ExternalChange::UpdateCheck(body::decode_small(body)?)).await
}

async fn change(cx: &Context, change: &ExternalChange) -> HandlerResult {
    Ok(response::empty(cx.server()?.change_external(change).await.map_err(failed)?))
}

/// Runs the blocking part of a read, and returns the state and its index.
async fn wait_for_keys(
    cx: &Context,
    query: &Query,
) -> Result<(std::sync::Arc<State>, Index), HttpError> {
    query.validate()?;
    let (after, wait) = query.wait()?;
    let index = |state: &State| (state.table_index(Table::Variables).max(1), ());
    let topics = [Topic::Table(Table::Variables)];
    let (state, index, ()) = cx.watch()?.block(&topics, after, wait, index).await;
    Ok((state, index))
}

fn unsigned(query: &Query, name: &str) -> Result<Option<u64>, HttpError> {
    let invalid = |_| HttpError::bad_request(format!("invalid `{name}`: expected a 64-bit number"));
    query.non_empty(name).map(str::parse).transpose().map_err(invalid)
}

fn conflict(key: &str, cause: &VariableConflict) -> HttpError {
    let text = match cause {
        VariableConflict::Changed(current) => {
            format!("key {key:?} has the modify index {}", current.metadata.modify_index)
        }
        VariableConflict::Locked => format!("the variable of key {key:?} is locked"),
    };
    HttpError::standard(ErrorKind::Conflict, text)
}

#[expect(clippy::needless_pass_by_value, reason = "passed to `map_err`")]
fn failed(error: ServerError) -> HttpError {
    HttpError::standard(error.kind(), error::chain(&error))
}
