//! The first tab of a project's page: its problems, services, addresses and usage.

use std::time::Duration;

use maud::{Markup, html};
use serde_json::Value;
use stead_api_client::v1;
use stead_compose::record::View;
use stead_model::acl::{Capability, Permission};
use stead_model::container::Container;
use stead_sys::sort::Order as _;
use stead_view::{Allocation, IngressRoute, IngressStatus, Job, TaskState, failures};

use super::frame::assessed_frame;
use super::{actions, change, environment, may_edit, message, progress, url};
use crate::context::Context;
use crate::error::Result;
use crate::graph::{self, Subject};
use crate::html::layout::digest;
use crate::html::{
    Action, Icon, Page, Section, Tone, badge, card, card_with, facts, format, notice,
};
use crate::link;
use crate::pages::allocations::health;
use crate::pages::ingress;
use crate::pages::jobs::{self, groups, summary};

/// Maximum number of rows for the replicas of one service.
const MAX_REPLICAS: usize = 8;
const MAX_NOTICES: usize = 6;
/// Interval at which a countdown is rendered again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let (namespace, id) = jobs::target(cx);
    let (view, assessed, mut page) = match assessed_frame(cx, "Overview").await {
        // A new project has no record until its first change is deployed.
        Err(error) if error.is_not_found() => {
            let body = progress::latest(cx, None).await.ok_or(error)?;
            return Ok(Page::new(Section::JOBS, id).refresh(progress::REFRESH_INTERVAL).body(body));
        }
        found => found?,
    };
    let progress = progress::latest(cx, Some(&view)).await;
    let (held_commit, repository) = crate::pages::git::project_card(cx, &view).await;
    let standby = crate::pages::standby::card(cx).await;
    if progress.is_some() {
        page = page.refresh(progress::REFRESH_INTERVAL);
    } else if !assessed.health.problems.is_empty()
        || !repository.0.is_empty()
        || !standby.0.is_empty()
    {
        page = page.refresh(REFRESH_INTERVAL);
    }
    let job = cx.api.optional(cx.at(v1::job)).await?;
    let allocs =
        cx.api.optional(cx.at(v1::job_allocs).with("resources", "true")).await?.unwrap_or_default();
    let containers = cx.api.optional(cx.at(v1::job_containers)).await?.unwrap_or_default();
    let nodes: Vec<&str> = allocs.iter().map(|alloc| alloc.node_id.as_str()).collect();
    let routes = ingress::routes(cx, namespace, id).await;
    let problems = summary::problems(cx, &assessed).await;
    let notes = crate::pages::catalog::notes_card(&view);
    let (held_update, updates) = crate::pages::updates::card(cx, namespace, id).await;
    let addresses = summary::addresses(cx, &assessed, &allocs).await;
    let usage = if nodes.is_empty() {
        Markup::default()
    } else {
        graph::usage(cx, Subject::Job { namespace, id, nodes: &nodes, is_app: true }).await
    };
    Ok(page.body(html! {
        (progress.unwrap_or_default())
        (held_commit)
        (held_update)
        (problems)
        (notices(cx, &view, &allocs, &routes))
        (environment::missing(&view, &html! { a href=(url(cx, "/environment")) { "Open the environment" } }))
        #summary.split {
            .stack { (services(cx, &view, job.as_ref(), &allocs, &containers)) (notes) (updates) }
            .stack {
                (addresses)
                (standby)
                (repository)
                (details(cx, &view, &allocs))
            }
        }
        (usage)
        (change::dialog())
    }))
}

fn notices(cx: &Context, view: &View, allocs: &[Allocation], routes: &IngressStatus) -> Markup {
    let deploy =
        Action::new("Plan a deployment", url(cx, "/deploy")).small().target(change::DIALOG);
    let body = html! {
        @for text in &view.notices { p { (message(text)) } }
        .buttons { (deploy.allowed(may_edit(cx, view))) }
    };
    html! { @if !view.notices.is_empty() { (notice(Tone::Warning, "Check this app", &body)) }
    @if let Some(route) = routes.routes.iter().find(|it| it.status == IngressRoute::FAILED) {
        (notice(Tone::Bad, "A domain is not served", &html! {
            p { (message(&route.explanation)) }
            .buttons { a.button.small href=(url(cx, "/domains")) { "Check the domains" } }
        }))
    }
    @for (kind, text) in failures::notices(allocs).iter().take(MAX_NOTICES) {
        (notice(Tone::Info, &format::capitalize(&kind.to_lowercase()), &html! {
            p { (message(text)) }
            .buttons { a.button.small href=(url(cx, "/compose")) { "Go to the Compose file" } }
        }))
    } }
}

