//! Turns a task's specification into the driver's input: environment, configuration, image and
//! context.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use serde_json::{Map, Value};
use stead_driver::{
    DriverError, EtcFiles, Isolation, LogPolicy, Mount, Plan, Resources, TaskConfig, TaskContext,
    TaskDirs,
};
use stead_image::{Image, ImageError, PlatformError, ReferenceError};
use stead_model::allocation::AllocNetworkStatus;
use stead_model::named_volume::mount_options_mut;
use stead_model::volume::VolumeMount;
use stead_model::{Allocation, Job, Node, Task, TaskGroup, cpuset};
use stead_sys::error::{self, ErrorKind};

use super::env::{self, Dirs, EnvInputs};
use super::event::TaskEventKind;
use super::interpolate::{Interpolator, MAX_CONFIG_BYTES};
use super::{image, signal};
use crate::alloc::dir::AllocDir;
use crate::artifact::ArtifactError;
use crate::context::ClientContext;
use crate::template::handle::TemplateHandle;
use crate::upstream::UpstreamError;
use crate::volume::access::StartPermit;
use crate::volume::{self, VolumeError};
use crate::workload::{TaskCredentials, secret};
use crate::{device, docker_api};

/// Resources that a task needs before it starts: the allocation's network and the task's
/// credentials.
#[derive(Debug, Clone, Default)]
pub struct TaskSandbox {
    /// Whether the allocation's setup has finished.
    pub is_made: bool,
    /// Network namespace, or `None` for the host's.
    pub netns: Option<PathBuf>,
    /// Whether the namespace was just created. Tasks that were already running are in an old,
    /// disconnected one.
    pub is_new_network: bool,
    /// Hostname inside the namespace.
    pub hostname: Option<String>,
    /// Files mounted in `/etc`.
    pub etc: EtcFiles,
    /// Network status as reported to the servers.
    pub status: Option<AllocNetworkStatus>,
    /// Tokens and secrets of this task.
    pub given: TaskCredentials,
}

/// A task that is ready to be started by its driver.
#[derive(Debug)]
pub(super) struct PreparedTask {
    pub driver: String,
    pub plan: Plan,
    pub context: TaskContext,
    /// Signal that requests a graceful stop.
    pub kill_signal: i32,
    /// Protects the image from garbage collection.
    pub image: Option<Image>,
    /// Keeps a restore from replacing the task's volumes while it starts.
    pub permit: StartPermit,
}

impl PreparedTask {
    /// Waits until the task's data is present, and no backup or restore holds it.
    pub(super) async fn admit(
        &mut self,
        client: &ClientContext,
        task_ref: TaskRef<'_>,
        emit: impl Fn(TaskEventKind),
    ) {
        let mounts = self.plan.host_mounts(&self.context);
        let writable: Vec<_> =
            mounts.iter().filter(|it| !it.read_only).map(|it| it.source.clone()).collect();
        let sources = mounts.into_iter().map(|mount| mount.source).collect();
        self.permit =
            Box::pin(volume::guard::admit(client, task_ref, sources, &writable, &emit)).await;
        volume::writers::confine(client, task_ref.alloc, &mut self.plan, &self.context).await;
    }
}

