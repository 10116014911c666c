//! Time-based decisions of the allocation runner: deployment health, `stop_on_client_after` and
//! `max_run_duration`.

use std::collections::BTreeMap;

use stead_model::allocation::{AllocDeploymentStatus, EXPIRED, TaskPhase};
use stead_model::project::{self, Completion};
use stead_model::{MonotonicTime, Nanos, duration};
use stead_sys::sort::CollectMap as _;

use super::{Action, Runner};
use crate::alloc::health::{self, HealthStatus, TaskHealth, TemplateHealth};
use crate::alloc::lifecycle::LifecycleHook;
use crate::alloc::status;
use crate::context;
use crate::task::event::TaskEventKind;
use crate::task::handle::{TaskCommand as TaskOrder, TaskRunnerHandle};
use crate::task::lifecycle::ShutdownDelay;

impl Runner {
    /// Stops the allocation if no server has responded within `stop_on_client_after`.
    pub(super) fn enforce_stop_on_client_after(&mut self) -> Vec<Action> {
        let limit = status::stop_on_client_after(&self.row.alloc);
        let Some(limit) = limit.filter(|_| !self.lifecycle.is_stopping() && !self.row.ended) else {
            return Vec::new();
        };
        self.client.contact.record();
        let remaining = self.client.contact.remaining(limit);
        if remaining > Nanos::ZERO {
            self.wake_at(context::monotonic_now().plus(remaining));
            return Vec::new();
        }
        tracing::warn!(alloc = %self.row.alloc.id, "stopping allocation: no server contact within stop_on_client_after");
        self.forsake(&format!("No server contact for {:?} (stop_on_client_after)", limit.to_std()))
    }

    /// Stops the allocation for good, because the servers may have replaced it.
    pub(super) fn forsake(&mut self, message: &str) -> Vec<Action> {
        if self.lifecycle.is_stopping() || self.row.ended {
            return Vec::new();
        }
        self.row.forsaken = true;
        self.save();
        let mut actions = self.event_for_all_tasks("Client", message);
        actions.extend(self.stop(ShutdownDelay::Observe));
        actions
    }

    /// Stops the allocation after `max_run_duration`. As in Nomad, the duration counts from the
    /// start of the first task.
    pub(super) fn enforce_max_run_duration(&mut self) -> Vec<Action> {
        let limit = self.row.alloc.group().and_then(|group| group.max_run_duration);
        let Some(limit) = limit.filter(|_| !self.lifecycle.is_stopping() && !self.row.ended) else {
            return Vec::new();
        };
        let Some(began) = self.began.or_else(|| self.record_first_start()) else {
            return Vec::new();
        };
        let deadline = began.plus(limit);
        if context::monotonic_now() < deadline {
            self.wake_at(deadline);
            return Vec::new();
        }
        self.row.expired = true;
        self.save();
        let message = format!("Allocation ran for {} (max_run_duration)", duration::format(limit));
        let mut actions = self.event_for_all_tasks(EXPIRED, &message);
        actions.extend(self.stop(ShutdownDelay::Observe));
        actions
    }

    /// Journals the start time of the first task, if any task has started.
    fn record_first_start(&mut self) -> Option<MonotonicTime> {
        let start = |handle: &TaskRunnerHandle| {
            let snapshot = handle.snapshot.borrow();
            Some((snapshot.started?, context::to_host_time(snapshot.state.started_at)))
        };
        let (began, timestamp) = self.task_runners.values().filter_map(start).min()?;
        (self.began, self.row.began) = (Some(began), timestamp);
        self.save();
        self.began
    }

    /// Returns the render status of each task's templates, if an in-place update changed them.
    fn updated_templates(&self) -> BTreeMap<String, TemplateHealth> {
        let handles = self.task_runners.iter().filter(|_| self.row.rewritten);
        let template_health = |(task, handle): (&String, &TaskRunnerHandle)| {
            let (index, templates) = handle.templates.as_ref()?.borrow().clone();
            let is_newest = index >= self.row.alloc.alloc_modify_index;
            Some((task.clone(), if is_newest { templates } else { TemplateHealth::Unknown }))
        };
        handles.filter_map(template_health).collect_map()
    }

