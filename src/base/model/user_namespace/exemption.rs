//! Finds the options of a task that work only with the host's users.
//! Pure: no I/O, clock or randomness.

use std::fmt;
use std::path::Path;

use serde_json::{Map, Value};

use super::{Mode, option};
use crate::bind_mount::{bind_mounts, fstab_options, items};
use crate::task_network::TaskNetwork;
use crate::{Job, Task, TaskGroup, docker_socket};

/// Capabilities that the kernel checks against the host's user namespace, or against namespaces
/// that the host owns. `MKNOD` and `AUDIT_WRITE` are absent, because every container has them.
const HOST_CAPABILITIES: [&str; 24] = [
    "ALL",
    "AUDIT_CONTROL",
    "AUDIT_READ",
    "BLOCK_SUSPEND",
    "BPF",
    "CHECKPOINT_RESTORE",
    "IPC_LOCK",
    "IPC_OWNER",
    "LEASE",
    "LINUX_IMMUTABLE",
    "MAC_ADMIN",
    "MAC_OVERRIDE",
    "PERFMON",
    "SYSLOG",
    "SYS_ADMIN",
    "SYS_BOOT",
    "SYS_MODULE",
    "SYS_NICE",
    "SYS_PACCT",
    "SYS_RAWIO",
    "SYS_RESOURCE",
    "SYS_TIME",
    "SYS_TTY_CONFIG",
    "WAKE_ALARM",
];
/// The kernel's file systems cannot be idmapped, and services such as D-Bus check their peer's ID.
const SYSTEM_PATHS: [&str; 5] = ["/dev", "/proc", "/sys", "/run/dbus", "/var/run/dbus"];
const SYSTEM_PARENTS: [&str; 3] = ["/", "/run", "/var/run"];
const PUBLIC_DEVICES: [&str; 5] =
    ["/dev/null", "/dev/zero", "/dev/random", "/dev/urandom", "/dev/net/tun"];
/// Linux hides these in a network namespace that the host does not own.
const HOST_SYSCTLS: [&str; 3] = ["net.core.xfrm_", "net.ipv4.vs.", "net.ipv6.route."];
const NAMESPACES: [(&str, &str); 4] =
    [("pid_mode", "PID"), ("ipc_mode", "IPC"), ("uts_mode", "UTS"), ("cgroupns", "cgroup")];