/// Failure to prepare a task.
#[derive(Debug, thiserror::Error)]
pub enum PrepareError {
    /// The allocation's job, group or task is missing.
    #[error("task {0} is not in the allocation's job")]
    NoSuchTask(String),
    /// The task publishes a port that its group does not define.
    #[error("Port \"{0}\" not found, check network block")]
    NoSuchPort(String),
    /// The driver rejected the configuration.
    #[error(transparent)]
    Driver(#[from] DriverError),
    /// The image reference is invalid.
    #[error("image `{image}`")]
    Reference {
        /// Image reference from the job.
        image: String,
        /// Underlying error.
        #[source]
        source: ReferenceError,
    },
    /// The requested platform is invalid.
    #[error("image `{image}`")]
    Platform {
        /// Image reference from the job.
        image: String,
        /// Underlying error.
        #[source]
        source: PlatformError,
    },
    /// The image could not be pulled.
    #[error(transparent)]
    Image(ImageError),
    /// The user that should own an artifact does not exist.
    #[error("artifact: chown: this host has no user `{0}`; hint: use a numeric user ID")]
    UnknownUser(String),
    /// An artifact could not be downloaded.
    #[error(transparent)]
    Artifact(ArtifactError),
    /// The image pull timed out.
    #[error("image `{image}`: pull timed out after {seconds} s; hint: raise `image_pull_timeout`")]
    PullTimeout {
        /// Image reference from the job.
        image: String,
        /// The timeout that expired.
        seconds: u64,
    },
    /// The node has no image store.
    #[error("image `{0}`: this node has no image store")]
    NoStore(String),
    /// A template could not be rendered.
    #[error("{0}")]
    Template(String),
    /// The `kill_signal` is unknown.
    #[error("kill_signal `{0}`: unknown signal")]
    UnknownSignal(String),
    /// A volume mount could not be resolved.
    #[error(transparent)]
    Volume(#[from] VolumeError),
    /// The driver does not support mounts.
    #[error(
        "volume_mount: driver `{0}` has no filesystem isolation; hint: use the volume's host \
         path in the task's config"
    )]
    NoMounts(String),
    /// A secret reference cannot be resolved, or a value cannot be passed to the task.
    #[error("{0}")]
    Secret(String),
    /// The servers rejected a request for a token or a secret.
    #[error("{what}")]
    Refused {
        /// Name of the identity or secret.
        what: String,
        /// Underlying error.
        #[source]
        source: UpstreamError,
    },
    /// A file in the task directory could not be written.
    #[error("failed to write `{}`", path.display())]
    Write {
        /// Path relative to the task directory.
        path: PathBuf,
        /// Underlying error.
        #[source]
        source: std::io::Error,
    },
}

impl PrepareError {
    /// Returns the task event for this error.
    pub fn happening(&self) -> TaskEventKind {
        let reason = error::chain(self);
        match self {
            Self::Artifact(_) => TaskEventKind::DownloadFailure(reason),
            _ => TaskEventKind::SetupFailure(reason),
        }
    }

    /// Returns whether the error is permanent, so that retrying is pointless.
    pub fn is_hopeless(&self) -> bool {
        match self {
            Self::NoSuchTask(_)
            | Self::NoSuchPort(_)
            | Self::UnknownSignal(_)
            | Self::Template(_)
            | Self::Secret(_)
            | Self::Volume(_)
            | Self::NoMounts(_)
            | Self::UnknownUser(_)
            | Self::Reference { .. }
            | Self::Platform { .. }
            | Self::NoStore(_) => true,
            Self::Image(error) => error.kind() == ErrorKind::Invalid,
            Self::Artifact(error) => error.kind() == ErrorKind::Invalid,
            Self::Refused { source, .. } => {
                matches!(source.kind, ErrorKind::Denied | ErrorKind::Invalid)
            }
            Self::PullTimeout { .. } | Self::Write { .. } => false,
            Self::Driver(error) => !error.is_recoverable(),
        }
    }
}

/// A task with its group, job and allocation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TaskRef<'a> {
    pub alloc: &'a Allocation,
    pub job: &'a Job,
    pub group: &'a TaskGroup,
    pub task: &'a Task,
}

impl<'a> TaskRef<'a> {
    pub(crate) fn find(alloc: &'a Allocation, task: &str) -> Result<Self, PrepareError> {
        let missing = || PrepareError::NoSuchTask(task.to_owned());
        let job = alloc.job.as_deref().ok_or_else(missing)?;
        let group = job.group(&alloc.task_group).ok_or_else(missing)?;
        let task = group.task(task).ok_or_else(missing)?;
        Ok(Self { alloc, job, group, task })
    }
}

