//! Task drivers: `container` (also `docker`, `podman` and `containerd-driver`), `exec`, `java`,
//! `raw_exec`, `qemu` and `mock_driver`.
//!
//! ```text
//!            plan                  start                        wait, signal, kill, exec, stats
//! config map ──────► Plan ─┬─► shim process ──► TaskHandle ◄──────────────────────────── client
//!                          │        │  ▲                │
//!          TaskContext ────┘        ▼  │ adopt          └─ destroy: removes all task state
//!                         task.json, run.json, exit.json in the task's state directory
//! ```
//!
//! The agent never runs a task as its own child and never calls libcontainer (see [`shim`] for the
//! reasons). Each task has a shim: this same binary, run as a single-threaded process that starts
//! the task, writes its logs, waits for it and records its exit status. The agent watches the shim
//! through a pidfd and can be killed, upgraded or stopped at any time. [`Driver::recover`]
//! reattaches to a task from its state directory.
//!
//! This crate does not pull images, create networks or volumes, restart tasks or decide when to
//! stop them. The client does that and passes in a fully resolved [`TaskContext`].
//!
//! Shims are forked from `stead-spawner`, so that they share the relocated pages of the
//! position-independent binary, and with them one random address layout. That process starts with
//! the first task, exits with the agent, and is replaced if it dies. It also forks `fence-watchdog`
//! (`fence.rs`), which kills an allocation with automatic failover at the deadline in
//! `/run/stead-fence-<allocation>`.
//!
//! For tasks in the host's network, nftables tags new connections from outside
//! (`src/node/network/undeclared.rs`), and a BPF program on each task's cgroup drops them
//! (`port_filter.rs`). Both are in place before the task starts, and outlive the agent.
//!
//! A job's user namespace is mounted in `/run/stead/userns` while the job has an allocation on the
//! node. Its range is between the host IDs 2^30 and 2^31, and avoids `/etc/subuid`, `/etc/subgid`,
//! `/etc/passwd` and `/etc/group`. libcontainer builds the container as usual, on idmapped mounts,
//! and the process enters the namespace last (`container/userns`).

mod cgroup;
mod config;
mod container;
mod context;
pub mod copy;
mod denied_ids;
pub mod dry_run;
mod error;
pub mod fence;
mod handle;
mod host_mounts;
mod host_program;
pub mod image_origin;
pub mod inspect;
mod kind;
pub mod layer;
pub mod ld_cache;
pub mod logs;
mod mock;
mod notices;
mod operation;
pub mod pause;
mod plan;
pub mod plugins;
pub mod port_filter;
mod process;
mod qemu;
mod raw_exec;
pub mod service;
mod session;
pub mod shim;
pub mod user_namespace;
mod users;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use stead_model::task::{CONTAINERD, base_driver};
use stead_sys::fs::Owner;

use self::cgroup::scope::Scope;
pub use self::cgroup::stats::TaskStats;
pub use self::cgroup::usage::TaskCounters;
pub use self::container::agent_files::hide_from_tasks;
use self::container::apparmor::{self, Profiles};
pub use self::container::caps::DEFAULT as DEFAULT_CAPS;
pub use self::container::compose_options::{ImageMount, Peer};
pub use self::container::host_source::HostSource;
use self::container::injection::RUNTIMES;
pub use self::container::injection::{DeviceEdits, is_cdi_name};
pub use self::container::mount_options::MountOptions;
pub use self::container::named_volumes::NamedVolume;
use self::container::plan::ContainerPlan;
pub use self::container::reach;
use self::container::seccomp_bpf::FilterCache;
pub use self::context::{
    Device, EtcFiles, ImageRoot, LogPolicy, Mount, Resources, TaskContext, TaskDirs,
};
pub use self::denied_ids::DeniedIds;
pub use self::error::DriverError;
pub use self::handle::TaskHandle;
pub use self::host_mounts::HostMount;
use self::kind::Kind;
pub use self::operation::{ExecOptions, Operation};
pub use self::plan::{ImageRequirement, NetworkRequirement, Plan, RegistryAuth, TaskConfig};
use self::plugins::PluginSettings;
pub use self::process::{ProcessId, become_subreaper, boot_id};
pub use self::session::{ExecEvent, ExecInput, ExecOutput, ExecSession};
use self::shim::launch::Program;
pub use self::shim::state_files::{ExitResult, StoredHandle};
pub use self::shim::wire::{ExecRequest, TerminalSize};

