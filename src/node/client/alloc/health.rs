//! Decides whether an allocation is healthy, for deployments and drains.
//!
//! ```text
//!  Undecided ── all tasks run and all checks pass for min_healthy_time ──▶ Healthy
//!      ├─────── a required task is dead ─────────────────────────────────▶ Unhealthy
//!      └─────── healthy_deadline has passed ─────────────────────────────▶ Unhealthy
//! ```
//!
//! A task restart or a failed check resets `min_healthy_time`.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_model::allocation::TaskPhase;
use stead_model::{Allocation, JobType, MonotonicTime, Nanos, TaskState, duration};
use stead_sys::sort::CollectMap as _;

use super::lifecycle::LifecycleHook;

/// Health settings from the `update` or `migrate` block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HealthCriteria {
    /// Time for which all tasks must run.
    pub min_healthy_time: Nanos,
    /// Time within which the allocation must become healthy.
    pub healthy_deadline: Nanos,
    /// Whether checks must also pass.
    pub with_checks: bool,
}

/// State of a task that must be running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TaskHealth {
    phase: TaskPhase,
    started: Option<MonotonicTime>,
    /// Whether the task is healthy only once it has completed.
    must_finish: bool,
}

impl TaskHealth {
    /// Returns `None` for tasks that do not affect health: poststop tasks and successfully
    /// completed hooks.
    pub fn of(
        role: LifecycleHook,
        state: &TaskState,
        started: Option<MonotonicTime>,
    ) -> Option<Self> {
        let counts = match role {
            LifecycleHook::Poststop => false,
            LifecycleHook::Prestart | LifecycleHook::Poststart => !state.is_successful(),
            LifecycleHook::Main
            | LifecycleHook::PrestartSidecar
            | LifecycleHook::PoststartSidecar => true,
        };
        counts.then_some(Self { phase: state.state, started, must_finish: false })
    }

    /// Marks a task that must complete, and has not.
    pub(crate) fn unfinished(self) -> Self {
        Self { must_finish: true, ..self }
    }
}

/// State of a check that must pass.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckHealth {
    /// Name of the check.
    pub check: String,
    /// Time since which it has been passing.
    pub well_since: Option<MonotonicTime>,
}

impl HealthCriteria {
    /// Returns the criteria for `alloc`, or `None` if its health is already decided, not needed or
    /// set manually.
    pub fn of(alloc: &Allocation) -> Option<Self> {
        let decided =
            alloc.deployment_status.as_ref().is_some_and(|status| status.healthy.is_some());
        let (job, group) = (alloc.job.as_ref()?, alloc.group()?);
        if decided || alloc.is_server_terminal() {
            return None;
        }
        if !alloc.deployment_id.is_empty() {
            let update = group.update.as_ref().filter(|update| update.health_check != "manual")?;
            return Some(Self {
                min_healthy_time: update.min_healthy_time,
                healthy_deadline: update.healthy_deadline,
                with_checks: update.health_check == "checks",
            });
        }
        // As in Nomad, health outside a deployment matters only to drains, which track only service
        // jobs.
        let migrate = group.migrate.as_ref().filter(|_| job.kind == JobType::Service)?;
        Some(Self {
            min_healthy_time: migrate.min_healthy_time,
            healthy_deadline: migrate.healthy_deadline,
            with_checks: migrate.health_check == "checks",
        })
    }
}

/// Render status of a task's templates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TemplateHealth {
    /// This agent has not rendered them yet.
    Unknown,
    /// All templates have been rendered since this time.
    Rendered(MonotonicTime),
    /// Rendering failed with this error, and the task keeps its old files.
    Broken(String),
}

/// Result of a health evaluation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HealthStatus {
    /// Evaluate again when a task changes, or at this time at the latest.
    Undecided(MonotonicTime),
    /// The allocation is healthy.
    Healthy,
    /// The allocation is unhealthy, with a reason for each task.
    Unhealthy(BTreeMap<String, String>),
}

