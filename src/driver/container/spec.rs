//! Builds a container's OCI runtime spec from its plan, its context and the prepared root.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::plan::{
    ContainerFlag, ContainerPlan, MountPropagation, Network, Root, SeccompTiming, Source,
};
use super::seccomp;
use crate::cgroup::devices::Kind;
use crate::cgroup::limits::Version;
use crate::context::{ImageRoot, TaskContext};
use crate::users::UserIds;

/// Inputs of the spec. Paths are in the shim's mount namespace.
#[derive(Debug)]
pub(super) struct Input<'a> {
    pub plan: &'a ContainerPlan,
    pub context: &'a TaskContext,
    pub identity: &'a UserIds,
    /// Mount point of the root filesystem.
    pub rootfs: &'a Path,
    /// Staged bind mounts, in mount order.
    pub binds: &'a [Bind],
    pub devices: &'a [DeviceNode],
    pub cgroup: &'a Path,
    pub version: Version,
    pub device_enforcement: DeviceEnforcement,
    pub hostname: &'a str,
}

/// Mechanism that keeps the container from using unlisted devices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DeviceEnforcement {
    /// The cgroup's device controller or BPF program.
    Cgroup,
    /// No cgroup enforcement. The container is only prevented from creating device nodes.
    NoMknod,
}

/// A staged source and its target in the container. The read-only flag is already set on the
/// source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Bind {
    pub source: PathBuf,
    pub target: PathBuf,
    pub propagation: MountPropagation,
}

/// A resolved host device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DeviceNode {
    pub path: PathBuf,
    pub kind: Kind,
    pub major: u32,
    pub minor: u32,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub permissions: String,
}

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const DEFAULT_SHM_SIZE: u64 = 64 << 20;

const MASKED: [&str; 11] = [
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
const READ_ONLY: [&str; 5] =
    ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

/// Builds the contents of `config.json`. Fails if there is no command.
pub(super) fn spec(input: &Input<'_>) -> Result<Value, String> {
    // Never change the hostname in the host's UTS namespace.
    let hostname = (!input.plan.has(ContainerFlag::HostUts)).then_some(input.hostname);
    Ok(json!({
        "ociVersion": "1.0.2",
        "root": { "path": input.rootfs, "readonly": input.plan.has(ContainerFlag::ReadonlyRootfs) },
        "hostname": hostname,
        "process": process(input)?,
        "mounts": mounts(input),
        "linux": linux(input),
    }))
}

fn process(input: &Input<'_>) -> Result<Value, String> {
    let (plan, identity) = (input.plan, input.identity);
    let image = input.context.image.as_ref();
    let caps = capabilities(input);
    let rlimits: Vec<Value> = plan
        .limits
        .ulimits
        .iter()
        .map(|limit| json!({ "type": limit.name, "soft": limit.soft, "hard": limit.hard }))
        .collect();
    let mut process = json!({
        "terminal": plan.has(ContainerFlag::Tty),
        "user": { "uid": identity.uid, "gid": identity.gid, "additionalGids": identity.groups },
        "args": command_line(plan, image)?,
        "env": environment(input),
        "cwd": work_dir(plan, image),
        "capabilities": { "bounding": caps, "effective": caps, "permitted": caps },
        "rlimits": rlimits,
    });
    // Omit the field instead of setting `false`. libcontainer treats any value as `true` and then
    // loads the filter after dropping the capability it needs.
    if !plan.has(ContainerFlag::NewPrivileges) && !plan.has(ContainerFlag::Privileged) {
        process["noNewPrivileges"] = json!(true);
    }
    // Always set, so that the task does not inherit the agent's OOM protection.
    process["oomScoreAdj"] = json!(plan.limits.oom_score_adj.unwrap_or(0));
    Ok(process)
}

/// Drops `CAP_MKNOD` when the cgroup cannot restrict devices, so that the container cannot create
/// its own nodes.
fn capabilities(input: &Input<'_>) -> Vec<String> {
    let can_mknod = input.device_enforcement == DeviceEnforcement::Cgroup
        || input.plan.has(ContainerFlag::Privileged);
    let caps = input.plan.capabilities.iter();
    caps.filter(|cap| can_mknod || *cap != "CAP_MKNOD").cloned().collect()
}

/// Follows Docker: the job's `entrypoint` discards the image's `cmd`, and the job's `command` or
/// `args` replace it.
fn command_line(plan: &ContainerPlan, image: Option<&ImageRoot>) -> Result<Vec<String>, String> {
    let job_args: Vec<String> = plan.command.iter().chain(&plan.args).cloned().collect();
    let from_image =
        |part: fn(&ImageRoot) -> &Vec<String>| image.map(part).cloned().unwrap_or_default();
    let (mut words, arguments) = match &plan.entrypoint {
        Some(none) if none.is_empty() && job_args.is_empty() => {
            (Vec::new(), from_image(|image| &image.cmd))
        }
        Some(entrypoint) => (entrypoint.clone(), job_args),
        None if job_args.is_empty() => {
            (from_image(|image| &image.entrypoint), from_image(|image| &image.cmd))
        }
        None => (from_image(|image| &image.entrypoint), job_args),
    };
    words.extend(arguments);
    if words.first().is_none_or(String::is_empty) {
        return Err("no command specified in the job or the image".to_owned());
    }
    Ok(words)
}

pub(super) fn work_dir(plan: &ContainerPlan, image: Option<&ImageRoot>) -> String {
    // As in Docker, a relative working directory is resolved from `/`.
    let from_image = image.map(|image| format!("/{}", image.work_dir.trim_start_matches('/')));
    plan.work_dir.clone().or(from_image).unwrap_or_else(|| "/".to_owned())
}

/// Merges the default, image and task variables, in increasing precedence.
fn environment(input: &Input<'_>) -> Vec<String> {
    let mut env: BTreeMap<String, String> = BTreeMap::new();
    env.insert("PATH".into(), DEFAULT_PATH.into());
    env.insert("HOME".into(), input.identity.home.clone());
    env.insert("HOSTNAME".into(), input.hostname.into());
    if input.plan.has(ContainerFlag::Tty) {
        env.insert("TERM".into(), "xterm".into());
    }
    if let Some(image) = &input.context.image {
        env.extend(image.env.iter().filter_map(|entry| {
            entry.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()))
        }));
    }
    env.extend(input.context.env.clone());
    // The program lookup needs a PATH, and an empty HOME would be resolved with the container's own
    // libraries.
    if env.get("PATH").is_none_or(String::is_empty) {
        env.insert("PATH".into(), DEFAULT_PATH.into());
    }
    if env.get("HOME").is_none_or(String::is_empty) {
        env.insert("HOME".into(), "/".into());
    }
    let valid =
        |name: &str, value: &str| !name.is_empty() && !name.contains('\0') && !value.contains('\0');
    env.into_iter()
        .filter(|(name, value)| valid(name, value))
        .map(|(name, value)| format!("{name}={value}"))
        .collect()
}

