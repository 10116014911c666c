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
use crate::response::{self, HandlerResult};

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
pub(crate) async fn dispatch(
    cx: &Context,
    query: &Query,
    key: &JobKey,
    body: &Bytes,
) -> HandlerResult {
    let request: DispatchRequest = body::decode_or_default(body)?;
    let payload = STANDARD.decode(request.payload.unwrap_or_default()).map_err(|error| {
        let at = match error {
            base64::DecodeError::InvalidByte(at, _)
            | base64::DecodeError::InvalidLastSymbol(at, _) => at,
            base64::DecodeError::InvalidLength(at) => at,
            base64::DecodeError::InvalidPadding => 0,
        };
        HttpError::bad_request(format!("illegal base64 data at input byte {at}"))
    })?;
    let options = Dispatch {
        payload,
        meta: request.meta,
        id_prefix: request.id_prefix_template,
        priority: request.priority,
        ..Dispatch::default()
    };
    run_dispatch(cx, query, key, options).await
}

/// `PUT /v1/job/<id>/dispatch/payload`: the raw body is the payload, for webhooks and other
/// external callers.
pub(crate) async fn dispatch_payload(
    cx: &Context,
    query: &Query,
    key: &JobKey,
    body: &Bytes,
) -> HandlerResult {
    run_dispatch(cx, query, key, Dispatch { payload: body.to_vec(), ..Dispatch::default() }).await
}

async fn run_dispatch(
    cx: &Context,
    query: &Query,
    key: &JobKey,
    options: Dispatch,
) -> HandlerResult {
    job_submission::check_registration_enabled(cx, query)?;
    let token = query.text("idempotency_token").to_owned();
    body::check_name("idempotency token", &token)?;
    body::check_name("ID prefix", &options.id_prefix)?;
    stead_model::meta::check(&options.meta).map_err(HttpError::bad_request)?;
    let options = Dispatch { idempotency_token: token, ..options };
    let done = cx.server()?.dispatch_job(key, &options).await?;
    let fields = json!({
        "DispatchedJobID": done.job_id,
        "EvalID": done.changed.eval_id,
        "EvalCreateIndex": done.changed.eval_create_index,
        "JobCreateIndex": done.job_create_index,
    });
    response::written(query, done.changed.index, fields)
}

/// `PUT /v1/job/<id>/periodic/force`.
pub(crate) async fn force(cx: &Context, query: &Query, key: &JobKey) -> HandlerResult {
    let done = cx.server()?.force_periodic_job(key).await?;
    let fields = json!({ "EvalID": done.eval_id, "EvalCreateIndex": done.eval_create_index });
    response::written(query, done.index, fields)
}
