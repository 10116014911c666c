//! The containers of a Compose project, which Nomad lacks.

use std::sync::Arc;

use axum::body::Bytes;
use serde_json::json;
use stead_model::JobKey;
use stead_model::container::{self, Control};
use stead_state::{RowKey, Table, Topic};

use super::client::{alloc_id, node_error};
use super::redaction;
use crate::blocking_query;
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};

pub(crate) async fn list(cx: &Context, query: &Query, key: &JobKey) -> HandlerResult {
    let topics = [Topic::OfJob(Table::Allocs, key.clone()), Topic::Row(RowKey::Job(key.clone()))];
    blocking_query::object(cx, query, &topics, "job not found", |state| {
        let Some(job) = state.job(key) else { return (state.table_index(Table::Jobs), None) };
        let allocs = || state.allocs_by_job(key).map(Arc::as_ref);
        let index = allocs().map(|alloc| alloc.modify_index).fold(job.modify_index, Ord::max);
        let mut containers = container::list(job, allocs());
        // Without a leader, the node cannot report that it has killed them.
        let host = cx.server.as_ref().and_then(stead_server::Server::fenced_host);
        let host = host.filter(|_| stead_model::standby::is_automatic(job));
        for it in containers.iter_mut().filter(|it| host.as_ref() == Some(&it.node_name)) {
            if it.state == container::State::Running {
                (it.state, it.health, it.finished_at) =
                    (container::State::Restarting, None, stead_model::Timestamp::NEVER);
                "fenced until there is a leader".clone_into(&mut it.message);
            }
        }
        if redaction::applies(query, job) {
            for it in &mut containers {
                let labels =
                    it.labels.iter_mut().filter(|(key, _)| !key.starts_with("com.docker.compose."));
                labels.map(|(_, value)| value).chain(&mut it.command).for_each(redaction::mask);
            }
        }
        (index, Some(json!(containers)))
    })
    .await
}

pub(crate) async fn control(cx: &Context, query: &Query, id: &str, body: &Bytes) -> HandlerResult {
    let id = alloc_id(cx, id)?;
    let request: Control = stead_sys::json::from_slice(body)
        .map_err(|error| HttpError::bad_request(format!("invalid request: {error}")))?;
    cx.local()?.control_container(id, request).await.map_err(node_error)?;
    response::plain(query, &json!({}))
}
