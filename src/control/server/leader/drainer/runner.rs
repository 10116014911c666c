//! The drainer's loop.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use stead_model::allocation::DesiredTransition;
use stead_model::node::{DrainMetadata, NodeEvent};
use stead_model::{AllocId, Allocation, EvalTrigger, JobKey, Node, NodeId, Timestamp};
use stead_state::command::NodeDrain;
use stead_state::{Operation, State};
use stead_sys::cluster_clock;
use stead_sys::tasks::TaskSet;
use stead_sys::timeline::Timeline;
use tokio::sync::mpsc;

use super::{Step, View, deadline, force_deadline, reconcile};
use crate::Server;
use crate::error::ServerError;
use crate::leader::{WakeFlags, event_loop};

impl View for State {
    fn on_node(&self, id: &NodeId) -> Vec<Arc<Allocation>> {
        self.allocs_by_node(id).filter(|alloc| !alloc.is_client_terminal()).cloned().collect()
    }

    fn of_job(&self, key: &JobKey) -> Vec<Arc<Allocation>> {
        self.allocs_by_job_non_terminal(key).cloned().collect()
    }

    fn count(&self, key: &JobKey, group: &str) -> Option<i64> {
        let job = self.job(key).filter(|job| !job.is_stopped())?;
        job.group(group).map(|group| group.count)
    }

    fn is_releasing_volumes(&self, id: &NodeId) -> bool {
        let is_live = |alloc: &AllocId| self.alloc(alloc).is_some_and(|one| !one.is_terminal());
        self.csi_volumes().any(|volume| {
            volume.attachments.contains_key(id)
                && !volume
                    .claims
                    .iter()
                    .any(|(alloc, claim)| claim.node_id == *id && is_live(alloc))
        })
    }
}

/// Runs the drainer after each change while a node is draining, and at drain deadlines.
pub(crate) async fn run(
    server: Server,
    tasks: TaskSet,
    wake: mpsc::Sender<()>,
    hints: mpsc::Receiver<()>,
    flags: Arc<WakeFlags>,
) {
    // Skip reconciling while a step is in flight, because the old state would produce the same step
    // again.
    let busy = Arc::new(AtomicBool::new(false));
    let turn = |_: Vec<()>, _: Timestamp| {
        let (state, timeline) = (server.state(), cluster_clock::lead());
        let now = Timestamp(timeline.now());
        let nodes: Vec<Arc<Node>> =
            state.nodes().filter_map(|node| draining(node, &timeline)).collect();
        flags.draining.store(!nodes.is_empty(), Ordering::Release);
        let next = deadline(&nodes, now).map(event_loop::to_steady);
        if nodes.is_empty() || busy.load(Ordering::Acquire) {
            return next;
        }
        let mut step = reconcile(&nodes, &*state, now);
        for (id, job) in flags.handovers.borrow().iter() {
            if nodes.iter().any(|it| it.id == *id && force_deadline(it).is_none_or(|at| now < at)) {
                step.complete.remove(id);
                for alloc in state.allocs_by_job(job).filter(|it| it.node_id == *id) {
                    step.migrate.remove(&alloc.id);
                }
            }
        }
        if step != Step::default() {
            busy.store(true, Ordering::Release);
            let (server, busy, wake) = (server.clone(), Arc::clone(&busy), wake.clone());
            let stop = tasks.stop_token();
            tasks.spawn("drain", async move {
                if let Err(error) = perform(&server, &state, step).await {
                    tracing::warn!(%error, "failed to advance node drain");
                    event_loop::back_off(&stop).await;
                }
                busy.store(false, Ordering::Release);
                let _full = wake.try_send(()).is_err();
            });
        }
        next
    };
    event_loop::drive(hints, tasks.stop_token(), turn).await;
}

/// Returns the node if it is draining, with its deadline by the current clock.
fn draining(node: &Node, timeline: &Timeline) -> Option<Arc<Node>> {
    let mut strategy = node.drain_strategy.clone()?;
    let end = strategy.force_deadline.0;
    let start = end.saturating_sub(strategy.deadline.0);
    strategy.force_deadline = Timestamp(crate::delays::deadline(timeline, start, end));
    Some(Arc::new(Node { drain_strategy: Some(strategy), ..node.clone() }))
}

async fn perform(server: &Server, state: &State, step: Step) -> Result<(), ServerError> {
    if !step.migrate.is_empty() {
        server.propose(migrate(server, state, &step)).await?;
    }
    for id in step.complete {
        server.propose(complete(state, &id)).await?;
    }
    Ok(())
}

fn migrate(server: &Server, state: &State, step: &Step) -> Operation {
    let moving = DesiredTransition { migrate: Some(true), ..DesiredTransition::default() };
    let known = |id: &AllocId| state.alloc(id).map(|alloc| alloc.job_key());
    let mut jobs: Vec<JobKey> = step.migrate.iter().filter_map(known).collect();
    jobs.sort();
    jobs.dedup();
    let evals = jobs.iter().filter_map(|key| server.job_eval(key, EvalTrigger::NodeDrain));
    Operation::UpdateDesiredTransitions {
        transitions: step.migrate.iter().map(|id| (id.clone(), moving.clone())).collect(),
        evals: evals.collect(),
    }
}

fn complete(state: &State, id: &NodeId) -> Operation {
    let known = state.node(id).and_then(|node| node.last_drain.clone()).unwrap_or_default();
    let metadata = DrainMetadata { status: "complete".to_owned(), ..known };
    let drain = NodeDrain { strategy: None, mark_eligible: false, metadata: Some(metadata) };
    let event = NodeEvent::new("Drain", "Node drain complete");
    Operation::UpdateNodeDrain {
        nodes: [(id.clone(), drain)].into(),
        event: Some(event),
        evals: Vec::new(),
    }
}
