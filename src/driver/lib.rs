//! ◇ How a task is started, watched and stopped: `container` (alias `docker`), `exec`, `raw_exec`, `mock_driver`.
//!
//! ```text
//!            plan ◆                start                        wait, signal, kill, exec, stats
//! config map ──────► Plan ─┬─► shim process ──► TaskHandle ◄──────────────────────────── client
//!                          │        │  ▲                │
//!          TaskContext ────┘        ▼  │ adopt          └─ destroy: nothing is left
//!                         task.json, run.json, exit.json in the task's state directory
//! ```
//!
//! The agent never runs a task as its own child and never calls libcontainer (see [`shim`] for why). Each task
//! has a shim: this same binary, run as a single-threaded process that starts the task, writes its output,
//! waits for it and records how it ended. The agent watches the shim through a pidfd and may be killed,
//! upgraded or absent at any time; [`Driver::recover`] finds the task again from its state directory.
//!
//! This room does not pull images, make networks or volumes, restart tasks or decide when to stop them: the
//! client does, and hands over a [`TaskContext`] with all choices made. It names no other room but `logs`,
//! whose writer the shim uses.

mod cgroup;
mod config;
mod container;
mod context;
mod error;
mod handle;
pub mod logs;
mod mock;
mod plan;
mod process;
mod raw_exec;
mod session;
pub mod shim;
mod users;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use stead_sys::fs::Owner;

pub use self::cgroup::stats::TaskStats;
use self::container::plan::{Confinement, ContainerPlan};
use self::container::seccomp_bpf::Filters;
pub use self::context::{
    Device, EtcFiles, ImageRoot, LogPolicy, Mount, Resources, TaskContext, TaskDirs,
};
pub use self::error::DriverError;
pub use self::handle::{ExitResult, StoredHandle, TaskHandle};
pub use self::plan::{ImageNeed, NetworkNeed, Plan, RegistryAuth, TaskConfig};
pub use self::process::{ProcessId, become_subreaper};
pub use self::session::{ExecEvent, ExecInput, ExecOutput, ExecRequest, ExecSession, TerminalSize};
use self::shim::launch::Program;

/// The numbers of `user[:group]` of this host, given by name or number; none for an empty text.
pub fn owner(user: &str) -> Option<Owner> {
    if user.is_empty() {
        return None;
    }
    let known = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    // As at the start of a task.
    let identity = users::resolve(user, &known("/etc/passwd"), &known("/etc/group")).ok()?;
    Some((identity.uid, identity.gid))
}

/// The number of the user in `user[:group]`.
pub fn uid(user: &str) -> Option<u32> {
    owner(user).map(|(uid, _)| uid)
}

/// The number of a group of this host, given by name or number.
pub fn gid(group: &str) -> Option<u32> {
    let known = std::fs::read_to_string("/etc/group").unwrap_or_default();
    users::group_number(group, &known).ok()
}

/// What the node's owner allows, and where things are.
#[derive(Debug, Clone)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent switches, as in Nomad's plugin blocks"
)]
pub struct Settings {
    /// The binary that is run as shim: `/proc/self/exe` in the product.
    pub program: PathBuf,
    /// Nomad: off unless enabled, because its tasks are not isolated.
    pub raw_exec: bool,
    /// `mock_driver` is for tests and benchmarks.
    pub mock: bool,
    /// Drivers that are not offered.
    pub hidden: Vec<String>,
    /// Containers may ask for `privileged`.
    pub allow_privileged: bool,
    /// Containers may mount paths of the host.
    pub volumes: bool,
    /// Users of this host that `exec` tasks may not be.
    pub denied_users: Vec<String>,
    /// Capabilities a task may add. `all` allows every one.
    pub allow_caps: Vec<String>,
    /// Processes of a container when its config says nothing. `None` is 4096.
    pub pids_limit: Option<u64>,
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
            denied_users: vec!["root".to_owned()],
            allow_caps: Vec::new(),
            pids_limit: None,
        }
    }
}

/// What a driver told about the node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    /// Node attributes, as `driver.exec` = `1`.
    pub attributes: std::collections::BTreeMap<String, String>,
    /// The driver can run here.
    pub detected: bool,
    /// It can run now.
    pub healthy: bool,
    /// Why not, or `Healthy`.
    pub description: String,
}

/// How much of the host a task of this driver sees. Decides the paths in its environment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// The host's files: `NOMAD_TASK_DIR` is the host's path.
    None,
    /// A root made of the host's directories; `/alloc`, `/local`, `/secrets`.
    Chroot,
    /// A root from an image; `/alloc`, `/local`, `/secrets`.
    Image,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Nomad calls it `docker`; `container` is the same without the name of a program that is not there.
    Container(&'static str),
    Exec,
    RawExec,
    Mock,
}

