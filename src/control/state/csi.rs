//! Queries for CSI volumes, which are records, and for plugins, which are derived from the nodes'
//! reports and the jobs.

use std::collections::BTreeMap;

use serde_json::Value;
use stead_model::csi::{
    Plugin, PluginConfig, PluginInfo, PluginType, SECRETS_NAMESPACE, Volume, volume_key,
};
use stead_model::{
    Index, Job, JobType, Node, NodeStatus, RootKey, RootKeyState, SealedVariable, TaskGroup,
    Timestamp,
};

use super::event::{Change, Object};
use super::key::RowKey;
use super::records::{RECORD_TABLE, Record};
use super::row::Row;
use super::tables::State;

impl Record for Volume {
    const PREFIX: &'static str = "csi-volume/";
}

/// Topic of the events of volumes, and the start of their types.
pub(crate) const EVENT_TOPIC: &str = "CSIVolume";

/// Returns Nomad's event type if `change` is that of a volume. All writes are the same command, so
/// the type depends on whether the volume is in use.
pub(crate) fn event_type(change: &Change) -> Option<&'static str> {
    let (RowKey::Row(table, key), Object::Row(row)) = (&change.row, &change.object) else {
        return None;
    };
    let kind = match (change.is_removed, row.value.get("Attachments")) {
        (true, _) => "CSIVolumeDeregistered",
        (false, Some(_)) => "CSIVolumeClaim",
        (false, None) => "CSIVolumeRegistered",
    };
    (*table == RECORD_TABLE && key.starts_with(Volume::PREFIX)).then_some(kind)
}

/// Returns the volume of an event, without its plugin's health.
pub(crate) fn event_payload(row: &Row) -> Value {
    let volume = stead_sys::json::from_ref::<Volume>(&row.value).unwrap_or_default();
    serde_json::to_value(volume.with_status(None)).unwrap_or_default()
}

impl State {
    /// Returns a volume as it is stored.
    pub fn csi_volume(&self, namespace: &str, id: &str) -> Option<Volume> {
        self.record(&volume_key(namespace, id)).map(|stored| stored.value)
    }

    /// Returns all volumes as they are stored, sorted by key.
    pub fn csi_volumes(&self) -> impl Iterator<Item = Volume> + '_ {
        self.records("").map(|stored| stored.value)
    }

    /// Returns a plugin that a node reports or that a job should run.
    pub fn csi_plugin(&self, id: &str) -> Option<Plugin> {
        self.csi_plugins().remove(id)
    }

    /// Returns all plugins by ID, without their `allocations`. Visits every job and node.
    pub fn csi_plugins(&self) -> BTreeMap<String, Plugin> {
        let mut plugins = BTreeMap::new();
        for job in self.jobs().filter(|job| !job.is_stopped() && !job.is_parent()) {
            for group in &job.task_groups {
                for config in group.tasks.iter().filter_map(PluginConfig::of) {
                    let plugin = entry(&mut plugins, &config.id, job.create_index, job.submit_time);
                    plugin.modify_index = plugin.modify_index.max(job.modify_index);
                    let expected = self.expected_instances(job, group);
                    if config.kind.is_controller() {
                        plugin.controllers_expected += expected;
                    }
                    // A monolith may turn out to have no controller service.
                    if config.kind == PluginType::Controller {
                        plugin.controller_required = true;
                    }
                    if config.kind.is_node() {
                        plugin.nodes_expected += expected;
                    }
                }
            }
        }
        for node in self.nodes() {
            for (id, report) in &node.csi_controller_plugins {
                let Some((plugin, info)) = reported(&mut plugins, node, id, report) else {
                    continue;
                };
                plugin.controller_required |= info.requires_controller_plugin;
                plugin.controllers_healthy += usize::from(info.healthy);
                plugin.controllers.insert(node.id.clone(), info);
            }
            for (id, report) in &node.csi_node_plugins {
                let Some((plugin, info)) = reported(&mut plugins, node, id, report) else {
                    continue;
                };
                plugin.nodes_healthy += usize::from(info.healthy);
                plugin.nodes.insert(node.id.clone(), info);
            }
        }
        plugins
    }

    fn expected_instances(&self, job: &Job, group: &TaskGroup) -> usize {
        match job.kind {
            JobType::Service | JobType::Batch => usize::try_from(group.count).unwrap_or_default(),
            JobType::System | JobType::Sysbatch => {
                let allocs = self.allocs_by_job_non_terminal(&job.key());
                allocs.filter(|alloc| alloc.task_group == group.name).count()
            }
        }
    }

    /// Copies the secrets of the volumes in `current`, and the keys that decrypt them. A restore
    /// keeps the current volumes, which a snapshot may predate.
    pub(crate) fn keep_csi_secrets(&mut self, current: &Self) {
        for variable in current.variables_by_prefix(SECRETS_NAMESPACE, "") {
            let Some(key) = current.root_key(&variable.sealed.key_id) else { continue };
            if self.root_key(&key.id).is_none() {
                self.insert_root_key(RootKey {
                    state: RootKeyState::Inactive,
                    ..RootKey::clone(key)
                });
            }
            self.insert_variable(SealedVariable::clone(variable));
        }
    }
}

/// Returns the plugin `id`, with its indexes and times extended to include `index` and `time`.
fn entry<'a>(
    plugins: &'a mut BTreeMap<String, Plugin>,
    id: &str,
    index: Index,
    time: Timestamp,
) -> &'a mut Plugin {
    let plugin = plugins.entry(id.to_owned()).or_insert_with(|| Plugin {
        id: id.to_owned(),
        create_index: index,
        create_time: time,
        ..Plugin::default()
    });
    plugin.modify_index = plugin.modify_index.max(index);
    plugin.modify_time = plugin.modify_time.max(time);
    plugin
}

/// Decodes a node's report and returns it with its plugin. The plugins of a node that is not ready
/// are unhealthy.
fn reported<'a>(
    plugins: &'a mut BTreeMap<String, Plugin>,
    node: &Node,
    id: &str,
    report: &Value,
) -> Option<(&'a mut Plugin, PluginInfo)> {
    let mut info = stead_sys::json::from_ref::<PluginInfo>(report).ok()?;
    if node.status != NodeStatus::Ready {
        info.healthy = false;
        "the node is not ready".clone_into(&mut info.health_description);
    }
    let plugin = entry(plugins, id, node.modify_index, info.update_time);
    if plugin.provider.is_empty() || (info.healthy && !info.provider.is_empty()) {
        plugin.provider.clone_from(&info.provider);
        plugin.version.clone_from(&info.provider_version);
    }
    Some((plugin, info))
}