/// Resolves `user[:group]` (names or IDs) to a uid and gid on this host. Returns `None` if the
/// string is empty or a name is unknown.
pub fn owner(user: &str) -> Option<Owner> {
    if user.is_empty() {
        return None;
    }
    let known = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    // Same resolution as when a task starts.
    let identity = users::resolve(user, &known("/etc/passwd"), &known("/etc/group")).ok()?;
    Some((identity.uid, identity.gid))
}

/// Resolves the user in `user[:group]` to a uid on this host.
pub fn uid(user: &str) -> Option<u32> {
    owner(user).map(|(uid, _)| uid)
}

/// Resolves a group name or ID to a gid on this host.
pub fn gid(group: &str) -> Option<u32> {
    let known = std::fs::read_to_string("/etc/group").unwrap_or_default();
    users::resolve_gid(group, &known).ok()
}

/// Driver configuration from the agent's `plugin` blocks.
#[derive(Debug, Clone)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent switches, as in Nomad's plugin blocks"
)]
pub struct Settings {
    /// Binary to run as the shim. Defaults to `/proc/self/exe`.
    pub program: PathBuf,
    /// Enables `raw_exec`. Off by default, as in Nomad, because its tasks are not isolated.
    pub raw_exec: bool,
    /// Enables `mock_driver`, for tests and benchmarks.
    pub mock: bool,
    /// Names of disabled drivers.
    pub hidden: Vec<String>,
    /// Allows `privileged` containers.
    pub allow_privileged: bool,
    /// Allows containers to bind-mount host paths.
    pub volumes: bool,
    /// Overrides `volumes` for `podman` tasks.
    pub podman_volumes: Option<bool>,
    /// Host users that `exec` tasks cannot run as.
    pub denied_users: Vec<String>,
    /// Capabilities that a task can add. `all` allows every capability.
    pub allow_caps: Vec<String>,
    /// Replaces `allow_caps` for `exec` tasks.
    pub exec_allow_caps: Option<Vec<String>>,
    /// Host IDs that tasks cannot run with, by driver name.
    pub denied_ids: BTreeMap<String, DeniedIds>,
    /// Host paths by their absolute, normalized path in `exec` tasks. Empty selects the system
    /// directories.
    pub chroot_env: BTreeMap<PathBuf, PathBuf>,
    /// Default of a task's `image_pull_timeout`, in seconds.
    pub pull_timeout: Option<u64>,
    /// Values of `runtime` that a container can use.
    pub allow_runtimes: Vec<String>,
    /// Default process limit for containers. `None` means 4096.
    pub pids_limit: Option<u64>,
    /// Sets `no_new_privs` for containers whose job does not decide.
    pub no_new_privileges: bool,
    /// Applies the default AppArmor profile to containers, if the kernel has AppArmor.
    pub apparmor: bool,
    /// Puts tasks with the default cgroup parent in a delegated scope, if the agent is a systemd
    /// service on cgroup v2.
    pub systemd_scope: bool,
    /// Whether the safe defaults apply, or the more permissive ones of 0.1.0.
    pub safe_defaults: bool,
}

