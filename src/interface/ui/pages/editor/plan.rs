//! Runs the scheduler on a draft, and shows what applying it would do.

use maud::{Markup, html};
use serde_json::json;
use stead_api_client::v1;
use stead_model::acl::{Capability, Permission};
use stead_model::plan::DesiredUpdates;
use stead_model::reason::WarningKind;
use stead_view::JobPlan;

use super::diagnostics;
use super::draft::{Draft, Parsed, Rejection};
use crate::context::Context;
use crate::error::Result;
use crate::html::{Icon, Tone, card, format, job_diff, notice, problems};
use crate::link;
use crate::pages::jobs::placement;
use crate::response::Outcome;

stead_api_client::views! { "PascalCase"
    /// The outline of a job, of its diff, or of a group in either.
    struct Outline { name: String, kind as "Type": String, task_groups: Vec<Self> }
}

/// Maximum number of groups, placement failures and preempted allocations that are listed.
const MAX_LISTED: usize = 50;

pub(super) async fn plan(cx: &Context) -> Result<Outcome> {
    dry_run(cx, &Draft::from_form(cx)).await.map(Outcome::show).or_else(rejected)
}

/// Shows the problems of an invalid draft in place of the plan.
pub(super) fn rejected(rejection: Rejection) -> Result<Outcome> {
    match rejection {
        Rejection::Invalid(found) => {
            let title = format!("The job has {}", format::count(found.len(), "error"));
            Ok(Outcome::show(problems(Tone::Bad, &title, &found)))
        }
        Rejection::Failed(error) => Err(error),
    }
}

async fn dry_run(cx: &Context, draft: &Draft) -> std::result::Result<Markup, Rejection> {
    let parsed = draft.parse(cx).await?;
    let request = json!({ "Job": parsed.job, "Diff": true });
    let call = v1::plan_job(&parsed.id).namespace(&parsed.namespace).body(&request);
    let plan = cx.api.call(call).await.map_err(|error| draft.rejection(error))?;
    let (fatal, warnings): (Vec<_>, Vec<_>) =
        diagnostics::from_admission(&plan.warnings, &draft.source)
            .into_iter()
            .partition(|warning| WarningKind::of(&warning.message) == WarningKind::PreventsStart);
    Ok(html! {
        (identity(cx, draft, &parsed, plan.job_modify_index))
        @if !fatal.is_empty() { (problems(Tone::Bad, "The job would be accepted, but not start", &fatal)) }
        (summary(cx, draft, &parsed, &plan))
        @for (group, metric) in plan.failed_tg_allocs.iter().take(MAX_LISTED) {
            (placement::explain(group, metric))
        }
        (preemptions(&plan))
        @if !warnings.is_empty() {
            (problems(Tone::Warning, &format::count(warnings.len(), "warning"), &warnings))
        }
        @if !is_unchanged(&plan) { (card("Changes", &job_diff(&plan.diff))) }
    })
}

fn outline(json: &serde_json::Value) -> Outline {
    stead_api::decode::from_value(json.clone()).unwrap_or_default()
}

fn is_unchanged(plan: &JobPlan) -> bool {
    outline(&plan.diff).kind == "None"
}

/// Warns if the draft affects another job than the user may expect. `index` is 0 for a new job.
fn identity(cx: &Context, draft: &Draft, parsed: &Parsed, index: u64) -> Markup {
    let edited = cx.form.get("edited");
    let name = |namespace: &str, id: &str| {
        html! {
            a href=(link::job(namespace, id)) target="_blank" { (format::truncate(id, 80)) }
            @if parsed.namespace != draft.namespace { " in namespace " (format::truncate(namespace, 80)) }
        }
    };
    let target = name(&parsed.namespace, &parsed.id);
    let (title, text) = if edited.is_empty() {
        if index == 0 {
            return Markup::default();
        }
        let text = html! { "Applying updates " (target) ". To run a second job, change the name." };
        ("A job with this name exists", text)
    } else if edited != parsed.id || parsed.namespace != draft.namespace {
        let text = html! {
            @if index == 0 { "Applying creates a second job" } @else { "Applying overwrites " (target) }
            ". " (name(&draft.namespace, edited)) " stays as it is, and keeps running until you stop it."
        };
        (
            if edited == parsed.id { "You changed the namespace" } else { "You renamed the job" },
            text,
        )
    } else if cx.form.get("opened") != index.to_string() {
        let text = html! { "Applying undoes that change, unless your text has it too. Check the changes below." };
        ("The job changed after you opened the editor", text)
    } else {
        return Markup::default();
    };
    notice(Tone::Warning, title, &html! { p { (text) } })
}

