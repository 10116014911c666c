//! A systemd scope whose cgroup subtree is delegated to stead, for tasks and their shims.
//!
//! ```text
//! system.slice/stead.service          the agent
//! stead.slice/stead-tasks.scope
//!   ├─ shims                          all shims, and the holder
//!   └─ <alloc id>.<task>              one cgroup per task
//! ```
//!
//! The agent's own unit cannot hold the subtree. systemd before 254 starts a service in the root of
//! its cgroup, which the kernel refuses once child cgroups use controllers, so the agent could not
//! restart while tasks run. The scope is independent of the agent's unit, and needs no unit file.
//!
//! systemd removes a scope when its last process exits. The holder, a `cat` that reads a pipe from
//! the agent, keeps it alive between tasks and exits with the agent.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, PoisonError};

use nix::poll::{PollFd, PollFlags, poll};
use stead_sys::command::command;

use super::limits::Version;
use super::{CGROUP_ROOT, Layout, cgroup_path_in, sleep_ms, write_value};
use crate::service::shutdown_name;

const SLICE: &str = "stead.slice";
pub(super) const UNIT: &str = "stead-tasks.scope";
/// The scope of the other processes that outlive an agent. It has the same layout.
const HELPERS_UNIT: &str = "stead-helpers.scope";
const SHIMS: &str = "shims";
/// The default timeout of a D-Bus call.
const START_TIMEOUT_MS: u16 = 25_000;
/// systemd may still be removing the scope of the previous agent.
const START_ATTEMPTS: usize = 3;
const RETRY_DELAY_MS: u16 = 200;

#[derive(Debug)]
enum State {
    Unused,
    Held(Child),
    Failed,
}

/// The scope, which is created when the first task needs it.
#[derive(Debug)]
pub(crate) struct Scope {
    /// The agent's unit.
    service: String,
    /// Held during creation, so that concurrent starts wait for it.
    state: Mutex<State>,
}

impl Scope {
    /// Returns `None` unless this process belongs to a system service on a cgroup v2 host.
    pub(crate) fn detect() -> Option<Self> {
        // sd_booted(3)
        let is_supported = Path::new("/run/systemd/system").is_dir()
            && nix::unistd::geteuid().is_root()
            && Layout::detect().is_ok_and(|layout| layout.version() == Version::V2);
        let own = fs::read_to_string("/proc/self/cgroup").ok().filter(|_| is_supported)?;
        let service = system_service(cgroup_path_in(&own, "")?)?.to_owned();
        Some(Self { service, state: Mutex::new(State::Unused) })
    }

    /// Returns the cgroup parent for a new task: the scope, or `configured` if that is not the
    /// scope's slice or systemd refused the scope. Blocks while the scope is created.
    pub(crate) fn parent(&self, configured: &str) -> String {
        if configured.trim_matches('/') == SLICE && self.ensure() {
            format!("/{SLICE}/{UNIT}")
        } else {
            configured.to_owned()
        }
    }

    /// Moves a shim that 0.1.0 started out of the agent's unit. Its task stays where it is, because
    /// memory charges and the device filter would not move with it.
    pub(crate) fn adopt_shim(&self, configured: &str, pid: i32) -> io::Result<()> {
        let current = fs::read_to_string(format!("/proc/{pid}/cgroup"))?;
        if current.contains(UNIT) { Ok(()) } else { move_shim(&self.parent(configured), pid) }
    }

    fn ensure(&self) -> bool {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        match &mut *state {
            State::Failed => return false,
            State::Held(holder) => {
                // The holder exits if the operator stops the scope.
                if matches!(holder.try_wait(), Ok(None)) {
                    return true;
                }
            }
            State::Unused => {}
        }
        *state = self.hold_with_retries(UNIT).map_or_else(
            |error| {
                tracing::warn!(unit = UNIT, %error, "failed to create the systemd scope; tasks run in cgroups that are not delegated");
                State::Failed
            },
            State::Held,
        );
        matches!(*state, State::Held(_))
    }

    /// Moves all other processes of the agent's cgroup to [`HELPERS_UNIT`].
    pub(crate) fn release_helpers(&self) -> io::Result<()> {
        let cgroups = fs::read_to_string("/proc/self/cgroup")?;
        let own = cgroup_path_in(&cgroups, "").ok_or(io::ErrorKind::NotFound)?;
        let pids = fs::read_to_string(Path::new(CGROUP_ROOT).join(own).join("cgroup.procs"))?;
        let agent = std::process::id().to_string();
        let helpers: Vec<&str> = pids.lines().filter(|pid| *pid != agent).collect();
        if !helpers.is_empty() {
            let holder = self.hold_with_retries(HELPERS_UNIT)?;
            for pid in helpers {
                // The process may have exited.
                drop(write_value(&shims_dir(HELPERS_UNIT).join("cgroup.procs"), pid));
            }
            stop(holder);
        }
        Ok(())
    }

