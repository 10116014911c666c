//! The server's write operations, one file per resource. Each turns a request into a command.
//! Decisions that depend on the state are made when the command is applied.

mod acl;
pub(crate) mod allocs;
mod auth_methods;
mod claims;
mod config;
mod consul_identity;
pub(crate) mod csi;
pub(crate) mod deployments;
pub(crate) mod dispatch;
pub(crate) mod ephemeral_disk;
mod fencing;
pub(crate) mod host_volumes;
pub(crate) mod identity;
pub(crate) mod jobs;
mod login;
pub(crate) mod node_data;
pub(crate) mod nodes;
pub(crate) mod one_time_tokens;
pub(crate) mod operator;
mod records;
mod reserved_variables;
mod root_keys;
mod rsa_keys;
mod services;
pub(crate) mod simulation;
mod variable_totals;
pub(crate) mod variables;
pub mod vault;
pub(crate) mod volume_claims;

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_model::{EvalId, EvalTrigger, Evaluation, Job, JobKey, NodeId, Timestamp};
use stead_state::State;
use stead_sys::sort::CollectMap as _;

use super::{Server, now};

impl Server {
    /// Creates an evaluation of the current job. Returns `None` if the job does not exist, or is
    /// periodic or parameterized.
    pub(crate) fn job_eval(&self, key: &JobKey, triggered_by: EvalTrigger) -> Option<Evaluation> {
        let state = self.state();
        let job = state.job(key).filter(|job| !job.is_parent())?;
        Some(new_eval(job, triggered_by, now()))
    }

    /// Creates an evaluation for each job with allocations on the node, and for each system job
    /// that could run there.
    pub(crate) fn node_evals(
        state: &State,
        id: &NodeId,
        triggered_by: EvalTrigger,
    ) -> Vec<Evaluation> {
        let Some(node) = state.node(id) else { return Vec::new() };
        let now = now();
        // Include purged jobs, which may still have allocations to stop.
        let present = state.allocs_by_node(id).filter(|alloc| !alloc.is_client_terminal());
        let mut jobs: BTreeMap<JobKey, Arc<Job>> = present
            .filter_map(|alloc| {
                let key = alloc.job_key();
                let job = state.job(&key).or(alloc.job.as_ref())?;
                Some((key, Arc::clone(job)))
            })
            .collect_map();
        let is_system = |job: &&Arc<Job>| {
            matches!(job.kind, stead_model::JobType::System | stead_model::JobType::Sysbatch)
                && !job.is_stopped()
                && !job.is_parent()
                && stead_scheduler::input::in_datacenters(node, &job.datacenters)
        };
        jobs.extend(state.jobs().filter(is_system).map(|job| (job.key(), Arc::clone(job))));
        let eval = |job: &Arc<Job>| {
            let eval = new_eval(job, triggered_by, now);
            Evaluation { node_id: id.clone(), node_modify_index: node.modify_index, ..eval }
        };
        jobs.values().map(eval).collect()
    }
}

/// Creates a pending evaluation of `job`.
fn new_eval(job: &Job, triggered_by: EvalTrigger, now: Timestamp) -> Evaluation {
    Evaluation {
        id: EvalId::from(stead_sys::ids::uuid()),
        namespace: job.namespace.clone(),
        job_id: job.id.clone(),
        priority: job.priority,
        kind: job.kind.as_str().to_owned(),
        triggered_by,
        job_modify_index: job.job_modify_index,
        create_time: now,
        modify_time: now,
        ..Evaluation::default()
    }
}
