//! `/v1/agent/…`, `/v1/status/…`, `/v1/regions` and `/v1/system/…`.

use axum::body::{Body, Bytes};
use axum::http::header;
use axum::response::IntoResponse as _;
use base64::Engine as _;
use futures::StreamExt as _;
use serde_json::json;

use super::{client, client_fs};
use crate::context::Context;
use crate::error::HttpError;
use crate::node_api::NodeApiError;
use crate::query::Query;
use crate::response::{self, HandlerResult};

pub(crate) fn read_self(cx: &Context, query: &Query) -> HandlerResult {
    let described = cx.facts.agent_self();
    let heartbeat = cx.local.as_ref().and_then(|node| node.heartbeat());
    let Some((age, ttl)) = heartbeat.filter(|_| cx.server.is_none()) else {
        return response::plain(query, &described);
    };
    // `check` judges an agent without a server by these values, which are too brief to cache.
    let text = |time: std::time::Duration| {
        let millis = i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        stead_api::duration::format(stead_model::Nanos::from_millis(millis))
    };
    let known = cx.others.as_ref().and_then(|forwarder| forwarder.servers()).unwrap_or_default();
    let mut described = serde_json::Value::clone(&described);
    let stats = &mut described["stats"]["client"];
    stats["known_servers"] = known.join(",").into();
    stats["last_heartbeat"] = text(age).into();
    stats["heartbeat_ttl"] = text(ttl).into();
    response::plain(query, &described)
}

pub(crate) fn members(cx: &Context, query: &Query) -> HandlerResult {
    response::plain(query, &cx.facts.members())
}

pub(crate) fn servers(cx: &Context, query: &Query) -> HandlerResult {
    let known = cx.others.as_ref().and_then(|forwarder| forwarder.servers());
    response::plain(query, &known.unwrap_or_else(|| cx.facts.peers()))
}

/// Returns the findings of `stead doctor` for the agent's host. Not in Nomad.
pub(crate) async fn doctor(cx: &Context, query: &Query) -> HandlerResult {
    client::check_node(cx, query)?;
    let checks = cx.facts.doctor().ok_or_else(|| HttpError::unsupported_feature("doctor"))?;
    let findings = checks.await.map_err(|error| HttpError::standard(error.kind, error.text))?;
    response::plain(query, &findings)
}

/// Streams the agent's log as Nomad's frames, or as raw lines with `?plain`.
pub(crate) fn monitor(cx: &Context, query: &Query) -> HandlerResult {
    let level = query.non_empty("log_level").unwrap_or("info");
    let Ok(min_level) = level.parse::<tracing::Level>() else {
        return Err(HttpError::bad_request(format!("Unknown log level: {level}")));
    };
    client::check_node(cx, query)?;
    if query.non_empty("server_id").is_some_and(|id| id != "leader") {
        return Err(HttpError::unsupported_feature("monitoring a server other than `leader`"));
    }
    let plain = query.flag("plain", false)?;
    let as_json = query.flag("log_json", false)?;
    let lines = cx.facts.log(min_level);
    let lines = lines.map(move |line| {
        Ok::<Bytes, NodeApiError>(if as_json { json_log_line(&line) } else { line })
    });
    if plain {
        let kind = [(header::CONTENT_TYPE, "text/plain")];
        return Ok((kind, Body::from_stream(lines)).into_response());
    }
    let frame = |line: Bytes| {
        let data = base64::engine::general_purpose::STANDARD.encode(line);
        Bytes::from(json!({ "Data": data, "FileEvent": "log" }).to_string())
    };
    let frames = lines.map(move |line| line.map(frame)).boxed();
    Ok(client_fs::framed(frames, "application/json"))
}

/// Converts a log line to Nomad's JSON log format. A line that is already JSON is unchanged.
fn json_log_line(line: &Bytes) -> Bytes {
    let text = String::from_utf8_lossy(line);
    let parts = text.trim_end().split_once(' ').and_then(|(time, rest)| {
        let (level, message) = rest.trim_start().split_once(' ')?;
        time.ends_with('Z').then_some((time, level, message))
    });
    let Some((time, level, message)) = parts else { return line.clone() };
    let level = level.to_lowercase();
    let entry = json!({ "@level": level, "@message": message, "@timestamp": time });
    Bytes::from(format!("{entry}\n"))
}

pub(crate) fn health(cx: &Context, query: &Query) -> HandlerResult {
    let kind = query.text("type");
    let wants = |name: &str| kind.is_empty() || kind == name;
    let ok = json!({ "ok": true, "message": "ok" });
    let mut health = json!({});
    if wants("client") && cx.local.is_some() {
        health["client"] = ok.clone();
    }
    if wants("server") && cx.server.is_some() {
        let disk_problem = cx.server.as_ref().and_then(|server| server.raft().disk_trouble());
        health["server"] = if cx.facts.leader().is_empty() {
            json!({ "ok": false, "message": "No cluster leader" })
        } else if let Some(disk_problem) = disk_problem {
            json!({ "ok": false, "message": disk_problem.to_string() })
        } else {
            ok
        };
    }
    let healthy = health.as_object().is_some_and(|map| map.values().all(|part| part["ok"] == true));
    if healthy {
        return response::plain(query, &health);
    }
    // As in Nomad, an unhealthy agent responds 500 with the same JSON as plain text.
    Err(HttpError::nomad(stead_sys::error::ErrorKind::Internal, health.to_string()))
}

pub(crate) fn leader(cx: &Context, query: &Query) -> HandlerResult {
    response::plain(query, &cx.facts.leader())
}

pub(crate) fn peers(cx: &Context, query: &Query) -> HandlerResult {
    response::plain(query, &cx.facts.peers())
}

/// `GET /v1/regions`.
pub(crate) fn regions(cx: &Context, query: &Query) -> HandlerResult {
    response::plain(query, &[cx.facts.region()])
}

/// `PUT /v1/system/gc`.
pub(crate) async fn gc(cx: &Context) -> HandlerResult {
    let result = cx.server()?.force_collect().await;
    result.map_err(|error| HttpError::from_error(error.kind(), &error))?;
    Ok(Body::empty().into_response())
}

/// `PUT /v1/system/reconcile/summaries`.
pub(crate) async fn reconcile_summaries(cx: &Context) -> HandlerResult {
    let result = cx.server()?.reconcile_summaries().await;
    result.map_err(|error| HttpError::from_error(error.kind(), &error))?;
    Ok(Body::empty().into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_log_lines_to_json() {
        let line = Bytes::from("2026-12-20T21:12:17.144824Z  INFO stead::agent::run: started\n");
        let expected = r#"{"@level":"info","@message":"stead::agent::run: started","@timestamp":"2026-12-20T21:12:17.144824Z"}"#;
        assert_eq!(json_log_line(&line), format!("{expected}\n"));
        for other in
            ["{\"level\":\"INFO\"}\n", "(3 log lines dropped: the reader is too slow)\n", "\n"]
        {
            assert_eq!(json_log_line(&Bytes::from(other)), other);
        }
    }
}
