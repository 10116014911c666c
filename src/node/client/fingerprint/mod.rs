//! Detects the host's hardware and operating system.
//!
//! It only reads `/proc`, `/sys` and `/etc`, and neither runs programs nor uses the network. An
//! attribute that cannot be detected is omitted, so jobs that require it are not placed on this
//! node.

mod cpu;
mod network;
mod selection;
mod system;
mod volumes;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

pub use cpu::Cpu;
pub(crate) use network::default_route;
pub use network::{Address, Interface, addresses};
pub use selection::AddressSelection;
pub(crate) use volumes::is_on_network_share;

use stead_sys::sort::CollectMap as _;

use super::config::{ClientConfig, HostNetwork, HostVolume};
use crate::volume::guard::KnownDisks;

/// Maximum wait for a host volume. An automount without its device blocks for as long as systemd
/// gives the agent to start.
const VOLUME_TIMEOUT: Duration = Duration::from_secs(10);

/// Detected properties of the host.
#[derive(Debug, Clone, Default)]
pub struct Fingerprint {
    /// Node attributes.
    pub attributes: BTreeMap<String, String>,
    /// CPU model, cores and speed.
    pub cpu: Cpu,
    /// Total memory, in MiB.
    pub memory_mb: i64,
    /// Free space for allocation directories, in MiB.
    pub disk_free_mb: i64,
    /// Interfaces for published ports, the default interface first.
    pub interfaces: Vec<Interface>,
    /// Configured host volumes that exist.
    pub host_volumes: BTreeMap<String, HostVolume>,
}

/// Fingerprints the host.
pub fn detect(config: &ClientConfig) -> Fingerprint {
    let mut found = Fingerprint::default();
    let put = |found: &mut Fingerprint, pairs: Vec<(&str, String)>| {
        found.attributes.extend(
            pairs
                .into_iter()
                .filter(|(_, value)| !value.is_empty())
                .map(|(name, value)| (name.to_owned(), value)),
        );
    };
    found.cpu = cpu::detect(Path::new("/"), config.overrides.cpu_total_compute);
    let usable = (found.cpu.total_mhz - config.reserved.cpu).max(0);
    let cpu = &found.cpu;
    let pairs = vec![
        ("cpu.arch", std::env::consts::ARCH.replace("x86_64", "amd64").replace("aarch64", "arm64")),
        ("cpu.modelname", cpu.model.clone()),
        ("cpu.numcores", cpu.cores.len().to_string()),
        ("cpu.reservablecores", cpu.cores.len().to_string()),
        ("cpu.frequency", cpu.core_mhz().to_string()),
        ("cpu.totalcompute", cpu.total_mhz.to_string()),
        ("cpu.usablecompute", usable.to_string()),
        ("numa.node.count", "1".to_owned()),
    ];
    put(&mut found, pairs);
    let bytes = match config.overrides.memory_total_mb {
        0 => system::memory_bytes(Path::new("/")),
        mib => mib << 20,
    };
    found.memory_mb = bytes >> 20;
    put(&mut found, vec![("memory.totalbytes", bytes.to_string())]);
    put(&mut found, system::attributes(Path::new("/")));
    let disk = system::disk(&config.alloc_dir);
    let override_or = |mib: i64, measured: i64| if mib > 0 { mib << 20 } else { measured };
    let total = override_or(config.overrides.disk_total_mb, disk.total);
    let free = override_or(config.overrides.disk_free_mb, disk.free);
    found.disk_free_mb = free >> 20;
    let storage = vec![
        ("unique.storage.volume", system::device(&config.alloc_dir).unwrap_or_default()),
        ("unique.storage.bytestotal", total.to_string()),
        ("unique.storage.bytesfree", free.to_string()),
    ];
    put(&mut found, storage);
    found.host_volumes = available_volumes(config);
    found.attributes.extend(volumes::attributes(config, &found.host_volumes));
    if config.safe_defaults {
        put(&mut found, vec![(stead_model::bind_mount::SHARED_PATHS_ATTRIBUTE, ":".to_owned())]);
    }
    let selection = AddressSelection::of(config);
    for warning in selection.warnings() {
        tracing::warn!("{warning}");
    }
    found.interfaces = selection.interfaces();
    put(&mut found, crate::exposure::policy(config).to_attributes());
    put(
        &mut found,
        vec![(stead_model::isolation::ATTRIBUTE, config.network.is_some().to_string())],
    );
    let address = found.interfaces.first().and_then(|first| first.addresses.first());
    let address = address.map(|address| address.ip.to_string()).unwrap_or_default();
    put(&mut found, vec![("unique.network.ip-address", address)]);
    put(&mut found, built_in_attributes(config));
    found
}