    /// Returns the start of `healthy_deadline`, or `None` if it has not begun. In a project it is the
    /// first start of a task, so that pulls and dependencies do not count.
    fn health_start(&mut self) -> Option<MonotonicTime> {
        let is_dead =
            |task: &TaskRunnerHandle| task.snapshot.borrow().state.state == TaskPhase::Dead;
        if !self.row.alloc.job.as_deref().is_some_and(project::is_project)
            || self.task_runners.values().any(is_dead)
        {
            return Some(self.health_since);
        }
        Some(self.began.or_else(|| self.record_first_start())?.max(self.health_since))
    }

    /// Returns whether the image of a task, and so perhaps its health check, has changed.
    pub(super) fn read_images(&mut self) -> bool {
        self.services.read_images(&self.row.alloc, &self.task_runners, self.client.images.as_ref())
    }

    /// Evaluates the allocation's health, unless that is decided or not yet possible.
    fn evaluate_health(&mut self) -> Option<HealthStatus> {
        let mut criteria = health::HealthCriteria::of(&self.row.alloc)?;
        criteria.healthy_deadline = criteria.healthy_deadline.max(self.services.time_to_verdict());
        // The checks are resolved only after the network is set up.
        let is_requested = self.task_runners.keys().any(|task| self.requests.is_active(task));
        if self.row.health.is_some() || self.is_setting_up || is_requested {
            return None;
        }
        if self
            .task_runners
            .keys()
            .any(|task| self.client.projects.is_blocked(&self.row.alloc, task))
        {
            // The task's last event has the reason.
            return Some(HealthStatus::Unhealthy(BTreeMap::new()));
        }
        let since = self.health_start()?;
        let group = self.row.alloc.group()?;
        let (mut tasks, mut has_completed) = (BTreeMap::new(), false);
        for task in &group.tasks {
            let Some(handle) = self.task_runners.get(&task.name) else { continue };
            let is_resting = self.is_resting(&task.name);
            let (snapshot, completion) =
                (handle.snapshot.borrow(), project::completion(group, task));
            let state = &snapshot.state;
            if is_resting || (completion.is_some() && state.is_successful() && !state.was_ended()) {
                has_completed = true;
            } else if let Some(health) =
                TaskHealth::of(LifecycleHook::of(task), state, snapshot.started)
            {
                let is_required = completion == Some(Completion::Required);
                tasks.insert(
                    task.name.clone(),
                    if is_required { health.unfinished() } else { health },
                );
            }
        }
        if has_completed && tasks.is_empty() {
            return Some(HealthStatus::Healthy);
        }
        // A one-shot is judged by its exit code, even if its image has the check of a server.
        let mut unhealthy = self.services.unhealthy();
        unhealthy.retain(|name, _| {
            let completion = group.task(name).and_then(|task| project::completion(group, task));
            criteria.with_checks
                && completion != Some(Completion::Required)
                && !self.is_resting(name)
        });
        if !unhealthy.is_empty() {
            return Some(HealthStatus::Unhealthy(unhealthy));
        }
        let checks = self.services.check_health(|task| self.is_resting(task));
        let templates = self.updated_templates();
        let now = context::monotonic_now();
        (!self.row.ended)
            .then(|| health::evaluate(criteria, since, &templates, &tasks, &checks, now))
    }

    pub(super) async fn update_health(&mut self) {
        if self.client.halts.load(std::sync::atomic::Ordering::Acquire) {
            return;
        }
        let Some(verdict) = self.evaluate_health() else { return };
        let healthy = match verdict {
            HealthStatus::Undecided(at) => {
                self.wake_at(at);
                return;
            }
            HealthStatus::Healthy => true,
            HealthStatus::Unhealthy(reasons) => {
                for (task, message) in reasons {
                    let happening = TaskEventKind::Source { source: "Alloc Unhealthy", message };
                    if let Some(handle) = self.task_runners.get(&task) {
                        handle.send(TaskOrder::Emit(happening)).await;
                    }
                }
                false
            }
        };
        let canary = self.row.alloc.deployment_status.as_ref().is_some_and(|status| status.canary);
        self.row.health = Some(AllocDeploymentStatus {
            healthy: Some(healthy),
            timestamp: context::cluster_now(),
            canary,
            modify_index: 0,
        });
        self.save();
    }
}
