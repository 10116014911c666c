//! The agent's handle to a started task: wait, signal, stats and destroy.
//!
//! Steps of `wait`, after a start or after [`recover`]:
//!
//! ```text
//!            ┌───────────────── shim exited ◄────────────────┐
//!            ▼                                               │
//!   exit.json exists? ──yes──► exited                        │
//!            │no                                             │
//!            ├─ host rebooted, or never started ──► lost     │
//!            └─ task process known ──► adopt with a new shim ┘
//! ```

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use stead_sys::open_files::lacks_descriptors;
use stead_sys::tasks::blocking;
use stead_sys::{clock, remove_tree};
use tokio::io::unix::AsyncFd;
use tokio::sync::OnceCell;

use super::cgroup::{self, Cgroup, stats, usage};
use super::container::remount;
use super::context::TaskContext;
use super::error::error_chain;
use super::host_mounts::{self, HostMount};
use super::notices::Notices;
use super::process::{Process, ProcessId, is_another_boot};
use super::qemu::monitor::Monitor;
use super::session::{self, ExecSession};
use super::shim::launch::Program;
use super::shim::state_files::{
    ExitResult, RunRecord, StartResult, StateDir, StoredHandle, Task, Workload,
};
use super::shim::streams;
use super::shim::wire::{ExecRequest, HelperRequest};
use super::{DriverError, ExecOptions, Operation, TaskCounters, TaskStats, mock};

/// Delay before retrying an operation that failed for lack of host resources.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Handle to a started task. Cheap to clone. Dropping it does not affect the task.
#[derive(Debug, Clone)]
pub struct TaskHandle(Inner);

#[derive(Debug, Clone)]
enum Inner {
    Shim(Arc<ShimTask>),
    Mock(mock::MockTask),
}

#[derive(Debug)]
struct ShimTask {
    stored: StoredHandle,
    state_dir: StateDir,
    program: Program,
    /// Contents of `run.json` when the handle was created. `None` if the task never started.
    running: Option<RunRecord>,
    /// `None` if the process no longer exists.
    process: Option<Process>,
    /// Holds the output pipes open, so that buffered output survives if the task and its shim both
    /// die.
    #[expect(dead_code, reason = "held only to keep the pipes open")]
    output: Vec<OwnedFd>,
    /// Locked by the caller that is waiting for the shim.
    shim: tokio::sync::Mutex<Option<Process>>,
    /// Cached exit status. Remains available after the state files are removed.
    exit: OnceCell<ExitResult>,
    monitor: Monitor,
}

impl TaskHandle {
    pub(crate) fn from_mock(task: mock::MockTask) -> Self {
        Self(Inner::Mock(task))
    }

    /// Returns the persistent reference needed to recover this task.
    pub fn stored(&self) -> StoredHandle {
        match &self.0 {
            Inner::Shim(task) => task.stored.clone(),
            Inner::Mock(task) => task.stored(),
        }
    }

    /// Returns the task's main process, if it has one.
    pub fn process(&self) -> Option<ProcessId> {
        match &self.0 {
            Inner::Shim(task) => task.running.as_ref().map(|running| running.task),
            Inner::Mock(_) => None,
        }
    }

    /// Returns the start time, in Unix nanoseconds.
    pub fn started_at(&self) -> Option<i64> {
        match &self.0 {
            Inner::Shim(task) => task.running.as_ref().map(|running| running.started_at),
            Inner::Mock(task) => Some(task.started_at()),
        }
    }

    /// Returns the host paths of the task's volumes, each with whether it is mounted read-only.
    pub fn volume_paths(&self) -> Vec<(std::path::PathBuf, bool)> {
        let Inner::Shim(task) = &self.0 else { return Vec::new() };
        let Ok(Task { context, workload: Workload::Container(plan) }) = task.state_dir.task()
        else {
            return Vec::new();
        };
        let named = plan.named_volumes.into_iter().map(|volume| (volume.dir, volume.read_only));
        context
            .mounts
            .into_iter()
            .map(|mount| (mount.source, mount.read_only))
            .chain(named)
            .collect()
    }

    /// Returns the host paths that the task mounts. Blocks.
    pub fn host_mounts(&self) -> io::Result<Vec<HostMount>> {
        let Inner::Shim(task) = &self.0 else { return Ok(Vec::new()) };
        let Task { context, workload } = task.state_dir.task()?;
        Ok(match workload {
            Workload::Container(plan) => host_mounts::of_container(&plan, &context),
            Workload::Process(plan) => host_mounts::of_process(&plan),
        })
    }

