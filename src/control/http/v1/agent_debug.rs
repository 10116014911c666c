//! `/v1/agent/monitor`, `/v1/agent/monitor/export` and `/v1/agent/host`, which select an agent with
//! `node_id` or `server_id`.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{Request, header};
use axum::response::{IntoResponse as _, Response};
use base64::Engine as _;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use serde_json::json;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::blocking;

use super::{client, client_fs};
use crate::context::{Context, LogSource};
use crate::error::HttpError;
use crate::middleware::forward;
use crate::middleware::forward_target::RequestTarget;
use crate::middleware::permissions::RouteAuth;
use crate::node_api::NodeApiResult;
use crate::query::Query;
use crate::response::{self, HandlerResult};

stead_api_client::views! { "PascalCase"
    struct Members { server_name: String, members: Vec<Member> }
    struct Member { name: String, tags: Tags }
    struct Tags { id: String }
}

const DEFAULT_LOGS_SINCE: Duration = Duration::from_hours(72);

/// Returns the response of the server in `server_id`, or `None` if this agent is the target. A
/// server other than the leader is reached through its node.
async fn other_server(
    cx: &Context,
    query: &Query,
    request: &Request<Bytes>,
    auth: &RouteAuth,
) -> Result<Option<Response>, HttpError> {
    let Some(id) = query.non_empty("server_id") else {
        return client::check_node(cx, query).map(|()| None);
    };
    if query.non_empty("node_id").is_some() {
        return Err(HttpError::bad_request("Cannot target node and server simultaneously"));
    }
    if id == "leader" {
        return Ok(None);
    }
    if cx.server.is_none() {
        return forward::forward_if_remote(cx, request, &RequestTarget::StaleState, auth).await;
    }
    let list: Members = stead_api::decode::from_value(cx.facts.members()).unwrap_or_default();
    let region = format!(".{}", cx.facts.region());
    let name_of = |member: &Member| {
        let name = member.name.strip_suffix(&region)?;
        (name == id || member.name == id || member.tags.id == id).then(|| name.to_owned())
    };
    let name = list.members.iter().find_map(name_of);
    let name = name.ok_or_else(|| HttpError::not_found(format!("unknown server {id}")))?;
    if list.server_name == name {
        return Ok(None);
    }
    let state = cx.state()?;
    let node = state.nodes().filter(|node| node.name == name).max_by_key(|node| node.modify_index);
    let forwarded = match node.map(|node| RequestTarget::Node(node.id.clone())) {
        Some(target) => forward::forward_if_remote(cx, request, &target, auth).await?,
        None => None,
    };
    forwarded.map(Some).ok_or_else(|| {
        HttpError::not_implemented(format!(
            "server {name} runs no client, so requests cannot be forwarded to it; hint: send the \
             request to its own address"
        ))
    })
}

/// Returns information about the host. As in Nomad, it needs `enable_debug` without ACLs.
pub(crate) async fn host(
    cx: &Context,
    query: &Query,
    request: &Request<Bytes>,
    auth: &RouteAuth,
) -> HandlerResult {
    if let Some(response) = other_server(cx, query, request, auth).await? {
        return Ok(response);
    }
    if cx.acl().is_none() && !cx.facts.is_debug_enabled() {
        return Err(HttpError::nomad(ErrorKind::Denied, "Permission denied"));
    }
    let facts = Arc::clone(&cx.facts);
    let host = blocking(move || Ok(facts.host())).await;
    response::plain(query, &host.map_err(|e| HttpError::from_error(ErrorKind::Internal, &e))?)
}

/// Streams new lines of the agent's log.
pub(crate) async fn monitor(
    cx: &Context,
    query: &Query,
    request: &Request<Bytes>,
    auth: &RouteAuth,
) -> HandlerResult {
    let level = query.non_empty("log_level").unwrap_or("info");
    let Ok(min_level) = level.parse::<tracing::Level>() else {
        return Err(HttpError::bad_request(format!("Unknown log level: {level}")));
    };
    if let Some(response) = other_server(cx, query, request, auth).await? {
        return Ok(response);
    }
    let as_json = query.flag("log_json", false)?;
    let lines = cx.facts.log(min_level);
    stream(
        query,
        lines.map(move |line| Ok(if as_json { json_log_line(&line) } else { line })).boxed(),
    )
}

