//! `/v1/client/fs/…`: files and logs of an allocation.

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use serde_json::{Value, json};
use stead_api::FAILED;
use stead_api::decode::from_value;
use stead_model::AllocId;
use stead_model::reason::Symptom;
use stead_sys::error::ErrorKind;

use super::client::{alloc_id, node_error};
use super::log_lines;
use crate::context::Context;
use crate::error::HttpError;
use crate::node_api::{
    AllocRequest, FileChunk, FileStream, NodeApiError, NodeApiResult, Origin, ReadRequest,
};
use crate::query::Query;
use crate::response::{self, HandlerResult};

/// Maximum data bytes in one frame.
const MAX_FRAME_BYTES: usize = 64 * 1024;

pub(crate) async fn ls(cx: &Context, query: &Query, id: &str) -> HandlerResult {
    let alloc = alloc_id(cx, id)?;
    let path = query.non_empty("path").unwrap_or("/").to_owned();
    response::plain(query, &inspect(cx, &alloc, AllocRequest::Ls { path }).await?)
}

pub(crate) async fn stat(cx: &Context, query: &Query, id: &str) -> HandlerResult {
    let alloc = alloc_id(cx, id)?;
    let path = file_name(query).map_err(HttpError::bad_request)?;
    response::plain(query, &inspect(cx, &alloc, AllocRequest::Stat { path }).await?)
}

pub(crate) async fn cat(cx: &Context, query: &Query, id: &str) -> HandlerResult {
    let alloc = alloc_id(cx, id)?;
    let entire_file = |path| ReadRequest::File { path, offset: 0, limit: None };
    read(cx, alloc, file_name(query).map(entire_file)).await
}

pub(crate) async fn read_at(cx: &Context, query: &Query, id: &str) -> HandlerResult {
    let alloc = alloc_id(cx, id)?;
    read(cx, alloc, byte_range(query)).await
}

