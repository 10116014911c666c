//! Processes of the data plane, which outlive the agent.
//!
//! Each process has a control socket in a directory that only root can enter. The agent binds the
//! socket and passes it as standard input. A later agent finds the process by listing the directory.
//! [`Handle`] is the agent's side; the messages belong to each kind of process.

mod handle;
mod scope;
pub mod wire;

use std::ffi::{CStr, OsString};
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::os::unix::net::UnixListener;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Stdio;

use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::sys::prctl;
use nix::sys::stat::Mode;
use nix::unistd::{Gid, Uid, chown, geteuid, setgid, setgroups, setsid, setuid};
use tokio::net::UnixStream;

pub use self::handle::{Connection, Handle, RESTART_BACKOFF};
use crate::command::command;
use crate::fs::listen_in;
use crate::tasks::blocking;
use crate::{ids, journal};

/// The working directory of a process, and the only one that it can write.
pub const LOG_DIR: &str = "log";
/// Standard error of all processes of a directory, which only a failure writes to. Unused if the
/// agent logs to the journal.
const ERROR_FILE: &str = "proxy.stderr";
const MAX_ERROR_FILE_BYTES: u64 = 1 << 20;
const SOCKET_SUFFIX: &str = ".sock";

/// A kind of process.
#[derive(Debug, Clone, Copy)]
pub struct Daemon {
    /// The process and its systemd scope are named `stead-<name>`.
    pub name: &'static str,
    /// First argument that makes the binary run it.
    pub verb: &'static str,
    /// Description of the scope.
    pub description: &'static str,
    /// Environment variables.
    pub env: &'static [(&'static str, &'static str)],
}

impl Daemon {
    /// Starts a process, and returns the name of its socket, which already accepts connections.
    pub async fn start(self, dir: &Path, program: &Path) -> io::Result<String> {
        let socket = format!("proxy-{:016x}{SOCKET_SUFFIX}", ids::random_u64());
        let (dir, program, name) = (dir.to_owned(), std::path::absolute(program)?, socket.clone());
        let child = blocking(move || {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(dir.join(LOG_DIR))?;
            let errors = File::options().create(true).append(true).open(dir.join(ERROR_FILE))?;
            if errors.metadata()?.len() > MAX_ERROR_FILE_BYTES {
                errors.set_len(0)?;
            }
            let control = OwnedFd::from(listen_in(File::open(&dir)?, &name)?);
            let path = std::path::absolute(dir.join(name))?;
            let mut child = command(&program);
            child.arg0(format!("stead-{}", self.name)).envs(self.env.iter().copied());
            child.arg(self.verb).arg(&path).arg(build_id(&program)?);
            child.current_dir(dir.join(LOG_DIR)).stdin(control);
            child.stdout(Stdio::null());
            if journal::is_stderr() {
                child
                    .envs(std::env::vars_os().filter(|(name, _)| name == journal::STREAM_VARIABLE));
            } else {
                child.stderr(errors);
            }
            // Tokio reaps the process after its handle is dropped.
            let spawned = tokio::process::Command::from(child).spawn();
            spawned.inspect_err(|_| fs::remove_file(&path).unwrap_or_default())
        })
        .await?;
        if let Some(pid) = child.id()
            && let Err(error) = scope::move_to_scope(&self, pid).await
        {
            // `KillMode=process` spares the process there too.
            tracing::warn!(%error, process = self.name, "failed to create a systemd scope; the process stays in the agent's unit");
        }
        Ok(socket)
    }
}

/// Returns a string that changes when the file `program` is replaced.
pub fn build_id(program: &Path) -> io::Result<String> {
    let file = fs::metadata(program)?;
    let (seconds, nanos) = (file.mtime(), file.mtime_nsec());
    Ok(format!("{}-{}-{}-{seconds}.{nanos}", file.dev(), file.ino(), file.len()))
}

/// Returns the names of the control sockets in `dir`.
pub fn sockets(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| name.ends_with(SOCKET_SUFFIX)).collect()
}

/// Connects through the directory's descriptor, because its path may be too long for an address.
pub async fn connect(dir: &Path, socket: &str) -> io::Result<UnixStream> {
    let dir = File::open(dir)?;
    UnixStream::connect(format!("/proc/self/fd/{}/{socket}", dir.as_raw_fd())).await
}

/// The inputs that a process gets from [`Daemon::start`].
#[derive(Debug)]
pub struct Started {
    /// The control socket.
    pub control: UnixListener,
    /// Its file, whose link count shows whether it has been deleted.
    pub socket_file: File,
    /// The [`build_id`] of the binary.
    pub build: String,
}

impl Started {
    /// Reads the arguments that follow the verb, and standard input.
    pub fn take(mut arguments: impl Iterator<Item = OsString>) -> io::Result<Self> {
        let (Some(socket), Some(build)) = (arguments.next(), arguments.next()) else {
            return Err(io::Error::other("only an agent can start it"));
        };
        Ok(Self {
            control: io::stdin().as_fd().try_clone_to_owned()?.into(),
            socket_file: open_socket_file(Path::new(&socket))?,
            build: build.to_string_lossy().into_owned(),
        })
    }
}

/// Opens the file of a socket with `O_PATH`.
pub fn open_socket_file(path: &Path) -> io::Result<File> {
    Ok(open(path, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty())?.into())
}

/// Leaves the agent's session, and sets the name of this process.
pub fn detach(name: &CStr) -> io::Result<()> {
    setsid()?;
    prctl::set_name(name)?;
    // The agent's protection would let a flood of connections get the tasks killed instead.
    fs::write("/proc/self/oom_score_adj", "0").unwrap_or_default();
    Ok(())
}

/// Changes from root to the user and group `id`, which gets the working directory.
pub fn drop_privileges(id: u32) -> io::Result<()> {
    if geteuid().is_root() {
        let (user, group) = (Uid::from_raw(id), Gid::from_raw(id));
        // `EINVAL` means a user namespace without this ID, whose root has no other user to become.
        // Other errors, as on a file system without owners, only affect the logs.
        if chown(".", Some(user), Some(group)) != Err(Errno::EINVAL) {
            setgroups(&[])?;
            setgid(group)?;
            setuid(user)?;
        }
    }
    // Keeps private keys out of core dumps.
    prctl::set_dumpable(false)?;
    Ok(prctl::set_no_new_privs()?)
}

/// Returns the heap's free memory to the kernel. The allocator does not, while a later block is in
/// use.
#[expect(unsafe_code, reason = "malloc_trim has no safe wrapper")]
pub fn release_free_memory() {
    // SAFETY: only returns free memory to the kernel.
    unsafe { libc::malloc_trim(0) };
}
