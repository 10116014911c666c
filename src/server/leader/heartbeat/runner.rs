//! The heartbeat loop: tracks heartbeats and marks nodes that miss them as down or disconnected.

use std::sync::Arc;
use std::time::Duration;

use stead_model::node::NodeEvent;
use stead_model::{
    Allocation, EvalTrigger, Job, JobType, Nanos, Node, NodeId, NodeStatus, Timestamp,
};
use stead_state::{Intent, State};
use stead_sys::tasks::Tasks;
use tokio::sync::{mpsc, oneshot};

use super::Heartbeats;
use crate::Server;
use crate::leader::event_loop;

/// An input of the loop.
#[derive(Debug)]
pub(crate) enum Event {
    /// A node sent a heartbeat. The reply is its next TTL.
    Heard(NodeId, oneshot::Sender<Nanos>),
    /// A node was added or changed, with its current status, or was deleted.
    Changed(NodeId, Option<NodeStatus>),
    /// A missed node must be checked again after this delay.
    Unsettled(NodeId, Nanos),
    /// A node was missed while this server had no quorum and could not accept heartbeats.
    Unheard(NodeId),
}

/// Delay before retrying a failed status update.
const AGAIN: Nanos = Nanos::from_secs(1);

/// Interval for checking whether a disconnected node still has allocations that may reconnect.
const AWAY: Nanos = Nanos::from_secs(30);

/// Timeout for confirming leadership with a quorum.
const PATIENCE: Duration = Duration::from_secs(1);

/// Runs the loop. Nodes that are already in the state start with the failover TTL.
pub(crate) async fn run(
    server: Server,
    tasks: Tasks,
    (again, mailbox): (mpsc::Sender<Event>, mpsc::Receiver<Event>),
) {
    let pace = server.inner.config.pace.of(server.state().nodes().count());
    let mut beats = Heartbeats::new(pace, stead_sys::ids::random_u64());
    let start = crate::now();
    for node in server.state().nodes() {
        match node.status {
            NodeStatus::Ready | NodeStatus::Disconnected => beats.expect(node.id.clone(), start),
            // Restored from a snapshot. A node that still exists knows these servers and will
            // report soon.
            NodeStatus::Initializing => drop(beats.heard(node.id.clone(), start)),
            NodeStatus::Down => {}
        }
    }
    let mut excused = Timestamp::default();
    let turn = |events: Vec<Event>, now: Timestamp| {
        for event in events {
            match event {
                Event::Heard(node, answer) => {
                    // The caller may have been cancelled.
                    let _gone = answer.send(beats.heard(node, now)).is_err();
                }
                Event::Changed(node, None | Some(NodeStatus::Down)) => beats.forget(&node),
                Event::Changed(node, Some(NodeStatus::Disconnected)) => {
                    beats.expect_within(node, AWAY, now);
                }
                Event::Changed(..) => {}
                Event::Unsettled(node, wait) => beats.expect_within(node, wait, now),
                Event::Unheard(node) => {
                    beats.expect(node, now);
                    // Every missed node produces this event, but one reset is enough.
                    if now.since(excused) > AGAIN {
                        tracing::info!(
                            "resetting node heartbeat deadlines after a loss of quorum"
                        );
                        excused = now;
                        beats.excuse(now);
                    }
                }
            }
        }
        for node in beats.tick(now) {
            let (server, again) = (server.clone(), again.clone());
            tasks.spawn("missed", async move {
                // A late confirmation would not prove that this server had a quorum when the
                // heartbeat was due.
                let led = tokio::time::timeout(PATIENCE, server.raft().is_newest()).await;
                let news = if led == Ok(true) {
                    missed(&server, &node).await.map(|wait| Event::Unsettled(node, wait))
                } else {
                    Some(Event::Unheard(node))
                };
                if let Some(news) = news {
                    // The loop may have exited.
                    let _ended = again.send(news).await.is_err();
                }
            });
        }
        beats.deadline()
    };
    event_loop::drive(mailbox, tasks.stop_token(), turn).await;
}

/// Marks a missed node as down, or as disconnected while one of its allocations may reconnect.
/// Returns the delay until the next check, if one is needed.
async fn missed(server: &Server, id: &NodeId) -> Option<Nanos> {
    let state = server.state();
    let node = state.node(id).filter(|node| node.status != NodeStatus::Down)?;
    let status =
        if may_come_back(&state, node) { NodeStatus::Disconnected } else { NodeStatus::Down };
    if node.status == status {
        return Some(AWAY);
    }
    let event = NodeEvent::new("Cluster", "Node heartbeat missed");
    let evals = Server::node_evals(&state, id, EvalTrigger::NodeUpdate);
    let intent = Intent::UpdateNodeStatus { node: id.clone(), status, event: Some(event), evals };
    tracing::warn!(node = %id, name = %node.name, ?status, "node missed its heartbeat");
    let error = server.propose(intent).await.err()?;
    tracing::warn!(node = %id, %error, "failed to update the status of a node that missed its heartbeat");
    error.may_pass().then_some(AGAIN)
}

fn may_come_back(state: &State, node: &Node) -> bool {
    // System allocations are never replaced on another node, so there is nothing to wait for.
    let is_replaced = |job: &Arc<Job>| matches!(job.kind, JobType::Service | JobType::Batch);
    let waits = |alloc: &&Arc<Allocation>| {
        !alloc.is_terminal()
            && alloc.job.as_ref().is_some_and(is_replaced)
            && alloc
                .group()
                .and_then(|group| group.disconnect.as_ref())
                .is_some_and(|disconnect| disconnect.lost_after.0 > 0)
    };
    state.allocs_by_node(&node.id).any(|alloc| waits(&alloc))
}
