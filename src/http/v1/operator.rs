//! `/v1/operator/scheduler/configuration`.

use axum::body::Bytes;
use serde::Deserialize;
use serde_json::json;
use stead_server::SchedulerConfig;
use stead_sys::error::ErrorKind;

use super::view;
use crate::body;
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};

pub(crate) fn scheduler_config(cx: &Context, query: &Query) -> HandlerResult {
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

pub(crate) async fn set_scheduler_config(
    cx: &Context,
    query: &Query,
    body: &Bytes,
) -> HandlerResult {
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
