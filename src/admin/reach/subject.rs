//! Selects the tasks to examine, and reads their access from their definitions.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use stead_driver::reach::{Access, Grant, Storage};
use stead_model::bind_mount::bind_mounts;
use stead_model::task_network::TaskNetwork;
use stead_model::user_namespace::{Decision, Status, decide};
use stead_model::{Allocation, Job, Node, Task, TaskGroup, host_volume, project};
use stead_server::secrets::implicit_acl;
use stead_state::State;

/// A job with its periodic, dispatched and one-off runs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct App {
    pub(crate) namespace: String,
    pub(crate) id: String,
}

/// The facts about a task that its node corrects and completes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Facts {
    pub(crate) alloc: String,
    pub(crate) task: String,
    pub(crate) access: Access,
    /// Whether `access` was read from the running task.
    pub(crate) is_observed: bool,
    /// Whether the node has started the task. Only then may it search the task's paths, because a
    /// job can name paths that the node refuses to mount.
    pub(crate) has_started: bool,
    /// The sockets in its host paths.
    pub(crate) sockets: BTreeSet<PathBuf>,
    /// The node's data directory.
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) gaps: Vec<String>,
}

/// One instance of a task.
pub(crate) struct Subject {
    pub(crate) app: App,
    /// A stand-in without an ID if the group has no allocation.
    pub(crate) alloc: Arc<Allocation>,
    pub(crate) node: Option<Arc<Node>>,
    pub(crate) facts: Facts,
}

impl Subject {
    pub(crate) fn definition(&self) -> Option<(&Job, &TaskGroup, &Task)> {
        let group = self.alloc.group()?;
        Some((self.alloc.job.as_deref()?, group, group.task(&self.facts.task)?))
    }

    pub(crate) fn has(&self, grant: &Grant) -> bool {
        self.facts.access.grants.contains(grant)
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.alloc.id.is_empty() && self.alloc.job.as_deref().is_none_or(Job::is_stopped)
    }
}

fn app_id(job: &Job) -> &str {
    let project = job.id.split_once(project::ONE_OFF_INFIX).filter(|_| project::is_one_off(job));
    project.map_or_else(|| implicit_acl::owner(job), |(name, _)| name)
}

/// Returns the job's allocations that may have processes, and a stand-in for each other group.
fn instances(state: &State, job: &Arc<Job>) -> Vec<Arc<Allocation>> {
    let all: Vec<_> = state.allocs_by_job(&job.key()).collect();
    let live = all.iter().copied().filter(|it| !it.is_client_terminal() && it.job.is_some());
    let mut found: Vec<Arc<Allocation>> = live.cloned().collect();
    for group in job.task_groups.iter().filter(|_| app_id(job) == job.id) {
        if found.iter().all(|it| it.task_group != group.name) {
            let past = all.iter().filter(|it| it.task_group == group.name);
            let last = past.max_by_key(|it| it.create_index);
            found.push(Arc::new(Allocation {
                namespace: job.namespace.clone(),
                node_id: last.map(|it| it.node_id.clone()).unwrap_or_default(),
                job: Some(Arc::clone(job)),
                task_group: group.name.clone(),
                ..Allocation::default()
            }));
        }
    }
    found
}

/// Returns the tasks of all apps, or `None` if there are more than `limit`.
pub(crate) fn all(state: &State, limit: usize) -> Option<Vec<Subject>> {
    let mut found = Vec::new();
    for job in state.jobs() {
        let app = App { namespace: job.namespace.clone(), id: app_id(job).to_owned() };
        for alloc in instances(state, job) {
            let (Some(job), Some(group)) = (alloc.job.as_deref(), alloc.group()) else { continue };
            let node = state.node(&alloc.node_id);
            for task in group.tasks.iter().filter(|task| !task.is_built_in()) {
                let mut facts = declared(&alloc, job, group, task);
                add_host_volumes(state, &alloc, task, &mut facts.access.storage);
                let (app, alloc, node) = (app.clone(), Arc::clone(&alloc), node.cloned());
                found.push(Subject { app, alloc, node, facts });
                if found.len() > limit {
                    return None;
                }
            }
        }
    }
    Some(found)
}

