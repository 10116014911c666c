//! Enforces the deadline of an allocation's fencing lease, without the agent.
//!
//! The agent writes the deadline to a file in `/run`, so a full or hung disk has no effect and a
//! reboot ends the lease. A watchdog process, `__shim fence`, kills the allocation's cgroups at the
//! deadline, and a shim starts no task after it. The shims are only its `Fallback`, because they
//! block on the disk of the logs. Deadlines are readings of [`boot_time`].

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use nix::fcntl::{Flock, FlockArg};
use nix::poll::{PollFd, PollFlags, poll};
use nix::time::{ClockId, ClockNanosleepFlags, clock_nanosleep};
use serde::{Deserialize, Serialize};
use stead_sys::clock::boot_time;

use crate::cgroup::{self, Cgroup};
use crate::process::{Process, ProcessId, boot_id, is_another_boot, set_title};
use crate::shim::state_files::StateDir;
use crate::{Drivers, ExitResult};

/// The `err` of the exit of a task that was killed at the deadline.
pub const FENCED: &str = "the task was killed, because the node failed to renew its fencing lease";
pub(crate) const VERB: &str = "fence";
const LEASE_FILE: &str = "lease.json";
/// The time of the last kill.
const EXPIRY_FILE: &str = "expired.json";
/// The unit of the start time of a process.
const TICK_MS: u64 = 10;
/// Longest time for which a watchdog outlives its lease file.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time after the deadline at which a shim no longer waits for the watchdog.
const FALLBACK_DELAY: Duration = Duration::from_millis(250);
const EXIT_TIMEOUT_MS: u16 = 1000;

/// Returns the directory of an allocation's lease, on which its watchdogs hold a shared lock.
pub fn lease_dir(alloc: &str) -> PathBuf {
    format!("/run/stead-fence-{alloc}").into()
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Lease {
    alloc: String,
    /// Every cgroup parent that the allocation may have tasks in.
    parents: BTreeSet<String>,
    boot_id: String,
    deadline: Duration,
}

impl Lease {
    fn read(dir: &Path) -> Option<Self> {
        let lease: Self = StateDir::new(dir).read(LEASE_FILE).ok()?;
        (!is_another_boot(&lease.boot_id)).then_some(lease)
    }

    /// A lease without a limit gets one when the cluster grows.
    fn next_check(&self, now: Duration) -> Duration {
        self.deadline.min(now + stead_model::fencing::LEASE) + FALLBACK_DELAY
    }

    /// Kills all tasks, including frozen ones, and returns their cgroups. Does not wait, because a task
    /// on a hung disk would delay the renewal of other leases.
    fn expire(&self, dir: &Path) -> io::Result<Vec<Cgroup>> {
        record_expiry(dir);
        let mut cgroups = Vec::new();
        for parent in &self.parents {
            cgroups.extend(cgroup::of_alloc(parent, &self.alloc)?);
        }
        for cgroup in &cgroups {
            // A task that is stuck in the kernel must not delay the others. The next step retries.
            drop(cgroup.send_kill());
        }
        Ok(cgroups)
    }
}

fn record_expiry(dir: &Path) {
    // Without this file, the exits count as failures of the tasks.
    drop(StateDir::new(dir).replace(EXPIRY_FILE, &boot_time()));
}

/// A shim's enforcement of the deadline, in case both the agent and the watchdog are dead.
pub(crate) struct Fallback {
    dir: PathBuf,
    due: Duration,
}

impl Fallback {
    /// Returns `None` if the task's allocation has no lease.
    pub(crate) fn open(task: &StateDir) -> Option<Self> {
        let dir = lease_dir(&task.task().ok()?.context.alloc_id);
        Lease::read(&dir).map(|lease| Self { dir, due: lease.next_check(boot_time()) })
    }

    /// Kills the task if the lease has expired. Returns the time until the next call.
    pub(crate) fn enforce(&mut self, cgroup: &Cgroup) -> Duration {
        let now = boot_time();
        if self.due <= now
            && let Some(lease) = Lease::read(&self.dir)
        {
            self.due = lease.next_check(now);
        }
        if now < self.due {
            return self.due.saturating_sub(now);
        }
        record_expiry(&self.dir);
        // The next call retries.
        drop(cgroup.send_kill());
        FALLBACK_DELAY
    }
}

/// The agent's handle to the lease of one allocation. Its methods block. Dropping it has no effect.
#[derive(Debug)]
pub struct Fence {
    drivers: Drivers,
    alloc: String,
    cgroup_parent: String,
    dir: PathBuf,
    /// The watchdogs that this process must reap.
    children: Mutex<Vec<Process>>,
}

impl Fence {
    pub fn new(drivers: &Drivers, cgroup_parent: &str, alloc: &str) -> Self {
        Self {
            drivers: drivers.clone(),
            alloc: alloc.to_owned(),
            cgroup_parent: cgroup_parent.to_owned(),
            dir: lease_dir(alloc),
            children: Mutex::default(),
        }
    }

    /// Replaces a dead watchdog, or kills the tasks if the lease has expired. Returns the deadline,
    /// which is zero if there was no lease since the boot.
    pub fn enforce(&self) -> io::Result<Duration> {
        let lease = self.lease()?;
        if lease.deadline <= boot_time() {
            lease.expire(&self.dir)?;
        } else if !has_watchdog(&self.dir) {
            self.spawn_watchdog()?;
        }
        Ok(lease.deadline)
    }

    /// Moves the deadline.
    pub fn extend(&self, deadline: Duration) -> io::Result<()> {
        let mut lease = self.lease()?;
        let previous = std::mem::replace(&mut lease.deadline, deadline);
        StateDir::new(&self.dir).replace(LEASE_FILE, &lease)?;
        // A watchdog enforces a past deadline. One that has seen the previous one pass is about to exit.
        if deadline <= boot_time() {
            record_expiry(&self.dir);
        } else if previous <= boot_time() || !has_watchdog(&self.dir) {
            self.spawn_watchdog()?;
        }
        Ok(())
    }

    /// Deletes the lease of an allocation that has no processes.
    pub fn remove(&self) -> io::Result<()> {
        for child in self.children.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
            // It may have exited.
            drop(child.signal(libc::SIGKILL));
            let _ = poll(&mut [PollFd::new(child.fd(), PollFlags::POLLIN)], EXIT_TIMEOUT_MS);
            child.reap();
        }
        fs::remove_dir_all(&self.dir)
    }

    fn lease(&self) -> io::Result<Lease> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        let mut lease = Lease::read(&self.dir).unwrap_or_default();
        lease.parents.extend([self.cgroup_parent.clone(), cgroup::in_scope(&self.cgroup_parent)]);
        Ok(Lease { alloc: self.alloc.clone(), boot_id: boot_id(), ..lease })
    }

    fn spawn_watchdog(&self) -> io::Result<()> {
        let shared = &self.drivers.shared;
        let (child, stdout) = shared.program.run(VERB, &self.dir)?;
        let pid = child.pid();
        let mut children = self.children.lock().unwrap_or_else(PoisonError::into_inner);
        children.extract_if(.., |child| !child.is_alive()).for_each(|child| child.reap());
        children.push(child);
        drop(children);
        File::from(stdout).read_to_end(&mut Vec::new())?;
        if let Some(scope) = &shared.scope {
            // In the agent's unit, `systemctl freeze` and `systemctl kill` would reach it.
            scope.adopt_shim(&self.cgroup_parent, pid)?;
        }
        if has_watchdog(&self.dir) { Ok(()) } else { Err(io::Error::other("the watchdog exited")) }
    }
}

