//! Warnings about the CSI volumes of a job. Pure: no I/O, clock or randomness.

use stead_model::csi::{self, Usage};
use stead_model::volume::VolumeRequest;
use stead_model::{Job, JobType, TaskGroup};
use stead_state::State;

/// Maximum number of `per_alloc` volumes that are checked for each `volume` block.
const MAX_INSTANCES: u64 = 256;

/// Returns a warning for each `volume` block that keeps its group from running.
pub(super) fn warnings(job: &Job, state: Option<&State>) -> Vec<String> {
    let mut warnings = Vec::new();
    for group in job.task_groups.iter().filter(|group| group.count > 0) {
        for request in csi::requests(group) {
            let count = u64::try_from(group.count).unwrap_or_default().min(MAX_INSTANCES);
            let mut ids = (0..if request.per_alloc { count } else { 1 })
                .map(|instance| csi::volume_id(request, instance));
            let of_volume = ids.find_map(|id| volume_problem(state?, job, request, &id));
            let problems = of_volume.into_iter().chain(sharing_problem(job, group, request));
            warnings.extend(problems.map(|problem| format!("group {:?}: {problem}", group.name)));
        }
    }
    warnings
}

fn volume_problem(state: &State, job: &Job, request: &VolumeRequest, id: &str) -> Option<String> {
    let Some(volume) = state.csi_volume(&job.namespace, id) else {
        return Some(format!(
            "CSI volume {id:?} does not exist in namespace {:?}, so the group waits for it; hint: \
             run `stead volume create` or `stead volume register`",
            job.namespace
        ));
    };
    if let Some(problem) = volume.missing_capability(Usage::of(request).capability) {
        return Some(format!("{problem}; hint: change the `volume` block, or add the capability"));
    }
    let plugin = state.csi_plugin(&volume.plugin_id);
    let volume = volume.with_status(plugin.as_ref());
    let missing = if volume.nodes_healthy == 0 { "node plugin" } else { "controller" };
    (!volume.schedulable).then(|| {
        format!(
            "CSI plugin {:?} of volume {id:?} has no healthy {missing}, so the group waits for it; \
             hint: run the plugin's jobs, and see `stead plugin status`",
            volume.plugin_id
        )
    })
}

/// Returns the reason why the job's own allocations cannot share the volume, if any.
fn sharing_problem(job: &Job, group: &TaskGroup, request: &VolumeRequest) -> Option<String> {
    let (usage, source) = (Usage::of(request), &request.source);
    let twice = csi::requests(group)
        .filter(|other| other.source == *source && other.per_alloc == request.per_alloc);
    if twice.count() > 1 {
        return Some(format!(
            "two `volume` blocks use CSI volume {source:?}, so the group cannot start; hint: mount \
             one block twice"
        ));
    }
    if !usage.conflicts_with(usage) || request.per_alloc {
        return None;
    }
    let (others, hint) = if job.kind == JobType::System {
        ("the job runs on only one node", "use a multi-node access mode")
    } else if group.count > 1 {
        ("only one instance runs", "set `per_alloc = true`, or `count = 1`")
    } else if !usage.writes() && group.update.as_ref().is_some_and(|update| update.canary > 0) {
        ("a canary cannot be placed", "set `canary = 0`")
    } else {
        return None;
    };
    Some(format!(
        "access mode {} gives CSI volume {source:?} to one allocation, so {others}; hint: {hint}",
        request.access_mode
    ))
}