/// Returns the task's environment, without variables from templates, and its directories.
pub(crate) fn env_and_dirs(
    client: &ClientContext,
    alloc: &Allocation,
    task: &str,
    sandbox: &TaskSandbox,
) -> Result<(BTreeMap<String, String>, TaskDirs), PrepareError> {
    let task_ref = TaskRef::find(alloc, task)?;
    let isolation = client.drivers.get(&task_ref.task.driver)?.isolation();
    let node = Arc::clone(&client.node.borrow());
    let dirs = AllocDir::new(&client.settings.alloc_dir, &alloc.id);
    let mut environment = environment(client, task_ref, &node, &dirs, isolation, sandbox);
    volume::csi::plugin_task::add_endpoint(client, task_ref, &mut environment);
    Ok((environment, task_dirs(client, &dirs, alloc, task)))
}

/// Prepares `task` without starting it. A pulled image stays in the store even if this fails. Slow
/// steps are reported through `emit`.
pub(super) async fn prepare(
    client: &ClientContext,
    alloc: &Allocation,
    task: &str,
    sandbox: &TaskSandbox,
    templates: Option<&TemplateHandle>,
    emit: impl Fn(TaskEventKind),
) -> Result<PreparedTask, PrepareError> {
    let task_ref = TaskRef::find(alloc, task)?;
    let driver = client.drivers.get(&task_ref.task.driver)?;
    let node = Arc::clone(&client.node.borrow());
    let (mut environment, dirs) = env_and_dirs(client, alloc, task, sandbox)?;
    if let Some(templates) = templates {
        // As in Nomad, variables from templates override the job's.
        environment.extend(templates.render().await.map_err(PrepareError::Template)?);
    }
    if driver.isolation() == Isolation::Chroot
        && let Some(note) = env::withheld(&client.settings.host_env, &environment)
    {
        emit(TaskEventKind::Driver(note));
    }
    let devices = device::wait_for_assigned(client, task_ref, &mut environment, &emit).await?;
    let interpolator =
        Interpolator { node: &node, region: &client.settings.region, env: &environment };
    let mut config = full_config(task_ref, interpolator, sandbox)?;
    let sockets = docker_api::take_mounts(client, task_ref, &mut config);
    let mut plan = checked_plan(client, &driver, task_ref, config)?;
    let mounts =
        Box::pin(mounts(client, task_ref, interpolator, driver.isolation(), &emit)).await?;
    let mut image = match super::kept_layer::image(client, task_ref) {
        Some(image) => Some(image),
        None => image::of_plan(client, task_ref, &plan, &dirs.task, &emit).await?,
    };
    if let (Some(store), Some(image)) = (&client.images, &image) {
        store.note_task(image);
    }
    image::provide_mounted(client, task_ref, &mut plan, image.as_mut(), &emit).await?;
    super::project::complete_plan(task_ref, &mut plan);
    volume::host::prepare_named(client, task_ref, &mut plan, &emit).await?;
    let root = image.as_ref().map(image::root);
    let of_image = root.as_ref().and_then(|root| root.stop_signal.as_deref());
    let kill_signal = kill_signal(task_ref, of_image.unwrap_or_else(|| driver.stop_signal()))?;
    env::drop_agent_user(task_ref.task, &client.settings.host_env, &mut environment);
    let base = context(client, task_ref, sandbox, environment, dirs);
    let mut context = TaskContext { mounts, image: root, ..base };
    super::network::leave_namespace(task_ref, &mut context);
    crate::user_namespace::request(client, task_ref, &mut plan, &mut context).await?;
    crate::logs::record_times(&context.dirs.logs);
    docker_api::mount(client, task_ref, sockets, &mut context)?;
    docker_api::store_labels(client, task_ref, &sandbox.given, &context)?;
    super::attach::attach(client, task_ref, &mut plan, &mut context, &emit).await?;
    let paths = image.iter().flat_map(|image| &image.config.volumes).cloned().collect();
    Box::pin(volume::host::image::prepare(client, task_ref, paths, &mut plan, &context, &emit))
        .await?;
    device::inject(client, task_ref, devices, (&mut plan, &mut context), &emit).await?;
    let (driver, permit) = (task_ref.task.driver.clone(), StartPermit::default());
    Ok(PreparedTask { driver, plan, context, kill_signal, image, permit })
}

