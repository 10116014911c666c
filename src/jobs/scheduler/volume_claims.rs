//! Restricts each instance of a job to the node that has its host volume data.
//! Pure: no I/O, clock or randomness.

use stead_model::reason::Filter;
use stead_model::volume_claim::{VolumeClaim, VolumeClaims};
use stead_model::volume_use::{VolumeUse, has_volumes};
use stead_model::{Job, NodeId, TaskGroup};

use super::input::Input;

/// Start of the placement failure for a claimed volume. The CLI matches it to print a hint.
pub const CLAIMED_VOLUME: &str = Filter::CLAIMED_VOLUME;

/// Start of the placement failure for a sticky volume that the group has claimed.
pub const STICKY_VOLUME: &str = Filter::STICKY_VOLUME;
/// Start of the placement failure for a Docker named volume that exists elsewhere.
pub const NAMED_VOLUME: &str = Filter::NAMED_VOLUME;
/// Start of the placement failure for a volume that a node lacks, or that the group may not use.
pub const MISSING_VOLUME: &str = Filter::MISSING_VOLUME;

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
    let Some(job) = input.job.as_deref() else { return VolumeClaims::default() };
    let mut claims = input.lookup.volume_claims(&VolumeClaims::owner(job));
    if !job.task_groups.iter().any(has_volumes) {
        return claims;
    }
    for alloc in input.allocs.iter().filter(|alloc| VolumeClaims::concerns(alloc)) {
        if let Some(node) = input.lookup.node(&alloc.node_id) {
            claims.record(alloc, &node);
        }
    }
    claims
}

/// Returns the index in the name of an allocation.
pub(crate) fn instance(name: &str) -> u64 {
    let index = name.rsplit_once('[').and_then(|(_, rest)| rest.strip_suffix(']')?.parse().ok());
    index.unwrap_or_default()
}

/// Returns one requirement for each claimed volume that the allocation `name` would write.
pub(crate) fn required_nodes(
    input: &Input<'_>,
    claims: &VolumeClaims,
    job: &Job,
    group: &TaskGroup,
    name: &str,
) -> Vec<RequiredNode> {
    let index = instance(name);
    let uses = VolumeUse::of_instance(job, group, index);
    let exists = |id: &str| input.lookup.has_host_volume(&job.namespace, id);
    let written = uses.iter().filter(|used| VolumeClaims::applies_to(used));
    [VolumeClaim::MOVED]
        .into_iter()
        .chain(written.map(|used| used.name.as_str()))
        .filter_map(|volume| claims.find(job, &group.name, index, volume))
        .filter(|claim| claim.is_binding(input.lookup.node(&claim.node_id).as_deref(), exists))
        .map(|claim| RequiredNode { node: claim.node_id.clone(), reason: reason(claim) })
        .collect()
}

fn reason(claim: &VolumeClaim) -> String {
    if claim.node_id.is_empty() {
        return "the data is being moved to another node".to_owned();
    }
    let VolumeClaim { volume, node_name, node_id, .. } = claim;
    format!("{CLAIMED_VOLUME}: `{volume}` on {node_name} ({})", node_id.short())
}
