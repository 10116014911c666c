//! Deployments: their progress, their history and their controls.

use std::cmp::Reverse;

use axum::http::request::Parts;
use axum::response::Response;
use maud::{Markup, html};
use serde_json::{Value, json};
use stead_api_client::{Route, v1};
use stead_model::deployment::DeploymentState;
use stead_sys::sort::Order as _;
use stead_view::Deployment;
use stead_view::status::DeploymentStatus;

use super::frame::frame;
use super::health::{can_promote, failure_text, is_active};
use super::problem::Remedy;
use crate::context::Context;
use crate::error::Result;
use crate::html::{self, Action, Icon, Page, Tone, badge, empty, format, paginate, table};
use crate::link;
use crate::response::{self, Outcome};

const MAX_GROUPS: usize = 30;

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let (job, page) = frame(cx, "Deployments").await?;
    let mut all = cx.api.call(cx.at(v1::job_deployments)).await?;
    all.retain(|deployment| deployment.job_create_index == job.create_index);
    all.order_by_key(|deployment| Reverse(deployment.create_index));
    let Some((latest, earlier)) = all.split_first() else {
        let body = html! {
            p { "A deployment rolls out a new version step by step. Finished ones are garbage-collected." }
        };
        return Ok(page.body(empty(Icon::CLOCK, "No deployments", &body)));
    };
    let (shown, pager) = paginate(cx, earlier);
    let head = html! {
        th { "Version" } th { "Status" } th.optional { "Healthy" } th { "Started" } th.optional { "Duration" }
    };
    let rows = html! { @for deployment in shown { (row(cx, deployment)) } };
    let latest = card(cx, latest).await;
    Ok(page.body(html! {
        (latest)
        @if !earlier.is_empty() {
            (html::card("Earlier deployments", &table("Earlier deployments", &head, &rows)))
            (pager)
        }
    }))
}

fn row(cx: &Context, deployment: &Deployment) -> Markup {
    let sum = |count: fn(&DeploymentState) -> i64| {
        deployment.task_groups.values().map(count).fold(0, i64::saturating_add)
    };
    html! {
        tr id={ "deployment-" (deployment.id) } {
            td.nowrap { strong { "Version " (deployment.job_version) } small.mono { (format::short_id(&deployment.id)) } }
            td {
                (status(deployment))
                @if deployment.status() != DeploymentStatus::Successful { small { (outcome(deployment)) } }
            }
            td.optional { (sum(|it| it.healthy_allocs)) " of " (sum(|it| it.desired_total)) }
            td.muted { (format::ago(deployment.create_time, cx.now)) }
            td.optional.muted { (format::duration(deployment.modify_time - deployment.create_time)) }
        }
    }
}

fn awaits_operator(deployment: &Deployment) -> bool {
    let mut groups = deployment.task_groups.values();
    can_promote(deployment) && groups.any(|group| group.desired_canaries > 0 && !group.auto_promote)
}

fn status(deployment: &Deployment) -> Markup {
    match deployment.status() {
        DeploymentStatus::Running if awaits_operator(deployment) => {
            badge(Tone::Warning, "Needs promotion")
        }
        DeploymentStatus::Running => badge(Tone::Info, "In progress"),
        _ => html::status(&deployment.status),
    }
}

/// Returns what happened to the deployment, or what happens next.
fn outcome(deployment: &Deployment) -> String {
    let groups = || deployment.task_groups.values();
    let description = &deployment.status_description;
    let text = match deployment.status() {
        DeploymentStatus::Successful => "All allocations became healthy.",
        DeploymentStatus::Paused => "No further allocations are updated until you resume it.",
        DeploymentStatus::Failed => {
            return match deployment.reason().reverted_to() {
                Some(version) => {
                    format!("{} It was rolled back to version {version}.", failure_text(deployment))
                }
                None => failure_text(deployment),
            };
        }
        DeploymentStatus::Running if awaits_operator(deployment) => {
            "The canaries are healthy. Promote them to update the other allocations."
        }
        DeploymentStatus::Running
            if groups().any(|group| group.desired_canaries > 0 && !group.promoted) =>
        {
            "Waiting for the canaries to become healthy. The previous version keeps running."
        }
        DeploymentStatus::Running
            if deployment.job_version > 0 && groups().any(|group| group.auto_revert) =>
        {
            "Waiting for the allocations to become healthy. A failure rolls the job back."
        }
        DeploymentStatus::Running => "Waiting for the allocations to become healthy.",
        _ => return format!("{description}."),
    };
    text.to_owned()
}

/// Returns a deployment's progress by group, and its controls while it is active.
pub(crate) async fn card(cx: &Context, deployment: &Deployment) -> Markup {
    let controls =
        if is_active(deployment) { controls(cx, deployment).await } else { Markup::default() };
    let versions = format!("{}/versions", link::job(&deployment.namespace, &deployment.job_id));
    html! {
        section.card.deployment id={ "deployment-" (deployment.id) } {
            header {
                .inline { h2 { "Deployment of version " (deployment.job_version) } (status(deployment)) }
                .buttons { (controls) }
            }
            p.muted {
                (outcome(deployment)) " Started " (format::ago(deployment.create_time, cx.now)) ". "
                @if deployment.job_version > 0 { a href=(versions) { "See what changed" } }
            }
            ul.rows {
                @for (name, group) in deployment.task_groups.iter().take(MAX_GROUPS) {
                    (progress(cx, deployment, name, group))
                }
            }
        }
    }
}

