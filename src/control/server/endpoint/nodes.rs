//! Node endpoints: register, heartbeat, status, eligibility, drain and purge.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use stead_model::lease::Lease;
use stead_model::node::{DrainMetadata, DrainStrategy, Eligibility, NodeEvent};
use stead_model::{EvalId, EvalTrigger, Evaluation, Index, Nanos, Node, NodeId, NodeStatus};
use stead_scheduler::feasible::computed_class;
use stead_state::command::NodeDrain;
use stead_state::{Operation, State};
use tokio::sync::oneshot;

use crate::leader::heartbeat;
use crate::{LeaderEpoch, Server, ServerError, now};

/// The response to a registration or heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeLease {
    /// The next heartbeat is due within this time.
    pub ttl: Duration,
    /// The leader's epoch, or the default if its leadership is not confirmed.
    pub reign: LeaderEpoch,
    /// Whether any other node is ready.
    pub has_neighbours: bool,
}

impl From<NodeLease> for Lease {
    fn from(lease: NodeLease) -> Self {
        let NodeLease { ttl, reign: LeaderEpoch { term, since }, has_neighbours } = lease;
        Self { ttl, has_neighbours, term, since }
    }
}

/// The result of a node change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeChanged {
    /// The state's index after the change.
    pub index: Index,
    /// The resulting evaluations.
    pub eval_ids: Vec<EvalId>,
    /// Create index of those evaluations, or 0.
    pub eval_create_index: Index,
}

impl NodeChanged {
    fn new(index: Index, evals: &[EvalId]) -> Self {
        let eval_create_index = if evals.is_empty() { 0 } else { index };
        Self { index, eval_ids: evals.to_vec(), eval_create_index }
    }
}

impl Server {
    /// Registers or updates a node. The node is ready for allocations when this returns.
    pub async fn register_node(&self, mut node: Node) -> Result<NodeLease, ServerError> {
        node.computed_class = computed_class(&node);
        if node.node_pool.is_empty() {
            "default".clone_into(&mut node.node_pool);
        }
        node.status = NodeStatus::Ready;
        let id = node.id.clone();
        let state = self.state();
        let current = state.node(&id).cloned();
        let max_nodes = self.inner.config.most_nodes;
        if current.is_none() && state.nodes().count() >= max_nodes {
            return Err(ServerError::Conflict(format!(
                "the cluster has reached its limit of {max_nodes} nodes; hint: purge nodes that no \
                 longer exist"
            )));
        }
        if current.as_ref().is_none_or(|current| differs(current, &node)) {
            let controllers = current.as_ref().map(|current| &current.csi_controller_plugins);
            let has_new_controllers = !node.csi_controller_plugins.is_empty()
                && controllers != Some(&node.csi_controller_plugins);
            let is_unchanged = current.is_some_and(|current| {
                current.status == NodeStatus::Ready && !feasibility_changed(&current, &node)
            });
            let index = self.propose(Operation::RegisterNode(Box::new(node))).await?.index;
            // A controller serves other nodes, even if its own is ineligible.
            if has_new_controllers {
                self.retry_csi_placements(index).await;
            }
            if !is_unchanged {
                self.evaluate_node_for(&id).await?;
            }
        }
        self.lease(&id).await
    }

    /// Records a heartbeat. [`ServerError::NotFound`] means that the node must register again.
    pub async fn heartbeat(&self, id: &NodeId) -> Result<NodeLease, ServerError> {
        let _timer = stead_sys::metrics::Timer::start("nomad.nomad.client.update_status");
        let state = self.state();
        let node = state.node(id).ok_or_else(ServerError::node_not_found)?;
        if node.status != NodeStatus::Ready {
            self.update_node_status(id, NodeStatus::Ready).await?;
        }
        self.lease(id).await
    }

