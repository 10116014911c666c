//! Calls libcontainer to start a container or run an additional process in it. Must be called from
//! a single-threaded process.
//!
//! libcontainer's state and the bundle's `config.json` are in `memory/` under the task's state
//! directory. Its `delete` is never called: the driver removes the cgroup and the directory, and
//! the mounts disappear with the processes.

use std::error::Error;
use std::fs;
use std::io::{self, IoSliceMut};
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use libcontainer::container::builder::ContainerBuilder;
use libcontainer::syscall::syscall::SyscallType;
use nix::sys::socket::{ControlMessageOwned, MsgFlags, recvmsg};
use oci_spec::runtime::{Process, Spec};
use stead_sys::fs::listen_in;

use super::exec_options::Overrides;
use super::executor::{self, ContainerExecutor, Role};
use super::mount_mirror::MountMirror;
use super::plan::{ContainerFlag, ContainerPlan};
use super::setup::Bundle;
use super::small_root::HostNamespace;
use super::userns::{self, Namespace};
use crate::cgroup::Layout;
use crate::error::{error_chain, failed_to};
use crate::shim::state_files::{MEMORY_DIR, SECCOMP_FILTER_FILE, StateDir, write_private};
use crate::shim::wire::TerminalSize;

/// Text that libcontainer puts before an executor error, and after it when its cleanup fails
/// because the process is still exiting. The driver does that cleanup itself.
const EXECUTOR_ERROR_PREFIX: &str = "error in executing process : ";
const CLEANUP_ERROR_SEPARATOR: &str = ". error during cleanup: ";
/// Removed from other errors, because `exec` tasks are not containers to their users.
const CREATE_ERROR_PREFIX: &str = "failed to create container: ";

/// Formats a libcontainer error on one line. An executor error is returned without libcontainer's
/// wrapping.
fn describe_error(error: &(dyn Error + 'static)) -> String {
    let text = error_chain(error);
    let text = text.split_once(CLEANUP_ERROR_SEPARATOR).map_or(text.as_str(), |(reason, _)| reason);
    if let Some((_, reason)) = text.split_once(EXECUTOR_ERROR_PREFIX) {
        return reason.to_owned();
    }
    text.strip_prefix(CREATE_ERROR_PREFIX).unwrap_or(text).to_owned()
}

/// Adds the configured sysctls to the error, because libcontainer does not name the one that
/// failed.
fn with_sysctls(reason: String, plan: &ContainerPlan) -> String {
    if plan.sysctl.is_empty() || !(reason.contains("procfs") || reason.contains("sysctl")) {
        return reason;
    }
    let all: Vec<_> = plan.sysctl.iter().map(|(name, value)| format!("{name} = {value}")).collect();
    format!(
        "`sysctl`: the kernel rejected one of these settings in the container: {}: {reason}",
        all.join(", ")
    )
}

/// Container ID. It can be constant because each task has its own libcontainer root.
const ID: &str = "task";
/// libcontainer's root in the state directory: a symlink, or a directory up to 0.2.0.
const ROOT: &str = "oci";
/// libcontainer's state file, in `<root>/<id>/`.
const STATE_FILE: &str = "state.json";

/// Standard streams of a container process.
#[derive(Debug)]
pub(crate) enum Stdio {
    Files {
        stdin: OwnedFd,
        stdout: OwnedFd,
        stderr: OwnedFd,
    },
    /// A terminal, with its size if known.
    Terminal(Option<TerminalSize>),
}

/// A started container process. It is a child of the caller.
#[derive(Debug)]
pub(crate) struct Started {
    pub pid: i32,
    /// The PTY master, for [`Stdio::Terminal`].
    pub terminal: Option<OwnedFd>,
}

pub(super) fn write_config(dir: &Path, mut spec: Spec) -> io::Result<()> {
    executor::defer_setup(&mut spec);
    write_private(&dir.join(MEMORY_DIR).join("config.json"), &serde_json::to_vec(&spec)?)
}

fn read_config(dir: &Path) -> io::Result<Spec> {
    Ok(stead_sys::json::from_slice(&fs::read(dir.join(MEMORY_DIR).join("config.json"))?)?)
}

/// Returns the paths that libcontainer opens to start the container of `dir`.
fn bundle_paths(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let (spec, memory) = (read_config(dir)?, dir.join(MEMORY_DIR));
    let binds = spec.mounts().iter().flatten().filter(|it| it.typ().as_deref() == Some("bind"));
    let namespaces = spec.linux().iter().flat_map(|linux| linux.namespaces().iter().flatten());
    let mut paths: Vec<_> = Layout::detect()?.mounts().into_iter().map(Path::to_owned).collect();
    paths.extend([dir.to_owned(), fs::read_link(&memory).unwrap_or(memory)]);
    paths.extend(binds.filter_map(|bind| bind.source().clone()));
    paths.extend(namespaces.filter_map(|namespace| namespace.path().clone()));
    Ok(paths)
}

/// Reads the settings of the container's main process from its `config.json`.
fn read_main_process(dir: &Path) -> io::Result<Process> {
    read_config(dir)?
        .process()
        .clone()
        .ok_or_else(|| io::Error::other("config.json has no process"))
}

fn builder(
    dir: &Path,
    root: PathBuf,
    stdio: Stdio,
    executor: ContainerExecutor,
) -> Result<(ContainerBuilder, Option<UnixListener>), String> {
    let builder = ContainerBuilder::new(ID.to_owned(), SyscallType::default())
        .with_root_path(root)
        .map_err(|error| describe_error(&error))?
        .with_executor(executor);
    match stdio {
        Stdio::Files { stdin, stdout, stderr } => {
            Ok((builder.with_stdin(stdin).with_stdout(stdout).with_stderr(stderr), None))
        }
        Stdio::Terminal(_) => {
            let name = format!("console-{}.sock", std::process::id());
            let listener = fs::File::open(dir).and_then(|dir| listen_in(&dir, &name));
            let listener = listener
                .map_err(|error| format!("failed to create the console socket: {error}"))?;
            Ok((builder.with_console_socket(Some(dir.join(name))), Some(listener)))
        }
    }
}

/// Receives the PTY master that the container process sends over the console socket.
fn terminal(dir: &Path, listener: Option<UnixListener>) -> Result<Option<OwnedFd>, String> {
    let Some(listener) = listener else { return Ok(None) };
    let received =
        receive(&listener).map_err(|error| format!("failed to receive the terminal: {error}"));
    drop(fs::remove_file(dir.join(format!("console-{}.sock", std::process::id()))));
    received.map(Some)
}

#[expect(unsafe_code, reason = "takes ownership of a descriptor received with SCM_RIGHTS")]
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
            // SAFETY: the kernel created the descriptor for this message, and it has no other
            // owner.
            return Ok(unsafe { OwnedFd::from_raw_fd(*fd) });
        }
    }
    Err(io::Error::new(io::ErrorKind::InvalidData, "the message carried no descriptor"))
}