impl Settings {
    /// Returns a warning for each protection that this host supports but containers do not get.
    pub fn host_warnings(&self) -> Vec<String> {
        let is_enabled = |name: &str| self.hidden.iter().all(|hidden| hidden != name);
        let runs_containers = nix::unistd::geteuid().is_root()
            && ["docker", "podman", CONTAINERD].into_iter().any(is_enabled);
        apparmor::warning(self.apparmor).filter(|_| runs_containers).into_iter().collect()
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            program: PathBuf::from("/proc/self/exe"),
            raw_exec: false,
            mock: false,
            hidden: Vec::new(),
            allow_privileged: false,
            volumes: false,
            podman_volumes: None,
            denied_users: vec!["root".to_owned()],
            allow_caps: Vec::new(),
            exec_allow_caps: None,
            denied_ids: BTreeMap::new(),
            chroot_env: BTreeMap::new(),
            pull_timeout: None,
            allow_runtimes: RUNTIMES.map(str::to_owned).into(),
            pids_limit: None,
            no_new_privileges: false,
            apparmor: true,
            systemd_scope: false,
            safe_defaults: true,
        }
    }
}

/// Node attributes and health reported by a driver.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    /// Node attributes, such as `driver.exec` = `1`.
    pub attributes: BTreeMap<String, String>,
    /// The node supports the driver.
    pub detected: bool,
    /// The driver can currently start tasks.
    pub healthy: bool,
    /// `Healthy`, or the reason the driver is unhealthy.
    pub description: String,
}

/// Filesystem isolation of a driver's tasks. Determines the paths in the task environment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// The host filesystem. `NOMAD_TASK_DIR` is a host path.
    None,
    /// A root built from host directories, with `/alloc`, `/local` and `/secrets`.
    Chroot,
    /// A root built from an image, with `/alloc`, `/local` and `/secrets`.
    Image,
}

/// Validates `config` under the most permissive node settings. Returns an error only if no node
/// could run the task.
pub fn static_config_error(driver: &str, config: &Map<String, Value>) -> Option<DriverError> {
    inspect::config_errors(driver, config, &Settings::permissive()).into_iter().next()
}

/// Registry of this node's drivers.
#[derive(Debug, Clone)]
pub struct Drivers {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    settings: Settings,
    plugins: PluginSettings,
    /// Whether the host had a Java runtime when the agent started.
    has_java: bool,
    program: Program,
    filters: FilterCache,
    profiles: Profiles,
    scope: Option<Scope>,
}

impl Shared {
    /// Selects the container's AppArmor profile and returns its seccomp filter, or `None` if it has
    /// none. Blocks while either is compiled.
    fn confine(&self, plan: &mut ContainerPlan) -> Result<Option<Arc<[u8]>>, String> {
        if let Some(profile) = plan.apparmor.take() {
            plan.apparmor = self.profiles.select(profile)?;
        }
        if let Some(path) = &plan.extras.seccomp_profile {
            let filter = container::seccomp_profile::compile(path, &plan.capabilities)?;
            return Ok(Some(filter.into()));
        }
        let filter = plan.has_seccomp().then(|| self.filters.program(&plan.capabilities));
        filter.transpose().map_err(|error| format!("failed to compile the seccomp filter: {error}"))
    }
}

/// A task driver. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Driver {
    kind: Kind,
    shared: Arc<Shared>,
}

impl Drivers {
    /// Creates the drivers that `settings` enables. Missing host features are reported by the
    /// fingerprint, so this cannot fail.
    pub fn new(settings: Settings) -> Self {
        Self::with_plugins(settings, PluginSettings::default())
    }

    /// Like [`Self::new`], with the settings of the other plugins.
    pub fn with_plugins(settings: Settings, plugins: PluginSettings) -> Self {
        let has_java = host_program::find(container::java::DRIVER).is_some();
        let program = Program::open(&settings.program);
        let missing = cgroup::missing_controllers();
        if !missing.is_empty() {
            tracing::warn!(
                controllers = %missing.join(","),
                "cgroup controllers are missing, so tasks run without their limits; hint: run \
                 `stead doctor`"
            );
        }
        for warning in settings.host_warnings() {
            tracing::warn!("{warning}");
        }
        let scope = settings.systemd_scope.then(Scope::detect).flatten();
        let (filters, profiles) = (FilterCache::default(), Profiles::default());
        let shared = Shared { settings, plugins, has_java, program, filters, profiles, scope };
        Self { shared: Arc::new(shared) }
    }

