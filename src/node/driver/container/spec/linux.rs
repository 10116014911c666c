//! The `linux` section of the OCI runtime spec: namespaces, devices, sysctls and restrictions.
//! Pure: no I/O, clock or randomness.

use std::collections::HashMap;
use std::path::PathBuf;

use oci_spec::runtime::{
    Linux, LinuxDevice, LinuxDeviceCgroup, LinuxDeviceType, LinuxNamespace, LinuxNamespaceType,
    LinuxResources,
};

use super::{DeviceNode, Input};
use crate::cgroup::devices::Kind;
use crate::container::peers::namespace_path;
use crate::container::plan::{ContainerFlag, MountPropagation, Network, Root};

const MASKED_PATHS: [&str; 11] = [
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/proc/timer_list",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
];
const READ_ONLY_PATHS: [&str; 5] =
    ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

pub(super) fn linux(input: &Input<'_>) -> Linux {
    let plan = input.plan;
    let unless_privileged = |paths: &[&str]| {
        let paths = paths.iter().map(|path| (*path).to_owned());
        (!plan.has(ContainerFlag::Privileged)).then(|| paths.collect())
    };
    let follows_host = input.binds.iter().any(|bind| bind.propagation != MountPropagation::Private);
    let mut resources = LinuxResources::default();
    resources.set_devices(Some(device_rules(input)));

    let mut linux = Linux::default();
    linux
        .set_cgroups_path(Some(input.cgroup.to_owned()))
        .set_namespaces(Some(namespaces(input)))
        .set_devices(Some(device_nodes(input)))
        .set_resources(Some(resources))
        .set_sysctl(Some(sysctl(input)))
        .set_rootfs_propagation(Some(if follows_host { "slave" } else { "private" }.to_owned()))
        .set_masked_paths(unless_privileged(&MASKED_PATHS))
        .set_readonly_paths(unless_privileged(&READ_ONLY_PATHS))
        // The executor loads the precompiled filter.
        .set_seccomp(None);
    linux
}

fn namespaces(input: &Input<'_>) -> Vec<LinuxNamespace> {
    let mut kinds = vec![LinuxNamespaceType::Mount];
    for (kind, shared) in [
        (LinuxNamespaceType::Cgroup, ContainerFlag::HostCgroup),
        (LinuxNamespaceType::Pid, ContainerFlag::HostPid),
        (LinuxNamespaceType::Ipc, ContainerFlag::HostIpc),
        (LinuxNamespaceType::Uts, ContainerFlag::HostUts),
    ] {
        if !input.plan.has(shared) {
            kinds.push(kind);
        }
    }
    let options = &input.plan.extras.compose;
    let peers = [
        (LinuxNamespaceType::Pid, "pid", &options.pid_peer),
        (LinuxNamespaceType::Ipc, "ipc", &options.ipc_peer),
    ];
    let joined = |kind: LinuxNamespaceType| {
        let (_, name, _) = peers.iter().find(|(own, _, peer)| *own == kind && peer.is_some())?;
        Some(namespace_path(&input.context.dirs.state, name))
    };
    kinds
        .into_iter()
        .map(|kind| namespace(kind, joined(kind)))
        .chain(network_namespace(input))
        .collect()
}

/// Returns the network namespace entry, or `None` for host networking.
fn network_namespace(input: &Input<'_>) -> Option<LinuxNamespace> {
    let path = match (input.plan.network, &input.context.netns) {
        (Network::None, _) => None,
        (Network::Group, Some(path)) => Some(path.clone()),
        (Network::Group, None) | (Network::Host, _) => return None,
    };
    Some(namespace(LinuxNamespaceType::Network, path))
}

/// Joins the namespace at `path`, or creates a new one.
fn namespace(kind: LinuxNamespaceType, path: Option<PathBuf>) -> LinuxNamespace {
    let mut namespace = LinuxNamespace::default();
    namespace.set_typ(kind).set_path(path);
    namespace
}

fn device_nodes(input: &Input<'_>) -> Vec<LinuxDevice> {
    // A node under a bind mount already exists and cannot be created.
    let is_mounted =
        |device: &DeviceNode| input.binds.iter().any(|bind| device.path.starts_with(&bind.target));
    input.devices.iter().filter(|device| !is_mounted(device)).map(device_node).collect()
}

fn device_type(kind: Kind) -> LinuxDeviceType {
    match kind {
        Kind::Block => LinuxDeviceType::B,
        Kind::Char => LinuxDeviceType::C,
    }
}

fn device_node(device: &DeviceNode) -> LinuxDevice {
    let mut node = LinuxDevice::default();
    node.set_path(device.path.clone())
        .set_typ(device_type(device.kind))
        .set_major(device.major.into())
        .set_minor(device.minor.into())
        .set_file_mode(Some(device.mode))
        .set_uid(Some(device.uid))
        .set_gid(Some(device.gid));
    node
}

/// libcontainer appends rules for the standard devices (null, zero, full, random, urandom, tty,
/// console, ptmx, pts).
fn device_rules(input: &Input<'_>) -> Vec<LinuxDeviceCgroup> {
    let privileged = input.plan.has(ContainerFlag::Privileged);
    let mut all_devices = LinuxDeviceCgroup::default();
    all_devices.set_allow(privileged).set_access(Some("rwm".to_owned()));
    let mut rules = vec![all_devices];
    if !privileged {
        rules.extend(input.devices.iter().map(|device| {
            let mut allow = LinuxDeviceCgroup::from(&device_node(device));
            allow.set_access(Some(device.permissions.clone()));
            allow
        }));
        rules.extend(input.plan.extras.compose.device_rules.iter().map(|rule| {
            let mut allow = LinuxDeviceCgroup::default();
            allow.set_allow(true).set_typ(Some(device_type(rule.kind)));
            allow.set_major(rule.major.map(i64::from)).set_minor(rule.minor.map(i64::from));
            allow.set_access(Some(rule.letters()));
            allow
        }));
    }
    rules
}

/// As in Docker, a container in its own network namespace can ping and bind low ports without
/// capabilities.
fn sysctl(input: &Input<'_>) -> HashMap<String, String> {
    let mut sysctl = HashMap::new();
    let groups = input.mapped_ping_groups.as_deref();
    // The client sets both in a group's namespace. LXC's AppArmor profile can deny libcontainer's
    // way of writing them (opencontainers/runc#4968).
    let is_needed = groups.is_none() || input.plan.network == Network::None;
    if is_needed && network_namespace(input).is_some() && input.plan.root == Root::Image {
        sysctl.insert("net.ipv4.ip_unprivileged_port_start".to_owned(), "0".to_owned());
        sysctl.insert(
            "net.ipv4.ping_group_range".to_owned(),
            groups.unwrap_or("0 2147483647").to_owned(),
        );
    }
    sysctl.extend(input.plan.sysctl.clone());
    sysctl
}
