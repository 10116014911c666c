//! Finds crash loops, services that are down, OOM kills, failed deployments and periodic runs, and
//! missing placements.
//!
//! The evidence is that of `GET /v1/jobs/health`. Garbage collection removes evidence, so a problem
//! ends only when the state shows a success, or the job is stopped.
//!
//! Pure: no I/O, clock or randomness.

use std::sync::Arc;

use stead_model::allocation::ClientStatus;
use stead_model::deployment::DeploymentStatus;
use stead_model::evaluation::{EvalStatus, SET_ASIDE_PREFIX};
use stead_model::fault::{self, CRASH_WINDOW_SECS as WINDOW};
use stead_model::job::JobStatus;
use stead_model::project::is_project;
use stead_model::reason::DeploymentCause;
use stead_model::{Allocation, CheckStatus, Deployment, Job, JobType};
use stead_state::State;

use super::incidents::{incidents, is_oom_kill};
use super::outages::{Outage, outages};
use super::{absence, seconds};
use crate::event::{Alert, Event, Terms, job_subject};
use crate::ledger::{Finding, Ledger};

const EVENTS: [Event; 5] = [
    Event::CrashLoop,
    Event::OomKill,
    Event::DeploymentFailed,
    Event::PeriodicFailed,
    Event::PlacementFailed,
];
/// Time without an OOM kill after which that problem ends.
const OOM_WINDOW: i64 = 3_600;
/// Time for which a placement must fail. It covers the restart of a node's agent.
const PLACEMENT_GRACE: i64 = 20;
/// Time for which a health check must fail.
const UNHEALTHY_GRACE: i64 = 45;
/// Time for which retries must run to end the alert about their failed deployment.
const HEALED_AFTER: i64 = 60;
/// Time for which a task must wait to start. It covers the pull of a large image.
const WAITING_GRACE: i64 = 900;

/// Records the problems of all jobs. Those of a periodic or dispatched run belong to its parent.
pub fn scan_jobs(ledger: &mut Ledger, state: &State, now: i64) {
    let (mut findings, mut rollbacks, mut exits) = (Vec::new(), Vec::new(), Vec::new());
    let waiting = absence::waiting(state);
    // The operator sees the result of a one-off container.
    for job in state.jobs().filter(|job| !job.stop && !stead_model::project::is_one_off(job)) {
        let id = if job.parent_id.is_empty() { &job.id } else { &job.parent_id };
        let subject = job_subject(&job.namespace, id);
        let muted_until = ledger.muted_until(&subject);
        let terms = Terms::of(Some(job));
        let scan = Scan { ledger: &*ledger, state, job, terms, subject, muted_until, now };
        // An operation causes none of these.
        findings.extend(scan.outages(&mut exits).into_iter().map(Some));
        if muted_until < now {
            let failing = scan.crash_loop().or_else(|| scan.unhealthy());
            findings.extend([failing, scan.oom_kill(), scan.deployment()]);
            // The alert of the absent node names the job.
            let placement = if waiting.contains(&job.key()) {
                scan.ongoing(Event::PlacementFailed)
            } else {
                scan.placement()
            };
            findings.extend([scan.periodic_run(), placement]);
            rollbacks.extend(scan.rollbacks());
        }
    }
    // An update stops and starts its job, which ends none of the job's problems.
    let muted = ledger.firing().filter(|it| ledger.muted_until(&it.subject) >= now);
    let muted = muted.filter(|alert| EVENTS.contains(&alert.event));
    findings.extend(muted.map(|alert| Some(alert.clone().into())));
    ledger.observe(&EVENTS, findings.into_iter().flatten().collect(), now);
    for (alert, time) in exits {
        ledger.last_exit_ns = ledger.last_exit_ns.max(time);
        ledger.notify(alert, &time.to_string(), now);
    }
    for (deployment, alert) in rollbacks {
        ledger.last_rollback_ns = ledger.last_rollback_ns.max(deployment.modify_time.0);
        ledger.notify(alert, &deployment.create_index.to_string(), now);
    }
}