    async fn lease(&self, id: &NodeId) -> Result<NodeLease, ServerError> {
        let loops = self.loops().ok_or(ServerError::NoLeader)?;
        let (reply, ttl_reply) = oneshot::channel();
        let event = heartbeat::runner::Event::Heartbeat(id.clone(), reply);
        loops.nodes.send(event).await.map_err(|_| ServerError::NoLeader)?;
        let ttl: Nanos = ttl_reply.await.map_err(|_| ServerError::NoLeader)?;
        // A partitioned leader must not grant a lease, because the majority may be replacing the
        // node's allocations.
        if !self.raft().is_led() {
            return Err(ServerError::NoLeader);
        }
        let state = self.state();
        let has_neighbours = state.nodes().any(|node| node.id != *id && node.is_ready());
        // A stalled leader may have been deposed unknowingly. Its old epoch would make the node
        // conclude that the cluster lost state.
        let reign =
            if self.raft().is_sure_to_lead() { loops.epoch } else { LeaderEpoch::default() };
        Ok(NodeLease { ttl: ttl.to_std(), reign, has_neighbours })
    }

    /// Sets a node's status and creates evaluations for its jobs.
    pub async fn update_node_status(
        &self,
        id: &NodeId,
        status: NodeStatus,
    ) -> Result<NodeChanged, ServerError> {
        let state = self.state();
        let node = state.node(id).ok_or_else(ServerError::node_not_found)?;
        let message = match (node.status, status) {
            (NodeStatus::Down | NodeStatus::Disconnected, NodeStatus::Ready) => {
                Some("Node reregistered by heartbeat")
            }
            _ => None,
        };
        let event = message.map(|text| NodeEvent::new("Cluster", text));
        let evals = Self::node_evals(&state, id, EvalTrigger::NodeUpdate);
        let ids = ids_of(&evals);
        let intent = Operation::UpdateNodeStatus { node: id.clone(), status, event, evals };
        let index = self.propose(intent).await?.index;
        Ok(NodeChanged::new(index, &ids))
    }

    /// Sets whether a node accepts new allocations.
    pub async fn update_node_eligibility(
        &self,
        id: &NodeId,
        eligibility: Eligibility,
    ) -> Result<NodeChanged, ServerError> {
        let state = self.state();
        let node = state.node(id).ok_or_else(ServerError::node_not_found)?;
        let gains =
            eligibility == Eligibility::Eligible && node.scheduling_eligibility != eligibility;
        let evals =
            if gains { Self::node_evals(&state, id, EvalTrigger::NodeUpdate) } else { Vec::new() };
        let text = match eligibility {
            Eligibility::Eligible => "Node marked as eligible for scheduling",
            Eligibility::Ineligible => "Node marked as ineligible for scheduling",
        };
        let ids = ids_of(&evals);
        let intent = Operation::UpdateNodeEligibility {
            node: id.clone(),
            eligibility,
            event: Some(NodeEvent::new("Cluster", text)),
            evals,
        };
        let index = self.propose(intent).await?.index;
        Ok(NodeChanged::new(index, &ids))
    }

    /// Starts a drain, or cancels it if `strategy` is `None`.
    pub async fn update_node_drain(
        &self,
        id: &NodeId,
        strategy: Option<DrainStrategy>,
        mark_eligible: bool,
        meta: BTreeMap<String, String>,
    ) -> Result<NodeChanged, ServerError> {
        if strategy.is_some() {
            self.check_node_lease(id)?;
        }
        self.set_drain(id, strategy, mark_eligible, meta).await
    }

    /// Starts a drain regardless of leases, because an operation cannot delay a shutdown.
    pub async fn drain_for_shutdown(
        &self,
        id: &NodeId,
        strategy: DrainStrategy,
        meta: BTreeMap<String, String>,
    ) -> Result<NodeChanged, ServerError> {
        self.set_drain(id, Some(strategy), false, meta).await
    }

