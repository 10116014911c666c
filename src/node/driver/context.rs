//! Fully resolved inputs for starting a task.
//!
//! The client builds a `TaskContext`. The driver writes it to the task's state directory, where the
//! shim reads it and where it stays until the task is destroyed.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Inputs for starting one task.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TaskContext {
    pub alloc_id: String,
    /// Task name, unique within its group.
    pub task: String,
    /// Interpolated environment. Takes precedence over the image's variables.
    pub env: BTreeMap<String, String>,
    /// The jobspec `user`: a name, a uid or `user:group`. `None` selects the driver's default.
    pub user: Option<String>,
    /// Host paths of the task's directories.
    pub dirs: TaskDirs,
    /// Log rotation settings.
    pub logs: LogPolicy,
    /// Resource limits.
    pub resources: Resources,
    /// Path of the network namespace to join. `None` means the host network.
    pub netns: Option<PathBuf>,
    /// Hostname, for drivers that give the task its own UTS namespace.
    pub hostname: Option<String>,
    /// Files mounted at `/etc/hosts` and `/etc/resolv.conf` in tasks that have their own root.
    pub etc: EtcFiles,
    /// Additional mounts, such as volumes.
    pub mounts: Vec<Mount>,
    /// Device nodes exposed to the task.
    pub devices: Vec<Device>,
    /// The unpacked image, for drivers that use one.
    pub image: Option<ImageRoot>,
    /// Parent of the task's cgroup, such as `/stead.slice`.
    pub cgroup_parent: String,
}

/// Host paths of a task's directories.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TaskDirs {
    /// `<alloc>/<task>`. Working directory of tasks without their own root.
    pub task: PathBuf,
    /// `<alloc>/alloc`, shared by the tasks of the group. Mounted at `/alloc`.
    pub shared: PathBuf,
    /// `<alloc>/<task>/local`. Mounted at `/local`.
    pub local: PathBuf,
    /// `<alloc>/<task>/secrets`. Mounted at `/secrets`.
    pub secrets: PathBuf,
    /// Directory of the rotated log files.
    pub logs: PathBuf,
    /// Holds the driver's secret data while the task runs, on tmpfs if possible. The task must not
    /// be able to write here, because the shim trusts the contents and runs as root. The directory
    /// need not exist.
    pub private: PathBuf,
    /// The driver's state directory for this task. Created by `start`, removed by `destroy`, and
    /// readable only by root.
    pub state: PathBuf,
}

/// Nomad's `logs` block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPolicy {
    /// Number of files retained per stream.
    pub max_files: u32,
    /// Size in MiB at which a file is rotated.
    pub max_file_size_mb: u32,
    /// Discards all output.
    pub disabled: bool,
}

impl Default for LogPolicy {
    fn default() -> Self {
        Self { max_files: 10, max_file_size_mb: 10, disabled: false }
    }
}

/// Nomad's `resources` block, converted for cgroups.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Resources {
    /// Relative CPU weight: the task's `cpu` in MHz.
    pub cpu_shares: u64,
    /// The task's fraction of the node's total CPU, from 0 to 1. Used to compute a hard CPU limit.
    pub cpu_fraction: f64,
    /// Reserved cores in cpuset list format (`0-2,5`).
    pub cores: Option<String>,
    /// Reserved memory in MiB. Also the limit when `memory_max_mb` is unset. 0 means unlimited.
    pub memory_mb: u64,
    /// Memory limit in MiB when oversubscription is used.
    pub memory_max_mb: Option<u64>,
    /// Maximum number of processes and threads.
    pub pids_limit: Option<u64>,
}

impl Resources {
    const MIB: u64 = 1024 * 1024;

    /// Returns the hard memory limit in bytes, or `None` if unlimited.
    pub fn memory_limit(&self) -> Option<u64> {
        let mib = self.memory_max_mb.unwrap_or(self.memory_mb).max(self.memory_mb);
        (mib > 0).then(|| mib.saturating_mul(Self::MIB))
    }

    /// Returns the soft memory reservation in bytes, if it is below the hard limit.
    pub fn memory_reservation(&self) -> Option<u64> {
        let reserved = self.memory_mb.saturating_mul(Self::MIB);
        self.memory_limit().filter(|limit| reserved > 0 && reserved < *limit).map(|_| reserved)
    }
}

/// Host paths of the `/etc` files generated for the group's network.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct EtcFiles {
    /// Mounted at `/etc/hosts`.
    pub hosts: Option<PathBuf>,
    /// Mounted at `/etc/resolv.conf`.
    pub resolv_conf: Option<PathBuf>,
    /// The host's address on the group's network. `None` with host networking.
    #[serde(default)]
    pub gateway: Option<IpAddr>,
}

impl EtcFiles {
    /// Returns the directory with the `hosts` and `resolv.conf` that the containers of a project's
    /// group share. `initial-hosts` is a copy that they cannot change. Other jobs have no such files.
    pub fn shared_dir(&self) -> Option<PathBuf> {
        Some(self.hosts.as_ref()?.with_file_name("shared"))
    }

    /// Returns the path of the `resolv.conf` for tasks in the host's network. If that file exists,
    /// it replaces `resolv_conf` for them.
    pub fn host_resolv_conf(&self) -> Option<PathBuf> {
        Some(self.resolv_conf.as_ref()?.with_file_name("host-resolv.conf"))
    }
}

/// A bind mount of a host path into the task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    /// Host path.
    pub source: PathBuf,
    /// Absolute path inside the task.
    pub target: PathBuf,
    pub read_only: bool,
    /// Propagates later host mounts under `source` into the task.
    #[serde(default)]
    pub follows_host: bool,
}

/// A host device node exposed to the task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    pub host_path: PathBuf,
    /// Absolute path inside the task.
    pub container_path: PathBuf,
    /// Any of `r`, `w`, `m`.
    pub permissions: String,
}

/// An unpacked image: its overlay layers and its runtime configuration.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ImageRoot {
    /// Layer directories, base layer first.
    pub layers: Vec<PathBuf>,
    /// `KEY=value` entries.
    pub env: Vec<String>,
    /// Program and leading arguments. The task's `command` and `args`, or `cmd`, are appended.
    pub entrypoint: Vec<String>,
    /// Default arguments.
    pub cmd: Vec<String>,
    /// `user`, `uid`, `user:group` or empty.
    pub user: String,
    /// Working directory. Empty means `/`.
    pub work_dir: String,
    /// Signal name or number, such as `SIGQUIT` or `3`. `None` means SIGTERM.
    pub stop_signal: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_max_is_the_limit_and_memory_the_reservation() {
        let plain = Resources { memory_mb: 64, ..Resources::default() };
        assert_eq!(plain.memory_limit(), Some(64 << 20));
        assert_eq!(plain.memory_reservation(), None);
        let burst = Resources { memory_mb: 64, memory_max_mb: Some(128), ..Resources::default() };
        assert_eq!(burst.memory_limit(), Some(128 << 20));
        assert_eq!(burst.memory_reservation(), Some(64 << 20));
        assert_eq!(Resources::default().memory_limit(), None);
    }
}
