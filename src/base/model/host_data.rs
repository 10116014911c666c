//! Finds the data outside its allocation directory that a group can write.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use super::bind_mount::{bind_mounts, device_paths};
use super::group::TaskGroup;
use super::task::Task;

/// Returns the sources of the `volume` blocks whose host volumes the group can write. For the names
/// of `per_alloc` and named volumes, see [`crate::volume_use`].
pub fn writable_volumes(group: &TaskGroup) -> BTreeSet<&str> {
    let volumes = group.volumes.iter().filter(|(_, volume)| volume.kind != "csi");
    let writable = volumes.filter(|(name, volume)| !volume.read_only && is_written(group, name));
    writable.map(|(_, volume)| volume.source.as_str()).collect()
}

/// Whether a task can write the group's volume `label`, unless the request is read-only. A volume
/// without mounts counts as written, because a `raw_exec` task uses its path directly.
pub(crate) fn is_written(group: &TaskGroup, label: &str) -> bool {
    let all = group.tasks.iter().flat_map(|task| &task.volume_mounts);
    let mut mounts = all.filter(|mount| mount.volume == label).peekable();
    mounts.peek().is_none() || is_unconfined(group) || mounts.any(|mount| !mount.read_only)
}

/// Returns the host paths that the group's containers bind-mount writable, before interpolation.
pub fn writable_paths(group: &TaskGroup) -> impl Iterator<Item = &str> {
    // A relative source is inside the allocation. A variable may expand to an absolute path.
    let is_on_host = |source: &&str| source.starts_with('/') || source.starts_with("${");
    let configs = group.tasks.iter().filter_map(|task| task.config.as_ref());
    let writable = configs.flat_map(bind_mounts).filter(|mount| !mount.read_only);
    writable.map(|mount| mount.source).filter(is_on_host)
}

/// Whether a task has no file system isolation, and can therefore write any host path.
pub fn is_unconfined(group: &TaskGroup) -> bool {
    group.tasks.iter().any(Task::is_unconfined)
}

/// Whether a task is given a host device, which may not support two users.
pub fn uses_devices(group: &TaskGroup) -> bool {
    let uses = |task: &Task| {
        !task.resources.devices.is_empty()
            || super::device::GpuSelection::of(task).is_some()
            || task.config.iter().flat_map(device_paths).count() > 0
    };
    group.tasks.iter().any(uses)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_writable_sources_outside_the_allocation_count() {
        let config = json!({
            "volumes": ["/a:/x", "/b:/x:z,ro", "local/c:/x", "${meta.disk}/d:/x:rw"],
            "mount": [{"type": "bind", "source": "/e"}, {"type": "bind", "source": "/f", "readonly": true}],
            "mounts": [{"type": "tmpfs", "target": "/g"}],
        });
        let group: TaskGroup =
            serde_json::from_value(json!({"Tasks": [{"Config": config}]})).unwrap();
        assert_eq!(writable_paths(&group).collect::<Vec<_>>(), ["/a", "${meta.disk}/d", "/e"]);
    }

    #[test]
    fn a_volume_is_read_only_by_its_request_or_by_all_its_mounts() {
        let group: TaskGroup = serde_json::from_value(json!({
            "Volumes": {
                "a": {"Source": "request", "ReadOnly": true},
                "b": {"Source": "mounts"},
                "c": {"Source": "mixed"},
                "d": {"Source": "unmounted"},
            },
            "Tasks": [{"VolumeMounts": [
                {"Volume": "a"},
                {"Volume": "b", "ReadOnly": true},
                {"Volume": "c", "ReadOnly": true},
                {"Volume": "c"},
            ]}],
        }))
        .unwrap();
        assert_eq!(writable_volumes(&group), ["mixed", "unmounted"].into());
    }
}
