//! The version and information routes.

use serde_json::{Value, json};
use stead_model::Timestamp;

use crate::resources::used_images;
use crate::types::{Host, Listed, State};

/// Newest API version that clients negotiate.
pub(crate) const API_VERSION: &str = "1.47";
const MIN_API_VERSION: &str = "1.24";
/// The first release of Docker with that API. Clients compare it to detect features.
const ENGINE_VERSION: &str = "27.2.0+stead";

pub(crate) fn version(host: &Host) -> Value {
    let arch = std::env::consts::ARCH.replace("x86_64", "amd64").replace("aarch64", "arm64");
    let mut version = json!({
        "ApiVersion": API_VERSION, "MinAPIVersion": MIN_API_VERSION, "Os": "linux", "Arch": arch,
        "KernelVersion": host.kernel_version,
    });
    let engine = json!({ "Name": "Engine", "Version": ENGINE_VERSION, "Details": version });
    version["Components"] = json!([engine]);
    version["Version"] = json!(ENGINE_VERSION);
    version["Platform"] = json!({ "Name": concat!("stead ", env!("CARGO_PKG_VERSION")) });
    version
}

pub(crate) fn info(host: &Host, all: &[Listed], now: Timestamp) -> Value {
    let running = all.iter().filter(|container| container.state == State::Running).count();
    json!({
        "ID": host.id,
        "Name": host.name,
        "Containers": all.len(),
        "ContainersRunning": running,
        "ContainersPaused": 0,
        "ContainersStopped": all.len() - running,
        "Images": used_images(all).len(),
        "Driver": "overlayfs",
        "LoggingDriver": "json-file",
        "CgroupDriver": "cgroupfs",
        "CgroupVersion": host.cgroup_version,
        "KernelVersion": host.kernel_version,
        "OperatingSystem": host.operating_system,
        "OSType": "linux",
        "Architecture": std::env::consts::ARCH,
        "NCPU": host.cores,
        "MemTotal": host.memory_bytes,
        "SystemTime": now.rfc3339(),
        "ServerVersion": ENGINE_VERSION,
        "LiveRestoreEnabled": true,
        "Labels": [],
        "Swarm": { "NodeID": "", "LocalNodeState": "inactive", "ControlAvailable": false },
    })
}
