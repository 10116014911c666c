//! Presses the power button of a virtual machine through QEMU's monitor.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use nix::fcntl::OFlag;
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockType, UnixAddr, connect, getsockopt, send, socket,
    sockopt,
};
use nix::sys::stat::Mode;
use stead_sys::fs::open_beneath;

use super::config::{DRIVER, MONITOR_SOCKET};
use crate::shim::state_files::{StateDir, StoredHandle, Task, Workload};

/// The last connection to a task's monitor. It stays open, because QEMU discards the unread input
/// of a closed one.
#[derive(Debug, Default)]
pub(crate) struct Monitor(Mutex<Option<OwnedFd>>);

impl Monitor {
    /// Returns whether the task has `graceful_shutdown`, and the command was sent.
    pub(crate) fn power_down(&self, stored: &StoredHandle) -> bool {
        stored.driver == DRIVER
            && self.try_power_down(&StateDir::new(&stored.state)).unwrap_or_else(|error| {
                let StoredHandle { alloc_id, task, .. } = stored;
                tracing::warn!(alloc = %alloc_id, %task, %error, "failed to reach QEMU's monitor");
                false
            })
    }

    fn try_power_down(&self, state: &StateDir) -> io::Result<bool> {
        let Task { context, workload: Workload::Process(plan) } = state.task()? else {
            return Ok(false);
        };
        if plan.machine.is_none_or(|machine| !machine.graceful_shutdown) {
            return Ok(false);
        }
        let connection = send_command(&context.dirs.task, state.running()?.task.pid)?;
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(connection);
        Ok(true)
    }
}

/// Does not block. Other users can write the directory, so the socket must be that of `pid`.
fn send_command(task_dir: &Path, pid: i32) -> io::Result<OwnedFd> {
    let (name, flags) = (Path::new(MONITOR_SOCKET), OFlag::O_PATH | OFlag::O_NOFOLLOW);
    let file = open_beneath(File::open(task_dir)?, name, flags, Mode::empty())?;
    let address = UnixAddr::new(format!("/proc/self/fd/{}", file.as_raw_fd()).as_str())?;
    let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
    let connection = socket(AddressFamily::Unix, SockType::Stream, flags, None)?;
    connect(connection.as_raw_fd(), &address)?;
    if getsockopt(&connection, sockopt::PeerCredentials)?.pid() != pid {
        return Err(io::Error::other("the socket belongs to another process"));
    }
    send(connection.as_raw_fd(), b"system_powerdown\n", MsgFlags::MSG_NOSIGNAL)?;
    Ok(connection)
}
