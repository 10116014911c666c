//! The pages of an allocation, and the parts that other pages use to show allocations.

mod actions;
pub(crate) mod addresses;
pub(crate) mod events;
mod files;
mod frame;
pub(crate) mod health;
mod overview;
mod problem;
mod reachability;
mod table;
mod tasks;
mod volumes;

use std::time::Duration;

use axum::http::StatusCode;
pub(crate) use frame::frame;
pub(crate) use table::{Within, table};

use crate::context::Context;
use crate::error::{Result, UiError};
use crate::link;
use crate::route::{Route, action, page, raw, redirect};

pub(super) const ROUTES: &[Route] = &[
    page!("allocations/*", overview::page),
    page!("allocations/*/files", files::page),
    raw!("allocations/*/files/download", files::download),
    action!("allocations/*/restart", actions::restart),
    action!("allocations/*/signal", actions::signal),
    action!("allocations/*/stop", actions::stop),
];

/// Nomad's paths. A task's name matches any segment, so these follow all other routes.
pub(super) const NOMAD_ROUTES: &[Route] = &[
    redirect!("allocations/*/fs", |cx| files::url(cx.param(0), "")),
    redirect!("allocations/*/fs/**", |cx| files::url(cx.param(0), cx.param(1))),
    redirect!("allocations/*/*", |cx| {
        format!("{}#{}", link::alloc(cx.param(0)), tasks::element_id(cx.param(1)))
    }),
    redirect!("allocations/*/*/logs", |cx| logs_url(cx.param(0), cx.param(1))),
    redirect!("allocations/*/*/fs", task_files_url),
    redirect!("allocations/*/*/fs/**", task_files_url),
];

fn logs_url(alloc: &str, task: &str) -> String {
    link::with_query(&format!("{}/logs", link::alloc(alloc)), &[("task", task)])
}

fn task_files_url(cx: &Context) -> String {
    files::url(cx.param(0), &format!("{}/{}", cx.param(1), cx.param(2)))
}

/// Fails a request to a node after `limit`.
async fn from_node<T>(limit: Duration, request: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::time::timeout(limit, request).await.unwrap_or_else(|_| {
        Err(UiError::new(StatusCode::GATEWAY_TIMEOUT, "The node did not respond."))
    })
}
