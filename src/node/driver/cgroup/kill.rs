//! Kills all processes in a cgroup, including a running fork bomb.

use std::{fs, io};

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill as send};
use nix::unistd::Pid;

use super::limits::Version;
use super::{Cgroup, sleep_ms, write_value};

/// Backoff between polls. The last value repeats. Most processes are gone after the first delay.
const POLL_BACKOFF_MS: [u16; 5] = [1, 1, 2, 5, 10];
/// Gives the processes about five seconds to disappear.
const MAX_ATTEMPTS: usize = 500;

/// Kills all processes and waits until none remain.
pub(super) fn kill(cgroup: &Cgroup) -> io::Result<()> {
    for attempt in 0..MAX_ATTEMPTS {
        if cgroup.pids().is_empty() {
            return Ok(());
        }
        kill_once(cgroup)?;
        if cgroup.pids().is_empty() {
            return Ok(());
        }
        sleep_ms(POLL_BACKOFF_MS.get(attempt).copied().unwrap_or(10));
    }
    // A zombie stays listed until its parent reaps it, but it is no longer running.
    if cgroup.pids().into_iter().all(is_zombie) {
        return Ok(());
    }
    Err(io::Error::new(
        io::ErrorKind::TimedOut,
        "processes survived SIGKILL, probably in uninterruptible sleep",
    ))
}

pub(super) fn kill_once(cgroup: &Cgroup) -> io::Result<()> {
    match cgroup.version() {
        Version::V2 => {
            let Some(dir) = cgroup.dir("cgroup") else { return Ok(()) };
            // `cgroup.kill` needs Linux 5.14. Older kernels fall back to signalling each process.
            if write_value(&dir.join("cgroup.kill"), "1").is_ok() {
                return Ok(());
            }
            signal_all(cgroup)
        }
        Version::V1 => {
            let state = cgroup.dir("freezer").map(|dir| dir.join("freezer.state"));
            if let Some(state) = &state {
                // Frozen processes cannot fork while they are listed. Freezing is asynchronous, so
                // the next attempt catches any that escaped.
                drop(write_value(state, "FROZEN"));
            }
            let signalled = signal_all(cgroup);
            if let Some(state) = &state {
                drop(write_value(state, "THAWED"));
            }
            signalled
        }
    }
}

fn signal_all(cgroup: &Cgroup) -> io::Result<()> {
    for pid in cgroup.pids() {
        match send(Pid::from_raw(pid), Signal::SIGKILL) {
            Ok(()) | Err(Errno::ESRCH) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    Ok(())
}

fn is_zombie(pid: i32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat"))
        .map_or(true, |text| text.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('Z')))
}
