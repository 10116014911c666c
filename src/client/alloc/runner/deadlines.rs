//! Time-based decisions of the allocation runner: deployment health, `stop_on_client_after` and
//! `max_run_duration`.

use std::collections::BTreeMap;

use stead_model::allocation::{AllocDeploymentStatus, EXPIRED};
use stead_model::{Nanos, Steady, Task, duration};

use super::{Action, Runner};
use crate::alloc::health::{self, Member, Templates, Verdict};
use crate::alloc::lifecycle::Role;
use crate::alloc::status;
use crate::context;
use crate::task::event::Happening;
use crate::task::handle::{Order as TaskOrder, TaskLine};
use crate::task::lifecycle::Delay;

impl Runner {
    /// Stops the allocation if no server has responded within `stop_on_client_after`.
    pub(super) fn watch_contact(&mut self) -> Vec<Action> {
        let limit = status::alone_for_at_most(&self.row.alloc);
        let Some(limit) = limit.filter(|_| !self.life.is_stopping() && !self.row.ended) else {
            return Vec::new();
        };
        self.site.contact.record();
        let remaining = self.site.contact.remaining(limit);
        if remaining > Nanos::ZERO {
            self.wake_at(context::steady().plus(remaining));
            return Vec::new();
        }
        tracing::warn!(alloc = %self.row.alloc.id, "stopping allocation: no server contact within stop_on_client_after");
        self.row.forsaken = true;
        self.save();
        let message = format!("No server contact for {:?} (stop_on_client_after)", limit.to_std());
        let mut actions = self.told_to_all("Client", &message);
        actions.extend(self.stop(Delay::Observe));
        actions
    }

    /// Stops the allocation after `max_run_duration`. As in Nomad, the duration counts from the
    /// start of the first task.
    pub(super) fn watch_age(&mut self) -> Vec<Action> {
        let limit = self.row.alloc.group().and_then(|group| group.max_run_duration);
        let Some(limit) = limit.filter(|_| !self.life.is_stopping() && !self.row.ended) else {
            return Vec::new();
        };
        let Some(began) = self.began.or_else(|| self.note_beginning()) else { return Vec::new() };
        let ends = began.plus(limit);
        if context::steady() < ends {
            self.wake_at(ends);
            return Vec::new();
        }
        self.row.expired = true;
        self.save();
        let message = format!("Allocation ran for {} (max_run_duration)", duration::format(limit));
        let mut actions = self.told_to_all(EXPIRED, &message);
        actions.extend(self.stop(Delay::Observe));
        actions
    }

    /// Journals the start time of the first task, if any task has started.
    fn note_beginning(&mut self) -> Option<Steady> {
        let start = |line: &TaskLine| {
            let view = line.view.borrow();
            Some((view.started?, view.state.started_at))
        };
        let (began, shown) = self.lines.values().filter_map(start).min()?;
        (self.began, self.row.began) = (Some(began), shown);
        self.save();
        self.began
    }

    /// Returns the render status of each task's templates, if an in-place update changed them.
    fn rewritten(&self) -> BTreeMap<String, Templates> {
        let lines = self.lines.iter().filter(|_| self.row.rewritten);
        let known = |(task, line): (&String, &TaskLine)| {
            let (index, templates) = line.templates.as_ref()?.borrow().clone();
            let is_newest = index >= self.row.alloc.alloc_modify_index;
            Some((task.clone(), if is_newest { templates } else { Templates::Unknown }))
        };
        lines.filter_map(known).collect()
    }

    pub(super) async fn watch_health(&mut self) {
        let Some(terms) = health::Terms::of(&self.row.alloc) else { return };
        // The checks are resolved only after the network is set up.
        if self.row.health.is_some() || self.row.ended || self.attaching {
            return;
        }
        let Some(group) = self.row.alloc.group() else { return };
        let member = |task: &Task| {
            let view = self.lines.get(&task.name)?.view.borrow();
            Some((task.name.clone(), Member::of(Role::of(task), &view.state, view.started)?))
        };
        let tasks = group.tasks.iter().filter_map(member).collect();
        let (since, now) = (self.since, context::steady());
        let verdict =
            health::look(terms, since, &self.rewritten(), &tasks, &self.services.gates(), now);
        let healthy = match verdict {
            Verdict::Undecided(at) => {
                self.wake_at(at);
                return;
            }
            Verdict::Healthy => true,
            Verdict::Unhealthy(reasons) => {
                for (task, message) in reasons {
                    let happening = Happening::Source { source: "Alloc Unhealthy", message };
                    if let Some(line) = self.lines.get(&task) {
                        line.tell(TaskOrder::Tell(happening)).await;
                    }
                }
                false
            }
        };
        let canary = self.row.alloc.deployment_status.as_ref().is_some_and(|status| status.canary);
        self.row.health = Some(AllocDeploymentStatus {
            healthy: Some(healthy),
            timestamp: context::now(),
            canary,
            modify_index: 0,
        });
        self.save();
    }
}
