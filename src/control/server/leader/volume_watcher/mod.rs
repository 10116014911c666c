//! Volume watcher: decides which CSI claims are granted and released, and when the controller
//! attaches and detaches a volume. `stead_model::csi` draws the states.
//!
//! [`claim`] and [`release`] apply a node's call to a volume. [`steps`] returns the work that a
//! volume needs in the current state, and [`complete`] and [`fail`] record its result. Every change is
//! written with check-and-set, and the controller calls of one volume run one at a time.
//!
//! An attachment is stored before the controller attaches the volume, and removed after it has
//! detached it. The volume is therefore attached at most to the nodes in its record.
//!
//! Pure: no I/O, clock or randomness.

mod retries;
pub(crate) mod runner;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use stead_model::csi::{
    Attachment, AttachmentState, Capability, Claim, NodeInfo, Properties, Usage, Volume,
    requested_volumes,
};
use stead_model::{AllocId, Allocation, ClientStatus, Nanos, NodeId, NodeStatus, Timestamp};

/// Time for which attaching may keep failing before the allocation does.
pub(crate) const ATTACH_DEADLINE: Nanos = Nanos::from_secs(300);

/// The state that the watcher reads.
pub(crate) trait View {
    /// Returns an allocation by ID.
    fn allocation(&self, id: &AllocId) -> Option<Arc<Allocation>>;
    /// Returns the node's non-terminal allocations.
    fn live_on(&self, node: &NodeId) -> Vec<Arc<Allocation>>;
    /// Returns a node's status, or `None` if it was deleted.
    fn status(&self, node: &NodeId) -> Option<NodeStatus>;
    /// Returns the report of a node plugin.
    fn node_info(&self, node: &NodeId, plugin: &str) -> Option<NodeInfo>;

    /// Whether the node is expected to respond to calls.
    fn is_reachable(&self, node: &NodeId) -> bool {
        matches!(self.status(node), Some(NodeStatus::Ready | NodeStatus::Initializing))
    }
}

/// One unit of work on a volume.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    /// Have the node unpublish the volume of an allocation that has stopped, and remove the claim.
    Unpublish(AllocId),
    /// Remove the claim of a stopped allocation whose node cannot be reached.
    Abandon(AllocId),
    /// Have the controller attach the volume.
    Attach(NodeId),
    /// Mark an unused attachment, so that no claim is granted on it.
    BeginDetach(NodeId),
    /// Have the controller detach the volume, and remove the attachment.
    Detach(NodeId),
    /// Have the allocation's node expand the file system to this number of bytes.
    Expand(AllocId, i64),
    /// Accept claims again after an interrupted deletion.
    CancelDelete,
}

/// The controller's part in an attachment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Completion {
    /// The step is done.
    Done,
    /// The controller attached the volume and returned this context.
    Published(Properties),
}

/// The decision on a claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Decision {
    Granted,
    Waiting(String),
    Refused(String),
}

/// Adds the claim of `alloc` if the volume's other claims and attachments allow it.
pub(crate) fn claim(
    volume: &mut Volume,
    alloc: &AllocId,
    wanted: &Claim,
    view: &dyn View,
) -> Decision {
    let known = volume.claims.get(alloc);
    if known.is_none()
        && let Some(reason) = volume.missing_capability(wanted.capability)
    {
        return Decision::Refused(reason);
    }
    if known.is_none_or(|known| known.boot_id != wanted.boot_id) {
        if let Some(reason) = obstacle(volume, alloc, wanted).filter(|_| known.is_none()) {
            return Decision::Waiting(reason);
        }
        if let Err(reason) = request_attachment(volume, wanted, view) {
            return Decision::Waiting(reason);
        }
        volume.claims.insert(alloc.clone(), wanted.clone());
    }
    let since = volume.claims.get(alloc).map_or(wanted.claim_time, |claim| claim.claim_time);
    progress(volume, &wanted.node_id, since, wanted.claim_time)
}

/// Returns the reason why a new claim must wait, if any.
fn obstacle(volume: &Volume, alloc: &AllocId, wanted: &Claim) -> Option<String> {
    if volume.deleting {
        return Some("the volume is being deleted".to_owned());
    }
    let with_cause = |reason: String, error: &str| {
        if error.is_empty() { reason } else { format!("{reason}: {error}") }
    };
    let usage = wanted.usage();
    let mut others = volume.claims.iter().filter(|(id, _)| *id != alloc);
    if let Some((id, other)) = others.find(|(_, other)| other.usage().conflicts_with(usage)) {
        let reason = format!("allocation {} has not released the volume", id.short());
        return Some(with_cause(reason, &other.error));
    }
    let blocks = |(node, attachment): &(&NodeId, &Attachment)| {
        let is_detaching = attachment.state == AttachmentState::Detaching;
        if **node == wanted.node_id {
            let is_reusable =
                attachment.capability == wanted.capability || has_claims(volume, node);
            return is_detaching || !is_reusable;
        }
        // The detaching node may be lost, and still writing.
        !attachment.capability.can_share_with(wanted.capability)
            || (is_detaching && usage.is_sole_writer())
    };
    let (node, attachment) = volume.attachments.iter().find(blocks)?;
    let reason = format!("the volume is not yet detached from node {}", node.short());
    Some(with_cause(reason, &attachment.error))
}

