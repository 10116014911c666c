//! The plugin tasks on this node, and their reports to the servers.
//!
//! During an update two tasks can have the same plugin ID. The newest healthy one is used.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use stead_csi::{Client, Fingerprint, VolumePaths};
use stead_model::csi::{PluginConfig, PluginInfo, PluginType};
use stead_model::{AllocId, Index, Node, Timestamp};
use stead_sys::sort::CollectMap as _;
use tokio::sync::watch;

use super::error::MountError;
use super::layout::MountKey;
use crate::context::{self, ClientContext};

/// An allocation and the name of its plugin task.
pub(super) type TaskKey = (AllocId, String);

/// One of a plugin's two services.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Service {
    Controller,
    Node,
}

impl Service {
    fn is_part_of(self, kind: PluginType) -> bool {
        match self {
            Self::Controller => kind.is_controller(),
            Self::Node => kind.is_node(),
        }
    }
}

/// A plugin task that is not dead.
#[derive(Debug, Clone)]
pub(super) struct Instance {
    pub config: PluginConfig,
    pub alloc: AllocId,
    /// Index at which the allocation was created.
    pub create_index: Index,
    pub client: Client,
    /// The plugin's directory as the task sees it.
    pub base_dir: PathBuf,
    /// `None` until the plugin has responded to this agent.
    pub fingerprint: Option<Fingerprint>,
    /// `None` while the plugin is healthy.
    pub problem: Option<String>,
    /// Time of the last change of health.
    pub update_time: Timestamp,
}

impl Instance {
    /// Returns the paths of a mount as the task sees them.
    pub(super) fn paths(&self, key: &MountKey) -> VolumePaths {
        let text = |path: PathBuf| self.base_dir.join(path).to_string_lossy().into_owned();
        let node = self.fingerprint.as_ref().and_then(|found| found.node.as_ref());
        let stages = node.is_some_and(|node| node.requires_node_stage_volume);
        let staging = if stages { text(key.volume.staging()) } else { String::new() };
        VolumePaths { staging, target: text(key.target()) }
    }

    fn report(&self, service: Service) -> Option<Value> {
        let found = self.fingerprint.as_ref()?;
        let (controller_info, node_info) = match service {
            Service::Controller => (Some(found.controller?), None),
            Service::Node => (None, Some(found.node.clone()?)),
        };
        let info = PluginInfo {
            plugin_id: self.config.id.clone(),
            alloc_id: self.alloc.clone(),
            healthy: self.problem.is_none(),
            health_description: self.problem.as_deref().unwrap_or("healthy").to_owned(),
            update_time: self.update_time,
            provider: found.provider.clone(),
            provider_version: found.version.clone(),
            requires_controller_plugin: found.requires_controller,
            requires_topologies: found.requires_topologies,
            controller_info,
            node_info,
        };
        Some(info.to_value())
    }
}

type Instances = BTreeMap<TaskKey, Instance>;

#[derive(Debug)]
pub(super) struct Registry(watch::Sender<Instances>);

impl Default for Registry {
    fn default() -> Self {
        Self(watch::channel(Instances::new()).0)
    }
}

impl Registry {
    /// Returns the best instance of a plugin, which may be unhealthy.
    pub(super) fn find(&self, plugin: &str, service: Service) -> Option<Instance> {
        best(&self.0.borrow(), plugin, service).cloned()
    }

    /// Returns the instance that a task runs.
    pub(super) fn of_task(&self, key: &TaskKey) -> Option<Instance> {
        self.0.borrow().get(key).cloned()
    }

    /// Waits at most `timeout` for a healthy instance.
    pub(super) async fn healthy(
        &self,
        plugin: &str,
        service: Service,
        timeout: Duration,
    ) -> Result<Instance, MountError> {
        let mut changes = self.0.subscribe();
        let is_healthy =
            |all: &Instances| best(all, plugin, service).is_some_and(|one| one.problem.is_none());
        let waiting = async { changes.wait_for(is_healthy).await.is_ok() };
        // The result is read below, with the cause if the wait has timed out.
        tokio::time::timeout(timeout, waiting).await.unwrap_or_default();
        let cause = match self.find(plugin, service) {
            Some(Instance { problem: Some(problem), .. }) => problem,
            Some(healthy) => return Ok(healthy),
            None => "no task runs it".to_owned(),
        };
        Err(MountError::PluginUnavailable { plugin: plugin.to_owned(), cause })
    }
}

/// Adds, replaces or removes a task's instance, and updates the node's reports.
pub(super) fn set(client: &ClientContext, key: &TaskKey, instance: Option<&Instance>) {
    client.csi.plugins.0.send_modify(|all| {
        match instance {
            Some(instance) => {
                let instance = Instance { update_time: context::now(), ..instance.clone() };
                all.insert(key.clone(), instance)
            }
            None => all.remove(key),
        };
        let (controllers, nodes) = (reports(all, Service::Controller), reports(all, Service::Node));
        client.node_out.send_if_modified(|node| {
            if node.csi_controller_plugins == controllers && node.csi_node_plugins == nodes {
                return false;
            }
            let node: &mut Node = Arc::make_mut(node);
            (node.csi_controller_plugins, node.csi_node_plugins) = (controllers, nodes);
            true
        });
    });
}

fn best<'a>(all: &'a Instances, plugin: &str, service: Service) -> Option<&'a Instance> {
    all.values()
        .filter(|one| one.config.id == plugin && service.is_part_of(one.config.kind))
        .max_by_key(|one| (one.problem.is_none(), one.fingerprint.is_some(), one.create_index))
}

fn reports(all: &Instances, service: Service) -> BTreeMap<String, Value> {
    let report =
        |plugin: &String| Some((plugin.clone(), best(all, plugin, service)?.report(service)?));
    all.values().filter_map(|one| report(&one.config.id)).collect_map()
}
