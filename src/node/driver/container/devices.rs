//! Finds the host devices of a container and restricts its cgroup to them. Runs in the shim.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::sys::stat::{major, minor};

use super::plan::{ContainerFlag, ContainerPlan};
use super::spec::{DeviceEnforcement, DeviceNode};
use crate::cgroup::Cgroup;
use crate::cgroup::devices::{Kind, Rule, STANDARD};
use crate::context::{Device, TaskContext};
use crate::error::failed_to;

/// Resolves the devices of the plan and the context on this host.
pub(super) fn planned(
    plan: &ContainerPlan,
    context: &TaskContext,
) -> Result<Vec<DeviceNode>, String> {
    let mut devices = Vec::new();
    for device in &plan.devices {
        if device.host_path.is_dir() {
            // As in Docker, a directory such as `/dev/dri` adds every device in it.
            let before = devices.len();
            all_devices(device, &mut devices);
            if devices.len() == before {
                return Err(format!(
                    "device {}: the directory contains no devices",
                    device.host_path.display()
                ));
            }
        } else {
            devices.push(stat_device(device)?);
        }
    }
    if let Some(raw) = devices.iter().find(|device| exposes_host(device))
        && !plan.has(ContainerFlag::RawDevices)
    {
        return Err(format!(
            "device {} gives the task full access to the host; hint: set `allow_privileged = \
             true` in the plugin's config to allow it",
            raw.path.display()
        ));
    }
    for device in &context.devices {
        devices.push(stat_device(device)?);
    }
    // An assigned device may also be listed in the config.
    let mut paths = std::collections::BTreeSet::new();
    devices.retain(|device| paths.insert(device.path.clone()));
    if plan.has(ContainerFlag::Privileged) {
        let (dev, permissions) = (PathBuf::from("/dev"), "rwm".to_owned());
        let all = Device { host_path: dev.clone(), container_path: dev, permissions };
        all_devices(&all, &mut devices);
    }
    Ok(devices)
}

/// Restricts the cgroup to the standard devices and `nodes`, and returns the mechanism in effect.
pub(super) fn enforce(
    plan: &ContainerPlan,
    cgroup: &Cgroup,
    nodes: &[DeviceNode],
) -> DeviceEnforcement {
    if plan.has(ContainerFlag::Privileged) {
        return DeviceEnforcement::Cgroup;
    }
    let mut rules = STANDARD.to_vec();
    rules.extend(&plan.extras.compose.device_rules);
    rules.extend(
        nodes.iter().map(|node| Rule::new(node.kind, node.major, node.minor, &node.permissions)),
    );
    match cgroup.restrict_devices(&rules) {
        Ok(()) => DeviceEnforcement::Cgroup,
        Err(_) => DeviceEnforcement::NoMknod,
    }
}

/// Returns whether the device gives control of the host: block devices and their command
/// interfaces, physical memory and I/O ports (major 1: mem, kmem, port), watchdogs, IPMI and input
/// devices.
fn exposes_host(device: &DeviceNode) -> bool {
    const KINDS: [&str; 8] =
        ["scsi_generic", "bsg", "nvme", "nvme-generic", "watchdog", "input", "ipmi", "mtd"];
    const NAMES: [&str; 3] = ["watchdog", "uinput", "uhid"];
    let DeviceNode { kind, major, minor, .. } = device;
    if *kind == Kind::Block || (*major == 1 && [1, 2, 4].contains(minor)) {
        return true;
    }
    let known = format!("/sys/dev/char/{major}:{minor}");
    let link_name_in = |path: String, list: &[&str]| {
        let path = fs::read_link(path).ok();
        let name = path.as_deref().and_then(Path::file_name).and_then(|name| name.to_str());
        name.is_some_and(|name| list.contains(&name))
    };
    link_name_in(format!("{known}/subsystem"), &KINDS) || link_name_in(known, &NAMES)
}

fn stat_device(device: &Device) -> Result<DeviceNode, String> {
    let path = &device.host_path;
    let meta = fs::metadata(path).map_err(failed_to(format!("stat device {}", path.display())))?;
    let kind = match meta.mode() & libc::S_IFMT {
        libc::S_IFCHR => Kind::Char,
        libc::S_IFBLK => Kind::Block,
        _ => return Err(format!("device {}: not a device", path.display())),
    };
    Ok(DeviceNode {
        host_path: path.clone(),
        path: device.container_path.clone(),
        kind,
        major: u32::try_from(major(meta.rdev())).unwrap_or(u32::MAX),
        minor: u32::try_from(minor(meta.rdev())).unwrap_or(u32::MAX),
        mode: meta.mode() & 0o777,
        uid: meta.uid(),
        gid: meta.gid(),
        permissions: device.permissions.clone(),
    })
}

/// Collects all devices under a directory. As in Docker, a privileged container gets all of `/dev`.
fn all_devices(dir: &Device, found: &mut Vec<DeviceNode>) {
    // The runtime creates or mounts these in every container.
    const RUNTIME_MANAGED: [&str; 11] = [
        "/dev/console",
        "/dev/fd",
        "/dev/full",
        "/dev/mqueue",
        "/dev/null",
        "/dev/ptmx",
        "/dev/pts",
        "/dev/random",
        "/dev/shm",
        "/dev/tty",
        "/dev/urandom",
    ];
    for entry in fs::read_dir(&dir.host_path).into_iter().flatten().flatten() {
        let path = entry.path();
        let inside = Device {
            host_path: path.clone(),
            container_path: dir.container_path.join(entry.file_name()),
            permissions: dir.permissions.clone(),
        };
        let Ok(kind) = entry.file_type() else { continue };
        if kind.is_symlink()
            || path == Path::new("/dev/zero")
            // LXC mounts a procfs and a sysfs here.
            || path == Path::new("/dev/.lxc")
            || RUNTIME_MANAGED.iter().any(|own| path == Path::new(own))
        {
            continue;
        }
        if kind.is_dir() {
            all_devices(&inside, found);
            continue;
        }
        let known = found.iter().any(|device| device.path == inside.container_path);
        found.extend(stat_device(&inside).ok().filter(|_| !known));
    }
}
