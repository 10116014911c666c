//! `/v1/metrics`: metrics of this agent's process, server and node.
//!
//! Gauges are collected per request. Counters and samples come from `stead_sys::metrics`.
//! Each agent reports its own metrics. Only the leader reports cluster-wide metrics, so that they
//! are not counted once per server.

mod access;
mod encode;
mod process;
mod servers;

use axum::body::Bytes;
use axum::http::{Request, header};
use axum::response::IntoResponse as _;
use stead_model::Timestamp;
use stead_model::gauge::Gauge;
use stead_sys::{clock, metrics};

use super::autopilot;
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};

/// `GET /v1/metrics`, as JSON or, with `?format=prometheus`, in the Prometheus text format.
pub(crate) async fn read(cx: &Context, query: &Query, request: &Request<Bytes>) -> HandlerResult {
    access::check(cx, request)?;
    let telemetry = cx.facts.telemetry();
    let is_for_prometheus = query.text("format") == "prometheus";
    if is_for_prometheus && !telemetry.has_prometheus {
        return Err(HttpError::unsupported_media_type("Prometheus is not enabled"));
    }
    let gauges = telemetry.apply(gather(cx).await?);
    let series = telemetry.apply_to_series(metrics::series());
    if is_for_prometheus {
        let kind = [(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
        return Ok((kind, encode::prometheus(&gauges, &series)).into_response());
    }
    response::plain(query, &encode::json(&gauges, &series, Timestamp(clock::unix_nanos())))
}

async fn gather(cx: &Context) -> Result<Vec<Gauge>, HttpError> {
    let mut gauges = process::gauges();
    if let Some(server) = &cx.server {
        gauges.extend(servers::raft_gauges(&server.raft().stats(), server.raft().last_contact()));
        gauges.push(servers::peers_gauge(server.raft().members().len()));
        if let Some(queues) = server.queues().await {
            gauges.extend(servers::state_gauges(&server.state()));
            gauges.extend(servers::broker_gauges(&queues));
            let (is_healthy, tolerance) = autopilot::health_summary(cx)?;
            gauges.extend(servers::autopilot_gauges(is_healthy, tolerance));
        }
    }
    if let Some(node) = &cx.local {
        let own = node.gauges().await;
        let mut own = own.map_err(|error| HttpError::nomad(error.kind, error.text))?;
        if let Some(watch) = &cx.watch {
            servers::add_node_labels(&mut own, &watch.state());
        }
        gauges.extend(own);
        if let Some(ingress) = cx.facts.ingress() {
            gauges.extend(ingress.gauges().await);
        }
    }
    Ok(gauges)
}
