//! The header and the tabs that all pages of a job share.

use maud::{Markup, html};
use stead_api_client::{Call, v1};
use stead_model::project::PROJECT_META;
use stead_view::status::JobStatus;
use stead_view::{Job, JobReport};

use super::health::Health;
use super::report::{self, Assessed};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Action, Icon, Page, Section, Tab, format, link_button};
use crate::link;
use crate::pages::project;

/// Returns the namespace and the ID of the job in the route's first wildcard. As in Nomad, the
/// namespace follows an `@`, or is a query field.
pub(crate) fn target(cx: &Context) -> (&str, &str) {
    match cx.query.get("namespace") {
        "" | "*" => cx.namespaced(),
        _ if cx.param(0).contains('@') => cx.namespaced(),
        namespace => (namespace, cx.param(0)),
    }
}

impl Context {
    /// Returns the request of `route` for the job or project of this page.
    pub(crate) fn at<T>(&self, route: impl FnOnce(&str) -> Call<T>) -> Call<T> {
        let (namespace, id) = target(self);
        route(id).namespace(namespace)
    }
}

/// Returns the URL of the requested job's page, followed by `suffix`.
pub(super) fn url(cx: &Context, suffix: &str) -> String {
    let (namespace, id) = target(cx);
    link::job(namespace, id) + suffix
}

pub(super) fn is_parameterized(job: &Job) -> bool {
    job.parameterized_job.is_some() && !job.dispatched
}

pub(super) fn is_parent(job: &Job) -> bool {
    job.periodic.is_some() || is_parameterized(job)
}

/// Reads the job in the route's first wildcard, and returns it with a page that lacks only the
/// body. `tab` is the label of the selected tab. Needs only `read-job`.
pub(crate) async fn frame(cx: &Context, tab: &'static str) -> Result<(Job, Page)> {
    let (job, _, page) = assessed_frame(cx, tab).await?;
    Ok((job, page))
}

/// Like [`frame`], and also returns the job's health.
pub(super) async fn assessed_frame(
    cx: &Context,
    tab: &'static str,
) -> Result<(Job, Assessed, Page)> {
    let job = cx.api.call(cx.at(v1::job)).await.map_err(|error| missing(cx, error))?;
    let assessed = report::one(cx, &job.namespace, &job.id).await?.unwrap_or_else(|| Assessed {
        job: JobReport::default(),
        health: Health::of_status(&job.status, job.stop),
        is_partial: true,
        is_project: false,
    });
    let subtitle = html! {
        @if !assessed.job.description.is_empty() {
            span { (format::truncate(assessed.job.description.lines().next().unwrap_or_default(), 120)) }
        }
        span { (report::kind(&job.kind, job.periodic.as_ref(), is_parameterized(&job))) }
        @if job.namespace != "default" { span { "Namespace " (format::truncate(&job.namespace, 60)) } }
        @if job.parent_id.is_empty() {
            span.nowrap { "Version " (job.version) }
            span { "Updated " (format::ago(job.submit_time, cx.now)) }
        } @else {
            span { "Launched " (format::ago(job.submit_time, cx.now)) }
        }
    };
    let mut page = Page::new(Section::JOBS, &job.id)
        .badges(assessed.health.badge())
        .subtitle(subtitle)
        .actions(actions(cx, &job, &assessed.job).await)
        .tabs(tabs(cx, &job), tab);
    if !job.parent_id.is_empty() {
        page = page.crumb(&job.parent_id, link::job(&job.namespace, &job.parent_id));
    }
    Ok((job, assessed, page))
}

fn missing(cx: &Context, error: UiError) -> UiError {
    if !error.is_not_found() {
        return error;
    }
    let (namespace, id) = target(cx);
    let (namespace, id) = (format::truncate(namespace, 80), format::truncate(id, 80));
    UiError::not_found(format!("There is no job “{id}” in the namespace “{namespace}”."))
        .hint("It may have been purged, or garbage-collected after it stopped.")
}

