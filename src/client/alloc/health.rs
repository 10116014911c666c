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
use stead_model::{Allocation, JobType, Nanos, Steady, TaskState, duration};

use super::lifecycle::Role;

/// Health settings from the `update` or `migrate` block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Terms {
    /// Time for which all tasks must run.
    pub min_healthy_time: Nanos,
    /// Time within which the allocation must become healthy.
    pub healthy_deadline: Nanos,
    /// Whether checks must also pass.
    pub with_checks: bool,
}

/// State of a task that must be running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Member {
    phase: TaskPhase,
    started: Option<Steady>,
}

impl Member {
    /// Returns `None` for tasks that do not affect health: poststop tasks and successfully
    /// completed hooks.
    pub fn of(role: Role, state: &TaskState, started: Option<Steady>) -> Option<Self> {
        let counts = match role {
            Role::Poststop => false,
            Role::Prestart | Role::Poststart => !state.is_successful(),
            Role::Main | Role::PrestartSidecar | Role::PoststartSidecar => true,
        };
        counts.then_some(Self { phase: state.state, started })
    }
}

/// State of a check that must pass.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gate {
    /// Name of the check.
    pub check: String,
    /// Time since which it has been passing.
    pub well_since: Option<Steady>,
}

impl Terms {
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
pub enum Templates {
    /// This agent has not rendered them yet.
    Unknown,
    /// All templates have been rendered since this time.
    Rendered(Steady),
    /// Rendering failed with this error, and the task keeps its old files.
    Broken(String),
}

/// Result of a health evaluation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Evaluate again when a task changes, or at this time at the latest.
    Undecided(Steady),
    /// The allocation is healthy.
    Healthy,
    /// The allocation is unhealthy, with a reason for each task.
    Unhealthy(BTreeMap<String, String>),
}

/// Evaluates the tasks and checks. `since` is when tracking began.
///
/// `templates` covers the tasks whose templates were updated in place. These must run for
/// `min_healthy_time` with the new files, like newly started tasks.
pub fn look(
    terms: Terms,
    since: Steady,
    templates: &BTreeMap<String, Templates>,
    tasks: &BTreeMap<String, Member>,
    gates: &[Gate],
    now: Steady,
) -> Verdict {
    let deadline = since.plus(terms.healthy_deadline);
    if tasks.values().any(|task| task.phase == TaskPhase::Dead) {
        // Blame only the dead tasks.
        let mut reasons = reasons(terms, templates, tasks, &[]);
        reasons.retain(|task, _| tasks[task].phase == TaskPhase::Dead);
        return Verdict::Unhealthy(reasons);
    }
    let gates = if terms.with_checks { gates } else { &[] };
    let mut healthy_at = None;
    if tasks.values().all(|task| task.phase == TaskPhase::Running)
        && gates.iter().all(|gate| gate.well_since.is_some())
        && tasks
            .keys()
            .all(|task| templates.get(task).is_none_or(|all| matches!(all, Templates::Rendered(_))))
    {
        let started = tasks.values().filter_map(|task| task.started);
        let well = gates.iter().filter_map(|gate| gate.well_since);
        let given = tasks.keys().filter_map(|task| match templates.get(task)? {
            Templates::Rendered(at) => Some((*at).max(since)),
            Templates::Unknown | Templates::Broken(_) => None,
        });
        let latest = started.chain(well).chain(given).max();
        healthy_at = Some(latest.unwrap_or(since).plus(terms.min_healthy_time));
    }
    match healthy_at {
        Some(at) if now >= at && at <= deadline => Verdict::Healthy,
        Some(_) | None if now >= deadline => {
            Verdict::Unhealthy(reasons(terms, templates, tasks, gates))
        }
        Some(at) => Verdict::Undecided(at.min(deadline)),
        None => Verdict::Undecided(deadline),
    }
}

