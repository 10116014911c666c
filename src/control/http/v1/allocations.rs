//! `/v1/allocations` and `/v1/allocation/<id>`.

use std::sync::Arc;

use serde_json::{Value, json};
use stead_model::allocation::DesiredTransition;
use stead_model::{AllocId, Allocation};
use stead_state::{RowKey, State, Table, Topic};
use stead_sys::error::ErrorKind;
use stead_sys::sort::Order as _;

use super::redaction;
use super::view::{self, AllocStubOptions};
use crate::blocking_query;
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};

/// Validates a UUID prefix. Nomad decodes it to bytes, so an odd length or a non-hex character is
/// an error.
pub(crate) fn check_prefix(kind: &str, prefix: &str) -> Result<(), HttpError> {
    let digits = prefix.chars().filter(|c| *c != '-').collect::<String>();
    let reason = if digits.len() > 32 {
        format!("Invalid UUID length. UUID have 36 characters; got {}", prefix.len())
    } else if digits.len() % 2 == 1 {
        "Input (without hyphens) must be even length".to_owned()
    } else if let Some(c) = digits.chars().find(|c| !c.is_ascii_hexdigit()) {
        format!("Invalid UUID: encoding/hex: invalid byte: U+{:04X} '{c}'", u32::from(c))
    } else {
        return Ok(());
    };
    Err(lookup_failed(kind, &reason))
}

/// Validates a full UUID. Nomad rejects a partial ID before the lookup.
pub(crate) fn check_id(kind: &str, id: &str) -> Result<(), HttpError> {
    if id.len() == 36 {
        return check_prefix(kind, id);
    }
    Err(lookup_failed(kind, "UUID must be 36 characters"))
}

fn lookup_failed(kind: &str, reason: &str) -> HttpError {
    HttpError::nomad(ErrorKind::Internal, format!("{kind} lookup failed: index error: {reason}"))
}

/// Returns the JSON for the request's filter. It has the job's other groups only if the filter may
/// select them, by name or through an escape sequence.
pub(crate) fn filter_view(query: &Query, alloc: &Allocation) -> Value {
    let filter = query.text("filter");
    if filter.contains("TaskGroups") || filter.contains('\\') {
        view::alloc_view(&redaction::alloc(query, alloc))
    } else {
        view::alloc_view(&redaction::alloc(query, &alloc.with_own_group()))
    }
}

/// Responds with the stubs of the allocations that `find` returns beside the highest modify index of
/// its set. Nothing is rendered until the wait is over.
pub(super) async fn stubs(
    cx: &Context,
    query: &Query,
    topics: &[Topic],
    options: AllocStubOptions,
    find: impl Fn(&State) -> (Option<stead_model::Index>, Vec<Arc<Allocation>>),
) -> HandlerResult {
    let read = |state: &State| {
        let (newest, found) = find(state);
        let rows: Vec<_> = found.into_iter().map(|it| (it.id.to_string(), it)).collect();
        (newest.unwrap_or_else(|| state.table_index(Table::Allocs)), rows)
    };
    let stub = |alloc: &Arc<Allocation>| view::alloc_stub(alloc, options);
    let render = |_: &State, alloc: Arc<Allocation>| view::alloc_stub(&alloc, options);
    blocking_query::typed_rows(cx, query, topics, read, stub, render).await
}

/// `GET /v1/allocations`.
pub(crate) async fn list(cx: &Context, query: &Query) -> HandlerResult {
    let prefix = query.text("prefix").to_owned();
    check_prefix("alloc", &prefix)?;
    let options = AllocStubOptions {
        resources: query.flag("resources", false)?,
        task_states: query.flag("task_states", true)?,
    };
    let find = |state: &State| {
        let allocs =
            state.allocs_by_prefix(&prefix).filter(|a| query.includes_namespace(&a.namespace));
        let mut found: Vec<_> = allocs.collect();
        found.order_by(|a, b| (a.create_index, &a.id).cmp(&(b.create_index, &b.id)));
        let rows = found
            .into_iter()
            .map(|alloc| (format!("{}.{}", alloc.create_index, alloc.id), Arc::clone(alloc)));
        (state.table_index(Table::Allocs), rows.collect())
    };
    let filter_view = |alloc: &Arc<Allocation>| filter_view(query, alloc);
    let render = |_: &State, alloc: Arc<Allocation>| view::alloc_stub(&alloc, options);
    blocking_query::typed_rows(cx, query, &[Topic::Table(Table::Allocs)], find, filter_view, render)
        .await
}

pub(crate) async fn alloc(cx: &Context, query: &Query, id: &AllocId) -> HandlerResult {
    check_id("alloc", id.as_str())?;
    let topics = [Topic::Row(RowKey::Alloc(id.clone()))];
    blocking_query::object(cx, query, &topics, "alloc not found", |state| match state.alloc(id) {
        Some(alloc) => {
            (alloc.modify_index, Some(view::alloc_view(&redaction::alloc(query, alloc))))
        }
        None => (state.table_index(Table::Allocs), None),
    })
    .await
}

pub(crate) async fn stop(cx: &Context, query: &Query, id: &AllocId) -> HandlerResult {
    let no_delay = query.flag("no_shutdown_delay", false)?;
    let transition = DesiredTransition {
        no_shutdown_delay: no_delay.then_some(true),
        reschedule: query.flag("reschedule", false)?.then_some(true),
        ..DesiredTransition::default()
    };
    if cx.state()?.alloc(id).is_none() {
        return Err(HttpError::not_found("allocation not found"));
    }
    let done = cx.server()?.stop_alloc_with(id, transition).await?;
    response::indexed(query, done.index, &json!({ "EvalID": done.eval_id, "Index": done.index }))
}
