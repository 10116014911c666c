//! The instances and allocations of a failover. Every function can be repeated.

use std::collections::BTreeSet;
use std::sync::Arc;

use stead_client::fence::needs_lease;
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::fencing::DISK_FAULT;
use stead_model::volume_claim::VolumeClaim;
use stead_model::{
    Allocation, ClientStatus, DeploymentStatus, DesiredStatus, Index, Job, JobKey, JobType, NodeId,
    Plan,
};
use stead_operation::feature::jobs::edit;
use stead_server::RegisterJob;
use stead_state::{Operation, State};

use super::entry::Entry;
use crate::feature::fence;
use crate::feature::journal::{Instance, Item, Journal};
use crate::feature::leader::{jobs, users};

const DESCRIPTION: &str = "alloc was replaced by a failover";

/// Updates which instances must run, because the jobs may have changed since the copy.
pub(super) fn refresh(store: &Store, plan: &mut Journal) {
    let state = store.0.state();
    for instance in &mut plan.instances {
        let located = state.job(&instance.job).map(|job| users::locate(&state, job, &[]));
        let mut current = located.into_iter().flatten().map(|it| it.instance);
        instance.should_run = current
            .any(|it| it.should_run && it.group == instance.group && it.index == instance.index);
    }
}

fn claims(store: &Store, instance: &Instance) -> Vec<VolumeClaim> {
    let mut all = store.0.volume_claims(&instance.job);
    all.retain(|it| {
        it.group == instance.group && it.instance == instance.index && !it.node_id.is_empty()
    });
    all
}

/// Returns the nodes that have the data, according to the claims and the records of the volumes.
pub(super) fn claimed_nodes(store: &Store, plan: &Journal) -> BTreeSet<NodeId> {
    let state = store.0.state();
    let volumes = plan.items.iter().filter_map(Item::volume);
    let recorded = volumes.filter_map(|it| state.host_volume(&it.namespace, &it.id));
    let claimed = plan.instances.iter().flat_map(|instance| claims(store, instance));
    recorded.map(|it| it.node_id).chain(claimed.map(|it| it.node_id)).collect()
}

/// Returns the allocations that have replaced lost ones on other nodes, without their data. That
/// happens after an operator has released their claims.
pub(super) fn strays<'a>(state: &'a State, plan: &Journal) -> Vec<&'a Arc<Allocation>> {
    let all = plan.instances.iter().flat_map(|instance| jobs::allocs(state, instance));
    // A task that an earlier failover has killed cannot exit while its disk hangs.
    let hangs = |it: &Allocation| {
        it.is_server_terminal() && fence::has_flag(state, &it.node_id, DISK_FAULT)
    };
    all.filter(|it| it.node_id != plan.source && !it.is_client_terminal() && !hangs(it)).collect()
}

/// Returns whether the source has an allocation under a fencing lease.
pub(super) fn has_fenced(state: &State, plan: &Journal) -> bool {
    let mut all = plan.instances.iter().flat_map(|instance| jobs::allocs(state, instance));
    all.any(|it| it.node_id == plan.source && needs_lease(it))
}

/// Stops the source's allocations without its help. The node may not be marked down yet.
pub(super) async fn give_up(store: &Store, plan: &Journal) -> NodeApiResult<()> {
    let state = store.0.state();
    let mut change = Plan { snapshot_index: state.index(), ..Plan::default() };
    for alloc in plan.instances.iter().flat_map(|instance| jobs::allocs(&state, instance)) {
        // The replacement of a failed service would wait for its reschedule delay.
        let awaits_delay = alloc.client_status == ClientStatus::Failed
            && !alloc.is_server_terminal()
            && alloc.job.as_ref().is_some_and(|job| job.kind == JobType::Service);
        if awaits_delay || (alloc.node_id == plan.source && !alloc.is_client_terminal()) {
            change.node_update.entry(alloc.node_id.clone()).or_default().push(Allocation {
                desired_status: DesiredStatus::Stop,
                desired_description: DESCRIPTION.to_owned(),
                client_status: if awaits_delay { ClientStatus::Failed } else { ClientStatus::Lost },
                ..alloc.detached()
            });
        }
    }
    if change.is_no_op() {
        return Ok(());
    }
    let change = Operation::ApplyPlan {
        plan: Box::new(change),
        preemption_evals: Vec::new(),
        on_full: Vec::new(),
    };
    Ok(store.0.propose(change).await.map(drop)?)
}

/// Returns the version that a job had at `index`, unless it was stopped.
pub(super) fn version_at(state: &State, key: &JobKey, index: Index) -> Option<u64> {
    let earlier = state.job_versions(key).into_iter().filter(|it| it.job_modify_index <= index);
    earlier.max_by_key(|it| it.version).filter(|it| !it.stop).map(|it| it.version)
}

/// Gives the jobs that a cancelled operation has left stopped the definition that wrote the copy.
pub(super) async fn restart(store: &Store, entry: &Entry) -> NodeApiResult<()> {
    for key in &entry.interrupted {
        let state = store.0.state();
        let version = version_at(&state, key, entry.revision);
        let is_stopped = state
            .job(key)
            .is_some_and(|job| job.stop && (job.kind == JobType::Service || job.is_parent()));
        if is_stopped && version.is_some() {
            edit(store, key, version, |job, _| job.stop = false).await?;
        }
    }
    Ok(())
}

/// Runs the jobs again whose deployment has failed, because the scheduler places nothing for them.
pub(super) async fn revive(store: &Store, plan: &Journal) -> NodeApiResult<()> {
    for key in plan.jobs() {
        let state = store.0.state();
        let Some((job, deployment)) = state.job(&key).zip(state.latest_deployment(&key)) else {
            continue;
        };
        if !job.stop
            && deployment.status == DeploymentStatus::Failed
            && deployment.job_version == job.version
        {
            let request = RegisterJob {
                job: Job::clone(job),
                enforce_index: Some(job.job_modify_index),
                ..RegisterJob::default()
            };
            store.0.register_job(request).await?;
        }
    }
    Ok(())
}
