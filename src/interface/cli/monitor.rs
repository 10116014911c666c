//! Monitors an evaluation and its deployment until they finish, printing progress.
//!
//! Used by every command that creates an evaluation, unless `-detach` is given.

use std::collections::BTreeMap;
use std::time::Duration;

use stead_api_client::v1;
use stead_model::AllocMetric;
use stead_model::reason::{DeploymentCause, Exhaustion};
use stead_sys::clock;
use stead_view::status::{DeploymentStatus, EvalStatus};
use stead_view::{Allocation, Deployment, Evaluation, WriteResult};

use super::alloc::checks;
use super::alloc_failures::{self, FailureReporter};
use super::client::Client;
use super::deployment::status as deployment;
use super::exit::{Failure, Outcome};
use super::job::no_change::command;
use super::resolve::JobRef;
use super::{format, output};

fn now() -> String {
    format::time(clock::unix_nanos())
}

fn step(message: &str) {
    output::line(format!("    {}: {message}", now()));
}

/// Flags of commands that create an evaluation.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(super) struct MonitorArgs {
    /// Print the evaluation ID and exit without monitoring it
    #[arg(long)]
    pub(super) detach: bool,
    /// Show full IDs
    #[arg(long)]
    pub(super) verbose: bool,
}

impl MonitorArgs {
    /// Monitors the evaluation named in a write response, or prints its ID if detached.
    pub(super) async fn follow(self, client: &Client, result: &WriteResult) -> Outcome {
        match result.eval_id.as_str() {
            "" => Ok(0),
            id if self.detach => {
                output::line(format!("Evaluation ID: {id}"));
                Ok(0)
            }
            id => evaluation(client, id, self.verbose).await,
        }
    }
}

/// Remedy for a job that the scheduler cannot process.
pub(super) const SET_ASIDE_HINT: &str = "its allocations are neither updated nor replaced; run a \
    corrected job file, try again with `stead job eval`, or remove it with `stead job stop -purge`";

/// Exit code when all allocations were placed but the deployment did not succeed.
pub(super) const NOT_DEPLOYED: u8 = 1;
/// Maximum number of one-second blocking queries spent waiting for a rollback deployment.
const MAX_ROLLBACK_POLLS: usize = 5;

/// Monitors evaluation `id`, its follow-up evaluations and then its deployment.
///
/// Returns 0 if all allocations were placed and became healthy, 2 if a placement failed, and 1 if
/// the deployment failed.
pub(super) async fn evaluation(client: &Client, id: &str, verbose: bool) -> Outcome {
    let mut id = id.to_owned();
    let mut code = 0;
    loop {
        let eval = watch_evaluation(client, &id, verbose).await?;
        if !report_result(&eval, verbose) {
            if !eval.blocked_eval.is_empty() && waits_for_stopping_alloc(&eval) {
                step("Waiting for the stopping allocation to release its port");
                id = eval.blocked_eval;
                continue;
            }
            code = 2;
        }
        if eval.status() != EvalStatus::Failed || eval.next_eval.is_empty() {
            if eval.deployment_id.is_empty() || code != 0 {
                return Ok(code);
            }
            return deployment(client, &eval.deployment_id, verbose).await;
        }
        id = eval.next_eval;
    }
}

/// Whether every failed placement is waiting for a port held by a stopping allocation, as when
/// `job run` follows `job stop`.
pub(super) fn waits_for_stopping_alloc(eval: &Evaluation) -> bool {
    !eval.failed_tg_allocs.is_empty() && eval.failed_tg_allocs.values().all(is_waiting_for_port)
}

/// Whether a failed placement is waiting for a port held by a stopping allocation.
pub(super) fn is_waiting_for_port(metric: &AllocMetric) -> bool {
    metric.dimension_exhausted.keys().any(|dimension| Exhaustion::of(dimension).is_ending)
}

/// Prints the progress of one evaluation until it finishes, and returns its final state.
async fn watch_evaluation(client: &Client, id: &str, verbose: bool) -> Result<Evaluation, Failure> {
    let short = |id: &str| format::id(id, verbose);
    output::line(format!("==> {}: Monitoring evaluation \"{}\"", now(), short(id)));
    let mut alloc_statuses = BTreeMap::new();
    let (mut index, mut status, mut deployment) = (0, "pending".to_owned(), String::new());
    let mut is_first = true;
    loop {
        let eval = client
            .watch(v1::eval(id).namespace("*"), &mut index, "Error reading evaluation")
            .await?;
        if std::mem::take(&mut is_first) {
            match eval.node_id.as_str() {
                "" => step(&format!("Evaluation triggered by job \"{}\"", eval.job_id)),
                node => step(&format!("Evaluation triggered by node \"{}\"", short(node))),
            }
        }
        if eval.deployment_id != deployment {
            deployment.clone_from(&eval.deployment_id);
            step(&format!("Evaluation within deployment: \"{}\"", short(&deployment)));
        }
        report_allocations(client, &eval, &mut alloc_statuses, verbose).await?;
        if eval.status != status {
            step(&format!("Evaluation status changed: \"{status}\" -> \"{}\"", eval.status));
            status.clone_from(&eval.status);
        }
        if matches!(eval.status(), EvalStatus::Complete | EvalStatus::Failed | EvalStatus::Canceled)
        {
            return Ok(eval);
        }
    }
}

