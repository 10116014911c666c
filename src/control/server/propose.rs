//! The single path for proposing commands, which also notifies the leader's loops.

use std::sync::atomic::Ordering;

use futures::future::BoxFuture;
use stead_model::{DeploymentId, EvalId, Index};
use stead_state::{Operation, Reply, State};

use super::error::ServerError;
use super::leader::triggers::{Triggers, pending_triggers};
use super::leader::{Loops, deployment_watcher, evals, heartbeat};
use super::{Server, metrics, scheduler_config};

/// The result of an applied operation.
#[derive(Debug, Clone, PartialEq)]
pub struct Proposed {
    /// The state's index after the operation.
    pub index: Index,
    /// The state machine's reply.
    pub reply: Reply,
}

impl Proposed {
    /// Returns the job modify index, version and evaluation ID of a job reply.
    pub(crate) fn job(&self) -> (Index, u64, Option<EvalId>) {
        match &self.reply {
            Reply::Job { job_modify_index, version, eval_id } => {
                (*job_modify_index, *version, eval_id.clone())
            }
            Reply::Done | Reply::Plan(_) | Reply::Variable(_) | Reply::Refused(_) => (0, 0, None),
        }
    }
}

impl Server {
    /// Proposes an operation, waits until it is applied and notifies the affected loops. A
    /// rejection by the state machine is returned as an error.
    pub async fn propose(&self, intent: Operation) -> Result<Proposed, ServerError> {
        self.propose_boxed(intent).await
    }

    /// Keeps the proposal's state and its destructor out of every crate that writes.
    #[inline(never)]
    fn propose_boxed(&self, intent: Operation) -> BoxFuture<'_, Result<Proposed, ServerError>> {
        Box::pin(self.run_proposal(intent))
    }

    async fn run_proposal(&self, mut intent: Operation) -> Result<Proposed, ServerError> {
        self.check_gates(&intent)?;
        let ticket = self.check_command(&mut intent)?;
        let server = self.clone();
        let proposal = async move {
            let expected = pending_triggers(&intent);
            let timer = metrics::proposal_timer(&intent);
            // An operation that has filled the disk must be able to undo its changes.
            let proposed = server
                .inner
                .raft
                .submit_with(intent, server.is_urgent || server.holds_lease())
                .await;
            drop((timer, ticket));
            let (index, reply) = proposed.map_err(ServerError::Propose)?;
            metrics::count_rejections(&reply);
            if let Reply::Refused(error) = reply {
                return Err(error.into());
            }
            if let Some(loops) = server.loops() {
                let state = server.state();
                server.notify_loops(&loops, expected.settle(&reply, &state), &state).await;
            }
            Ok(Proposed { index, reply })
        };
        // Run in a separate task, so that the loops are notified even if the caller is cancelled or
        // times out.
        let proposal = self.inner.tasks.persist("proposal", proposal);
        self.inner.raft.in_time(proposal).await.map_err(ServerError::Propose)?
    }

    /// Notifies the loops. Waits on a full mailbox, so that no notification is lost.
    async fn notify_loops(&self, loops: &Loops, triggers: Triggers, state: &State) {
        let mut events: Vec<evals::runner::Event> = Vec::new();
        if let Some(key) = triggers.purged {
            events.push(evals::runner::Event::Purged(key));
        }
        let current = triggers.evals.iter().filter_map(|id| state.eval(id).cloned());
        events.extend(current.map(evals::runner::Event::Eval));
        for id in &triggers.gained {
            if let Some(node) = state.node(id).filter(|node| node.is_ready()) {
                let class = node.computed_class.clone();
                events.push(evals::runner::Event::CapacityGained(class, state.index()));
            }
        }
        if triggers.settings {
            let paused = scheduler_config(state).pause_eval_broker;
            events.push(evals::runner::Event::Settings { paused });
        }
        // A loop that has exited needs no notification: its successor reads the whole state.
        for event in events {
            let _ended = loops.evals.send(event).await.is_err();
        }
        for id in triggers.nodes {
            let current = state.node(&id).map(|node| node.status);
            let _ended =
                loops.nodes.send(heartbeat::runner::Event::Changed(id, current)).await.is_err();
        }
        if let Some(key) = triggers.periodic {
            let _ended = loops.launches.send(key).await.is_err();
        }
        for id in dedup(triggers.deployments) {
            let _ended =
                loops.rollouts.send(deployment_watcher::runner::Event::Changed(id)).await.is_err();
        }
        let flags = &loops.flags;
        if triggers.begins_drain {
            flags.draining.store(true, Ordering::Release);
        }
        if triggers.drains && flags.draining.load(Ordering::Acquire) {
            // A pending wake-up is sufficient.
            let _full = loops.drains.try_send(()).is_err();
        }
        if triggers.root_keys {
            let _full = loops.root_keys.try_send(()).is_err();
        }
        if triggers.garbage && !flags.collecting.load(Ordering::Acquire) {
            let _full = loops.garbage.try_send(()).is_err();
        }
    }
}

fn dedup(mut ids: Vec<DeploymentId>) -> Vec<DeploymentId> {
    ids.sort();
    ids.dedup();
    ids
}