fn mount(target: &str, kind: &str, options: &[&str]) -> Value {
    json!({ "destination": target, "type": kind, "source": kind, "options": options })
}

fn mounts(input: &Input<'_>) -> Vec<Value> {
    let plan = input.plan;
    let shm = format!("size={}", plan.limits.shm_size.unwrap_or(DEFAULT_SHM_SIZE));
    let sys_mode = if plan.has(ContainerFlag::Privileged) { "rw" } else { "ro" };
    let shares = plan.has(ContainerFlag::HostIpc);
    let mut mounts = vec![
        mount("/proc", "proc", &["nosuid", "noexec", "nodev"]),
        mount("/dev", "tmpfs", &["nosuid", "strictatime", "mode=755", "size=65536k"]),
        mount(
            "/dev/pts",
            "devpts",
            &["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", "gid=5"],
        ),
        if shares {
            host_bind("/dev/shm")
        } else {
            mount("/dev/shm", "tmpfs", &["nosuid", "noexec", "nodev", "mode=1777", &shm])
        },
        if shares {
            host_bind("/dev/mqueue")
        } else {
            mount("/dev/mqueue", "mqueue", &["nosuid", "noexec", "nodev"])
        },
        mount("/sys", "sysfs", &["nosuid", "noexec", "nodev", sys_mode]),
    ];
    // Only on v2. libcontainer 0.7 always mounts v1 hierarchies writable, which would let a
    // container raise its own limits.
    if input.version == Version::V2 {
        mounts.push(mount(
            "/sys/fs/cgroup",
            "cgroup",
            &["nosuid", "noexec", "nodev", "relatime", sys_mode],
        ));
    }
    let standard = mounts.len();
    for planned in &plan.mounts {
        if let Source::Tmpfs { size, mode } = planned.source {
            let size = size.map(|size| format!("size={size}"));
            let mode = format!("mode={:o}", mode.unwrap_or(0o1777));
            let mut options = vec!["nosuid", "nodev", "noexec", mode.as_str()];
            options.extend(size.as_deref());
            options.extend(planned.read_only.then_some("ro"));
            mounts.push(mount(&planned.target.to_string_lossy(), "tmpfs", &options));
        }
    }
    mounts.extend(input.binds.iter().map(|bind| {
        json!({
            "destination": bind.target, "type": "bind", "source": bind.source, "options": ["rbind"],
        })
    }));
    // As in Docker, mount shallower targets first so that they do not hide deeper ones.
    let depth =
        |mount: &Value| mount["destination"].as_str().map(|at| Path::new(at).components().count());
    mounts[standard..].sort_by_key(depth);
    mounts
}

