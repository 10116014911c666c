//! The first tab of a job's page, and the tab with all its allocations.

use std::collections::BTreeMap;
use std::time::Duration;

use maud::{Markup, html};
use stead_api_client::v1;
use stead_sys::sort::Order as _;
use stead_view::status::ClientStatus;
use stead_view::{Allocation, Job};

use super::frame::{self, assessed_frame, frame};
use super::placement::prose;
use super::report::Assessed;
use super::{deployments, groups, health, links, problem, runs};
use crate::context::Context;
use crate::error::Result;
use crate::graph::{self, Subject};
use crate::html::{Icon, Page, Tone, card, card_with, empty, facts, format, notice, segments};
use crate::link;
use crate::pages::allocations::addresses::{Address, Addresses};
use crate::pages::allocations::{self, Within};
use crate::pages::{ingress, project};

const MAX_PROBLEMS: usize = 6;
/// Maximum number of allocations on the first tab.
const MAX_ALLOCATIONS: usize = 8;
const MAX_ADDRESSES: usize = 8;
/// Maximum number of further addresses of one port.
const MAX_INSTANCES: usize = 20;
const MAX_META: usize = 12;
/// Interval at which a countdown or a deadline is rendered again.
const COUNTDOWN_INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let (namespace, id) = frame::target(cx);
    if project::find(cx, namespace, id).await.is_some() {
        return Box::pin(project::overview::page(cx)).await;
    }
    let (job, assessed, mut page) = assessed_frame(cx, "Overview").await?;
    let standby = crate::pages::standby::card(cx).await;
    if !assessed.health.problems.is_empty()
        || assessed.job.deployment.is_some()
        || !standby.0.is_empty()
    {
        page = page.refresh(COUNTDOWN_INTERVAL);
    }
    let problems = problems(cx, &assessed).await;
    let (held_update, _) = crate::pages::updates::card(cx, namespace, id).await;
    let problems = html! { (held_update) (problems) };
    if frame::is_parent(&job) {
        let (figures, history, nodes) = runs::parts(cx, &job, &assessed.job).await?;
        let usage = usage(cx, &job, &nodes.iter().map(String::as_str).collect::<Vec<_>>()).await;
        let tasks = groups::card(cx, &job, &[]).await;
        let addresses = addresses(cx, &assessed, &[]).await;
        return Ok(page.body(html! {
            (problems)
            (figures)
            .split.job-layout {
                .stack { (history) (tasks) }
                .stack { (addresses) (standby) (details(&job)) }
                .stack { (usage) }
            }
        }));
    }
    let allocs = cx.api.call(cx.at(v1::job_allocs).with("resources", "true")).await?;
    let deployment = match assessed.job.deployment.as_ref().filter(|it| health::is_active(it)) {
        Some(deployment) => deployments::card(cx, deployment).await,
        None => Markup::default(),
    };
    let nodes: Vec<&str> = allocs.iter().map(|alloc| alloc.node_id.as_str()).collect();
    let (groups, addresses) =
        (groups::card(cx, &job, &allocs).await, addresses(cx, &assessed, &allocs).await);
    let usage = usage(cx, &job, &nodes).await;
    Ok(page.body(html! {
        (problems)
        (task_notices(&allocs))
        (deployment)
        .split.job-layout {
            .stack { (groups) (recent_allocations(cx, &allocs)) }
            .stack { (addresses) (standby) (details(&job)) }
            .stack { (usage) }
        }
    }))
}

/// Shows the notices of the running tasks, such as their closed ports.
fn task_notices(allocs: &[Allocation]) -> Markup {
    html! {
        @for (kind, text) in stead_view::failures::notices(allocs).iter().take(MAX_PROBLEMS) {
            (notice(Tone::Info, &format::capitalize(&kind.to_lowercase()), &html! { p { (prose(text)) } }))
        }
    }
}

async fn usage(cx: &Context, job: &Job, nodes: &[&str]) -> Markup {
    if nodes.is_empty() {
        return Markup::default();
    }
    graph::usage(cx, Subject::Job { namespace: &job.namespace, id: &job.id, nodes, is_app: false })
        .await
}

/// Whether the problem is a deployment that waits for the operator.
fn awaits_decision(problem: &problem::Problem) -> bool {
    matches!(problem.label, "Needs promotion" | "Paused")
}

pub(crate) async fn problems(cx: &Context, assessed: &Assessed) -> Markup {
    let mut rows = Vec::new();
    for (position, problem) in assessed.health.problems.iter().take(MAX_PROBLEMS).enumerate() {
        // On a job's page, the deployment's card says the same, and has the buttons.
        if assessed.is_project || !awaits_decision(problem) {
            let subject = if assessed.is_project {
                "This app"
            } else if assessed.job.parent_id.is_empty() {
                "This job"
            } else {
                "This run"
            };
            rows.push(problem::row(
                cx,
                format!("problem-{position}"),
                html! { (subject) },
                problem,
            ));
        }
    }
    let rows = futures::future::join_all(rows).await;
    html! {
        @if !rows.is_empty() {
            section #problems.card.job-problems.(assessed.health.tone.class()) aria-label="Problems" {
                ul.rows { @for row in &rows { (row) } }
            }
        }
    }
}

