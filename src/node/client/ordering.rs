//! Postpones starts and stops that must wait for another allocation on this node.
//!
//! - An allocation does not start while a stopping one can still write the same data, or has its
//!   CNI address or an exclusive device.
//! - A successor that has only pulled its images starts once its predecessor has ended.
//! - A predecessor is stopped once its successor has taken over its ports and drained it.
//! - A service of a project is stopped once the stopping services that depend on it have ended.
//! - A CSI plugin is stopped once the stopping users of CSI volumes have ended.
//!
//! A postponed change is not journaled, so the next agent makes the same decision.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use stead_model::{AllocId, Allocation, Node, host_data, host_volume, image_volume, named_volume};

use super::alloc::handle::AllocSnapshot;
use super::halt::awaiting_dependents;
use super::reconcile::AllocDiff;
use super::volume::csi::ordering::stops_later;

/// Removes from `diff` the changes that must wait. Returns the status to report for each new
/// allocation that waits.
pub(crate) fn postpone(
    diff: &mut AllocDiff,
    desired: &BTreeMap<AllocId, Arc<Allocation>>,
    local: &BTreeMap<AllocId, AllocSnapshot>,
    node: &Node,
) -> Vec<Allocation> {
    let is_leaving = |one: &&AllocSnapshot| {
        let is_stopped = desired.get(&one.alloc.id).is_some_and(|alloc| alloc.is_server_terminal());
        !one.ended && (one.stopping || is_stopped || diff.forget.contains(&one.alloc.id))
    };
    let leaving: Vec<&Allocation> =
        local.values().filter(is_leaving).map(|one| &*one.alloc).collect();
    let writer = |new: &Allocation| {
        leaving.iter().find(|old| {
            shares_data(old, new, node)
                || shares_address(old, new, node)
                || shares_device(old, new, node)
        })
    };
    let mut waiting = Vec::new();
    diff.start.retain(|new| {
        let Some(old) = writer(new).filter(|_| !new.is_prefetching()) else { return true };
        let shared = if shares_address(old, new, node) {
            "address"
        } else if shares_device(old, new, node) {
            "device"
        } else {
            "data"
        };
        let client_description =
            format!("Waiting for allocation {} to stop using the same {shared}", old.id.short());
        if new.client_description != client_description {
            let task_states = new.task_states.clone();
            waiting.push(Allocation { client_description, task_states, ..new.bare() });
        }
        false
    });
    postpone_dependencies(diff, desired, local, &leaving);
    diff.forget.retain(|id| local.get(id).is_none_or(|one| !stops_later(&one.alloc, &leaving)));
    diff.update.retain(|alloc| {
        if alloc.is_server_terminal() {
            return !stops_later(alloc, &leaving)
                && !desired.values().any(|new| takes_over(new, &alloc.id, local));
        }
        let before = local.get(&alloc.id).map(|one| &one.alloc);
        let Some(before) = before.filter(|one| one.is_prefetching() && !alloc.is_prefetching())
        else {
            return true;
        };
        let blocks = |old: &&Allocation| {
            before.standby_for() == Some(&old.id)
                || old.host_ports().any(|port| alloc.host_ports().any(|own| own == port))
        };
        writer(alloc).is_none() && !leaving.iter().any(blocks)
    });
    waiting
}

/// Removes from `diff` the stops of the services that a leaving service depends on.
fn postpone_dependencies(
    diff: &mut AllocDiff,
    desired: &BTreeMap<AllocId, Arc<Allocation>>,
    local: &BTreeMap<AllocId, AllocSnapshot>,
    leaving: &[&Allocation],
) {
    if leaving.is_empty() {
        return;
    }
    // These leave as soon as their successors have the images.
    let pulling = desired.values().filter(|new| new.is_prefetching() && !new.is_terminal());
    let next = pulling.filter_map(|new| local.get(new.standby_for()?)).filter(|old| !old.ended);
    let all: Vec<&Allocation> =
        leaving.iter().copied().chain(next.map(|old| &*old.alloc)).collect();
    let needed = awaiting_dependents(&all);
    diff.forget.retain(|id| !needed.contains(id));
    // A discarded successor has served nothing.
    diff.update.retain(|it| {
        !it.is_server_terminal() || it.standby_for().is_some() || !needed.contains(&it.id)
    });
}