/// Checks the environment, and returns the interpolated `config` with its network mode.
pub(super) fn full_config(
    task_ref: TaskRef<'_>,
    interpolator: Interpolator<'_>,
    sandbox: &TaskSandbox,
) -> Result<Map<String, Value>, PrepareError> {
    env::check(interpolator.env).map_err(PrepareError::Secret)?;
    let mut config = config(task_ref.task, interpolator, &sandbox.given)?;
    super::network::resolve_mode(task_ref, interpolator, &mut config)?;
    super::project::complete_config(task_ref, interpolator, &sandbox.given, &mut config)?;
    Ok(config)
}

/// Returns the driver's plan, if the allocation has the ports that it publishes.
pub(super) fn checked_plan(
    client: &ClientContext,
    driver: &stead_driver::Driver,
    task_ref: TaskRef<'_>,
    config: Map<String, Value>,
) -> Result<Plan, PrepareError> {
    let mut plan = driver_plan(client, driver, task_ref.task, &TaskConfig { config })?;
    let known = &task_ref.alloc.allocated_resources.shared.ports;
    if let Some(label) = plan.ports.iter().find(|label| known.iter().all(|p| p.label != **label)) {
        return Err(PrepareError::NoSuchPort(label.clone()));
    }
    plan.set_ports(known);
    Ok(plan)
}

/// Returns the driver's context, without the image and the mounts.
pub(super) fn context(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
    sandbox: &TaskSandbox,
    environment: BTreeMap<String, String>,
    dirs: TaskDirs,
) -> TaskContext {
    let node = Arc::clone(&client.node.borrow());
    let interpolator =
        Interpolator { node: &node, region: &client.settings.region, env: &environment };
    let user = interpolator.fill(&task_ref.task.user);
    TaskContext {
        alloc_id: task_ref.alloc.id.to_string(),
        task: task_ref.task.name.clone(),
        user: Some(user).filter(|user| !user.is_empty()),
        env: environment,
        dirs,
        logs: log_policy(task_ref.task),
        resources: resources(task_ref, &node),
        netns: sandbox.netns.clone(),
        hostname: sandbox.hostname.clone(),
        etc: sandbox.etc.clone(),
        mounts: Vec::new(),
        devices: Vec::new(),
        image: None,
        cgroup_parent: client.settings.cgroup_parent.clone(),
    }
}

pub(super) fn kill_signal(task_ref: TaskRef<'_>, default: &str) -> Result<i32, PrepareError> {
    let own = &task_ref.task.kill_signal;
    let name = if own.is_empty() { default } else { own };
    signal::number(name).ok_or_else(|| PrepareError::UnknownSignal(name.to_owned()))
}

/// Provides only the image of `task`. Unlike [`prepare`], it claims no volume and no device, which
/// the task's predecessor may still use.
pub(super) async fn pull(
    client: &ClientContext,
    alloc: &Allocation,
    task: &str,
    sandbox: &TaskSandbox,
    templates: Option<&TemplateHandle>,
    emit: impl Fn(TaskEventKind),
) -> Result<Option<Image>, PrepareError> {
    let (plan, dirs) = image_plan(client, alloc, task, sandbox, templates).await?;
    let task_ref = TaskRef::find(alloc, task)?;
    let image = image::of_plan(client, task_ref, &plan, &dirs.task, &emit).await?;
    if let (Some(store), Some(image)) = (&client.images, &image) {
        store.note_task(image);
    }
    Ok(image)
}