fn recent_allocations(cx: &Context, allocs: &[Allocation]) -> Markup {
    let mut shown: Vec<&Allocation> =
        allocs.iter().filter(|alloc| groups::is_current(alloc)).collect();
    if shown.is_empty() {
        shown = allocs.iter().collect();
    }
    shown.order_by_key(|alloc| std::cmp::Reverse(alloc.create_index));
    shown.truncate(MAX_ALLOCATIONS);
    let all = html! {
        @if allocs.len() > shown.len() { a href=(frame::url(cx, "/allocations")) { "View all " (allocs.len()) } }
    };
    html! {
        @if !shown.is_empty() { (card_with("Allocations", &all, &allocations::table(cx, &shown, Within::Job))) }
    }
}

pub(crate) async fn addresses(cx: &Context, assessed: &Assessed, allocs: &[Allocation]) -> Markup {
    let mut active: Vec<&Allocation> = allocs.iter().filter(|alloc| alloc.is_active()).collect();
    active.order_by_key(|alloc| (alloc.deployment_status.canary, &alloc.name));
    let nodes = Addresses::load(cx, &active).await;
    // The instances of a port differ only in their address.
    let mut ports: BTreeMap<(&str, String), Vec<_>> = BTreeMap::new();
    for &alloc in &active {
        for port in assessed.ports(&nodes, alloc) {
            ports.entry((&alloc.task_group, port.label.clone())).or_default().push((alloc, port));
        }
    }
    let routes = ingress::routes(cx, &assessed.job.namespace, &assessed.job.id).await;
    let links = links::render(&assessed.job, &routes, usize::MAX);
    if ports.is_empty() && links.is_empty() {
        return Markup::default();
    }
    let body = html! {
        ul.rows {
            @if !links.is_empty() {
                li.job-links { @for link in &links { div { (link) } } }
            }
            @for instances in ports.values().take(MAX_ADDRESSES) { li { (port(instances)) } }
            @if ports.len() > MAX_ADDRESSES {
                li.muted { "and " (format::count(ports.len() - MAX_ADDRESSES, "more port")) }
            }
        }
    };
    card("Addresses", &body)
}

/// Returns the first instance of a port in full, and the addresses of the others.
fn port(instances: &[(&Allocation, Address)]) -> Markup {
    let Some(((_, first), others)) = instances.split_first() else { return Markup::default() };
    html! {
        (first.details())
        @if !others.is_empty() {
            details.address-tunnel {
                summary { (format::count(others.len(), "more instance")) }
                @for (alloc, address) in others.iter().take(MAX_INSTANCES) {
                    .address { span.address-label { (format::truncate(&alloc.node_name, 40)) } (address.link()) }
                }
            }
        }
    }
}

fn details(job: &Job) -> Markup {
    let text = |text: &str| html! { (format::truncate(text, 200)) };
    let datacenters = job.datacenters.join(", ");
    let tag = job.version_tag.as_ref().map(|tag| format::truncate(&tag.name, 60));
    let parent = html! {
        @if !job.parent_id.is_empty() { a href=(link::job(&job.namespace, &job.parent_id)) { (text(&job.parent_id)) } }
    };
    let version = html! {
        (job.version)
        @if job.stable { " " span.tag { "Stable" } }
        @if let Some(tag) = tag { " " span.tag { (tag) } }
    };
    let app = if job.parent_id.is_empty() { &job.id } else { &job.parent_id };
    let general = facts(&[
        ("Run of", parent),
        ("Name", if job.name == job.id { Markup::default() } else { text(&job.name) }),
        ("Version", version),
        ("Submitted", format::time(job.submit_time)),
        ("Namespace", text(&job.namespace)),
        ("Datacenters", text(if datacenters == "*" { "Any" } else { &datacenters })),
        ("Node pool", text(&job.node_pool)),
        ("Priority", html! { (job.priority) }),
        ("Security", crate::pages::reach::app_link(&job.namespace, app)),
    ]);
    let keys: Vec<String> =
        job.meta.keys().take(MAX_META).map(|key| format::truncate(key, 60)).collect();
    let meta: Vec<(&str, Markup)> =
        keys.iter().map(String::as_str).zip(job.meta.values().map(|value| text(value))).collect();
    html! {
        (card("Details", &general))
        @if !meta.is_empty() { (card("Metadata", &facts(&meta))) }
    }
}

/// The tab "Allocations".
pub(super) async fn allocations(cx: &Context) -> Result<Page> {
    let (job, page) = frame(cx, "Allocations").await?;
    let mut allocs = cx.api.call(cx.at(v1::job_allocs)).await?;
    if allocs.is_empty() {
        let body = html! { p { "An allocation is one instance of a group on a node. The job has none now." } };
        return Ok(page.body(empty(Icon::JOBS, "No allocations", &body)));
    }
    let (group, show) = (cx.query.get("group"), cx.query.get("show"));
    allocs.retain(|alloc| group.is_empty() || alloc.task_group == group);
    allocs.retain(|alloc| match show {
        "active" => alloc.is_active(),
        "failed" => matches!(alloc.client_status(), ClientStatus::Failed | ClientStatus::Lost),
        _ => true,
    });
    Ok(page.body(html! {
        form.toolbar data-filter {
            (segments(cx, "show", &[("", "All"), ("active", "Active"), ("failed", "Failed")]))
            @if job.task_groups.len() > 1 || !group.is_empty() {
                select name="group" aria-label="Group" {
                    option value="" { "All groups" }
                    @for one in job.task_groups.iter().take(200) {
                        option value=(one.name) selected[one.name == group] { (format::truncate(&one.name, 40)) }
                    }
                }
            }
        }
        @if allocs.is_empty() {
            (empty(Icon::SEARCH, "No allocation matches", &Markup::default()))
        } @else {
            (allocations::table(cx, &allocs, Within::Job))
        }
    }))
}
