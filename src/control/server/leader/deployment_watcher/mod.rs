//! Deployment watcher: decides when a deployment advances, replaces allocations, promotes, fails or
//! reverts.
//!
//! ```text
//! running ──all healthy (set by the scheduler)──▶ successful
//!    │ └─canaries healthy, auto_promote──▶ promoted ──▶ running
//!    ├──no progress by the deadline──────────────┐
//!    ├──unhealthy, and no deadline is set────────┼──▶ failed ──auto_revert──▶ last stable version
//!    └──unhealthy, and no replacement is allowed─┘
//! paused: no action
//! ```
//!
//! The deployment of a project fails only once each of its services has succeeded or failed.
//!
//! Level-triggered: [`reconcile`] returns the actions for the current state, and [`WatcherState`]
//! records the changes that were already handled.
//!
//! Pure: no I/O, clock or randomness.

pub(crate) mod runner;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_model::deployment::DeploymentState;
use stead_model::plan::DeploymentStatusUpdate;
use stead_model::reason::{DeploymentCause, Rollback};
use stead_model::{
    AllocId, Allocation, Deployment, DeploymentStatus, Index, Job, MonotonicTime, Timestamp,
    project,
};
use stead_scheduler::reconcile::fails_alone;
use stead_scheduler::reschedule;

/// A deployment with its allocations and job versions.
#[derive(Debug)]
pub struct View<'a> {
    /// The deployment.
    pub deployment: &'a Deployment,
    /// The deployment's allocations.
    pub allocs: Vec<Arc<Allocation>>,
    /// The retained versions of the job, newest first.
    pub versions: Vec<Arc<Job>>,
}

impl View<'_> {
    fn job(&self) -> Option<&Arc<Job>> {
        self.versions.iter().find(|job| job.version == self.deployment.job_version)
    }
}

/// The leader's in-memory progress for one deployment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WatcherState {
    /// Health changes up to this index have already triggered an evaluation.
    handled: Index,
    /// Progress timers by group.
    timers: BTreeMap<String, ProgressTimer>,
    /// The services of a project that have missed their deadline.
    late: BTreeSet<String>,
}

/// A progress timer. It runs for the full `progress_deadline` on the monotonic clock, starting when
/// this leader first observes it.
///
/// The wall-clock deadline in the state is for display only: neither a clock change nor a period
/// without a leader should revert a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ProgressTimer {
    /// The group's stored deadline and healthy count when the timer started. A change restarts the
    /// timer.
    baseline: (Timestamp, i64),
    deadline: MonotonicTime,
}

impl WatcherState {
    /// Returns the earliest progress deadline.
    pub fn deadline(&self) -> Option<MonotonicTime> {
        self.timers.values().map(|timer| timer.deadline).min()
    }

    /// Resets the handled index after an action failed, so that it is retried.
    pub fn forget_handled(&mut self) {
        self.handled = 0;
    }

    /// Updates the timers, and returns the reason to fail the deployment now, if any.
    fn failure(&mut self, view: &View<'_>, now: MonotonicTime) -> Option<FailureReason> {
        let is_independent = |job: &Arc<Job>| {
            project::is_project(job) && job.task_groups.iter().all(|group| fails_alone(job, group))
        };
        if !view.job().is_some_and(is_independent) {
            self.refresh_timers(view, &BTreeSet::new(), now);
            let is_late = self.deadline().is_some_and(|deadline| deadline <= now);
            return is_late
                .then_some(FailureReason::NoProgress)
                .or_else(|| unrecoverable_failure(view));
        }
        let groups = &view.deployment.task_groups;
        let expired = self.timers.iter().filter(|(_, timer)| timer.deadline <= now);
        self.late.extend(expired.map(|(name, _)| name.clone()));
        self.late.retain(|name| groups.get(name).is_some_and(lacks_progress));
        let unhealthy = groups.iter().filter(|(_, group)| group.unhealthy_allocs > 0);
        let failed: BTreeSet<String> =
            unhealthy.map(|(name, _)| name).chain(&self.late).cloned().collect();
        self.refresh_timers(view, &failed, now);
        let is_settled = |(name, group): (&String, &DeploymentState)| {
            failed.contains(name) || group.healthy_allocs >= group.desired_total
        };
        let reason =
            if self.late.is_empty() { FailureReason::Unhealthy } else { FailureReason::NoProgress };
        (!failed.is_empty() && groups.iter().all(is_settled)).then_some(reason)
    }