fn progress(cx: &Context, deployment: &Deployment, name: &str, group: &DeploymentState) -> Markup {
    let total = group.desired_total.max(group.placed_allocs).max(1);
    let (healthy, unhealthy) = (group.healthy_allocs, group.unhealthy_allocs);
    let undecided = (group.placed_allocs - healthy - unhealthy).max(0);
    let waiting = if is_active(deployment) { "info" } else { "neutral" };
    let parts = [
        ("good", 0, healthy),
        ("bad", healthy, unhealthy),
        (waiting, healthy + unhealthy, undecided),
    ];
    let deadline = group.require_progress_by.0;
    let has_deadline = deployment.status() == DeploymentStatus::Running
        && deadline > cx.now
        && healthy < group.desired_total
        && !can_promote(deployment);
    html! {
        li.deployment-group {
            strong.truncate { (format::truncate(name, 80)) }
            svg.deployment-bar viewBox={ "0 0 " (total) " 1" } preserveAspectRatio="none" aria-hidden="true" {
                @for (class, start, length) in parts { rect class=(class) x=(start) width=(length) height="1" {} }
            }
            .deployment-counts {
                span { strong { (healthy) " of " (group.desired_total) } " healthy" }
                span { (group.placed_allocs) " placed" }
                @if unhealthy > 0 { span.bad.toned { (unhealthy) " unhealthy" } }
                @if group.desired_canaries > 0 {
                    span {
                        (group.placed_canaries.len()) " of " (group.desired_canaries)
                        @if group.desired_canaries == 1 { " canary" } @else { " canaries" }
                        @if group.promoted { ", promoted" }
                    }
                }
                @if has_deadline { span { "Deadline " (format::ago(deadline, cx.now)) } }
            }
        }
    }
}

async fn controls(cx: &Context, deployment: &Deployment) -> Markup {
    let (id, name) = (link::escape(&deployment.id), format::truncate(&deployment.job_id, 80));
    let action = |label: &str, verb: &str| {
        Action::new(label, format!("/ui/deployments/{id}/{verb}")).small()
    };
    let may_pause = cx.api.may(v1::pause_deployment(&deployment.id)).await;
    let may_fail = cx.api.may(v1::fail_deployment(&deployment.id)).await;
    let consequence = if deployment.task_groups.values().any(|group| group.auto_revert) {
        "The rollout stops, and the job returns to its last stable version if it has one."
    } else {
        "The rollout stops, and canaries are removed. Allocations that were already updated stay \
         on the new version until you revert the job."
    };
    let title = format!("Fail the deployment of “{name}”?");
    let first = match deployment.status() {
        DeploymentStatus::Paused => Remedy::resume(deployment).button(cx).await,
        _ if can_promote(deployment) => Remedy::promote(deployment).button(cx).await,
        _ => Markup::default(),
    };
    html! {
        (first)
        @if deployment.status() != DeploymentStatus::Paused { (action("Pause", "pause").allowed(may_pause)) }
        (action("Fail", "fail").destructive(title, consequence).allowed(may_fail))
    }
}

async fn control(
    cx: &Context,
    route: Route<stead_view::WriteResult>,
    body: Value,
    message: &str,
) -> Result<Outcome> {
    let result: v1::DeploymentUpdate =
        cx.api.call(route(cx.param(0)).body(&body).read_as()).await?;
    Ok(Outcome::done(match result.reverted_job_version {
        Some(version) => format!("{message} Returning to version {version}."),
        None => message.to_owned(),
    }))
}

pub(super) async fn promote(cx: &Context) -> Result<Outcome> {
    control(cx, v1::promote_deployment, json!({ "All": true }), "Promoted the canaries.").await
}

pub(super) async fn fail(cx: &Context) -> Result<Outcome> {
    control(cx, v1::fail_deployment, json!({}), "Marked the deployment as failed.").await
}

pub(super) async fn pause(cx: &Context) -> Result<Outcome> {
    control(cx, v1::pause_deployment, json!({ "Pause": true }), "Paused the deployment.").await
}

pub(super) async fn resume(cx: &Context) -> Result<Outcome> {
    control(cx, v1::pause_deployment, json!({ "Pause": false }), "Resumed the deployment.").await
}

/// Redirects `deployments/<id>` to the deployments of its job.
pub(super) async fn locate(cx: Context, _: Parts) -> Result<Response> {
    let Deployment { id, namespace, job_id, .. } =
        super::report::by_prefix(&cx, v1::deployments(), "deployment", cx.param(0)).await?;
    let url = link::job(&namespace, &job_id);
    Ok(response::redirect(&format!("{url}/deployments#deployment-{}", link::escape(&id))))
}