/// Whether `new` is still moving the ports of `old` or draining it.
fn takes_over(new: &Allocation, old: &AllocId, local: &BTreeMap<AllocId, AllocSnapshot>) -> bool {
    let handover = new.handover.as_ref();
    handover.is_some_and(|one| one.from == *old)
        && new.is_taking_over()
        && !new.is_terminal()
        && local.get(&new.id).is_some_and(|one| !one.stopping && !one.has_switched)
}

/// Whether both allocations have the same fixed address, on the bridge or in a CNI network.
fn shares_address(old: &Allocation, new: &Allocation, node: &Node) -> bool {
    let groups = old.group().zip(new.group());
    groups.is_some_and(|(old, new)| {
        stead_model::fixed_address::collide(old, new)
            || stead_model::cni::shared_address(old, new, node).is_some()
    })
}

fn shares_device(old: &Allocation, new: &Allocation, node: &Node) -> bool {
    stead_model::device::conflict(node, old, new).is_some()
}

/// Whether both allocations may write the same files.
fn shares_data(old: &Allocation, new: &Allocation, node: &Node) -> bool {
    let (old_paths, new_paths) = (writable_paths(old, node), writable_paths(new, node));
    let overlaps = |a: &&Path| new_paths.iter().any(|b| a.starts_with(b) || b.starts_with(a));
    // The paths of a `raw_exec` task are unknown, but two runs of it probably share them.
    let is_unconfined = |alloc: &Allocation| alloc.group().is_some_and(host_data::is_unconfined);
    let is_rerun = (&old.namespace, &old.name) == (&new.namespace, &new.name);
    old_paths.iter().any(overlaps)
        || shares_named_volume(old, new)
        || shares_image_volume(old, new, node)
        || (is_rerun && (is_unconfined(old) || is_unconfined(new)))
}

fn shares_image_volume(old: &Allocation, new: &Allocation, node: &Node) -> bool {
    if (&old.namespace, &old.job_id) != (&new.namespace, &new.job_id) {
        return false;
    }
    let written = image_volume::of_alloc(old, node);
    image_volume::of_alloc(new, node).iter().any(|name| written.contains(name))
}

/// Compares names, because the node may not have created or listed the volume yet.
fn shares_named_volume(old: &Allocation, new: &Allocation) -> bool {
    let written = |alloc: &Allocation| -> Vec<String> {
        let Some((job, group)) = alloc.job.as_deref().zip(alloc.group()) else { return Vec::new() };
        let uses = named_volume::of_instance(job, group, alloc.index().unwrap_or_default());
        uses.into_iter().filter(|used| !used.read_only).map(|used| used.name).collect()
    };
    let old_names = written(old);
    old.namespace == new.namespace && written(new).iter().any(|name| old_names.contains(name))
}

