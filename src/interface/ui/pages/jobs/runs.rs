//! The runs of a periodic or parameterized job.

use maud::{Markup, html};
use stead_view::status::JobStatus;
use stead_view::{Job, JobReport};

use super::health::{self, Health};
use super::report::{self, Assessed};
use super::schedule;
use crate::context::Context;
use crate::error::Result;
use crate::html::{Icon, Tone, badge, card, empty, format, paginate, table};
use crate::link;

/// Returns the figures and the history for the job's page, and the nodes that its runs used.
pub(super) async fn parts(
    cx: &Context,
    job: &Job,
    report: &JobReport,
) -> Result<(Markup, Markup, Vec<String>)> {
    let runs = report::runs(cx, &job.namespace, &job.id).await?;
    let nodes = runs.iter().flat_map(|run| &run.job.node_ids).cloned().collect();
    Ok((figures(cx, report), history(cx, &runs), nodes))
}

fn figures(cx: &Context, job: &JobReport) -> Markup {
    let Some(periodic) = job.periodic.as_ref().filter(|_| !job.parameterized) else {
        return Markup::default();
    };
    let figure = |label: &str, value: Markup, detail: Markup| {
        html! { .stat.run-figure { p.label { (label) } p.value { (value) } .detail { (detail) } } }
    };
    let next = schedule::next_launch(job, cx.now);
    let overlap = if periodic.prohibit_overlap {
        "Runs never overlap, except with Run now"
    } else {
        "Runs may overlap"
    };
    let when = |time: i64, otherwise: &str| {
        html! { @if time > 0 { (format::ago(time, cx.now)) } @else { (otherwise) } }
    };
    let exact = |time: i64| html! { @if time > 0 { (format::time(time)) } };
    let last = last_launch(job);
    html! {
        .stats {
            (figure("Schedule", schedule::describe(periodic, cx.now), html! { (overlap) }))
            (figure("Last run", when(last, "Never"), exact(last)))
            (figure("Next run", when(next, "None"), exact(next)))
        }
    }
}

/// Returns the start of the newest run in Unix nanoseconds, or 0.
fn last_launch(job: &JobReport) -> i64 {
    health::last_run(job).map_or(job.last_launch, |run| run.submit_time)
}

/// Returns the tone and the label of a run. Unlike a completed job, a completed run is good news.
fn outcome(health: &Health) -> (Tone, &'static str) {
    if health.label == "Completed" {
        (Tone::Good, "Succeeded")
    } else {
        (health.tone, health.label)
    }
}

/// Returns the start of the newest run, after a bar for each recent run, oldest first.
pub(crate) fn recent(cx: &Context, job: &JobReport) -> Markup {
    let outcomes: Vec<_> =
        job.runs.iter().rev().map(|run| outcome(&health::assess(run, cx.now))).collect();
    let failed = outcomes.iter().filter(|(tone, _)| *tone == Tone::Bad).count();
    let label = format!("{failed} of the last {} failed", format::count(outcomes.len(), "run"));
    html! {
        span.inline {
            @match last_launch(job) {
                0 => { span.muted { "Never" } }
                time => { (format::ago(time, cx.now)) }
            }
            @if !outcomes.is_empty() {
                span.job-slots.runs.optional role="img" aria-label=(label) title=(label) {
                    @for (tone, _) in &outcomes { span class=(tone.class()) {} }
                }
            }
        }
    }
}

fn history(cx: &Context, runs: &[Assessed]) -> Markup {
    if runs.is_empty() {
        let body = html! { p { "Finished runs are garbage-collected, by default after 4 hours, and failed ones after 3 days." } };
        return card("Runs", &empty(Icon::CLOCK, "No recent runs", &body));
    }
    let (shown, pager) = paginate(cx, runs);
    let head = html! {
        th { "Started" } th { "Result" } th.optional { "Duration" } th.end { span.visually-hidden { "Links" } }
    };
    let rows = html! { @for run in shown { (row(cx, run)) } };
    html! { (card("Runs", &table("Runs", &head, &rows))) (pager) }
}

fn row(cx: &Context, run: &Assessed) -> Markup {
    let (job, (tone, label)) = (&run.job, outcome(&run.health));
    let end = if job.status() == JobStatus::Dead { job.change_time } else { cx.now };
    let name = job.id.strip_prefix(&job.parent_id).unwrap_or(&job.id).trim_start_matches('/');

    html! {
        tr id=(run.element_id("run")) {
            td.job-name {
                a.row-link href=(run.url()) { (format::time(job.submit_time)) }
                small.mono.truncate { (format::truncate(name, 80)) }
            }
            td {
                (badge(tone, label))
                @if let Some(problem) = run.health.problems.first() { small.optional { (problem.summary()) } }
            }
            td.optional.muted.nowrap { @if end > 0 { (format::duration(end - job.submit_time)) } @else { (format::none()) } }
            td.end {
                a.button.quiet.small href={ (link::job(&job.namespace, &job.id)) "/logs" } title="Logs"
                    aria-label={ "Logs of " (format::truncate(name, 80)) } { (Icon::LOGS) }
            }
        }
    }
}
