//! Evaluations: each time that the scheduler compared a job with what runs, and the result.

use std::cmp::Reverse;

use maud::{Markup, html};
use stead_api_client::v1;
use stead_sys::sort::Order as _;
use stead_view::Evaluation;
use stead_view::status::EvalStatus;

use super::frame::frame;
use super::placement::{self, prose};
use crate::context::Context;
use crate::error::Result;
use crate::html::{Icon, Page, Section, Tone, badge, empty, format, paginate, status, table};
use crate::link;

const MAX_GROUPS: usize = 5;

/// The tab "Evaluations".
pub(super) async fn page(cx: &Context) -> Result<Page> {
    let (job, page) = frame(cx, "Evaluations").await?;
    let mut evals = cx.api.call(cx.at(v1::job_evals)).await?;
    evals.retain(|eval| eval.modify_index >= job.create_index);
    Ok(page.body(list(cx, evals, false)))
}

/// The evaluations of all jobs. As in Nomad, the query field `currentEval` selects one.
pub(super) async fn recent(cx: &Context) -> Result<Page> {
    let evals = match cx.query.get("currentEval") {
        "" => {
            let call = v1::evals().namespace("*").with("reverse", "true").with("per_page", "200");
            cx.api.call(call).await?
        }
        id => vec![super::report::by_prefix(cx, v1::evals(), "evaluation", id).await?],
    };
    let subtitle = html! { "The scheduler evaluates a job whenever the job or its nodes change." };
    Ok(Page::new(Section::JOBS, "Evaluations").subtitle(subtitle).body(list(cx, evals, true)))
}

fn list(cx: &Context, mut evals: Vec<Evaluation>, with_job: bool) -> Markup {
    if evals.is_empty() {
        let body = html! { p { "The scheduler has had nothing to decide lately." } };
        return empty(Icon::CLOCK, "No recent evaluations", &body);
    }
    evals.order_by_key(|eval| Reverse((eval.create_index, eval.create_time)));
    let (shown, pager) = paginate(cx, &evals);
    let head = html! {
        @if with_job { th { "Job" } }
        th { "Trigger" } th { "Result" } th.optional { "Time" }
    };
    let rows = html! {
        @for eval in shown {
            tr id={ "evaluation-" (eval.id) } {
                @if with_job {
                    td.job-name {
                        a.row-link href={ (link::job(&eval.namespace, &eval.job_id)) "/evaluations" } { (format::truncate(&eval.job_id, 80)) }
                    }
                }
                td { (trigger(&eval.triggered_by)) small.mono { (format::short_id(&eval.id)) } }
                td.evaluation-result { (result(cx, eval)) }
                td.optional.muted { (format::ago(eval.create_time, cx.now)) }
            }
        }
    };
    html! { (table("Evaluations", &head, &rows)) (pager) }
}

fn trigger(name: &str) -> &str {
    match name {
        "job-register" => "Job submitted",
        "job-deregister" => "Job stopped",
        "job-scaling" => "Group scaled",
        "periodic-job" => "Periodic launch",
        "node-drain" => "Node drained",
        "node-update" => "Node changed",
        "alloc-stop" => "Allocation stopped",
        "alloc-failure" => "Allocation failed",
        "alloc-reschedule" => "Allocation rescheduled",
        "deployment-watcher" | "rolling-update" => "Deployment progressed",
        "queued-allocs" => "Allocations not placed",
        "preemption" => "Allocation preempted",
        "max-disconnect-timeout" => "Node stayed disconnected",
        "reconnect" => "Node reconnected",
        "failed-follow-up" | "max-plan-attempts" => "Retry",
        other => other,
    }
}

fn result(cx: &Context, eval: &Evaluation) -> Markup {
    let due = format::nanos(&eval.wait_until);
    html! {
        @match eval.status() {
            EvalStatus::Blocked => { (badge(Tone::Warning, "Waiting for capacity")) }
            EvalStatus::Complete if !eval.failed_tg_allocs.is_empty() => { (badge(Tone::Warning, "Not placed")) }
            _ => { (status(&eval.status)) }
        }
        @if eval.status() == EvalStatus::Pending && due > cx.now { small { "Due " (format::ago(due, cx.now)) } }
        @if matches!(eval.status(), EvalStatus::Failed | EvalStatus::Canceled) && !eval.status_description.is_empty() {
            small { (format::capitalize(&format::truncate(&eval.status_description, 300))) }
        }
        @for (group, metric) in eval.failed_tg_allocs.iter().take(MAX_GROUPS) {
            small {
                (placement::title(group, metric)) ". "
                @for reason in placement::reasons(metric) { (prose(&reason.cause)) " " }
            }
        }
    }
}
