//! Finds the node of each instance of a job, and the data that it uses there.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use stead_backup::cause::Cause;
use stead_backup::manifest::{self, JobRef, Status};
use stead_inventory::{Kind as StoreKind, Mount};
use stead_model::colocation::Links;
use stead_model::endpoint::Endpoint;
use stead_model::named_volume::Backing;
use stead_model::volume_claim::{VolumeClaim, VolumeLocality};
use stead_model::{
    Allocation, DeploymentStatus, Job, JobKey, JobType, Node, NodeId, TaskGroup, job_meta, project,
};
use stead_state::State;
use stead_sys::sort::CollectMap as _;

use super::constraints;
use super::selection::{Use, User};
use crate::feature::journal::{Instance, Item, Kind};

/// Returns the allocations of a job and of its runs.
pub(crate) fn allocs_of<'a>(state: &'a State, key: &JobKey) -> Vec<&'a Arc<Allocation>> {
    let keys = state.children(key).map(|child| child.key()).chain([key.clone()]);
    keys.flat_map(|key| state.allocs_by_job(&key).collect::<Vec<_>>()).collect()
}

fn is_system(job: &Job) -> bool {
    matches!(job.kind, JobType::System | JobType::Sysbatch)
}

/// An instance with the nodes that it runs on, or that have its data.
#[derive(Debug)]
pub(crate) struct Located {
    pub instance: Instance,
    pub nodes: BTreeSet<NodeId>,
}

/// Returns the instances of a job that is not a run of another. `claims` are those that bind it.
pub(crate) fn locate(state: &State, job: &Job, claims: &[VolumeClaim]) -> Vec<Located> {
    let mut found = Vec::new();
    let all = allocs_of(state, &job.key());
    for group in &job.task_groups {
        let count = u64::try_from(group.count).unwrap_or_default();
        let mut by_index: BTreeMap<u64, Vec<&Allocation>> =
            (0..count.max(1)).map(|index| (index, Vec::new())).collect_map();
        for alloc in all.iter().filter(|alloc| alloc.task_group == group.name) {
            let index = alloc.index().unwrap_or_default();
            if by_index.contains_key(&index) || !alloc.is_client_terminal() {
                by_index.entry(index).or_default().push(alloc);
            }
        }
        for (index, allocs) in by_index {
            let newest = allocs.iter().max_by_key(|alloc| alloc.create_index);
            let own = claims.iter().filter(|it| it.group == group.name && it.instance == index);
            let live = allocs.iter().filter(|alloc| !alloc.is_client_terminal());
            let mut nodes: BTreeSet<NodeId> = live.map(|alloc| alloc.node_id.clone()).collect();
            if nodes.is_empty() {
                nodes.extend(own.clone().map(|claim| claim.node_id.clone()));
            }
            if nodes.is_empty() && !is_system(job) {
                nodes.extend(infer_node(state, job, group, index, newest.copied()));
            }
            let is_wanted =
                newest.is_none_or(|it| !it.is_client_terminal() || it.is_server_terminal());
            let instance = Instance {
                job: job.key(),
                group: group.name.clone(),
                index,
                should_run: job.kind == JobType::Service && !job.stop && index < count && is_wanted,
                is_tied: own.clone().any(|claim| claim.volume == VolumeClaim::MOVED),
            };
            found.push(Located { instance, nodes });
        }
    }
    found
}

/// Returns the node of an instance that neither runs nor has a claim.
fn infer_node(
    state: &State,
    job: &Job,
    group: &TaskGroup,
    index: u64,
    newest: Option<&Allocation>,
) -> Option<NodeId> {
    let mounts = stead_inventory::of_instance(job, group, index);
    let uses = mounts.iter().filter_map(Mount::volume_use);
    let only_holder = uses.filter(|used| used.backing == Backing::Local).find_map(|used| {
        let mut volumes = state.host_volumes(&job.namespace).filter(|volume| used.selects(volume));
        volumes.next().filter(|_| volumes.next().is_none()).map(|volume| volume.node_id)
    });
    let named = || state.nodes().find(|node| constraints::names(job, node)).map(|it| it.id.clone());
    only_holder.or_else(named).or_else(|| newest.map(|alloc| alloc.node_id.clone()))
}

/// Returns the dynamic volumes of a node whose data is local.
pub(crate) fn dynamic_items(state: &State, node: &Node) -> Vec<Item> {
    let mut volumes = state.host_volumes_on(&node.id);
    volumes.retain(|it| VolumeLocality::of(node, &it.node_key()) != Some(VolumeLocality::Shared));
    let item = |volume: &stead_model::host_volume::HostVolume| {
        Item::new(&volume.name, Kind::Dynamic(Box::new(volume.clone())), &volume.host_path)
    };
    volumes.iter().map(item).collect()
}

/// Returns the index of `item`, which is added if it is new.
pub(super) fn intern(items: &mut Vec<Item>, item: Item) -> usize {
    let known = items.iter().position(|it| it.kind == item.kind && it.name == item.name);
    known.unwrap_or_else(|| {
        items.push(item);
        items.len() - 1
    })
}