/// Creates an empty root for libcontainer in memory. It truncates and rewrites its state file during
/// a start, which on ext4 waits for the disk each time.
fn create_root(dir: &Path) -> io::Result<PathBuf> {
    let target = Path::new(MEMORY_DIR).join(ROOT);
    let root = dir.join(&target);
    // This fails if the state directory already has a container.
    std::os::unix::fs::symlink(target, dir.join(ROOT))?;
    // The tmpfs outlives the state directory of the previous run.
    if root.exists() {
        fs::remove_dir_all(&root)?;
    }
    fs::create_dir(&root).map(|()| root)
}

/// Creates and starts the container. The caller may be back in `host` afterwards.
pub(crate) fn start(
    bundle: Bundle,
    plan: &ContainerPlan,
    stdio: Stdio,
    host: Option<HostNamespace>,
) -> Result<Started, String> {
    // Other shims find a tmpfs volume in this one's namespace, and a mirror has recorded its table.
    let mut volumes = plan.named_volumes.iter().filter_map(|volume| volume.mount.as_ref());
    let must_stay = volumes.any(|mount| !mount.reaches_host())
        || MountMirror::open(&StateDir::new(&bundle.dir)).is_some();
    let Some(host) = host.filter(|_| !must_stay) else { return create(bundle, plan, stdio) };
    let paths = bundle_paths(&bundle.dir).map_err(failed_to("read config.json"))?;
    let root = bundle.dir.join("binds/small-root");
    host.run_reduced(&root, paths, || create(bundle, plan, stdio))
        .map_err(failed_to("change the shim's mount namespace"))?
}