/// Returns as much of the driver's plan as the image of `task` depends on, and its directories.
pub(crate) async fn image_plan(
    client: &ClientContext,
    alloc: &Allocation,
    task: &str,
    sandbox: &TaskSandbox,
    templates: Option<&TemplateHandle>,
) -> Result<(Plan, TaskDirs), PrepareError> {
    let task_ref = TaskRef::find(alloc, task)?;
    let driver = client.drivers.get(&task_ref.task.driver)?;
    let node = Arc::clone(&client.node.borrow());
    let (mut environment, dirs) = env_and_dirs(client, alloc, task, sandbox)?;
    if let Some(templates) = templates {
        environment.extend(templates.render().await.map_err(PrepareError::Template)?);
    }
    env::check(&environment).map_err(PrepareError::Secret)?;
    let interpolator =
        Interpolator { node: &node, region: &client.settings.region, env: &environment };
    let mut config = config(task_ref.task, interpolator, &sandbox.given)?;
    super::network::resolve_mode(task_ref, interpolator, &mut config)?;
    docker_api::take_mounts(client, task_ref, &mut config);
    let plan = driver_plan(client, &driver, task_ref.task, &TaskConfig { config })?;
    Ok((plan, dirs))
}

/// Interpolates the driver configuration. Secrets are substituted only in `auth` and in the mount
/// options of volumes, because most other fields are visible in process and container listings.
fn config(
    task: &Task,
    interpolator: Interpolator<'_>,
    credentials: &TaskCredentials,
) -> Result<Map<String, Value>, PrepareError> {
    let mut written = task.config.clone().unwrap_or_default();
    let mut config = interpolator.fill_map(&written);
    if serde_json::to_vec(&config).is_ok_and(|json| json.len() > MAX_CONFIG_BYTES) {
        let limit = MAX_CONFIG_BYTES >> 20;
        return Err(PrepareError::Secret(format!("`config` expands to more than {limit} MiB")));
    }
    check_secrets(task, credentials)?;
    if let Some(auth) = written.get("auth") {
        let env = &credentials.among(interpolator.env);
        config.insert("auth".to_owned(), Interpolator { env, ..interpolator }.fill_value(auth));
    }
    let options = mount_options_mut(&mut config).into_iter().zip(mount_options_mut(&mut written));
    for (filled, written) in options {
        let env = &credentials.among(interpolator.env);
        *filled = Interpolator { env, ..interpolator }.fill_value(written);
    }
    Ok(config)
}

/// Fails if the task references a secret that it does not have.
pub(super) fn check_secrets(
    task: &Task,
    credentials: &TaskCredentials,
) -> Result<(), PrepareError> {
    secret::unknown(task, &credentials.secrets).map_or(Ok(()), |name| {
        let problem = match name.matches('.').count() {
            0 | 1 => "expected an item name, as in `${secret.name.item}`",
            _ => "the task has no `secret` block with that name",
        };
        let text = format!("`${{{name}}}`: {problem}");
        Err(PrepareError::Secret(text))
    })
}

/// Resolves the task's volume mounts.
async fn mounts(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
    interpolator: Interpolator<'_>,
    isolation: Isolation,
    emit: &impl Fn(TaskEventKind),
) -> Result<Vec<Mount>, PrepareError> {
    let requested = requested_mounts(task_ref, interpolator, isolation)?;
    let (requests, offered) = volume::host::resolve_requests(client, task_ref, emit).await?;
    Ok(driver_mounts(volume::binds(&requested, &requests, &offered)?))
}

/// Returns the task's mounts of host volumes, after interpolation.
pub(super) fn requested_mounts(
    task_ref: TaskRef<'_>,
    interpolator: Interpolator<'_>,
    isolation: Isolation,
) -> Result<Vec<VolumeMount>, PrepareError> {
    let requested = &task_ref.task.volume_mounts;
    if isolation == Isolation::None && !requested.is_empty() {
        return Err(PrepareError::NoMounts(task_ref.task.driver.clone()));
    }
    let fill = |mount: &VolumeMount| VolumeMount {
        destination: interpolator.fill(&mount.destination),
        ..mount.clone()
    };
    let on_host = requested.iter().filter(|mount| !super::attach::is_csi(task_ref.group, mount));
    Ok(on_host.map(fill).collect())
}