/// Marks the claim's node as `Attaching`. The call is repeated even for an attached node, because a
/// reboot or a snapshot restore can outdate the record.
fn request_attachment(volume: &mut Volume, claim: &Claim, view: &dyn View) -> Result<(), String> {
    if let Some(attachment) = volume.attachments.get_mut(&claim.node_id) {
        attachment.state = AttachmentState::Attaching;
        if !attachment.capability.covers(claim.capability) {
            attachment.capability = claim.capability;
        }
        return Ok(());
    }
    let Some(node) = view.node_info(&claim.node_id, &volume.plugin_id) else {
        return Err(format!("CSI plugin {} is not running on this node", volume.plugin_id));
    };
    let attachment = Attachment {
        external_node_id: node.id,
        capability: claim.capability,
        needs_controller: volume.controller_required,
        ..Attachment::default()
    };
    volume.attachments.insert(claim.node_id.clone(), attachment);
    Ok(())
}

fn progress(volume: &Volume, node: &NodeId, since: Timestamp, now: Timestamp) -> Decision {
    match volume.attachments.get(node) {
        Some(attachment) if attachment.state == AttachmentState::Attached => Decision::Granted,
        Some(Attachment { error, .. }) if !error.is_empty() => {
            if now.since(since) > ATTACH_DEADLINE {
                Decision::Refused(error.clone())
            } else {
                Decision::Waiting(error.clone())
            }
        }
        Some(_) | None => Decision::Waiting("the controller is attaching the volume".to_owned()),
    }
}

/// Removes the claim of an allocation whose volume `node` has unpublished.
pub(crate) fn release(volume: &mut Volume, alloc: &AllocId, node: &NodeId, view: &dyn View) {
    if volume.claims.get(alloc).is_some_and(|claim| claim.node_id == *node) {
        volume.claims.remove(alloc);
    } else if view.allocation(alloc).is_none() {
        // The claim may be newer than a restored snapshot.
        detach_unrecorded(volume, node, view);
    }
}

/// Schedules a detach from a node that has no attachment in the record.
pub(crate) fn detach_unrecorded(volume: &mut Volume, node: &NodeId, view: &dyn View) {
    let is_possible = volume.controller_required && !volume.deleting;
    let Some(info) = view.node_info(node, &volume.plugin_id).filter(|_| is_possible) else {
        return;
    };
    volume.attachments.entry(node.clone()).or_insert_with(|| Attachment {
        state: AttachmentState::Detaching,
        external_node_id: info.id,
        needs_controller: true,
        ..Attachment::default()
    });
}

/// Removes a claim without its node's confirmation. An unused attachment then detaches at once, which
/// makes a new writer wait for the controller.
pub(crate) fn abandon(volume: &mut Volume, alloc: &AllocId) {
    let Some(claim) = volume.claims.remove(alloc) else { return };
    if !has_claims(volume, &claim.node_id) {
        begin_detach(volume, &claim.node_id);
    }
}

fn begin_detach(volume: &mut Volume, node: &NodeId) {
    if let Some(attachment) = volume.attachments.get_mut(node) {
        attachment.state = AttachmentState::Detaching;
        attachment.error.clear();
    }
}

fn has_claims(volume: &Volume, node: &NodeId) -> bool {
    volume.claims.values().any(|claim| claim.node_id == *node)
}

/// Whether an allocation on the node is about to claim the volume with this capability.
fn is_wanted(volume: &Volume, node: &NodeId, capability: Capability, view: &dyn View) -> bool {
    let matches = |(id, usage): (String, Usage)| id == volume.id && usage.capability == capability;
    view.is_reachable(node)
        && view.live_on(node).iter().any(|alloc| {
            alloc.namespace == volume.namespace && requested_volumes(alloc).any(matches)
        })
}

/// Whether another node ID uses the provider's attachment of `node`. A host that loses its data
/// directory registers as a new node.
pub(crate) fn is_shared_attachment(volume: &Volume, node: &NodeId) -> bool {
    let Some(own) = volume.attachments.get(node) else { return false };
    volume.attachments.iter().any(|(id, other)| {
        id != node
            && other.external_node_id == own.external_node_id
            && other.state != AttachmentState::Detaching
    })
}