fn writable_paths<'a>(alloc: &'a Allocation, node: &'a Node) -> Vec<&'a Path> {
    let Some(group) = alloc.group() else { return Vec::new() };
    let (written, index) = (host_data::writable_volumes(group), alloc.index().unwrap_or_default());
    let requests = group.volumes.values().filter(|one| written.contains(one.source.as_str()));
    let blocks = requests.filter_map(|request| {
        let name = host_volume::source_name(request, index);
        Some(host_volume::resolve(&node.host_volumes, &alloc.namespace, &name)?.1)
    });
    let mounts = group.tasks.iter().flat_map(named_volume::of_task).filter(|one| !one.read_only);
    let named = mounts.filter_map(|one| {
        node.host_volumes.get(&host_volume::named_key(&alloc.namespace, one.name))
    });
    let volumes = blocks.chain(named).map(|volume| volume.path.as_str());
    volumes.chain(host_data::writable_paths(group)).map(Path::new).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use stead_model::DesiredStatus;
    use stead_model::handover::{Handover, HandoverPhase};
    use stead_model::node::HostVolumeInfo;

    use super::*;

    fn alloc(id: &str, job: &str, group: &serde_json::Value) -> Allocation {
        let json = json!({ "ID": id, "Name": job, "Job": { "TaskGroups": [group] } });
        serde_json::from_value(json).unwrap()
    }

    fn binding(volume: &str) -> serde_json::Value {
        json!({ "Tasks": [{ "Config": { "volumes": [volume] } }] })
    }

    fn snapshot(alloc: &Allocation, ended: bool) -> (AllocId, AllocSnapshot) {
        let snapshot = AllocSnapshot {
            alloc: Arc::new(alloc.clone()),
            reported: None,
            cluster: Arc::default(),
            ended,
            stopping: ended,
            gone: false,
            has_switched: false,
            checks: Arc::default(),
        };
        (alloc.id.clone(), snapshot)
    }

    /// Returns whether `new` may start while `old`, which the servers have purged, is stopping.
    fn starts(old: &Allocation, new: Allocation, ended: bool) -> bool {
        let mut node = Node::default();
        let volume = HostVolumeInfo { path: "/srv/db".to_owned(), ..HostVolumeInfo::default() };
        node.host_volumes.insert("db".to_owned(), volume);
        let (forget, start) = (vec![old.id.clone()], vec![Arc::new(new)]);
        let mut diff = AllocDiff { forget, start, ..AllocDiff::default() };
        let waiting = postpone(&mut diff, &BTreeMap::new(), &[snapshot(old, ended)].into(), &node);
        assert_eq!(waiting.len() + diff.start.len(), 1);
        waiting.is_empty()
    }

    #[test]
    fn a_start_waits_for_a_stopping_writer_of_the_same_files() {
        let old = alloc("old", "a", &json!({ "Volumes": { "v": { "Source": "db" } } }));
        let new = |volume| alloc("new", "b", &binding(volume));
        assert!(
            !starts(&old, new("/srv/db/wal:/x"), false) && !starts(&old, new("/srv:/x"), false)
        );
        assert!(starts(&old, new("/srv/db:/x"), true));
        assert!(
            starts(&old, new("/srv/db:/x:ro"), false) && starts(&old, new("/srv/db2:/x"), false)
        );
    }

    #[test]
    fn an_unconfined_task_waits_only_for_its_own_previous_run() {
        let group = json!({ "Tasks": [{ "Driver": "raw_exec" }] });
        let old = alloc("old", "a", &group);
        assert!(!starts(&old, alloc("new", "a", &group), false));
        assert!(starts(&old, alloc("new", "b", &group), false));
    }

    #[test]
    fn each_side_of_a_handover_waits_for_the_other() {
        let old = alloc("old", "a", &json!({}));
        let stopped = Arc::new(Allocation { desired_status: DesiredStatus::Stop, ..old.clone() });
        let new = |phase: Option<HandoverPhase>| Allocation {
            handover: phase.map(|phase| Handover { from: old.id.clone(), phase }),
            ..alloc("new", "a", &json!({}))
        };
        let updated = |local: [(AllocId, AllocSnapshot); 2], wanted: Allocation| {
            let update = vec![Arc::clone(&stopped), Arc::new(wanted)];
            let desired = update.iter().map(|one| (one.id.clone(), Arc::clone(one))).collect();
            let mut diff = AllocDiff { update, ..AllocDiff::default() };
            postpone(&mut diff, &desired, &local.into(), &Node::default());
            diff.update.iter().map(|one| one.id.to_string()).collect::<Vec<_>>()
        };
        let pulled = || snapshot(&new(Some(HandoverPhase::Pulled)), false);
        assert_eq!(updated([snapshot(&old, false), pulled()], new(None)), ["old"]);
        assert_eq!(updated([snapshot(&old, true), pulled()], new(None)), ["old", "new"]);
        let switching = || new(Some(HandoverPhase::Switching));
        let mut local = snapshot(&switching(), false);
        assert_eq!(updated([snapshot(&old, false), local.clone()], switching()), ["new"]);
        local.1.has_switched = true;
        assert_eq!(updated([snapshot(&old, false), local], switching()), ["old", "new"]);
    }
}
