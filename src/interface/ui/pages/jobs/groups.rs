//! A job's groups: their instances and tasks, and scaling.

use maud::{Markup, html};
use serde_json::{Value, json};
use stead_api_client::v1;
use stead_model::reason::Refusal;
use stead_sys::sort::Order as _;
use stead_view::status::DesiredStatus;
use stead_view::{Allocation, Job, Task, TaskGroup};

use super::frame;
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::layout::digest;
use crate::html::{self, Action, Icon, dialog, field, format};
use crate::pages::allocations::health;
use crate::response::Outcome;

const MAX_GROUPS: usize = 30;
const MAX_TASKS: usize = 12;
/// Maximum number of instances that a group's bar shows.
const MAX_SLOTS: usize = 40;

/// Whether the allocation fills one of its group's places, or was the last to do so.
pub(crate) fn is_current(alloc: &Allocation) -> bool {
    alloc.desired_status() == DesiredStatus::Run && alloc.next_allocation.is_empty()
}

pub(super) async fn card(cx: &Context, job: &Job, allocs: &[Allocation]) -> Markup {
    let may_scale = cx.api.may(cx.at(v1::scale_job)).await;
    let body = html! {
        ul.rows {
            @for group in job.task_groups.iter().take(MAX_GROUPS) { (row(cx, job, group, allocs, may_scale)) }
            @if job.task_groups.len() > MAX_GROUPS {
                li.muted { "The definition has " (format::count(job.task_groups.len() - MAX_GROUPS, "more group")) "." }
            }
        }
    };
    html::card("Groups", &body)
}

fn row(
    cx: &Context,
    job: &Job,
    group: &TaskGroup,
    allocs: &[Allocation],
    may_scale: bool,
) -> Markup {
    let is_own = |alloc: &&Allocation| {
        alloc.task_group == group.name
            && is_current(alloc)
            && (!alloc.has_exited() || alloc.version() == job.version)
    };
    let mut own: Vec<&Allocation> = allocs.iter().filter(is_own).collect();
    own.order_by_key(|alloc| (alloc.name.len(), &alloc.name, alloc.create_index));
    let is_per_node = job.kind.starts_with("sys");
    let has_instances = !job.stop && !frame::is_parent(job);
    let wanted = if is_per_node { own.len() } else { usize::try_from(group.count).unwrap_or(0) };
    let missing = wanted.saturating_sub(own.len());
    let id = format!("scale-{}", digest(&group.name));
    html! {
        li.job-group id={ "group-" (digest(&group.name)) } {
            .job-group-head {
                h3 { (format::truncate(&group.name, 80)) }
                @if has_instances {
                    .job-slots aria-hidden="true" {
                        @for alloc in own.iter().take(MAX_SLOTS) {
                            @let (tone, label) = health::state(alloc);
                            span class=(tone.class()) title={ (format::truncate(alloc.instance(), 80)) ": " (label) } {}
                        }
                        @for _ in 0..missing.min(MAX_SLOTS.saturating_sub(own.len())) { span title="Not placed" {} }
                    }
                    span.muted { (progress(job, &own, wanted)) }
                } @else if is_per_node {
                    span.muted { "On every node" }
                } @else {
                    span.muted { (format::count(group.count, "instance")) }
                }
                @if job.kind == "service" && !job.stop {
                    button.button.small type="button" data-open=(id) disabled[!may_scale]
                        title=[(!may_scale).then_some("Your role does not allow this")] { (Icon::SCALE) "Scale" }
                    @if may_scale { (scale_dialog(cx, &id, job, group)) }
                }
            }
            @for one in group.tasks.iter().take(MAX_TASKS) { (task(one)) }
            @if group.tasks.len() > MAX_TASKS {
                small.muted { "and " (format::count(group.tasks.len() - MAX_TASKS, "more task")) }
            }
        }
    }
}

fn progress(job: &Job, allocs: &[&Allocation], wanted: usize) -> String {
    let count = |status: &str| allocs.iter().filter(|it| it.shown_status() == status).count();
    let canaries =
        allocs.iter().filter(|it| it.deployment_status.canary && it.is_running()).count();
    let running = count("running").saturating_sub(canaries);
    match (job.kind.as_str(), canaries) {
        ("batch" | "sysbatch", _) if running == 0 => {
            format!("{} of {wanted} done", count("complete"))
        }
        _ if count("sleeping") > 0 => format!("{} of {wanted} sleeping", count("sleeping")),
        ("system", _) => format!("Running on {running} of {}", format::count(wanted, "node")),
        (_, 0) => format!("{running} of {wanted} running"),
        (_, 1) => format!("{running} of {wanted} running, and 1 canary"),
        (_, canaries) => format!("{running} of {wanted} running, and {canaries} canaries"),
    }
}

fn task(task: &Task) -> Markup {
    let setting = |name: &str| task.config.get(name).and_then(Value::as_str);
    let program = stead_model::task::program_keys().find_map(setting).unwrap_or(&task.driver);
    let resources = &task.resources;
    html! {
        .job-task {
            span.truncate { (format::truncate(&task.name, 60)) }
            span.mono.muted.truncate title=(format::truncate(program, 300)) { (format::truncate(program, 300)) }
            small.muted.nowrap.optional title="Reserved CPU and memory" {
                @if resources.cores > 0 { (format::count(resources.cores, "core")) } @else { (resources.cpu) " MHz" }
                " · " (format::mebibytes(resources.memory_mb))
            }
        }
    }
}

fn scale_dialog(cx: &Context, id: &str, job: &Job, group: &TaskGroup) -> Markup {
    let limits = group.scaling.as_ref();
    let input = html! {
        input type="number" name="count" value=(group.count) required inputmode="numeric" autofocus
            min=(limits.map_or(0, |limits| limits.min)) max=[limits.map(|limits| limits.max)];
    };
    let title = format!("Scale “{}”", format::truncate(&group.name, 80));
    let text = "A lower count stops allocations, and 0 stops all of them. Running the job file \
                again restores the count in the file.";
    let action = Action::new("Scale", frame::url(cx, "/scale"))
        .field("group", &group.name)
        .field("index", job.job_modify_index)
        .confirm("", text);
    dialog(id, &title, &field("Count", &input, ""), &action)
}

pub(super) async fn scale(cx: &Context) -> Result<Outcome> {
    let (group, count) = (cx.form.get("group"), cx.form.number::<u32>("count")?);
    let body = json!({
        "Count": count,
        "Target": { "Group": group },
        "Message": "Scaled in the web UI",
        "JobModifyIndex": cx.form.number::<u64>("index")?,
    });
    cx.api.call(cx.at(v1::scale_job).body(&body)).await.map_err(|error| {
        if error.refusal() == Some(Refusal::ActiveDeployment) {
            return UiError::invalid("A job cannot be scaled during a deployment.")
                .hint("Wait for the deployment to end, or edit the count in the job.");
        }
        if error.refusal() != Some(Refusal::IndexConflict) {
            return error;
        }
        UiError::invalid("The job has changed since you opened this dialog.")
            .hint("Close the dialog, and check the current count.")
    })?;
    Ok(Outcome::done(format!("Scaling “{}” to {count}.", format::truncate(group, 80))))
}
