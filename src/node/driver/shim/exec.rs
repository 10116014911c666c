//! `__shim exec`: runs one command inside a task. Its stdin is a socket connected to the agent.
//!
//! This is a separate process because libcontainer must not run in the agent, and a hung command
//! must not block the task's shim. It exits with its command, and kills the command if the agent
//! disconnects.

use std::io::{self, Read as _, Write as _};
use std::os::fd::FromRawFd as _;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Stdio;

use nix::pty::{OpenptyResult, openpty};
use nix::unistd::{Uid, fchown};
use stead_sys::mount_table::fd_path;

use super::relay::{Command, Relay, kill_children, reap_all_children, relay, winsize};
use super::state_files::{StateDir, Task, Workload};
use super::wire::{ExecRequest, FrameHeader, FrameType, HelperRequest, TerminalSize};
use super::{built_in, run, spawn, streams};
use crate::cgroup::Cgroup;
use crate::container::exec_options::Overrides;
use crate::container::plan::{ContainerPlan, Root};
use crate::container::{offline, runtime};
use crate::error::failed_to;
use crate::plan::ProcessPlan;
use crate::process::Process;
use crate::{ExecOptions, Operation};

/// Terminal size when the request has none.
const DEFAULT_SIZE: TerminalSize = TerminalSize { width: 80, height: 24 };

#[expect(unsafe_code, reason = "takes ownership of the socket passed as stdin")]
pub(super) fn exec(dir: &Path) -> io::Result<()> {
    spawn::drop_oom_protection()?;
    run::detach()?;
    // SAFETY: the agent passed a socket as descriptor 0, and nothing else in this process uses it.
    let mut socket = unsafe { UnixStream::from_raw_fd(0) };
    let HelperRequest { operation, stopped } = read_request(&mut socket)?;
    if let Some(task @ Task { context, workload: Workload::Container(plan) }) = stopped.as_deref() {
        let (root, _lock) = match offline::mount_files(plan, context) {
            Ok(mounted) => mounted,
            Err(reason) => return refuse(socket, &reason),
        };
        let served = built_in::serve(&socket, task, &root, &operation);
        nix::mount::umount2(&root, nix::mount::MntFlags::MNT_DETACH)?;
        return served;
    }
    let (task, pid) = match open(dir, &operation) {
        Ok(found) => found,
        Err(reason) => return refuse(socket, &reason),
    };
    let Operation::Exec(request, options) = &operation else {
        return match built_in::open_running(&task, pid, &operation) {
            Ok(root) => built_in::serve(&socket, &task, &fd_path(&root), &operation),
            Err(reason) => refuse(socket, &reason),
        };
    };
    match start(dir, &task, pid, request, options) {
        Ok(_) if options.detach => leave_running(socket),
        // After an error the agent is gone. An orphaned command would keep running and block its
        // container from exiting.
        Ok(command) => serve(socket, command, request.tty).inspect_err(|_| kill_children()),
        Err(reason) => refuse(socket, &reason),
    }
}

fn refuse(mut socket: UnixStream, reason: &str) -> io::Result<()> {
    let sent = socket.write_all(&FrameHeader::frame(FrameType::Failed, reason.as_bytes()));
    drop(socket);
    kill_children();
    sent
}

/// Reports success, and stays only to reap the command.
fn leave_running(mut socket: UnixStream) -> io::Result<()> {
    run::ignore_signals()?;
    let exited = FrameHeader::frame(FrameType::Exited, &0_i32.to_le_bytes());
    let sent = socket.write_all(&[FrameHeader::frame(FrameType::Started, &[]), exited].concat());
    drop(socket);
    reap_all_children();
    sent
}

fn serve(mut socket: UnixStream, command: Command, tty: bool) -> io::Result<()> {
    // Ignore SIGPIPE first, so that a disconnected agent causes a write error instead.
    run::ignore_signals()?;
    socket.write_all(&FrameHeader::frame(FrameType::Started, &[]))?;
    relay(Relay::new(socket, command, tty)?)
}

fn read_request(socket: &mut UnixStream) -> io::Result<HelperRequest> {
    let mut head = [0; FrameHeader::SIZE];
    socket.read_exact(&mut head)?;
    let mut bytes = vec![0; FrameHeader::parse(head)?.length];
    socket.read_exact(&mut bytes)?;
    stead_sys::json::from_slice(&bytes).map_err(io::Error::other)
}

/// Returns the running task and the PID of its main process.
fn open(dir: &Path, operation: &Operation) -> Result<(Task, i32), String> {
    let state_dir = StateDir::new(dir);
    let task = state_dir.task().map_err(failed_to("read task.json"))?;
    let running = state_dir.running().map_err(|_| "the task is not running".to_owned())?;
    let process = Process::open(running.task).map_err(failed_to("open the task's process"))?;
    if !process.is_some_and(|process| process.is_alive()) {
        return Err("the task is not running".to_owned());
    }
    // Other tasks see the host's files, and the node restricts their users.
    let has_image = matches!(&task.workload, Workload::Container(plan) if plan.root == Root::Image);
    let is_plain = matches!(operation, Operation::Exec(_, it) if *it == ExecOptions::default());
    if !has_image && !is_plain {
        return Err("this operation needs a task with an image".to_owned());
    }
    Ok((task, running.task.pid))
}

