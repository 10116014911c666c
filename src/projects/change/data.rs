//! The data of an app on its nodes, and the other apps that use it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use stead_backup::feature::node::change::{self as remote, Extent, Mount};
use stead_backup::local::contents::Database;
use stead_backup::local::uses::{self, Source};
use stead_backup::manifest::{Item, JobRef};
use stead_compose::convert::Options;
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::{Job, NodeId, NodeStatus, Task, TaskGroup, project};
use stead_operation::LeasedVolume;
use stead_plan::store::{Effect, StoreLine};
use stead_view::TrashEntry;

use crate::code::NODE_TIMEOUT;
use crate::journal::{Data, Scope};
use crate::{Changes, node};

/// Data that a job can write.
#[derive(Debug)]
pub(crate) struct Volume {
    pub(crate) node: NodeId,
    pub(crate) store: remote::Store,
    owner: JobRef,
}

impl Data {
    pub(crate) fn exists(&self) -> bool {
        !self.own.is_empty() || !self.shared.is_empty()
    }

    /// Adds a volume that goes back with the job in `scope`.
    pub(crate) fn add_own(&mut self, scope: &mut Scope, volume: &Volume) {
        let Item { namespace, name, host_path, .. } = volume.store.item.clone();
        let paths = self.own.entry(volume.node.clone()).or_default();
        paths.extend((!paths.contains(&host_path)).then(|| host_path.clone()));
        self.locked.insert(LeasedVolume { namespace, name });
        scope.paths.insert(host_path);
        scope.halted.extend(volume.users().map(str::to_owned));
    }

    pub(crate) fn add_shared(&mut self, volume: &Volume) {
        let Item { name, host_path, .. } = volume.store.item.clone();
        self.shared.entry(volume.node.clone()).or_default().push(host_path);
        self.shared_names.insert(name);
    }
}

/// Returns the nodes that have the data of a job.
pub(crate) fn nodes(store: &Store, job: &Job) -> BTreeSet<NodeId> {
    let (state, key) = (store.0.state(), job.key());
    let allocs = state
        .allocs_by_job(&key)
        .filter(|it| !it.is_server_terminal() && it.next_allocation.is_empty());
    let claims = store.0.volume_claims(&key).into_iter().map(|claim| claim.node_id);
    // The next run of a periodic or parameterized job can be on any node.
    let ready = state.nodes().filter(|node| job.is_parent() && node.status == NodeStatus::Ready);
    let tied = project::is_project(job).then(|| Options::of_job(job).node).flatten();
    let candidates: [BTreeSet<NodeId>; 3] = [
        allocs.map(|alloc| alloc.node_id.clone()).collect(),
        claims
            .chain(ready.map(|node| node.id.clone()))
            .filter(|id| state.node(id).is_some())
            .collect(),
        tied.into_iter().map(NodeId::from).collect(),
    ];
    candidates.into_iter().find(|nodes| !nodes.is_empty()).unwrap_or_default()
}

/// Returns the data that any task of `job` can write, in the stored version or in this one.
pub(crate) async fn written(
    cx: &Changes,
    store: &Store,
    job: &Job,
    nodes: &BTreeSet<NodeId>,
) -> NodeApiResult<Vec<Volume>> {
    let mut found = Vec::new();
    for id in nodes {
        let stores = remote::stores(&cx.backups, &node(store, id)?, job).await?;
        found.extend(stores.into_iter().map(|it| Volume::new(id.clone(), it, job)));
    }
    Ok(found)
}

/// Returns [`stead_plan::compare::Facts::directories`], as far as the nodes respond.
pub(crate) async fn directories(cx: &Changes, store: &Store, job: &Job) -> BTreeSet<PathBuf> {
    let nodes = nodes(store, job);
    let listed = tokio::time::timeout(NODE_TIMEOUT, written(cx, store, job, &nodes)).await;
    let volumes = listed.into_iter().flatten().flatten().filter(|it| {
        // A container runtime creates an empty directory in place of a missing file.
        let has_files = it.store.contents.is_some_and(|it| it.bytes > 0);
        it.database().is_some() || (has_files && !it.store.item.is_file)
    });
    volumes.map(|it| it.name().into()).collect()
}