    /// Returns the access to the host that the running task has. Blocks.
    pub fn access(&self) -> Option<crate::reach::Access> {
        let Inner::Shim(task) = &self.0 else { return None };
        let (task, pid) = (task.state_dir.task().ok()?, self.process()?.pid);
        crate::reach::Access::of_running(&task, pid, self.freezer().as_deref())
    }

    /// Returns whether the task has a main process that has not exited.
    pub fn is_alive(&self) -> bool {
        let Inner::Shim(task) = &self.0 else { return false };
        task.process.as_ref().is_some_and(Process::is_alive)
    }

    /// Returns the `cgroup.freeze` or `freezer.state` file of the task's cgroup.
    pub fn freezer(&self) -> Option<std::path::PathBuf> {
        let Inner::Shim(task) = &self.0 else { return None };
        task.cgroup().ok()?.freezer()
    }

    /// Replaces a running container's mounts of the socket `source`, which was bound again. Blocks.
    pub fn remount_socket(&self, source: &std::path::Path) -> io::Result<()> {
        let Inner::Shim(task) = &self.0 else { return Ok(()) };
        let Some(process) = task.process.as_ref().filter(|process| process.is_alive()) else {
            return Ok(());
        };
        let Task { context, workload: Workload::Container(_) } = task.state_dir.task()? else {
            return Ok(());
        };
        let mut mounts = context.mounts.iter().filter(|mount| mount.source == source);
        mounts.try_for_each(|mount| remount::socket(process.fd(), source, &mount.target))
    }

    /// Waits for the task to exit. Can be called repeatedly and concurrently.
    pub async fn wait(&self) -> ExitResult {
        match &self.0 {
            Inner::Shim(task) => task.wait().await,
            Inner::Mock(task) => task.wait().await,
        }
    }

    /// Like [`Self::wait`], and passes messages for task events to `emit`: OOM kills that the task
    /// survived, and the probable cause of a failure. Use it from one caller per task.
    pub async fn wait_with_notices(&self, emit: impl Fn(String)) -> ExitResult {
        let Inner::Shim(task) = &self.0 else { return self.wait().await };
        let notices = Notices::new(&task.state_dir, emit);
        notices.start();
        let watch = async {
            if let (Ok(cgroup), Some(process)) = (task.cgroup(), &task.process) {
                notices.watch(&cgroup, process).await;
            }
            std::future::pending().await
        };
        let exit = tokio::select! {
            biased;
            exit = task.wait() => exit,
            // Cancel safe: `finish` reports the remaining kills.
            never = watch => never,
        };
        notices.finish(&exit);
        exit
    }

    /// Returns the PID of a recovered task's shim, if that is alive.
    pub(crate) fn shim_pid(&self) -> Option<i32> {
        let Inner::Shim(task) = &self.0 else { return None };
        let is_alive = task.shim.try_lock().ok()?.as_ref()?.is_alive();
        task.running.as_ref().filter(|_| is_alive).map(|running| running.shim.pid)
    }

    /// Sends a signal to the task's main process.
    pub fn signal(&self, signal: i32) -> Result<(), DriverError> {
        match &self.0 {
            Inner::Shim(task) => task.signal(signal),
            Inner::Mock(task) => task.signal(signal),
        }
    }

    /// Sends the task its kill signal, or presses the power button of a virtual machine with
    /// `graceful_shutdown`.
    pub fn request_stop(&self, signal: i32) -> Result<(), DriverError> {
        match &self.0 {
            Inner::Shim(task) if self.is_alive() && task.monitor.power_down(&task.stored) => Ok(()),
            Inner::Shim(_) | Inner::Mock(_) => self.signal(signal),
        }
    }

    /// Makes the shim kill the task if it is still running after `time`, even if the agent has
    /// stopped by then. A paused task continues, so that it can handle its stop signal.
    pub fn kill_after(&self, time: Duration) -> Result<(), DriverError> {
        let Inner::Shim(task) = &self.0 else { return Ok(()) };
        let thawed = self.unpause();
        task.kill_after(time).and(thawed).map_err(|source| {
            let StoredHandle { task, state: path, .. } = task.stored.clone();
            DriverError::State { task, doing: "write", path, source }
        })
    }

