//! `/v1/client/…`: files, logs, statistics and allocation control on a node.

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{Method, header};
use axum::response::{IntoResponse as _, Response};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use serde::Deserialize;
use serde_json::{Value, json};
use stead_api::FAILED;
use stead_model::node::MetaChange;
use stead_model::{AllocId, NodeId};
use stead_sys::error::ErrorKind;

use super::allocations::check_id;
use super::images;
use crate::body;
use crate::context::Context;
use crate::error::HttpError;
use crate::node_api::{
    AllocRequest, FileChunk, FileStream, NodeApiError, NodeApiResult, NodeRequest, Origin,
    ReadRequest,
};
use crate::query::Query;
use crate::response::{self, HandlerResult};

/// Body of `PUT /v1/client/allocation/<id>/restart`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct RestartRequest {
    /// Empty for all running tasks.
    task_name: String,
    /// Also restart tasks that have exited.
    all_tasks: bool,
}

/// Body of `PUT /v1/client/allocation/<id>/signal`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct SignalRequest {
    /// Empty for all tasks.
    task: String,
    signal: String,
}

/// Body of `PUT /v1/client/metadata`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct MetadataRequest {
    /// Empty for the agent's own node.
    #[serde(rename = "NodeID")]
    pub(crate) node_id: String,
    /// Keys to set or delete.
    #[serde(deserialize_with = "stead_model::go_json::deserialize")]
    meta: MetaChange,
}

/// Maximum data bytes in one frame.
const MAX_FRAME_BYTES: usize = 64 * 1024;

fn node_error(error: &NodeApiError) -> HttpError {
    HttpError::nomad(error.kind, error.text.clone())
}

/// Dispatches the path after `/v1/client/`.
pub(crate) async fn route(
    cx: &Context,
    method: &Method,
    path: &str,
    query: &Query,
    body: &Bytes,
) -> HandlerResult {
    if let Some(rest) = path.strip_prefix("fs/") {
        let (action, id) = rest.split_once('/').unwrap_or((rest, ""));
        return files(cx, method, action, id, query).await;
    }
    if let Some(rest) = path.strip_prefix("allocation/") {
        let (id, action) = rest.split_once('/').unwrap_or((rest, ""));
        return allocation(cx, method, &AllocId::from(id), action, query, body).await;
    }
    if let Some(rest) = path.strip_prefix("images") {
        return images::route(cx, method, rest, query, body).await;
    }
    match (path, method) {
        ("stats", &Method::GET) => {
            check_node(cx, query).map_err(HttpError::into_not_found)?;
            response::plain(query, &call_node(cx, NodeRequest::Stats).await?)
        }
        ("gc", &(Method::GET | Method::PUT | Method::POST)) => {
            check_node(cx, query)?;
            call_node(cx, NodeRequest::Collect).await?;
            Ok(Body::empty().into_response())
        }
        ("metadata", &Method::GET) => {
            check_node(cx, query)?;
            let change = NodeRequest::Metadata(MetaChange::new());
            response::plain(query, &call_node(cx, change).await?)
        }
        ("metadata", &(Method::PUT | Method::POST)) => {
            let request: MetadataRequest = body::decode(body)?;
            check_node_id(cx, &request.node_id)?;
            check_keys(&request.meta)?;
            response::plain(query, &call_node(cx, NodeRequest::Metadata(request.meta)).await?)
        }
        ("stats" | "gc" | "metadata", _) => Err(HttpError::invalid_method()),
        ("identity" | "identity/renew", _) => Err(HttpError::unsupported_feature("node identity")),
        _ => Err(HttpError::unknown_path()),
    }
}

async fn call_node(cx: &Context, request: NodeRequest) -> Result<Value, HttpError> {
    cx.local()?.node(request).await.map_err(|error| node_error(&error))
}

async fn call_alloc(
    cx: &Context,
    alloc: &AllocId,
    request: AllocRequest,
) -> Result<Value, HttpError> {
    cx.local()?.alloc(alloc.clone(), request).await.map_err(|error| node_error(&error))
}