    fn hold_with_retries(&self, unit: &str) -> io::Result<Child> {
        let mut held = self.hold(unit);
        for _ in 1..START_ATTEMPTS {
            if held.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::Other) {
                sleep_ms(RETRY_DELAY_MS);
                held = self.hold(unit);
            }
        }
        held
    }

    /// Starts a holder in the existing scope, or in a new one.
    fn hold(&self, unit: &str) -> io::Result<Child> {
        if shims_dir(unit).is_dir()
            && let Ok(holder) = start_holder(command("cat"), unit)
        {
            // Checked last, because systemd does not remove a scope that has a process.
            let status = command("systemctl").args(["is-active", "--quiet", unit]).status();
            if status.is_ok_and(|status| status.success()) {
                return Ok(holder);
            }
            stop(holder);
        }
        let mut run = command("systemd-run");
        run.args(["--scope", "--quiet", "--collect", "--unit", unit, "--slice", SLICE]);
        run.args([
            "--description",
            if unit == UNIT { "Tasks of stead" } else { "Helpers of stead" },
        ]);
        // At host shutdown, `Before` lets the agent stop its tasks before systemd stops the scope.
        // With that order, the start of the helpers' scope would wait for the stopping agent.
        if unit == UNIT {
            run.args(["--property", &format!("Before={}", self.service)]);
        }
        run.arg(format!("--property=Before={}.service", shutdown_name(&self.service)));
        run.args(["--property", "Delegate=yes", "--property", "TasksMax=infinity"]);
        run.arg("cat");
        start_holder(run, unit)
    }
}

/// Moves the shim `pid` (0 for the caller) into the scope, if its task's `parent` is the scope.
pub(crate) fn move_shim(parent: &str, pid: i32) -> io::Result<()> {
    if !Path::new(parent).ends_with(UNIT) {
        return Ok(());
    }
    write_value(&shims_dir(UNIT).join("cgroup.procs"), &pid.to_string())
}

fn shims_dir(unit: &str) -> PathBuf {
    [CGROUP_ROOT, SLICE, unit, SHIMS].iter().collect()
}

/// Runs a command that becomes `cat`, and moves it next to the shims.
fn start_holder(mut command: Command, unit: &str) -> io::Result<Child> {
    let mut holder =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let moved = wait_for_echo(&mut holder).and_then(|()| {
        match fs::create_dir(shims_dir(unit)) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            Ok(()) | Err(_) => {}
        }
        // The scope's own cgroup must be empty before its children can use controllers.
        write_value(&shims_dir(unit).join("cgroup.procs"), &holder.id().to_string())
    });
    match moved {
        Ok(()) => Ok(holder),
        Err(error) => {
            stop(holder);
            Err(error)
        }
    }
}

/// Returns once `cat` runs, which `systemd-run` executes only inside the started scope.
fn wait_for_echo(holder: &mut Child) -> io::Result<()> {
    let (Some(stdin), Some(mut stdout), Some(mut stderr)) =
        (holder.stdin.as_mut(), holder.stdout.take(), holder.stderr.take())
    else {
        return Err(io::ErrorKind::BrokenPipe.into());
    };
    // If the command has already failed, its stderr has the cause.
    drop(stdin.write_all(b"\n"));
    if poll(&mut [PollFd::new(stdout.as_fd(), PollFlags::POLLIN)], START_TIMEOUT_MS)? == 0 {
        return Err(io::Error::new(io::ErrorKind::TimedOut, "systemd did not respond"));
    }
    if stdout.read_exact(&mut [0]).is_ok() {
        return Ok(());
    }
    let mut cause = String::new();
    stderr.read_to_string(&mut cause)?;
    Err(io::Error::other(cause.trim().to_owned()))
}

fn stop(mut holder: Child) {
    // Fails only if the holder has already exited.
    drop(holder.kill());
    drop(holder.wait());
}

/// Returns the system service that a cgroup path belongs to.
pub(crate) fn system_service(path: &str) -> Option<&str> {
    let unit = path.split('/').find(|name| name.strip_suffix(".slice").is_none())?;
    (unit.strip_suffix(".service").is_some() && !unit.starts_with("user@")).then_some(unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_system_services_use_the_scope() {
        assert_eq!(system_service("system.slice/stead.service"), Some("stead.service"));
        assert_eq!(system_service("a.slice/a-b.slice/x.service/main"), Some("x.service"));
        for other in [
            "",
            "user.slice/user-0.slice/session-3.scope",
            "user.slice/user-0.slice/user@0.service/app.slice/stead.service",
        ] {
            assert_eq!(system_service(other), None, "{other}");
        }
    }
}
