//! Applies allocation updates from clients, and desired transitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_model::allocation::{AllocDeploymentStatus, DesiredTransition};
use stead_model::handover::HandoverPhase;
use stead_model::{AllocId, Allocation, JobKey, Node, NodeId, Registration};

use super::transaction::Transaction;
use super::{deployment, status, summary, volume_claim};
use crate::command::{ApplyError, Reply};

/// Merges clients' updates. Only client-owned fields are used: statuses, task states, addresses,
/// services and health.
pub(super) fn update_from_client(tx: &mut Transaction<'_>, allocs: &[Allocation]) {
    let mut jobs = BTreeSet::new();
    let mut nodes = BTreeSet::new();
    for reported in allocs {
        // The allocation may have been garbage-collected since.
        let Some(existing) = tx.state.alloc(&reported.id).cloned() else { continue };
        let mut updated = merge(tx, &existing, reported);
        volume_claim::record(tx, &updated);
        // A restarted agent resends everything. Skip updates that change nothing.
        let time = std::mem::replace(&mut updated.modify_time, existing.modify_time);
        if updated == *existing {
            nodes.insert(existing.node_id.clone());
            continue;
        }
        updated.modify_time = time;
        summary::count_alloc(tx, &updated, Some(&existing));
        deployment::count_alloc(tx, &updated, Some(&existing));
        jobs.insert(existing.job_key());
        nodes.insert(existing.node_id.clone());
        tx.put_alloc(updated);
    }
    for key in jobs {
        status::refresh(tx, &key);
    }
    for id in nodes {
        record_alloc_update(tx, &id);
    }
}

/// Records that a node has reported its allocations since its last missed heartbeat. Writes the
/// node only once, because its row is large and allocation updates are frequent.
fn record_alloc_update(tx: &mut Transaction<'_>, id: &NodeId) {
    let Some(node) = tx.state.node(id).cloned() else { return };
    if node.last_alloc_update_index <= node.last_missed_heartbeat_index {
        tx.put_node(Node { last_alloc_update_index: tx.index, ..Node::clone(&node) });
    }
}

fn merge(tx: &Transaction<'_>, existing: &Allocation, reported: &Allocation) -> Allocation {
    let mut updated = Allocation {
        client_status: reported.client_status,
        client_description: reported.client_description.clone(),
        task_states: reported.task_states.clone(),
        services: services(tx, existing, reported),
        modify_time: if reported.modify_time.is_never() { tx.time } else { reported.modify_time },
        ..existing.clone()
    };
    if reported.network_status.is_some() {
        updated.network_status.clone_from(&reported.network_status);
    }
    if !reported.alloc_states.is_empty() {
        updated.alloc_states.clone_from(&reported.alloc_states);
    }
    if let Some(health) = &reported.deployment_status
        && health.healthy.is_some()
    {
        let stored = updated.deployment_status.get_or_insert_default();
        if stored.healthy != health.healthy {
            *stored = AllocDeploymentStatus {
                healthy: health.healthy,
                timestamp: if health.timestamp.is_never() { tx.time } else { health.timestamp },
                canary: stored.canary,
                modify_index: tx.index,
            };
        }
    }
    merge_service_details(tx, &mut updated, reported);
    merge_handover(tx, &mut updated, reported);
    updated
}

/// Stores the details of the registered services, and marks those that changed as modified. A
/// restarted node reports none until it has resolved the services again.
fn merge_service_details(tx: &Transaction<'_>, alloc: &mut Allocation, reported: &Allocation) {
    let mut stored = std::mem::take(&mut alloc.service_details);
    for service in &mut alloc.services {
        let (old, new) = (stored.remove(&service.id), reported.service_details.get(&service.id));
        if new.is_some_and(|new| old.as_ref() != Some(new)) {
            service.modify_index = tx.index;
        }
        alloc.service_details.extend(new.cloned().or(old).map(|it| (service.id.clone(), it)));
    }
}