fn check_keys(change: &MetaChange) -> Result<(), HttpError> {
    if change.is_empty() {
        return Err(HttpError::bad_request("missing required Meta object"));
    }
    let is_name = |part: &str| {
        part.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
            && part.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c))
    };
    match change.keys().find(|key| !key.split('.').all(is_name)) {
        None => Ok(()),
        Some(key) => Err(HttpError::bad_request(format!(
            "\"{key}\" is invalid; metadata keys must be valid dotted hcl identifiers"
        ))),
    }
}

/// Fails if `?node_id=` names another node. Requests for other known nodes have already been
/// forwarded.
pub(crate) fn check_node(cx: &Context, query: &Query) -> Result<(), HttpError> {
    check_node_id(cx, query.text("node_id"))
}

fn check_node_id(cx: &Context, id: &str) -> Result<(), HttpError> {
    if id.is_empty() {
        return Ok(());
    }
    check_id("node", id)?;
    if cx.local.as_ref().is_some_and(|own| own.is(&NodeId::from(id))) {
        return Ok(());
    }
    Err(HttpError::nomad(ErrorKind::Internal, format!("Unknown node {id}")))
}

/// Validates an allocation ID. As in Nomad, a partial ID is rejected before the lookup.
fn alloc_id(cx: &Context, id: &str) -> Result<AllocId, HttpError> {
    if id.is_empty() {
        return Err(HttpError::bad_request("must provide a valid alloc id"));
    }
    check_id("alloc", id)?;
    let known = AllocId::from(id);
    match &cx.watch {
        Some(watch) if watch.state().alloc(&known).is_none() => {
            Err(HttpError::not_found(format!("Unknown allocation \"{id}\"")))
        }
        Some(_) | None => Ok(known),
    }
}

async fn files(
    cx: &Context,
    method: &Method,
    action: &str,
    id: &str,
    query: &Query,
) -> HandlerResult {
    if !matches!(action, "ls" | "stat" | "cat" | "readat" | "stream" | "logs") {
        // Nomad responds 404 with the text of a 405 here.
        return Err(HttpError::not_found("Invalid method"));
    }
    if *method != Method::GET {
        return Err(HttpError::invalid_method());
    }
    let alloc = alloc_id(cx, id)?;
    match action {
        "ls" => {
            let path = query.non_empty("path").unwrap_or("/").to_owned();
            response::plain(query, &call_alloc(cx, &alloc, AllocRequest::Ls { path }).await?)
        }
        "stat" => {
            let path = file_name(query).map_err(HttpError::bad_request)?;
            response::plain(query, &call_alloc(cx, &alloc, AllocRequest::Stat { path }).await?)
        }
        "cat" => {
            let entire_file = |path| ReadRequest::File { path, offset: 0, limit: None };
            read(cx, alloc, file_name(query).map(entire_file)).await
        }
        "readat" => read(cx, alloc, part(query)).await,
        "stream" => stream(cx, alloc, query).await,
        _ => logs(cx, alloc, query).await,
    }
}

fn file_name(query: &Query) -> Result<String, String> {
    query.non_empty("path").map(str::to_owned).ok_or_else(|| "must provide a file name".to_owned())
}

/// Parses an integer, with Go's error text.
fn parse_int(action: &str, text: &str) -> Result<i64, String> {
    text.parse().map_err(|_| {
        format!("error parsing {action}: strconv.ParseInt: parsing \"{text}\": invalid syntax")
    })
}

fn part(query: &Query) -> Result<ReadRequest, String> {
    let path = file_name(query)?;
    let offset = parse_int("offset", query.text("offset"))?;
    let limit = query.non_empty("limit").map(|text| parse_int("limit", text)).transpose()?;
    let limit = limit.and_then(|limit| u64::try_from(limit).ok()).filter(|limit| *limit > 0);
    Ok(ReadRequest::File { path, offset: u64::try_from(offset).unwrap_or_default(), limit })
}