    /// Kills all processes of the task and waits until they are gone. Use [`Self::wait`] for the
    /// exit status.
    pub async fn kill(&self) -> Result<(), DriverError> {
        match &self.0 {
            Inner::Shim(task) => task.kill().await,
            Inner::Mock(task) => {
                task.kill();
                Ok(())
            }
        }
    }

    /// Runs a command inside the task. Returns once the command has started.
    pub async fn exec(&self, request: &ExecRequest) -> Result<ExecSession, DriverError> {
        self.exec_with(request, &ExecOptions::default()).await
    }

    /// Like [`Self::exec`]. Options need a task with an image.
    pub async fn exec_with(
        &self,
        request: &ExecRequest,
        options: &ExecOptions,
    ) -> Result<ExecSession, DriverError> {
        self.session(&Operation::Exec(request.clone(), options.clone())).await
    }

    /// Starts an operation on the running task.
    pub async fn session(&self, operation: &Operation) -> Result<ExecSession, DriverError> {
        match &self.0 {
            Inner::Shim(task) if matches!(operation, Operation::Exec(..)) && self.is_paused() => {
                let source = io::Error::other("the container is paused; hint: unpause it first");
                Err(DriverError::Session { task: task.stored.task.clone(), source })
            }
            Inner::Shim(task) if matches!(operation, Operation::Attach) => {
                session::attach(&task.stored.task, &task.stored.state).await
            }
            Inner::Shim(task) => {
                // The exec process is about to be moved into the task's cgroup.
                drop(tokio::task::spawn_blocking(cgroup::warm_up_migration));
                let request = &HelperRequest { operation: operation.clone(), stopped: None };
                session::exec(&task.program, &task.stored.task, &task.stored.state, request).await
            }
            Inner::Mock(task) => Err(DriverError::Exec {
                task: task.stored().task,
                command: String::new(),
                reason: "mock tasks do not support exec".to_owned(),
            }),
        }
    }

    /// Deletes the recorded exit status, so that recovery treats the task as interrupted by a host
    /// shutdown.
    pub fn forget_end(&self) {
        match &self.0 {
            Inner::Shim(task) => task.state_dir.remove_exited(),
            Inner::Mock(_) => {}
        }
    }

    /// Returns the task's resource usage.
    pub fn stats(&self) -> Result<TaskStats, DriverError> {
        match &self.0 {
            Inner::Shim(task) => Ok(stats::read(&task.cgroup()?)),
            Inner::Mock(_) => Ok(TaskStats::default()),
        }
    }

    /// Returns the counters for the usage history, or `None` if the task has no running process.
    /// `disks` are the `major:minor` numbers of the devices whose I/O counts; empty means all.
    pub fn counters(&self, disks: &[String]) -> Option<TaskCounters> {
        let Inner::Shim(task) = &self.0 else { return None };
        let counters = usage::read(&task.cgroup().ok()?, disks);
        task.process.as_ref()?.is_alive().then_some(counters)
    }

    /// Kills the task and removes its cgroup, mounts and state directory. Logs are retained.
    /// Idempotent.
    pub async fn destroy(&self) -> Result<(), DriverError> {
        match &self.0 {
            Inner::Shim(task) => task.destroy().await,
            Inner::Mock(task) => {
                task.kill();
                Ok(())
            }
        }
    }
}

pub(crate) async fn start(
    program: &Program,
    stored: StoredHandle,
    context: TaskContext,
    workload: Workload,
    filter: Option<Arc<[u8]>>,
) -> Result<TaskHandle, DriverError> {
    let state_dir = StateDir::new(&stored.state);
    let name = stored.task.clone();
    let written = create_state_dir(&stored.state)
        .and_then(|()| {
            let task = Task { context, workload };
            state_dir.write_task(&task)?;
            crate::port_filter::request(&state_dir, &task, program.dropped_tag.get().copied())
        })
        .and_then(|()| filter.map_or(Ok(()), |program| state_dir.write_filter(&program)));
    if let Err(source) = written {
        let path = stored.state.clone();
        return Err(DriverError::State { task: name, doing: "write", path, source });
    }
    match program.launch("run", &stored.state).await {
        Ok((shim, StartResult::Running(running))) => {
            let process = open(running.task).await;
            let shim = tokio::sync::Mutex::new(Some(shim));
            let (program, running) = (program.clone(), Some(running));
            let output = streams::hold(&stored.state);
            let task = ShimTask {
                stored,
                state_dir,
                program,
                running,
                process,
                output,
                shim,
                exit: OnceCell::new(),
                monitor: Monitor::default(),
            };
            Ok(TaskHandle(Inner::Shim(Arc::new(task))))
        }
        Ok((shim, StartResult::Failed { reason })) => {
            wait_and_reap(&shim).await;
            remove_state_dir(stored).await?;
            Err(DriverError::Start { task: name, reason })
        }
        Err(source) => {
            // Clean up anything the shim created before it died without reporting.
            let task = attach(program, stored, None).await;
            drop(task.destroy().await);
            Err(DriverError::Spawn { task: name, source })
        }
    }
}