/// Evaluates the tasks and checks. `since` is when tracking began.
///
/// `templates` covers the tasks whose templates were updated in place. These must run for
/// `min_healthy_time` with the new files, like newly started tasks.
pub fn evaluate(
    criteria: HealthCriteria,
    since: MonotonicTime,
    templates: &BTreeMap<String, TemplateHealth>,
    tasks: &BTreeMap<String, TaskHealth>,
    checks: &[CheckHealth],
    now: MonotonicTime,
) -> HealthStatus {
    let deadline = since.plus(criteria.healthy_deadline);
    if tasks.values().any(|task| task.phase == TaskPhase::Dead) {
        // Blame only the dead tasks.
        let mut reasons = reasons(criteria, templates, tasks, &[]);
        reasons.retain(|task, _| tasks[task].phase == TaskPhase::Dead);
        return HealthStatus::Unhealthy(reasons);
    }
    let checks = if criteria.with_checks { checks } else { &[] };
    let mut healthy_at = None;
    if tasks.values().all(|task| task.phase == TaskPhase::Running && !task.must_finish)
        && checks.iter().all(|check| check.well_since.is_some())
        && tasks.keys().all(|task| {
            templates.get(task).is_none_or(|all| matches!(all, TemplateHealth::Rendered(_)))
        })
    {
        let started = tasks.values().filter_map(|task| task.started);
        let passing = checks.iter().filter_map(|check| check.well_since);
        let rendered = tasks.keys().filter_map(|task| match templates.get(task)? {
            TemplateHealth::Rendered(at) => Some((*at).max(since)),
            TemplateHealth::Unknown | TemplateHealth::Broken(_) => None,
        });
        let latest = started.chain(passing).chain(rendered).max();
        healthy_at = Some(latest.unwrap_or(since).plus(criteria.min_healthy_time));
    }
    match healthy_at {
        Some(at) if now >= at && at <= deadline => HealthStatus::Healthy,
        Some(_) | None if now >= deadline => {
            HealthStatus::Unhealthy(reasons(criteria, templates, tasks, checks))
        }
        Some(at) => HealthStatus::Undecided(at.min(deadline)),
        None => HealthStatus::Undecided(deadline),
    }
}

fn reasons(
    criteria: HealthCriteria,
    templates: &BTreeMap<String, TemplateHealth>,
    tasks: &BTreeMap<String, TaskHealth>,
    checks: &[CheckHealth],
) -> BTreeMap<String, String> {
    let deadline = duration::format(criteria.healthy_deadline);
    let failing: Vec<&str> =
        checks.iter().filter(|g| g.well_since.is_none()).map(|g| g.check.as_str()).collect();
    let broken = |task: &str| match templates.get(task) {
        Some(TemplateHealth::Broken(cause)) => Some(cause.as_str()),
        Some(TemplateHealth::Unknown | TemplateHealth::Rendered(_)) | None => None,
    };
    tasks
        .iter()
        .map(|(task, member)| {
            let reason = match member.phase {
                TaskPhase::Dead => "Unhealthy because of dead task".to_owned(),
                TaskPhase::Pending => format!("Task not running by healthy_deadline of {deadline}"),
                TaskPhase::Running if member.must_finish => {
                    format!("Task not completed by healthy_deadline of {deadline}")
                }
                TaskPhase::Running if broken(task).is_some() => {
                    let cause = broken(task).unwrap_or_default();
                    format!("Template not rendered by healthy_deadline of {deadline}: {cause}")
                }
                TaskPhase::Running if !failing.is_empty() => {
                    format!("Services not healthy by deadline: {}", failing.join(", "))
                }
                TaskPhase::Running => format!(
                    "Task not running for min_healthy_time of {} by healthy_deadline of {deadline}",
                    duration::format(criteria.min_healthy_time)
                ),
            };
            (task.clone(), reason)
        })
        .collect_map()
}

#[cfg(test)]
mod tests {
    use super::*;

    const CRITERIA: HealthCriteria = HealthCriteria {
        min_healthy_time: Nanos(10),
        healthy_deadline: Nanos(100),
        with_checks: true,
    };

    fn tasks(list: &[(LifecycleHook, TaskPhase, i64)]) -> BTreeMap<String, TaskHealth> {
        list.iter()
            .enumerate()
            .filter_map(|(n, (role, state, started))| {
                let state = TaskState { state: *state, ..TaskState::default() };
                Some((
                    format!("t{n}"),
                    TaskHealth::of(*role, &state, Some(MonotonicTime(*started)))?,
                ))
            })
            .collect()
    }

    fn at(list: &[(LifecycleHook, TaskPhase, i64)], now: i64) -> HealthStatus {
        evaluate(
            CRITERIA,
            MonotonicTime(1000),
            &BTreeMap::new(),
            &tasks(list),
            &[],
            MonotonicTime(now),
        )
    }

