//! Child jobs: dispatch of parameterized jobs and forced launches of periodic jobs.

use std::collections::BTreeMap;

use axum::body::Bytes;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::json;
use stead_model::JobKey;
use stead_server::Dispatch;

use super::job_submission;
use crate::body;
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, Answer};

/// Body of `PUT /v1/job/<id>/dispatch`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct DispatchRequest {
    /// Base64-encoded contents of the tasks' payload file.
    payload: Option<String>,
    #[serde(deserialize_with = "stead_model::go_json::deserialize")]
    meta: BTreeMap<String, String>,
    /// Inserted into the child job's ID.
    id_prefix_template: String,
    /// Overrides the parent's priority.
    priority: i64,
}

/// `PUT /v1/job/<id>/dispatch`.
pub(crate) async fn dispatch(cx: &Context, query: &Query, key: &JobKey, sent: &Bytes) -> Answer {
    let request: DispatchRequest = body::decode_or_default(sent)?;
    let payload = STANDARD.decode(request.payload.unwrap_or_default()).map_err(|error| {
        let at = match error {
            base64::DecodeError::InvalidByte(at, _)
            | base64::DecodeError::InvalidLastSymbol(at, _) => at,
            base64::DecodeError::InvalidLength(at) => at,
            base64::DecodeError::InvalidPadding => 0,
        };
        HttpError::bad_request(format!("illegal base64 data at input byte {at}"))
    })?;
    let with = Dispatch {
        payload,
        meta: request.meta,
        id_prefix: request.id_prefix_template,
        priority: request.priority,
        ..Dispatch::default()
    };
    perform(cx, query, key, with).await
}

/// `PUT /v1/job/<id>/dispatch/payload`: the raw body is the payload, for webhooks and other
/// external callers.
pub(crate) async fn dispatch_payload(
    cx: &Context,
    query: &Query,
    key: &JobKey,
    sent: &Bytes,
) -> Answer {
    perform(cx, query, key, Dispatch { payload: sent.to_vec(), ..Dispatch::default() }).await
}

async fn perform(cx: &Context, query: &Query, key: &JobKey, with: Dispatch) -> Answer {
    job_submission::accepting(cx, query)?;
    let token = query.text("idempotency_token").to_owned();
    let with = Dispatch { idempotency_token: token, ..with };
    let done = cx.server()?.dispatch_job(key, &with).await.map_err(HttpError::refused)?;
    response::indexed(
        query,
        done.changed.index,
        &json!({
            "DispatchedJobID": done.job_id,
            "EvalID": done.changed.eval_id,
            "EvalCreateIndex": done.changed.eval_create_index,
            "JobCreateIndex": done.job_create_index,
            "Index": done.changed.index,
        }),
    )
}

/// `PUT /v1/job/<id>/periodic/force`.
pub(crate) async fn force(cx: &Context, query: &Query, key: &JobKey) -> Answer {
    let done = cx.server()?.force_periodic_job(key).await.map_err(HttpError::refused)?;
    response::indexed(
        query,
        done.index,
        &json!({
            "EvalID": done.eval_id,
            "EvalCreateIndex": done.eval_create_index,
            "Index": done.index,
        }),
    )
}