/// As in Nomad, an error while reading a file is returned as the body of a 200.
async fn read(cx: &Context, alloc: AllocId, part: Result<ReadRequest, String>) -> HandlerResult {
    let kind = [(header::CONTENT_TYPE, "text/plain; charset=utf-8")];
    let request = match part {
        Ok(request) => request,
        Err(text) => return Ok((kind, text).into_response()),
    };
    // The content is untrusted task output. A browser must not render it as a page of the agent.
    let security_headers = [
        (header::CONTENT_SECURITY_POLICY, "default-src 'none'; style-src 'unsafe-inline'; sandbox"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::X_XSS_PROTECTION, "1; mode=block"),
    ];
    Ok(match cx.local()?.read(alloc, request).await {
        Ok(chunks) => {
            let bytes = chunks.map(|file_chunk| file_chunk.map(|file_chunk| file_chunk.data));
            (kind, security_headers, Body::from_stream(bytes)).into_response()
        }
        Err(error) => (kind, [(FAILED, "true")], error.text).into_response(),
    })
}

fn origin(query: &Query) -> Result<Origin, HttpError> {
    let offset = match query.non_empty("offset") {
        None => 0,
        Some(text) => {
            let offset = parse_int("offset", text).map_err(HttpError::bad_request)?;
            u64::try_from(offset).unwrap_or_default()
        }
    };
    match query.text("origin") {
        "" | "start" => Ok(Origin::Start(offset)),
        "end" => Ok(Origin::End(offset)),
        _ => Err(HttpError::bad_request("origin must be start or end")),
    }
}

fn follow(query: &Query, default: bool) -> Result<bool, HttpError> {
    query.flag("follow", default).map_err(|_| {
        HttpError::bad_request(format!(
            "failed to parse follow field to boolean: strconv.ParseBool: parsing \"{}\": invalid syntax",
            query.text("follow")
        ))
    })
}

async fn stream(cx: &Context, alloc: AllocId, query: &Query) -> HandlerResult {
    let path = file_name(query).map_err(HttpError::bad_request)?;
    let follow = follow(query, true)?;
    let request = ReadRequest::Stream { path, origin: origin(query)?, follow };
    let chunks = cx.local()?.read(alloc, request).await.map_err(|error| client_error(&error))?;
    Ok(framed(frames(chunks), "text/plain; charset=utf-8"))
}

fn client_error(error: &NodeApiError) -> HttpError {
    match error.kind {
        ErrorKind::Invalid | ErrorKind::NotFound => HttpError::bad_request(error.text.clone()),
        ErrorKind::Conflict
        | ErrorKind::Denied
        | ErrorKind::Busy
        | ErrorKind::Unavailable
        | ErrorKind::Internal => node_error(error),
    }
}

async fn logs(cx: &Context, alloc: AllocId, query: &Query) -> HandlerResult {
    let Some(task) = query.non_empty("task") else {
        return Err(HttpError::bad_request("must provide task name"));
    };
    let stderr = match query.text("type") {
        "stdout" => false,
        "stderr" => true,
        _ => return Err(HttpError::bad_request("must provide log type (stdout/stderr)")),
    };
    let request = ReadRequest::Log {
        task: task.to_owned(),
        stderr,
        origin: origin(query)?,
        follow: follow(query, false)?,
    };
    let chunks = cx.local()?.read(alloc, request).await.map_err(|error| client_error(&error))?;
    if query.flag("plain", false)? {
        let bytes = chunks.map(|file_chunk| file_chunk.map(|file_chunk| file_chunk.data));
        let kind = [(header::CONTENT_TYPE, "text/plain")];
        return Ok((kind, Body::from_stream(bytes)).into_response());
    }
    Ok(framed(frames(chunks), "application/json"))
}

/// A stream of encoded frames.
type Frames = BoxStream<'static, NodeApiResult<Bytes>>;

fn frames(chunks: FileStream) -> Frames {
    chunks
        .map(|file_chunk| file_chunk.map(|file_chunk| Bytes::from(encode_frames(&file_chunk))))
        .boxed()
}