impl Kind {
    fn named(name: &str) -> Option<Self> {
        Some(match name {
            "container" => Self::Container("container"),
            "docker" => Self::Container("docker"),
            "exec" => Self::Exec,
            "raw_exec" => Self::RawExec,
            "mock_driver" => Self::Mock,
            _ => return None,
        })
    }

    fn plan(self, config: &Map<String, Value>, settings: &Settings) -> Result<Plan, DriverError> {
        match self {
            Self::Container(_) => container::config::plan(config, settings),
            Self::Exec => container::chroot::plan(config, settings),
            Self::RawExec => raw_exec::plan(config),
            Self::Mock => mock::plan(config),
        }
    }
}

/// Why no node can run a task with this `config`, whatever its owner allows; nothing when one may.
pub fn flaw(driver: &str, config: &Map<String, Value>) -> Option<DriverError> {
    let settings = Settings {
        allow_privileged: true,
        volumes: true,
        allow_caps: vec!["all".to_owned()],
        ..Settings::default()
    };
    let error = Kind::named(driver)?.plan(config, &settings).err()?;
    // Values may be filled in when the task starts.
    let is_certain = !matches!(error, DriverError::InvalidValue { .. })
        || config.values().all(|value| !value.to_string().contains("${"));
    is_certain.then_some(error)
}

/// The drivers of this node.
#[derive(Debug, Clone)]
pub struct Drivers {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    settings: Settings,
    program: Program,
    filters: Filters,
}

/// One driver. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Driver {
    kind: Kind,
    shared: Arc<Shared>,
}

impl Drivers {
    /// Makes the drivers that `settings` enable. Does not fail: what the node lacks is told by the fingerprint.
    pub fn new(settings: Settings) -> Self {
        let program = Program::open(&settings.program);
        Self { shared: Arc::new(Shared { settings, program, filters: Filters::default() }) }
    }

    /// Names under which jobs may ask, in the order in which nodes report them.
    pub fn names(&self) -> Vec<&'static str> {
        let mut names = vec!["container", "docker", "exec"];
        if self.shared.settings.raw_exec {
            names.push("raw_exec");
        }
        if self.shared.settings.mock {
            names.push("mock_driver");
        }
        names.retain(|name| self.shared.settings.hidden.iter().all(|hidden| hidden != name));
        names
    }

    /// The driver of that name, for what is to start.
    pub fn get(&self, name: &str) -> Result<Driver, DriverError> {
        if self.names().contains(&name) { self.any(name) } else { Err(self.unknown(name)) }
    }

    fn unknown(&self, name: &str) -> DriverError {
        DriverError::UnknownDriver { name: name.to_owned(), known: self.names().join(", ") }
    }

    /// The same, for what an earlier agent started: it is looked after, also when the node's owner wants no more of its kind.
    pub fn any(&self, name: &str) -> Result<Driver, DriverError> {
        let kind = Kind::named(name).ok_or_else(|| self.unknown(name))?;
        Ok(Driver { kind, shared: Arc::clone(&self.shared) })
    }

    /// Makes the kernel ready for tasks that are about to start, while other things are prepared for them. Returns at
    /// once.
    pub fn expect_starts(&self) {
        // Nothing depends on it, and it ends by itself.
        drop(tokio::task::spawn_blocking(cgroup::expect_moves));
    }

    /// Allocations that run with their state below `tasks`, also when nothing is there any more. Looks at every process.
    pub async fn running_below(&self, tasks: PathBuf) -> BTreeSet<String> {
        let found = tokio::task::spawn_blocking(move || shim::orphans::allocs(&tasks));
        found.await.unwrap_or_default()
    }

    /// Kills what runs of an allocation of which no record is left. Returns whether that went well.
    pub async fn end_unknown(&self, parent: &str, alloc_id: &str) -> bool {
        let (parent, id) = (parent.to_owned(), alloc_id.to_owned());
        let ended = tokio::task::spawn_blocking(move || cgroup::end_alloc(&parent, &id));
        let ended = ended.await.unwrap_or_else(|error| Err(std::io::Error::other(error)));
        if let Err(error) = &ended {
            tracing::warn!(alloc = alloc_id, %error, "tasks without a record go on");
        }
        ended.is_ok()
    }

    /// Keeps tasks (each an allocation and a name) off the cores that others have for themselves. Returns whether that was
    /// possible for all.
    pub async fn keep_off(
        &self,
        parent: &str,
        taken: Vec<u16>,
        tasks: Vec<(String, String)>,
    ) -> bool {
        let parent = parent.to_owned();
        let kept = tokio::task::spawn_blocking(move || cgroup::keep_off(&parent, &taken, &tasks));
        let kept = kept.await.unwrap_or_else(|error| Err(std::io::Error::other(error)));
        if let Err(error) = &kept {
            tracing::warn!(%error, "not every task runs on the cores that it should");
        }
        kept.is_ok()
    }

    /// Removes the cgroup above all tasks if none is left in it.
    pub fn remove_cgroup_parent(parent: &str) {
        cgroup::remove_parent(parent);
    }
}

