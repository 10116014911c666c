//! The log pages: the list of tasks, and the frame that `logs.js` fills.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, html};
use stead_api_client::v1;
use stead_sys::sort::Order as _;
use stead_view::{Allocation, Job, TaskState};

use super::selection;
use crate::context::Context;
use crate::error::Result;
use crate::html::{Icon, Page, empty, format};
use crate::link;
use crate::pages::allocations::{self, health};
use crate::pages::{jobs, project};

/// Maximum number of tasks in one view. Each has two sources.
const MAX_TASKS: usize = 12;
/// Number of runs that are shown for a periodic or parameterized job.
const MAX_RUNS: usize = 5;

/// The object whose logs are shown, which decides how tasks are labelled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    Alloc,
    Job,
    Project,
    Runs,
}

#[derive(Debug, Clone, Copy)]
struct Task<'a> {
    alloc: &'a Allocation,
    name: &'a str,
    state: &'a TaskState,
}

pub(super) async fn of_alloc(cx: &Context) -> Result<Page> {
    let (alloc, page) = allocations::frame(cx, "Logs").await?;
    let name = format!("{}-{}", alloc.job_id, format::short_id(&alloc.id));
    Ok(fill(cx, page, &[&alloc], Scope::Alloc, &name).await)
}

pub(super) async fn of_job(cx: &Context) -> Result<Page> {
    let (job, page) = jobs::frame(cx, "Logs").await?;
    let is_parent = job.periodic.is_some() || (job.parameterized_job.is_some() && !job.dispatched);
    let ids = if is_parent { latest_runs(cx, &job).await? } else { vec![job.id.clone()] };
    let mut lists: Vec<Vec<Allocation>> = Vec::new();
    for id in &ids {
        lists.push(
            cx.api
                .optional(v1::job_allocs(id).namespace(&job.namespace))
                .await?
                .unwrap_or_default(),
        );
    }
    let allocs: Vec<_> = lists.iter().flat_map(|list| selection::of_job(list, cx.now)).collect();
    Ok(fill(cx, page, &allocs, if is_parent { Scope::Runs } else { Scope::Job }, &job.id).await)
}

pub(super) async fn of_project(cx: &Context) -> Result<Page> {
    let (view, page) = project::frame(cx, "Logs").await?;
    let allocs = cx.api.optional(cx.at(v1::job_allocs)).await?.unwrap_or_default();
    let mut groups: BTreeMap<String, Vec<Allocation>> = BTreeMap::new();
    for alloc in allocs {
        groups.entry(alloc.task_group.clone()).or_default().push(alloc);
    }
    // A service that has finished keeps its logs beside those that run.
    let mut shown: Vec<_> =
        groups.values().flat_map(|list| selection::of_job(list, cx.now)).collect();
    for list in groups.values() {
        shown.extend(selection::replaced(list, &shown));
    }
    Ok(fill(cx, page, &shown, Scope::Project, &view.summary.name).await)
}

/// Returns the IDs of the newest child jobs.
async fn latest_runs(cx: &Context, job: &Job) -> Result<Vec<String>> {
    let prefix = format!("{}/", job.id);
    let call = v1::jobs().given(&[("namespace", &job.namespace), ("prefix", &prefix)]);
    let mut runs = cx.api.optional(call).await?.unwrap_or_default();
    runs.retain(|run| run.parent_id == job.id);
    runs.order_by_key(|run| Reverse(run.create_index));
    Ok(runs.into_iter().take(MAX_RUNS).map(|run| run.id).collect())
}

/// Adds the viewer for `allocs`, which are in order of importance. `name` names the download.
async fn fill(cx: &Context, page: Page, allocs: &[&Allocation], scope: Scope, name: &str) -> Page {
    if let Some(alloc) = allocs.first()
        && !cx.api.may(v1::logs(&alloc.id)).await
    {
        let text = html! { p { "Logs need the role Operator, or Admin for an app with access to the host." } };
        return page.body(empty(Icon::LOCK, "Your role does not allow this", &text));
    }
    let mut tasks = Vec::new();
    for &alloc in allocs {
        tasks.extend(alloc.task_states.iter().map(|(name, state)| Task { alloc, name, state }));
    }
    let names: BTreeSet<&str> = tasks.iter().map(|task| task.name).collect();
    let only = names.get(cx.query.get("task")).filter(|_| names.len() > 1).copied();
    tasks.retain(|task| only.is_none_or(|only| task.name == only));
    let total = tasks.len();
    tasks.truncate(MAX_TASKS);
    tasks.order_by_key(|task| (task.alloc.create_index, task.alloc.name.len(), &task.alloc.name));
    let noun = if scope == Scope::Project { "services" } else { "tasks" };
    let note = html! {
        @if total > MAX_TASKS {
            span.muted { "Showing " (MAX_TASKS) " of " (total) " " (noun) "." }
            @for name in names.iter().take(MAX_TASKS).filter(|_| only.is_none() && names.len() > 1) {
                a href=(cx.url_with(&[("task", name)])) { "Only " (format::truncate(name, 30)) }
            }
        }
        @if only.is_some() { a href=(cx.url_with(&[("task", "")])) { "Show all " (noun) } }
    };
    // The header of the page describes a single running task well enough.
    let is_plain =
        matches!(tasks.as_slice(), [task] if scope == Scope::Alloc || task.alloc.is_running());
    let is_hidden = only.is_none() && (tasks.is_empty() || is_plain);
    let idle = match scope {
        Scope::Alloc => "The allocation has not started. Its output will appear here.",
        Scope::Job => "The job has no allocation that has started. Its output will appear here.",
        Scope::Project => "No service has run recently. New output will appear here.",
        Scope::Runs => "The job has no recent runs. The output of the next one will appear here.",
    };
    page.full_height().body(html! {
        #logs.logs.fill data-widget="logs" data-name=(name) data-idle=(idle) {
            (toolbar())
            #log-tasks.log-tasks role="group" aria-label=(format::capitalize(noun)) hidden[is_hidden] {
                @for task in &tasks { (chip(cx, task, scope)) }
                (note)
            }
            (panel())
        }
    })
}