struct Scan<'a, 'l> {
    ledger: &'l Ledger,
    state: &'a State,
    job: &'a Job,
    terms: Terms,
    subject: String,
    muted_until: i64,
    now: i64,
}

impl<'a> Scan<'a, '_> {
    fn crash_loop(&self) -> Option<Finding> {
        if matches!(self.job.kind, JobType::Batch | JobType::Sysbatch) {
            return None;
        }
        let mut failures = Vec::new();
        for alloc in self.allocs(self.job) {
            for (name, task) in alloc.task_states.iter().filter(|(_, it)| it.paused.is_empty()) {
                let recent = incidents(&task.events).into_iter();
                let recent = recent.filter(|it| self.is_within(it.time, WINDOW));
                failures.extend(recent.map(|it| (it, alloc, name, task.restarts)));
            }
        }
        let failed = self.allocs(self.job).find(|alloc| is_failed(alloc));
        let is_new = |alloc: &&Allocation| seconds(alloc.modify_time) > self.muted_until;
        let last = failures.iter().max_by_key(|(incident, ..)| incident.time);
        if let Some((incident, alloc, name, restarts)) = last {
            let own = failures.iter().filter(|it| it.1.name == alloc.name && it.2 == *name).count();
            if fault::is_crash_loop(own, *restarts) || failed.as_ref().is_some_and(is_new) {
                let title = if own > 1 { "keeps failing" } else { "has failed" };
                let detail = format!(
                    "{} {name} {} on {}.",
                    self.terms.task, incident.cause, alloc.node_name
                );
                return Some(self.alert(Event::CrashLoop, title, &detail).into());
            }
        } else if let Some(alloc) = failed.filter(is_new) {
            let detail =
                format!("{} {} failed on {}.", self.terms.group, alloc.task_group, alloc.node_name);
            return Some(self.alert(Event::CrashLoop, "has failed", &detail).into());
        }
        self.ongoing(Event::CrashLoop).filter(|_| last.is_some() || failed.is_some())
    }

    /// Reports a failing health check, or a failure that has outlasted a mute.
    fn unhealthy(&self) -> Option<Finding> {
        let alert = self.deployed_allocs().find_map(|alloc| {
            let (group, node) =
                (format!("{} {}", self.terms.group, alloc.task_group), &alloc.node_name);
            if is_failed(alloc) {
                let detail = format!("{group} failed on {node}.");
                return Some(self.alert(Event::CrashLoop, "has failed", &detail));
            }
            let is_unhealthy = alloc.client_status == ClientStatus::Running
                && !alloc.is_server_terminal()
                && !is_starting_again(alloc, self.now)
                && alloc.services.iter().any(|service| service.status == CheckStatus::Failure);
            is_unhealthy.then(|| {
                let detail = format!("A health check of {group} keeps failing on {node}.");
                self.alert(Event::CrashLoop, "is unhealthy", &detail)
            })
        })?;
        Some(Finding { alert, grace: UNHEALTHY_GRACE })
    }

    /// Reports each task that is down as its own problem, which hides no later one of the job. Adds
    /// the exits that may be intended to `exits`, with their times in nanoseconds.
    fn outages(&self, exits: &mut Vec<(Alert, i64)>) -> Vec<Finding> {
        let mut findings = Vec::new();
        for alloc in self.deployed_allocs() {
            for (task, outage) in outages(alloc) {
                let (title, cause, grace) = match outage {
                    Outage::Waiting => ("does not start", "still waits to start", WAITING_GRACE),
                    Outage::Unready => ("does not wake", "was not ready after its sleep", 0),
                    Outage::Stopped | Outage::Exited => {
                        ("has stopped", "exited with code 0, and is not restarted", 0)
                    }
                };
                let title = format!("has a {} that {title}", self.terms.task);
                let detail = format!("{} {task} on {} {cause}.", self.terms.task, alloc.node_name);
                let subject = Alert::subject(&format!("{} task {task}", self.subject));
                let alert = Alert { subject, ..self.alert(Event::CrashLoop, &title, &detail) };
                if outage != Outage::Exited {
                    findings.push(Finding { alert, grace });
                } else if let Some(end) = alloc.task_states.get(task).map(|it| it.finished_at)
                    && end.0 > self.ledger.last_exit_ns
                    && self.is_within(seconds(end), WINDOW)
                {
                    exits.push((alert, end.0));
                }
            }
        }
        findings
    }

    /// Returns the allocations of a service or system job, except those that a deployment still
    /// judges or has reported.
    fn deployed_allocs(&self) -> impl Iterator<Item = &'a Allocation> {
        let is_service = matches!(self.job.kind, JobType::Service | JobType::System);
        let is_reported = self.ongoing(Event::DeploymentFailed).is_some();
        self.allocs(self.job).filter(move |alloc| {
            let was_healthy =
                alloc.deployment_status.as_ref().is_some_and(|it| it.healthy == Some(true));
            let judges =
                |it: &Deployment| it.id == alloc.deployment_id && (is_reported || it.is_active());
            is_service && (was_healthy || !self.deployments().any(judges))
        })
    }

    fn oom_kill(&self) -> Option<Finding> {
        let mut kills = Vec::new();
        for alloc in self.allocs(self.job) {
            for (name, task) in &alloc.task_states {
                let times = task.events.iter().filter(|it| is_oom_kill(it));
                kills.extend(times.map(|event| (seconds(event.time), alloc, name)));
            }
        }
        let (time, alloc, name) = kills.into_iter().max_by_key(|(time, ..)| *time)?;
        if !self.is_within(time, WINDOW) {
            return self.ongoing(Event::OomKill).filter(|_| self.is_within(time, OOM_WINDOW));
        }
        let limit = if is_project(self.job) {
            "its `mem_limit` in the Compose file"
        } else {
            "`memory` or `memory_max` in its resources"
        };
        let (task, node) = (self.terms.task, &alloc.node_name);
        let detail = format!("The kernel killed {task} {name} on {node}. Raise {limit}.");
        Some(self.alert(Event::OomKill, "ran out of memory", &detail).into())
    }

    /// Reports the last finished deployment if it failed and was not reverted.
    fn deployment(&self) -> Option<Finding> {
        let is_finished = |it: &&Deployment| {
            matches!(it.status, DeploymentStatus::Successful | DeploymentStatus::Failed)
        };
        let last = self.deployments().filter(is_finished).max_by_key(|it| it.create_index);
        match last {
            Some(last) if last.status == DeploymentStatus::Successful || self.has_healed(last) => {
                None
            }
            Some(last)
                if last.job_version == self.job.version
                    && last.reason().reverted_to().is_none()
                    && seconds(last.modify_time) > self.muted_until =>
            {
                let alert =
                    self.alert(Event::DeploymentFailed, "failed to deploy", &cause(self.job, last));
                Some(alert.into())
            }
            // A version without a deployment has replaced the failed one.
            Some(last)
                if last.job_version < self.job.version
                    && self.deployments().all(|it| it.job_version < self.job.version)
                    && self.now - seconds(last.modify_time) > WINDOW =>
            {
                None
            }
            // The failed deployment was garbage-collected.
            None if self.is_sound() => None,
            Some(_) | None => self.ongoing(Event::DeploymentFailed),
        }
    }

    /// Whether retries have replaced the allocations that failed `deployment`, and keep running.
    fn has_healed(&self, deployment: &Deployment) -> bool {
        let is_retried = self.current().any(|it| it.create_time > deployment.modify_time);
        // Once the alert has ended, a later fault of the job is not one of this deployment.
        let has_ended = self.now - seconds(deployment.modify_time) > HEALED_AFTER
            && self.ongoing(Event::DeploymentFailed).is_none();
        deployment.job_version == self.job.version && is_retried && (has_ended || self.is_sound())
    }

    fn current(&self) -> impl Iterator<Item = &'a Allocation> + use<'a> {
        self.allocs(self.job).filter(|it| !it.is_server_terminal() && it.next_allocation.is_empty())
    }

    /// Whether all allocations have run the job's version for a while, and are healthy.
    fn is_sound(&self) -> bool {
        let is_sound = |it: &Allocation| {
            it.version() == self.job.version
                && it.client_status == ClientStatus::Running
                && it.deployment_status.as_ref().is_none_or(|it| it.healthy != Some(false))
                && it.services.iter().all(|it| it.status == CheckStatus::Success)
                && it
                    .task_states
                    .values()
                    .all(|it| !self.is_within(seconds(it.started_at), HEALED_AFTER))
        };
        self.current().next().is_some() && self.current().all(is_sound)
    }

    /// Returns the new deployments that failed and were reverted, which need no recovery notice.
    fn rollbacks(&self) -> Vec<(&'a Deployment, Alert)> {
        let is_new = |it: &&Deployment| {
            it.status == DeploymentStatus::Failed
                && it.reason().reverted_to().is_some()
                && it.modify_time.0 > self.ledger.last_rollback_ns
                && self.is_within(seconds(it.modify_time), WINDOW)
        };
        let title = "failed to deploy and was reverted";
        let describe = |it: &'a Deployment| {
            (it, self.alert(Event::DeploymentFailed, title, &cause(self.job, it)))
        };
        self.deployments().filter(is_new).map(describe).collect()
    }

    fn periodic_run(&self) -> Option<Finding> {
        if self.job.periodic.is_none() || !self.job.is_parent() {
            return None;
        }
        let key = self.job.key();
        let runs = self.state.children(&key).filter(|run| {
            run.status == JobStatus::Dead && !run.stop && run.create_index > self.job.create_index
        });
        let last = runs.max_by_key(|run| run.create_index);
        let Some(last) = last.filter(|run| self.allocs(run).next().is_some()) else {
            return self.ongoing(Event::PeriodicFailed);
        };
        let is_lost = |it: &Allocation| {
            it.client_status == ClientStatus::Lost && it.next_allocation.is_empty()
        };
        let alloc = self.allocs(last).find(|alloc| is_failed(alloc) || is_lost(alloc))?;
        if seconds(alloc.modify_time) <= self.muted_until {
            return self.ongoing(Event::PeriodicFailed);
        }
        let mut failed = alloc.task_states.iter().filter(|(_, task)| task.failed);
        let cause = failed.find_map(|(name, task)| {
            Some(format!("{} {name} {}", self.terms.task, incidents(&task.events).pop()?.cause))
        });
        let cause =
            cause.unwrap_or_else(|| format!("{} {} failed", self.terms.group, alloc.task_group));
        let detail = format!("{cause} on {}.", alloc.node_name);
        Some(self.alert(Event::PeriodicFailed, "failed in its last run", &detail).into())
    }

    fn placement(&self) -> Option<Finding> {
        let (latest, failure) = self.state.scheduling_evals(self.job);
        let is_set_aside = latest.is_some_and(|eval| {
            eval.job_modify_index == self.job.job_modify_index
                && eval.status_description.starts_with(SET_ASIDE_PREFIX)
        });
        let is_system = matches!(self.job.kind, JobType::System | JobType::Sysbatch);
        // A system job is meant to skip the nodes that its constraints exclude.
        let mut groups = failure.into_iter().flat_map(|eval| &eval.failed_tg_allocs);
        let evals = self.state.evals_by_job(&self.job.key());
        let mut evals = evals.filter(|eval| eval.modify_index >= self.job.create_index);
        let Terms { job, group: noun, .. } = self.terms;
        let detail = match groups.find(|(_, metric)| !is_system || metric.nodes_exhausted > 0) {
            _ if is_set_aside => format!("The server has set the {job} aside."),
            Some((group, metric)) => match metric.dimension_exhausted.keys().next() {
                Some(resource) => format!("No node has capacity for {noun} {group}: {resource}."),
                None => format!("No available node meets the requirements of {noun} {group}."),
            },
            None if evals.any(|eval| eval.status == EvalStatus::Pending) => {
                return self.ongoing(Event::PlacementFailed);
            }
            None => return None,
        };
        let title = if is_project(self.job) { "cannot start" } else { "cannot be placed" };
        let alert = self.alert(Event::PlacementFailed, title, &detail);
        Some(Finding { alert, grace: PLACEMENT_GRACE })
    }

    /// Returns the allocations of a job that run, or that have its current version.
    fn allocs(&self, job: &'a Job) -> impl Iterator<Item = &'a Allocation> + use<'a> {
        let all = self.state.allocs_by_job(&job.key()).map(Arc::as_ref);
        all.filter(move |alloc| {
            // Others belong to a purged job with the same ID.
            alloc.job.as_ref().is_some_and(|own| own.create_index == job.create_index)
                && (alloc.version() == job.version || !alloc.is_terminal())
        })
    }

    fn deployments(&self) -> impl Iterator<Item = &'a Deployment> + use<'a> {
        let created = self.job.create_index;
        let all = self.state.deployments_by_job(&self.job.key()).map(Arc::as_ref);
        all.filter(move |deployment| deployment.job_create_index == created)
    }

    fn is_within(&self, time: i64, window: i64) -> bool {
        let time = self.ledger.corrected(time);
        time > self.muted_until && self.now - time < window
    }

    fn ongoing(&self, event: Event) -> Option<Finding> {
        self.ledger.ongoing(event, &self.subject)
    }

    fn alert(&self, event: Event, predicate: &str, cause: &str) -> Alert {
        let name = self.subject.trim_start_matches("job ");
        let namespace = match self.job.namespace.as_str() {
            "default" => String::new(),
            namespace => format!("-namespace {namespace} "),
        };
        let is_plain = |it: char| it.is_alphanumeric() || "-_./".contains(it);
        let id = if self.job.id.chars().all(is_plain) { self.job.id.as_str() } else { "JOB" };
        let noun = self.terms.job;
        let detail = format!("{cause}\nRun `stead {noun} status {namespace}{id}`.");
        let title = capitalize(format!("{noun} {name} {predicate}"));
        Alert::new(event, &self.subject, &title, &capitalize(detail))
    }
}