    fn refresh_timers(&mut self, view: &View<'_>, failed: &BTreeSet<String>, now: MonotonicTime) {
        let before = std::mem::take(&mut self.timers);
        for (name, group) in timed_groups(view, failed) {
            let baseline = (group.require_progress_by, group.healthy_allocs);
            let same = before.get(name).copied().filter(|timer| timer.baseline == baseline);
            let timer = same.unwrap_or_else(|| ProgressTimer {
                baseline,
                deadline: now.plus(group.progress_deadline),
            });
            self.timers.insert(name.clone(), timer);
        }
    }
}

/// Returns the groups whose progress deadline runs. That of a project's group starts once the groups
/// that it depends on are healthy or have `failed`.
fn timed_groups<'a>(
    view: &View<'a>,
    failed: &BTreeSet<String>,
) -> Vec<(&'a String, &'a DeploymentState)> {
    let groups = &view.deployment.task_groups;
    let is_open =
        |name: &str| !failed.contains(name) && groups.get(name).is_some_and(lacks_progress);
    let mut timed: Vec<_> = groups.iter().filter(|(name, _)| is_open(name)).collect();
    if let Some(job) = view.job().filter(|job| project::is_project(job)) {
        let dependencies = project::group_dependencies(job);
        let waits = |name: &str| {
            let mut wanted = dependencies.get(name).into_iter().flatten();
            wanted.any(|other| is_open(other))
        };
        // A cycle must still fail the deployment.
        if !timed.iter().all(|(name, _)| waits(name)) {
            timed.retain(|(name, _)| !waits(name));
        }
    }
    timed
}

/// An action for the runner.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// An allocation became healthy: create an evaluation.
    Evaluate,
    /// Mark these failed or unhealthy allocations for rescheduling and create an evaluation.
    Replace(Vec<AllocId>),
    /// All canaries are healthy: promote them.
    Promote,
    /// Fail the deployment, and revert to the given job if there is one.
    Fail(DeploymentStatusUpdate, Option<Box<Job>>),
}

/// Returns the actions that the deployment needs now.
pub fn reconcile(view: &View<'_>, watcher: &mut WatcherState, now: MonotonicTime) -> Vec<Action> {
    let deployment = view.deployment;
    match deployment.status {
        DeploymentStatus::Running | DeploymentStatus::Initializing => {}
        DeploymentStatus::Pending
        | DeploymentStatus::Paused
        | DeploymentStatus::Blocked
        | DeploymentStatus::Unblocking
        | DeploymentStatus::Successful
        | DeploymentStatus::Failed
        | DeploymentStatus::Cancelled => {
            watcher.timers.clear();
            return Vec::new();
        }
    }
    if let Some(reason) = watcher.failure(view, now) {
        return vec![fail(view, reason)];
    }
    let mut actions = Vec::new();
    let replace: Vec<AllocId> =
        view.allocs.iter().filter(|alloc| needs_replacement(alloc)).map(|a| a.id.clone()).collect();
    if !replace.is_empty() {
        actions.push(Action::Replace(replace));
    }
    let latest_healthy =
        view.allocs.iter().filter_map(|alloc| healthy_since(alloc)).max().unwrap_or(0);
    if latest_healthy > watcher.handled {
        watcher.handled = latest_healthy;
        actions.push(Action::Evaluate);
    }
    if may_promote(view) {
        actions.push(Action::Promote);
    }
    actions
}

fn healthy_since(alloc: &Allocation) -> Option<Index> {
    let status = alloc.deployment_status.as_ref()?;
    (status.healthy == Some(true)).then_some(status.modify_index)
}

fn is_unhealthy(alloc: &Allocation) -> bool {
    alloc.deployment_status.as_ref().is_some_and(|status| status.healthy == Some(false))
}

