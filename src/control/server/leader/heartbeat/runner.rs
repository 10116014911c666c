//! The heartbeat loop: tracks heartbeats and marks nodes that miss them as down or disconnected.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use stead_model::node::NodeEvent;
use stead_model::{
    Allocation, EvalTrigger, Job, JobType, Nanos, Node, NodeId, NodeStatus, Timestamp,
};
use stead_state::{Operation, State};
use stead_sys::clock::steady_nanos;
use stead_sys::tasks::TaskSet;
use tokio::sync::{mpsc, oneshot};

use super::Heartbeats;
use crate::Server;
use crate::leader::event_loop;

/// An input of the loop.
#[derive(Debug)]
pub(crate) enum Event {
    /// A node sent a heartbeat. The reply is its next TTL.
    Heartbeat(NodeId, oneshot::Sender<Nanos>),
    /// A node was added or changed, with its current status, or was deleted.
    Changed(NodeId, Option<NodeStatus>),
    /// A missed node must be checked again after this delay.
    Recheck(NodeId, Nanos),
    /// A node was missed while this server had no quorum and could not accept heartbeats.
    MissedWithoutQuorum(NodeId),
}

/// Delay before retrying a failed status update.
const RETRY_INTERVAL: Nanos = Nanos::from_secs(1);

/// Interval for checking whether a disconnected node still has allocations that may reconnect.
const DISCONNECTED_POLL_INTERVAL: Nanos = Nanos::from_secs(30);

/// Timeout for confirming leadership with a quorum.
const QUORUM_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

impl Server {
    /// Keeps this server from marking nodes down. While its agent starts or stops, a missed
    /// heartbeat is no evidence of a failed node.
    pub fn suspend_node_expiry(&self) {
        self.inner.nodes_expire_from.store(i64::MAX, Ordering::Relaxed);
    }

    /// Undoes [`Self::suspend_node_expiry`] once the nodes have had time for a heartbeat.
    pub fn resume_node_expiry(&self) {
        let pace = self.inner.config.pace;
        let from = steady_nanos().saturating_add(pace.min_ttl.0).saturating_add(pace.grace.0);
        self.inner.nodes_expire_from.store(from, Ordering::Relaxed);
    }
}

/// Runs the loop. Nodes that are already in the state start with the failover TTL.
pub(crate) async fn run(
    server: Server,
    tasks: TaskSet,
    sender: mpsc::Sender<Event>,
    mailbox: mpsc::Receiver<Event>,
) {
    let config = server.inner.config.pace.of(server.state().nodes().count());
    let mut beats = Heartbeats::new(config, stead_sys::ids::random_u64());
    let start = event_loop::steady_now();
    for node in server.state().nodes() {
        match node.status {
            NodeStatus::Ready | NodeStatus::Disconnected => beats.expect(node.id.clone(), start),
            // Restored from a snapshot. A node that still exists knows these servers and will
            // report soon.
            NodeStatus::Initializing => drop(beats.heard(node.id.clone(), start)),
            NodeStatus::Down => {}
        }
    }
    let mut last_reset = Timestamp::default();
    let turn = |events: Vec<Event>, now: Timestamp| {
        for event in events {
            match event {
                Event::Heartbeat(node, reply) => {
                    // The caller may have been cancelled.
                    let _gone = reply.send(beats.heard(node, now)).is_err();
                }
                Event::Changed(node, None | Some(NodeStatus::Down)) => beats.forget(&node),
                Event::Changed(node, Some(NodeStatus::Disconnected)) => {
                    beats.expect_within(node, DISCONNECTED_POLL_INTERVAL, now);
                }
                Event::Changed(..) => {}
                Event::Recheck(node, wait) => beats.expect_within(node, wait, now),
                Event::MissedWithoutQuorum(node) => {
                    beats.expect(node, now);
                    // Every missed node produces this event, but one reset is enough.
                    if now.since(last_reset) > RETRY_INTERVAL {
                        tracing::info!("resetting node heartbeat deadlines after a loss of quorum");
                        last_reset = now;
                        beats.excuse(now);
                    }
                }
            }
        }
        for node in beats.tick(now) {
            if steady_nanos() < server.inner.nodes_expire_from.load(Ordering::Relaxed) {
                beats.expect_within(node, RETRY_INTERVAL, now);
                continue;
            }
            let (server, sender) = (server.clone(), sender.clone());
            tasks.spawn("missed heartbeat", async move {
                // A late confirmation would not prove that this server had a quorum when the
                // heartbeat was due.
                let timeout = server.raft().scaled(QUORUM_CHECK_TIMEOUT);
                let has_quorum = tokio::time::timeout(timeout, server.raft().is_newest()).await;
                let outcome = if has_quorum == Ok(true) {
                    on_missed_heartbeat(&server, &node).await.map(|wait| Event::Recheck(node, wait))
                } else {
                    Some(Event::MissedWithoutQuorum(node))
                };
                if let Some(outcome) = outcome {
                    // The loop may have exited.
                    let _ended = sender.send(outcome).await.is_err();
                }
            });
        }
        beats.deadline()
    };
    event_loop::drive(mailbox, tasks.stop_token(), turn).await;
}

/// Marks a missed node as down, or as disconnected while one of its allocations may reconnect.
/// Returns the delay until the next check, if one is needed.
async fn on_missed_heartbeat(server: &Server, id: &NodeId) -> Option<Nanos> {
    let state = server.state();
    let node = state.node(id).filter(|node| node.status != NodeStatus::Down)?;
    let status =
        if may_reconnect(&state, node) { NodeStatus::Disconnected } else { NodeStatus::Down };
    if node.status == status {
        return Some(DISCONNECTED_POLL_INTERVAL);
    }
    let _timer = stead_sys::metrics::Timer::start("nomad.nomad.heartbeat.invalidate");
    let event = NodeEvent::new("Cluster", "Node heartbeat missed");
    let evals = Server::node_evals(&state, id, EvalTrigger::NodeUpdate);
    let intent =
        Operation::UpdateNodeStatus { node: id.clone(), status, event: Some(event), evals };
    tracing::warn!(node = %id, name = %node.name, ?status, "node missed its heartbeat");
    let error = server.propose(intent).await.err()?;
    tracing::warn!(node = %id, %error, "failed to update the status of a node that missed its heartbeat");
    error.is_transient().then_some(RETRY_INTERVAL)
}

fn may_reconnect(state: &State, node: &Node) -> bool {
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
