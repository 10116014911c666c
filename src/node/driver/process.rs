//! Process handles that are safe against PID reuse: a PID plus its start time, held open as a
//! pidfd.

use std::ffi::CStr;
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, FromRawFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::sync::OnceLock;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use serde::{Deserialize, Serialize};
use stead_sys::open_files::lacks_descriptors;

/// Unique process identity. The kernel reuses PIDs, but not with the same start time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessId {
    /// PID in the agent's PID namespace.
    pub pid: i32,
    /// Start time in clock ticks since boot (field 22 of `stat` in proc(5)).
    pub start_time: u64,
}

/// Exit code or terminating signal of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExitStatus {
    Exited(i32),
    Signaled(i32),
}

impl ExitStatus {
    /// Decodes a wait(2) status.
    pub(crate) fn from_wait_status(status: i32) -> Self {
        if libc::WIFSIGNALED(status) {
            Self::Signaled(libc::WTERMSIG(status))
        } else {
            Self::Exited(libc::WEXITSTATUS(status))
        }
    }
}

/// Returns the fields of `/proc/<pid>/stat` after the command name, which can contain spaces and
/// parentheses.
pub(crate) fn stat_fields(pid: impl std::fmt::Display) -> io::Result<Vec<String>> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let after = text.rsplit_once(") ").map(|(_, after)| after).unwrap_or_default();
    Ok(after.split_whitespace().map(str::to_owned).collect())
}

impl ProcessId {
    /// Identifies the process that currently has this PID.
    pub(crate) fn from_pid(pid: i32) -> io::Result<Self> {
        let start_time = stat_fields(pid)?
            .get(19)
            .and_then(|field| field.parse().ok())
            .ok_or_else(|| io::Error::other("no start time in /proc/<pid>/stat"))?;
        Ok(Self { pid, start_time })
    }
}

/// A pidfd. It keeps referring to the same process even if the PID is reused.
#[derive(Debug)]
pub(crate) struct Process {
    id: ProcessId,
    fd: OwnedFd,
}

impl Process {
    /// Opens the process, which can be a zombie. Returns `None` if it is gone or its PID was
    /// reused.
    pub(crate) fn open(id: ProcessId) -> io::Result<Option<Self>> {
        let fd = match pidfd_open(id.pid) {
            Ok(fd) => fd,
            Err(error) if error.raw_os_error() == Some(libc::ESRCH) => return Ok(None),
            Err(error) => return Err(error),
        };
        // Check the start time after opening the pidfd, so that a match proves the pidfd refers to
        // this process.
        match ProcessId::from_pid(id.pid) {
            Ok(now) if now == id => Ok(Some(Self { id, fd })),
            Err(error) if lacks_descriptors(&error) => Err(error),
            Ok(_) | Err(_) => Ok(None),
        }
    }

    pub(crate) fn pid(&self) -> i32 {
        self.id.pid
    }

