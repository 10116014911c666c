//! The access to the host that a driver gives a task. It is read from the task's plan, so it does
//! not depend on how each driver spells its options.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::caps;
use super::plan::{ContainerFlag, ContainerPlan, Network, Root, Source};
use crate::plan::PlanKind;
use crate::shim::state_files::{Task, Workload};
use crate::{Kind, Settings};

const FLAGS: [(ContainerFlag, Grant); 6] = [
    (ContainerFlag::Privileged, Grant::Privileged),
    (ContainerFlag::Unconfined, Grant::NoSeccomp),
    (ContainerFlag::HostPid, Grant::HostPid),
    (ContainerFlag::HostIpc, Grant::HostIpc),
    (ContainerFlag::HostUts, Grant::HostUts),
    (ContainerFlag::HostCgroup, Grant::HostCgroup),
];
/// Maximum number of a task's processes whose user is read.
const MAX_PROCESSES: usize = 256;

/// Something that a task has, other than a mount.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Grant {
    /// The task is an ordinary process of the host.
    NoContainer,
    Privileged,
    NoSeccomp,
    HostPid,
    HostIpc,
    HostUts,
    HostCgroup,
    HostNetwork,
    /// A process has the host's user 0.
    HostRoot,
    /// Its capabilities apply only within a user namespace.
    UserNamespace,
    /// Its root is made of the host's system directories.
    SystemDirs,
    /// The agent's read-only Docker Engine API.
    DockerApi,
    /// A capability beyond the defaults.
    Capability(String),
    /// A path, a CDI name or the numbers of a cgroup rule.
    Device(String),
}

/// Storage outside the allocation that a task mounts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Storage {
    /// Path on the host, if there is one and it is known.
    pub path: Option<PathBuf>,
    /// Name of a volume whose directory stead manages.
    pub volume: Option<String>,
    /// Description of a file system that is mounted for the task, without its credentials.
    pub file_system: Option<String>,
    pub read_only: bool,
}

impl Storage {
    /// Returns the mount of a host path.
    pub fn at(path: impl Into<PathBuf>, read_only: bool) -> Self {
        Self { path: Some(path.into()), read_only, ..Self::default() }
    }
}

/// All access of one task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Access {
    pub grants: BTreeSet<Grant>,
    pub storage: Vec<Storage>,
}

impl Access {
    /// Reads a `config` before interpolation. Returns `None` if it is invalid even without the
    /// values that have variables.
    pub fn of_config(driver: &str, config: &Map<String, Value>) -> Option<Self> {
        let (kind, settings) = (Kind::from_name(driver)?, Settings::permissive());
        let plugins = crate::plugins::PluginSettings::default();
        let plan = kind.plan(config, &settings, &plugins);
        let plan =
            plan.or_else(|_| kind.plan(&without_variables(config), &settings, &plugins)).ok()?;
        Some(match &plan.work {
            PlanKind::Container(plan) => Self::of_container(plan),
            PlanKind::Process(_) => Self::of_process(),
            PlanKind::Mock(_) => Self::default(),
        })
    }

    /// Reads a running task. `cgroup_file` is any file of its cgroup. Blocks.
    pub(crate) fn of_running(task: &Task, pid: i32, cgroup_file: Option<&Path>) -> Option<Self> {
        let context = &task.context;
        let (mut access, network) = match &task.workload {
            Workload::Container(plan) => (Self::of_container(plan), plan.network),
            Workload::Process(_) => (Self::of_process(), Network::Group),
        };
        for mount in &context.mounts {
            if !mount.source.starts_with(&context.dirs.private) {
                access.storage.push(Storage::at(&mount.source, mount.read_only));
            } else if mount.source.ends_with("docker.sock") {
                access.grants.insert(Grant::DockerApi);
            }
        }
        let own = context.dirs.shared.parent()?;
        access.storage.retain(|it| it.path.as_ref().is_none_or(|path| !path.starts_with(own)));
        access.grants.extend(context.devices.iter().map(|it| device(&it.host_path)));
        if network == Network::Host || (network == Network::Group && context.netns.is_none()) {
            access.grants.insert(Grant::HostNetwork);
        }
        let all = cgroup_file.map(|file| fs::read_to_string(file.with_file_name("cgroup.procs")));
        let all = all.and_then(Result::ok).unwrap_or_default();
        let mut others = all.lines().take(MAX_PROCESSES);
        if is_root(&pid.to_string())? || others.any(|it| is_root(it) == Some(true)) {
            access.grants.insert(Grant::HostRoot);
        }
        let users = fs::read_link(format!("/proc/{pid}/ns/user")).ok();
        if users.zip(fs::read_link("/proc/self/ns/user").ok()).is_some_and(|(a, b)| a != b) {
            access.grants.insert(Grant::UserNamespace);
        }
        Some(access)
    }