/// Prints the result of a finished evaluation. Returns whether all allocations were placed.
fn report_result(eval: &Evaluation, verbose: bool) -> bool {
    let (id, status) = (format::id(&eval.id, verbose), &eval.status);
    let finished = format!("==> {}: Evaluation \"{id}\" finished with status \"{status}\"", now());
    if eval.failed_tg_allocs.is_empty() {
        output::line(finished);
        if eval.status() == EvalStatus::Failed {
            let hint = if eval.is_set_aside() { SET_ASIDE_HINT } else { "run the command again" };
            output::note(format!("{}\nhint: {hint}", eval.status_description));
        }
        return eval.status() != EvalStatus::Failed;
    }
    output::line(format!("{finished} but failed to place all allocations:"));
    for (group, metric) in &eval.failed_tg_allocs {
        step(&placement_failure(group, metric, "      "));
    }
    for hint in alloc_failures::placement_hints(eval.failed_tg_allocs.values()) {
        output::note(format!("hint: {hint}"));
    }
    if !eval.blocked_eval.is_empty() {
        let blocked = format::id(&eval.blocked_eval, verbose);
        step(&format!(
            "Evaluation \"{blocked}\" waiting for additional capacity to place remainder"
        ));
    }
    false
}

/// Prints the evaluation's new allocations, and those whose status differs from `statuses`.
async fn report_allocations(
    client: &Client,
    eval: &Evaluation,
    statuses: &mut BTreeMap<String, String>,
    verbose: bool,
) -> Result<(), Failure> {
    let allocs =
        client.call(v1::eval_allocs(&eval.id).namespace("*"), "Error reading allocations").await?;
    for alloc in &allocs {
        let (id, status) = (format::id(&alloc.id, verbose), &alloc.client_status);
        match statuses.insert(alloc.id.clone(), status.clone()) {
            None => {
                // An allocation older than the evaluation was updated in place.
                let change =
                    if alloc.create_index >= eval.create_index { "created" } else { "modified" };
                let (node, group) = (format::id(&alloc.node_id, verbose), &alloc.task_group);
                step(&format!("Allocation \"{id}\" {change}: node \"{node}\", group \"{group}\""));
            }
            Some(before) if before != *status => {
                step(&format!("Allocation \"{id}\" status changed: \"{before}\" -> \"{status}\""));
            }
            Some(_) => {}
        }
    }
    Ok(())
}

/// Monitors deployment `id` until it finishes, and then its rollback deployment if it has one.
/// Returns 0 if `id` was successful.
pub(super) async fn deployment(client: &Client, id: &str, verbose: bool) -> Outcome {
    let finished = watch_deployment(client, id, verbose).await?;
    if finished.status() == DeploymentStatus::Successful {
        return Ok(0);
    }
    if finished.reason().rollback.is_some()
        && let Some(next) = successor(client, &finished).await?
    {
        watch_deployment(client, &next, verbose).await?;
    }
    Ok(NOT_DEPLOYED)
}

/// Returns the ID of the job's next deployment after `finished`. A rollback deployment is created
/// immediately or not at all.
async fn successor(client: &Client, finished: &Deployment) -> Result<Option<String>, Failure> {
    let query = [("namespace", finished.namespace.as_str()), ("wait", "1s")];
    let mut index = 0;
    for _ in 0..MAX_ROLLBACK_POLLS {
        let call = v1::job_deployment(&finished.job_id).query(&query).read_as();
        let latest: Deployment = client.watch(call, &mut index, "Error reading deployment").await?;
        if latest.create_index > finished.create_index {
            return Ok(Some(latest.id));
        }
    }
    Ok(None)
}

/// Idle time before health checks are polled, and the timeout of each poll.
const CHECK_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Whether the allocation is running but not yet healthy.
fn is_awaited(alloc: &Allocation) -> bool {
    alloc.is_running() && alloc.deployment_status.healthy != Some(true)
}

/// Returns the command to continue with, if the deployment waits only for a manual promotion.
fn promotion_hint(current: &Deployment) -> Option<String> {
    let mut groups = current.task_groups.values();
    let is_waiting = current.status() == DeploymentStatus::Running
        && current.reason().cause == Some(DeploymentCause::ManualPromotion)
        && groups.all(|group| group.healthy_allocs >= group.desired_canaries);
    is_waiting.then(|| {
        let job = JobRef { id: current.job_id.clone(), namespace: current.namespace.clone() };
        format!("hint: the canaries are healthy; continue with {}", command("promote", &job))
    })
}