fn services(
    cx: &Context,
    view: &View,
    job: Option<&Job>,
    allocs: &[Allocation],
    containers: &[Container],
) -> Markup {
    let tasks = job.iter().flat_map(|job| &job.task_groups).flat_map(|group| &group.tasks);
    let mut services: Vec<(&str, &str)> = tasks
        .map(|task| {
            (
                task.name.as_str(),
                task.config.get("image").and_then(Value::as_str).unwrap_or_default(),
            )
        })
        .collect();
    if job.is_none() {
        services.extend(view.services.keys().map(|name| (name.as_str(), "")));
    }
    let mut current: Vec<&Allocation> =
        allocs.iter().filter(|it| groups::is_current(it) || it.is_running()).collect();
    current.order_by_key(|alloc| std::cmp::Reverse(alloc.create_index));
    let idle = if view.summary.is_stopped { "Stopped" } else { "Not running" };
    let mut rows = Vec::new();
    for (name, image) in services {
        let title = |image: &str| {
            html! { div { h3 { (format::truncate(name, 80)) } p.mono.muted.truncate { (format::truncate(image.split('@').next().unwrap_or(image), 200)) } } }
        };
        let mut own: Vec<(&Allocation, &TaskState)> = current
            .iter()
            .filter_map(|alloc| Some((*alloc, alloc.task_states.get(name)?)))
            .collect();
        // The newest allocation of each replica remains, unless only an older one runs.
        own.order_by_key(|&(alloc, state)| (&alloc.name, !state.accepts_exec()));
        own.dedup_by(|a, b| a.0.name == b.0.name);
        rows.push(html! {
            @if own.is_empty() { li.project-service { (title(image)) (badge(Tone::Neutral, idle)) } }
            @for (alloc, state) in own.iter().take(MAX_REPLICAS) {
                @let (tone, label) = health::task_state(state);
                // After a failed deployment, the job names another image than the one that runs.
                @let container = containers.iter().find(|it| it.alloc_id == alloc.id && it.service == name);
                li.project-service id={ "service-" (digest(&format!("{name} {}", alloc.name))) } {
                    (title(container.map_or(image, |it| &it.image))) (badge(tone, label)) (buttons(cx, alloc, name, state))
                }
            }
            @if own.len() > MAX_REPLICAS { li.muted { "and " (format::count(own.len() - MAX_REPLICAS, "more replica")) } }
        });
    }
    let events = html! { a href=(url(cx, "/events")) { "Events" } };
    card_with("Services", &events, &html! { ul #services.rows { @for row in &rows { (row) } } })
}

fn buttons(cx: &Context, alloc: &Allocation, name: &str, state: &TaskState) -> Markup {
    let (namespace, base) = (jobs::target(cx).0, link::alloc(&alloc.id));
    let of_task = |url: &str| link::with_query(url, &[("task", name)]);
    let shell = [("service", name), ("container", format::short_id(&alloc.id))];
    let shell = link::with_query(&url(cx, "/shell"), &shell);
    let restart = Action::new("Restart", format!("{base}/restart"))
        .icon(Icon::RESTART)
        .small()
        .field("task", name)
        .confirm(
            format!("Restart “{}”?", format::truncate(name, 80)),
            "The other services keep running.",
        )
        .allowed(actions::may_restart(cx, namespace));
    html! {
        .buttons {
            a.button.small href=(of_task(&url(cx, "/logs"))) { (Icon::LOGS) "Logs" }
            @if state.accepts_exec() {
                @if cx.allows(Permission::In(namespace, &[Capability::AllocExec])) {
                    a.button.small href=(shell) { (Icon::TERMINAL) "Shell" }
                }
                (restart)
            }
        }
    }
}

fn details(cx: &Context, view: &View, allocs: &[Allocation]) -> Markup {
    let (summary, newest) = (&view.summary, allocs.iter().max_by_key(|alloc| alloc.create_index));

    let needs_domain = view.definition.domains.is_empty() && may_edit(cx, view);
    let rows = [
        ("Domain", html! { @if needs_domain { a href=(url(cx, "/domains")) { "Add a domain" } } }),
        ("Version", html! { (summary.version.number) }),
        ("Changed by", html! { (format::truncate(&summary.version.author, 60)) }),
        (
            "Node",
            html! { @if let Some(alloc) = newest { (format::truncate(&alloc.node_name, 60)) } },
        ),
    ];
    card("Details", &facts(&rows))
}
