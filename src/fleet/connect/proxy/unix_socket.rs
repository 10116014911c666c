//! Binds an upstream's Unix socket in a directory that tasks can write. The agent runs this.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixListener;
use std::path::Path;

use nix::fcntl::{OFlag, renameat};
use nix::sys::stat::Mode;
use stead_sys::fs::{Resolve, listen_in, make_dirs, open_beneath};

/// The socket gets its permissions under this name, out of the tasks' reach.
const TEMPORARY_NAME: &str = ".upstream.sock";

/// Binds `path` below `shared_dir`, and atomically replaces an earlier socket.
pub(super) fn bind(shared_dir: &Path, path: &Path, mode: u32) -> io::Result<UnixListener> {
    let (Some(private_dir), Some(parent), Some(name)) =
        (shared_dir.parent(), path.parent(), path.file_name())
    else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    let (private, shared) = (File::open(private_dir)?, File::open(shared_dir)?);
    make_dirs(shared.as_fd(), parent, Resolve::Beneath)?;
    let flags = OFlag::O_PATH | OFlag::O_DIRECTORY;
    let parent = open_beneath(&shared, &Path::new(".").join(parent), flags, Mode::empty())?;
    let temporary = private_dir.join(TEMPORARY_NAME);
    fs::remove_file(&temporary).unwrap_or_default();
    let listener = listen_in(&private, TEMPORARY_NAME)?;
    fs::set_permissions(&temporary, Permissions::from_mode(mode))?;
    renameat(&private, TEMPORARY_NAME, &parent, name)?;
    Ok(listener)
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn sockets_are_replaced_and_stay_in_the_shared_directory() {
        let dir = tempfile::tempdir().unwrap();
        let shared = dir.path().join("alloc");
        fs::create_dir(&shared).unwrap();
        for path in ["db.sock", "db.sock", "run/db.sock"] {
            let _listener = bind(&shared, Path::new(path), 0o660).unwrap();
            UnixStream::connect(shared.join(path)).unwrap();
            assert_eq!(shared.join(path).metadata().unwrap().permissions().mode() & 0o777, 0o660);
        }
        std::os::unix::fs::symlink("..", shared.join("up")).unwrap();
        bind(&shared, Path::new("up/db.sock"), 0o660).unwrap_err();
        assert!(!dir.path().join("db.sock").exists());
    }
}
