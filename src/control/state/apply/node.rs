//! Applies node changes: registration, status, drain and eligibility.

use stead_model::node::{DrainMetadata, Eligibility, NodeEvent};
use stead_model::{Evaluation, Node, NodeId, NodeStatus, Timestamp};

use super::transaction::Transaction;
use super::{evaluation, row};
use crate::command::{ApplyError, NodeDrain, Operation, Reply};

pub(super) fn apply(tx: &mut Transaction<'_>, operation: &Operation) -> Result<Reply, ApplyError> {
    let evals: &[Evaluation] = match operation {
        Operation::RegisterNode(node) => {
            register(tx, node);
            &[]
        }
        Operation::DeregisterNodes(ids) => {
            deregister(tx, ids)?;
            &[]
        }
        Operation::UpdateNodeStatus { node, status, event, evals } => {
            set_status(tx, node, *status, event.as_ref())?;
            evals
        }
        Operation::UpdateNodeDrain { nodes, event, evals } => {
            if nodes.keys().any(|id| tx.state.node(id).is_none()) {
                return Err(not_found());
            }
            for (id, drain) in nodes {
                set_drain(tx, id, drain, event.as_ref());
            }
            evals
        }
        Operation::UpdateNodeEligibility { node, eligibility, event, evals } => {
            set_eligibility(tx, node, *eligibility, event.as_ref())?;
            evals
        }
        Operation::Noop
        | Operation::RegisterJob { .. }
        | Operation::DeregisterJob { .. }
        | Operation::SetJobStability { .. }
        | Operation::TagJobVersion { .. }
        | Operation::ScaleJob { .. }
        | Operation::UpsertEvals(_)
        | Operation::Collect { .. }
        | Operation::ApplyPlan { .. }
        | Operation::UpdateAllocsFromClient { .. }
        | Operation::UpdateDesiredTransitions { .. }
        | Operation::UpdateDeployment { .. }
        | Operation::PromoteDeployment { .. }
        | Operation::UpdateDeploymentAllocHealth { .. }
        | Operation::UpsertDeployment(_)
        | Operation::ReconcileSummaries
        | Operation::PutRow { .. }
        | Operation::DeleteRow { .. }
        | Operation::DeleteService { .. }
        | Operation::SetClusterId(_)
        | Operation::RotateRootKey { .. }
        | Operation::ActivateRootKey(_)
        | Operation::RemoveRootKey(_)
        | Operation::PutVariable { .. }
        | Operation::DeleteVariable { .. }
        | Operation::LockVariable { .. }
        | Operation::SealAgain(_)
        | Operation::Acl(_)
        | Operation::Restore(_) => {
            return Err(ApplyError::Invalid("not a node operation".to_owned()));
        }
    };
    evaluation::upsert(tx, evals);
    Ok(Reply::Done)
}

/// Registers or updates a node. Preserves the fields that servers and operators own, such as drain
/// and eligibility.
fn register(tx: &mut Transaction<'_>, reported: &Node) {
    let existing = tx.state.node(&reported.id).cloned();
    let new_events: Vec<NodeEvent> = match &existing {
        Some(existing) => existing.news(reported).cloned().collect(),
        None => reported.events.clone(),
    };
    let mut node = reported.clone();
    if let Some(existing) = existing {
        node.create_index = existing.create_index;
        node.drain_strategy.clone_from(&existing.drain_strategy);
        node.scheduling_eligibility = existing.scheduling_eligibility;
        node.last_drain.clone_from(&existing.last_drain);
        node.last_missed_heartbeat_index = existing.last_missed_heartbeat_index;
        node.last_alloc_update_index = existing.last_alloc_update_index;
        node.events.clone_from(&existing.events);
        if existing.status == NodeStatus::Down && node.status != NodeStatus::Down {
            push_event(tx, &mut node, &NodeEvent::new("Cluster", "Node re-registered"));
        }
        // Re-registering does not reset a ready node to initializing.
        let is_known = matches!(existing.status, NodeStatus::Ready | NodeStatus::Initializing);
        if node.status == NodeStatus::Initializing && is_known {
            node.status = existing.status;
            node.status_updated_at = existing.status_updated_at;
        }
    } else {
        node.create_index = tx.index;
        node.events.clear();
        push_event(tx, &mut node, &NodeEvent::new("Cluster", "Node registered"));
    }
    for event in &new_events {
        push_event(tx, &mut node, event);
    }
    if node.status_updated_at == 0 {
        node.status_updated_at = seconds(tx.time);
    }
    row::ensure_pool(tx, &node.node_pool);
    tx.put_node(node);
}