fn chip(cx: &Context, task: &Task<'_>, scope: Scope) -> Markup {
    let Task { alloc, name, state } = *task;
    let (short_name, id) = (format::truncate(name, 16), alloc.id.get(..4).unwrap_or_default());
    let label = match (scope, alloc.name.rsplit_once('[')) {
        (Scope::Project, _) if alloc.has_exited() && !jobs::groups::is_current(alloc) => {
            format!("{short_name} (previous)")
        }
        (Scope::Alloc, _) | (Scope::Project, Some((_, "0]"))) => short_name,
        (Scope::Job, Some((_, index))) => format!("{short_name}[{index} {id}"),
        (Scope::Job | Scope::Project | Scope::Runs, _) => format!("{short_name} {id}"),
    };
    let (tone, status) = health::task_state(state);
    let place = match scope {
        Scope::Project => format!("{} on {}", alloc.job_id, alloc.node_name),
        _ => format!("{} on {}, version {}", alloc.name, alloc.node_name, alloc.version()),
    };
    html! {
        label.log-task id={ "log-" (alloc.id) "-" (link::escape(name)) } title={ (name) " of " (place) }
            data-alloc=(alloc.id) data-task=(name) data-label=(label) data-finished=(state.finished_at)
            data-run={ (state.state) " " (state.started_at) } {
            input type="checkbox" checked data-keep;
            span.mono { (label) }
            @if status != "Running" { small.toned.(tone.class()) { (status) } }
            @if scope == Scope::Runs { small.muted { (format::ago(alloc.create_time, cx.now)) } }
        }
    }
}

fn toolbar() -> Markup {
    let icon_button = |id: &str, icon: Icon, label: &str| {
        html! { button.button.quiet id=(id) type="button" aria-label=(label) title=(label) { (icon) } }
    };
    html! {
        #log-toolbar.toolbar data-keep {
            label.search {
                (Icon::SEARCH)
                input #log-search type="search" placeholder="Search logs" aria-label="Search logs"
                    autocomplete="off" spellcheck="false" maxlength="200";
            }
            #log-matches.log-matches hidden {
                span #log-match-count role="status" {}
                (icon_button("log-previous", Icon::ARROW_UP, "Previous match"))
                (icon_button("log-next", Icon::ARROW_DOWN, "Next match"))
                button #log-filter.button type="button" aria-pressed="false" { "Only matches" }
            }
            .buttons.end {
                #log-streams.segments role="group" aria-label="Streams" {
                    button type="button" value="" aria-pressed="true" { "All" }
                    button type="button" value="stdout" aria-pressed="false" { "stdout" }
                    button type="button" value="stderr" aria-pressed="false" { "stderr" }
                }
                button #log-times.button type="button" aria-pressed="true" { "Times" }
                button #log-wrap.button type="button" aria-pressed="true" { "Wrap" }
                (icon_button("log-copy", Icon::COPY, "Copy the lines"))
                a #log-download.button href="/ui/logs/download" aria-label="Download" title="Download the complete logs" {
                    (Icon::DOWNLOAD) span.optional { "Download" }
                }
            }
        }
    }
}

fn panel() -> Markup {
    html! {
        #log-panel.log-panel data-keep {
            #log-problems.log-problems role="status" {}
            // Announcing every line of a busy log would make a screen reader unusable.
            #log-view.log-view role="log" aria-label="Log" aria-live="off" tabindex="0" {
                #log-start.log-start hidden {
                    button #log-earlier type="button" { "Load earlier output" }
                }
                #log-rows.log-rows {}
                p #log-empty.log-empty { "Loading…" }
            }
            button #log-latest.button.primary.log-latest type="button" hidden { (Icon::ARROW_DOWN) "Jump to latest" }
            .log-footer {
                span #log-state.log-state {}
                span #log-count {}
                span #log-order.log-order {}
            }
        }
    }
}
