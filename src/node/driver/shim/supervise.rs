//! The shim's main loop: copies the task's output to its logs until it exits, records the exit
//! status and cleans up.

use std::io;
use std::os::fd::AsFd as _;
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use stead_sys::clock::{unix_nanos, uptime};

use super::diagnosis;
use super::state_files::{ExitNotes, ExitResult, RunRecord, StateDir, Workload};
use super::streams::Streams;
use crate::cgroup::Cgroup;
use crate::container::mount_mirror::MountMirror;
use crate::container::userns::hints;
use crate::fence::Fallback;
use crate::process::{ExitStatus, Process};

/// A running task and the state needed to supervise it.
pub(super) struct Supervised {
    pub state_dir: StateDir,
    pub running: RunRecord,
    pub cgroup: Cgroup,
    pub streams: Streams,
    /// `None` if the process was gone before it could be opened.
    pub process: Option<Process>,
    /// The task is a child of this shim. Otherwise the agent or init reaps it.
    pub is_child: bool,
}

/// Blocks SIGCHLD so that it can be read from a signalfd.
pub(super) fn block_sigchld() -> io::Result<()> {
    sigchld().thread_block().map_err(Errno::into)
}

fn sigchld() -> SigSet {
    let mut set = SigSet::empty();
    set.add(Signal::SIGCHLD);
    set
}

/// Returns once the task has exited, `exit.json` is on disk and the cgroup is removed.
pub(super) fn supervise(mut supervised: Supervised) -> io::Result<()> {
    let children =
        SignalFd::with_flags(&sigchld(), SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK)?;
    let mut buffer = [0_u8; 16 * 1024];
    let mut tails = Vec::new();
    let exit_status = watch(&mut supervised, &children, &mut buffer, &mut tails);
    finish(supervised, exit_status, &mut buffer, tails)
}

/// Copies output until the task exits. Adds the last output of each closed stream to `tails`.
fn watch(
    supervised: &mut Supervised,
    children: &SignalFd,
    buffer: &mut [u8],
    tails: &mut Vec<Vec<u8>>,
) -> Option<ExitStatus> {
    let mut deadline = supervised.state_dir.deadline().ok();
    let mut mirror = MountMirror::open(&supervised.state_dir);
    let mut fence = Fallback::open(&supervised.state_dir);
    let mut mounts_changed = true;
    stead_sys::executable::unmap_pages();
    loop {
        if std::mem::take(&mut mounts_changed)
            && let (Some(mirror), Some(process)) = (&mut mirror, &supervised.process)
        {
            // After a failure, the next change of the mount table retries.
            drop(mirror.update(process.fd()));
        }
        if deadline.take_if(|at| *at <= uptime()).is_some()
            && let Some(process) = &supervised.process
        {
            // Fails harmlessly if the task has exited. Its other processes are killed in `finish`.
            drop(process.signal(libc::SIGKILL));
        }
        // Reap before polling, because a child may have exited before SIGCHLD was blocked.
        let reaped = reap(supervised.running.task.pid);
        if supervised.is_child && reaped.is_some() {
            return reaped;
        }
        if !supervised.is_child {
            match &supervised.process {
                None => return None,
                Some(process) if !process.is_alive() => return process.status(),
                Some(_) => {}
            }
        }
        let mut fds = vec![PollFd::new(children.as_fd(), PollFlags::POLLIN)];
        fds.extend(mirror.as_ref().map(|mirror| PollFd::new(mirror.fd(), PollFlags::POLLPRI)));
        if let Some(process) = supervised.process.as_ref().filter(|_| !supervised.is_child) {
            fds.push(PollFd::new(process.fd(), PollFlags::POLLIN));
        }
        let first_pump = fds.len();
        fds.extend(
            supervised.streams.pumps.iter().map(|pump| PollFd::new(pump.fd(), PollFlags::POLLIN)),
        );
        let lease_end = fence.as_mut().map(|it| uptime() + it.enforce(&supervised.cgroup));
        let wake = deadline.into_iter().chain(lease_end).min();
        if poll(&mut fds, wake.map_or(PollTimeout::NONE, time_until)).is_err() {
            continue;
        }
        let ready: Vec<bool> = fds.iter().map(|fd| fd.any().unwrap_or(true)).collect();
        drop(fds);
        mounts_changed = mirror.is_some() && ready.get(1) == Some(&true);
        if ready.first() == Some(&true) {
            while let Ok(Some(_)) = children.read_signal() {}
            deadline = supervised.state_dir.deadline().ok();
        }
        let is_read = supervised.streams.copy_in_order(buffer);
        let mut at = 0;
        supervised.streams.pumps.retain_mut(|pump| {
            let is_due =
                ready.get(first_pump + at) == Some(&true) && is_read.get(at) != Some(&true);
            let is_open = !is_due || pump.copy_once(buffer);
            at += 1;
            if !is_open {
                tails.push(std::mem::take(&mut pump.tail));
            }
            is_open
        });
    }
}

