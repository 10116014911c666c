//! The deployment watcher's loop.

use std::collections::{BTreeSet, HashMap, HashSet};

use stead_model::allocation::DesiredTransition;
use stead_model::{Deployment, DeploymentId, Evaluation, MonotonicTime, Timestamp};
use stead_state::{Operation, State};
use stead_sys::clock;
use stead_sys::tasks::TaskSet;
use tokio::sync::mpsc;

use super::{Action, View, WatcherState, reconcile};
use crate::Server;
use crate::error::ServerError;
use crate::leader::event_loop;
use crate::lease::Lease;

/// An input of the loop.
#[derive(Debug)]
pub(crate) enum Event {
    /// A deployment may need an action.
    Changed(DeploymentId),
    /// The deployment's actions succeeded.
    Done(DeploymentId),
    /// One of the deployment's actions failed.
    Failed(DeploymentId),
}

/// State of the deployment watcher's loop.
pub(crate) struct DeploymentWatcher {
    watchers: HashMap<DeploymentId, WatcherState>,
    due: BTreeSet<(MonotonicTime, DeploymentId)>,
    /// Deployments with actions in flight. They are reconciled again when the actions finish.
    busy: HashSet<DeploymentId>,
    mailbox: mpsc::Sender<Event>,
    tasks: TaskSet,
    server: Server,
}

/// Runs the loop, which reconciles a deployment when it is notified or a deadline passes.
pub(crate) async fn run(
    server: Server,
    tasks: TaskSet,
    mailbox: mpsc::Sender<Event>,
    events: mpsc::Receiver<Event>,
) {
    let stop = tasks.stop_token();
    let mut watcher = DeploymentWatcher {
        watchers: HashMap::new(),
        due: BTreeSet::new(),
        busy: HashSet::new(),
        mailbox,
        tasks,
        server,
    };
    let state = watcher.server.state();
    let active = state.deployments().filter(|deployment| deployment.is_active());
    let mut first: Vec<Event> = active.map(|d| Event::Changed(d.id.clone())).collect();
    drop(state);
    event_loop::drive(events, stop, |batch, now| {
        let batch = std::mem::take(&mut first).into_iter().chain(batch);
        watcher.turn(batch, now)
    })
    .await;
}

impl DeploymentWatcher {
    fn turn(&mut self, batch: impl Iterator<Item = Event>, now: Timestamp) -> Option<Timestamp> {
        let steady = MonotonicTime(clock::steady_nanos());
        let mut ids: BTreeSet<DeploymentId> = BTreeSet::new();
        for event in batch {
            let id = match event {
                Event::Changed(id) => id,
                Event::Done(id) => {
                    self.busy.remove(&id);
                    id
                }
                Event::Failed(id) => {
                    self.busy.remove(&id);
                    self.watchers.entry(id.clone()).and_modify(WatcherState::forget_handled);
                    id
                }
            };
            ids.insert(id);
        }
        while let Some((at, id)) = self.due.first().cloned().filter(|(at, _)| *at <= steady) {
            self.due.remove(&(at, id.clone()));
            ids.insert(id);
        }
        let state = self.server.state();
        for id in ids {
            self.check(&state, &id, steady);
        }
        self.due.first().map(|(at, _)| now.plus(at.since(steady)))
    }

    fn check(&mut self, state: &State, id: &DeploymentId, now: MonotonicTime) {
        let Some(deployment) = state.deployment(id).filter(|deployment| deployment.is_active())
        else {
            self.watchers.remove(id);
            self.due.retain(|(_, other)| other != id);
            return;
        };
        if self.busy.contains(id) {
            return;
        }
        let mut deployment = Deployment::clone(deployment);
        // The holder of a lease reverts the job itself, together with its data.
        if Lease::of_job(state, &deployment.job_key()).is_some() {
            deployment.task_groups.values_mut().for_each(|group| group.auto_revert = false);
        }
        let view = View {
            deployment: &deployment,
            allocs: state.allocs_by_deployment(id).cloned().collect(),
            versions: state.job_versions(&deployment.job_key()).into_iter().cloned().collect(),
        };
        let watchers = self.watchers.entry(id.clone()).or_default();
        let actions = reconcile(&view, watchers, now);
        if let Some(at) = watchers.deadline().filter(|at| *at > now) {
            self.due.insert((at, id.clone()));
        }
        if actions.is_empty() {
            return;
        }
        self.busy.insert(id.clone());
        let (server, mailbox) = (self.server.clone(), self.mailbox.clone());
        let stop = self.tasks.stop_token();
        self.tasks.spawn("deployment", async move {
            let mut is_done = true;
            for action in actions {
                if let Err(error) = perform(&server, &deployment, action).await {
                    tracing::warn!(deployment = %deployment.id, %error, "failed to update deployment");
                    is_done = false;
                }
            }
            let id = deployment.id;
            let event = if is_done { Event::Done(id) } else { Event::Failed(id) };
            if is_done || event_loop::back_off(&stop).await {
                // The loop may have exited.
                let _ended = mailbox.send(event).await.is_err();
            }
        });
    }
}

async fn perform(
    server: &Server,
    deployment: &Deployment,
    action: Action,
) -> Result<(), ServerError> {
    let eval = server.deployment_eval(deployment);
    let evals = || eval.iter().map(|eval| Evaluation::clone(eval)).collect();
    let intent = match action {
        Action::Evaluate => Operation::UpsertEvals(evals()),
        Action::Replace(ids) => {
            let replace =
                DesiredTransition { reschedule: Some(true), ..DesiredTransition::default() };
            Operation::UpdateDesiredTransitions {
                transitions: ids.into_iter().map(|id| (id, replace.clone())).collect(),
                evals: evals(),
            }
        }
        Action::Promote => {
            Operation::PromoteDeployment { id: deployment.id.clone(), groups: None, eval }
        }
        Action::Fail(update, revert) => Operation::UpdateDeployment { update, revert, eval },
    };
    server.propose(intent).await.map(drop)
}