fn has_watchdog(dir: &Path) -> bool {
    File::open(dir).is_ok_and(|dir| Flock::lock(dir, FlockArg::LockExclusiveNonblock).is_err())
}

/// `__shim fence`. Closes its stdout when it is in effect.
pub(crate) fn watch(dir: &Path) -> io::Result<()> {
    let mut lease = Lease::read(dir).ok_or(io::ErrorKind::NotFound)?;
    // Tasks outlive `pkill -9 stead` and the OOM killer's choice of the agent, so this process must
    // too. The score needs `CAP_SYS_RESOURCE`, which a host that is a container may lack.
    drop(set_title(c"fence-watchdog", &[lease.alloc.as_bytes()]));
    drop(fs::write("/proc/self/oom_score_adj", "-1000"));
    let _lock = Flock::lock(File::open(dir)?, FlockArg::LockShared).map_err(|(_, errno)| errno)?;
    nix::unistd::dup2_stdout(File::options().write(true).open("/dev/null")?)?;
    loop {
        // `Fence::extend` relies on the clock being read before the file.
        let now = boot_time();
        lease = Lease::read(dir).unwrap_or(lease);
        let mut wake = now + POLL_INTERVAL;
        if now < lease.deadline && dir.exists() {
            wake = wake.min(lease.deadline);
        } else if lease.expire(dir).and_then(|all| all.iter().try_for_each(Cgroup::kill)).is_ok() {
            return Ok(());
        }
        let flags = ClockNanosleepFlags::TIMER_ABSTIME;
        let _ = clock_nanosleep(ClockId::CLOCK_BOOTTIME, flags, &wake.into());
    }
}

/// Fails if the allocation needs a lease and has none. A shim calls it before and after a start,
/// because the agent may have been frozen since it decided on the start.
pub(crate) fn check(alloc: &str) -> Result<(), String> {
    let dir = lease_dir(alloc);
    let is_valid = |lease: Lease| has_watchdog(&dir) && boot_time() < lease.deadline;
    if dir.exists() && !Lease::read(&dir).is_some_and(is_valid) {
        return Err("the node's fencing lease has expired".to_owned());
    }
    Ok(())
}

/// Marks the failure of a task that was running when its lease expired.
pub(crate) fn explain(alloc: &str, task: ProcessId, exit: &mut ExitResult) {
    let started = Duration::from_millis(task.start_time.saturating_add(1).saturating_mul(TICK_MS));
    let expiry = StateDir::new(&lease_dir(alloc)).read::<Duration>(EXPIRY_FILE);
    if !exit.is_successful() && expiry.is_ok_and(|at| started <= at) {
        exit.err = Some(FENCED.to_owned());
    }
}