    async fn set_drain(
        &self,
        id: &NodeId,
        strategy: Option<DrainStrategy>,
        mark_eligible: bool,
        meta: BTreeMap<String, String>,
    ) -> Result<NodeChanged, ServerError> {
        let state = self.state();
        if state.node(id).is_none() {
            return Err(ServerError::node_not_found());
        }
        let now = now();
        let begins = strategy.is_some();
        let strategy = strategy.map(|mut strategy| {
            strategy.started_at = now;
            if strategy.deadline.0 > 0 {
                strategy.force_deadline = now.plus(strategy.deadline);
            }
            strategy
        });
        let evals =
            if begins { Vec::new() } else { Self::node_evals(&state, id, EvalTrigger::NodeUpdate) };
        let metadata = DrainMetadata { meta, ..DrainMetadata::default() };
        let drain = NodeDrain {
            mark_eligible,
            metadata: (begins || !metadata.meta.is_empty()).then_some(metadata),
            strategy,
        };
        let text = if begins { "Node drain strategy set" } else { "Node drain disabled" };
        let ids = ids_of(&evals);
        let intent = Operation::UpdateNodeDrain {
            nodes: BTreeMap::from([(id.clone(), drain)]),
            event: Some(NodeEvent::new("Drain", text)),
            evals,
        };
        let index = self.propose(intent).await?.index;
        Ok(NodeChanged::new(index, &ids))
    }

    /// Creates evaluations for all jobs on a node.
    pub async fn evaluate_node(&self, id: &NodeId) -> Result<NodeChanged, ServerError> {
        if self.state().node(id).is_none() {
            return Err(ServerError::node_not_found());
        }
        self.evaluate_node_for(id).await
    }

    async fn evaluate_node_for(&self, id: &NodeId) -> Result<NodeChanged, ServerError> {
        let state = self.state();
        let evals = Self::node_evals(&state, id, EvalTrigger::NodeUpdate);
        if evals.is_empty() {
            return Ok(NodeChanged::new(state.index(), &[]));
        }
        let ids = ids_of(&evals);
        let index = self.propose(Operation::UpsertEvals(evals)).await?.index;
        Ok(NodeChanged::new(index, &ids))
    }

    /// Deletes a node. Its allocations become lost.
    pub async fn purge_node(&self, id: &NodeId) -> Result<NodeChanged, ServerError> {
        let state: Arc<State> = self.state();
        let evals = Self::node_evals(&state, id, EvalTrigger::NodeUpdate);
        let index = self.propose(Operation::DeregisterNodes(vec![id.clone()])).await?.index;
        if evals.is_empty() {
            return Ok(NodeChanged::new(index, &[]));
        }
        let ids = ids_of(&evals);
        let evals_index = self.propose(Operation::UpsertEvals(evals)).await?.index;
        Ok(NodeChanged { index, eval_create_index: evals_index, eval_ids: ids })
    }
}

fn ids_of(evals: &[Evaluation]) -> Vec<EvalId> {
    evals.iter().map(|eval| eval.id.clone()).collect()
}

/// Whether the change can affect which jobs are feasible on the node.
fn feasibility_changed(current: &Node, reported: &Node) -> bool {
    let driver_health = |node: &Node| -> Vec<(String, bool)> {
        let drivers = node.drivers.iter();
        drivers.map(|(name, driver)| (name.clone(), driver.detected && driver.healthy)).collect()
    };
    current.computed_class != reported.computed_class
        || current.node_pool != reported.node_pool
        || current.host_volumes != reported.host_volumes
        || current.node_resources.devices != reported.node_resources.devices
        || current.csi_node_plugins != reported.csi_node_plugins
        || driver_health(current) != driver_health(reported)
}

/// Whether a registration differs from the stored node, ignoring the fields that servers own.
fn differs(current: &Node, reported: &Node) -> bool {
    if current.news(reported).next().is_some() {
        return true;
    }
    let reported = Node {
        drain_strategy: current.drain_strategy.clone(),
        scheduling_eligibility: current.scheduling_eligibility,
        status_description: current.status_description.clone(),
        status_updated_at: current.status_updated_at,
        events: current.events.clone(),
        last_drain: current.last_drain.clone(),
        last_missed_heartbeat_index: current.last_missed_heartbeat_index,
        last_alloc_update_index: current.last_alloc_update_index,
        create_index: current.create_index,
        modify_index: current.modify_index,
        ..reported.clone()
    };
    reported != *current
}
