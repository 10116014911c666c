//! Spawns a host process as the task's user, in its own session and in the task's cgroup and
//! network namespace.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use nix::sched::{CloneFlags, setns};
use nix::unistd::{Gid, Uid, chdir, setgid, setgroups, setsid, setuid};
use stead_model::glob;

use super::streams::Output;
use crate::cgroup::Cgroup;
use crate::context::TaskContext;
use crate::plan::ProcessPlan;
use crate::users::{self, UserIds};

/// Standard streams of a process.
pub(super) struct ChildStdio {
    pub stdin: Stdio,
    pub stdout: OwnedFd,
    pub stderr: OwnedFd,
    /// All three are one terminal, which becomes the controlling terminal.
    pub is_terminal: bool,
}

impl From<Output> for ChildStdio {
    fn from(output: Output) -> Self {
        Self {
            stdin: Stdio::null(),
            stdout: output.stdout,
            stderr: output.stderr,
            is_terminal: false,
        }
    }
}

/// Inputs of the steps between fork and exec, opened in advance.
struct PreExec {
    cgroups: Vec<File>,
    netns: Option<File>,
    oom_score_adj: Option<i64>,
    identity: Option<UserIds>,
    work_dir: PathBuf,
    is_terminal: bool,
}

impl PreExec {
    /// Runs in the child. Allocating is safe because the shim is single-threaded.
    fn run(&self) -> io::Result<()> {
        for mut procs in &self.cgroups {
            procs.write_all(b"0")?;
        }
        setsid()?;
        if self.is_terminal {
            set_controlling_terminal()?;
        }
        if let Some(netns) = &self.netns {
            setns(netns.as_fd(), CloneFlags::CLONE_NEWNET)?;
        }
        match self.oom_score_adj {
            Some(score) => fs::write(OOM_SCORE, score.to_string())?,
            None => drop_oom_protection()?,
        }
        if let Some(identity) = &self.identity {
            let groups: Vec<Gid> = identity.groups.iter().map(|gid| Gid::from_raw(*gid)).collect();
            setgroups(&groups)?;
            setgid(Gid::from_raw(identity.gid))?;
            setuid(Uid::from_raw(identity.uid))?;
        }
        chdir(&self.work_dir)?;
        Ok(())
    }
}

const OOM_SCORE: &str = "/proc/self/oom_score_adj";

/// Resets a negative `oom_score_adj` to 0, so that tasks do not inherit the agent's OOM protection
/// (systemd's `OOMScoreAdjust`). Raising it needs no privilege; see `proc_pid_oom_score_adj(5)`.
pub(super) fn drop_oom_protection() -> io::Result<()> {
    if fs::read_to_string(OOM_SCORE)?.starts_with('-') {
        fs::write(OOM_SCORE, "0")?;
    }
    Ok(())
}

/// Makes stdin the session's controlling terminal.
#[expect(unsafe_code, reason = "TIOCSCTTY is an ioctl")]
fn set_controlling_terminal() -> io::Result<()> {
    // SAFETY: takes only a descriptor and an integer.
    match unsafe { libc::ioctl(0, libc::TIOCSCTTY, 0) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Resolves the task's user on this host. `None` means the agent's user.
pub(crate) fn host_identity(context: &TaskContext) -> Result<Option<UserIds>, String> {
    let Some(user) = context.user.as_deref().filter(|user| !user.is_empty()) else {
        return Ok(None);
    };
    let read = |path: &str| {
        fs::read_to_string(path).map_err(|error| format!("failed to read {path}: {error}"))
    };
    users::resolve(user, &read("/etc/passwd")?, &read("/etc/group")?).map(Some)
}

/// Spawns the plan's command as a child of the caller and returns its PID.
pub(super) fn spawn(
    plan: &ProcessPlan,
    context: &TaskContext,
    cgroup: &Cgroup,
    stdio: ChildStdio,
) -> Result<i32, String> {
    let task_dir = &context.dirs.task;
    let program = find_program(&plan.command, context)?;
    let pre_exec = PreExec {
        cgroups: cgroup
            .open_join_files()
            .map_err(|error| format!("failed to open the cgroup: {error}"))?,
        netns: context
            .netns
            .as_ref()
            .map(File::open)
            .transpose()
            .map_err(|error| format!("failed to open the network namespace: {error}"))?,
        oom_score_adj: plan.oom_score_adj,
        identity: host_identity(context)?,
        work_dir: plan.work_dir.as_ref().map_or_else(|| task_dir.clone(), PathBuf::from),
        is_terminal: stdio.is_terminal,
    };
    let denied = |name: &str| plan.denied_env.iter().any(|pattern| glob::matches(pattern, name));
    let mut command = stead_sys::command::command(&program);
    command
        .arg0(&plan.command)
        .args(&plan.args)
        .env_clear()
        .envs(context.env.iter().filter(|(name, _)| !denied(name)))
        .stdin(stdio.stdin)
        .stdout(stdio.stdout)
        .stderr(stdio.stderr);
    set_pre_exec(&mut command, pre_exec);
    let child = command
        .spawn()
        .map_err(|error| format!("failed to execute `{}`: {error}", plan.command))?;
    i32::try_from(child.id()).map_err(|error| error.to_string())
}

#[expect(unsafe_code, reason = "pre_exec runs between fork and exec")]
fn set_pre_exec(command: &mut std::process::Command, pre_exec: PreExec) {
    // SAFETY: the caller is single-threaded, so the child is not limited to async-signal-safe
    // calls.
    unsafe { command.pre_exec(move || pre_exec.run()) };
}

/// Searches the task's `local` directory, the task directory and then PATH, as Nomad does.
pub(crate) fn find_program(command: &str, context: &TaskContext) -> Result<PathBuf, String> {
    let path = Path::new(command);
    if path.is_absolute() {
        return Ok(path.to_path_buf());
    }
    let in_task = [&context.dirs.local, &context.dirs.task];
    let search = context.env.get("PATH").map_or(DEFAULT_PATH, String::as_str);
    let in_path = search.split(':').filter(|dir| !dir.is_empty()).map(Path::new);
    in_task
        .into_iter()
        .map(PathBuf::as_path)
        .chain(in_path.filter(|_| !command.contains('/')))
        .map(|dir| dir.join(path))
        .find(|candidate| is_executable(candidate))
        .ok_or_else(|| {
            format!("command `{command}` not found in the task directory or in PATH ({search})")
        })
}

pub(crate) const DEFAULT_PATH: &str =
    "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

pub(crate) fn is_executable(path: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt as _;
    fs::metadata(path).is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
}