fn tabs(cx: &Context, job: &Job) -> Vec<Tab> {
    let has_allocations = !is_parent(job);
    let has_deployments = matches!(job.kind.as_str(), "service" | "system");
    let all = [
        ("Overview", "", true),
        ("Dispatch", "/dispatch", is_parameterized(job)),
        ("Allocations", "/allocations", has_allocations),
        ("Logs", "/logs", true),
        ("Actions", "/actions", has_allocations && job.actions().next().is_some()),
        ("Deployments", "/deployments", has_deployments),
        ("Versions", "/versions", job.parent_id.is_empty()),
        ("Definition", "/definition", true),
        ("Evaluations", "/evaluations", has_allocations),
    ];
    let shown = all.into_iter().filter(|(.., is_shown)| *is_shown);
    shown.map(|(label, suffix, _)| Tab::new(label, url(cx, suffix))).collect()
}

async fn actions(cx: &Context, job: &Job, report: &JobReport) -> Markup {
    let may_edit = job.parent_id.is_empty() && project::may_submit(cx, &job.namespace);
    if job.meta.contains_key(PROJECT_META)
        && project::find(cx, &job.namespace, &job.id).await.is_some()
    {
        let buttons = project::buttons(cx, report).await;
        return html! {
            (link_button(Icon::JOBS, "Open the project", &link::project(&job.namespace, &job.id)))
            (buttons)
        };
    }
    let name = format::truncate(&job.id, 80);
    let action =
        |label: &str, suffix: &str, icon: Icon| Action::new(label, url(cx, suffix)).icon(icon);
    let is_over = job.stop || (job.status() == JobStatus::Dead && job.kind.ends_with("batch"));
    let mut first = None;
    let is_idle = report.count("running") == 0 && report.count("stopped") > 0;
    if job.stop || (is_idle && super::actions::has_stopped_containers(cx).await) {
        let is_allowed = cx.api.may(cx.at(v1::revert_job)).await;
        first = Some(action("Start", "/start", Icon::PLAY).primary().allowed(is_allowed));
    } else if job.periodic.is_some() && !is_parameterized(job) {
        let is_allowed = cx.api.may(cx.at(v1::force_launch)).await;
        first = Some(action("Run now", "/launch", Icon::PLAY).allowed(is_allowed));
    } else if let Some(alloc) = report.sample_alloc_ids.first() {
        let restart = action("Restart", "/restart", Icon::RESTART)
            .confirm(format!("Restart “{name}”?"), restart_text(report.count("running")));
        first = Some(restart.allowed(cx.api.may(v1::restart_alloc(alloc)).await));
    }
    let last = if is_over {
        let runs = if is_parent(job) { " Its finished runs are deleted too." } else { "" };
        let text = format!(
            "The job and all its versions are deleted, which cannot be undone.{runs} Volumes and \
             variables are kept."
        );
        action("Purge", "/purge", Icon::TRASH)
            .destructive(format!("Purge “{name}”?"), text)
            .allowed(cx.api.may(cx.at(v1::stop_job).with("purge", "true")).await)
    } else {
        action("Stop", "/stop", Icon::STOP)
            .destructive(format!("Stop “{name}”?"), stop_text(job))
            .allowed(cx.api.may(cx.at(v1::stop_job)).await)
    };
    let wake = super::sleep::wake_button(cx, report).await;
    html! {
        (wake)
        @if is_parameterized(job) && !job.stop { (link_button(Icon::PLAY, "Dispatch", &url(cx, "/dispatch"))) }
        @if let Some(first) = first { (first) }
        @if may_edit { (link_button(Icon::EDIT, "Edit", &url(cx, "/edit"))) }
        (last)
    }
}

fn restart_text(running: u64) -> String {
    let same = "They keep their version, addresses and files.";
    if running <= 1 {
        return format!("Its running tasks stop and start again on the same node. {same}");
    }
    format!(
        "The tasks of all {running} allocations restart at the same time, so the job is briefly \
         unavailable. {same} The command “stead job restart” restarts one allocation at a time."
    )
}

fn stop_text(job: &Job) -> String {
    let effect = if is_parent(job) {
        "No new runs start. Runs that have started continue."
    } else {
        "All its allocations stop. Volumes are kept."
    };
    format!(
        "{effect} You can start the job again until it is garbage-collected, by default after 4 hours."
    )
}