/// Streams past lines from the agent's log file or from journald.
pub(crate) async fn export(
    cx: &Context,
    query: &Query,
    request: &Request<Bytes>,
    auth: &RouteAuth,
) -> HandlerResult {
    let source = log_source(query)?;
    if let Some(response) = other_server(cx, query, request, auth).await? {
        return Ok(response);
    }
    let chunks = cx.facts.export_log(&source);
    let chunks = chunks.ok_or_else(|| HttpError::unsupported_feature("log export"))?;
    stream(query, chunks?)
}

fn log_source(query: &Query) -> Result<LogSource, HttpError> {
    let follow = query.flag("follow", false)?;
    let problem = match (query.flag("on_disk", false)?, query.non_empty("service_name")) {
        (false, None) => "Either -service-name or -on-disk must be set",
        (true, Some(_)) => "Cannot target journald and nomad log file simultaneously",
        (true, None) if follow => "Cannot follow log file",
        (true, None) => return Ok(LogSource::File),
        (false, Some(unit)) if !is_agent_unit(unit) => {
            "invalid service name: expected a systemd service with `stead` or `nomad` in its name"
        }
        (false, Some(unit)) => {
            let since = query.non_empty("logs_since").map(|text| {
                let since = stead_api::duration::parse(text).ok().filter(|since| since.0 >= 0);
                since.map(stead_model::Nanos::to_std).ok_or_else(|| {
                    HttpError::bad_request("invalid logs_since: expected a duration such as 72h")
                })
            });
            let since = since.transpose()?.unwrap_or(DEFAULT_LOGS_SINCE);
            return Ok(LogSource::Journal { unit: unit.to_owned(), since, follow });
        }
    };
    Err(HttpError::bad_request(problem))
}

/// Returns whether `name` can be the agent's service. The journals of other units are not the
/// caller's to read, and neither are those of the tasks' scope and slice.
fn is_agent_unit(name: &str) -> bool {
    let base = name.strip_suffix(".service").unwrap_or(name);
    let is_plain = base.chars().all(|c| c.is_ascii_alphanumeric() || "-_@.".contains(c));
    let mut words = base.split(['-', '_', '@', '.']);
    name.len() <= 255
        && is_plain
        && (base != name || !name.contains('.'))
        && words.any(|word| word == "stead" || word == "nomad")
}

/// Responds with Nomad's frames, or with the raw bytes for `?plain`.
fn stream(query: &Query, chunks: BoxStream<'static, NodeApiResult<Bytes>>) -> HandlerResult {
    if query.flag("plain", false)? {
        let kind = [(header::CONTENT_TYPE, "text/plain")];
        return Ok((kind, Body::from_stream(chunks)).into_response());
    }
    let frame = |chunk: Bytes| {
        let data = base64::engine::general_purpose::STANDARD.encode(chunk);
        Bytes::from(json!({ "Data": data, "FileEvent": "log" }).to_string())
    };
    Ok(client_fs::framed(chunks.map(move |chunk| chunk.map(frame)).boxed(), "application/json"))
}

/// Converts a log line to Nomad's JSON log format. Any other text is unchanged.
fn json_log_line(line: &Bytes) -> Bytes {
    let text = String::from_utf8_lossy(line);
    let parts = text.trim_end().split_once(' ').and_then(|(time, rest)| {
        let (level, message) = rest.trim_start().split_once(' ')?;
        time.ends_with('Z').then_some((time, level, message))
    });
    let Some((time, level, message)) = parts else { return line.clone() };
    let level = level.trim_matches(['[', ']']).to_lowercase();
    let entry = json!({ "@level": level, "@message": message.trim_start(), "@timestamp": time });
    Bytes::from(format!("{entry}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_agents_own_units_can_be_exported() {
        for name in ["stead", "stead.service", "nomad-client", "stead@a"] {
            assert!(is_agent_unit(name), "{name}");
        }
        for name in ["ssh", "homestead", "stead*", "*", "stead ssh", "stead.slice", "../stead"] {
            assert!(!is_agent_unit(name), "{name}");
        }
    }

    #[test]
    fn converts_log_lines_to_json() {
        let line = Bytes::from("2026-12-20T21:12:17.144824Z [INFO]  stead::agent::run: started\n");
        let expected = r#"{"@level":"info","@message":"stead::agent::run: started","@timestamp":"2026-12-20T21:12:17.144824Z"}"#;
        assert_eq!(json_log_line(&line), format!("{expected}\n"));
        for other in
            ["{\"level\":\"INFO\"}\n", "(3 log lines dropped: the reader is too slow)\n", "\n"]
        {
            assert_eq!(json_log_line(&Bytes::from(other)), other);
        }
    }
}