    /// Returns the names of the enabled drivers, in the order the node reports them.
    pub fn names(&self) -> Vec<&'static str> {
        let mut names = vec!["container", CONTAINERD, "docker", "exec", "podman"];
        let plugins = &self.shared.plugins;
        names.extend((self.shared.has_java || plugins.java.is_explicit).then_some("java"));
        names.extend(plugins.qemu.enabled.then_some("qemu"));
        if self.shared.settings.raw_exec {
            names.push("raw_exec");
        }
        if self.shared.settings.mock {
            names.push("mock_driver");
        }
        names.retain(|name| self.shared.settings.hidden.iter().all(|hidden| hidden != name));
        names
    }

    /// Returns the enabled driver with this name, for starting new tasks.
    pub fn get(&self, name: &str) -> Result<Driver, DriverError> {
        if self.names().contains(&name) { self.any(name) } else { Err(self.unknown(name)) }
    }

    fn unknown(&self, name: &str) -> DriverError {
        DriverError::UnknownDriver { name: name.to_owned(), known: self.names().join(", ") }
    }

    /// Returns the driver even if it is disabled, so that tasks started by a previous agent can
    /// still be recovered.
    pub fn any(&self, name: &str) -> Result<Driver, DriverError> {
        let kind = Kind::from_name(name).ok_or_else(|| self.unknown(name))?;
        Ok(Driver { kind, shared: Arc::clone(&self.shared) })
    }

    /// Warms up cgroup migration in the background while tasks are being prepared. Returns
    /// immediately.
    pub fn expect_starts(&self) {
        // Best effort, and it finishes without being joined.
        drop(tokio::task::spawn_blocking(cgroup::warm_up_migration));
    }

    /// Returns the IDs of running allocations whose state directory is under `tasks`, even if that
    /// directory was deleted. Scans all processes.
    pub async fn running_below(&self, tasks: PathBuf) -> BTreeSet<String> {
        let found = tokio::task::spawn_blocking(move || shim::orphans::allocs(&tasks));
        found.await.unwrap_or_default()
    }

    /// Kills the processes of an allocation that has no stored state. Returns `true` on success.
    pub async fn end_unknown(&self, parent: &str, alloc_id: &str) -> bool {
        let (parent, id) = (parent.to_owned(), alloc_id.to_owned());
        let killed = tokio::task::spawn_blocking(move || {
            let scoped = cgroup::kill_alloc(&cgroup::in_scope(&parent), &id);
            cgroup::kill_alloc(&parent, &id).and(scoped)
        });
        let killed = killed.await.unwrap_or_else(|error| Err(std::io::Error::other(error)));
        if let Err(error) = &killed {
            tracing::warn!(alloc = alloc_id, %error, "failed to kill tasks of an unknown allocation");
        }
        killed.is_ok()
    }

    /// Excludes the reserved cores `taken` from the cpusets of `tasks` (allocation ID and task
    /// name). Returns `true` if every task was updated.
    pub async fn keep_off(
        &self,
        parent: &str,
        taken: Vec<u16>,
        tasks: Vec<(String, String)>,
    ) -> bool {
        let parent = parent.to_owned();
        let updated = tokio::task::spawn_blocking(move || {
            let scoped = cgroup::exclude_cores(&cgroup::in_scope(&parent), &taken, &tasks);
            cgroup::exclude_cores(&parent, &taken, &tasks).and(scoped)
        });
        let updated = updated.await.unwrap_or_else(|error| Err(std::io::Error::other(error)));
        if let Err(error) = &updated {
            tracing::warn!(%error, "failed to update task cpusets");
        }
        updated.is_ok()
    }

    /// Removes the parent cgroup of all tasks if it is empty.
    pub fn remove_cgroup_parent(parent: &str) {
        cgroup::remove_parent(parent);
    }
}

