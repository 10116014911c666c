//! Creates the Task API socket. The agent's HTTP server serves it.

use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::Path;

use nix::fcntl::{OFlag, open};
use nix::sys::stat::Mode;
use nix::unistd::{UnlinkatFlags, unlinkat};
use stead_sys::fs::{listen_in, open_beneath};
pub use stead_sys::task_socket::TaskSocket;
use tokio::net::UnixListener;

/// File name in the task's secrets directory.
const SOCKET_NAME: &str = "api.sock";

/// Binds the socket in the secrets directory under `task_dir`, replacing any stale one.
pub(super) fn listen(task_dir: &Path) -> io::Result<UnixListener> {
    listen_at(task_dir, "secrets", SOCKET_NAME)
}

/// Binds the socket `name` in `dir` beneath `base`, replacing any stale one.
pub(crate) fn listen_at(base: &Path, dir: &str, name: &str) -> io::Result<UnixListener> {
    let base = open(base, OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty())?;
    let dir = open_beneath(&base, Path::new(dir), OFlag::O_DIRECTORY, Mode::empty())?;
    match unlinkat(&dir, name, UnlinkatFlags::NoRemoveDir) {
        Ok(()) | Err(nix::errno::Errno::ENOENT) => {}
        Err(errno) => return Err(errno.into()),
    }
    let listener = listen_in(&dir, name)?;
    listener.set_nonblocking(true)?;
    // The task may already have replaced the file. Open it first, and change the mode only if it is
    // a socket.
    let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW;
    let socket = open_beneath(&dir, Path::new(name), flags, Mode::empty())?;
    let path = format!("/proc/self/fd/{}", socket.as_raw_fd());
    if !std::fs::metadata(&path)?.file_type().is_socket() {
        return Err(io::Error::other("the socket was replaced by another file"));
    }
    // The task may run as any user. Requests are authenticated by token.
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o666))?;
    UnixListener::from_std(listener)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn socket_is_world_writable_and_replaces_a_stale_one() {
        let dir = tempfile::tempdir().unwrap();
        // Longer than `sun_path` allows.
        let task = dir.path().join("t".repeat(120));
        std::fs::create_dir_all(task.join("secrets")).unwrap();
        drop(listen(&task).unwrap());
        let listener = listen(&task).unwrap();
        let path = task.join("secrets").join(SOCKET_NAME);
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o666);
        let short = dir.path().join("s");
        std::os::unix::fs::symlink(path, &short).unwrap();
        let (connected, accepted) =
            tokio::join!(tokio::net::UnixStream::connect(short), listener.accept());
        assert!(connected.is_ok() && accepted.is_ok());
    }
}
