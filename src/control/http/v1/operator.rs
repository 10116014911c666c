//! `/v1/operator/scheduler/configuration`.

use axum::body::Bytes;
use serde::Deserialize;
use serde_json::json;
use stead_server::SchedulerConfig;
use stead_state::RowTable;
use stead_sys::error::ErrorKind;

use super::view;
use crate::body;
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};

/// Key of the single configuration row.
const KEY: &str = "default";
/// Nomad's limit on the nodes checked per placement. It is only stored: the scheduler checks all.
const NODE_LIMIT: &str = "NodeLimitForFeasibilityChecks";

pub(crate) fn scheduler_config(cx: &Context, query: &Query) -> HandlerResult {
    let config = cx.server()?.scheduler_config();
    let index = config.modify_index.max(1);
    let mut json = view::value(&config);
    let state = cx.state()?;
    let row = state.row(RowTable::SchedulerConfig, KEY);
    json[NODE_LIMIT] = row.and_then(|row| row.value[NODE_LIMIT].as_u64()).unwrap_or(0).into();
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

/// The fields that are decoded apart from the scheduler's configuration.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ExtraFields {
    /// Nomad has a specific error text for an invalid one.
    scheduler_algorithm: String,
    node_limit_for_feasibility_checks: u64,
}

pub(crate) async fn set_scheduler_config(
    cx: &Context,
    query: &Query,
    body: &Bytes,
) -> HandlerResult {
    let ExtraFields { scheduler_algorithm: name, node_limit_for_feasibility_checks: node_limit } =
        body::decode(body)?;
    if !["", "binpack", "spread"].contains(&name.as_str()) {
        return Err(HttpError::bad_request(format!("invalid scheduler algorithm: {name}")));
    }
    let config: SchedulerConfig = body::decode(body)?;
    let cas = query.number("cas")?.and_then(|index| u64::try_from(index).ok());
    let mut row = view::value(&config);
    row[NODE_LIMIT] = node_limit.into();
    let (updated, index) =
        match cx.server()?.put_row(RowTable::SchedulerConfig, KEY, row, cas).await {
            Ok(index) => (true, index),
            Err(error) if error.kind() == ErrorKind::Conflict => (false, cx.state()?.index()),
            Err(error) => return Err(HttpError::from_error(error.kind(), &error)),
        };
    response::indexed(query, index, &json!({ "Updated": updated, "Index": index }))
}