impl Driver {
    /// Validates the task's `config`: key names, value types and this node's restrictions.
    pub fn plan(&self, config: &TaskConfig) -> Result<Plan, DriverError> {
        self.plan_with(config, &self.shared.settings)
    }

    /// Like [`Self::plan`], for a task that the servers have authorized to mount host paths.
    pub fn plan_with_host_paths(&self, config: &TaskConfig) -> Result<Plan, DriverError> {
        self.plan_with(config, &Settings { volumes: true, ..self.shared.settings.clone() })
    }

    /// Like [`Self::plan`], for a task of the agent itself, to which no restriction applies.
    pub fn plan_unrestricted(&self, config: &TaskConfig) -> Result<Plan, DriverError> {
        self.plan_with(config, &Settings::permissive())
    }

    fn plan_with(&self, config: &TaskConfig, settings: &Settings) -> Result<Plan, DriverError> {
        let mut plan = self.kind.plan(&config.config, settings, &self.shared.plugins)?;
        if let Some(image) = &mut plan.image {
            image.pull_timeout = image.pull_timeout.or(self.shared.settings.pull_timeout);
        }
        Ok(plan)
    }

    /// Returns the handle that the task will have. Persist it before [`Self::start`] so that the
    /// task is recoverable if the agent crashes during the start.
    pub fn handle_of(&self, context: &TaskContext) -> StoredHandle {
        StoredHandle {
            driver: self.name().to_owned(),
            alloc_id: context.alloc_id.clone(),
            task: context.task.clone(),
            state: context.dirs.state.clone(),
            cgroup_parent: context.cgroup_parent.clone(),
        }
    }

    /// Starts the task and returns once it is running. A failed start leaves nothing behind.
    pub async fn start(
        &self,
        plan: Plan,
        mut context: TaskContext,
    ) -> Result<TaskHandle, DriverError> {
        self.check_user(context.user.as_deref().unwrap_or_default())?;
        let stored = self.handle_of(&context);
        let parent = context.cgroup_parent.clone();
        if let Some(parent) = self.with_scope(move |scope| scope.parent(&parent)).await {
            context.cgroup_parent = parent;
        }
        match (self.kind, plan.work) {
            (Kind::Mock, plan::PlanKind::Mock(work)) => {
                mock::start(work, stored, &context).await.map(TaskHandle::from_mock)
            }
            (Kind::RawExec | Kind::Qemu, plan::PlanKind::Process(mut work)) => {
                if self.kind == Kind::Qemu {
                    qemu::prepare(&mut work, &mut context, &self.shared.plugins.qemu)?;
                }
                let work = shim::state_files::Workload::Process(work);
                handle::start(&self.shared.program, stored, context, work, None).await
            }
            (Kind::Container(_) | Kind::Exec | Kind::Java, plan::PlanKind::Container(mut work)) => {
                if self.kind == Kind::Java {
                    container::java::prepare(&mut work, &context).map_err(|reason| {
                        DriverError::Start { task: context.task.clone(), reason }
                    })?;
                }
                if self.isolation() == Isolation::Chroot {
                    work.extras.agent_files = container::agent_files::configured();
                }
                self.check_host_access(&work, &context)?;
                let (work, filter) = self.confine(&context.task, work).await?;
                let work = shim::state_files::Workload::Container(work);
                handle::start(&self.shared.program, stored, context, work, filter).await
            }
            _ => Err(DriverError::ForeignPlan { driver: self.name() }),
        }
    }

