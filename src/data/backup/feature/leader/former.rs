//! Remembers the mounts of each job, so that its data stays in the backups, with its exclusions,
//! after `compose down`, a purge or garbage collection.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use stead_feature::Store;
use stead_feature::feed::pause_after;
use stead_http::node_api::NodeApiResult;
use stead_model::host_image::HOST_PATHS_ATTRIBUTE;
use stead_model::{Job, JobKey, JobType, Node, project};
use stead_state::{Table, Topic};
use stead_sys::clock;

use super::project_files;
use super::records::SETTINGS;
use crate::feature::Backups;
use crate::local::uses::{self, Source, Use};
use crate::manifest::{JobRef, Manifest};
use crate::options::Purpose;
use crate::placement;

const RECORDS: &str = "backup/mounts/";

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Mounts {
    job: JobRef,
    /// ID of the node to which the job is tied.
    node: Option<String>,
    /// Whether the job can mount host paths on any node.
    may_bind: bool,
    uses: Vec<Use>,
    /// The job's `job_modify_index`.
    index: u64,
}

/// Records the mounts of each new version of a job. Without backups, it records only those of a
/// stopped job with host paths, which a move of the server needs after garbage collection.
pub(super) async fn follow(cx: &Backups, store: &Store) {
    let (stop, mut recorded) = (cx.tasks.stop_token(), BTreeMap::<JobKey, u64>::new());
    while !stop.is_cancelled() {
        let (settings, has_backups) = (store.changes(), store.contains(SETTINGS));
        let is_wanted = |job: &Job| {
            has_backups || (job.stop && stead_inventory::of_job(job).any(|it| it.is_host_path()))
        };
        let (changes, started) =
            (store.0.watch().wait_for(&[Topic::Table(Table::Jobs)]), clock::monotonic());
        let state = store.0.state();
        let jobs: Vec<_> =
            state.jobs().filter(|it| is_wanted(it) && is_lasting(it)).cloned().collect();
        drop(state);
        let pause = pause_after(started.elapsed());
        for job in jobs.iter().filter(|it| recorded.get(&it.key()) != Some(&it.job_modify_index)) {
            Box::pin(remember(store, job)).await;
        }
        recorded = jobs.into_iter().map(|job| (job.key(), job.job_modify_index)).collect();
        tokio::time::sleep(pause).await;
        tokio::select! {
            () = changes.changed() => {}
            () = settings.changed(), if !has_backups => {}
        }
    }
}

/// A job that runs once does not own the data that it works on.
fn is_lasting(job: &Job) -> bool {
    let is_service = matches!(job.kind, JobType::Service | JobType::System) || job.is_parent();
    (is_service || project::is_project(job))
        && job.parent_id.is_empty()
        && !project::is_one_off(job)
}

/// Updates the record of a job. After a failure, each backup retries.
pub(super) async fn remember(store: &Store, job: &Job) {
    let mut new = Mounts {
        job: uses::owner(job),
        node: placement::tied_node(job).map(str::to_owned),
        uses: project_files::uses(store, job),
        index: job.job_modify_index,
        ..Mounts::default()
    };
    for group in &job.task_groups {
        new.may_bind |= group.tasks.iter().any(project::may_mount_host_paths);
        let instances = stead_inventory::instances(group);
        for used in
            instances.flat_map(|index| uses::of_instance(job, group, index, Purpose::Backup))
        {
            if !matches!(used.source, Source::Unsupported { .. }) && !new.uses.contains(&used) {
                new.uses.push(used);
            }
        }
    }
    let path = format!("{RECORDS}{:x}", Sha256::digest(format!("{}/{}", job.namespace, job.id)));
    let old: Mounts = store.get(&path).ok().flatten().unwrap_or_default();
    if is_lasting(job)
        && (old.uses != new.uses || old.node != new.node || old.may_bind != new.may_bind)
        && let Err(error) = store.put(&path, &new).await
    {
        tracing::warn!(job = %job.id, %error, "failed to record the mounts of a job for backups");
    }
}

/// Returns the records of the jobs that no longer exist.
fn removed(store: &Store) -> NodeApiResult<BTreeMap<String, Mounts>> {
    let (mut all, state) = (store.list::<Mounts>(RECORDS)?, store.0.state());
    all.retain(|_, it| state.job(&JobKey::new(&it.job.namespace, it.job.id.as_str())).is_none());
    Ok(all)
}

/// Returns the mounts of the removed jobs that may have left data on `node`.
pub(crate) fn uses(store: &Store, node: &Node) -> NodeApiResult<Vec<Use>> {
    let mut found = Vec::new();
    for Mounts { node: tied, may_bind, uses, .. } in removed(store)?.into_values() {
        let may_bind = may_bind || node.attributes.contains_key(HOST_PATHS_ATTRIBUTE);
        let is_allowed = |it: &Use| {
            may_bind || it.task == uses::PROJECT_FILES || !matches!(it.source, Source::Path(_))
        };
        // The data of a retired node has moved with its server.
        let is_gone = |id: &str| store.0.state().node(&id.into()).is_none();
        if tied.is_none_or(|id| id == node.id.as_str() || is_gone(&id)) {
            found.extend(uses.into_iter().filter(is_allowed));
        }
    }
    Ok(found)
}

/// Deletes the records of the removed jobs of which a complete backup has found no data.
pub(super) async fn expire(store: &Store, backup: &Manifest) -> NodeApiResult<()> {
    let has_all_nodes =
        backup.is_complete() && store.0.state().nodes().all(|it| placement::is_alive(it));
    for (path, Mounts { job, index, .. }) in removed(store)? {
        if has_all_nodes
            && index < backup.index
            && !backup.items.iter().any(|it| it.jobs.contains(&job))
        {
            store.delete(&path).await?;
        }
    }
    Ok(())
}

/// Ends the backups of a host path that only removed jobs have mounted.
pub(super) async fn forget(store: &Store, host_path: &Path) -> NodeApiResult<()> {
    let source = Source::Path(host_path.to_owned());
    for (path, mut mounts) in removed(store)? {
        if mounts.uses.extract_if(.., |it| it.source == source).count() > 0 {
            store.put(&path, &mounts).await?;
        }
    }
    Ok(())
}
