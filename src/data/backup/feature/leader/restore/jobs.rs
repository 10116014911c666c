//! Stops and starts the jobs of a restore. Every function can be repeated.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::job::JobStatus;
use stead_model::{Index, Job, JobKey, Node, NodeStatus, Timestamp, container, isolation, project};
use stead_operation::feature::holds::{self, Held, Until};
use stead_operation::feature::jobs::{Groups, edit};
use stead_operation::health::is_broken;
use stead_server::{DeregisterJob, RegisterJob};
use stead_state::State;

use crate::feature::leader::repository::on_node;
use crate::feature::leader::run::Definition;
use crate::feature::{Backups, node};
use crate::local::{inventory, uses};
use crate::manifest::{Item, JobRef};

const START_HINT: &str =
    "hint: to keep the restored data anyway, stop the job and restore its volumes";

/// A job that a restore stops or redefines.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct AffectedJob {
    pub key: JobKey,
    /// The version before the restore, or `None` if the job did not exist.
    pub version: Option<u64>,
    pub was_running: bool,
    /// Whether the job runs after a successful restore.
    pub will_run: bool,
    /// The groups that write no data, and did not work before. They do not decide the verdict.
    #[serde(default)]
    pub broken: BTreeSet<String>,
}

impl AffectedJob {
    pub(super) fn new(state: &State, key: JobKey) -> Self {
        let job = state.job(&key);
        // Starting a completed batch job would run it again.
        let was_running = job.is_some_and(|job| !job.stop && job.status != JobStatus::Dead);
        let will_run = was_running && job.is_some_and(|job| !project::is_one_off(job));
        let broken = job.map(|job| broken_groups(state, job)).unwrap_or_default();
        Self { version: job.map(|job| job.version), key, was_running, will_run, broken }
    }

    /// Returns the groups that must work after the restore.
    fn judged(&self, state: &State) -> Groups {
        let all = state.job(&self.key).into_iter().flat_map(|job| &job.task_groups);
        let names = all.map(|it| it.name.clone()).filter(|it| !self.broken.contains(it));
        let names = if self.broken.is_empty() { BTreeSet::new() } else { names.collect() };
        Groups { job: self.key.clone(), names }
    }

    /// Returns the ways in which the job does not continue as it was.
    pub(super) fn warnings(&self, state: &State) -> Vec<String> {
        if !self.will_run {
            return vec![format!("job {} stays stopped", self.key.id)];
        }
        let job = state.job(&self.key).filter(|job| project::is_project(job));
        let allocs = state.allocs_by_job(&self.key).map(|alloc| &**alloc);
        let mut exited = job.map(|job| container::list(job, allocs)).unwrap_or_default();
        exited.retain(|it| it.state == container::State::Exited && it.hold.is_none());
        let text = "runs again, and may change the restored data";
        exited.iter().map(|it| format!("the exited container {} {text}", it.name)).collect()
    }
}

fn broken_groups(state: &State, job: &Job) -> BTreeSet<String> {
    let all = container::list(job, state.allocs_by_job(&job.key()).map(|alloc| &**alloc));
    let groups = all.iter().filter(|it| is_broken(it)).filter_map(|it| job.group(&it.group));
    let stateless = groups.filter(|it| uses::declared(job, it, 0).iter().all(|it| !it.writes));
    stateless.map(|it| it.name.clone()).collect()
}

/// The name of a replaced item, with the jobs that use it or a path in it, or that can write it
/// through a parent directory. They may be stopped or removed.
pub(super) type Users = (String, BTreeSet<JobRef>);

/// Returns the users of each of the `replaced` items on its node.
pub(super) async fn users(
    cx: &Backups,
    store: &Store,
    replaced: &[(&Arc<Node>, Vec<Item>)],
) -> NodeApiResult<Vec<Users>> {
    let mut found = Vec::new();
    for (node, items) in replaced {
        let mut all = on_node(store, node, node::inventory(cx, node)).await?;
        // The inventory matches a volume by its name, which other nodes may have too.
        for present in all.iter_mut().filter(|it| !it.volume_key.is_empty()) {
            present.jobs.retain(|job| {
                !is_elsewhere(store, &JobKey::new(&job.namespace, job.id.as_str()), node)
            });
        }
        for item in items {
            let is_part = |it: &&Item| {
                item.is_same(it)
                    || (!item.host_path.is_empty()
                        && Path::new(&it.host_path).starts_with(&item.host_path))
            };
            let above = all.iter().filter(|it| is_parent(it, item)).flat_map(Item::writers);
            found.push((
                item.name.clone(),
                all.iter().filter(is_part).flat_map(|it| &it.jobs).chain(above).cloned().collect(),
            ));
        }
    }
    Ok(found)
}

