//! The files in a task's state directory, through which the agent and the shim communicate.
//!
//! Both sides import this module, so it depends only on plain data types.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::fcntl::{Flock, FlockArg};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use stead_sys::clock::unix_nanos;
use stead_sys::fs::write_atomic;

use crate::container::plan::ContainerPlan;
use crate::context::TaskContext;
use crate::plan::ProcessPlan;
use crate::process::{ExitStatus, ProcessId};

/// The process or container to run.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Workload {
    Process(ProcessPlan),
    Container(Box<ContainerPlan>),
}

/// Subdirectory for files that contain the task's environment, and therefore secrets. It is a
/// symlink to tmpfs if possible.
pub(crate) const MEMORY_DIR: &str = "memory";
const TASK_FILE: &str = "memory/task.json";
/// The compiled seccomp filter, written by the agent.
pub(crate) const SECCOMP_FILTER_FILE: &str = "filter.bpf";
/// Preallocated file of spaces. It is overwritten with the exit status if the disk is full.
const EXIT_RESERVE_FILE: &str = "exit.room";

/// `task.json`, written by the agent before it spawns the shim.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Task {
    pub context: TaskContext,
    pub workload: Workload,
}

/// `run.json`, written by the shim once the task has started and rewritten by an adopting shim.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct RunRecord {
    pub task: ProcessId,
    pub shim: ProcessId,
    /// The host's boot ID. The PIDs are meaningless after a reboot.
    pub boot_id: String,
    /// Start time, in Unix nanoseconds.
    pub started_at: i64,
}

/// The single line that a shim writes to its stdout.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum StartResult {
    Running(RunRecord),
    Failed { reason: String },
}

/// Exit status of a task. The shim writes it to `exit.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitResult {
    /// Exit code. As in a shell, it is 128 plus the signal number if a signal killed the task.
    pub exit_code: i32,
    /// Signal that killed the task, or 0.
    pub signal: i32,
    /// The task failed and the OOM killer killed one of its processes.
    pub oom_killed: bool,
    /// Set when the real exit status is unavailable, with the reason.
    pub err: Option<String>,
    /// Exit time, in Unix nanoseconds.
    pub finished_at: i64,
}

impl ExitResult {
    pub(crate) fn from_status(
        status: Option<ExitStatus>,
        oom_kills: u64,
        finished_at: i64,
    ) -> Self {
        let (exit_code, signal, err) = match status {
            Some(ExitStatus::Exited(code)) => (code, 0, None),
            Some(ExitStatus::Signaled(signal)) => (128 + signal, signal, None),
            None => (
                1,
                0,
                Some(
                    "exit status unknown: the task exited while neither its shim nor the \
                     agent was running"
                        .into(),
                ),
            ),
        };
        // A task that succeeds despite losing a child to the OOM killer does not count as
        // OOM-killed.
        Self { exit_code, signal, oom_killed: oom_kills > 0 && exit_code != 0, err, finished_at }
    }

    pub(crate) fn lost(cause: &str) -> Self {
        let finished_at = unix_nanos();
        Self {
            exit_code: 1,
            signal: 0,
            oom_killed: false,
            err: Some(cause.to_owned()),
            finished_at,
        }
    }

    pub fn is_successful(&self) -> bool {
        self.exit_code == 0 && self.signal == 0 && self.err.is_none()
    }
}

/// `exit-notes.json`, written by the shim before `exit.json` if there is anything to report.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExitNotes {
    /// Number of the task's processes that were OOM-killed.
    pub oom_kills: u64,
    /// Probable cause of a failure, for a task event.
    pub hint: Option<String>,
}

/// Persistent reference to a task, used for recovery. Available before the task starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredHandle {
    pub driver: String,
    pub alloc_id: String,
    pub task: String,
    /// The task's state directory.
    pub state: PathBuf,
    pub cgroup_parent: String,
}

impl StoredHandle {
    /// Returns the IDs of the images that the task has mounted.
    pub fn mounted_images(&self) -> Vec<String> {
        let workload = StateDir::new(&self.state).task().map(|task| task.workload);
        let Ok(Workload::Container(plan)) = workload else { return Vec::new() };
        plan.extras.compose.images.into_iter().map(|image| image.id).collect()
    }
}

/// A task's state directory.
#[derive(Debug, Clone)]
pub(crate) struct StateDir {
    dir: PathBuf,
}