/// `GET /v1/client/allocation/<id>/snapshot`: `alloc/data` and each task's `local/` as a tar archive.
pub(crate) fn snapshot(cx: &Context, id: &str) -> HandlerResult {
    let alloc = alloc_id(cx, id)?;
    let archive = cx.local()?.disk_archive(&alloc);
    let archive = archive.map_err(|error| node_error(explain_missing(cx, &alloc, error)))?;
    let headers =
        [(header::CONTENT_TYPE, "application/x-tar"), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")];
    Ok((headers, Body::from_stream(archive)).into_response())
}

async fn inspect(cx: &Context, alloc: &AllocId, request: AllocRequest) -> Result<Value, HttpError> {
    let result = cx.local()?.alloc(alloc.clone(), request).await;
    result.map_err(|error| node_error(explain_missing(cx, alloc, error)))
}

async fn open(
    cx: &Context,
    alloc: &AllocId,
    request: ReadRequest,
) -> Result<NodeApiResult<FileStream>, HttpError> {
    let result = cx.local()?.read(alloc.clone(), request).await;
    Ok(result.map_err(|error| explain_missing(cx, alloc, error)))
}

/// Adds the reason if the node lacks an allocation that the servers have assigned to it.
fn explain_missing(cx: &Context, id: &AllocId, error: NodeApiError) -> NodeApiError {
    const HINT: &str = "hint: raise `client.gc_max_allocs` to keep the files of more allocations";
    if Symptom::UnknownAlloc.details(&error.text) != Some(&format!("\"{id}\"")) {
        return error;
    }
    // An agent without a server does not know the allocation's status.
    let alloc = cx.state().ok().and_then(|state| state.alloc(id).cloned());
    let reason = match alloc {
        Some(alloc) if alloc.task_states.is_empty() => "it has not started on its node".to_owned(),
        Some(_) => format!("its logs and files were garbage-collected on its node; {HINT}"),
        None => format!("its logs and files were garbage-collected, or it has not started; {HINT}"),
    };
    NodeApiError { text: format!("{}: {reason}", error.text), ..error }
}

fn file_name(query: &Query) -> Result<String, String> {
    query.non_empty("path").map(str::to_owned).ok_or_else(|| "must provide a file name".to_owned())
}

/// Parses an integer, with Go's error text.
fn parse_int(name: &str, text: &str) -> Result<i64, String> {
    text.parse().map_err(|_| {
        format!("error parsing {name}: strconv.ParseInt: parsing \"{text}\": invalid syntax")
    })
}

fn byte_range(query: &Query) -> Result<ReadRequest, String> {
    let path = file_name(query)?;
    let offset = parse_int("offset", query.text("offset"))?;
    let limit = query.non_empty("limit").map(|text| parse_int("limit", text)).transpose()?;
    let limit = limit.and_then(|limit| u64::try_from(limit).ok()).filter(|limit| *limit > 0);
    Ok(ReadRequest::File { path, offset: u64::try_from(offset).unwrap_or_default(), limit })
}

/// As in Nomad, an error while reading a file is returned as the body of a 200.
async fn read(cx: &Context, alloc: AllocId, request: Result<ReadRequest, String>) -> HandlerResult {
    let kind = [(header::CONTENT_TYPE, "text/plain; charset=utf-8")];
    let request = match request {
        Ok(request) => request,
        Err(text) => return Ok((kind, text).into_response()),
    };
    // The content is untrusted task output. A browser must not render it as a page of the agent.
    let security_headers = [
        (header::CONTENT_SECURITY_POLICY, "default-src 'none'; style-src 'unsafe-inline'; sandbox"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::X_XSS_PROTECTION, "1; mode=block"),
    ];
    Ok(match open(cx, &alloc, request).await? {
        Ok(chunks) => {
            let bytes = chunks.map(|chunk| chunk.map(|chunk| chunk.data));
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

pub(crate) async fn stream(cx: &Context, query: &Query, id: &str) -> HandlerResult {
    let alloc = alloc_id(cx, id)?;
    let path = file_name(query).map_err(HttpError::bad_request)?;
    let follow = follow(query, true)?;
    let request = ReadRequest::Stream { path, origin: origin(query)?, follow };
    let chunks = open(cx, &alloc, request).await?.map_err(client_error)?;
    Ok(framed(frames(chunks), "text/plain; charset=utf-8"))
}

fn client_error(error: NodeApiError) -> HttpError {
    match error.kind {
        ErrorKind::Invalid | ErrorKind::NotFound => HttpError::bad_request(error.text),
        ErrorKind::Conflict
        | ErrorKind::Denied
        | ErrorKind::Busy
        | ErrorKind::Unavailable
        | ErrorKind::Internal => node_error(error),
    }
}

pub(crate) async fn logs(cx: &Context, query: &Query, id: &str) -> HandlerResult {
    let alloc = alloc_id(cx, id)?;
    let Some(task) = query.non_empty("task") else {
        return Err(HttpError::bad_request("must provide task name"));
    };
    let stderr = match query.text("type") {
        "stdout" => false,
        "stderr" => true,
        "merged" => {
            let lines = cx.local()?.log_lines(&alloc, log_lines::request(query, task)?);
            let lines = lines.map_err(|error| client_error(explain_missing(cx, &alloc, error)))?;
            let frames = lines.map(|lines| lines.map(|lines| log_lines::encode(&lines)));
            return Ok(framed(frames.boxed(), "application/json"));
        }
        _ => return Err(HttpError::bad_request("must provide log type (stdout/stderr)")),
    };
    let origin = match origin(query)? {
        Origin::End(0) if !query.flag("exact", false)? => {
            newest_log_start(cx, &alloc, &format!("{task}.{}.", query.text("type"))).await
        }
        origin @ (Origin::Start(_) | Origin::End(_)) => origin,
    };
    let request =
        ReadRequest::Log { task: task.to_owned(), stderr, origin, follow: follow(query, false)? };
    let chunks = open(cx, &alloc, request).await?.map_err(client_error)?;
    if query.flag("plain", false)? {
        let bytes = chunks.map(|chunk| chunk.map(|chunk| chunk.data));
        let kind = [(header::CONTENT_TYPE, "text/plain")];
        return Ok((kind, Body::from_stream(bytes)).into_response());
    }
    if let (Some(node), true) = (cx.local.clone(), query.flag("times", false)?) {
        let frames = futures::TryStreamExt::and_then(chunks, move |chunk| {
            let times = node.log_times(&alloc, &chunk);
            async move { Ok(Bytes::from(encode_frames(&chunk, &times.await))) }
        });
        return Ok(framed(frames.boxed(), "application/json"));
    }
    Ok(framed(frames(chunks), "application/json"))
}

/// Returns the start of the newest log file whose name starts with `prefix`.
///
/// Nomad starts there for an offset of 0 from the end, and its `alloc logs -f` relies on that to
/// print the existing output.
async fn newest_log_start(cx: &Context, alloc: &AllocId, prefix: &str) -> Origin {
    // Opening the log reports any error.
    let listed = inspect(cx, alloc, AllocRequest::Ls { path: "alloc/logs".to_owned() }).await;
    let listed: Vec<ListedFile> = from_value(listed.unwrap_or_default()).unwrap_or_default();
    let numbered = |it: &ListedFile| Some((it.name.strip_prefix(prefix)?.parse().ok()?, it.size));
    let mut files: Vec<(u64, u64)> = listed.iter().filter_map(numbered).collect();
    files.sort_unstable();
    files.pop();
    Origin::Start(files.iter().map(|(_, size)| *size).fold(0, u64::saturating_add))
}

/// A stream of encoded frames.
type Frames = BoxStream<'static, NodeApiResult<Bytes>>;

fn frames(chunks: FileStream) -> Frames {
    chunks.map(|chunk| chunk.map(|chunk| Bytes::from(encode_frames(&chunk, &[])))).boxed()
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

/// `times` is empty, or has the time of each line of the chunk.
fn encode_frames(file_chunk: &FileChunk, mut times: &[i64]) -> Vec<u8> {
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
        if !times.is_empty() {
            let lines = chunk.split_inclusive(|byte| *byte == b'\n').count();
            frame["Times"] = times.iter().take(lines).copied().collect();
            let complete = lines.saturating_sub(usize::from(!chunk.ends_with(b"\n")));
            times = times.get(complete..).unwrap_or_default();
        }
        if !file_chunk.event.is_empty() {
            frame["FileEvent"] = file_chunk.event.clone().into();
        }
        out.extend_from_slice(frame.to_string().as_bytes());
    }
    out
}

stead_api_client::views! { "PascalCase"
    /// An entry of a directory listing.
    struct ListedFile { name: String, size: u64 }
}
