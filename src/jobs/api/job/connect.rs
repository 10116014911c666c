//! Consul Connect blocks as clients send them. They are decoded for validation, and stored as JSON.
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
pub use stead_model::connect::block::{
    ExposeConfig, ExposePath, Gateway, GatewayBindAddress, GatewayIngress, GatewayListener,
    GatewayMesh, GatewayProxy, GatewayService, GatewayTerminating, GatewayTls, GatewayTlsSds,
    HeaderModifiers, LinkedService, MeshGateway, Proxy, SidecarService, TransparentProxy, Upstream,
};

use super::identity::WorkloadIdentity;
use super::resources::Resources;
use super::task::LogConfig;
use super::volume::VolumeMount;
use super::{Dict, List};

/// The `connect` block. Exactly one of native, sidecar and gateway must be set.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ConsulConnect {
    pub native: bool,
    pub gateway: Option<Gateway>,
    pub sidecar_service: Option<SidecarService>,
    pub sidecar_task: Option<SidecarTask>,
}

/// Overrides of the default sidecar task.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SidecarTask {
    pub name: String,
    pub driver: String,
    pub user: String,
    pub config: Option<Map<String, Value>>,
    pub env: Dict<String>,
    pub resources: Option<Resources>,
    pub meta: Dict<String>,
    pub kill_timeout: Option<i64>,
    pub log_config: Option<LogConfig>,
    pub shutdown_delay: Option<i64>,
    pub kill_signal: String,
    pub volume_mounts: List<VolumeMount>,
    pub identities: List<WorkloadIdentity>,
}

impl ConsulConnect {
    /// Converts to the JSON that the servers store.
    pub(super) fn canonical(mut self) -> Value {
        let task = self.sidecar_task.take().map(SidecarTask::canonical);
        if let Some(proxy) = self.sidecar_service.as_mut().and_then(|s| s.proxy.as_mut()) {
            canonicalize(proxy);
        }
        let mut value = serde_json::to_value(self).unwrap_or_default();
        value["SidecarTask"] = task.unwrap_or_default();
        if let Some(proxy) =
            value.pointer_mut("/SidecarService/Proxy").and_then(Value::as_object_mut)
        {
            proxy.remove("ExposeConfig");
            if let Some(expose) = proxy.get_mut("Expose").and_then(Value::as_object_mut) {
                expose.remove("Path");
            }
        }
        value
    }
}

fn canonicalize(proxy: &mut Proxy) {
    if let Some(expose) = proxy.expose_config.take() {
        proxy.expose.get_or_insert(expose);
    }
    if let Some(expose) = &mut proxy.expose {
        expose.paths = expose.paths.take().or_else(|| expose.path.take());
    }
    for upstream in proxy.upstreams.iter_mut().flatten() {
        upstream.mesh_gateway.get_or_insert_default();
    }
}

impl SidecarTask {
    fn canonical(self) -> Value {
        json!({
            "Name": self.name,
            "Driver": self.driver,
            "User": self.user,
            "Config": self.config,
            "Env": self.env,
            "Resources": self.resources.unwrap_or_default().canonical(),
            "Meta": self.meta,
            "KillTimeout": self.kill_timeout.unwrap_or(5_000_000_000),
            "LogConfig": self.log_config.unwrap_or_default().canonical(),
            "ShutdownDelay": self.shutdown_delay.unwrap_or_default(),
            "KillSignal": self.kill_signal,
            "VolumeMounts": self
                .volume_mounts
                .map(|mounts| mounts.into_iter().map(VolumeMount::canonical).collect::<Vec<_>>()),
            "Identities": self.identities.map(|identities| {
                identities.into_iter().map(WorkloadIdentity::canonical).collect::<Vec<_>>()
            }),
        })
    }
}
