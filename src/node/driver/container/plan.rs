//! Validated container config, passed from the agent to the shim in `task.json`.
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::extras::Extras;
use super::injection::Injection;
use super::named_volumes::NamedVolume;
use crate::context::Device;

/// Source of the container's root filesystem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Root {
    /// The layers of the task's image.
    Image,
    /// Read-only bind mounts of the host's system directories.
    Host,
}

impl Root {
    /// Returns the word for the task's environment in messages.
    pub(super) fn noun(self) -> &'static str {
        match self {
            Self::Image => "container",
            Self::Host => "task",
        }
    }
}

/// The container's network namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Network {
    /// The group's namespace, or the host's if the group has none.
    Group,
    Host,
    /// A new, empty namespace.
    #[serde(rename = "Nothing")]
    None,
}

/// A boolean container option. All are off by default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum ContainerFlag {
    Privileged,
    ReadonlyRootfs,
    /// No seccomp filter.
    Unconfined,
    /// `no_new_privileges` is not set, so setuid bits and file capabilities take effect.
    NewPrivileges,
    Tty,
    /// Keeps stdin open.
    Interactive,
    /// Keeps the standard streams for one session.
    Attach,
    /// Runs a built-in init as PID 1 to reap orphans.
    Init,
    CpuHardLimit,
    HostPid,
    HostIpc,
    HostUts,
    HostCgroup,
    /// Allows devices that give control of the host, such as disks and `/dev/mem`.
    RawDevices,
}

/// Source of a mount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Source {
    /// An absolute host path. Requires `volumes { enabled = true }`.
    Host(PathBuf),
    /// Relative to the task directory, which it must not escape.
    Task(PathBuf),
    /// Relative to the group's shared directory, which it must not escape.
    Shared(PathBuf),
    Tmpfs {
        size: Option<u64>,
        mode: Option<u32>,
    },
}

/// A mount requested by the config.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PlannedMount {
    pub source: Source,
    pub target: PathBuf,
    pub read_only: bool,
    #[serde(default, rename = "reach")]
    pub propagation: MountPropagation,
    /// As in Docker, `volumes` creates a missing source and `mount` does not.
    pub missing: MissingSourcePolicy,
}

/// Whether later host mounts under the source appear in the container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MountPropagation {
    /// `rprivate`: they do not.
    #[default]
    #[serde(rename = "Alone")]
    Private,
    /// `rslave`: they do.
    #[serde(rename = "Follows")]
    Slave,
    /// `rshared`: they do, and the mounts of a privileged container appear on the host.
    Shared,
}

/// Action when a mount's source does not exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MissingSourcePolicy {
    /// Creates it as a directory.
    #[serde(rename = "Made")]
    Create,
    /// Fails the task start.
    #[serde(rename = "Refused")]
    Fail,
}

/// A setrlimit(2) limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ulimit {
    /// Resource name, such as `RLIMIT_NOFILE`.
    pub name: String,
    pub soft: u64,
    pub hard: u64,
}

/// Overrides for the container's `resolv.conf`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Dns {
    pub servers: Vec<String>,
    pub search: Vec<String>,
    pub options: Vec<String>,
}

impl Dns {
    pub(crate) fn is_empty(&self) -> bool {
        self.servers.is_empty() && self.search.is_empty() && self.options.is_empty()
    }
}

/// Limits set in the driver config, in addition to the `resources` block.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExtraLimits {
    pub pids: Option<u64>,
    /// Hard memory limit in bytes. The `resources` memory then becomes the reservation.
    pub memory: Option<u64>,
    /// CFS period, in microseconds.
    pub cpu_period: Option<u64>,
    pub cores: Option<String>,
    pub shm_size: Option<u64>,
    pub oom_score_adj: Option<i64>,
    pub ulimits: Vec<Ulimit>,
}