/// Streams Nomad's frames: concatenated JSON objects, with an empty heartbeat object after each
/// idle second.
pub(crate) fn framed(frames: Frames, kind: &'static str) -> Response {
    let frames = futures::stream::unfold(Some(frames), |frames| async move {
        let mut frames = frames?;
        match tokio::time::timeout(Duration::from_secs(1), frames.next()).await {
            Ok(None) => None,
            Ok(Some(Ok(frame))) => Some((Ok(frame), Some(frames))),
            Ok(Some(Err(error))) => Some((Err(error), None)),
            Err(_) => Some((Ok(Bytes::from_static(b"{}")), Some(frames))),
        }
    });
    ([(header::CONTENT_TYPE, kind)], Body::from_stream(frames)).into_response()
}

fn encode_frames(file_chunk: &FileChunk) -> Vec<u8> {
    use base64::Engine as _;
    let mut out = Vec::new();
    let start = file_chunk.offset.saturating_sub(file_chunk.data.len() as u64);
    let mut at = start;
    let chunks: Vec<&[u8]> = if file_chunk.data.is_empty() {
        vec![&[]]
    } else {
        file_chunk.data.chunks(MAX_FRAME_BYTES).collect()
    };
    for chunk in chunks {
        at += chunk.len() as u64;
        let mut frame = json!({ "Offset": at, "File": file_chunk.file });
        if !chunk.is_empty() {
            frame["Data"] = base64::engine::general_purpose::STANDARD.encode(chunk).into();
        }
        if !file_chunk.event.is_empty() {
            frame["FileEvent"] = file_chunk.event.clone().into();
        }
        out.extend_from_slice(frame.to_string().as_bytes());
    }
    out
}

/// Returns the latest check results of an allocation. As in Nomad, the response is null if there
/// are none.
pub(crate) async fn checks(cx: &Context, query: &Query, id: &AllocId) -> HandlerResult {
    let checks = call_alloc(cx, id, AllocRequest::Checks).await?;
    let found = checks.as_object().is_some_and(|checks| !checks.is_empty());
    response::plain(query, &if found { checks } else { Value::Null })
}

async fn allocation(
    cx: &Context,
    method: &Method,
    id: &AllocId,
    action: &str,
    query: &Query,
    body: &Bytes,
) -> HandlerResult {
    let write = matches!(*method, Method::PUT | Method::POST);
    if !matches!(action, "stats" | "checks" | "restart" | "signal" | "gc" | "pause") {
        return Err(HttpError::not_found("resource not found"));
    }
    let id = &alloc_id(cx, id.as_str())?;
    match action {
        "stats" if *method == Method::GET => {
            let task = query.non_empty("task").map(str::to_owned);
            response::plain(query, &call_alloc(cx, id, AllocRequest::Stats { task }).await?)
        }
        "checks" if *method == Method::GET => checks(cx, query, id).await,
        "restart" if write => {
            let request: RestartRequest = body::decode_or_default(body)?;
            let task = Some(request.task_name).filter(|task| !task.is_empty());
            let request = match (task, request.all_tasks) {
                (Some(_), true) => {
                    let text = "task name cannot be set when restarting all tasks";
                    return Err(HttpError::nomad(ErrorKind::Internal, text));
                }
                (None, true) => AllocRequest::RestartAll,
                (task, false) => AllocRequest::Restart { task },
            };
            call_alloc(cx, id, request).await.map_err(HttpError::into_internal)?;
            response::plain(query, &json!({ "Index": 0 }))
        }
        "pause" => Err(HttpError::nomad(ErrorKind::Internal, "Enterprise only")),
        "signal" if write => {
            let SignalRequest { task, signal } = body::decode(body)?;
            let task = Some(task).filter(|task| !task.is_empty());
            let signalled = call_alloc(cx, id, AllocRequest::Signal { task, signal }).await;
            signalled.map_err(HttpError::into_internal)?;
            response::plain(query, &json!({ "Index": 0 }))
        }
        "gc" => {
            let collected = call_alloc(cx, id, AllocRequest::Collect).await;
            collected.map_err(HttpError::into_internal)?;
            Ok(Body::empty().into_response())
        }
        _ => Err(HttpError::invalid_method()),
    }
}