fn declared(alloc: &Allocation, job: &Job, group: &TaskGroup, task: &Task) -> Facts {
    let (config, mut gaps) = (task.config.clone().unwrap_or_default(), Vec::new());
    let mut access = Access::of_config(&task.driver, &config).unwrap_or_else(|| {
        gaps.push("the options of a task cannot be read until it runs".to_owned());
        Access::default()
    });
    for mount in bind_mounts(&config) {
        // The driver takes such a source for a path in the task's directory.
        if mount.source.starts_with("${") {
            access.storage.push(Storage::at(mount.source, mount.read_only));
        }
    }
    let last = alloc.task_states.get(&task.name);
    let has_started = last.is_some_and(|it| it.started_at.0 > 0);
    let user = task.user.split(':').next().unwrap_or_default();
    let defaults_to_root = task.is_container() || task.is_unconfined();
    if last.is_some_and(Status::is_active)
        || (!has_started && matches!(decide(job, group, task), Decision::Required))
    {
        access.grants.insert(Grant::UserNamespace);
    } else if matches!(user, "0" | "root")
        || user.contains("${")
        || (user.is_empty() && defaults_to_root)
    {
        access.grants.insert(Grant::HostRoot);
    }
    if group.task_network(task) == TaskNetwork::Host {
        access.grants.insert(Grant::HostNetwork);
    }
    access.grants.extend(task.is_unconfined().then_some(Grant::NoContainer));
    access.grants.extend(task.resources.devices.iter().map(|it| Grant::Device(it.name.clone())));
    let (alloc, task) = (alloc.id.to_string(), task.name.clone());
    Facts { alloc, task, access, has_started, gaps, ..Facts::default() }
}

/// Adds the paths of volumes on the allocation's node, or on every node if it has none.
fn add_host_volumes(state: &State, alloc: &Allocation, task: &Task, storage: &mut Vec<Storage>) {
    let find = |name: &str| {
        let nodes = state.nodes().filter(|it| alloc.node_id.is_empty() || it.id == alloc.node_id);
        let found =
            nodes.filter_map(|it| host_volume::resolve(&it.host_volumes, &alloc.namespace, name));
        found.map(|(_, it)| (it.path.clone(), it.read_only)).collect::<BTreeSet<_>>()
    };
    for named in &mut *storage {
        if let Some(name) = &named.volume {
            named.path = find(name).pop_first().map(|(path, _)| path.into());
        }
    }
    for mount in &task.volume_mounts {
        let request = alloc.group().and_then(|group| group.volumes.get(&mount.volume));
        let Some(request) = request.filter(|it| host_volume::is_host(it)) else { continue };
        for (path, read_only) in
            find(&host_volume::source_name(request, alloc.index().unwrap_or(0)))
        {
            storage.push(Storage::at(path, read_only || request.read_only || mount.read_only));
        }
    }
}

/// Replaces the mount points of CSI volumes, which differ for each allocation, with their IDs.
pub(crate) fn name_csi_volumes(subject: &mut Subject) {
    let (alloc, facts) = (&subject.alloc, &mut subject.facts);
    let Some(group) = alloc.group() else { return };
    for mount in group.task(&facts.task).into_iter().flat_map(|task| &task.volume_mounts) {
        if let Some(request) = group.volumes.get(&mount.volume).filter(|it| it.kind == "csi") {
            let id = host_volume::source_name(request, alloc.index().unwrap_or(0));
            let mut volume = Storage::default();
            volume.file_system = Some(format!("CSI {}/{id}", alloc.namespace));
            volume.read_only = request.read_only || mount.read_only;
            let is_own = |path: &PathBuf| path.iter().any(|part| part == alloc.id.as_str());
            facts.access.storage.retain(|it| !it.path.as_ref().is_some_and(is_own));
            facts.access.storage.push(volume);
        }
    }
}
