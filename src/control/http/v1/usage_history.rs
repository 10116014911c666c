//! `/v1/client/…/stats/history` and `/v1/client/stats/summary`: the usage that a node has recorded.
//! These routes are not in Nomad.
//!
//! A node trusts forwarded requests and does not know their caller. The permission table covers the
//! histories, because each is limited to one namespace. A summary spans namespaces, so the agent
//! that authorized the caller fetches it from the node and filters it.

use axum::body::Bytes;
use axum::http::{Request, header};
use axum::response::Response;
use serde_json::Value;
use stead_model::acl::{Capability, Level, Permission};
use stead_model::duration;
use stead_sys::clock;
use stead_sys::error::ErrorKind;
use stead_sys::text::excerpt;

use super::client::{alloc_id, check_node, node_error};
use crate::context::Context;
use crate::error::HttpError;
use crate::middleware::forward;
use crate::middleware::forward_target::RequestTarget;
use crate::middleware::permissions::RouteAuth;
use crate::node_api::{HistoryRequest, HistorySubject};
use crate::query::{Query, unescape};
use crate::response::{self, HandlerResult};

const DEFAULT_RANGE_SECS: u64 = 3_600;
const MAX_RANGE_SECS: u64 = 24 * 3_600;
const DEFAULT_POINTS: u64 = 120;
const MAX_POINTS: u64 = 720;
const SUMMARY_POINTS: u64 = 60;
/// Maximum size of a node's summary.
const MAX_SUMMARY_BYTES: usize = 8 * 1024 * 1024;

pub(crate) async fn node(cx: &Context, query: &Query) -> HandlerResult {
    check_node(cx, query).map_err(HttpError::into_not_found)?;
    history(cx, query, HistorySubject::Node).await
}

pub(crate) async fn alloc(cx: &Context, query: &Query, id: &str) -> HandlerResult {
    let id = alloc_id(cx, id)?;
    let mut history = call(cx, parse(query, HistorySubject::Alloc(id))?).await?;
    // If the servers have deleted the allocation, the table checked the namespace in the query.
    filter(query, &mut history);
    response::plain(query, &history)
}

/// `id` is still percent-encoded.
pub(crate) async fn job(cx: &Context, query: &Query, id: &str) -> HandlerResult {
    if query.namespace() == "*" {
        return Err(HttpError::bad_request(
            "invalid namespace \"*\": expected the job's namespace",
        ));
    }
    check_node(cx, query).map_err(HttpError::into_not_found)?;
    let namespace = query.namespace().to_owned();
    history(cx, query, HistorySubject::Job { namespace, id: unescape(id) }).await
}

/// Returns the last hour of the node and of its jobs, as far as the caller may read them.
pub(crate) async fn summary(
    cx: &Context,
    query: &Query,
    request: &Request<Bytes>,
    auth: &RouteAuth,
) -> HandlerResult {
    if !query.allows(Permission::Node(Level::Read)) {
        query.require(Permission::Somewhere(&[Capability::ReadJob]))?;
    }
    let end = end(query)?;
    let node = query.non_empty("node_id");
    let target = node.map_or(RequestTarget::Agent, |id| RequestTarget::Node(id.into()));
    let mut request = request.clone();
    request.headers_mut().remove(header::ACCEPT_ENCODING);
    let mut summary = match forward::forward_if_remote(cx, &request, &target, auth).await? {
        Some(response) if !response.status().is_success() => return Ok(response),
        Some(response) => decode(response).await?,
        None => {
            check_node(cx, query).map_err(HttpError::into_not_found)?;
            let (range_secs, points) = (DEFAULT_RANGE_SECS, SUMMARY_POINTS);
            call(cx, HistoryRequest { subject: HistorySubject::Summary, end, range_secs, points })
                .await?
        }
    };
    filter(query, &mut summary);
    response::plain(query, &summary)
}

/// Removes the series that the caller may not read.
fn filter(query: &Query, history: &mut Value) {
    let Some(all) = history.get_mut("Series").and_then(Value::as_array_mut) else { return };
    all.retain(|series| match series["Namespace"].as_str() {
        Some("") => query.allows(Permission::Node(Level::Read)),
        Some(namespace) => query.allows(Permission::In(namespace, &[Capability::ReadJob])),
        None => false,
    });
}

async fn decode(response: Response) -> Result<Value, HttpError> {
    let body = axum::body::to_bytes(response.into_body(), MAX_SUMMARY_BYTES).await;
    let body = body.map_err(|error| HttpError::from_error(ErrorKind::Internal, &error))?;
    stead_sys::json::from_slice(&body)
        .map_err(|error| HttpError::from_error(ErrorKind::Internal, &error))
}

async fn history(cx: &Context, query: &Query, subject: HistorySubject) -> HandlerResult {
    response::plain(query, &call(cx, parse(query, subject)?).await?)
}

async fn call(cx: &Context, request: HistoryRequest) -> Result<Value, HttpError> {
    cx.local()?.usage_history(request).await.map_err(node_error)
}

fn invalid(query: &Query, key: &str, expected: &str) -> HttpError {
    let value = excerpt(query.text(key));
    HttpError::bad_request(format!("invalid {key} \"{value}\": expected {expected}"))
}

fn end(query: &Query) -> Result<u64, HttpError> {
    match query.non_empty("end") {
        Some(text) => text.parse().map_err(|_| invalid(query, "end", "a Unix time in seconds")),
        None => Ok(clock::unix_nanos().unsigned_abs() / 1_000_000_000),
    }
}

fn parse(query: &Query, subject: HistorySubject) -> Result<HistoryRequest, HttpError> {
    let seconds = |text: &str| duration::parse(text).ok().map(|range| range.to_std().as_secs());
    let range_secs = query.non_empty("range").map_or(Some(DEFAULT_RANGE_SECS), seconds);
    let range_secs = range_secs
        .filter(|range| (1..=MAX_RANGE_SECS).contains(range))
        .ok_or_else(|| invalid(query, "range", "a duration from 1s to 24h"))?;
    let points = query.non_empty("points").map_or(Some(DEFAULT_POINTS), |text| text.parse().ok());
    let points = points
        .filter(|points| (1..=MAX_POINTS).contains(points))
        .ok_or_else(|| invalid(query, "points", "a number from 1 to 720"))?;
    Ok(HistoryRequest { subject, end: end(query)?, range_secs, points })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_is_checked() {
        let window = |text: &str| {
            let request = parse(&Query::parse(text), HistorySubject::Node);
            let request = request.map_err(|error| error.text().to_owned())?;
            Ok::<_, String>([request.end, request.range_secs, request.points])
        };
        assert_eq!(window("end=7"), Ok([7, 3_600, 120]));
        assert_eq!(window("end=7&range=24h&points=720"), Ok([7, 86_400, 720]));
        for text in ["range=25h", "range=-1h", "range=x", "points=0", "points=721", "end=-1"] {
            let (key, value) = text.split_once('=').unwrap();
            let error = window(text).unwrap_err();
            assert!(error.starts_with(&format!("invalid {key} \"{value}\": expected")), "{error}");
        }
    }
}
