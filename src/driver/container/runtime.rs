//! ◇ libcontainer: create and start a container, run another process in it. Only ever called in a process with
//! one thread.
//!
//! Its state is in `oci/` of the task's state directory, the bundle's config.json in `memory/`. It is not asked to
//! delete: cgroup and directory are ours to remove, mounts go with the processes.

use std::error::Error;
use std::fs;
use std::io::{self, IoSliceMut};
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

use libcontainer::container::builder::ContainerBuilder;
use libcontainer::syscall::syscall::SyscallType;
use nix::sys::socket::{ControlMessageOwned, MsgFlags, recvmsg};
use serde_json::{Value, json};
use stead_sys::fs::listen_in;

use super::executor::Last;
use super::plan::{Confinement, ContainerPlan, Trait};
use crate::error::told;
use crate::shim::state_files::{MEMORY, write_private};

/// What libcontainer puts before the words of [`Last`] when that refuses to go on, and after them when the rest could
/// not be removed while it was still dying. That is ours to remove.
const REFUSED: &str = "error in executing process : ";
const REMOVED: &str = ". error during cleanup: ";

/// libcontainer's error on one line; what [`Last`] said is told as it said it.
fn plain(error: &(dyn Error + 'static)) -> String {
    let text = told(error);
    let text = text.split_once(REMOVED).map_or(text.as_str(), |(why, _)| why);
    text.split_once(REFUSED).map_or(text, |(_, why)| why).to_owned()
}

/// libcontainer names no setting of the kernel that it could not open or write.
fn with_sysctls(why: String, plan: &ContainerPlan) -> String {
    if plan.sysctl.is_empty() || !(why.contains("procfs") || why.contains("sysctl")) {
        return why;
    }
    let all: Vec<_> = plan.sysctl.iter().map(|(name, value)| format!("{name} = {value}")).collect();
    format!(
        "`sysctl`: the kernel does not take one of these in a container: {}: {why}",
        all.join(", ")
    )
}

/// Unique within its own root path, of which each task has one.
const ID: &str = "task";
/// What libcontainer knows of the container, in a directory of its id below the root path.
const STATE: &str = "state.json";
/// The container's seccomp filter, which the agent put there.
pub(crate) const FILTER: &str = "filter.bpf";

/// What a process in the container reads and writes.
#[derive(Debug)]
pub(crate) enum Stdio {
    Files {
        stdin: OwnedFd,
        stdout: OwnedFd,
        stderr: OwnedFd,
    },
    /// Columns and rows, when they are known.
    Terminal(Option<(u16, u16)>),
}

/// A process in the container, a child of the caller.
#[derive(Debug)]
pub(crate) struct Started {
    pub pid: i32,
    /// The master's side, for [`Stdio::Terminal`].
    pub terminal: Option<OwnedFd>,
}

pub(super) fn write_config(dir: &Path, config: &Value) -> io::Result<()> {
    write_private(&dir.join(MEMORY).join("config.json"), config.to_string().as_bytes())
}

fn builder(
    dir: &Path,
    root: PathBuf,
    stdio: Stdio,
    last: Last,
) -> Result<(ContainerBuilder, Option<UnixListener>), String> {
    let builder = ContainerBuilder::new(ID.to_owned(), SyscallType::default())
        .with_root_path(root)
        .map_err(|error| plain(&error))?
        .with_executor(last);
    match stdio {
        Stdio::Files { stdin, stdout, stderr } => {
            Ok((builder.with_stdin(stdin).with_stdout(stdout).with_stderr(stderr), None))
        }
        Stdio::Terminal(_) => {
            let name = format!("console-{}.sock", std::process::id());
            let listener = fs::File::open(dir).and_then(|dir| listen_in(&dir, &name));
            let listener = listener.map_err(|error| format!("open a console: {error}"))?;
            Ok((builder.with_console_socket(Some(dir.join(name))), Some(listener)))
        }
    }
}

/// The terminal that the container's process sent through the console socket.
fn terminal(dir: &Path, listener: Option<UnixListener>) -> Result<Option<OwnedFd>, String> {
    let Some(listener) = listener else { return Ok(None) };
    let received = receive(&listener).map_err(|error| format!("receive its terminal: {error}"));
    drop(fs::remove_file(dir.join(format!("console-{}.sock", std::process::id()))));
    received.map(Some)
}

#[expect(unsafe_code, reason = "a descriptor that came in a message is owned by nobody yet")]
fn receive(listener: &UnixListener) -> io::Result<OwnedFd> {
    let (stream, _) = listener.accept()?;
    let mut text = [0; 4096];
    let mut parts = [IoSliceMut::new(&mut text)];
    let mut space = nix::cmsg_space!(std::os::fd::RawFd);
    let flags = MsgFlags::MSG_CMSG_CLOEXEC;
    let message = recvmsg::<()>(stream.as_raw_fd(), &mut parts, Some(&mut space), flags)?;
    for control in message.cmsgs()? {
        if let ControlMessageOwned::ScmRights(fds) = control
            && let Some(fd) = fds.first()
        {
            // SAFETY: the kernel made it for this process with this message.
            return Ok(unsafe { OwnedFd::from_raw_fd(*fd) });
        }
    }
    Err(io::Error::new(io::ErrorKind::InvalidData, "no descriptor came"))
}

/// Creates and starts the container of the bundle in `dir`.
pub(crate) fn start(dir: &Path, plan: &ContainerPlan, stdio: Stdio) -> Result<Started, String> {
    let filter = match plan.confinement() {
        Confinement::None | Confinement::Early => None,
        Confinement::Late => Some(filter(dir)?),
    };
    let last = Last { init: plan.is(Trait::Init), filter, size: None };
    let (builder, listener) = builder(dir, dir.join("oci"), stdio, last)?;
    let mut container = builder
        .as_init(dir.join(MEMORY))
        .with_systemd(false)
        .with_detach(true)
        .build()
        .map_err(|error| with_sysctls(plain(&error), plan))?;
    let terminal = terminal(dir, listener)?;
    container.start().map_err(|error| plain(&error))?;
    let pid = container.pid().ok_or("the container has no process")?.as_raw();
    Ok(Started { pid, terminal })
}

/// The container's filter. Without it nothing is run.
fn filter(dir: &Path) -> Result<Vec<u8>, String> {
    fs::read(dir.join(FILTER)).map_err(|error| format!("read its seccomp filter: {error}"))
}

/// Runs `args` in the container of `dir`, as its own process is run, with `env` added.
pub(crate) fn exec(
    dir: &Path,
    plan: &ContainerPlan,
    args: &[String],
    env: impl Iterator<Item = (String, String)>,
    stdio: Stdio,
) -> Result<Started, String> {
    let failed = |error: io::Error| format!("prepare its process: {error}");
    let memory = dir.join(MEMORY);
    let bytes = fs::read(memory.join("config.json")).map_err(failed)?;
    let config: Value =
        serde_json::from_slice(&bytes).map_err(|error| failed(io::Error::other(error)))?;
    let process = memory.join(format!("process-{}.json", std::process::id()));
    let size = match stdio {
        Stdio::Terminal(size) => size,
        Stdio::Files { .. } => None,
    };
    let is_confined = plan.confinement() != Confinement::None;
    let filter = if is_confined { Some(filter(dir)?) } else { None };
    let last = Last { init: false, filter, size };
    let mut described = process_of(&config, args, env, matches!(stdio, Stdio::Terminal(_)));
    if is_confined {
        // Without it, setting the filter needs a capability that is gone by then.
        described["noNewPrivileges"] = json!(true);
    }
    write_private(&process, described.to_string().as_bytes()).map_err(failed)?;
    // libcontainer leaves a socket there with each command; a check that runs for months would leave millions.
    let root = dir.join(format!("exec-{}", std::process::id()));
    let copied = fs::create_dir_all(root.join(ID))
        .and_then(|()| fs::copy(dir.join("oci").join(ID).join(STATE), root.join(ID).join(STATE)));
    copied.map_err(failed)?;
    let (builder, listener) = builder(dir, root.clone(), stdio, last)?;
    let built = builder.as_tenant().with_detach(true).with_process(Some(&process)).build();
    drop(fs::remove_file(&process));
    drop(fs::remove_dir_all(&root));
    let pid = built.map_err(|error| plain(&error))?.as_raw();
    Ok(Started { pid, terminal: terminal(dir, listener)? })
}

fn process_of(
    config: &Value,
    args: &[String],
    added: impl Iterator<Item = (String, String)>,
    is_terminal: bool,
) -> Value {
    let mut process = config["process"].clone();
    let mut env: Vec<Value> = process["env"].as_array().cloned().unwrap_or_default();
    for (name, value) in added {
        env.retain(|entry| {
            !entry.as_str().is_some_and(|entry| entry.starts_with(&format!("{name}=")))
        });
        env.push(json!(format!("{name}={value}")));
    }
    let is_term = |entry: &Value| entry.as_str().is_some_and(|entry| entry.starts_with("TERM="));
    if is_terminal && !env.iter().any(is_term) {
        env.push(json!("TERM=xterm"));
    }
    process["env"] = Value::Array(env);
    process["args"] = json!(args);
    process["terminal"] = json!(is_terminal);
    process
}
