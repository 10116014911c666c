//! Decides a job's health. The overview, the job list and the job's pages all show this verdict.
//!
//! Pure: no I/O, clock or randomness.

mod causes;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;

use maud::Markup;
use stead_model::AllocMetric;
use stead_model::reason::DeploymentCause;
use stead_sys::sort::Order as _;
use stead_view::status::{DeploymentStatus, JobStatus};
use stead_view::{Deployment, JobReport};

use super::placement;
use super::problem::{Problem, Remedy};
use crate::html::{Icon, Tone, badge, format};
use crate::link;

const SECOND: i64 = 1_000_000_000;
const MINUTE: i64 = 60 * SECOND;
/// Time after a change during which missing allocations are expected.
const SETTLE_TIME: i64 = 30 * SECOND;
/// Time for which an automatic rollback is reported.
const ROLLBACK_WINDOW: i64 = 60 * MINUTE;
/// Time for which a failed dispatch is reported.
const DISPATCH_WINDOW: i64 = 24 * 60 * MINUTE;

/// The verdict on a job.
#[derive(Debug)]
pub(crate) struct Health {
    pub(crate) tone: Tone,
    pub(crate) label: &'static str,
    /// The most urgent comes first, and gives the tone and the label.
    pub(crate) problems: Vec<Problem>,
}

