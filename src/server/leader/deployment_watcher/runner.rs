//! The deployment watcher's loop.

use std::collections::{BTreeSet, HashMap, HashSet};

use stead_model::allocation::DesiredTransition;
use stead_model::{Deployment, DeploymentId, Evaluation, Steady, Timestamp};
use stead_state::{Intent, State};
use stead_sys::clock;
use stead_sys::tasks::Tasks;
use tokio::sync::mpsc;

use super::{Action, Memory, View, look};
use crate::Server;
use crate::error::ServerError;
use crate::leader::event_loop;

/// An input of the loop.
#[derive(Debug)]
pub(crate) enum Event {
    /// A deployment may need an action.
    Look(DeploymentId),
    /// The deployment's actions succeeded.
    Done(DeploymentId),
    /// One of the deployment's actions failed.
    Failed(DeploymentId),
}

/// State of the deployment watcher's loop.
pub(crate) struct Rollouts {
    memory: HashMap<DeploymentId, Memory>,
    due: BTreeSet<(Steady, DeploymentId)>,
    /// Deployments with actions in flight. They are reconciled again when the actions finish.
    busy: HashSet<DeploymentId>,
    mailbox: mpsc::Sender<Event>,
    tasks: Tasks,
    server: Server,
}

/// Runs the loop, which reconciles a deployment when it is notified or a deadline passes.
pub(crate) async fn run(
    server: Server,
    tasks: Tasks,
    (mailbox, events): (mpsc::Sender<Event>, mpsc::Receiver<Event>),
) {
    let stop = tasks.stop_token();
    let mut rollouts = Rollouts {
        memory: HashMap::new(),
        due: BTreeSet::new(),
        busy: HashSet::new(),
        mailbox,
        tasks,
        server,
    };
    let state = rollouts.server.state();
    let active = state.deployments().filter(|deployment| deployment.is_active());
    let mut first: Vec<Event> = active.map(|d| Event::Look(d.id.clone())).collect();
    drop(state);
    event_loop::drive(events, stop, |told, now| {
        let told = std::mem::take(&mut first).into_iter().chain(told);
        rollouts.turn(told, now)
    })
    .await;
}

impl Rollouts {
    fn turn(&mut self, told: impl Iterator<Item = Event>, now: Timestamp) -> Option<Timestamp> {
        let steady = Steady(clock::steady_nanos());
        let mut ids: BTreeSet<DeploymentId> = BTreeSet::new();
        for event in told {
            let id = match event {
                Event::Look(id) => id,
                Event::Done(id) => {
                    self.busy.remove(&id);
                    id
                }
                Event::Failed(id) => {
                    self.busy.remove(&id);
                    self.memory.entry(id.clone()).and_modify(Memory::forget_handled);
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
            self.look_at(&state, &id, steady);
        }
        self.due.first().map(|(at, _)| now.plus(at.since(steady)))
    }

    fn look_at(&mut self, state: &State, id: &DeploymentId, now: Steady) {
        let Some(deployment) = state.deployment(id).filter(|deployment| deployment.is_active())
        else {
            self.memory.remove(id);
            self.due.retain(|(_, other)| other != id);
            return;
        };
        if self.busy.contains(id) {
            return;
        }
        let view = View {
            deployment,
            allocs: state.allocs_by_deployment(id).cloned().collect(),
            versions: state.job_versions(&deployment.job_key()).into_iter().cloned().collect(),
        };
        let memory = self.memory.entry(id.clone()).or_default();
        let actions = look(&view, memory, now);
        if let Some(at) = memory.deadline().filter(|at| *at > now) {
            self.due.insert((at, id.clone()));
        }
        if actions.is_empty() {
            return;
        }
        self.busy.insert(id.clone());
        let (server, mailbox) = (self.server.clone(), self.mailbox.clone());
        let deployment = Deployment::clone(deployment);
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
            if is_done || event_loop::pause(&stop).await {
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
        Action::Evaluate => Intent::UpsertEvals(evals()),
        Action::Replace(ids) => {
            let replace =
                DesiredTransition { reschedule: Some(true), ..DesiredTransition::default() };
            Intent::UpdateDesiredTransitions {
                transitions: ids.into_iter().map(|id| (id, replace.clone())).collect(),
                evals: evals(),
            }
        }
        Action::Promote => {
            Intent::PromoteDeployment { id: deployment.id.clone(), groups: None, eval }
        }
        Action::Fail(update, revert) => Intent::UpdateDeployment { update, revert, eval },
    };
    server.propose(intent).await.map(drop)
}