/// Rounds up to poll(2)'s millisecond resolution.
fn time_until(deadline: Duration) -> PollTimeout {
    let remaining_ms = deadline.saturating_sub(uptime()).as_millis() + 1;
    PollTimeout::try_from(remaining_ms).unwrap_or(PollTimeout::MAX)
}

/// Reaps all zombie children, including the task's orphans, and returns the exit status of PID
/// `task`.
#[expect(unsafe_code, reason = "nix's waitpid fails on real-time signals")]
fn reap(task: i32) -> Option<ExitStatus> {
    let mut exit_status = None;
    loop {
        let mut status = 0;
        // SAFETY: writes one integer.
        let pid = unsafe { libc::waitpid(-1, &raw mut status, libc::WNOHANG) };
        if pid <= 0 {
            return exit_status;
        }
        if pid == task {
            exit_status = Some(ExitStatus::from_wait_status(status));
        }
    }
}

fn finish(
    mut supervised: Supervised,
    exit_status: Option<ExitStatus>,
    buffer: &mut [u8],
    mut tails: Vec<Vec<u8>>,
) -> io::Result<()> {
    // Kill remaining processes first, so that nothing writes after the drain.
    let killed = supervised.cgroup.kill();
    let _ = reap(0);
    supervised.streams.copy_in_order(buffer);
    for pump in &mut supervised.streams.pumps {
        pump.drain(buffer);
        tails.push(std::mem::take(&mut pump.tail));
    }
    // Readers assign a line to a run by its time, so the run ends after its last line.
    let finished_at = unix_nanos();
    let oom_kills = supervised.cgroup.oom_kills();
    let notes = ExitNotes { oom_kills, hint: failure_hint(&supervised, exit_status, &tails) };
    if notes != ExitNotes::default() {
        // The exit status matters more.
        drop(supervised.state_dir.write_exit_notes(&notes));
    }
    let mut exit = ExitResult::from_status(exit_status, oom_kills, finished_at);
    if let Ok(task) = supervised.state_dir.task() {
        crate::fence::explain(&task.context.alloc_id, supervised.running.task, &mut exit);
    }
    supervised.state_dir.write_exited(&exit)?;
    killed?;
    supervised.cgroup.remove()
}

fn failure_hint(
    supervised: &Supervised,
    exit_status: Option<ExitStatus>,
    tails: &[Vec<u8>],
) -> Option<String> {
    let Some(ExitStatus::Exited(code)) = exit_status else { return None };
    if code != 0
        && let Some(hint) = hints::after_failure(&supervised.state_dir, &tails.join(&b'\n'))
    {
        return Some(hint);
    }
    let hint = tails.iter().find_map(|tail| diagnosis::net_raw_hint(code, tail))?;
    let Workload::Container(plan) = supervised.state_dir.task().ok()?.workload else { return None };
    plan.capabilities.iter().all(|cap| cap != "CAP_NET_RAW").then_some(hint)
}
