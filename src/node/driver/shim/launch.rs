//! Agent side of starting a shim: requests it from the spawner and reads the start result.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, OnceLock};

use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;

use super::spawner::Spawner;
use super::state_files::StartResult;
use crate::process::{Process, ProcessId};

/// The binary that is run as the shim.
///
/// It is executed from a detached read-only mount. A container that obtains `/proc/<shim>/exe`
/// while the shim is inside it (CVE-2019-5736) therefore cannot open the file for writing, and an
/// upgrade on disk does not change the version that a running agent spawns.
#[derive(Debug, Clone)]
pub struct Program {
    path: PathBuf,
    sealed: Option<Arc<OwnedFd>>,
    spawner: Arc<Spawner>,
    /// The tag that the shims give to [`crate::port_filter`].
    pub(crate) dropped_tag: Arc<OnceLock<u32>>,
}

impl Program {
    /// Seals the binary at `path` in a read-only mount. Falls back to the plain path without root
    /// or kernel support.
    pub fn open(path: &Path) -> Self {
        let sealed = match seal(path) {
            Ok(fd) => Some(Arc::new(fd)),
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "failed to mount the shim binary read-only; running it from its path");
                None
            }
        };
        Self {
            path: path.to_path_buf(),
            sealed,
            spawner: Arc::default(),
            dropped_tag: Arc::default(),
        }
    }

    fn executable(&self) -> PathBuf {
        match &self.sealed {
            Some(fd) => PathBuf::from(format!("/proc/self/fd/{}", fd.as_raw_fd())),
            None => self.path.clone(),
        }
    }

    /// Builds the command `stead __shim <verb> <dir>`.
    pub(crate) fn command(
        &self,
        verb: &str,
        dir: &Path,
        stdin: Stdio,
        stdout: Stdio,
    ) -> io::Result<Command> {
        let mut command = stead_sys::command::command(self.executable());
        command.arg0("stead-shim").args(["__shim", verb]).arg(dir).current_dir("/");
        command.stdin(stdin).stdout(stdout).stderr(open_log(dir)?);
        Ok(command)
    }

    /// Spawns a shim as a child process, and returns it with its stdout. Blocks.
    pub(crate) fn run(&self, verb: &str, dir: &Path) -> io::Result<(Process, OwnedFd)> {
        let (pid, stdout) = self.spawner.fork(&self.executable(), verb, dir, &open_log(dir)?)?;
        // Only this process reaps the child, so its PID cannot have been reused.
        let process = Process::open(ProcessId::from_pid(pid)?)?
            .ok_or_else(|| io::Error::other("the shim process disappeared"))?;
        Ok((process, stdout.into()))
    }

    /// Spawns a shim and waits for its start result.
    pub(crate) async fn launch(
        &self,
        verb: &'static str,
        dir: &Path,
    ) -> io::Result<(Process, StartResult)> {
        let (program, dir) = (self.clone(), dir.to_path_buf());
        let run = move || program.run(verb, &dir);
        let (process, stdout) =
            tokio::task::spawn_blocking(run).await.map_err(io::Error::other)??;
        let mut line = Vec::new();
        pipe::Receiver::from_owned_fd(stdout)?.read_to_end(&mut line).await?;
        if line.is_empty() {
            process.reap();
            return Err(io::Error::other(
                "the shim exited without reporting a result; see shim.log in the task's state \
                 directory",
            ));
        }
        let result = stead_sys::json::from_slice(&line).map_err(io::Error::other)?;
        Ok((process, result))
    }
}

/// Opens a shim's stderr, which captures panics and libc abort messages.
fn open_log(dir: &Path) -> io::Result<File> {
    File::options().create(true).append(true).mode(0o600).open(dir.join("shim.log"))
}

/// Creates a detached, read-only bind mount of the file at `path`.
#[expect(unsafe_code, reason = "open_tree(2) and mount_setattr(2) have no safe wrappers")]
fn seal(path: &Path) -> io::Result<OwnedFd> {
    use std::os::fd::FromRawFd as _;
    use std::os::unix::ffi::OsStrExt as _;
    // Symlinks such as `/proc/self/exe` are followed.
    let path = std::ffi::CString::new(path.as_os_str().as_bytes())?;
    let flags = libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC;
    // SAFETY: reads a C string and returns a descriptor or -1.
    let fd = unsafe { libc::syscall(libc::SYS_open_tree, libc::AT_FDCWD, path.as_ptr(), flags) };
    let fd = i32::try_from(fd).map_err(io::Error::other)?;
    if fd < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor was just created and has no other owner.
    let fd = unsafe { OwnedFd::from_raw_fd(fd) };
    let attributes = libc::mount_attr {
        attr_set: libc::MOUNT_ATTR_RDONLY,
        attr_clr: 0,
        propagation: 0,
        userns_fd: 0,
    };
    // SAFETY: reads a C string and a struct of the given size.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            fd.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_EMPTY_PATH,
            &raw const attributes,
            size_of::<libc::mount_attr>(),
        )
    };
    if result == 0 { Ok(fd) } else { Err(io::Error::last_os_error()) }
}