/// Bind-mounts a host directory at the same path.
fn host_bind(path: &str) -> Value {
    json!({ "destination": path, "type": "bind", "source": path, "options": ["rbind"] })
}

fn linux(input: &Input<'_>) -> Value {
    let plan = input.plan;
    let privileged = plan.has(ContainerFlag::Privileged);
    let follows = input.binds.iter().any(|bind| bind.propagation == MountPropagation::Slave);
    // A node under a bind mount already exists and cannot be created.
    let is_mounted =
        |device: &&DeviceNode| input.binds.iter().any(|bind| device.path.starts_with(&bind.target));
    let nodes: Vec<Value> = input
        .devices
        .iter()
        .filter(|device| !is_mounted(device))
        .map(|device| {
            json!({
                "path": device.path, "type": letter(device.kind), "major": device.major, "minor": device.minor,
                "fileMode": device.mode, "uid": device.uid, "gid": device.gid,
            })
        })
        .collect();
    let mut linux = json!({
        "cgroupsPath": input.cgroup,
        "namespaces": namespaces(input),
        "devices": nodes,
        "resources": { "devices": device_rules(input) },
        "sysctl": sysctl(input),
        "rootfsPropagation": if follows { "slave" } else { "private" },
    });
    if !privileged {
        linux["maskedPaths"] = json!(MASKED);
        linux["readonlyPaths"] = json!(READ_ONLY);
    }
    if plan.seccomp_timing() == SeccompTiming::Early {
        linux["seccomp"] = seccomp::profile(&capabilities(input));
    }
    linux
}

/// Returns the network namespace entry, or `None` for host networking.
fn network_namespace(input: &Input<'_>) -> Option<Value> {
    match (input.plan.network, &input.context.netns) {
        (Network::None, _) => Some(json!({ "type": "network" })),
        (Network::Group, Some(path)) => Some(json!({ "type": "network", "path": path })),
        (Network::Group, None) | (Network::Host, _) => None,
    }
}

fn namespaces(input: &Input<'_>) -> Vec<Value> {
    let mut namespaces = vec![json!({ "type": "mount" }), json!({ "type": "cgroup" })];
    for (kind, shared) in [
        ("pid", ContainerFlag::HostPid),
        ("ipc", ContainerFlag::HostIpc),
        ("uts", ContainerFlag::HostUts),
    ] {
        if !input.plan.has(shared) {
            namespaces.push(json!({ "type": kind }));
        }
    }
    namespaces.extend(network_namespace(input));
    namespaces
}

fn device_rules(input: &Input<'_>) -> Vec<Value> {
    if input.plan.has(ContainerFlag::Privileged) {
        return vec![json!({ "allow": true, "access": "rwm" })];
    }
    // libcontainer adds the standard devices (null, zero, full, random, urandom, tty, console,
    // ptmx, pts).
    let mut rules = vec![json!({ "allow": false, "access": "rwm" })];
    rules.extend(input.devices.iter().map(|device| {
        json!({
            "allow": true, "type": letter(device.kind), "major": device.major, "minor": device.minor,
            "access": device.permissions,
        })
    }));
    rules
}

fn letter(kind: Kind) -> &'static str {
    match kind {
        Kind::Block => "b",
        Kind::Char => "c",
    }
}

/// As in Docker, a container in its own network namespace can ping and bind low ports without
/// capabilities.
fn sysctl(input: &Input<'_>) -> BTreeMap<String, String> {
    let mut sysctl = BTreeMap::new();
    if network_namespace(input).is_some() && input.plan.root == Root::Image {
        sysctl.insert("net.ipv4.ip_unprivileged_port_start".to_owned(), "0".to_owned());
        sysctl.insert("net.ipv4.ping_group_range".to_owned(), "0 2147483647".to_owned());
    }
    sysctl.extend(input.plan.sysctl.clone());
    sysctl
}

#[cfg(test)]
#[path = "spec/tests.rs"]
mod tests;