    /// Requires `allow_privileged` for the options that [`container::host_access`] finds.
    fn check_host_access(
        &self,
        plan: &ContainerPlan,
        context: &TaskContext,
    ) -> Result<(), DriverError> {
        let settings = &self.shared.settings;
        let is_allowed = plan.has(container::plan::ContainerFlag::RawDevices);
        let found = (!is_allowed).then(|| container::host_access::find(plan, context));
        let Some(what) = found.flatten() else { return Ok(()) };
        let error =
            DriverError::NotAllowed { driver: self.name(), what, setting: "allow_privileged" };
        if settings.safe_defaults {
            return Err(error);
        }
        tracing::warn!(task = %context.task, %error, "task will not start with `safe_defaults = true`");
        Ok(())
    }

    /// Enforces the user denylist for `exec` tasks, which run as host users and can read host
    /// files.
    fn check_user(&self, user: &str) -> Result<(), DriverError> {
        let (id, denied) = (uid(user), &self.shared.settings.denied_users);
        let matches_user = |denied: &String| user == denied || (id.is_some() && uid(denied) == id);
        // Choosing an arbitrary group can grant as much access as a denied user.
        let sets_group = user.contains(':') && !denied.is_empty();
        if self.isolation() == Isolation::Chroot && (sets_group || denied.iter().any(matches_user))
        {
            return Err(DriverError::DeniedUser { driver: self.name(), user: user.to_owned() });
        }
        self.check_ids(user)
    }

    /// Enforces `denied_host_uids` and `denied_host_gids`.
    fn check_ids(&self, user: &str) -> Result<(), DriverError> {
        let denied = self.shared.settings.denied_ids.get(base_driver(self.name()));
        let Some(denied) = denied.filter(|denied| !denied.is_empty()) else { return Ok(()) };
        let user = match user {
            "" if self.isolation() == Isolation::Chroot => "nobody".to_owned(),
            "" => nix::unistd::geteuid().to_string(),
            user => user.to_owned(),
        };
        let known = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
        // An unknown user fails the start later, with a better message.
        let ids = users::resolve(&user, &known("/etc/passwd"), &known("/etc/group"));
        ids.map_or(Ok(()), |ids| denied.check(base_driver(self.name()), &ids))
    }

    /// Runs [`Shared::confine`] on a blocking thread.
    async fn confine(
        &self,
        task: &str,
        mut plan: Box<ContainerPlan>,
    ) -> Result<(Box<ContainerPlan>, Option<Arc<[u8]>>), DriverError> {
        let shared = Arc::clone(&self.shared);
        tokio::task::spawn_blocking(move || shared.confine(&mut plan).map(|filter| (plan, filter)))
            .await
            .unwrap_or_else(|error| Err(error.to_string()))
            .map_err(|reason| DriverError::Start { task: task.to_owned(), reason })
    }

    /// Runs `work` on a blocking thread. Returns `None` if this driver's tasks use no scope.
    async fn with_scope<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Scope) -> T + Send + 'static,
    ) -> Option<T> {
        self.shared.scope.as_ref().filter(|_| self.kind != Kind::Mock)?;
        let shared = Arc::clone(&self.shared);
        tokio::task::spawn_blocking(move || shared.scope.as_ref().map(work)).await.ok()?
    }

    /// Reattaches to a task started by a previous agent. [`TaskHandle::wait`] reports whether it
    /// has exited or was lost.
    pub async fn recover(&self, stored: StoredHandle) -> TaskHandle {
        match self.kind {
            Kind::Mock => TaskHandle::from_mock(mock::recover(stored)),
            Kind::Container(_) | Kind::Exec | Kind::Java | Kind::RawExec | Kind::Qemu => {
                let parent = stored.cgroup_parent.clone();
                let handle = handle::recover(&self.shared.program, stored).await;
                if let Some(pid) = handle.shim_pid()
                    && let Some(Err(error)) =
                        self.with_scope(move |scope| scope.adopt_shim(&parent, pid)).await
                {
                    tracing::debug!(pid, %error, "failed to move a shim into the systemd scope");
                }
                handle
            }
        }
    }
}
