//! ◇ The loop of nodes: who is heard of, and what happens to one that is not.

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

/// What the loop is told.
#[derive(Debug)]
pub(crate) enum Event {
    /// A node was heard of; how long has it until the next time?
    Heard(NodeId, oneshot::Sender<Nanos>),
    /// A node is new, changed (and how it is now) or gone.
    Changed(NodeId, Option<NodeStatus>),
    /// It was missed, and is to be looked at again after this.
    Unsettled(NodeId, Nanos),
    /// It was missed while this server had no quorum: no node can tell such a leader anything.
    Unheard(NodeId),
}

/// The wait before what could not be written is tried again.
const AGAIN: Nanos = Nanos::from_secs(1);

/// How often servers look whether a node that is away still has something to come back for.
const AWAY: Nanos = Nanos::from_secs(30);

/// How long the other servers may take to say that this one leads them.
const PATIENCE: Duration = Duration::from_secs(1);

/// Runs the loop. What the state knows of has some time to report.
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
            // Of a snapshot. Whoever is still there knows these servers and tells soon.
            NodeStatus::Initializing => drop(beats.heard(node.id.clone(), start)),
            NodeStatus::Down => {}
        }
    }
    let mut excused = Timestamp::default();
    let turn = |events: Vec<Event>, now: Timestamp| {
        for event in events {
            match event {
                Event::Heard(node, answer) => {
                    // Who asked may have gone away.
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
                    // Each of them is told of, and once is enough.
                    if now.since(excused) > AGAIN {
                        tracing::info!(
                            "this server had no quorum, so it cannot have heard of its nodes: they have time again"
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
                // An answer that comes only when the others are there again says nothing of the time before.
                let led = tokio::time::timeout(PATIENCE, server.raft().is_newest()).await;
                let news = if led == Ok(true) {
                    missed(&server, &node).await.map(|wait| Event::Unsettled(node, wait))
                } else {
                    Some(Event::Unheard(node))
                };
                if let Some(news) = news {
                    // The loop may have ended.
                    let _ended = again.send(news).await.is_err();
                }
            });
        }
        beats.deadline()
    };
    event_loop::drive(mailbox, tasks.stop_token(), turn).await;
}

/// A node was not heard of in time: it is down, or away for as long as one of its allocations may wait. Returns when to look at it
/// again if that is not settled.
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
    tracing::warn!(node = %id, name = %node.name, ?status, "a node was not heard of");
    let error = server.propose(intent).await.err()?;
    tracing::warn!(node = %id, %error, "a node could not be marked as away");
    error.may_pass().then_some(AGAIN)
}

fn may_come_back(state: &State, node: &Node) -> bool {
    // Of a system job every node has its own: there is nothing to wait for.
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