    #[test]
    fn checks_must_pass_for_as_long_as_tasks_must_run() {
        let tasks = tasks(&[(LifecycleHook::Main, TaskPhase::Running, 1001)]);
        let check = |well_since| CheckHealth { check: "web".to_owned(), well_since };
        let at = |criteria, since: Option<i64>, now| {
            let checks = [check(since.map(MonotonicTime))];
            evaluate(
                criteria,
                MonotonicTime(1000),
                &BTreeMap::new(),
                &tasks,
                &checks,
                MonotonicTime(now),
            )
        };
        assert_eq!(at(CRITERIA, Some(1020), 1025), HealthStatus::Undecided(MonotonicTime(1030)));
        assert_eq!(at(CRITERIA, Some(1020), 1030), HealthStatus::Healthy);
        assert_eq!(at(CRITERIA, None, 1050), HealthStatus::Undecided(MonotonicTime(1100)));
        let HealthStatus::Unhealthy(reasons) = at(CRITERIA, None, 1100) else {
            panic!("not unhealthy")
        };
        assert_eq!(reasons["t0"], "Services not healthy by deadline: web");
        let tasks_only = HealthCriteria { with_checks: false, ..CRITERIA };
        assert_eq!(at(tasks_only, None, 1050), HealthStatus::Healthy);
    }

    #[test]
    fn updated_templates_restart_min_healthy_time() {
        let tasks = tasks(&[(LifecycleHook::Main, TaskPhase::Running, 5)]);
        let at = |templates: Option<TemplateHealth>, now| {
            let templates = templates.map(|all| ("t0".to_owned(), all)).into_iter().collect();
            evaluate(CRITERIA, MonotonicTime(1000), &templates, &tasks, &[], MonotonicTime(now))
        };
        assert_eq!(at(None, 1001), HealthStatus::Healthy);
        // Templates rendered before the update count from the update. Those fixed later count from
        // the fix.
        for (rendered, healthy) in [(5, 1010), (1040, 1050)] {
            let all = || Some(TemplateHealth::Rendered(MonotonicTime(rendered)));
            assert_eq!(at(all(), healthy - 1), HealthStatus::Undecided(MonotonicTime(healthy)));
            assert_eq!(at(all(), healthy), HealthStatus::Healthy);
        }
        assert_eq!(
            at(Some(TemplateHealth::Unknown), 1050),
            HealthStatus::Undecided(MonotonicTime(1100))
        );
        let broken = || Some(TemplateHealth::Broken("no `x`".to_owned()));
        assert_eq!(at(broken(), 1050), HealthStatus::Undecided(MonotonicTime(1100)));
        let HealthStatus::Unhealthy(reasons) = at(broken(), 1100) else { panic!("not unhealthy") };
        let expected = "Template not rendered by healthy_deadline of 100ns: no `x`";
        assert_eq!(reasons["t0"], expected);
    }

    #[test]
    fn healthy_when_the_last_task_has_run_long_enough() {
        let both = [
            (LifecycleHook::Main, TaskPhase::Running, 1001),
            (LifecycleHook::Main, TaskPhase::Running, 1020),
        ];
        assert_eq!(at(&both, 1029), HealthStatus::Undecided(MonotonicTime(1030)));
        assert_eq!(at(&both, 1030), HealthStatus::Healthy);
    }

    #[test]
    fn a_pending_task_is_waited_for_until_the_deadline() {
        let one = [(LifecycleHook::Main, TaskPhase::Pending, 1001)];
        assert_eq!(at(&one, 1050), HealthStatus::Undecided(MonotonicTime(1100)));
        let HealthStatus::Unhealthy(reasons) = at(&one, 1100) else { panic!("not unhealthy") };
        assert_eq!(reasons["t0"], "Task not running by healthy_deadline of 100ns");
    }

    #[test]
    fn a_dead_main_task_is_unhealthy_at_once_and_a_finished_prestart_is_not() {
        assert!(matches!(
            at(&[(LifecycleHook::Main, TaskPhase::Dead, 1001)], 1002),
            HealthStatus::Unhealthy(_)
        ));
        let list = [
            (LifecycleHook::Prestart, TaskPhase::Dead, 1001),
            (LifecycleHook::Main, TaskPhase::Running, 1005),
        ];
        assert_eq!(at(&list, 1015), HealthStatus::Healthy);
        let late = [(LifecycleHook::Main, TaskPhase::Running, 1095)];
        assert!(matches!(at(&late, 1105), HealthStatus::Unhealthy(_)));
    }
}