/// Describes an instance on `node`, and adds its static volumes and host paths to `items`.
pub(crate) fn user(
    job: &Job,
    instance: Instance,
    node: &Node,
    items: &mut Vec<Item>,
) -> Option<User> {
    let group = job.group(&instance.group)?;
    let of_system = "it is a system job, which has its own data on each node";
    let (mut uses, mut obstacle) = (Vec::new(), is_system(job).then(|| of_system.to_owned()));
    for mount in stead_inventory::of_instance(job, group, instance.index) {
        if mount.kind == StoreKind::Variable && mount.writes {
            obstacle = Some(format!("its host path {} has a variable", mount.name));
        } else if matches!(mount.kind, StoreKind::Path | StoreKind::System) {
            let item = intern(items, Item::new(&mount.name, Kind::HostPath, &mount.name));
            uses.push(Use { item, writes: mount.writes });
        }
        let Some(used) = mount.volume_use() else { continue };
        let located = used.locate(node, &job.namespace);
        if used.name.contains('*') && used.backing == Backing::Local {
            obstacle =
                Some(format!("the name of its volume {} has a variable of the node", used.name));
        }
        let item = match located {
            Some((key, _)) if VolumeLocality::of(node, key) == Some(VolumeLocality::Shared) => None,
            Some((key, info)) if info.id.is_empty() => {
                Some(intern(items, Item::new(key, Kind::Static, &info.path)))
            }
            // The node does not list a volume that is unavailable.
            Some(_) | None => items.iter().position(|item| {
                item.volume().is_some_and(|volume| match located {
                    Some((_, info)) => info.id == volume.id,
                    None => volume.namespace == job.namespace && used.selects(volume),
                })
            }),
        };
        uses.extend(item.map(|item| Use { item, writes: used.writes }));
    }
    let is_named = constraints::names(job, node);
    Some(User {
        instance,
        mounted: uses.iter().map(|it| it.item).collect(),
        uses,
        links: Links::of(job, group),
        obstacle,
        is_system: is_system(job),
        is_unconfined: group.tasks.iter().any(stead_model::Task::is_unconfined),
        moves_with_job: is_named,
        needs_move: is_named && project::is_project(job),
    })
}

/// Adds the data that the node's inventory has for a job, and that the job's definition does not show.
pub(super) fn add_inventory(
    inventory: &[manifest::Item],
    users: &mut [User],
    items: &mut Vec<Item>,
) {
    let unnamed =
        |it: &&manifest::Item| it.kind == manifest::Kind::Volume && it.volume_key.is_empty();
    for data in inventory.iter().filter(unnamed) {
        for job in &data.jobs {
            let mut own: Vec<&mut User> = users.iter_mut().filter(|it| is_of(it, job)).collect();
            let path = Path::new(&data.host_path);
            if own.iter().flat_map(|it| &it.uses).any(|it| path.starts_with(&items[it.item].path)) {
                continue;
            }
            let writes = !data.readers.contains(job);
            for user in &mut own {
                if path.is_absolute() && data.status == Status::Saved {
                    let item =
                        intern(items, Item::new(&data.host_path, Kind::HostPath, &data.host_path));
                    items[item].is_project_file |= data.is_file && !writes;
                    user.uses.push(Use { item, writes });
                } else if data.status == Status::Failed || data.has_cause(Cause::Anonymous) {
                    let reason = format!("{} cannot be copied: {}", data.name, data.reason);
                    user.obstacle.get_or_insert(reason);
                }
            }
        }
    }
}

fn is_of(User { instance, .. }: &User, job: &JobRef) -> bool {
    instance.job == JobKey::new(job.namespace.as_str(), job.id.as_str())
}

/// Returns a warning for each store of the instances that no move can copy.
pub(crate) fn unknown_files(state: &State, instances: &[Instance]) -> BTreeSet<String> {
    let groups = instances.iter().filter_map(|it| {
        let job = state.job(&it.job)?;
        Some(stead_inventory::of_instance(job, job.group(&it.group)?, it.index))
    });
    let unknown = groups.flatten().filter(|it| it.kind == StoreKind::Unknown);
    let text = "outside its volumes are not copied; hint: if it has any, copy them yourself";
    unknown.map(|it| format!("{} {text}", it.name)).collect()
}

/// Returns the reason why an instance cannot be stopped and placed again.
pub(crate) fn stop_obstacle(state: &State, instance: &Instance) -> Option<String> {
    let job = state.job(&instance.job).filter(|job| !is_system(job))?;
    let group = job.group(&instance.group)?;
    let deployment = state.latest_deployment(&job.key()).filter(|it| {
        !job.stop && (it.job_create_index, it.job_version) == (job.create_index, job.version)
    });
    let reason = if deployment.is_some_and(|it| it.is_active()) {
        "its deployment is in progress; hint: retry when the deployment has completed, or revert \
         or stop the job if it cannot be placed"
    } else if deployment.is_some_and(|it| it.status == DeploymentStatus::Failed) {
        "its deployment has failed; hint: fix, revert or stop the job first"
    } else if group.ephemeral_disk.sticky && !group.ephemeral_disk.migrate && !job.stop {
        "its sticky ephemeral disk would be lost; hint: set `migrate = true` in `ephemeral_disk`"
    } else {
        return None;
    };
    Some(reason.to_owned())
}

/// Returns whether a job may follow the automatic failover of others without a fencing lease. It
/// then runs twice while its old node is cut off, so it must have no data and no address on a LAN.
pub(crate) fn may_follow(state: &State, job: &Job) -> bool {
    let is_stateless = |group: &TaskGroup| {
        let has_data = |mount: &Mount<'_>| match mount.kind {
            StoreKind::Image => state.host_volumes(&job.namespace).any(|it| it.name == mount.name),
            // Each allocation has its own.
            StoreKind::StickyDisk | StoreKind::Anonymous => false,
            _ => mount.writes_data(),
        };
        !stead_inventory::of_instance(job, group, 0).iter().any(has_data)
            && stead_model::cni::requested_addresses(group).is_empty()
            && Endpoint::of(group).networks.values().all(|it| it.lan.is_none())
    };
    !job_meta::failover(job).is_set() && job.task_groups.iter().all(is_stateless)
}

/// Returns whether the jobs that must stay with `job` cannot fail over without a command.
pub(crate) fn needs_command(state: &State, job: &Job) -> bool {
    !stead_model::standby::is_automatic(job) && !may_follow(state, job)
}