fn push_event(tx: &Transaction<'_>, node: &mut Node, event: &NodeEvent) {
    let timestamp = if event.timestamp.is_never() { tx.time } else { event.timestamp };
    node.push_event(NodeEvent { create_index: tx.index, timestamp, ..event.clone() });
}

fn deregister(tx: &mut Transaction<'_>, ids: &[NodeId]) -> Result<(), ApplyError> {
    if ids.iter().any(|id| tx.state.node(id).is_none()) {
        return Err(not_found());
    }
    for id in ids {
        tx.remove_node(id);
    }
    Ok(())
}

fn set_status(
    tx: &mut Transaction<'_>,
    id: &NodeId,
    status: NodeStatus,
    event: Option<&NodeEvent>,
) -> Result<(), ApplyError> {
    let existing = tx.state.node(id).cloned().ok_or_else(not_found)?;
    let mut node = Node { status, ..Node::clone(&existing) };
    if status != existing.status {
        node.status_updated_at = seconds(tx.time);
    }
    if is_unreachable(status) && !is_unreachable(existing.status) {
        node.last_missed_heartbeat_index = tx.index;
    }
    if let Some(event) = event {
        push_event(tx, &mut node, event);
    }
    tx.put_node(node);
    Ok(())
}

fn is_unreachable(status: NodeStatus) -> bool {
    match status {
        NodeStatus::Down | NodeStatus::Disconnected => true,
        NodeStatus::Initializing | NodeStatus::Ready => false,
    }
}

fn set_drain(tx: &mut Transaction<'_>, id: &NodeId, drain: &NodeDrain, event: Option<&NodeEvent>) {
    let Some(existing) = tx.state.node(id).cloned() else { return };
    let mut node = Node { drain_strategy: drain.strategy.clone(), ..Node::clone(&existing) };
    if drain.strategy.is_some() {
        node.scheduling_eligibility = Eligibility::Ineligible;
    } else if drain.mark_eligible {
        node.scheduling_eligibility = Eligibility::Eligible;
    }
    if drain.strategy.is_some() || existing.drain_strategy.is_some() || drain.metadata.is_some() {
        node.last_drain = Some(drain_metadata(tx, &existing, drain));
    }
    if let Some(event) = event {
        push_event(tx, &mut node, event);
    }
    tx.put_node(node);
}

/// Builds the metadata of a drain that starts, continues or ends.
fn drain_metadata(tx: &Transaction<'_>, existing: &Node, drain: &NodeDrain) -> DrainMetadata {
    let known = existing.last_drain.clone().filter(|_| existing.drain_strategy.is_some());
    let given = drain.metadata.clone().or_else(|| known.clone()).unwrap_or_default();
    let started_at = known.map_or(tx.time, |known| known.started_at);
    let status = match (&drain.strategy, &drain.metadata) {
        (_, Some(metadata)) if !metadata.status.is_empty() => metadata.status.clone(),
        (Some(_), _) => "draining".to_owned(),
        (None, _) => "canceled".to_owned(),
    };
    DrainMetadata {
        started_at: if given.started_at.is_never() { started_at } else { given.started_at },
        updated_at: tx.time,
        status,
        ..given
    }
}

fn set_eligibility(
    tx: &mut Transaction<'_>,
    id: &NodeId,
    eligibility: Eligibility,
    event: Option<&NodeEvent>,
) -> Result<(), ApplyError> {
    let existing = tx.state.node(id).cloned().ok_or_else(not_found)?;
    if existing.drain_strategy.is_some() && eligibility == Eligibility::Eligible {
        return Err(ApplyError::Conflict(
            "can not set node's scheduling eligibility to eligible while it is draining".to_owned(),
        ));
    }
    let mut node = Node { scheduling_eligibility: eligibility, ..Node::clone(&existing) };
    if let Some(event) = event {
        push_event(tx, &mut node, event);
    }
    tx.put_node(node);
    Ok(())
}

fn not_found() -> ApplyError {
    ApplyError::NotFound("node not found".to_owned())
}

fn seconds(time: Timestamp) -> i64 {
    time.0.div_euclid(1_000_000_000)
}