fn summary(cx: &Context, draft: &Draft, parsed: &Parsed, plan: &JobPlan) -> Markup {
    let can_submit = [Capability::SubmitJob, Capability::RegisterJob];
    let is_allowed = cx.allows(Permission::In(&parsed.namespace, &can_submit));
    let verb = match plan.job_modify_index {
        0 => "Create",
        _ if is_unchanged(plan) => "No changes to",
        _ => "Update",
    };
    let groups = plan.annotations.desired_tg_updates.iter().take(MAX_LISTED);
    let next_launch = format::nanos(&plan.next_periodic_launch);
    html! {
        section.card.plan-summary {
            header {
                h2 {
                    (verb) " " (format::truncate(&parsed.id, 80))
                    @if parsed.namespace != "default" { " " span.tag { (parsed.namespace) } }
                }
                input type="hidden" name="planned" value=(draft.digest());
                input type="hidden" name="index" value=(plan.job_modify_index);
                button #apply.button.primary formaction="/ui/jobs/apply" disabled[!is_allowed]
                    title=[(!is_allowed).then_some("Your role does not allow this")] { (Icon::PLAY) "Apply" }
            }
            @if is_unchanged(plan) {
                p.muted {
                    "Applying only retries what has failed. It creates no version, so edits to "
                    "comments or formatting are not stored."
                }
            }
            @if next_launch > 0 { p { "The first run would start at " (format::time(next_launch)) "." } }
            @if !plan.annotations.desired_tg_updates.is_empty() {
                ul.rows {
                    @let (job, diff) = (outline(&parsed.job), outline(&plan.diff));
                    @for (group, updates) in groups {
                        li {
                            strong { (format::truncate(group, 80)) }
                            span.inline {
                                @for (tone, text) in effects(updates, is_rolled_out(&job, &diff, group)) { span.diff-effect.(tone.class()) { (text) } }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// Whether a group's allocations that the plan ignores are those that an update replaces later.
fn is_rolled_out(job: &Outline, diff: &Outline, group: &str) -> bool {
    let is_batch = matches!(&*job.kind, "batch" | "sysbatch");
    !is_batch && diff.task_groups.iter().any(|diff| diff.name == group && diff.kind == "Edited")
}

/// Describes the planned changes to a group's allocations.
fn effects(updates: &DesiredUpdates, is_rolled_out: bool) -> Vec<(Tone, String)> {
    let counts = [
        (Tone::Good, updates.place, "to start"),
        (Tone::Info, updates.canary, "to start as canary"),
        (Tone::Warning, updates.destructive_update, "to replace"),
        (Tone::Info, updates.in_place_update, "to update in place"),
        (Tone::Warning, updates.migrate, "to move"),
        (Tone::Bad, updates.stop, "to stop"),
    ];
    let counts = counts.into_iter().filter(|(_, count, _)| *count > 0);
    let mut effects: Vec<_> =
        counts.map(|(tone, count, text)| (tone, format!("{count} {text}"))).collect();
    match updates.ignore {
        0 if effects.is_empty() => effects.push((Tone::Neutral, "No allocations".to_owned())),
        0 => {}
        count if is_rolled_out => {
            effects.push((Tone::Warning, format!("{count} to replace later")));
        }
        count => effects.push((Tone::Neutral, format!("{count} unchanged"))),
    }
    effects
}

fn preemptions(plan: &JobPlan) -> Markup {
    let allocs = &plan.annotations.preempted_allocs;
    if allocs.is_empty() {
        return Markup::default();
    }
    let list = html! {
        ul {
            @for alloc in allocs.iter().take(MAX_LISTED) {
                @let text = |name: &str| alloc[name].as_str().unwrap_or_default();
                li {
                    a.mono href=(link::alloc(text("ID"))) target="_blank" { (format::short_id(text("ID"))) }
                    " of " (format::truncate(text("JobID"), 80))
                }
            }
        }
    };
    let count = format::count(allocs.len(), "allocation");
    notice(Tone::Warning, &format!("{count} of lower priority would be stopped"), &list)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rolling_update_does_not_call_its_later_steps_unchanged() {
        let updates = DesiredUpdates { place: 1, ignore: 2, ..DesiredUpdates::default() };
        let texts =
            |is_rolled_out| effects(&updates, is_rolled_out).into_iter().map(|(_, text)| text);
        assert!(texts(true).eq(["1 to start", "2 to replace later"]));
        assert!(texts(false).eq(["1 to start", "2 unchanged"]));
    }
}
