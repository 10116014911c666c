//! Compose projects: their pages, the form for a pasted file, and the ways to add an app.
//!
//! Each form becomes an `Edit` of the project's record, which `change` plans and applies.

mod actions;
pub(crate) mod add;
mod change;
mod domains;
mod environment;
mod events;
pub(crate) mod files;
mod frame;
mod history;
mod login;
pub(crate) mod overview;
mod paste;
pub(crate) mod plan;
mod progress;
mod settings;
mod sleep;
pub(crate) mod standby;
mod top_level;
pub(crate) mod wording;

use axum::http::StatusCode;
use stead_api_client::{Call, v1};
use stead_compose::calls;
use stead_compose::record::{Summary, View};
use stead_model::acl::{Capability, Permission};
use stead_model::project::PROJECT_META;
use stead_sys::error::split_hint;

pub(crate) use self::actions::buttons;
pub(crate) use self::add::may_add;
pub(crate) use self::change::{DIALOG as PLAN_DIALOG, dialog as plan_dialog};
pub(crate) use self::frame::frame;
use super::jobs::target;
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::format;
use crate::link;
use crate::route::{Route, action, page, raw};

/// These must precede the routes of jobs, where `jobs/*` would match `jobs/compose`.
pub(super) const ROUTES: &[Route] = &[
    page!("apps/new", add::page),
    page!("jobs/compose", paste::page),
    action!("jobs/compose", paste::submit),
    action!("jobs/compose/apply", paste::submit),
    page!("projects/*", overview::page),
    page!("projects/*/compose", files::page),
    action!("projects/*/compose", files::submit),
    action!("projects/*/compose/apply", files::submit),
    action!("projects/*/compose/delete", files::delete),
    action!("projects/*/compose/delete/apply", files::delete),
    page!("projects/*/environment", environment::page),
    action!("projects/*/environment", environment::submit),
    action!("projects/*/environment/apply", environment::submit),
    action!("projects/*/environment/reveal", environment::reveal),
    page!("projects/*/domains", domains::page),
    action!("projects/*/domains", domains::submit),
    action!("projects/*/domains/apply", domains::submit),
    raw!("projects/*/domains/dns", domains::dns),
    action!("projects/*/login", login::submit),
    action!("projects/*/login/apply", login::submit),
    page!("projects/*/events", events::page),
    page!("projects/*/settings", settings::page),
    action!("projects/*/sleep", sleep::submit),
    action!("projects/*/sleep/apply", sleep::submit),
    action!("projects/*/standby", standby::submit),
    action!("projects/*/standby/apply", standby::submit),
    page!("projects/*/history", history::page),
    page!("projects/*/versions", history::page),
    action!("projects/*/undo", history::undo),
    action!("projects/*/undo/apply", history::undo),
    action!("projects/*/deploy", actions::deploy),
    action!("projects/*/deploy/apply", actions::deploy),
    action!("projects/*/stop", actions::stop),
    action!("projects/*/start", actions::start),
    action!("projects/*/restart", actions::restart),
    action!("projects/*/delete", actions::delete),
];

/// Any of these allows running a job.
const SUBMIT: &[Capability] = &[Capability::SubmitJob, Capability::RegisterJob];

/// Whether the caller may run jobs in the namespace.
pub(crate) fn may_submit(cx: &Context, namespace: &str) -> bool {
    cx.allows(Permission::In(namespace, SUBMIT))
}

fn may_edit(cx: &Context, view: &View) -> bool {
    !view.is_redacted && may_submit(cx, &view.summary.namespace)
}

/// Returns the URL of the requested project's page, followed by `suffix`.
fn url(cx: &Context, suffix: &str) -> String {
    let (namespace, name) = target(cx);
    link::project(namespace, name) + suffix
}

/// Selects the requested project in a route of changes.
fn for_app<T>(cx: &Context, call: Call<T>) -> Call<T> {
    let (namespace, name) = target(cx);
    call.with("job", name).namespace(namespace)
}

/// Reads the current version of the requested project, without its values.
async fn read(cx: &Context) -> Result<View> {
    cx.api.call(cx.at(calls::project)).await.map_err(|error| {
        if !error.is_not_found() {
            return error;
        }
        UiError::not_found(format!("There is no app “{}”.", format::truncate(target(cx).1, 80)))
    })
}

/// Like [`read`], for a form. An edit must not be based on masked files.
async fn read_to_edit(cx: &Context) -> Result<View> {
    let view = read(cx).await?;
    if !may_edit(cx, &view) {
        let error = UiError::new(StatusCode::FORBIDDEN, "Permission denied");
        return Err(error.hint("Ask an Admin to change this app."));
    }
    Ok(view)
}

/// Reads the job of the requested project in full.
async fn job(cx: &Context) -> Option<stead_model::Job> {
    let json = cx.api.call(cx.at(v1::job).json()).await.ok()?;
    // The priority is not used.
    Some(stead_api::job::Job::decode(json).ok()?.0.canonical(50))
}

/// Reads a version of the requested project.
async fn read_version(cx: &Context, number: u64, has_values: bool) -> Result<View> {
    let number = number.to_string();
    let fields = [("version", number.as_str()), ("reveal", if has_values { "true" } else { "" })];
    cx.api.unwatched().call(cx.at(calls::project).given(&fields)).await
}

/// Returns the project of a job. After a failure it returns none, so that the job is still shown.
pub(crate) async fn find(cx: &Context, namespace: &str, name: &str) -> Option<View> {
    let api = cx.api.unwatched();
    let view = api.call(calls::project(name).namespace(namespace)).await.ok()?;
    // Another job can take the name of a project whose job was purged.
    let job = api.optional(v1::job(name).namespace(namespace)).await.ok()?;
    job.is_none_or(|job| job.meta.contains_key(PROJECT_META)).then_some(view)
}

/// Lists the projects of all namespaces. Returns none after a failure, like [`find`].
pub(crate) async fn all(cx: &Context) -> Vec<Summary> {
    cx.api.call(calls::projects().namespace("*")).await.unwrap_or_default()
}

/// Moves the remedy in an error of the project routes to a line of its own.
pub(super) fn explained(error: UiError) -> UiError {
    let text = wording::plain(&error.message);
    let (message, hint) = split_hint(&text);
    let hint = hint.map(format::capitalize).or_else(|| error.hint.map(|it| wording::plain(&it)));
    UiError { status: error.status, message: format::capitalize(message), hint }
}

fn nanos(seconds: i64) -> i64 {
    seconds.saturating_mul(1_000_000_000)
}

/// Renders a server's message and its hint in an app's terms.
fn message(text: &str) -> maud::Markup {
    super::ingress::message(&wording::plain(text))
}