/// Returns the steps that the volume needs now. They are independent of each other.
pub(crate) fn steps(volume: &Volume, view: &dyn View) -> Vec<Step> {
    let mut steps = Vec::new();
    steps.extend(volume.deleting.then_some(Step::CancelDelete));
    for (id, claim) in &volume.claims {
        steps.extend(claim_step(volume, id, claim, view));
    }
    for (node, attachment) in &volume.attachments {
        steps.extend(match attachment.state {
            AttachmentState::Detaching => Some(Step::Detach(node.clone())),
            AttachmentState::Attaching if has_claims(volume, node) => {
                Some(Step::Attach(node.clone()))
            }
            AttachmentState::Attaching | AttachmentState::Attached => {
                let is_used = has_claims(volume, node)
                    || is_wanted(volume, node, attachment.capability, view);
                (!is_used).then(|| Step::BeginDetach(node.clone()))
            }
        });
    }
    steps
}

fn claim_step(volume: &Volume, id: &AllocId, claim: &Claim, view: &dyn View) -> Option<Step> {
    let alloc = view.allocation(id);
    let has_stopped = alloc.as_ref().is_none_or(|alloc| alloc.is_client_terminal());
    if !view.is_reachable(&claim.node_id) {
        // The allocations of a disconnected node may still run, and keep their claims.
        let is_down = view.status(&claim.node_id) != Some(NodeStatus::Disconnected);
        let is_lost = is_down && alloc.is_some_and(|alloc| alloc.is_server_terminal());
        return (has_stopped || is_lost).then(|| Step::Abandon(id.clone()));
    }
    if has_stopped {
        return Some(Step::Unpublish(id.clone()));
    }
    let is_running = alloc.is_some_and(|alloc| alloc.client_status == ClientStatus::Running);
    // One allocation of each node is enough.
    let first_writer = (volume.claims.iter())
        .find(|(_, other)| other.node_id == claim.node_id && other.usage().writes());
    let is_first = first_writer.is_some_and(|(first, _)| first == id);
    (is_running && is_first && needs_expansion(volume, claim))
        .then(|| Step::Expand(id.clone(), volume.capacity))
}

fn needs_expansion(volume: &Volume, claim: &Claim) -> bool {
    let attachment = volume.attachments.get(&claim.node_id);
    volume.node_expansion_pending
        && claim.usage().writes()
        && attachment.is_some_and(|attachment| attachment.expanded_to < volume.capacity)
}

/// Records that `step` succeeded. The volume may have changed since the step began.
pub(crate) fn complete(volume: &mut Volume, step: &Step, done: &Completion, view: &dyn View) {
    match step {
        Step::Unpublish(alloc) => {
            volume.claims.remove(alloc);
        }
        Step::Abandon(alloc) if steps(volume, view).contains(step) => abandon(volume, alloc),
        Step::BeginDetach(node) if steps(volume, view).contains(step) => begin_detach(volume, node),
        Step::Abandon(_) | Step::BeginDetach(_) => {}
        Step::Attach(node) => {
            let attachment = volume.attachments.get_mut(node);
            let Some(attachment) = attachment.filter(|one| one.state == AttachmentState::Attaching)
            else {
                return;
            };
            attachment.state = AttachmentState::Attached;
            attachment.error.clear();
            match done {
                Completion::Published(context) => attachment.publish_context.clone_from(context),
                Completion::Done => attachment.needs_controller = false,
            }
        }
        Step::Detach(node) => {
            volume.attachments.remove(node);
        }
        Step::Expand(alloc, bytes) => {
            let node = volume.claims.get(alloc).map(|claim| &claim.node_id);
            let Some(attachment) = node.and_then(|node| volume.attachments.get_mut(node)) else {
                return;
            };
            attachment.expanded_to = *bytes;
            attachment.error.clear();
            volume.node_expansion_pending =
                volume.claims.values().any(|claim| needs_expansion(volume, claim));
        }
        Step::CancelDelete => volume.deleting = false,
    }
}

/// Records the cause of a step's failure, for `volume status` and for the claims that wait.
pub(crate) fn fail(volume: &mut Volume, step: &Step, cause: &str) {
    let (action, error) = match step {
        Step::Unpublish(alloc) => {
            ("unpublish", volume.claims.get_mut(alloc).map(|claim| &mut claim.error))
        }
        Step::Attach(node) => {
            ("attach", volume.attachments.get_mut(node).map(|one| &mut one.error))
        }
        Step::Detach(node) => {
            ("detach", volume.attachments.get_mut(node).map(|one| &mut one.error))
        }
        Step::Expand(alloc, _) => {
            let node = volume.claims.get(alloc).map(|claim| &claim.node_id);
            let attachment = node.and_then(|node| volume.attachments.get_mut(node));
            ("expand the file system of", attachment.map(|one| &mut one.error))
        }
        Step::Abandon(_) | Step::BeginDetach(_) | Step::CancelDelete => return,
    };
    if let Some(error) = error {
        *error = format!("failed to {action} the volume: {cause}");
    }
}
