//! The overview's cards of long-running jobs, and its table of scheduled and batch jobs.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, html};
use stead_api_client::v1;
use stead_sys::sort::Order as _;
use stead_view::access::AccessReport;
use stead_view::status::JobStatus;
use stead_view::{Allocation, JobReport};

use crate::context::Context;
use crate::graph::{self, Recent, Trend};
use crate::html::{Tone, format, table};
use crate::pages::allocations::addresses::{Address, Addresses};
use crate::pages::jobs::report::Assessed;
use crate::pages::jobs::{links, runs, schedule};

const MAX_CARDS: usize = 24;
/// Maximum number of groups per card whose ports are read.
const MAX_GROUPS: usize = 2;
/// Maximum number of links, and of ports, on a card.
const MAX_ADDRESSES: usize = 2;
const MAX_ROWS: usize = 10;

/// Returns a card for each service and system job. Stopped jobs come last.
pub(super) async fn cards(
    cx: &Context,
    jobs: &[Assessed],
    routes: &AccessReport,
    recent: &Recent,
) -> Markup {
    let mut apps: Vec<&Assessed> = jobs.iter().filter(|one| !one.job.is_batch()).collect();
    apps.order_by_key(|one| one.health.tone == Tone::Neutral);
    let total = apps.len();
    apps.truncate(MAX_CARDS);
    let (api, mut allocs) = (cx.api.unwatched(), Vec::new());
    for one in &apps {
        for id in one.job.sample_alloc_ids.iter().take(MAX_GROUPS) {
            allocs.extend(api.call(v1::alloc(id)).await.ok());
        }
    }
    let nodes = Addresses::load(cx, &allocs).await;
    let mut speeds = BTreeMap::new();
    for id in allocs.iter().map(|alloc| alloc.node_id.as_str()).collect::<BTreeSet<_>>() {
        speeds.insert(id, graph::core_mhz(cx, &[id]).await);
    }
    let core_mhz = |job: &JobReport| {
        let alloc = allocs.iter().find(|alloc| job.sample_alloc_ids.contains(&alloc.id))?;
        *speeds.get(alloc.node_id.as_str())?
    };
    let ports = |one: &Assessed| -> Vec<Address> {
        let own = allocs.iter().filter(|alloc| one.job.sample_alloc_ids.contains(&alloc.id));
        own.flat_map(|alloc| one.ports(&nodes, alloc)).collect()
    };
    html! {
        @if total > 0 {
            #apps-title.section-title {
                h2 { "Apps" }
                @if total > MAX_CARDS { a href="/ui/jobs" { "View all " (total) } }
            }
            #apps.apps { @for one in &apps { (card(one, running_image(&one.job, &allocs), &ports(one), routes, recent, core_mhz(&one.job))) } }
        }
    }
}

/// Returns the job's image, or that of an older version which still runs in its place.
fn running_image<'a>(job: &'a JobReport, allocs: &'a [Allocation]) -> &'a str {
    let mut images = Vec::new();
    for alloc in
        allocs.iter().filter(|it| job.outdated > 0 && job.sample_alloc_ids.contains(&it.id))
    {
        let groups = alloc.job.task_groups.iter().filter(|it| it.name == alloc.task_group);
        images.extend(groups.flat_map(|it| &it.tasks).filter_map(|it| it.config["image"].as_str()));
    }
    images.into_iter().min_by_key(|image| *image != job.image).unwrap_or(&job.image)
}

fn card(
    one: &Assessed,
    image: &str,
    ports: &[Address],
    routes: &AccessReport,
    recent: &Recent,
    core_mhz: Option<f64>,
) -> Markup {
    let job = &one.job;
    let links = if one.health.tone == Tone::Neutral {
        Vec::new()
    } else {
        links::render(job, routes, MAX_ADDRESSES)
    };
    let usage = recent.job(&job.namespace, &job.id).filter(|it| it.memory.latest.is_some());
    let figure = |label: &str, trend: &Trend, text: Option<String>| {
        html! {
            div {
                p { span.muted { (label) } @if let Some(text) = text { span { (text) } } }
                (graph::sparkline(label, trend))
            }
        }
    };
    html! {
        article.card.app.idle[one.health.tone == Tone::Neutral] id=(one.element_id("app")) {
            .app-head {
                h3.truncate { (one.name("app-link")) }
                (one.health.badge())
            }
            p.app-facts {
                span.mono.truncate { (format::truncate(image.split('@').next().unwrap_or_default(), 100)) }
                span.nowrap { (one.progress()) }
            }
            .app-addresses {
                @if !links.is_empty() {
                    .app-links {
                        @for link in &links { span { (link) } }
                    }
                }
                @for port in ports.iter().take(MAX_ADDRESSES) { (port.line()) }
                @if links.is_empty() && ports.is_empty() && !one.is_project && !job.description.is_empty() {
                    p.muted.truncate { (format::truncate(&job.description, 100)) }
                }
            }
            @if let Some(usage) = usage {
                .app-usage { (figure("CPU", &usage.cpu, usage.cpu.latest.zip(core_mhz).map(|(mhz, core)| graph::percent(mhz / core)))) (figure("Memory", &usage.memory, usage.memory.latest.map(graph::bytes))) }
            } @else if let Some(problem) = one.health.problems.first() {
                p.app-problem.(problem.tone.class()) { (problem.summary()) }
            }
        }
    }
}

/// Returns the periodic and parameterized jobs by their next run, and the batch jobs that run.
pub(super) fn scheduled(cx: &Context, jobs: &[Assessed]) -> Markup {
    let is_shown = |one: &&Assessed| {
        one.job.is_batch() && !one.job.stop && one.job.status() != JobStatus::Dead
    };
    let mut found: Vec<(i64, &Assessed)> = jobs
        .iter()
        .filter(is_shown)
        .map(|one| (schedule::next_launch(&one.job, cx.now), one))
        .collect();
    found.order_by_key(|(next, _)| (*next == 0, *next));
    let head = html! {
        th { "Job" } th { "Health" } th.optional { "Schedule" } th { "Last run" } th.optional { "Next run" }
    };
    let rows = html! {
        @for (next, one) in found.iter().take(MAX_ROWS) {
            @let job = &one.job;
            tr id=(one.element_id("scheduled")) {
                td.job-name { (one.name("row-link")) }
                td { (one.health.badge()) }
                td.optional.muted {
                    @match &job.periodic {
                        _ if job.parameterized => { "On demand" }
                        Some(periodic) => { (schedule::describe(periodic, cx.now)) }
                        None => { "Once" }
                    }
                }
                td {
                    @if one.is_partial { (format::none()) }
                    @else if job.is_parent() { (runs::recent(cx, job)) }
                    @else { (format::ago(job.submit_time, cx.now)) }
                }
                td.optional { (format::ago(*next, cx.now)) }
            }
        }
    };
    html! {
        @if !found.is_empty() {
            #scheduled-title.section-title {
                h2 { "Scheduled and batch jobs" }
                @if found.len() > MAX_ROWS { a href="/ui/jobs" { "View all " (found.len()) } }
            }
            (table("Scheduled and batch jobs", &head, &rows))
        }
    }
}