fn reasons(
    terms: Terms,
    templates: &BTreeMap<String, Templates>,
    tasks: &BTreeMap<String, Member>,
    gates: &[Gate],
) -> BTreeMap<String, String> {
    let deadline = duration::format(terms.healthy_deadline);
    let failing: Vec<&str> =
        gates.iter().filter(|g| g.well_since.is_none()).map(|g| g.check.as_str()).collect();
    let broken = |task: &str| match templates.get(task) {
        Some(Templates::Broken(why)) => Some(why.as_str()),
        Some(Templates::Unknown | Templates::Rendered(_)) | None => None,
    };
    tasks
        .iter()
        .map(|(task, member)| {
            let reason = match member.phase {
                TaskPhase::Dead => "Unhealthy because of dead task".to_owned(),
                TaskPhase::Pending => format!("Task not running by healthy_deadline of {deadline}"),
                TaskPhase::Running if broken(task).is_some() => {
                    let why = broken(task).unwrap_or_default();
                    format!("Template not rendered by healthy_deadline of {deadline}: {why}")
                }
                TaskPhase::Running if !failing.is_empty() => {
                    format!("Services not healthy by deadline: {}", failing.join(", "))
                }
                TaskPhase::Running => format!(
                    "Task not running for min_healthy_time of {} by healthy_deadline of {deadline}",
                    duration::format(terms.min_healthy_time)
                ),
            };
            (task.clone(), reason)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERMS: Terms =
        Terms { min_healthy_time: Nanos(10), healthy_deadline: Nanos(100), with_checks: true };

    fn tasks(list: &[(Role, TaskPhase, i64)]) -> BTreeMap<String, Member> {
        list.iter()
            .enumerate()
            .filter_map(|(n, (role, state, started))| {
                let state = TaskState { state: *state, ..TaskState::default() };
                Some((format!("t{n}"), Member::of(*role, &state, Some(Steady(*started)))?))
            })
            .collect()
    }

    fn at(list: &[(Role, TaskPhase, i64)], now: i64) -> Verdict {
        look(TERMS, Steady(1000), &BTreeMap::new(), &tasks(list), &[], Steady(now))
    }

    #[test]
    fn checks_must_pass_for_as_long_as_tasks_must_run() {
        let tasks = tasks(&[(Role::Main, TaskPhase::Running, 1001)]);
        let gate = |well_since| Gate { check: "web".to_owned(), well_since };
        let at = |terms, since: Option<i64>, now| {
            let gates = [gate(since.map(Steady))];
            look(terms, Steady(1000), &BTreeMap::new(), &tasks, &gates, Steady(now))
        };
        assert_eq!(at(TERMS, Some(1020), 1025), Verdict::Undecided(Steady(1030)));
        assert_eq!(at(TERMS, Some(1020), 1030), Verdict::Healthy);
        assert_eq!(at(TERMS, None, 1050), Verdict::Undecided(Steady(1100)));
        let Verdict::Unhealthy(reasons) = at(TERMS, None, 1100) else { panic!("not unhealthy") };
        assert_eq!(reasons["t0"], "Services not healthy by deadline: web");
        let tasks_only = Terms { with_checks: false, ..TERMS };
        assert_eq!(at(tasks_only, None, 1050), Verdict::Healthy);
    }

    #[test]
    fn new_templates_have_to_be_borne_as_long_as_a_new_task() {
        let tasks = tasks(&[(Role::Main, TaskPhase::Running, 5)]);
        let at = |templates: Option<Templates>, now| {
            let templates = templates.map(|all| ("t0".to_owned(), all)).into_iter().collect();
            look(TERMS, Steady(1000), &templates, &tasks, &[], Steady(now))
        };
        assert_eq!(at(None, 1001), Verdict::Healthy);
        // Templates rendered before the update count from the update. Those fixed later count from
        // the fix.
        for (rendered, healthy) in [(5, 1010), (1040, 1050)] {
            let all = || Some(Templates::Rendered(Steady(rendered)));
            assert_eq!(at(all(), healthy - 1), Verdict::Undecided(Steady(healthy)));
            assert_eq!(at(all(), healthy), Verdict::Healthy);
        }
        assert_eq!(at(Some(Templates::Unknown), 1050), Verdict::Undecided(Steady(1100)));
        let broken = || Some(Templates::Broken("no `x`".to_owned()));
        assert_eq!(at(broken(), 1050), Verdict::Undecided(Steady(1100)));
        let Verdict::Unhealthy(reasons) = at(broken(), 1100) else { panic!("not unhealthy") };
        let told = "Template not rendered by healthy_deadline of 100ns: no `x`";
        assert_eq!(reasons["t0"], told);
    }

    #[test]
    fn healthy_when_the_last_task_has_run_long_enough() {
        let both = [(Role::Main, TaskPhase::Running, 1001), (Role::Main, TaskPhase::Running, 1020)];
        assert_eq!(at(&both, 1029), Verdict::Undecided(Steady(1030)));
        assert_eq!(at(&both, 1030), Verdict::Healthy);
    }

    #[test]
    fn a_pending_task_is_waited_for_until_the_deadline() {
        let one = [(Role::Main, TaskPhase::Pending, 1001)];
        assert_eq!(at(&one, 1050), Verdict::Undecided(Steady(1100)));
        let Verdict::Unhealthy(reasons) = at(&one, 1100) else { panic!("not unhealthy") };
        assert_eq!(reasons["t0"], "Task not running by healthy_deadline of 100ns");
    }

    #[test]
    fn a_dead_main_task_is_unhealthy_at_once_and_a_finished_prestart_is_not() {
        assert!(matches!(at(&[(Role::Main, TaskPhase::Dead, 1001)], 1002), Verdict::Unhealthy(_)));
        let list =
            [(Role::Prestart, TaskPhase::Dead, 1001), (Role::Main, TaskPhase::Running, 1005)];
        assert_eq!(at(&list, 1015), Verdict::Healthy);
        let late = [(Role::Main, TaskPhase::Running, 1095)];
        assert!(matches!(at(&late, 1105), Verdict::Unhealthy(_)));
    }
}