fn start(
    dir: &Path,
    task: &Task,
    pid: i32,
    request: &ExecRequest,
    options: &ExecOptions,
) -> Result<Command, String> {
    let is_invalid = |(name, value): (&String, &String)| {
        name.is_empty() || name.contains(['=', '\0']) || value.contains('\0')
    };
    if request.env.iter().any(is_invalid) {
        return Err("invalid environment variable: expected NAME=VALUE".to_owned());
    }
    if request.command.iter().any(|word| word.contains('\0')) {
        return Err("a command argument contains a NUL byte".to_owned());
    }
    let cgroup = run::cgroup_of(task).map_err(failed_to("locate the cgroup"))?;
    crate::port_filter::inherit(&StateDir::new(dir), &cgroup, || match &task.workload {
        Workload::Process(plan) => exec_on_host(task, plan, &cgroup, request),
        Workload::Container(plan) => {
            let mut overrides = Overrides::resolve(options, plan, &task.context, pid)?;
            overrides.sub_cgroup = cgroup.descendant_with(pid);
            exec_in_container(dir, plan, request, &overrides, options.detach)
        }
    })
}

fn exec_on_host(
    task: &Task,
    plan: &ProcessPlan,
    cgroup: &Cgroup,
    request: &ExecRequest,
) -> Result<Command, String> {
    let (program, args) = request.command.split_first().ok_or("no command specified")?;
    let plan = ProcessPlan { command: program.clone(), args: args.to_vec(), ..plan.clone() };
    let mut context = task.context.clone();
    context.env.extend(request.env.clone());
    if request.tty {
        context.env.entry("TERM".to_owned()).or_insert_with(|| "xterm".to_owned());
    }
    let (stdio, helper_ends) = if request.tty { terminal(request.size) } else { pipes() }
        .map_err(failed_to("open the standard streams"))?;
    if request.tty
        && let Some(user) = spawn::host_identity(&context)?
    {
        // The terminal is in the host's `/dev/pts`, so only its owner may reopen it.
        fchown(&stdio.stdout, Some(Uid::from_raw(user.uid)), None)
            .map_err(|errno| failed_to("change the owner of the terminal")(errno.into()))?;
    }
    // The caller's error message already has this prefix.
    let pid = spawn::spawn(&plan, &context, cgroup, stdio)
        .map_err(|reason| reason.trim_start_matches("failed to execute ").to_owned())?;
    Ok(Command { pid, ..helper_ends })
}

fn exec_in_container(
    dir: &Path,
    container: &ContainerPlan,
    request: &ExecRequest,
    overrides: &Overrides,
    is_detached: bool,
) -> Result<Command, String> {
    if request.command.is_empty() {
        return Err("no command specified".to_owned());
    }
    let home = overrides.home.clone().map(|home| ("HOME".to_owned(), home));
    let env = home.into_iter().chain(request.env.clone());
    if request.tty && !is_detached {
        let terminal = runtime::Stdio::Terminal(Some(request.size.unwrap_or(DEFAULT_SIZE)));
        let started = runtime::exec(dir, container, &request.command, env, overrides, terminal)?;
        let stdout = started.terminal.ok_or("the command did not send a terminal")?;
        let stdin = stdout.try_clone().map_err(failed_to("open the standard streams"))?;
        return Ok(Command { pid: started.pid, stdin, stdout, stderr: None });
    }
    let ends =
        || if is_detached { Ok((streams::null()?, streams::null()?)) } else { streams::pipe() };
    let pipe = || ends().map_err(failed_to("open the standard streams"));
    let ((child_stdin, stdin), (stdout, child_stdout), (stderr, child_stderr)) =
        (pipe()?, pipe()?, pipe()?);
    let stdio =
        runtime::Stdio::Files { stdin: child_stdin, stdout: child_stdout, stderr: child_stderr };
    let started = runtime::exec(dir, container, &request.command, env, overrides, stdio)?;
    Ok(Command { pid: started.pid, stdin, stdout, stderr: Some(stderr) })
}

fn pipes() -> io::Result<(spawn::ChildStdio, Command)> {
    let pipe = streams::pipe;
    let ((child_stdin, stdin), (stdout, child_stdout), (stderr, child_stderr)) =
        (pipe()?, pipe()?, pipe()?);
    let stdio = spawn::ChildStdio {
        stdin: Stdio::from(child_stdin),
        stdout: child_stdout,
        stderr: child_stderr,
        is_terminal: false,
    };
    Ok((stdio, Command { pid: 0, stdin, stdout, stderr: Some(stderr) }))
}

fn terminal(size: Option<TerminalSize>) -> io::Result<(spawn::ChildStdio, Command)> {
    let OpenptyResult { master, slave } =
        openpty(Some(&winsize(size.unwrap_or(DEFAULT_SIZE))), None)?;
    for fd in [&master, &slave] {
        // openpty(3) does not set close-on-exec.
        nix::fcntl::fcntl(fd, nix::fcntl::FcntlArg::F_SETFD(nix::fcntl::FdFlag::FD_CLOEXEC))?;
    }
    let stdio = spawn::ChildStdio {
        stdin: Stdio::from(slave.try_clone()?),
        stdout: slave.try_clone()?,
        stderr: slave,
        is_terminal: true,
    };
    Ok((stdio, Command { pid: 0, stdin: master.try_clone()?, stdout: master, stderr: None }))
}