pub(super) fn driver_mounts(binds: Vec<volume::Bind>) -> Vec<Mount> {
    let mount = |bind: volume::Bind| Mount {
        source: bind.source,
        target: bind.target,
        read_only: bind.read_only,
        follows_host: bind.follows_host,
    };
    binds.into_iter().map(mount).collect()
}

fn environment(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
    node: &Node,
    dirs: &AllocDir,
    isolation: Isolation,
    sandbox: &TaskSandbox,
) -> BTreeMap<String, String> {
    let (shared, task_dir) = (dirs.shared(), dirs.task(&task_ref.task.name));
    let (local, secrets) = (task_dir.join("local"), task_dir.join("secrets"));
    let none = BTreeMap::new();
    let (dirs, host) = match isolation {
        Isolation::None => {
            (Dirs { alloc: &shared, local: &local, secrets: &secrets }, &client.settings.host_env)
        }
        Isolation::Chroot => {
            (Dirs::isolated(), &env::without_credentials(&client.settings.host_env))
        }
        Isolation::Image => (Dirs::isolated(), &none),
    };
    env::environment(&EnvInputs {
        alloc: task_ref.alloc,
        job: task_ref.job,
        group: task_ref.group,
        task: task_ref.task,
        node,
        region: &client.settings.region,
        network: sandbox.status.as_ref(),
        given: &sandbox.given,
        dirs,
        host,
    })
}

/// Returns the host paths of a task's directories.
pub(crate) fn task_dirs(
    client: &ClientContext,
    dirs: &AllocDir,
    alloc: &Allocation,
    task: &str,
) -> TaskDirs {
    let task_dir = dirs.task(task);
    TaskDirs {
        shared: dirs.shared(),
        local: task_dir.join("local"),
        secrets: task_dir.join("secrets"),
        task: task_dir,
        logs: dirs.logs(),
        private: client.private_dir(&alloc.id).task(task),
        state: client.task_state_dir(alloc.id.as_str(), task),
    }
}

fn log_policy(task: &Task) -> LogPolicy {
    let number = |value: i64| u32::try_from(value.max(1)).unwrap_or(u32::MAX);
    LogPolicy {
        max_files: number(task.log_config.max_files),
        max_file_size_mb: number(task.log_config.max_file_size_mb),
        disabled: task.log_config.disabled,
    }
}

fn resources(task_ref: TaskRef<'_>, node: &Node) -> Resources {
    let Some(allocated) = task_ref.alloc.allocated_resources.tasks.get(&task_ref.task.name) else {
        return Resources::default();
    };
    let positive = |value: i64| u64::try_from(value).unwrap_or(0);
    let cpu_shares = positive(allocated.cpu.cpu_shares);
    let total = positive(node.node_resources.cpu.cpu_shares).max(1);
    let cores = cpuset::list(&allocated.cpu.reserved_cores);
    let memory_max_mb = match allocated.memory.memory_max_mb {
        0 => None,
        // In Nomad, -1 means all of the node's memory.
        -1 => Some(positive(node.node_resources.memory.memory_mb)),
        limit => Some(positive(limit)),
    };
    #[expect(
        clippy::cast_precision_loss,
        reason = "a CPU fraction does not need 53 bits of precision"
    )]
    let cpu_fraction = (cpu_shares as f64 / total as f64).min(1.0);
    Resources {
        cpu_shares,
        cpu_fraction: super::project::cpu_fraction(task_ref).unwrap_or(cpu_fraction),
        cores: Some(cores).filter(|cores| !cores.is_empty()),
        memory_mb: positive(allocated.memory.memory_mb),
        memory_max_mb,
        pids_limit: None,
    }
}

fn driver_plan(
    client: &ClientContext,
    driver: &stead_driver::Driver,
    task: &Task,
    config: &TaskConfig,
) -> Result<Plan, DriverError> {
    // The servers of 0.1.0 stored the key for any submitter.
    if client.safe_defaults { driver.plan_granted(task, config) } else { driver.plan(config) }
}