/// Returns the sources of the writable mounts in the definition of a job.
pub(crate) fn declared(job: &Job) -> Vec<Source> {
    let all = job.task_groups.iter().flat_map(|group| uses::declared(job, group, 0));
    all.filter(|it| it.writes).map(|it| it.source).collect()
}

pub(crate) fn is_one_off(user: &JobRef) -> bool {
    user.id.contains(project::ONE_OFF_INFIX)
}

/// Returns the task of `job` that has a mount.
pub(crate) fn task_of<'a>(job: &'a Job, mount: &Mount) -> Option<(&'a TaskGroup, &'a Task)> {
    let group = job.group(&mount.group)?;
    Some((group, group.task(&mount.task)?))
}

/// Whether a task would be disturbed by a replacement of the data. One that only reads a parent is not.
fn is_use(mount: &Mount) -> bool {
    mount.writes || mount.extent != Extent::Parent
}

impl Volume {
    pub(crate) fn new(node: NodeId, store: remote::Store, job: &Job) -> Self {
        Self { node, store, owner: uses::owner(job) }
    }

    /// Describes data in the trash that `job` cannot write now, such as a deleted volume.
    pub(crate) fn of_entry(entry: &TrashEntry, job: &Job) -> Self {
        let TrashEntry { name, namespace, host_path, node_id, .. } = entry.clone();
        let mount = |group: &TaskGroup| Mount {
            job: uses::owner(job),
            group: group.name.clone(),
            task: String::new(),
            source: Source::Path(host_path.as_str().into()),
            target: "".into(),
            writes: true,
            extent: Extent::Whole,
            is_excluded: false,
        };
        let mounts = job.task_groups.iter().map(mount).collect();
        let item = Item { name, namespace, host_path, ..Item::default() };
        let store = remote::Store { item, mounts, ..remote::Store::default() };
        Self::new(node_id.into(), store, job)
    }

    pub(crate) fn name(&self) -> &str {
        &self.store.item.name
    }

    pub(crate) fn database(&self) -> Option<Database> {
        self.store.contents?.database
    }

    pub(crate) fn may_have_database(&self) -> bool {
        self.store.contents.is_none_or(|it| it.database.is_some())
    }

    /// Returns the job's mounts that write all of it.
    pub(crate) fn writers(&self) -> impl Iterator<Item = &Mount> {
        let mounts = self.store.mounts.iter();
        mounts.filter(|it| it.job == self.owner && it.writes && it.extent == Extent::Whole)
    }

    /// Returns the groups of the job that use it.
    pub(crate) fn users(&self) -> impl Iterator<Item = &str> {
        let own = self.store.mounts.iter().filter(|it| it.job == self.owner);
        own.filter(|it| is_use(it)).map(|it| it.group.as_str())
    }

    /// Returns the mounts of other jobs.
    pub(crate) fn foreign(&self) -> impl Iterator<Item = &Mount> {
        self.store.mounts.iter().filter(|it| it.job != self.owner)
    }

    /// Returns another job that uses it, and a container of `compose run` only for lack of one.
    pub(crate) fn other_user(&self) -> Option<&JobRef> {
        let others = self.foreign().filter(|it| is_use(it)).map(|it| &it.job);
        others.min_by_key(|it| is_one_off(it))
    }

    /// Whether another app uses it, or reads it as a part of a library. A backup tool or a file browser
    /// also reads a parent of an app's volumes, its directory and its databases, which stay its own.
    pub(crate) fn is_shared(&self, job: &Job) -> bool {
        let Item { host_path, volume_key, namespace, .. } = &self.store.item;
        let is_private = !volume_key.is_empty()
            || !namespace.is_empty()
            || self.database().is_some()
            || project::directory(job).is_some_and(|it| Path::new(host_path).starts_with(it));
        self.other_user().is_some() || (!is_private && self.foreign().next().is_some())
    }

    pub(crate) fn line(&self, effect: Effect) -> StoreLine {
        let contents = self.store.contents;
        StoreLine {
            bytes: contents.map(|it| it.bytes),
            is_larger: contents.is_some_and(|it| it.is_partial),
            ..StoreLine::new(self.name(), effect)
        }
    }
}
