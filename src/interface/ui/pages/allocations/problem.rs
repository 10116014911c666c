//! The notice for an allocation that is not running: the cause, the fix and the next attempt.

use std::time::Duration;

use maud::{Markup, html};
use stead_api_client::v1;
use stead_model::TaskGroup;
use stead_view::Allocation;
use stead_view::failures::{image_error, missing_variable};
use stead_view::status::{ClientStatus, DesiredStatus, EvalStatus};

use super::health::{self, Cause};
use super::{from_node, logs_url};
use crate::context::Context;
use crate::html::{self, Icon, Tone, format, link_button};
use crate::link;
use crate::pages::logs;

const NODE_TIMEOUT: Duration = Duration::from_secs(2);
const EXCERPT_LINES: usize = 6;

pub(super) async fn notice(cx: &Context, alloc: &Allocation, group: Option<&TaskGroup>) -> Markup {
    let (tone, _) = health::state(alloc);
    let outlook = outlook(cx, alloc).await;
    let replacement = html! {
        @if !alloc.next_allocation.is_empty() {
            (link_button(Icon::PLAY, "Go to the replacement", &link::alloc(&alloc.next_allocation)))
        }
    };
    if let Some(cause) = health::cause(alloc).filter(|_| tone >= Tone::Warning) {
        let title = format!("Task {}: {}", format::truncate(cause.task, 80), cause.text());
        let (excerpt, has_run) =
            (excerpt(cx, alloc, cause).await, cause.event.kind == "Terminated");
        let edit = format!("{}/edit", link::job(&alloc.namespace, &alloc.job_id));
        let body = html! {
            (fix(cause, group))
            (next_start(cx, alloc, cause.task))
            (outlook)
            @if !excerpt.is_empty() { pre.alloc-excerpt aria-label="Last output" role="group" { (excerpt) } }
            .buttons {
                @if has_run { (link_button(Icon::LOGS, "Read the logs", &logs_url(&alloc.id, cause.task))) }
                @if missing_variable(&cause.event.display_message).is_some() {
                    (link_button(Icon::KEY, "Go to the variables", "/ui/variables"))
                } @else if !has_run || health::is_out_of_memory(cause.event) {
                    (link_button(Icon::EDIT, "Edit the job", &edit))
                }
                (replacement)
            }
        };
        return html::notice(tone, &format::truncate(&title, 600), &body);
    }
    let (title, reason) = match alloc.client_status() {
        ClientStatus::Lost => ("The allocation was lost", "Its node stopped sending heartbeats."),
        ClientStatus::Disconnected => {
            ("The node is disconnected", "The tasks may still be running on it.")
        }
        ClientStatus::Failed => ("The allocation failed", alloc.client_description.as_str()),
        _ if alloc.desired_status() == DesiredStatus::Run => return Markup::default(),
        ClientStatus::Complete => {
            ("The allocation was stopped", stop_reason(&alloc.desired_description))
        }
        _ => ("The allocation is stopping", stop_reason(&alloc.desired_description)),
    };
    let body = html! {
        @if !reason.is_empty() { p { (format::capitalize(reason)) } }
        (outlook)
        @if !replacement.0.is_empty() { .buttons { (replacement) } }
    };
    html::notice(tone, title, &body)
}

/// Rewords the scheduler's reason for stopping an allocation.
fn stop_reason(description: &str) -> &str {
    match description {
        stead_model::container::JOB_STOPPED => "The job was stopped.",
        stead_model::container::HELD => "It was stopped for a snapshot, a rollback or a restore.",
        "alloc not needed due to job update" => "The job was stopped, scaled down or changed.",
        "alloc is being updated due to job update" => "A new version of the job replaces it.",
        "alloc is being migrated" => "It was rescheduled on request, or its node is draining.",
        other => other,
    }
}

/// States when a failed allocation is replaced.
async fn outlook(cx: &Context, alloc: &Allocation) -> Markup {
    if alloc.followup_eval_id.is_empty() || !alloc.next_allocation.is_empty() {
        return Markup::default();
    }
    let eval = cx.api.call(v1::eval(&alloc.followup_eval_id)).await.unwrap_or_default();
    let time = format::nanos(&eval.wait_until);
    html! {
        @if eval.status() == EvalStatus::Pending && time > cx.now {
            p { "The scheduler replaces this allocation " (format::ago(time, cx.now)) "." }
        }
    }
}

/// States when a task that waits for its restart starts again.
fn next_start(cx: &Context, alloc: &Allocation, task: &str) -> Markup {
    let Some(state) = alloc.task_states.get(task) else { return Markup::default() };
    let waiting = state.events.last().filter(|event| event.kind == "Restarting");
    let time = waiting.map_or(0, |event| event.time.saturating_add(health::restart_delay(event)));
    html! {
        @if alloc.is_active() && time > cx.now {
            p { "After " (format::count(state.restarts, "restart")) ", the next start is " (format::ago(time, cx.now)) "." }
        }
    }
}

fn fix(cause: Cause<'_>, group: Option<&TaskGroup>) -> Markup {
    let resources = group.and_then(|group| group.task(cause.task)).map(|task| &task.resources);
    html! {
        @if health::is_out_of_memory(cause.event) {
            p {
                @if let Some(resources) = resources.filter(|it| it.memory_max_mb >= 0) {
                    "Its limit is " (format::mebibytes(resources.memory_mb.max(resources.memory_max_mb))) ". "
                }
                "Raise " code { "memory" } " in the task's " code { "resources" } " block."
            }
        } @else if missing_variable(&cause.event.display_message).is_some() {
            p { "The task starts as soon as the variable exists." }
        } @else if let Some(error) = image_error(cause.event) {
            p { (health::image_advice(&error)) }
        }
    }
}

/// Returns the last output of a task that exited, if the token may read it.
async fn excerpt(cx: &Context, alloc: &Allocation, cause: Cause<'_>) -> String {
    if cause.event.kind != "Terminated" {
        return String::new();
    }
    let lines = logs::last_lines(&cx.api, &alloc.id, cause.task, EXCERPT_LINES);
    let lines = from_node(NODE_TIMEOUT, lines).await.unwrap_or_default();
    lines.iter().map(|line| format::truncate(line, 300)).collect::<Vec<_>>().join("\n")
}
