//! The mounts in the definitions of jobs, which the leader sends with its requests to a node.

use stead_http::node_api::NodeApiResult;
use stead_model::host_image::HOST_PATHS_ATTRIBUTE;
use stead_model::{Job, Node, project};

use crate::feature::Backups;
use crate::feature::leader::{former, project_files};
use crate::local::uses::{self, Source, Use};
use crate::options::Purpose;
use crate::placement::may_have_binds;

/// Returns the mounts of all jobs that may have data on `node`, and the files of projects.
pub(super) fn declared(cx: &Backups, node: &Node) -> Vec<Use> {
    declared_for(cx, node, Purpose::Backup, None)
}

/// Like [`declared`], with the mounts of removed jobs. A job that exists decides on a shared source.
pub(super) fn with_former(cx: &Backups, node: &Node) -> NodeApiResult<Vec<Use>> {
    let (current, mut former) = (declared(cx, node), former::uses(&cx.store()?, node)?);
    for old in &mut former {
        let mut users =
            current.iter().filter(|it| it.source == old.source && (it.writes || !old.writes));
        if let Some(Use { target, options, .. }) = users.next() {
            (old.target, old.options) = (target.clone(), options.clone());
        }
    }
    Ok([current, former].concat())
}

/// Returns the mounts for a snapshot, with those of the `admitted` jobs, whose exclusions prevail.
pub(super) fn for_snapshot(cx: &Backups, node: &Node, admitted: &[Job]) -> Vec<Use> {
    let [mut stored, new] =
        [None, Some(admitted)].map(|jobs| declared_for(cx, node, Purpose::Snapshot, jobs));
    uses::adopt_options(&mut stored, &new);
    [new, stored].concat()
}

/// Like [`declared`], with the options that apply to `purpose`. `jobs` replace the stored ones.
fn declared_for(cx: &Backups, node: &Node, purpose: Purpose, jobs: Option<&[Job]>) -> Vec<Use> {
    let Some(server) = &cx.server else { return Vec::new() };
    let store = stead_feature::Store(server.clone());
    let (state, mut all) = (server.state(), Vec::new());
    let jobs: Vec<&Job> = match jobs {
        Some(jobs) => jobs.iter().collect(),
        None => state.jobs().map(AsRef::as_ref).collect(),
    };
    // A one-off container never starts again, and its node reports it while it runs.
    for job in jobs.into_iter().filter(|job| job.parent_id.is_empty() && !project::is_one_off(job))
    {
        let is_here = |group| may_have_binds(&state, job, group, node);
        if purpose == Purpose::Backup {
            // The files are on the host on which `compose up` ran, which may be any node.
            let may_be_here = job.task_groups.iter().any(is_here);
            let files = project_files::uses(&store, job).into_iter();
            all.extend(files.filter(|it| may_be_here || matches!(it.source, Source::Path(_))));
        }
        for group in &job.task_groups {
            let may_be_here = is_here(group);
            let may_bind = node.attributes.contains_key(HOST_PATHS_ATTRIBUTE)
                || group.tasks.iter().any(project::may_mount_host_paths);
            let mut of_group: Vec<Use> = Vec::new();
            let runs_here = state.allocs_by_node_non_terminal(&node.id).any(|it| {
                let owner = it.job.as_deref().map(uses::owner);
                it.task_group == group.name && owner == Some(uses::owner(job))
            });
            let instances = stead_inventory::instances(group);
            for used in instances.flat_map(|index| uses::of_instance(job, group, index, purpose)) {
                let applies = match &used.source {
                    Source::Block(_) | Source::Named(_) => true,
                    Source::Path(_) => may_be_here && may_bind,
                    // The node reports the expanded path.
                    Source::Unsupported { reason, .. } if reason == uses::VARIABLE => {
                        may_be_here && may_bind && !runs_here
                    }
                    Source::Unsupported { .. } => may_be_here,
                };
                if applies && !of_group.contains(&used) {
                    of_group.push(used);
                }
            }
            all.append(&mut of_group);
        }
    }
    all
}