    /// Returns the pidfd, which becomes readable when the process exits.
    pub(crate) fn fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }

    pub(crate) fn try_clone_fd(&self) -> io::Result<OwnedFd> {
        self.fd.try_clone()
    }

    /// Returns `false` once the process has exited, including while it is a zombie.
    pub(crate) fn is_alive(&self) -> bool {
        let mut fds = [PollFd::new(self.fd.as_fd(), PollFlags::POLLIN)];
        !matches!(poll(&mut fds, PollTimeout::ZERO), Ok(n) if n > 0)
    }

    #[expect(unsafe_code, reason = "pidfd_send_signal(2) has no safe wrapper")]
    pub(crate) fn signal(&self, signal: i32) -> io::Result<()> {
        // SAFETY: `self` owns the open descriptor, and a null siginfo is allowed.
        let result = unsafe {
            libc::syscall(
                libc::SYS_pidfd_send_signal,
                self.fd.as_raw_fd(),
                signal,
                std::ptr::null::<libc::siginfo_t>(),
                0,
            )
        };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }

    /// Reaps the process if it is a zombie child of the caller. Otherwise does nothing.
    pub(crate) fn reap(&self) {
        use nix::sys::wait::{Id, WaitPidFlag, waitid};
        let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG;
        // ECHILD means that another parent is responsible for reaping it.
        let _ = waitid(Id::PIDFd(self.fd.as_fd()), flags);
    }

    /// Reaps the caller's zombie children in this process's PID namespace, unless the caller shares
    /// that namespace.
    ///
    /// An exec process that joined a container and lost its parent is reparented to the agent.
    /// While it is a zombie, the kernel blocks the container's init process from exiting. The init
    /// process itself is not reaped, because the next shim reads its exit status.
    pub(crate) fn reap_namespace_orphans(&self) {
        let namespace = namespace_of(&self.id.pid.to_string());
        if namespace.is_none() || namespace == namespace_of("self") {
            return;
        }
        for pid in children().into_iter().filter(|pid| *pid != self.id.pid) {
            if namespace_of(&pid.to_string()) == namespace
                && let Ok(Some(orphan)) = ProcessId::from_pid(pid).and_then(Self::open)
            {
                orphan.reap();
            }
        }
    }

    /// Returns the exit status without being the parent. It is read from the zombie or, after the
    /// parent has reaped it, with `PIDFD_GET_INFO` (Linux 6.15). Returns `None` if neither works.
    pub(crate) fn status(&self) -> Option<ExitStatus> {
        let zombie = stat_fields(self.id.pid).ok().filter(|fields| {
            fields.first().is_some_and(|state| state == "Z" || state == "X")
                && fields.get(19).and_then(|f| f.parse().ok()) == Some(self.id.start_time)
        });
        let status = zombie
            .and_then(|fields| fields.get(49).and_then(|field| field.parse().ok()))
            .or_else(|| pidfd_exit_status(self.fd.as_fd()))?;
        Some(ExitStatus::from_wait_status(status))
    }
}

/// Returns the inode number of a process's PID namespace.
fn namespace_of(process: &str) -> Option<u64> {
    std::fs::metadata(format!("/proc/{process}/ns/pid")).ok().map(|namespace| namespace.ino())
}

/// Returns the children of all threads of the calling process.
fn children() -> Vec<i32> {
    let threads = std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let lists =
        threads.filter_map(|task| std::fs::read_to_string(task.path().join("children")).ok());
    lists
        .flat_map(|list| list.split_whitespace().flat_map(str::parse).collect::<Vec<_>>())
        .collect()
}

