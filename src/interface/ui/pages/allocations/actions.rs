//! Restarts, signals and stops an allocation or one of its tasks.

use std::time::Duration;

use serde_json::{Value, json};
use stead_api_client::{Ignored, Route, v1};

use super::from_node;
use crate::context::Context;
use crate::error::Result;
use crate::html::format;
use crate::response::Outcome;

/// A restart responds when the old processes have exited.
const NODE_TIMEOUT: Duration = Duration::from_mins(1);

async fn control(cx: &Context, route: Route<Ignored>, body: &Value) -> Result<Ignored> {
    from_node(NODE_TIMEOUT, cx.api.call(route(cx.param(0)).body(body))).await
}

/// Restarts the task in the field `task`, or all running tasks.
pub(super) async fn restart(cx: &Context) -> Result<Outcome> {
    let task = cx.form.get("task");
    control(cx, v1::restart_alloc, &json!({ "TaskName": task })).await?;
    Ok(Outcome::done(match task {
        "" => "Restarting the allocation's tasks.".to_owned(),
        task => format!("Restarting {}.", format::truncate(task, 80)),
    }))
}

pub(super) async fn signal(cx: &Context) -> Result<Outcome> {
    let (task, signal) = (cx.form.get("task"), cx.form.required("signal")?);
    control(cx, v1::signal_alloc, &json!({ "Task": task, "Signal": signal })).await?;
    Ok(Outcome::done(format!("Sent {signal} to {}.", format::truncate(task, 80))))
}

pub(super) async fn stop(cx: &Context) -> Result<Outcome> {
    cx.api.call(v1::stop_alloc(cx.param(0))).await?;
    Ok(Outcome::done("Stopping the allocation. The scheduler places its replacement."))
}