fn create(bundle: Bundle, plan: &ContainerPlan, stdio: Stdio) -> Result<Started, String> {
    let dir = bundle.dir.as_path();
    let user_namespace = bundle.user_namespace.map(Rc::new);
    let executor = ContainerExecutor {
        root: plan.root,
        role: if plan.has(ContainerFlag::Init) { Role::Init } else { Role::Main },
        filter: filter(dir, plan)?,
        dev_mount: bundle.dev_mount.map(Rc::new),
        shared: bundle.shared.into(),
        user_namespace: user_namespace.clone(),
        work_dir: None,
    };
    let root = create_root(dir).map_err(failed_to("create the container's state"))?;
    let (builder, listener) = builder(dir, root, stdio, executor)?;
    let builder = builder.as_init(dir.join(MEMORY_DIR)).with_systemd(false).with_detach(true);
    let mut container = userns::as_file_owner(user_namespace.as_deref(), || {
        builder.build().map_err(|error| with_sysctls(describe_error(&error), plan))
    })?;
    let terminal = terminal(dir, listener)?;
    container.start().map_err(|error| describe_error(&error))?;
    let pid = container.pid().ok_or("the task has no process")?.as_raw();
    Ok(Started { pid, terminal })
}

/// Reads the container's seccomp filter. A missing filter is an error, so the process never runs
/// unconfined.
fn filter(dir: &Path, plan: &ContainerPlan) -> Result<Option<Vec<u8>>, String> {
    plan.has_seccomp()
        .then(|| fs::read(dir.join(SECCOMP_FILTER_FILE)))
        .transpose()
        .map_err(|error| format!("failed to read the seccomp filter: {error}"))
}

/// Runs `args` in the container of `dir`, with the main process's settings plus `env`.
pub(crate) fn exec(
    dir: &Path,
    plan: &ContainerPlan,
    args: &[String],
    env: impl Iterator<Item = (String, String)>,
    overrides: &Overrides,
    stdio: Stdio,
) -> Result<Started, String> {
    let failed = |error: io::Error| format!("failed to prepare the exec process: {error}");
    let mut main_process = read_main_process(dir).map_err(failed)?;
    let user_namespace = Namespace::of_running(plan, dir)?;
    overrides.apply(&mut main_process, user_namespace.as_ref())?;
    let process = dir.join(MEMORY_DIR).join(format!("process-{}.json", std::process::id()));
    let size = match stdio {
        Stdio::Terminal(size) => size,
        Stdio::Files { .. } => None,
    };
    let executor = ContainerExecutor {
        root: plan.root,
        role: Role::Exec(size),
        filter: filter(dir, plan)?,
        dev_mount: None,
        shared: Vec::new().into(),
        user_namespace: user_namespace.map(Rc::new),
        work_dir: overrides.work_dir.clone(),
    };
    let process_spec = exec_process(main_process, args, env, matches!(stdio, Stdio::Terminal(_)));
    let json = serde_json::to_vec(&process_spec).map_err(|error| failed(error.into()))?;
    write_private(&process, &json).map_err(failed)?;
    // Use a temporary root. libcontainer leaves a socket behind for each command, and a script
    // check would accumulate millions.
    let root = dir.join(MEMORY_DIR).join(format!("exec-{}", std::process::id()));
    let copied = fs::create_dir_all(root.join(ID)).and_then(|()| {
        fs::copy(dir.join(ROOT).join(ID).join(STATE_FILE), root.join(ID).join(STATE_FILE))
    });
    copied.map_err(failed)?;
    let (builder, listener) = builder(dir, root.clone(), stdio, executor)?;
    let builder = builder.as_tenant().with_sub_cgroup(overrides.sub_cgroup.clone());
    let built = builder.with_detach(true).with_process(Some(&process)).build();
    drop(fs::remove_file(&process));
    drop(fs::remove_dir_all(&root));
    let pid = built.map_err(|error| describe_error(&error))?.as_raw();
    Ok(Started { pid, terminal: terminal(dir, listener)? })
}

/// Derives the settings of an exec process from those of the main process.
fn exec_process(
    mut process: Process,
    args: &[String],
    added: impl Iterator<Item = (String, String)>,
    is_terminal: bool,
) -> Process {
    let env = process.env_mut().get_or_insert_default();
    for (name, value) in added {
        let prefix = format!("{name}=");
        env.retain(|entry| !entry.starts_with(&prefix));
        env.push(prefix + &value);
    }
    if is_terminal && !env.iter().any(|entry| entry.starts_with("TERM=")) {
        env.push("TERM=xterm".to_owned());
    }
    process.set_args(Some(args.to_vec())).set_terminal(Some(is_terminal));
    // The spec of a container that 0.1.0 started does not have them.
    executor::keep_setup_capabilities(&mut process);
    process
}