    fn of_process() -> Self {
        Self { grants: [Grant::NoContainer].into(), storage: Vec::new() }
    }

    fn of_container(plan: &ContainerPlan) -> Self {
        let flags = FLAGS.into_iter().filter(|(flag, _)| plan.has(*flag));
        let mut grants: BTreeSet<Grant> = flags.map(|(_, grant)| grant).collect();
        if !plan.has(ContainerFlag::Privileged) {
            let added = plan.capabilities.iter().filter(|it| !caps::DEFAULT.contains(&it.as_str()));
            grants.extend(added.cloned().map(Grant::Capability));
        }
        // The profile may allow every syscall.
        grants.extend(plan.extras.seccomp_profile.as_ref().map(|_| Grant::NoSeccomp));
        grants.extend(plan.devices.iter().map(|it| device(&it.host_path)));
        grants.extend(plan.injection.cdi_names.iter().cloned().map(Grant::Device));
        for rule in &plan.extras.compose.device_rules {
            let [major, minor] = [rule.major, rule.minor]
                .map(|number| number.map_or_else(|| "*".to_owned(), |it| it.to_string()));
            grants.insert(Grant::Device(format!("{major}:{minor}")));
        }
        if plan.root == Root::Host && plan.chroot_env.is_empty() {
            grants.insert(Grant::SystemDirs);
        }
        let mut storage: Vec<_> =
            plan.chroot_env.values().map(|it| Storage::at(it, true)).collect();
        for mount in &plan.mounts {
            if let Source::Host(path) = &mount.source {
                storage.push(Storage::at(path, mount.read_only));
            }
        }
        for volume in &plan.named_volumes {
            let mut found = Storage { read_only: volume.read_only, ..Storage::default() };
            if let Some(mount) = volume.mount.as_ref().filter(|it| it.reaches_host()) {
                found.read_only |= mount.arguments().0.contains(nix::mount::MsFlags::MS_RDONLY);
                found.path = mount.is_bind().then(|| PathBuf::from(&mount.device));
                found.file_system = (!mount.is_bind()).then(|| mount.to_string());
            } else if volume.name.is_empty() {
                continue;
            } else {
                found.volume = Some(volume.name.clone());
                found.path = Some(volume.dir.clone()).filter(|dir| dir.is_absolute());
            }
            storage.push(found);
        }
        Self { grants, storage }
    }
}

fn device(path: &Path) -> Grant {
    Grant::Device(path.display().to_string())
}

/// The kernel shows the IDs as the reader's user namespace has them.
fn is_root(pid: &str) -> Option<bool> {
    let status = fs::read(format!("/proc/{pid}/status")).ok()?;
    let status = String::from_utf8_lossy(&status);
    let ids = status.lines().find_map(|line| line.strip_prefix("Uid:"))?;
    Some(ids.split_whitespace().any(|id| id == "0"))
}

fn without_variables(config: &Map<String, Value>) -> Map<String, Value> {
    let is_fixed = |value: &Value| !value.to_string().contains("${");
    let mut fixed = config.clone();
    fixed.retain(|key, value| {
        if let Value::Array(items) = value {
            items.retain(is_fixed);
        }
        is_fixed(value) || stead_model::task::program_keys().any(|it| it == key.as_str())
    });
    fixed
}