/// Whether an allocation has failed and has no replacement.
fn is_failed(alloc: &Allocation) -> bool {
    (alloc.client_status == ClientStatus::Failed || stead_model::container::has_failed(alloc))
        && alloc.next_allocation.is_empty()
        && !alloc.is_server_terminal()
}

/// Whether a task has restarted since its deployment, as after a reboot, and its `healthy_deadline`
/// has not passed.
fn is_starting_again(alloc: &Allocation, now: i64) -> bool {
    let update = alloc.group().and_then(|group| group.update.as_ref());
    update.zip(alloc.deployment_status.as_ref()).is_some_and(|(update, deployed)| {
        let mut starts = alloc.task_states.values().map(|task| task.started_at);
        starts.any(|at| at > deployed.timestamp && now < seconds(at.plus(update.healthy_deadline)))
    })
}

fn cause(job: &Job, deployment: &Deployment) -> String {
    let cause = match deployment.reason().cause {
        Some(DeploymentCause::ProgressDeadline) => "did not become healthy in time",
        Some(DeploymentCause::Unhealthy) if is_project(job) => "had unhealthy services",
        Some(DeploymentCause::Unhealthy) => "had unhealthy allocations",
        _ => "was marked as failed",
    };
    // An app numbers its versions differently from its job.
    if is_project(job) {
        return format!("The new version {cause}.");
    }
    format!("Version {} {cause}.", deployment.job_version)
}

fn capitalize(mut text: String) -> String {
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}