impl StateDir {
    pub(crate) fn new(dir: &Path) -> Self {
        Self { dir: dir.to_path_buf() }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    pub(crate) fn task(&self) -> io::Result<Task> {
        self.read(TASK_FILE)
    }

    pub(crate) fn running(&self) -> io::Result<RunRecord> {
        self.read("run.json")
    }

    pub(crate) fn exited(&self) -> io::Result<ExitResult> {
        self.read("exit.json")
    }

    pub(crate) fn exit_notes(&self) -> io::Result<ExitNotes> {
        self.read("exit-notes.json")
    }

    pub(super) fn write_exit_notes(&self, notes: &ExitNotes) -> io::Result<()> {
        self.replace("exit-notes.json", notes)
    }

    /// Returns the host uptime at which a stopping task is killed.
    pub(super) fn deadline(&self) -> io::Result<Duration> {
        self.read("deadline.json")
    }

    pub(crate) fn write_deadline(&self, uptime: Duration) -> io::Result<()> {
        self.replace("deadline.json", &uptime)
    }

    pub(crate) fn write_task(&self, task: &Task) -> io::Result<()> {
        self.create_memory_dir(&task.context.dirs.private)?;
        self.replace(TASK_FILE, task)
    }

    /// Creates the `memory` directory, as a symlink to `private` if that is on tmpfs. Only root can
    /// access either.
    fn create_memory_dir(&self, private: &Path) -> io::Result<()> {
        let is_memory = statfs(private).is_ok_and(|fs| fs.filesystem_type() == TMPFS_MAGIC);
        let memory_dir = self.path(MEMORY_DIR);
        let created = if is_memory {
            std::os::unix::fs::symlink(private, memory_dir)
        } else {
            fs::DirBuilder::new().mode(0o700).create(memory_dir)
        };
        // Reuse the one from a previous start.
        created.or_else(|error| {
            if error.kind() == io::ErrorKind::AlreadyExists { Ok(()) } else { Err(error) }
        })
    }

    /// Writes the seccomp filter used by every process of the container.
    pub(crate) fn write_filter(&self, program: &[u8]) -> io::Result<()> {
        write_private(&self.path(SECCOMP_FILTER_FILE), program)
    }

    pub(crate) fn write_running(&self, running: &RunRecord) -> io::Result<()> {
        // Best effort: the task can run without the reserve.
        write_private(&self.path(EXIT_RESERVE_FILE), &[b' '; 1024]).unwrap_or_default();
        self.replace("run.json", running)
    }

    /// Writes `exit.json` durably, so that the exit status survives a power failure.
    pub(crate) fn write_exited(&self, exited: &ExitResult) -> io::Result<()> {
        let bytes = serde_json::to_vec(exited).map_err(io::Error::other)?;
        let path = self.path("exit.json");
        match write_atomic(&path, &bytes, 0o600) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                let mut file =
                    fs::OpenOptions::new().write(true).open(self.path(EXIT_RESERVE_FILE))?;
                file.write_all(&bytes).and_then(|()| file.sync_data())?;
                fs::rename(self.path(EXIT_RESERVE_FILE), path)
            }
            written => written,
        }
    }

    pub(crate) fn remove_exited(&self) {
        // A missing file is fine.
        drop(fs::remove_file(self.path("exit.json")));
    }

    /// Locks the directory for the lifetime of the calling shim, so that at most one shim serves a
    /// task.
    pub(super) fn lock(&self) -> io::Result<Flock<File>> {
        Flock::lock(File::open(&self.dir)?, FlockArg::LockExclusiveNonblock)
            .map_err(|(_, errno)| errno.into())
    }

    /// Returns whether a shim holds the directory lock.
    pub(crate) fn has_shim(&self) -> bool {
        let Ok(dir) = File::open(&self.dir) else { return false };
        Flock::lock(dir, FlockArg::LockSharedNonblock).is_err()
    }

    pub(crate) fn read<T: DeserializeOwned>(&self, name: &str) -> io::Result<T> {
        let bytes = fs::read(self.path(name))?;
        stead_sys::json::from_slice(&bytes).map_err(io::Error::other)
    }

    /// Replaces a file atomically, without fsync. The processes it describes do not survive a power
    /// failure either, and a start must not wait for the disk.
    pub(crate) fn replace(&self, name: &str, value: &impl Serialize) -> io::Result<()> {
        let bytes = serde_json::to_vec(value).map_err(io::Error::other)?;
        let temporary = self.path(&format!("{name}.tmp"));
        write_private(&temporary, &bytes)?;
        fs::rename(&temporary, self.path(name))
    }
}

/// Writes a file with mode 0600.
pub(crate) fn write_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    use std::os::unix::fs::OpenOptionsExt as _;
    let mut options = fs::OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600).open(path)?.write_all(bytes)
}