/// Whether the allocation is unhealthy or failed, and neither replaced nor marked for rescheduling.
fn needs_replacement(alloc: &Allocation) -> bool {
    let failed = is_unhealthy(alloc) || alloc.client_status == stead_model::ClientStatus::Failed;
    failed
        && !alloc.is_server_terminal()
        && alloc.next_allocation.is_empty()
        && !alloc.desired_transition.should_reschedule()
}

/// Whether the group is subject to a progress deadline. A group that only awaits promotion is not.
fn lacks_progress(group: &DeploymentState) -> bool {
    let is_incomplete = if group.desired_canaries > 0 && !group.promoted {
        group.healthy_allocs < group.desired_canaries
    } else {
        group.healthy_allocs < group.desired_total
    };
    is_incomplete && group.progress_deadline.0 > 0 && !group.require_progress_by.is_never()
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FailureReason {
    NoProgress,
    Unhealthy,
}

fn unrecoverable_failure(view: &View<'_>) -> Option<FailureReason> {
    let groups = &view.deployment.task_groups;
    let is_unrecoverable = |alloc: &&Arc<Allocation>| {
        let Some(group) = groups.get(&alloc.task_group) else { return false };
        let no_deadline = group.progress_deadline.0 == 0;
        alloc.next_allocation.is_empty()
            && !alloc.is_server_terminal()
            && (fails_system_job(alloc)
                || (is_unhealthy(alloc) && (no_deadline || !may_be_replaced(alloc))))
    };
    view.allocs.iter().any(|alloc| is_unrecoverable(&alloc)).then_some(FailureReason::Unhealthy)
}

/// Whether the allocation belongs to a system job and will never become healthy. System jobs are
/// not rescheduled, so this fails the deployment at once.
fn fails_system_job(alloc: &Allocation) -> bool {
    let is_system = alloc.job.as_ref().is_some_and(|job| job.kind == stead_model::JobType::System);
    let has_failed = alloc.client_status == stead_model::ClientStatus::Failed;
    is_system && (is_unhealthy(alloc) || (has_failed && healthy_since(alloc).is_none()))
}

/// Whether reschedule attempts remain. A group without a policy waits for the deadline, because an
/// operator may still intervene.
fn may_be_replaced(alloc: &Allocation) -> bool {
    let Some(policy) = alloc.group().and_then(|group| group.reschedule_policy.as_ref()) else {
        return true;
    };
    if policy.unlimited {
        return true;
    }
    let used = alloc.reschedule_tracker.as_ref().map_or(0, |tracker| tracker.events.len());
    i64::try_from(used).unwrap_or(i64::MAX) < policy.attempts
        && reschedule::next_delay(alloc) < policy.interval
}

fn fail(view: &View<'_>, reason: FailureReason) -> Action {
    let text = match reason {
        FailureReason::NoProgress => DeploymentCause::ProgressDeadline.text(),
        FailureReason::Unhealthy => DeploymentCause::Unhealthy.text(),
    };
    let reverts = view.deployment.task_groups.iter().any(|(name, group)| {
        let is_fatal =
            |alloc: &Arc<Allocation>| alloc.task_group == *name && fails_system_job(alloc);
        let caused_failure = match reason {
            FailureReason::NoProgress => lacks_progress(group),
            FailureReason::Unhealthy => {
                group.unhealthy_allocs > 0 || view.allocs.iter().any(is_fatal)
            }
        };
        caused_failure && group.auto_revert
    });
    let (text, revert) = if reverts {
        rollback(view.deployment, &view.versions, text)
    } else {
        (text.to_owned(), None)
    };
    Action::Fail(status(view.deployment, &text), revert.map(Box::new))
}

fn status(deployment: &Deployment, text: &str) -> DeploymentStatusUpdate {
    DeploymentStatusUpdate {
        deployment_id: deployment.id.clone(),
        status: DeploymentStatus::Failed,
        status_description: text.to_owned(),
    }
}

/// Returns the status description and the job to revert to, if any.
pub fn rollback(
    deployment: &Deployment,
    versions: &[Arc<Job>],
    text: &str,
) -> (String, Option<Job>) {
    let current = versions.iter().find(|job| job.version == deployment.job_version);
    let stable = versions.iter().find(|job| job.stable && job.version < deployment.job_version);
    let (Some(stable), Some(current)) = (stable, current) else {
        return (format!("{text} - no stable job version to auto revert to"), None);
    };
    let mut reverted = Job {
        version: current.version,
        create_index: current.create_index,
        modify_index: current.modify_index,
        job_modify_index: current.job_modify_index,
        status: current.status,
        status_description: current.status_description.clone(),
        stable: current.stable,
        // A job that was stopped in the meantime is reverted but stays stopped.
        stop: current.stop,
        submit_time: current.submit_time,
        nomad_token_id: current.nomad_token_id.clone(),
        version_tag: current.version_tag.clone(),
        ..Job::clone(stable)
    };
    stead_model::isolation::carry_over(current, &mut reverted);
    if reverted == **current {
        return (format!("{text}{}", Rollback::Skipped(stable.version)), None);
    }
    (format!("{text}{}", Rollback::Started(stable.version)), Some(reverted))
}

/// Whether all canaries are healthy and every group with canaries has `auto_promote`.
fn may_promote(view: &View<'_>) -> bool {
    let mut with_canaries = view
        .deployment
        .task_groups
        .iter()
        .filter(|(_, group)| group.desired_canaries > 0)
        .peekable();
    let healthy = |name: &str| {
        let of_group = |alloc: &&Arc<Allocation>| {
            alloc.task_group == name
                && !alloc.is_terminal()
                && alloc
                    .deployment_status
                    .as_ref()
                    .is_some_and(|status| status.canary && status.healthy == Some(true))
        };
        i64::try_from(view.allocs.iter().filter(of_group).count()).unwrap_or(i64::MAX)
    };
    view.deployment.requires_promotion()
        && with_canaries.peek().is_some()
        && with_canaries.all(|(name, group)| {
            group.auto_promote && (group.promoted || healthy(name) >= group.desired_canaries)
        })
}

#[cfg(test)]
mod tests {
    use stead_model::allocation::AllocDeploymentStatus;
    use stead_model::{ClientStatus, Nanos};

    use super::*;

    const NOW: MonotonicTime = MonotonicTime(1_000_000_000_000);

    fn deployment(change: impl FnOnce(&mut DeploymentState)) -> Deployment {
        let mut group = DeploymentState {
            desired_total: 2,
            progress_deadline: Nanos::from_secs(60),
            require_progress_by: Timestamp(1),
            ..DeploymentState::default()
        };
        change(&mut group);
        Deployment {
            id: "d".into(),
            job_version: 1,
            status: DeploymentStatus::Running,
            task_groups: BTreeMap::from([("app".to_owned(), group)]),
            ..Deployment::default()
        }
    }

    fn alloc(id: &str, healthy: Option<bool>, index: Index) -> Arc<Allocation> {
        Arc::new(Allocation {
            id: id.into(),
            task_group: "app".into(),
            deployment_status: Some(AllocDeploymentStatus {
                healthy,
                modify_index: index,
                ..AllocDeploymentStatus::default()
            }),
            ..Allocation::default()
        })
    }

    fn job(version: u64, stable: bool, priority: i64) -> Arc<Job> {
        Arc::new(Job { priority, stable, version, ..Job::default() })
    }

    fn view(deployment: &Deployment, allocs: Vec<Arc<Allocation>>) -> View<'_> {
        View { deployment, allocs, versions: vec![job(1, false, 2), job(0, true, 1)] }
    }

    #[test]
    fn health_change_triggers_one_evaluation() {
        let running = deployment(|_| {});
        let mut watcher = WatcherState::default();
        let view = view(&running, vec![alloc("a", Some(true), 7), alloc("b", None, 0)]);
        assert_eq!(reconcile(&view, &mut watcher, NOW), [Action::Evaluate]);
        assert_eq!(reconcile(&view, &mut watcher, NOW), []);
    }

    #[test]
    fn unhealthy_alloc_is_replaced_once() {
        let running = deployment(|_| {});
        let mut marked = Allocation::clone(&alloc("b", Some(false), 7));
        marked.desired_transition.reschedule = Some(true);
        let view = view(&running, vec![alloc("a", Some(false), 7), Arc::new(marked)]);
        let actions = reconcile(&view, &mut WatcherState::default(), NOW);
        assert_eq!(actions, [Action::Replace(vec!["a".into()])]);
    }

    #[test]
    fn alloc_that_fails_before_becoming_healthy_is_replaced() {
        let running = deployment(|_| {});
        let mut failed = Allocation::clone(&alloc("a", None, 0));
        failed.client_status = ClientStatus::Failed;
        let view = view(&running, vec![Arc::new(failed)]);
        assert_eq!(
            reconcile(&view, &mut WatcherState::default(), NOW),
            [Action::Replace(vec!["a".into()])]
        );
    }

    #[test]
    fn first_unhealthy_alloc_fails_a_deployment_without_deadline() {
        let running = deployment(|group| group.progress_deadline = Nanos::ZERO);
        let view = view(&running, vec![alloc("a", Some(false), 7)]);
        let actions = reconcile(&view, &mut WatcherState::default(), NOW);
        let [Action::Fail(update, None)] = &actions[..] else { panic!("{actions:?}") };
        assert_eq!(update.status_description, "Failed due to unhealthy allocations");
    }

    #[test]
    fn failed_system_alloc_fails_and_reverts_at_once() {
        let running = deployment(|group| group.auto_revert = true);
        let mut failed = Allocation::clone(&alloc("a", None, 0));
        failed.client_status = ClientStatus::Failed;
        failed.job = Some(Arc::new(Job { kind: stead_model::JobType::System, ..Job::default() }));
        let view = view(&running, vec![Arc::new(failed)]);
        let actions = reconcile(&view, &mut WatcherState::default(), NOW);
        assert!(matches!(actions[..], [Action::Fail(_, Some(_))]), "{actions:?}");
    }

    #[test]
    fn missed_deadline_fails_and_reverts_to_the_stable_version() {
        let running = deployment(|group| group.auto_revert = true);
        let view = view(&running, vec![alloc("a", None, 0)]);
        let mut watcher = WatcherState::default();
        assert!(reconcile(&view, &mut watcher, NOW).is_empty());
        let due = watcher.deadline().unwrap();
        let actions = reconcile(&view, &mut watcher, due);
        assert!(
            reconcile(&view, &mut WatcherState::default(), due).is_empty(),
            "a new leader restarts the timer"
        );
        let [Action::Fail(update, Some(reverted))] = &actions[..] else { panic!("{actions:?}") };
        assert_eq!(
            update.status_description,
            "Failed due to progress deadline - rolling back to job version 0"
        );
        assert_eq!(reverted.priority, 1);
    }

    #[test]
    fn progress_restarts_the_timer_regardless_of_the_wall_clock() {
        let (waiting, further) = (deployment(|_| {}), deployment(|group| group.healthy_allocs = 1));
        let mut watcher = WatcherState::default();
        let mut fails = |deployment, passed| {
            let now = NOW.plus(Nanos::from_secs(passed));
            !reconcile(&view(deployment, Vec::new()), &mut watcher, now).is_empty()
        };
        assert!(!fails(&waiting, 0) && !fails(&waiting, 40) && !fails(&further, 50));
        assert!(!fails(&further, 109) && fails(&further, 110));
    }

    #[test]
    fn the_deadline_of_a_dependent_group_starts_when_its_dependency_is_healthy() {
        let group = |name: &str, wanted: &str| {
            let task =
                serde_json::json!({"Name": name, "Meta": {project::DEPENDS_ON_META: wanted}});
            serde_json::json!({"Name": name, "Tasks": [task]})
        };
        let job = serde_json::json!({
            "Version": 1,
            "Meta": {project::PROJECT_META: "p"},
            "TaskGroups": [group("app", "db"), group("db", "")],
        });
        let job: Arc<Job> = Arc::new(serde_json::from_value(job).unwrap());
        let mut watcher = WatcherState::default();
        let mut fails = |healthy_allocs, passed| {
            let mut running = deployment(|_| {});
            let app = running.task_groups["app"].clone();
            let db =
                DeploymentState { healthy_allocs, progress_deadline: Nanos::from_secs(600), ..app };
            running.task_groups.insert("db".to_owned(), db);
            let view =
                View { deployment: &running, allocs: Vec::new(), versions: vec![Arc::clone(&job)] };
            !reconcile(&view, &mut watcher, NOW.plus(Nanos::from_secs(passed))).is_empty()
        };
        assert!(!fails(0, 0) && !fails(0, 500) && !fails(2, 550));
        assert!(!fails(2, 609) && fails(2, 610));
    }

    #[test]
    fn a_project_fails_once_each_service_has_its_result() {
        let groups = ["app", "db"]
            .map(|name| serde_json::json!({"Name": name, "Update": {}, "ReschedulePolicy": {}}));
        let job = serde_json::json!({"Version": 1, "Meta": {project::PROJECT_META: "p"}, "TaskGroups": groups});
        let job: Arc<Job> = Arc::new(serde_json::from_value(job).unwrap());
        let fails = |unhealthy_apps, healthy_allocs, passed| {
            let mut running = deployment(|app| app.unhealthy_allocs = unhealthy_apps);
            let (app, progress_deadline) =
                (running.task_groups["app"].clone(), Nanos::from_secs(600));
            let db =
                DeploymentState { healthy_allocs, unhealthy_allocs: 0, progress_deadline, ..app };
            running.task_groups.insert("db".to_owned(), db);
            let view =
                View { deployment: &running, allocs: Vec::new(), versions: vec![Arc::clone(&job)] };
            let mut watcher = WatcherState::default();
            reconcile(&view, &mut watcher, NOW);
            !reconcile(&view, &mut watcher, NOW.plus(Nanos::from_secs(passed))).is_empty()
        };
        assert!(!fails(1, 1, 599) && fails(1, 1, 600) && fails(1, 2, 0));
        assert!(!fails(0, 1, 60) && !fails(0, 2, 59) && fails(0, 2, 60));
    }

    #[test]
    fn a_revert_keeps_a_project_isolated() {
        use stead_model::{isolation, project};
        let mut versions = [job(1, false, 2), job(0, true, 1)];
        for (at, key) in
            [(0, project::PROJECT_META), (1, project::PROJECT_META), (0, isolation::ISOLATION_META)]
        {
            Arc::make_mut(&mut versions[at]).meta.insert(key.into(), "true".into());
        }
        let (_, reverted) = rollback(&deployment(|_| {}), &versions, "Failed");
        assert!(isolation::is_isolated(&reverted.unwrap()));
    }

    #[test]
    fn does_not_revert_to_an_identical_spec() {
        let running = deployment(|_| {});
        let versions = [job(1, false, 1), job(0, true, 1)];
        let (text, reverted) = rollback(&running, &versions, "Failed");
        assert!(reverted.is_none() && text.contains("same specification"), "{text}");
    }

    #[test]
    fn healthy_canaries_auto_promote_and_have_no_deadline() {
        let canarying = deployment(|group| {
            group.desired_canaries = 1;
            group.healthy_allocs = 1;
            group.auto_promote = true;
        });
        let mut canary = Allocation::clone(&alloc("a", Some(true), 7));
        canary.deployment_status.as_mut().unwrap().canary = true;
        let view = view(&canarying, vec![Arc::new(canary)]);
        let mut watcher = WatcherState { handled: 7, ..WatcherState::default() };
        assert_eq!(reconcile(&view, &mut watcher, NOW), [Action::Promote]);
        assert_eq!(watcher.deadline(), None);
    }

    #[test]
    fn paused_deployment_gets_no_actions() {
        let mut paused = deployment(|group| group.progress_deadline = Nanos::ZERO);
        paused.status = DeploymentStatus::Paused;
        let view = view(&paused, vec![alloc("a", Some(false), 7)]);
        assert!(reconcile(&view, &mut WatcherState::default(), MonotonicTime(i64::MAX)).is_empty());
    }
}