/// Returns the volumes whose directory exists. A missing disk blocks only the jobs that use it.
fn available_volumes(config: &ClientConfig) -> BTreeMap<String, HostVolume> {
    let exists = |(name, volume): &(&String, &HostVolume)| {
        if config.docker_api.is_some() && stead_model::docker_socket::is_socket_path(&volume.path) {
            return true;
        }
        let found = volume.path.metadata();
        if let Err(error) = &found {
            let path = volume.path.display();
            tracing::warn!(
                "host volume `{name}` is unavailable: {path}: {error}; hint: restart the \
                 agent once the directory exists"
            );
        }
        found.is_ok()
    };
    let available = config.host_volumes.iter().filter(exists);
    available.map(|(name, volume)| (name.clone(), volume.clone())).collect_map()
}

/// Like [`detect`], and includes the volumes whose disk is not mounted or does not respond. Their
/// tasks then wait for the disk, and start without a restart of the agent.
pub(crate) fn detect_with_late_volumes(config: &ClientConfig, disks: &KnownDisks) -> Fingerprint {
    let access = |path: &Path| drop(std::fs::read_dir(path));
    let mut late = volumes::stalled(config.host_volumes.clone(), access, VOLUME_TIMEOUT);
    let mut config = config.clone();
    for name in late.keys() {
        tracing::warn!("host volume `{name}` does not respond; hint: check its disk");
        config.host_volumes.remove(name);
    }
    let mut found = detect(&config);
    late.extend(config.host_volumes.clone().into_iter().filter(|(name, volume)| {
        let paths = std::slice::from_ref(&volume.path);
        !found.host_volumes.contains_key(name)
            && disks.missing(paths, false).is_ok_and(|missing| !missing.is_empty())
    }));
    found.attributes.extend(volumes::declared_attributes(&config, &late));
    found.host_volumes.extend(late);
    found
}

/// Returns the free space on the filesystem of `path`, in MiB.
pub fn free_mb(path: &Path) -> i64 {
    system::disk(path).free >> 20
}

/// Returns the usage of the filesystem of `path`, in percent.
pub fn disk_usage(path: &Path) -> i64 {
    let disk = system::disk(path);
    (disk.total - disk.free).saturating_mul(100) / disk.total.max(1)
}

/// Returns the used share of a filesystem's inodes, in percent. It is 0 if they have no limit.
pub(crate) fn inode_usage(path: &Path) -> i64 {
    let Ok(stat) = nix::sys::statvfs::statvfs(path) else { return 0 };
    let used = stat.files().saturating_sub(stat.files_free());
    i64::try_from(used.saturating_mul(100) / stat.files().max(1)).unwrap_or_default()
}

/// Like [`AddressSelection::interfaces`], without templates and predefined host networks.
pub fn interfaces(
    default_interface: &str,
    networks: &BTreeMap<String, HostNetwork>,
) -> Vec<Interface> {
    network::detect(default_interface, networks)
}

/// Returns the attributes that satisfy jobs' implied constraints on built-in features.
fn built_in_attributes(config: &ClientConfig) -> Vec<(&'static str, String)> {
    // Bridge networking is built in. This is the oldest plugin version that satisfies Nomad's
    // implied constraint.
    let plugin = || "1.0.0".to_owned();
    let mut attributes = vec![
        ("nomad.version", config.version.clone()),
        ("nomad.revision", env!("CARGO_PKG_VERSION").to_owned()),
        ("nomad.advertise.address", config.http_addr.clone()),
        ("unique.advertise.address", config.http_addr.clone()),
        ("nomad.bridge.hairpin_mode", "true".to_owned()),
        ("nomad.service_discovery", config.service_discovery.to_string()),
        ("stead.version", env!("CARGO_PKG_VERSION").to_owned()),
        ("stead.dns.domain", config.dns.iter().map(|dns| dns.domain.as_str()).collect()),
        (stead_model::handover::NODE_ATTRIBUTE, "1".to_owned()),
        (crate::fence::NODE_ATTRIBUTE, "1".to_owned()),
        ("plugins.cni.version.bridge", plugin()),
        ("plugins.cni.version.firewall", plugin()),
        ("plugins.cni.version.host-local", plugin()),
        ("plugins.cni.version.loopback", plugin()),
        ("plugins.cni.version.portmap", plugin()),
        ("plugins.secrets.nomad.version", plugin()),
    ];
    attributes.extend(crate::consul::attributes::built_in(config));
    let api_port = config.consul.builtin_api.map(|port| port.to_string());
    attributes.extend(api_port.map(|port| (stead_model::consul::API_PORT_ATTRIBUTE, port)));
    attributes.extend(crate::vault::attributes(config));
    attributes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprint_has_the_basic_attributes() {
        let dir = tempfile::tempdir().unwrap();
        let config = ClientConfig::new(dir.path().to_owned(), dir.path().to_owned());
        let found = detect(&config);
        for name in [
            "kernel.name",
            "kernel.version",
            "cpu.arch",
            "cpu.numcores",
            "os.name",
            "os.cgroups.version",
            "os.signals",
            "memory.totalbytes",
            "unique.hostname",
            "unique.storage.bytesfree",
        ] {
            assert!(found.attributes.contains_key(name), "{name} is missing");
        }
        assert!(found.cpu.total_mhz > 100 && found.memory_mb > 10 && found.disk_free_mb > 0);
    }
}