impl Health {
    fn calm((tone, label): (Tone, &'static str)) -> Self {
        Self { tone, label, problems: Vec::new() }
    }

    /// Returns the verdict when only the job's status is known.
    pub(crate) fn of_status(status: &str, is_stopped: bool) -> Self {
        Self::calm(match status {
            _ if is_stopped => (Tone::Neutral, "Stopped"),
            "running" => (Tone::Good, "Running"),
            "pending" => (Tone::Info, "Pending"),
            _ => (Tone::Neutral, "Finished"),
        })
    }

    pub(crate) fn badge(&self) -> Markup {
        badge(self.tone, self.label)
    }
}

/// Returns the health of a job at `now`, in Unix nanoseconds.
pub(crate) fn assess(job: &JobReport, now: i64) -> Health {
    assess_as(job, job.description.starts_with(stead_model::project::DESCRIPTION), now)
}

/// Like [`assess`], which recognizes only the projects that have a directory.
pub(super) fn assess_as(job: &JobReport, is_project: bool, now: i64) -> Health {
    if job.stop {
        return Health::of_status(&job.status, true);
    }
    let mut problems =
        if job.is_parent() { of_runs(job, now) } else { of_allocations(job, is_project, now) };
    problems.order_by_key(|problem| Reverse(problem.tone));
    match problems.first() {
        Some(first) => Health { tone: first.tone, label: first.label, problems },
        None => Health::calm(state(job, is_project)),
    }
}

/// Returns the state of a job without problems.
fn state(job: &JobReport, is_project: bool) -> (Tone, &'static str) {
    let running = job.count("running");
    if job.is_parent() {
        return match &job.periodic {
            _ if job.active_runs > 0 => (Tone::Info, "Running"),
            _ if job.parameterized => (Tone::Good, "Ready"),
            Some(periodic) if !periodic.enabled => (Tone::Neutral, "Disabled"),
            _ => (Tone::Good, "Scheduled"),
        };
    }
    if job.is_batch() {
        return match job.status() {
            _ if running > 0 => (Tone::Info, "Running"),
            JobStatus::Dead => (Tone::Neutral, "Completed"),
            _ if job.count("pending") == 0 && job.count("complete") > 0 => {
                (Tone::Neutral, "Completed")
            }
            _ => (Tone::Info, "Starting"),
        };
    }
    if job.deployment.as_ref().is_some_and(is_active) {
        (Tone::Info, "Deploying")
    } else if job.desired == 0 {
        (Tone::Neutral, "Scaled to 0")
    } else if running == 0 && job.count("stopped") > 0 && job.count("pending") == 0 {
        (Tone::Neutral, "Stopped")
    } else if job.count("stopped") > 0 && running + resting(job, is_project) >= expected(job) {
        (Tone::Neutral, "Partly stopped")
    } else if running + resting(job, is_project) < expected(job) {
        (Tone::Info, "Starting")
    } else if job.count("sleeping") > 0 {
        (Tone::Neutral, "Sleeping")
    } else {
        (Tone::Good, "Healthy")
    }
}

/// Returns the number of a project's containers that were stopped, or have finished beside others.
fn resting(job: &JobReport, is_project: bool) -> u64 {
    let has_others = job.count("running") + job.count("stopped") > 0;
    job.count("stopped") + if is_project && has_others { job.count("complete") } else { 0 }
}

/// Returns the number of allocations that should run. A system job has one per node and group.
pub(crate) fn expected(job: &JobReport) -> u64 {
    if !job.is_system() || job.desired == 0 {
        return job.desired;
    }
    job.counts.values().copied().fold(0, u64::saturating_add).max(1)
}

pub(crate) fn is_active(deployment: &Deployment) -> bool {
    !matches!(
        deployment.status(),
        DeploymentStatus::Successful | DeploymentStatus::Failed | DeploymentStatus::Cancelled
    )
}

/// Whether the deployment has canaries that are not promoted, and all of them are healthy.
pub(crate) fn can_promote(deployment: &Deployment) -> bool {
    let groups = deployment.task_groups.values();
    let mut waiting = groups.filter(|it| it.desired_canaries > 0 && !it.promoted).peekable();
    is_active(deployment)
        && waiting.peek().is_some()
        && waiting.all(|group| group.healthy_allocs >= group.desired_canaries)
}

fn of_allocations(job: &JobReport, is_project: bool, now: i64) -> Vec<Problem> {
    let url = link::job(&job.namespace, &job.id);
    let mut problems = Vec::new();
    if !job.set_aside.is_empty() {
        let text = format!(
            "The scheduler cannot process it: {}. Its allocations are neither updated nor replaced.",
            job.set_aside
        );
        let problem = Problem::new(Tone::Bad, "Set aside", "is set aside", text);
        problems.push(problem.remedy(Remedy::edit(job)));
    }
    problems.extend(causes::problems(job, now));
    problems.extend(unplaced(job, is_project));
    let deployment = job.deployment.as_ref();
    problems.extend(deployment.and_then(|it| of_deployment(job, is_project, it, now)));
    let (running, expected) = (job.count("running"), expected(job));
    let is_settled = now - job.submit_time.max(job.change_time) > SETTLE_TIME
        && job.count("pending") == 0
        && !deployment.is_some_and(is_active);
    if problems.is_empty()
        && !job.is_batch()
        && is_settled
        && running + resting(job, is_project) < expected
    {
        let (tone, label, predicate) = match running {
            0 => (Tone::Bad, "Down", "is not running".to_owned()),
            _ => (Tone::Warning, "Degraded", format!("runs {running} of {expected} allocations")),
        };
        let text = if job.is_system() {
            "No ready node matches its constraints, datacenters and node pool."
        } else {
            "The scheduler has not replaced the missing allocations."
        };
        let history = Remedy::link(Icon::CLOCK, "Evaluations", format!("{url}/evaluations"));
        let problem = Problem::new(tone, label, predicate, text);
        problems.push(problem.remedy(Remedy::retry(job)).remedy(history));
    }
    problems
}

fn unplaced(job: &JobReport, is_project: bool) -> impl Iterator<Item = Problem> {
    let tone = if job.count("running") == 0 { Tone::Bad } else { Tone::Warning };
    job.failed_tg_allocs.iter().map(move |(group, metric)| {
        let reasons = placement::reasons(metric);
        let text = if is_project {
            app_placement_text(metric, &reasons)
        } else {
            reasons.iter().map(|it| placement_text(job, it)).collect::<Vec<_>>().join("\n")
        };
        let noun = if is_project { "service" } else { "group" };
        let missing = format::count(metric.coalesced_failures.saturating_add(1), "allocation");
        let predicate = if job.failed_tg_allocs.len() > 1 || tone != Tone::Bad {
            format!("has no node for {missing} of {noun} “{}”", format::truncate(group, 60))
        } else {
            "has no node to run on".to_owned()
        };
        Problem::new(tone, "Not placed", predicate, text)
            .remedy(Remedy::edit(job))
            .remedy(Remedy::link(Icon::NODES, "Nodes", "/ui/nodes"))
    })
}

/// Returns the causes, and a fix that names no block of a job file. An app is bound to one node.
fn app_placement_text(metric: &AllocMetric, reasons: &[placement::Reason]) -> String {
    let lacks = |name: &str| metric.dimension_exhausted.contains_key(name);
    let (count, fix) = match metric.dimension_exhausted.len() {
        0 => (
            reasons.len(),
            "Check that its node is ready. If the node is lost, restore the app from a backup.",
        ),
        _ if lacks("cpu") => {
            return "Its node has too little CPU left. Reserve less, or stop another app."
                .to_owned();
        }
        count if lacks("memory") => {
            (count, "Reserve less in the Compose file, or stop another app.")
        }
        count => (count, "Change the Compose file, or stop the app that is in the way."),
    };
    let causes = reasons.iter().take(count).map(|it| it.cause.as_str());
    causes.chain([fix]).collect::<Vec<_>>().join("\n")
}

/// Returns the cause and the fix, which differs if the job itself holds the port that it needs.
fn placement_text(job: &JobReport, reason: &placement::Reason) -> String {
    // The cause names no namespace, so the holder of an idle job's port is its namesake.
    let is_running = job.count("running") > 0;
    match reason.held_port.as_ref().filter(|it| is_running && it.job == job.id) {
        Some(placement::HeldPort { port, .. }) => format!(
            "Port {port} is taken by another allocation of this job. A `static` port allows one \
             allocation per node: lower the count, use a dynamic port, or add a node."
        ),
        None => format!("{} {}", reason.cause, reason.fix),
    }
}

fn of_deployment(
    job: &JobReport,
    is_project: bool,
    deployment: &Deployment,
    now: i64,
) -> Option<Problem> {
    let (url, version) = (link::job(&job.namespace, &job.id), deployment.job_version);
    // A project numbers its versions differently from its job.
    let change = if is_project { "a change".to_owned() } else { format!("version {version}") };
    let tab = if is_project { "History" } else { "Versions" };
    let versions = Remedy::link(Icon::REVERT, tab, format!("{url}/versions"));
    if deployment.status() == DeploymentStatus::Paused {
        let text = format!("The rollout of {change} waits until you resume it.");
        let problem = Problem::new(Tone::Warning, "Paused", "has a paused deployment", text);
        return Some(problem.remedy(Remedy::resume(deployment)).at(deployment.modify_time));
    }
    let groups = || deployment.task_groups.values().filter(|group| group.desired_canaries > 0);
    if can_promote(deployment) && !groups().all(|group| group.auto_promote) {
        let text = format!(
            "The canaries of {change} are healthy. Promote them to update the other \
             allocations."
        );
        let problem = Problem::new(Tone::Warning, "Needs promotion", "waits for promotion", text);
        let changes = Remedy::link(Icon::EYE, "Changes", format!("{url}/versions"));
        let problem = problem.remedy(Remedy::promote(deployment)).remedy(changes);
        return Some(problem.at(deployment.modify_time));
    }
    if deployment.status() != DeploymentStatus::Failed {
        return None;
    }
    let is_rolled_back = version != job.version;
    let has_recovered = job.outdated == 0 && job.count("running") >= expected(job);
    let (label, predicate, advice) = if is_rolled_back {
        if now - deployment.modify_time > ROLLBACK_WINDOW {
            return None;
        }
        ("Rolled back", format!("was rolled back from {change}"), "")
    } else if has_recovered || (job.outdated == 0 && !causes::problems(job, now).is_empty()) {
        // Without an older version to return to, the failing task is the whole story.
        return None;
    } else {
        ("Deploy failed", format!("failed to deploy {change}"), "Fix it or revert it.")
    };
    let mut problem = Problem::new(Tone::Warning, label, predicate, failure_text(deployment));
    if let Some(cause) = causes::of_version(job, version, now) {
        problem.text = format!("{} {}", problem.text, cause.text);
        problem.probe = cause.probe;
        problem.remedies.extend(cause.remedies.into_iter().take(1));
    } else {
        problem.text = format!("{} {advice}", problem.text);
    }
    if !is_rolled_back && job.count("running") == 0 {
        problem.tone = Tone::Bad;
    }
    Some(problem.remedy(versions).at(deployment.modify_time))
}

/// Returns the reason for a failed deployment as a sentence.
pub(crate) fn failure_text(deployment: &Deployment) -> String {
    match deployment.reason().cause {
        Some(DeploymentCause::ProgressDeadline) => "It did not become healthy in time.".to_owned(),
        Some(DeploymentCause::Unhealthy) => "Its allocations were unhealthy.".to_owned(),
        Some(DeploymentCause::MarkedFailed) => "The deployment was marked as failed.".to_owned(),
        _ => format!("{}.", deployment.status_description),
    }
}

/// Returns the newest run of a periodic or parameterized job, unless a later one was deleted.
/// Failed runs are retained longer than successful ones.
pub(crate) fn last_run(job: &JobReport) -> Option<&JobReport> {
    job.runs.first().filter(|run| job.last_launch < run.submit_time.saturating_add(MINUTE))
}

/// Returns the problem of the newest active run, or else of the last finished one.
fn of_runs(job: &JobReport, now: i64) -> Vec<Problem> {
    if last_run(job).is_none() {
        return Vec::new();
    }
    let first_problem = |run: &JobReport| assess(run, now).problems.into_iter().next();
    let open =
        |run: &JobReport| Remedy::link(Icon::JOBS, "Open run", link::job(&run.namespace, &run.id));
    let adopt = |run: &JobReport, mut problem: Problem| {
        // A run cannot be edited, and its parent can start a new one.
        problem.remedies.retain(|remedy| matches!(remedy.label(), "Logs" | "Events" | "Nodes"));
        match &job.periodic {
            Some(_) if !job.parameterized && run.status() == JobStatus::Dead => {
                problem.remedy(Remedy::run_now(job))
            }
            _ => problem.remedy(open(run)),
        }
    };
    for run in job.runs.iter().filter(|run| !run.stop) {
        let problem = first_problem(run);
        if run.status() != JobStatus::Dead {
            let Some(problem) = problem else { continue };
            let predicate = format!("has a run that {}", problem.predicate);
            return vec![adopt(run, Problem { predicate, ..problem })];
        }
        let is_relevant = !job.parameterized || now - run.change_time < DISPATCH_WINDOW;
        let failure = problem.filter(|_| is_relevant).map(|problem| {
            let (label, predicate) = ("Last run failed", "failed in its last run".to_owned());
            adopt(run, Problem { label, predicate, ..problem })
        });
        return failure.into_iter().collect();
    }
    Vec::new()
}
