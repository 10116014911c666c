//! Forwards requests to other regions.
//!
//! ```text
//! caller ──▶ any agent ──▶ a server ──▶ a server of the other region ──▶ its leader or node
//! ```
//!
//! The other region authorizes the request with the caller's token. This region authorizes nothing.

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, Method, Request, StatusCode, Uri, header};
use stead_model::acl::Denied;
use stead_sys::clock;
use stead_sys::error::ErrorKind;

use super::auth::{self, TASK_HEADER};
use super::forward::RPC_HOLD_TIMEOUT;
use crate::body;
use crate::context::Context;
use crate::error::HttpError;
use crate::forwarder::{Destination, ForwardError, is_idempotent};
use crate::query::Query;
use crate::region_api::NO_PATH;
use crate::response::HandlerResult;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Size limit of a server's reason for not serving a request.
const MAX_REJECTION_BYTES: usize = 64 * 1024;

stead_api_client::views! { "PascalCase"
    struct JobRequest { job: JobRegion }
    struct JobRegion { region: String }
}

/// Returns the other region that the job in a request names. As in Nomad, `?region` takes
/// precedence, and `global` means the agent's region.
pub(crate) fn of_job(
    cx: &Context,
    request: &Request<Bytes>,
    query: &Query,
    pattern: &str,
) -> Option<String> {
    let has_job = matches!(pattern, "jobs" | "job/**" | "job/**/plan" | "validate/job")
        && matches!(*request.method(), Method::PUT | Method::POST);
    if !has_job || query.non_empty("region").is_some() {
        return None;
    }
    let known = Some(cx.regions()?.known()).filter(|known| !known.is_empty())?;
    let region = body::decode::<JobRequest>(request.body()).ok()?.job.region;
    (region != "global" && known.contains(&region)).then_some(region)
}

/// Forwards a buffered request. Retries for a limited time while the region elects a leader.
pub(crate) async fn forward(cx: &Context, region: &str, request: &Request<Bytes>) -> HandlerResult {
    let deadline = clock::monotonic() + RPC_HOLD_TIMEOUT;
    loop {
        let error = match send(cx, region, request.clone().map(Body::from)).await {
            Ok(result) => return result,
            Err(error) => error,
        };
        let can_retry = !error.is_lost && (!error.was_sent || is_idempotent(request));
        if !can_retry || clock::monotonic() > deadline {
            return Err(error.into());
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Forwards a request whose body cannot be replayed.
pub(crate) async fn forward_once(
    cx: &Context,
    region: &str,
    request: Request<Body>,
) -> HandlerResult {
    send(cx, region, request).await?
}

/// Returns whether a request has the derived management token, which the admin socket adds.
pub(super) fn has_derived_token(cx: &Context, headers: &HeaderMap) -> bool {
    let pair = cx.server.as_ref().zip(auth::token(headers));
    pair.is_some_and(|(server, token)| server.management_token().is(token))
}

/// Returns the final result, or the failure of one attempt.
async fn send(
    cx: &Context,
    region: &str,
    mut request: Request<Body>,
) -> Result<HandlerResult, ForwardError> {
    let no_path = || {
        tracing::debug!(region, "request for an unknown region");
        Ok(Err(HttpError::nomad(ErrorKind::Internal, NO_PATH)))
    };
    // A workload identity is valid in one region only.
    if request.headers().contains_key(TASK_HEADER) || cx.others.is_none() {
        return no_path();
    }
    if cx.server.is_none() {
        return cx.forward(Destination::Servers, request).await.map(Ok);
    }
    let Some(regions) = cx.regions().filter(|it| it.known().iter().any(|name| name == region))
    else {
        return no_path();
    };
    let Some(uri) = with_region(request.uri(), region) else { return no_path() };
    *request.uri_mut() = uri;
    // The other region must not learn this token, and would not accept it.
    let is_root = has_derived_token(cx, request.headers());
    if is_root {
        request.headers_mut().remove("x-nomad-token");
        request.headers_mut().remove(header::AUTHORIZATION);
    }
    let response = regions.forward(region, request).await?;
    match response.status() {
        StatusCode::MISDIRECTED_REQUEST => {
            let reason = axum::body::to_bytes(response.into_body(), MAX_REJECTION_BYTES).await;
            let reason = String::from_utf8_lossy(&reason.unwrap_or_default()).into_owned();
            Err(ForwardError::unsent(format!("{reason} (in region {region})")))
        }
        StatusCode::FORBIDDEN if is_root => Ok(Err(HttpError::denied(&Denied(format!(
            "root on a server is authorized only in its own region; pass a global token or a \
             token of region {region} with -token or STEAD_TOKEN"
        ))))),
        _ => Ok(Ok(response)),
    }
}

/// Returns `uri` with `region` as its first parameter, which takes precedence over a later one.
fn with_region(uri: &Uri, region: &str) -> Option<Uri> {
    let rest = uri.query().map(|query| format!("&{query}")).unwrap_or_default();
    format!("{}?region={region}{rest}", uri.path()).parse().ok()
}
