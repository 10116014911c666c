//! Applies garbage collection. The leader selected the rows from an older snapshot, so they are
//! checked again.

use std::collections::BTreeSet;

use stead_model::node::Eligibility;
use stead_model::{AllocId, DeploymentId, EvalId, JobKey, JobStatus, NodeId, NodeStatus};

use super::transaction::Transaction;
use super::{job, status, version};

/// Deletes the given allocations if they are terminal.
pub(super) fn allocs(tx: &mut Transaction<'_>, ids: &[AllocId]) {
    let mut jobs = BTreeSet::new();
    for id in ids {
        let is_terminal = tx.state.alloc(id).is_some_and(|alloc| alloc.is_terminal());
        if is_terminal && let Some(alloc) = tx.remove_alloc(id) {
            jobs.insert(alloc.job_key());
        }
    }
    for key in jobs {
        // Drop job versions that only these allocations referenced.
        version::prune(tx, &key);
        status::refresh_after_collection(tx, &key);
    }
}

/// Deletes evaluations in any status, because an operator may delete pending ones.
pub(super) fn evals(tx: &mut Transaction<'_>, ids: &[EvalId]) {
    let mut jobs = BTreeSet::new();
    for id in ids {
        if let Some(eval) = tx.remove_eval(id) {
            jobs.insert(eval.job_key());
        }
    }
    for key in jobs {
        status::refresh_after_collection(tx, &key);
    }
}

/// Deletes deployments that are terminal, jobs that are still dead, and nodes that are still not
/// ready and have no live allocations.
pub(super) fn deployments_jobs_and_nodes(
    tx: &mut Transaction<'_>,
    finished: &[DeploymentId],
    dead: &[JobKey],
    down: &[NodeId],
) {
    deployments(tx, finished);
    jobs(tx, dead);
    nodes(tx, down);
}

fn deployments(tx: &mut Transaction<'_>, ids: &[DeploymentId]) {
    for id in ids {
        if tx.state.deployment(id).is_some_and(|deployment| !deployment.is_active()) {
            tx.remove_deployment(id);
        }
    }
}

fn jobs(tx: &mut Transaction<'_>, keys: &[JobKey]) {
    for key in keys {
        if tx.state.job(key).is_some_and(|job| job.status == JobStatus::Dead) {
            job::remove(tx, key);
        }
    }
}

fn nodes(tx: &mut Transaction<'_>, ids: &[NodeId]) {
    for id in ids {
        let is_idle = tx.state.allocs_by_node_non_terminal(id).next().is_none();
        // An older server applies this too, and knows nothing of failed disks.
        let is_not_ready = tx.state.node(id).is_some_and(|it| {
            it.status != NodeStatus::Ready
                || it.drain_strategy.is_some()
                || it.scheduling_eligibility != Eligibility::Eligible
        });
        if is_idle && is_not_ready {
            tx.remove_node(id);
        }
    }
}
