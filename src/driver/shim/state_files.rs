//! ◇ The files in a task's state directory, by which agent and shim know what the other did.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::fcntl::{Flock, FlockArg};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use stead_sys::fs::write_atomic;

use crate::container::plan::ContainerPlan;
use crate::container::runtime::FILTER;
use crate::context::TaskContext;
use crate::handle::ExitResult;
use crate::plan::ProcessPlan;
use crate::process::ProcessId;

/// What to run.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Workload {
    Process(ProcessPlan),
    Container(Box<ContainerPlan>),
}

/// What holds the task's environment, and so what is secret in it, is written here: in memory where that can be had.
pub(crate) const MEMORY: &str = "memory";
const TASK: &str = "memory/task.json";
/// Spaces, over which a full disk lets the task's end be written.
const ROOM: &str = "exit.room";

/// `task.json`, written by the agent before the shim exists.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Task {
    pub context: TaskContext,
    pub workload: Workload,
}

/// `run.json`, written by the shim when the task runs, and again by a shim that adopts it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Running {
    pub task: ProcessId,
    pub shim: ProcessId,
    /// Of the machine: after a reboot the pids mean nothing.
    pub boot_id: String,
    /// Unix nanoseconds.
    pub started_at: i64,
}

/// What a shim says on its standard output, once.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Report {
    Running(Running),
    Failed { reason: String },
}

/// The files of one task.
#[derive(Debug, Clone)]
pub(crate) struct Records {
    dir: PathBuf,
}

impl Records {
    pub(crate) fn at(dir: &Path) -> Self {
        Self { dir: dir.to_path_buf() }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    pub(crate) fn task(&self) -> io::Result<Task> {
        self.read(TASK)
    }

    pub(crate) fn running(&self) -> io::Result<Running> {
        self.read("run.json")
    }

    pub(crate) fn exited(&self) -> io::Result<ExitResult> {
        self.read("exit.json")
    }

    /// The [uptime](crate::sys::clock::uptime) at which a task that was told to end is killed.
    pub(super) fn deadline(&self) -> io::Result<Duration> {
        self.read("deadline.json")
    }

    pub(crate) fn write_deadline(&self, uptime: Duration) -> io::Result<()> {
        self.replace("deadline.json", &uptime)
    }

    pub(crate) fn write_task(&self, task: &Task) -> io::Result<()> {
        self.make_memory(&task.context.dirs.private)?;
        self.replace(TASK, task)
    }

    /// `private` is only root's, and gone with the machine's power if it is what the client makes it.
    fn make_memory(&self, private: &Path) -> io::Result<()> {
        let is_memory = statfs(private).is_ok_and(|fs| fs.filesystem_type() == TMPFS_MAGIC);
        let place = self.path(MEMORY);
        let made = if is_memory {
            std::os::unix::fs::symlink(private, place)
        } else {
            fs::DirBuilder::new().mode(0o700).create(place)
        };
        // What is left of an earlier start is as good.
        made.or_else(
            |error| {
                if error.kind() == io::ErrorKind::AlreadyExists { Ok(()) } else { Err(error) }
            },
        )
    }

    /// The seccomp filter of a container, for all that will ever run in it.
    pub(crate) fn write_filter(&self, program: &[u8]) -> io::Result<()> {
        write_private(&self.path(FILTER), program)
    }

    pub(crate) fn write_running(&self, running: &Running) -> io::Result<()> {
        // Without it the task runs as well.
        write_private(&self.path(ROOM), &[b' '; 1024]).unwrap_or_default();
        self.replace("run.json", running)
    }

    /// Durable: an exit code that was learnt survives a power cut.
    pub(crate) fn write_exited(&self, exited: &ExitResult) -> io::Result<()> {
        let bytes = serde_json::to_vec(exited).map_err(io::Error::other)?;
        let path = self.path("exit.json");
        match write_atomic(&path, &bytes, 0o600) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                let mut file = fs::OpenOptions::new().write(true).open(self.path(ROOM))?;
                file.write_all(&bytes).and_then(|()| file.sync_data())?;
                fs::rename(self.path(ROOM), path)
            }
            written => written,
        }
    }

    pub(crate) fn forget_exited(&self) {
        // Without such a file there is nothing to forget.
        drop(fs::remove_file(self.path("exit.json")));
    }

    /// Claims the directory for the calling shim, for as long as it lives. At most one shim serves a task.
    pub(super) fn claim(&self) -> io::Result<Flock<File>> {
        Flock::lock(File::open(&self.dir)?, FlockArg::LockExclusiveNonblock)
            .map_err(|(_, errno)| errno.into())
    }

    /// Whether a shim lives in the directory.
    pub(crate) fn has_shim(&self) -> bool {
        let Ok(dir) = File::open(&self.dir) else { return false };
        Flock::lock(dir, FlockArg::LockSharedNonblock).is_err()
    }

    fn read<T: DeserializeOwned>(&self, name: &str) -> io::Result<T> {
        let bytes = fs::read(self.path(name))?;
        serde_json::from_slice(&bytes).map_err(io::Error::other)
    }

    /// Whole or not at all for every reader, but not flushed: after a power cut the processes this tells of
    /// are gone too, and a start must not wait for the disk.
    fn replace(&self, name: &str, value: &impl Serialize) -> io::Result<()> {
        let bytes = serde_json::to_vec(value).map_err(io::Error::other)?;
        let temporary = self.path(&format!("{name}.tmp"));
        write_private(&temporary, &bytes)?;
        fs::rename(&temporary, self.path(name))
    }
}

/// Writes a file that only root may read.
pub(crate) fn write_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    use std::os::unix::fs::OpenOptionsExt as _;
    let mut options = fs::OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600).open(path)?.write_all(bytes)
}