pub(crate) async fn recover(program: &Program, stored: StoredHandle) -> TaskHandle {
    let state_dir = StateDir::new(&stored.state);
    // If the previous agent died during the start, the shim may be about to write `run.json`.
    for _ in 0..500 {
        if state_dir.running().is_ok() || !state_dir.has_shim() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    // A missing file and one left empty by a power failure both mean that nothing is running.
    let running = retry_on_fd_exhaustion(|| state_dir.running()).await.ok();
    let task = attach(program, stored, running).await;
    if let Some(tag) = program.dropped_tag.get().filter(|_| task.process.is_some()) {
        crate::port_filter::adopt(&task.stored, *tag);
    }
    TaskHandle(Inner::Shim(Arc::new(task)))
}

async fn attach(program: &Program, stored: StoredHandle, running: Option<RunRecord>) -> ShimTask {
    let this_boot = running.as_ref().filter(|running| !is_another_boot(&running.boot_id));
    let (process, shim) = match this_boot {
        Some(running) => (open(running.task).await, open(running.shim).await),
        None => (None, None),
    };
    ShimTask {
        state_dir: StateDir::new(&stored.state),
        program: program.clone(),
        process,
        output: streams::hold(&stored.state),
        shim: tokio::sync::Mutex::new(shim),
        exit: OnceCell::new(),
        monitor: Monitor::default(),
        running,
        stored,
    }
}

/// Retries `attempt` while it fails for lack of file descriptors. Such a failure must not be
/// mistaken for the task having exited.
async fn retry_on_fd_exhaustion<T>(attempt: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let mut warned = false;
    loop {
        match attempt() {
            Err(error) if lacks_descriptors(&error) => {
                if !std::mem::replace(&mut warned, true) {
                    tracing::warn!(
                        %error,
                        "cannot monitor task: out of file descriptors; hint: raise \
                         `LimitNOFILE` in the agent's unit and restart the agent"
                    );
                }
            }
            done => return done,
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Opens the process. Returns `None` if it no longer exists.
async fn open(id: ProcessId) -> Option<Process> {
    retry_on_fd_exhaustion(|| Process::open(id)).await.ok().flatten()
}

fn create_state_dir(path: &std::path::Path) -> io::Result<()> {
    use std::os::unix::fs::DirBuilderExt as _;
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
}

async fn remove_state_dir(stored: StoredHandle) -> Result<(), DriverError> {
    let path = stored.state.clone();
    let removed =
        blocking(move || crate::layer::adopt(&path).and_then(|()| remove_tree::remove(&path)))
            .await;
    removed.map_err(|source| {
        let (task, path) = (stored.task, stored.state);
        DriverError::State { task, doing: "remove", path, source }
    })
}

/// Waits for a process to exit, and reaps it if it is a child of this process.
#[expect(unsafe_code, reason = "`AsyncFd` registration requires the descriptor to stay open")]
async fn wait_and_reap(process: &Process) {
    let Ok(fd) = retry_on_fd_exhaustion(|| process.try_clone_fd()).await else { return };
    // SAFETY: the `AsyncFd` owns the `OwnedFd`, so the descriptor stays open while it is
    // registered.
    let fd = unsafe { AsyncFd::register_with_interest(fd, tokio::io::Interest::READABLE) };
    if let Ok(fd) = fd {
        drop(fd.readable().await);
    }
    process.reap();
}

impl ShimTask {
    /// Maximum number of times a dead shim is replaced.
    const MAX_ADOPTIONS: u32 = 5;

    fn cgroup(&self) -> Result<Cgroup, DriverError> {
        Cgroup::find(&self.stored.cgroup_parent, &self.stored.alloc_id, &self.stored.task)
            .map_err(|source| self.cgroup_error("locate the cgroup", source))
    }

    fn cgroup_error(&self, doing: &'static str, source: io::Error) -> DriverError {
        DriverError::Cgroup { task: self.stored.task.clone(), doing, source }
    }

    async fn wait(&self) -> ExitResult {
        self.exit.get_or_init(|| self.wait_for_exit()).await.clone()
    }

    async fn wait_for_exit(&self) -> ExitResult {
        let mut shim = self.shim.lock().await;
        let mut cause = String::new();
        for _ in 0..=Self::MAX_ADOPTIONS {
            if let Some(process) = shim.as_ref() {
                wait_and_reap(process).await;
                *shim = None;
            }
            if let Ok(exited) = retry_on_fd_exhaustion(|| self.state_dir.exited()).await {
                // Reap only now: until `exit.json` exists, the zombie holds the exit status for an
                // adopting shim.
                if let Some(task) = &self.process {
                    task.reap();
                }
                return exited;
            }
            match &self.running {
                None => {
                    return ExitResult::lost("the task was never started: the agent stopped first");
                }
                Some(running) if is_another_boot(&running.boot_id) => {
                    return ExitResult::lost("the host rebooted while the task was running");
                }
                Some(_) => {}
            }
            let output = std::fs::read_to_string(self.stored.state.join("shim.log"));
            let (output, StoredHandle { alloc_id, task, .. }) = (output.ok(), &self.stored);
            tracing::warn!(alloc = alloc_id, task, output, "replacing a shim that exited early");
            match self.program.launch("adopt", &self.stored.state).await {
                Ok((process, StartResult::Running(_))) => *shim = Some(process),
                Ok((process, StartResult::Failed { reason })) => {
                    cause = reason;
                    *shim = Some(process);
                }
                Err(error) => {
                    cause = error_chain(&error);
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            }
        }
        ExitResult::lost(&format!("the task's shim failed repeatedly: {cause}"))
    }

    fn signal(&self, signal: i32) -> Result<(), DriverError> {
        let name = || self.stored.task.clone();
        let process = self.process.as_ref().filter(|process| process.is_alive());
        let process = process.ok_or_else(|| DriverError::NotRunning { task: name() })?;
        process.signal(signal).map_err(|source| DriverError::Signal {
            task: name(),
            signal,
            source,
        })
    }

    fn kill_after(&self, time: Duration) -> io::Result<()> {
        self.state_dir.write_deadline(clock::uptime().saturating_add(time))?;
        // SIGCHLD is the only signal that shims wait for, including those of older versions. A shim
        // that starts later reads the deadline at startup.
        let shim = Process::open(self.state_dir.running()?.shim)?;
        shim.map_or(Ok(()), |shim| shim.signal(libc::SIGCHLD))
    }

    async fn kill(&self) -> Result<(), DriverError> {
        if let Some(process) = &self.process {
            // Killing a container's init process kills everything in its PID namespace.
            drop(process.signal(libc::SIGKILL));
        }
        let cgroup = self.cgroup()?;
        let killed = blocking(move || cgroup.kill())
            .await
            .map_err(|source| self.cgroup_error("kill the processes", source));
        if let Some(process) = &self.process {
            process.reap_namespace_orphans();
        }
        killed
    }

    async fn destroy(&self) -> Result<(), DriverError> {
        const SHIM_EXIT_TIMEOUT: Duration = Duration::from_secs(10);
        let killed = self.kill().await;
        if tokio::time::timeout(SHIM_EXIT_TIMEOUT, self.wait()).await.is_err() {
            // The shim is stuck. Kill it and do its cleanup below.
            let running =
                self.state_dir.running().ok().filter(|running| !is_another_boot(&running.boot_id));
            let shim = running.and_then(|running| Process::open(running.shim).ok().flatten());
            if let Some(shim) = shim {
                drop(shim.signal(libc::SIGKILL));
                wait_and_reap(&shim).await;
            }
        }
        let cgroup = self.cgroup()?;
        let removed = blocking(move || cgroup.remove())
            .await
            .map_err(|source| self.cgroup_error("remove the cgroup", source));
        remove_state_dir(self.stored.clone()).await?;
        killed.and(removed)
    }
}
