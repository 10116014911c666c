//! The `container` (also `docker` and `podman`) and `exec` drivers: tasks with their own root filesystem and
//! namespaces.
//!
//! ```text
//! config.rs, chroot.rs   config map → ContainerPlan                  (agent, pure)
//! java.rs                Java's options → those of `exec`            (agent)
//! podman/, containerd/   their options → Docker's                    (agent, pure)
//! seccomp_bpf.rs         seccomp.rs rules → BPF program              (agent)
//! rootfs.rs              private mount namespace, root, bind mounts  (shim)
//! userns/                idmapped mounts, the job's user namespace   (shim)
//! spec/                  plan, context, user → OCI spec              (shim, pure)
//! small_root.rs          drops the host's other mounts               (shim)
//! runtime.rs             libcontainer: create, start, exec           (shim)
//! executor.rs            working directory, seccomp, exec            (container)
//! ```
//!
//! All mounts are made in the shim's own mount namespace. The host never sees them, and they
//! disappear with the last process of the shim and the task, however those exit. Image layers are
//! overlaid, never copied. The task's writes go to `upper` in its state directory and are removed
//! with it, except those to the image's volumes and to a [kept layer](crate::layer).
//!
//! The security defaults are Nomad's capabilities, Docker's seccomp profile and masked and
//! read-only paths, and an AppArmor profile. `exec` tasks, which see the host's setuid programs,
//! get `no_new_privs` instead of the profile. Devices are allow-listed by the device controller on
//! cgroup v1 and by a BPF program on v2. If the kernel lacks cgroup BPF, the container loses
//! `CAP_MKNOD` and its root is mounted `nodev`, so it can use only the nodes it was given.

pub(crate) mod agent_files;
pub(crate) mod apparmor;
pub(crate) mod caps;
pub(crate) mod chroot;

mod compose_mounts;
pub(crate) mod compose_options;
pub(crate) mod config;
pub(crate) mod containerd;
mod dev_mount;
mod devices;
pub(crate) mod dry_run;
mod entrypoint;
mod etc;
mod etc_sources;
pub(crate) mod exec_options;
mod executor;
mod extra_mounts;
mod extras;
pub(crate) mod host_access;
mod host_limits;
pub(crate) mod host_source;
mod image_volumes;
mod init;
pub(crate) mod injection;
pub(crate) mod java;
pub(crate) mod mount_mirror;
pub(crate) mod mount_options;
pub(crate) mod mounts;
pub(crate) mod named_volumes;
mod network_options;
pub(crate) mod offline;
mod peers;
pub(crate) mod plan;
pub(crate) mod podman;
pub mod reach;
pub(crate) mod remount;
pub(crate) mod rootfs;
pub(crate) mod runtime;
mod seccomp;
pub(crate) mod seccomp_bpf;
pub(crate) mod seccomp_profile;
mod security_opt;
pub(crate) mod setup;
mod shared_mounts;
pub(crate) mod small_root;
mod spec;
mod stdio;
pub(crate) mod task_root;
pub(crate) mod userns;
mod volume_fill;
mod volume_mount;

use std::collections::BTreeMap;

use super::Fingerprint;
use super::cgroup::Layout;

/// Fingerprints the host requirements that `container` and `exec` share.
pub(crate) fn fingerprint(name: &str) -> Fingerprint {
    let unmet_requirement = unmet_requirement();
    let mut attributes = BTreeMap::new();
    if unmet_requirement.is_none() {
        attributes.insert(format!("driver.{name}"), "1".to_owned());
        if name == "docker" {
            attributes
                .insert("driver.docker.version".to_owned(), env!("CARGO_PKG_VERSION").to_owned());
        }
        if name == stead_model::task::CONTAINERD {
            let version = env!("CARGO_PKG_VERSION").to_owned();
            attributes.insert("driver.containerd.containerd_version".to_owned(), version);
        }
        if name == podman::DRIVER {
            attributes.extend(podman_attributes());
        }
    }
    Fingerprint {
        attributes,
        detected: unmet_requirement.is_none(),
        healthy: unmet_requirement.is_none(),
        description: unmet_requirement.unwrap_or_else(|| "Healthy".to_owned()),
    }
}

/// Returns the attributes of Podman's driver that jobs use in constraints.
fn podman_attributes() -> [(String, String); 4] {
    [
        ("driver.podman", "true"),
        ("driver.podman.version", env!("CARGO_PKG_VERSION")),
        ("driver.podman.rootless", "false"),
        ("driver.podman.cgroupVersion", if has_cgroup_v2() { "v2" } else { "v1" }),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()))
}

fn has_cgroup_v2() -> bool {
    std::path::Path::new("/sys/fs/cgroup/cgroup.controllers").exists()
}

/// Returns the first unmet requirement for running containers.
fn unmet_requirement() -> Option<String> {
    if !nix::unistd::geteuid().is_root() {
        return Some("the agent is not running as root".to_owned());
    }
    for namespace in ["pid", "mnt", "ipc", "uts", "net"] {
        if !std::path::Path::new("/proc/self/ns").join(namespace).exists() {
            return Some(format!("the kernel does not support {namespace} namespaces"));
        }
    }
    if running_kernel() < Some((5, 12)) {
        return Some("the driver needs Linux 5.12 or newer".to_owned());
    }
    if let Err(error) = rootfs::probe_overlay() {
        return Some(format!("the kernel does not support overlayfs: {error}"));
    }
    Layout::detect().err().map(|error| error.to_string())
}

/// Returns the major and minor version of the running kernel.
pub(crate) fn running_kernel() -> Option<(u32, u32)> {
    kernel_version(nix::sys::utsname::uname().ok()?.release().to_str()?)
}

/// Parses the major and minor version of a kernel release.
fn kernel_version(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    #[test]
    fn releases_compare_by_number() {
        assert_eq!(super::kernel_version("6.1.0-9-amd64"), Some((6, 1)));
        assert_eq!(super::kernel_version("5.9-rc1"), Some((5, 9)));
        assert_eq!(super::kernel_version("x"), None);
    }
}