/// Applies the transitions of a handover that the node decides.
fn merge_handover(tx: &Transaction<'_>, alloc: &mut Allocation, reported: &Allocation) {
    use HandoverPhase::{Draining, Pulled, Pulling, Switched, Switching};
    let (Some(handover), Some(phase)) = (&mut alloc.handover, reported.handover_phase()) else {
        return;
    };
    if matches!((handover.phase, phase), (Pulling, Pulled) | (Switching, Draining)) {
        handover.phase = phase;
    } else if matches!((handover.phase, phase), (Switching | Draining, Switched)) {
        alloc.handover = None;
        alloc.remove_canary_ports();
        alloc.alloc_modify_index = tx.index;
    }
}

/// Merges the reported services with their stored indexes. A registration deleted by an operator
/// stays deleted while the client keeps reporting it.
fn services(
    tx: &Transaction<'_>,
    existing: &Allocation,
    reported: &Allocation,
) -> Vec<Registration> {
    let with_history = |reported: &Registration| {
        let stored = existing.services.iter().find(|stored| stored.id == reported.id);
        let Some(stored) = stored else {
            return Registration {
                withdrawn: false,
                create_index: tx.index,
                modify_index: tx.index,
                ..reported.clone()
            };
        };
        let same = Registration {
            withdrawn: stored.withdrawn,
            create_index: stored.create_index,
            modify_index: stored.modify_index,
            ..reported.clone()
        };
        if same == *stored { same } else { Registration { modify_index: tx.index, ..same } }
    };
    reported.services.iter().map(with_history).collect()
}

/// Removes a service from the registry until its allocation registers it again.
pub(super) fn withdraw(
    tx: &mut Transaction<'_>,
    id: &AllocId,
    service: &str,
) -> Result<Reply, ApplyError> {
    let unknown = || ApplyError::NotFound("service registration not found".to_owned());
    let mut alloc = tx.state.alloc(id).map(|alloc| Allocation::clone(alloc)).ok_or_else(unknown)?;
    let listed = |stored: &&mut Registration| stored.id == service && !stored.withdrawn;
    let found = alloc.services.iter_mut().find(listed).ok_or_else(unknown)?;
    (found.withdrawn, found.modify_index) = (true, tx.index);
    tx.put_alloc(alloc);
    Ok(Reply::Done)
}

/// Merges desired transitions into allocations. Unset fields keep their values.
pub(super) fn set_transitions(
    tx: &mut Transaction<'_>,
    transitions: &BTreeMap<AllocId, DesiredTransition>,
) {
    for (id, transition) in transitions {
        if let Some(existing) = tx.state.alloc(id).cloned() {
            set_transition(tx, &existing, transition);
        }
    }
}

/// Sets `no_shutdown_delay` on all non-terminal allocations of a job.
pub(super) fn skip_shutdown_delay(tx: &mut Transaction<'_>, key: &JobKey) {
    let live: Vec<Arc<Allocation>> = tx.state.allocs_by_job_non_terminal(key).cloned().collect();
    let no_delay =
        DesiredTransition { no_shutdown_delay: Some(true), ..DesiredTransition::default() };
    for alloc in live {
        set_transition(tx, &alloc, &no_delay);
    }
}

fn set_transition(tx: &mut Transaction<'_>, existing: &Allocation, requested: &DesiredTransition) {
    let stored = &existing.desired_transition;
    let desired_transition = DesiredTransition {
        migrate: requested.migrate.or(stored.migrate),
        reschedule: requested.reschedule.or(stored.reschedule),
        force_reschedule: requested.force_reschedule.or(stored.force_reschedule),
        no_shutdown_delay: requested.no_shutdown_delay.or(stored.no_shutdown_delay),
        migrate_disable_placement: requested
            .migrate_disable_placement
            .or(stored.migrate_disable_placement),
    };
    tx.put_alloc(Allocation {
        desired_transition,
        alloc_modify_index: tx.index,
        modify_time: tx.time,
        ..existing.clone()
    });
}
