//! The shim's commands: `run` starts a task and supervises it, and `adopt` supervises a task whose
//! shim died.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::os::unix::net::UnixListener;
use std::path::Path;

use nix::sys::signal::{SigHandler, Signal, signal};
use nix::unistd::{dup2_stdin, dup2_stdout, setsid};
use stead_sys::clock::unix_nanos;

use super::relay::kill_children;
use super::state_files::{RunRecord, StartResult, StateDir, Task, Workload};
use super::streams::Streams;
use super::supervise::{Supervised, supervise};
use super::{attach, spawn, supervise};
use crate::cgroup::limits::Limits;
use crate::cgroup::{Cgroup, scope};
use crate::container::plan::{ContainerFlag, ContainerPlan};
use crate::container::runtime::{self, Stdio};
use crate::container::setup;
use crate::container::small_root::HostNamespace;
use crate::context::TaskContext;
use crate::error::failed_to;
use crate::process::{Process, ProcessId, become_subreaper, boot_id};
use crate::{fence, port_filter};

/// `__shim run`. A start failure is reported to the agent, not returned as an error.
pub(super) fn run(dir: &Path) -> io::Result<()> {
    detach()?;
    let state_dir = StateDir::new(dir);
    let _lock = state_dir.lock()?;
    let started = start(&state_dir);
    match started {
        Ok((mut supervised, listener)) => {
            send_result(&StartResult::Running(supervised.running.clone()))?;
            // A failed session must not affect the task.
            drop(listener.map(|listener| attach::serve(listener, &mut supervised)));
            supervise(supervised)
        }
        Err(reason) => {
            kill_children();
            send_result(&StartResult::Failed { reason })
        }
    }
}

/// `__shim adopt`. The task may be running or may have exited without a shim.
pub(super) fn adopt(dir: &Path) -> io::Result<()> {
    detach()?;
    let state_dir = StateDir::new(dir);
    let _lock = state_dir.lock()?;
    let task = state_dir.task()?;
    leave_agent_unit(&task);
    let previous = state_dir.running()?;
    // Open the FIFOs first: once the task exits, its buffered output survives only while one end is
    // open.
    let streams = Streams::reopen(&task.context);
    let cgroup = cgroup_of(&task)?;
    let process = Process::open(previous.task)?;
    let running = RunRecord { shim: own_id()?, ..previous };
    state_dir.write_running(&running)?;
    ignore_signals()?;
    send_result(&StartResult::Running(running.clone()))?;
    supervise(Supervised { state_dir, running, cgroup, streams, process, is_child: false })
}

fn start(state_dir: &StateDir) -> Result<(Supervised, Option<UnixListener>), String> {
    let task = state_dir.task().map_err(failed_to("read task.json"))?;
    leave_agent_unit(&task);
    let cgroup = cgroup_of(&task).map_err(failed_to("locate the cgroup"))?;
    let is_attached =
        matches!(&task.workload, Workload::Container(plan) if plan.has(ContainerFlag::Attach));
    let listener = is_attached.then(|| attach::listen(&task.context.dirs.state)).transpose();
    let listener = listener.map_err(failed_to("create the attach socket"))?;
    let started = start_in(&task, &cgroup, state_dir);
    if started.is_err() {
        // Undo the cgroup creation. The failed step has cleaned up after itself.
        drop(cgroup.kill());
        drop(cgroup.remove());
    }
    let (running, streams) = started?;
    let process = Process::open(running.task).map_err(failed_to("open the task's process"))?;
    ignore_signals().map_err(failed_to("set up the shim's signal handling"))?;
    let supervised = Supervised {
        state_dir: state_dir.clone(),
        running,
        cgroup,
        streams,
        process,
        is_child: true,
    };
    Ok((supervised, listener))
}

fn start_in(
    task: &Task,
    cgroup: &Cgroup,
    state_dir: &StateDir,
) -> Result<(RunRecord, Streams), String> {
    let context = &task.context;
    cgroup.create(&limits(task)).map_err(failed_to("create the cgroup"))?;
    port_filter::install(state_dir, cgroup).map_err(failed_to("filter the task's ports"))?;
    let mut streams = Streams::create(context).map_err(failed_to("open the output FIFOs"))?;
    fence::check(&context.alloc_id)?;
    let pid = port_filter::inherit(state_dir, cgroup, || match &task.workload {
        Workload::Process(plan) => {
            spawn::spawn(plan, context, cgroup, streams.take_output()?.into())
        }
        Workload::Container(plan) => start_container(plan, context, cgroup, &mut streams),
    })?;
    fence::check(&context.alloc_id)?;
    let running = RunRecord {
        task: ProcessId::from_pid(pid).map_err(failed_to("read the task's start time"))?,
        shim: own_id().map_err(failed_to("read the shim's start time"))?,
        boot_id: boot_id(),
        started_at: unix_nanos(),
    };
    state_dir.write_running(&running).map_err(failed_to("write run.json"))?;
    Ok((running, streams))
}

