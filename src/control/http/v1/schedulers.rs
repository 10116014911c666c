//! `/v1/agent/schedulers`: the scheduler workers of a server.

use serde_json::{Value, json};

use crate::context::Context;
use crate::query::Query;
use crate::response::{self, HandlerResult};

/// Every worker processes all kinds of evaluations.
const ENABLED: [&str; 5] = ["service", "batch", "system", "sysbatch", "_core"];

fn server_name(cx: &Context) -> String {
    let members = cx.facts.members();
    let name = |field: &str| members[field].as_str().unwrap_or_default();
    format!("{}.{}", name("ServerName"), name("ServerRegion"))
}

/// `GET /v1/agent/schedulers`. The list is empty on a follower, which runs no workers.
pub(crate) fn workers(cx: &Context, query: &Query) -> HandlerResult {
    let server = cx.server()?;
    let term = server.raft().stats().term;
    let workers = server.worker_statuses().into_iter().enumerate().map(|(number, worker)| {
        json!({
            // Nomad's IDs are UUIDs. A worker lasts for one term.
            "id": format!("{number:08x}-0000-0000-0000-{term:012x}"),
            "enabled_schedulers": ENABLED,
            "started": worker.started.rfc3339(),
            "status": "Started",
            "workload_status": if worker.is_busy { "Scheduling" } else { "WaitingToDequeue" },
        })
    });
    let workers: Vec<Value> = workers.collect();
    response::plain(query, &json!({ "server_id": server_name(cx), "schedulers": workers }))
}

/// `GET /v1/agent/schedulers/config`.
pub(crate) fn config(cx: &Context, query: &Query) -> HandlerResult {
    let config = json!({
        "server_id": server_name(cx),
        "num_schedulers": cx.server()?.workers(),
        "enabled_schedulers": ENABLED,
    });
    response::plain(query, &config)
}
