//! The `mounts` section of the OCI runtime spec.
//! Pure: no I/O, clock or randomness.

use std::path::Path;

use oci_spec::runtime::Mount;
use stead_sys::sort::Order as _;

use super::Input;
use crate::cgroup::limits::Version;
use crate::container::plan::{ContainerFlag, Source};

const DEFAULT_SHM_SIZE: u64 = 64 << 20;

/// Returns the standard filesystems, followed by the task's own mounts.
pub(super) fn mounts(input: &Input<'_>) -> Vec<Mount> {
    let mut task_mounts = Vec::new();
    for planned in &input.plan.mounts {
        if let Source::Tmpfs { size, mode } = planned.source {
            let size = size.map(|size| format!("size={size}"));
            let mode = format!("mode={:o}", mode.unwrap_or(0o1777));
            let mut options = vec!["nosuid", "nodev", "noexec", mode.as_str()];
            options.extend(size.as_deref());
            options.extend(planned.read_only.then_some("ro"));
            task_mounts.push(filesystem(&planned.target, "tmpfs", &options));
        }
    }
    task_mounts.extend(input.binds.iter().map(|staged| bind(&staged.source, &staged.target)));
    // As in Docker, mount shallower targets first so that they do not hide deeper ones.
    task_mounts.order_by_key(|mount| mount.destination().components().count());

    let mut mounts = standard_mounts(input);
    mounts.extend(input.image_volumes.iter().map(|volume| bind(&volume.source, &volume.target)));
    mounts.append(&mut task_mounts);
    mounts
}

fn standard_mounts(input: &Input<'_>) -> Vec<Mount> {
    let plan = input.plan;
    let mut mounts = vec![
        filesystem("/proc", "proc", &["nosuid", "noexec", "nodev"]),
        filesystem("/dev", "tmpfs", &["nosuid", "strictatime", "mode=755", "size=65536k"]),
        filesystem(
            "/dev/pts",
            "devpts",
            &["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", "gid=5"],
        ),
    ];
    if plan.has(ContainerFlag::HostIpc) {
        mounts.push(bind(Path::new("/dev/shm"), Path::new("/dev/shm")));
    } else {
        let size = format!("size={}", plan.limits.shm_size.unwrap_or(DEFAULT_SHM_SIZE));
        mounts.push(filesystem(
            "/dev/shm",
            "tmpfs",
            &["nosuid", "noexec", "nodev", "mode=1777", &size],
        ));
    }
    mounts.push(filesystem("/dev/mqueue", "mqueue", &["nosuid", "noexec", "nodev"]));
    let sys_mode = if plan.has(ContainerFlag::Privileged) { "rw" } else { "ro" };
    mounts.push(filesystem("/sys", "sysfs", &["nosuid", "noexec", "nodev", sys_mode]));
    // Only on v2. libcontainer 0.7 always mounts v1 hierarchies writable, which would let a
    // container raise its own limits.
    if input.version == Version::V2 {
        let options = ["nosuid", "noexec", "nodev", "relatime", sys_mode];
        mounts.push(filesystem("/sys/fs/cgroup", "cgroup", &options));
    }
    mounts
}

fn filesystem(target: impl AsRef<Path>, kind: &str, options: &[&str]) -> Mount {
    mount(Path::new(kind), target.as_ref(), kind, options)
}

fn bind(source: &Path, target: &Path) -> Mount {
    mount(source, target, "bind", &["rbind"])
}

fn mount(source: &Path, target: &Path, kind: &str, options: &[&str]) -> Mount {
    let mut mount = Mount::default();
    mount
        .set_source(Some(source.to_owned()))
        .set_destination(target.to_owned())
        .set_typ(Some(kind.to_owned()))
        .set_options(Some(options.iter().map(|option| (*option).to_owned()).collect()));
    mount
}
