//! Canaries that would write the data of the running version. Pure: no I/O, clock or randomness.

use stead_model::handover::OVERLAP_META;
use stead_model::{Job, JobType, TaskGroup, job_meta};
use stead_scheduler::canary_data::shared_by_versions;

/// Describes the problem of a group, and returns whether it is only a warning.
fn problem(job: &Job, group: &TaskGroup) -> Option<(String, bool)> {
    // The canary of a system job takes the place of the old allocation.
    group.update.as_ref().filter(|update| update.canary > 0 && job.kind == JobType::Service)?;
    let shared = shared_by_versions(job, group)?;
    let text = format!(
        "group {:?}: a canary would write {} while the previous version does",
        group.name, shared.name
    );
    let is_explicit = job_meta::overlap(job, group).is_set();
    let remedy = match shared.prohibition {
        Some(cause) => format!("but {cause}, so no canary is placed; hint: set `canary = 0`"),
        None if is_explicit => return None,
        None if !shared.is_certain => {
            let text = format!(
                "group {:?}: a canary and the previous version can both write {}; hint: mount it \
                 read-only, set `canary = 0`, or allow it with `meta {{ {OVERLAP_META} = \"true\" }}`",
                group.name, shared.name
            );
            return Some((text, true));
        }
        None => format!(
            "which can corrupt the data; hint: set `canary = 0`, or `meta {{ {OVERLAP_META} = \
             \"true\" }}` if the program supports two writers"
        ),
    };
    Some((format!("{text}, {remedy}"), false))
}

pub(crate) fn warnings(job: &Job) -> impl Iterator<Item = String> {
    job.task_groups.iter().filter_map(|group| Some(problem(job, group)?.0))
}

/// Returns the reasons for which a new installation refuses the job. A problem that its `stored`
/// version already has stays a warning, because the server may have joined an older cluster.
pub fn errors(job: &Job, stored: Option<&Job>) -> Vec<String> {
    let error = |group: &TaskGroup| {
        let found = problem(job, group).filter(|(_, is_warning)| !is_warning)?;
        let known = stored.and_then(|stored| problem(stored, stored.group(&group.name)?));
        (known.as_ref() != Some(&found)).then_some(found.0)
    };
    job.task_groups.iter().filter_map(error).collect()
}