/// The reason why a task keeps the host's users. It displays as a clause: "it is privileged".
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Exemption {
    /// Its driver runs no images.
    NotContainer,
    /// Its own mode is `host`.
    OptedOut,
    /// It is privileged.
    Privileged,
    /// It uses this namespace of the host.
    HostNamespace(&'static str),
    /// It adds this capability.
    Capability(&'static str),
    /// It sets a sysctl with this prefix.
    Sysctl(&'static str),
    /// It mounts this directory of the host, or a part of it.
    SystemPath(&'static str),
    /// Later mounts of the host propagate to it, and those are not idmapped.
    MountPropagation,
    /// It has `device_cgroup_rules`, for device nodes that only the host's root can create.
    DeviceRules,
    /// It shares a PID or IPC namespace with this exempt task.
    Peer(String),
}

impl fmt::Display for Exemption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotContainer => f.write_str("it is not a container"),
            Self::OptedOut => f.write_str("its user namespace mode is `host`"),
            Self::Privileged => f.write_str("it is privileged"),
            Self::HostNamespace(kind) => write!(f, "it uses the host's {kind} namespace"),
            Self::Capability(name) => write!(f, "it adds the capability {name}"),
            Self::Sysctl(prefix) => write!(f, "it sets a sysctl {prefix}*"),
            Self::SystemPath(path) => write!(f, "it mounts from the host's {path}"),
            Self::MountPropagation => f.write_str("it uses mount propagation"),
            Self::DeviceRules => f.write_str("it has `device_cgroup_rules`"),
            Self::Peer(task) => write!(f, "it shares a namespace with {task:?}, which is exempt"),
        }
    }
}

/// Returns the reason why the job's setting would not apply to `task`.
pub fn exemption(job: &Job, group: &TaskGroup, task: &Task) -> Option<Exemption> {
    let joins = |one: &Task, other: &Task| {
        let peer = |key| option(one, key)?.strip_prefix("service:");
        [peer("pid_mode"), peer("ipc_mode")].contains(&Some(other.name.as_str()))
    };
    let exempt_peer = |group: &TaskGroup| {
        let mut peers = group.tasks.iter().filter(|it| joins(task, it) || joins(it, task));
        peers.find(|it| own(group, it).is_some()).map(|it| Exemption::Peer(it.name.clone()))
    };
    own(group, task).or_else(|| job.task_groups.iter().find_map(exempt_peer))
}

fn own(group: &TaskGroup, task: &Task) -> Option<Exemption> {
    let Some(config) = task.config.as_ref().filter(|_| task.is_container()) else {
        return Some(Exemption::NotContainer);
    };
    match Mode::of(task) {
        Mode::Host => return Some(Exemption::OptedOut),
        Mode::Private { .. } => return None,
        Mode::Unset => {}
    }
    if config.get("privileged").is_some_and(|value| *value == true || *value == "true") {
        return Some(Exemption::Privileged);
    }
    if group.task_network(task) == TaskNetwork::Host {
        return Some(Exemption::HostNamespace("network"));
    }
    if !items(config, "device_cgroup_rules").is_empty() {
        return Some(Exemption::DeviceRules);
    }
    let shared = NAMESPACES.into_iter().find(|(key, _)| option(task, key) == Some("host"));
    shared
        .map(|(_, kind)| Exemption::HostNamespace(kind))
        .or_else(|| host_capability(config).map(Exemption::Capability))
        .or_else(|| host_sysctl(config).map(Exemption::Sysctl))
        .or_else(|| system_path(config).map(Exemption::SystemPath))
        .or_else(|| has_propagation(config).then_some(Exemption::MountPropagation))
}

fn host_capability(config: &Map<String, Value>) -> Option<&'static str> {
    items(config, "cap_add").iter().find_map(|name| {
        let name = name.as_str()?.trim().to_ascii_uppercase();
        HOST_CAPABILITIES.into_iter().find(|known| *known == name.trim_start_matches("CAP_"))
    })
}

fn host_sysctl(config: &Map<String, Value>) -> Option<&'static str> {
    let mut names = items(config, "sysctl").iter().filter_map(Value::as_object).flat_map(Map::keys);
    names.find_map(|name| HOST_SYSCTLS.into_iter().find(|prefix| name.starts_with(*prefix)))
}

fn system_path(config: &Map<String, Value>) -> Option<&'static str> {
    bind_mounts(config).into_iter().find_map(|mount| {
        let source = Path::new(mount.source);
        if docker_socket::is_socket_path(source) || PUBLIC_DEVICES.contains(&mount.source) {
            return None;
        }
        let parent = SYSTEM_PARENTS.into_iter().find(|path| source == Path::new(path));
        parent.or_else(|| SYSTEM_PATHS.into_iter().find(|path| source.starts_with(path)))
    })
}

fn has_propagation(config: &Map<String, Value>) -> bool {
    let short = items(config, "volumes").iter().filter_map(|it| it.as_str()?.splitn(3, ':').nth(2));
    let blocks = items(config, "mount").iter().chain(items(config, "mounts"));
    let options = blocks.filter_map(Value::as_object).flat_map(|it| items(it, "bind_options"));
    short
        .flat_map(|list| list.split(','))
        .chain(options.filter_map(|it| it["propagation"].as_str()))
        .chain(items(config, "mounts").iter().flat_map(fstab_options))
        .any(|word| matches!(word, "shared" | "rshared" | "slave" | "rslave"))
}