/// The `VOLUME` paths of the task's image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ImageVolumes {
    /// Host directory that holds their data. Only root can access it.
    pub dir: PathBuf,
    pub paths: Vec<PathBuf>,
    /// Whether a path that the task has not changed is filled again from each new image.
    #[serde(default)]
    pub follows_image: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ContainerPlan {
    pub root: Root,
    pub entrypoint: Option<Vec<String>>,
    pub command: Option<String>,
    pub args: Vec<String>,
    pub work_dir: Option<String>,
    pub hostname: Option<String>,
    pub network: Network,
    #[serde(rename = "traits")]
    pub flags: BTreeSet<ContainerFlag>,
    pub capabilities: Vec<String>,
    #[serde(rename = "bounds")]
    pub limits: ExtraLimits,
    pub mounts: Vec<PlannedMount>,
    pub devices: Vec<Device>,
    pub group_add: Vec<String>,
    /// Hostname and address pairs.
    pub extra_hosts: Vec<(String, String)>,
    pub dns: Dns,
    pub sysctl: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    /// AppArmor profile. `None` means unconfined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub apparmor: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_volumes: Option<ImageVolumes>,
    #[serde(default, skip_serializing_if = "Extras::is_unset")]
    pub extras: Extras,
    #[serde(default, skip_serializing_if = "Injection::is_empty")]
    pub injection: Injection,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub named_volumes: Vec<NamedVolume>,
    /// Host paths by their path in the task. If set, they replace the default host directories.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub chroot_env: BTreeMap<PathBuf, PathBuf>,
}

impl ContainerPlan {
    pub(crate) fn has(&self, flag: ContainerFlag) -> bool {
        self.flags.contains(&flag)
    }

    pub(crate) fn has_seccomp(&self) -> bool {
        self.extras.seccomp_profile.is_some()
            || (!self.has(ContainerFlag::Privileged) && !self.has(ContainerFlag::Unconfined))
    }

    /// Returns a plan with the given root and defaults for everything else.
    pub(super) fn with_root(root: Root) -> Self {
        Self {
            root,
            entrypoint: None,
            command: None,
            args: Vec::new(),
            work_dir: None,
            hostname: None,
            network: Network::Group,
            flags: BTreeSet::new(),
            capabilities: Vec::new(),
            limits: ExtraLimits::default(),
            mounts: Vec::new(),
            devices: Vec::new(),
            group_add: Vec::new(),
            extra_hosts: Vec::new(),
            dns: Dns::default(),
            sysctl: BTreeMap::new(),
            labels: BTreeMap::new(),
            apparmor: None,
            image_volumes: None,
            extras: Extras::default(),
            injection: Injection::default(),
            named_volumes: Vec::new(),
            chroot_env: BTreeMap::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// An upgraded agent must read the `task.json` of containers that are still running.
    #[test]
    fn stored_format_is_stable() {
        let mount = |reach: &str, missing: &str| {
            json!({
                "source": {"Task": "local"}, "target": "/l", "read_only": false,
                "reach": reach, "missing": missing,
            })
        };
        let stored = json!({
            "root": "Image", "entrypoint": null, "command": null, "args": [], "work_dir": null,
            "hostname": null, "network": "Nothing", "traits": ["Tty"], "capabilities": [],
            "bounds": {
                "pids": 10, "memory": null, "cpu_period": null, "cores": null, "shm_size": null,
                "oom_score_adj": null, "ulimits": [],
            },
            "mounts": [mount("Alone", "Made"), mount("Follows", "Refused")],
            "devices": [], "group_add": [], "extra_hosts": [],
            "dns": {"servers": [], "search": [], "options": []}, "sysctl": {}, "labels": {},
        });
        let plan: ContainerPlan = serde_json::from_value(stored.clone()).unwrap();
        let mounts: Vec<_> = plan.mounts.iter().map(|m| (m.propagation, m.missing)).collect();
        let expected = [
            (MountPropagation::Private, MissingSourcePolicy::Create),
            (MountPropagation::Slave, MissingSourcePolicy::Fail),
        ];
        assert_eq!(mounts, expected);
        assert_eq!(serde_json::to_value(&plan).unwrap(), stored);
    }
}