#[expect(unsafe_code, reason = "pidfd_open(2) has no safe wrapper")]
pub(crate) fn pidfd_open(pid: i32) -> io::Result<OwnedFd> {
    // SAFETY: takes two integers and returns a descriptor or -1.
    let fd = unsafe { libc::syscall(libc::SYS_pidfd_open, pid, 0) };
    let fd = i32::try_from(fd).map_err(io::Error::other)?;
    if fd < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor was just created and has no other owner. It is close-on-exec.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// `struct pidfd_info` up to `exit_code` (linux/pidfd.h).
#[repr(C)]
#[derive(Default)]
struct PidfdInfo {
    mask: u64,
    cgroupid: u64,
    ids: [u32; 11],
    exit_code: i32,
}

#[expect(unsafe_code, reason = "PIDFD_GET_INFO is an ioctl")]
fn pidfd_exit_status(fd: BorrowedFd<'_>) -> Option<i32> {
    const EXIT: u64 = 1 << 3;
    // `_IOWR(0xFF, 11, struct pidfd_info)`, with the size of the prefix defined above.
    let request = 0xC000_FF0B_u64 | ((size_of::<PidfdInfo>() as u64) << 16);
    let mut info = PidfdInfo { mask: EXIT, ..PidfdInfo::default() };
    // SAFETY: the kernel copies at most the size that is encoded in the request.
    let result = unsafe { libc::ioctl(fd.as_raw_fd(), request, &raw mut info) };
    (result == 0 && info.mask & EXIT != 0).then_some(info.exit_code)
}

/// Makes the calling process a child subreaper, so that it can reap a task whose shim was killed.
/// The agent calls this once before starting tasks.
pub fn become_subreaper() -> io::Result<()> {
    nix::sys::prctl::set_child_subreaper(true).map_err(Errno::into)
}

/// Sets the name and the command line of the calling process, which must be single-threaded. Fails
/// if they are longer than the original command line.
#[expect(unsafe_code, reason = "a process can change its command line only by overwriting it")]
pub(crate) fn set_title(name: &CStr, args: &[&[u8]]) -> io::Result<()> {
    let _ = nix::sys::prctl::set_name(name);
    let line = [name.to_bytes_with_nul(), args.join(&0).as_slice()].concat();
    // `arg_start` and `arg_end` are fields 48 and 49 in proc_pid_stat(5).
    let fields = stat_fields("self")?;
    let address = |index: usize| fields.get(index)?.parse::<usize>().ok();
    let range = address(45).zip(address(46)).filter(|(start, end)| start + line.len() < *end);
    let (start, end) = range.ok_or(io::ErrorKind::ArgumentListTooLong)?;
    let memory = std::ptr::with_exposed_provenance_mut::<u8>(start);
    // SAFETY: the kernel placed the arguments in this range at exec, they have not moved, and no
    // other thread exists to read them.
    let memory = unsafe { std::slice::from_raw_parts_mut(memory, end - start) };
    memory.fill(0);
    memory[..line.len()].copy_from_slice(&line);
    Ok(())
}

/// Returns the kernel's boot ID. A task recorded under another boot ID is gone, even if its PID
/// exists.
pub fn boot_id() -> String {
    static BOOT_ID: OnceLock<String> = OnceLock::new();
    if let Some(id) = BOOT_ID.get() {
        return id.clone();
    }
    match std::fs::read_to_string("/proc/sys/kernel/random/boot_id") {
        Ok(id) => BOOT_ID.get_or_init(|| id.trim().to_owned()).clone(),
        // The file always exists, so the process is out of file descriptors. Do not cache the
        // failure.
        Err(_) => String::new(),
    }
}

/// Returns whether the host has rebooted since it had boot ID `id`.
pub(crate) fn is_another_boot(id: &str) -> bool {
    let now = boot_id();
    !now.is_empty() && now != id
}

#[cfg(test)]
mod tests {
    use super::*;

    fn child(script: &str) -> std::process::Child {
        stead_sys::command::command("sh").arg("-c").arg(script).spawn().unwrap()
    }

    fn wait_for_exit(process: &Process) {
        let mut fds = [PollFd::new(process.fd(), PollFlags::POLLIN)];
        assert_eq!(poll(&mut fds, PollTimeout::from(5000_u16)).unwrap(), 1);
    }

    #[test]
    fn a_pid_with_another_start_time_is_another_process() {
        let me = ProcessId::from_pid(i32::try_from(std::process::id()).unwrap()).unwrap();
        assert!(Process::open(me).unwrap().is_some());
        assert!(
            Process::open(ProcessId { start_time: me.start_time + 1, ..me }).unwrap().is_none()
        );
    }

    #[test]
    fn exit_status_is_read_from_the_zombie() {
        for (script, status) in
            [("exit 42", ExitStatus::Exited(42)), ("kill -9 $$", ExitStatus::Signaled(9))]
        {
            let mut child = child(script);
            let id = ProcessId::from_pid(i32::try_from(child.id()).unwrap()).unwrap();
            let process = Process::open(id).unwrap().unwrap();
            wait_for_exit(&process);
            assert!(!process.is_alive());
            assert_eq!(process.status(), Some(status));
            child.wait().unwrap();
            // After reaping, only recent kernels report the status. If reported, it must be
            // correct.
            assert!(process.status().is_none_or(|known| known == status));
        }
    }

    #[test]
    fn a_signal_reaches_the_process() {
        let mut child = child("exec sleep 60");
        let id = ProcessId::from_pid(i32::try_from(child.id()).unwrap()).unwrap();
        let process = Process::open(id).unwrap().unwrap();
        assert!(process.is_alive());
        process.signal(libc::SIGKILL).unwrap();
        child.wait().unwrap();
        assert!(process.signal(libc::SIGTERM).is_err());
    }
}
