//! Validated, typed form of a task's `config`, and the task's image and network requirements.
//! Pure: no I/O, clock or randomness.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::container::compose_options::{ImageMount, Peer};
use super::container::named_volumes::NamedVolume;
use super::container::plan::{ContainerPlan, ImageVolumes};
use super::qemu::config::Machine;

/// The task's interpolated `config` block, in the API's JSON form.
#[derive(Debug, Clone, Default)]
pub struct TaskConfig {
    pub config: Map<String, Value>,
}

/// A validated task config. Only the driver that created it can start it.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The image that the client must provide in `TaskContext::image`.
    pub image: Option<ImageRequirement>,
    /// The network mode that the config requests.
    pub network: NetworkRequirement,
    /// Labels of the group's ports that the task publishes.
    pub ports: Vec<String>,
    pub(crate) work: PlanKind,
}

/// Network mode requested by a task's config.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum NetworkRequirement {
    /// The group's network.
    #[default]
    Group,
    /// A namespace separate from the host's. As in Nomad, a docker task gets one even in a `host`
    /// mode group, with its `ports` published. The client creates the namespace.
    Own,
    /// The host network, regardless of the group's mode.
    Host,
    /// No network. The driver creates an empty namespace.
    Nothing,
}

impl Plan {
    pub(crate) fn new(work: PlanKind) -> Self {
        Self { image: None, network: NetworkRequirement::Group, ports: Vec::new(), work }
    }

    /// Returns the task's Docker volumes. The caller sets the directory of each before the start.
    pub fn named_volumes(&mut self) -> &mut [NamedVolume] {
        match &mut self.work {
            PlanKind::Container(plan) => &mut plan.named_volumes,
            PlanKind::Process(_) | PlanKind::Mock(_) => &mut [],
        }
    }

    /// Marks a container of a project, which shares its tmpfs volumes.
    pub fn set_project(&mut self) {
        if let PlanKind::Container(plan) = &mut self.work {
            plan.extras.compose.is_project = true;
        }
    }

    /// Grants `CAP_NET_RAW`, as Docker does, unless the task or the node rules it out. The node
    /// must allow it explicitly, unless forged packets are confined to the container's own networks.
    pub fn allow_raw_sockets(&mut self, is_confined: bool) {
        if let PlanKind::Container(plan) = &mut self.work
            && !plan.extras.compose.denies_raw_sockets
            && (is_confined || plan.extras.compose.offers_raw_sockets)
            && plan.capabilities.iter().all(|name| name != "CAP_NET_RAW")
        {
            plan.capabilities.push("CAP_NET_RAW".to_owned());
        }
    }

    /// Returns the tasks whose namespaces a container joins, for the caller to locate.
    pub fn peers(&mut self) -> Vec<&mut Peer> {
        let PlanKind::Container(plan) = &mut self.work else { return Vec::new() };
        let options = &mut plan.extras.compose;
        options.pid_peer.iter_mut().chain(&mut options.ipc_peer).collect()
    }

    /// Returns the images that a container mounts, for the caller to provide.
    pub fn image_mounts(&mut self) -> &mut [ImageMount] {
        let PlanKind::Container(plan) = &mut self.work else { return &mut [] };
        &mut plan.extras.compose.images
    }

    /// Replaces a container's arguments, restores the entrypoint of its image, and sets its working
    /// directory if one is given.
    pub fn set_command(&mut self, args: Vec<String>, work_dir: Option<String>) {
        if let PlanKind::Container(plan) = &mut self.work {
            (plan.entrypoint, plan.command, plan.args) = (None, None, args);
            plan.work_dir = work_dir.or_else(|| plan.work_dir.take());
        }
    }

    /// Returns the archive that holds the image, relative to the task directory. The image's
    /// reference then selects an image in the archive.
    pub fn image_archive(&self) -> Option<&std::path::Path> {
        let PlanKind::Container(plan) = &self.work else { return None };
        plan.extras.archive.as_deref()
    }

    /// Mounts a directory on each `VOLUME` path of the image. The directories are created in `dir`,
    /// which tasks must not be able to write. They outlive the task, so the caller removes `dir`.
    pub fn set_image_volumes(
        &mut self,
        dir: PathBuf,
        paths: impl IntoIterator<Item = impl Into<PathBuf>>,
    ) {
        if let PlanKind::Container(plan) = &mut self.work {
            let paths: Vec<PathBuf> = paths.into_iter().map(Into::into).collect();
            plan.image_volumes =
                (!paths.is_empty()).then_some(ImageVolumes { dir, paths, follows_image: false });
        }
    }

    /// Fills those directories again from each new image, until the task changes them.
    pub fn refill_image_volumes(&mut self) {
        if let PlanKind::Container(plan) = &mut self.work
            && let Some(volumes) = &mut plan.image_volumes
        {
            volumes.follows_image = true;
        }
    }
}

/// The image that a task needs, and its pull options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageRequirement {
    /// Image reference as written in the job.
    pub reference: String,
    pub auth: Option<RegistryAuth>,
    /// Falls back to an anonymous pull when credentials are unavailable.
    pub auth_soft_fail: bool,
    /// Contacts the registry even if the image is cached.
    pub force_pull: bool,
    /// `os/arch[/variant]`. `None` means the node's platform.
    pub platform: Option<String>,
    /// Pull timeout, in seconds.
    pub pull_timeout: Option<u64>,
}

/// Registry credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct RegistryAuth {
    pub username: String,
    pub password: String,
    pub server_address: Option<String>,
}

stead_sys::redacted_debug!(RegistryAuth, username);

#[derive(Debug, Clone)]
pub(crate) enum PlanKind {
    Process(ProcessPlan),
    Container(Box<ContainerPlan>),
    Mock(MockPlan),
}

/// Validated config of a `raw_exec` or `qemu` task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProcessPlan {
    pub command: String,
    pub args: Vec<String>,
    pub work_dir: Option<String>,
    pub oom_score_adj: Option<i64>,
    /// Patterns of environment variables to remove. `*` is a wildcard at either end.
    pub denied_env: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<Box<Machine>>,
}

/// Validated config of a mock task.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MockPlan {
    /// `None` runs until the task is stopped.
    pub run_for_ms: Option<u64>,
    pub exit_code: i32,
    pub exit_signal: i32,
    pub exit_err: Option<String>,
    pub start_error: Option<String>,
    pub start_error_recoverable: bool,
    pub start_block_for_ms: u64,
    /// Delay between a stop signal and the exit.
    pub kill_after_ms: u64,
    pub signal_error: Option<String>,
    pub stdout: String,
    pub stdout_repeat: u64,
}