impl Driver {
    /// As in the node's attributes and in stored handles.
    pub fn name(&self) -> &'static str {
        match self.kind {
            Kind::Container(name) => name,
            Kind::Exec => "exec",
            Kind::RawExec => "raw_exec",
            Kind::Mock => "mock_driver",
        }
    }

    /// What tasks of this driver see of the host.
    pub fn isolation(&self) -> Isolation {
        match self.kind {
            Kind::Container(_) => Isolation::Image,
            Kind::Exec => Isolation::Chroot,
            Kind::RawExec | Kind::Mock => Isolation::None,
        }
    }

    /// The signal that asks a task to stop when neither job nor image says another.
    pub fn stop_signal(&self) -> &'static str {
        match self.kind {
            Kind::Container(_) => "SIGTERM",
            // Nomad: the exec family interrupts.
            Kind::Exec | Kind::RawExec | Kind::Mock => "SIGINT",
        }
    }

    /// Whether and how well the driver works on this node.
    pub fn fingerprint(&self) -> Fingerprint {
        match self.kind {
            Kind::Container(_) | Kind::Exec => container::fingerprint(self.name()),
            Kind::RawExec => raw_exec::fingerprint(),
            Kind::Mock => mock::fingerprint(),
        }
    }

    /// Reads the task's `config`: every key known, every value of its kind, everything allowed here.
    pub fn plan(&self, config: &TaskConfig) -> Result<Plan, DriverError> {
        self.kind.plan(&config.config, &self.shared.settings)
    }

    /// The handle the task will have, to be stored before [`Self::start`] so that a crash in between is found.
    pub fn handle_of(&self, context: &TaskContext) -> StoredHandle {
        StoredHandle {
            driver: self.name().to_owned(),
            alloc_id: context.alloc_id.clone(),
            task: context.task.clone(),
            state: context.dirs.state.clone(),
            cgroup_parent: context.cgroup_parent.clone(),
        }
    }

    /// Starts the task and returns when it runs. After an error nothing of it is left.
    pub async fn start(&self, plan: Plan, context: TaskContext) -> Result<TaskHandle, DriverError> {
        self.check_user(context.user.as_deref().unwrap_or_default())?;
        let stored = self.handle_of(&context);
        match (self.kind, plan.work) {
            (Kind::Mock, plan::Work::Mock(work)) => mock::start(work, stored, &context).await,
            (Kind::RawExec, plan::Work::Process(work)) => {
                let work = shim::state_files::Workload::Process(work);
                handle::start(&self.shared.program, stored, context, work, None).await
            }
            (Kind::Container(_) | Kind::Exec, plan::Work::Container(work)) => {
                let filter = self.filter(&context.task, &work).await?;
                let work = shim::state_files::Workload::Container(work);
                handle::start(&self.shared.program, stored, context, work, filter).await
            }
            _ => Err(DriverError::ForeignPlan { driver: self.name() }),
        }
    }

    /// The users of `exec` tasks are the host's, and what they see of its files too.
    fn check_user(&self, user: &str) -> Result<(), DriverError> {
        let (id, denied) = (uid(user), &self.shared.settings.denied_users);
        let is_it = |denied: &String| user == denied || (id.is_some() && uid(denied) == id);
        // A group of one's choice opens as much as another user would.
        let chooses = user.contains(':') && !denied.is_empty();
        if self.kind == Kind::Exec && (chooses || denied.iter().any(is_it)) {
            return Err(DriverError::DeniedUser { driver: self.name(), user: user.to_owned() });
        }
        Ok(())
    }

    /// The seccomp filter of a container, if it is to have one.
    async fn filter(
        &self,
        task: &str,
        plan: &ContainerPlan,
    ) -> Result<Option<Arc<[u8]>>, DriverError> {
        if plan.confinement() == Confinement::None {
            return Ok(None);
        }
        let (shared, capabilities) = (Arc::clone(&self.shared), plan.capabilities.clone());
        tokio::task::spawn_blocking(move || shared.filters.program(&capabilities))
            .await
            .unwrap_or_else(|error| Err(std::io::Error::other(error)))
            .map(Some)
            .map_err(|error| DriverError::Start {
                task: task.to_owned(),
                reason: format!("make its seccomp filter: {error}"),
            })
    }

    /// Finds a task that an earlier agent started: running, ended, or lost. What it has become is told by
    /// [`TaskHandle::wait`].
    pub async fn recover(&self, stored: StoredHandle) -> TaskHandle {
        match self.kind {
            Kind::Mock => mock::recover(stored),
            Kind::Container(_) | Kind::Exec | Kind::RawExec => {
                handle::recover(&self.shared.program, stored).await
            }
        }
    }
}