/// Monitors deployment `id` until it finishes, and returns its final state.
async fn watch_deployment(client: &Client, id: &str, verbose: bool) -> Result<Deployment, Failure> {
    let context = "Error reading deployment";
    output::line(format!("==> {}: Monitoring deployment \"{}\"", now(), format::id(id, verbose)));
    let (mut index, mut allocs_index) = (0, 0);
    let (mut printed, mut has_hinted) = (String::new(), false);
    let (mut reporter, mut awaited) = (FailureReporter::default(), Vec::<String>::new());
    loop {
        let allocs =
            client.watch(v1::deployment_allocs(id).namespace("*"), &mut allocs_index, context);
        // The blocking query that loses the race is dropped, and reissued with the same index.
        let current: Deployment = tokio::select! {
            biased;
            allocs = allocs => {
                let allocs: Vec<Allocation> = allocs?;
                reporter.find(&allocs, verbose).iter().for_each(|line| step(line));
                awaited = allocs.into_iter().filter(is_awaited).map(|alloc| alloc.id).collect();
                continue;
            }
            // Failing checks produce no event, so without polling the user would see nothing until
            // the deployment's deadline.
            () = tokio::time::sleep(CHECK_POLL_INTERVAL), if !awaited.is_empty() => {
                for id in &awaited {
                    // Best effort: the token may lack permission, or the node may be unreachable.
                    let checks = checks::fetch_within(client, id, CHECK_POLL_INTERVAL).await;
                    reporter.failing(id, &checks, verbose).iter().for_each(|line| step(line));
                }
                continue;
            }
            current = client.watch(v1::deployment(id).namespace("*"), &mut index, context) => current?,
        };
        let detail = deployment::detail(&current, verbose);
        if detail != printed {
            output::line(format!("    \n{}\n{detail}", now()));
            printed = detail;
        }
        if !has_hinted && let Some(hint) = promotion_hint(&current) {
            output::note(hint);
            has_hinted = true;
        }
        match current.status() {
            DeploymentStatus::Successful => return Ok(current),
            DeploymentStatus::Failed | DeploymentStatus::Cancelled | DeploymentStatus::Blocked => {
                reporter.hint().into_iter().for_each(output::note);
                return Ok(current);
            }
            _ => {}
        }
    }
}

/// Formats a task group's failed placements: a heading, and the reasons indented by `indent`.
pub(super) fn placement_failure(group: &str, metric: &AllocMetric, indent: &str) -> String {
    let count = metric.coalesced_failures.saturating_add(1);
    let noun = if count == 1 { "allocation" } else { "allocations" };
    format!(
        "Task Group \"{group}\" (failed to place {count} {noun}):\n{}",
        self::metric(metric, indent)
    )
}

/// Formats the reasons for a failed placement, one per line.
pub(super) fn metric(metric: &AllocMetric, indent: &str) -> String {
    let mut lines = Vec::new();
    if metric.nodes_evaluated == 0 {
        lines.push("No nodes were eligible for evaluation".to_owned());
    }
    for (datacenter, _) in metric.nodes_available.iter().filter(|(_, count)| **count == 0) {
        lines.push(format!("No nodes are available in datacenter \"{datacenter}\""));
    }
    for (class, count) in &metric.class_filtered {
        lines.push(format!("Class \"{class}\": {count} nodes excluded by filter"));
    }
    for (constraint, count) in &metric.constraint_filtered {
        lines.push(format!("Constraint \"{constraint}\": {count} nodes excluded by filter"));
    }
    if metric.nodes_exhausted > 0 {
        lines.push(format!("Resources exhausted on {} nodes", metric.nodes_exhausted));
    }
    for (class, count) in &metric.class_exhausted {
        lines.push(format!("Class \"{class}\" exhausted on {count} nodes"));
    }
    for (dimension, count) in &metric.dimension_exhausted {
        lines.push(format!("Dimension \"{dimension}\" exhausted on {count} nodes"));
    }
    lines.iter().map(|line| format!("{indent}* {line}")).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::request::decode;

    #[test]
    fn promotion_is_suggested_once_the_canaries_are_healthy() {
        let hint = |healthy: u8| {
            let current = json!({
                "JobID": "web",
                "Status": "running",
                "StatusDescription": "Deployment is running but requires manual promotion",
                "TaskGroups": { "web": { "DesiredCanaries": 1, "HealthyAllocs": healthy } },
            });
            promotion_hint(&decode::<Deployment>(current).unwrap())
        };
        assert_eq!(hint(0), None);
        assert!(hint(1).unwrap().ends_with("`stead job promote web`"));
    }
}
