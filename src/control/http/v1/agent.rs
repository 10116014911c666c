//! `/v1/agent/…`, `/v1/status/…` and `/v1/system/…`.

use axum::body::Body;
use axum::response::IntoResponse as _;
use serde_json::json;

use super::client;
use crate::context::Context;
use crate::error::HttpError;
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

/// Lists the servers of all regions, or with `?local` those of this one.
pub(crate) fn members(cx: &Context, query: &Query) -> HandlerResult {
    let mut members = cx.facts.members();
    if let Some(regions) = cx.regions()
        && !query.flag("local", false)?
        && let Some(list) = members.get_mut("Members").and_then(|list| list.as_array_mut())
    {
        list.extend(regions.members());
    }
    response::plain(query, &members)
}

pub(crate) fn servers(cx: &Context, query: &Query) -> HandlerResult {
    let known = cx.others.as_ref().and_then(|forwarder| forwarder.servers());
    response::plain(query, &known.unwrap_or_else(|| cx.facts.peers()))
}

/// Reloads the configuration. As in Nomad, the body is empty, unless settings have changed.
pub(crate) async fn reload(cx: &Context, query: &Query) -> HandlerResult {
    client::check_node(cx, query)?;
    let reload = cx.facts.reload().ok_or_else(|| HttpError::unsupported_feature("reload"))?;
    let failed = |text| HttpError::nomad(stead_sys::error::ErrorKind::Internal, text);
    let report = reload.await.map_err(failed)?;
    if report.reloaded.is_empty() && report.restart_required.is_empty() {
        return Ok(Body::empty().into_response());
    }
    response::plain(query, &report)
}

/// Returns the findings of `stead doctor` for the agent's host. Not in Nomad.
pub(crate) async fn doctor(cx: &Context, query: &Query) -> HandlerResult {
    client::check_node(cx, query)?;
    let checks = cx.facts.doctor().ok_or_else(|| HttpError::unsupported_feature("doctor"))?;
    let findings = checks.await?;
    response::plain(query, &findings)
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
            json!({ "ok": false, "message": crate::forwarder::NO_LEADER })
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
