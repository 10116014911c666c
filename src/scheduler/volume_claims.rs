//! Restricts each instance of a job to the node that has its host volume data.
//! Pure: no I/O, clock or randomness.

use stead_model::volume_claim::VolumeClaims;
use stead_model::{Job, NodeId, TaskGroup, host_data};

use super::input::Input;

/// Start of the placement failure for a claimed volume. The CLI matches it to print a hint.
pub const CLAIMED_VOLUME: &str = "host volume data is on another node";

/// The only node on which an allocation may be placed.
#[derive(Debug, Clone)]
pub(crate) struct RequiredNode {
    pub(crate) node: NodeId,
    /// Shown in the placement metrics for every other node.
    pub(crate) reason: String,
}

/// Returns the job's stored claims, and those of allocations that started before their node reported
/// its volumes as local.
pub(crate) fn of_job(input: &Input<'_>) -> VolumeClaims {
    let has_volumes = |job: &&Job| job.task_groups.iter().any(|group| !group.volumes.is_empty());
    let Some(job) = input.job.as_deref().filter(has_volumes) else {
        return VolumeClaims::default();
    };
    let mut claims = input.lookup.volume_claims(&VolumeClaims::owner(job));
    for alloc in input.allocs.iter().filter(|alloc| VolumeClaims::concerns(alloc)) {
        if let Some(node) = input.lookup.node(&alloc.node_id) {
            claims.record(alloc, &node);
        }
    }
    claims
}

/// Returns one requirement for each claimed volume that the allocation `name` would write.
pub(crate) fn required_nodes(
    input: &Input<'_>,
    claims: &VolumeClaims,
    job: &Job,
    group: &TaskGroup,
    name: &str,
) -> Vec<RequiredNode> {
    let index = name.rsplit_once('[').and_then(|(_, rest)| rest.strip_suffix(']')?.parse().ok());
    let volumes = host_data::writable_volumes(group).into_iter();
    volumes
        .filter_map(|volume| claims.find(job, &group.name, index.unwrap_or_default(), volume))
        .filter(|claim| claim.is_binding(input.lookup.node(&claim.node_id).as_deref()))
        .map(|claim| RequiredNode {
            node: claim.node_id.clone(),
            reason: format!(
                "{CLAIMED_VOLUME}: `{}` on {} ({})",
                claim.volume,
                claim.node_name,
                claim.node_id.short()
            ),
        })
        .collect()
}