/// Returns those of the users that are running.
pub(super) fn running(state: &State, all: &[Users]) -> Vec<AffectedJob> {
    let jobs: BTreeSet<&JobRef> = all.iter().flat_map(|(_, jobs)| jobs).collect();
    let keys = jobs.into_iter().map(|job| JobKey::new(&job.namespace, job.id.as_str()));
    keys.map(|key| AffectedJob::new(state, key)).filter(|job| job.was_running).collect()
}

/// Returns whether a job has allocations or claims, and all are on other nodes that are up.
fn is_elsewhere(store: &Store, key: &JobKey, node: &Node) -> bool {
    let state = store.0.state();
    let mut places: Vec<_> = store.0.volume_claims(key).into_iter().map(|it| it.node_id).collect();
    for key in state.children(key).map(|child| child.key()).chain([key.clone()]) {
        let live = state.allocs_by_job(&key).filter(|alloc| !alloc.is_client_terminal());
        places.extend(live.map(|alloc| alloc.node_id.clone()));
    }
    !places.is_empty()
        && places.iter().all(|id| {
            *id != node.id && state.node(id).is_some_and(|it| it.status == NodeStatus::Ready)
        })
}

fn is_parent(outer: &Item, inner: &Item) -> bool {
    let path = Path::new(&outer.host_path);
    path.is_absolute()
        && !inventory::is_system(path)
        && Path::new(&inner.host_path).starts_with(path)
}

/// Fails if stopping the jobs would lose data.
pub(super) fn check_stop(store: &Store, jobs: &[AffectedJob]) -> NodeApiResult<()> {
    let state = store.0.state();
    jobs.iter().try_for_each(|job| {
        Groups::all(&job.key)
            .check_stop(&state, "stop the job first, if you want its disk from the backup")
    })
}

/// Holds the jobs, and waits until their tasks have exited. Stops those that will not run again.
pub(super) async fn stop(store: &Store, jobs: &[AffectedJob]) -> NodeApiResult<()> {
    for AffectedJob { key, will_run, .. } in jobs {
        if *will_run {
            holds::hold(store, key, Held::Job, Until::Resumed).await?;
        } else {
            store.0.deregister_job(key, DeregisterJob::default()).await?;
        }
    }
    for AffectedJob { key, .. } in jobs {
        Groups::all(key).await_exit(store).await?;
    }
    Ok(())
}

/// Registers the definition from a backup. It is one of the `jobs`, which [`stop`] has held or stopped.
pub(super) async fn define(
    store: &Store,
    definition: &Definition,
    jobs: &[AffectedJob],
) -> NodeApiResult<()> {
    let Definition { mut job, submission } = definition.clone();
    // It names a version, whose number a job that was purged can reach again.
    job.meta.remove(container::CREATE_META);
    if let Some(current) = store.0.state().job(&job.key()) {
        isolation::carry_over(current, &mut job);
    }
    let stop = !jobs.iter().any(|it| it.will_run && it.key == job.key());
    let job = Job { stop, submit_time: Timestamp::NEVER, ..job };
    let request = RegisterJob { job, submission, ..RegisterJob::default() };
    Ok(store.0.register_job(request).await.map(drop)?)
}

/// Registers a job again if it is stopped.
pub(super) async fn unstop(store: &Store, key: &JobKey) -> NodeApiResult<()> {
    if store.0.state().job(key).is_some_and(|job| !job.stop) {
        return Ok(());
    }
    edit(store, key, None, |job, _| job.stop = false).await
}

/// Starts the jobs, and waits until they are healthy. Only failures after `index` count.
pub(super) async fn start(
    cx: &Backups,
    store: &Store,
    jobs: &[AffectedJob],
    index: Index,
) -> NodeApiResult<()> {
    let jobs: Vec<_> = jobs.iter().filter(|job| job.will_run).collect();
    for AffectedJob { key, .. } in &jobs {
        unstop(store, key).await?;
        holds::resume(store, key).await?;
    }
    let observe = |groups: Groups| async move {
        groups.await_healthy(cx, store, index, None).await.map_err(|error| {
            let (job, cause) = (&groups.job.id, error.text);
            fail(
                error.kind,
                format!("job {job} failed with the restored data: {cause}; {START_HINT}"),
            )
        })
    };
    let observations: Vec<_> = jobs.iter().map(|it| observe(it.judged(&store.0.state()))).collect();
    futures::future::try_join_all(observations).await.map(drop)
}

/// Returns the jobs to their definitions and states before the restore. The release of the lease starts
/// those that are held.
pub(super) async fn revert(store: &Store, jobs: &[AffectedJob]) -> NodeApiResult<()> {
    for AffectedJob { key, version, was_running, .. } in jobs {
        if version.is_none() {
            let purge = DeregisterJob { purge: true, ..DeregisterJob::default() };
            store.0.deregister_job(key, purge).await?;
        } else if store.0.state().job(key).is_some_and(|it| it.stop || Some(it.version) != *version)
        {
            edit(store, key, *version, |job, _| {
                job.stop = !was_running || project::is_one_off(job);
            })
            .await?;
        }
    }
    Ok(())
}
