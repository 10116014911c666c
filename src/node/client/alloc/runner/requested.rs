//! Starts the containers that the job [requests](startup), once their dependencies are ready.
//!
//! A request is valid until the allocation's health in its deployment is decided. Nothing is
//! journaled: the next agent finds the same request, unless the container has started.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use stead_model::container::{self, Control};
use stead_model::{DeploymentId, startup};

use super::{Action, Runner};
use crate::context;
use crate::project::Start;
use crate::task::control;
use crate::task::event::TaskEventKind;
use crate::task::handle::TaskCommand;

#[derive(Default)]
pub(super) struct Requests {
    /// The steps in progress, with their tasks. They do not delay the agent's shutdown.
    pub(super) steps: FuturesUnordered<BoxFuture<'static, (String, Step)>>,
    active: BTreeSet<String>,
    /// The deployment of each task's last attempt.
    tried: BTreeMap<String, DeploymentId>,
}

impl Requests {
    pub(super) fn is_active(&self, task: &str) -> bool {
        self.active.contains(task)
    }
}

pub(super) enum Step {
    /// The wait for the dependencies has ended, with whether they are ready.
    Waited(bool),
    Started(control::Outcome),
}

impl Runner {
    fn is_requested(&self, name: &str) -> bool {
        let alloc = &self.row.alloc;
        let found =
            alloc.group().and_then(|group| group.task(name)).zip(self.task_runners.get(name));
        found.is_some_and(|(task, handle)| {
            startup::is_requested(task, alloc.id.as_str(), &handle.snapshot.borrow().state)
        }) && self.keeps_containers()
    }

    /// Begins the wait of each new request.
    pub(super) fn accept_requests(&mut self) {
        if self.row.health.is_some() || self.is_setting_up {
            return;
        }
        for (task, handle) in &self.task_runners {
            let deployment = &self.row.alloc.deployment_id;
            let is_known =
                self.requests.is_active(task) || self.requests.tried.get(task) == Some(deployment);
            if is_known || !self.is_requested(task) {
                continue;
            }
            self.requests.active.insert(task.clone());
            self.requests.tried.insert(task.clone(), deployment.clone());
            let (client, alloc) = (Arc::clone(&self.client), Arc::clone(&self.row.alloc));
            let (task, mailbox) = (task.clone(), handle.commands.clone());
            self.requests.steps.push(Box::pin(async move {
                let emit = |event| drop(mailbox.try_send(TaskCommand::Emit(event)));
                let is_ready = client.projects.wait(&alloc, &task, Start::Requested, emit).await;
                (task, Step::Waited(is_ready))
            }));
        }
    }

    pub(super) fn on_request_step(&mut self, (task, step): (String, Step)) -> Vec<Action> {
        let is_due = matches!(step, Step::Waited(true)) && self.is_requested(&task);
        if let Some(handle) = self.task_runners.get(&task).filter(|_| is_due).cloned() {
            let is_running = handle.snapshot.borrow().running;
            let action =
                if is_running { container::Action::Restart } else { container::Action::Start };
            let (client, alloc) = (Arc::clone(&self.client), Arc::clone(&self.row.alloc));
            self.requests.steps.push(Box::pin(async move {
                let request = Control::new(task, action);
                let outcome = control::apply(&client, &alloc, &handle, &request).await;
                (request.task, Step::Started(outcome))
            }));
            return Vec::new();
        }
        self.requests.active.remove(&task);
        self.health_since = context::monotonic_now();
        let Step::Started(Err(error)) = step else { return Vec::new() };
        let happening = TaskEventKind::Source { source: "Start", message: error.text };
        vec![Action::Tell { task, happening }]
    }
}
