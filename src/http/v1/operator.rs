//! `/v1/operator/…`: scheduler configuration and cluster operations.

use axum::body::Bytes;
use axum::http::{Method, StatusCode};
use axum::response::IntoResponse as _;
use serde::Deserialize;
use serde_json::json;
use stead_server::SchedulerConfig;
use stead_sys::error::ErrorKind;

use super::{autopilot, keyring, raft, view};
use crate::body;
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};

/// `/v1/operator/…`.
pub(crate) async fn route(
    cx: &Context,
    method: &Method,
    path: &str,
    query: &Query,
    body: &Bytes,
) -> HandlerResult {
    let write = matches!(*method, Method::PUT | Method::POST);
    match path {
        "raft/configuration" if *method == Method::GET => {
            response::plain(query, &cx.facts.raft_configuration())
        }
        "scheduler/configuration" if *method == Method::GET => scheduler_config(cx, query),
        "scheduler/configuration" if write => set_scheduler_config(cx, query, body).await,
        "join-token" if write => raft::join_token(cx, query),
        "raft/info" if *method == Method::GET => raft::info(cx, query),
        "raft/peer" if *method == Method::DELETE => raft::remove_peer(cx, query).await,
        "raft/transfer-leadership" if write => raft::transfer_leadership(cx, query).await,
        "raft/recover" if write => raft::recover(cx),
        "raft/voters" if write => raft::set_voters(cx, query),
        "license" if *method == Method::GET => Ok(StatusCode::NO_CONTENT.into_response()),
        "license" | "utilization" => {
            Err(HttpError::not_implemented("Nomad Enterprise only endpoint"))
        }
        _ if path.starts_with("keyring/") => {
            keyring::route(cx, method, path.trim_start_matches("keyring/"), query).await
        }
        _ if path.starts_with("autopilot/") => {
            let path = path.trim_start_matches("autopilot/");
            autopilot::route(cx, method, path, query, body).await
        }
        "raft/configuration"
        | "raft/peer"
        | "raft/info"
        | "raft/recover"
        | "join-token"
        | "raft/voters"
        | "raft/transfer-leadership"
        | "scheduler/configuration" => Err(HttpError::invalid_method()),
        "snapshot" => Err(HttpError::invalid_method()),
        _ => Err(HttpError::unknown_path()),
    }
}

fn scheduler_config(cx: &Context, query: &Query) -> HandlerResult {
    let config = cx.server()?.scheduler_config();
    let index = config.modify_index.max(1);
    let mut json = view::value(&config);
    // Nomad can limit the nodes checked per placement. Zero means all, which is the only behaviour
    // here.
    json["NodeLimitForFeasibilityChecks"] = 0.into();
    response::indexed(
        query,
        index,
        &json!({
            "SchedulerConfig": json,
            "Index": index,
            "LastContact": 0,
            "KnownLeader": true,
            "NextToken": "",
        }),
    )
}

/// The algorithm alone, decoded first because Nomad has a specific error text for it.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct NamedAlgorithm {
    scheduler_algorithm: String,
}

async fn set_scheduler_config(cx: &Context, query: &Query, body: &Bytes) -> HandlerResult {
    let NamedAlgorithm { scheduler_algorithm: name } = body::decode(body)?;
    if !["", "binpack", "spread"].contains(&name.as_str()) {
        return Err(HttpError::bad_request(format!("invalid scheduler algorithm: {name}")));
    }
    let config: SchedulerConfig = body::decode(body)?;
    let cas = query.number("cas")?.and_then(|index| u64::try_from(index).ok());
    let (updated, index) = match cx.server()?.set_scheduler_config(&config, cas).await {
        Ok(index) => (true, index),
        Err(error) if error.kind() == ErrorKind::Conflict => (false, cx.state()?.index()),
        Err(error) => return Err(HttpError::from_error(error.kind(), &error)),
    };
    response::indexed(query, index, &json!({ "Updated": updated, "Index": index }))
}