fn start_container(
    plan: &ContainerPlan,
    context: &TaskContext,
    cgroup: &Cgroup,
    streams: &mut Streams,
) -> Result<i32, String> {
    let host = HostNamespace::open().map_err(failed_to("open the host's mount namespace"))?;
    let bundle = setup::prepare(plan, context, cgroup)?;
    let output = streams.take_output()?;
    let stdio = if plan.has(ContainerFlag::Tty) {
        Stdio::Terminal(None)
    } else {
        let stdin = streams
            .input(plan.has(ContainerFlag::Interactive) || plan.has(ContainerFlag::Attach))
            .map_err(|error| format!("failed to open stdin: {error}"))?;
        Stdio::Files { stdin, stdout: output.stdout, stderr: output.stderr }
    };
    fence::check(&context.alloc_id)?;
    let started = runtime::start(bundle, plan, stdio, host)?;
    if let Some(terminal) = started.terminal {
        streams.read_terminal(terminal);
    }
    Ok(started.pid)
}

/// Moves this shim into the systemd scope of its task, if there is one.
fn leave_agent_unit(task: &Task) {
    // After a failure, `KillMode=process` in the agent's unit still protects the shim.
    drop(scope::move_shim(&task.context.cgroup_parent, 0));
}

fn limits(task: &Task) -> Limits {
    match &task.workload {
        Workload::Process(_) => Limits::from_resources(&task.context.resources),
        Workload::Container(plan) => setup::limits(plan, &task.context),
    }
}

pub(super) fn cgroup_of(task: &Task) -> io::Result<Cgroup> {
    let context = &task.context;
    Cgroup::new(&context.cgroup_parent, &context.alloc_id, &context.task)
}

fn own_id() -> io::Result<ProcessId> {
    ProcessId::from_pid(i32::try_from(std::process::id()).map_err(io::Error::other)?)
}

/// Detaches from the agent: starts a new session, closes inherited descriptors, and resets the
/// allocator settings, umask and signals.
#[expect(unsafe_code, reason = "close_range and mallopt have no safe wrappers")]
pub(super) fn detach() -> io::Result<()> {
    // Fails only for a process group leader, which is already detached.
    let _ = setsid();
    become_subreaper()?;
    let _ = nix::sys::prctl::set_name(c"stead-shim");
    // The agent passes only descriptors 0, 1 and 2. Any others were inherited by accident.
    //
    // SAFETY: nothing in this process owns a descriptor above 2 yet.
    unsafe { libc::close_range(3, libc::c_uint::MAX, 0) };
    // SAFETY: only sets an allocator parameter. One thread needs only one arena.
    unsafe { libc::mallopt(libc::M_ARENA_MAX, 1) };
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o022));
    // Tasks would inherit ignored signals: SIGPIPE from the Rust runtime, and SIGHUP under
    // nohup(1).
    let settable = |which: &Signal| ![Signal::SIGKILL, Signal::SIGSTOP].contains(which);
    Signal::iterator().filter(settable).try_for_each(|one| set_handler(one, SigHandler::SigDfl))
}

/// Ignores termination signals and routes SIGCHLD to a signalfd. Call only after starting the task,
/// which would inherit these settings.
pub(super) fn ignore_signals() -> io::Result<()> {
    for ignored in [Signal::SIGPIPE, Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP] {
        set_handler(ignored, SigHandler::SigIgn)?;
    }
    supervise::block_sigchld()?;
    stead_sys::daemon::release_free_memory();
    Ok(())
}

#[expect(unsafe_code, reason = "signal(2) is unsafe because it can install a handler")]
fn set_handler(which: Signal, handler: SigHandler) -> io::Result<()> {
    // SAFETY: only `SIG_DFL` and `SIG_IGN` are set, never a handler function.
    unsafe { signal(which, handler) }?;
    Ok(())
}

/// Sends the start result to the agent and closes the pipe.
fn send_result(result: &StartResult) -> io::Result<()> {
    let mut line = serde_json::to_vec(result).map_err(io::Error::other)?;
    line.push(b'\n');
    // The agent may have exited, which must not affect the task.
    let mut stdout = io::stdout().lock();
    drop(stdout.write_all(&line).and_then(|()| stdout.flush()));
    let null = OpenOptions::new().read(true).write(true).open("/dev/null")?;
    dup2_stdin(&null)?;
    dup2_stdout(&null)?;
    Ok(())
}
