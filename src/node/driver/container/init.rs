//! The built-in init of `init = true`. It stays as PID 1, runs the task's program as its child,
//! forwards signals and reaps orphans.
//!
//! It never calls exec, so it applies to itself the restrictions that exec applies to the program.

use std::fs::File;
use std::io::{self, Read as _};

use libcontainer::capabilities::drop_privileges;
use libcontainer::syscall::syscall::SyscallType;
use nix::fcntl::OFlag;
use nix::sys::signal::{SigSet, SigmaskHow, sigprocmask};
use nix::sys::statvfs::{FsFlags, statvfs};
use nix::unistd::{ForkResult, Pid, fork, geteuid, pipe2};
use oci_spec::runtime::{Capabilities, Process, Spec};

use super::plan::Root;
use super::{apparmor, entrypoint};

/// Runs the program, and exits with its exit code.
#[expect(unsafe_code, reason = "close_range(2) and _exit(2) have no safe wrappers")]
pub(super) fn run(spec: &Spec, root: Root) -> ! {
    // A long-lived init must not hold the runtime's descriptors.
    //
    // SAFETY: this function never returns, so their owners are never used or dropped.
    unsafe { libc::close_range(3, libc::c_uint::MAX, 0) };
    // The original arguments would reveal host paths. A failure is only cosmetic.
    drop(crate::process::set_title(c"init", &[]));
    let code = match start_program(spec, root) {
        Ok(program) => supervise(program),
        Err(error) => entrypoint::fail(&format!("failed to start the container's init: {error}")),
    };
    // SAFETY: exits without running the destructors of the runtime, which is no longer in use.
    unsafe { libc::_exit(code) }
}

#[expect(unsafe_code, reason = "fork(2)")]
fn start_program(spec: &Spec, root: Root) -> io::Result<Pid> {
    let mut before = SigSet::empty();
    sigprocmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::all()), Some(&mut before))?;
    // The program starts when init closes this pipe, so that it can use `/proc/1` at once.
    let (gate, release) = pipe2(OFlag::O_CLOEXEC)?;
    // SAFETY: this process is single-threaded, so the child is not limited to async-signal-safe
    // calls.
    match unsafe { fork() }? {
        ForkResult::Child => {
            drop(release);
            File::from(gate).read_to_end(&mut Vec::new())?;
            before.thread_set_mask()?;
            entrypoint::run(spec, root)
        }
        ForkResult::Parent { child } => {
            if let Some(process) = spec.process() {
                // After a failure, init stays inaccessible to the task and otherwise works.
                drop(open_to_task(process));
            }
            Ok(child)
        }
    }
}

/// Lets the task open `/proc/1/fd/1`, where cron jobs commonly write their output. The task can
/// then also trace init, so init first gives up everything that the task does not have.
fn open_to_task(process: &Process) -> io::Result<()> {
    // `/proc/1/exe` is the agent's binary, and must not be writable (CVE-2019-5736).
    if !statvfs("/proc/self/exe")?.flags().contains(FsFlags::ST_RDONLY) {
        return Err(io::Error::other("the binary is not on a read-only mount"));
    }
    if !geteuid().is_root() {
        let mut sets = process.capabilities().clone().ok_or(io::ErrorKind::InvalidInput)?;
        sets.set_effective(Some(Capabilities::new())).set_permitted(Some(Capabilities::new()));
        drop_privileges(&sets, SyscallType::Linux.create_syscall().as_ref())
            .map_err(io::Error::other)?;
    }
    if let Some(profile) = process.apparmor_profile() {
        apparmor::enter(profile)?;
    }
    Ok(nix::sys::prctl::set_dumpable(true)?)
}

/// Forwards signals to the program and reaps orphans until the program exits.
fn supervise(program: Pid) -> i32 {
    loop {
        match next_signal() {
            Some(libc::SIGCHLD) => {
                if let Some(code) = reap(program) {
                    return code;
                }
            }
            Some(signal) => forward_signal(program, signal),
            None => {}
        }
    }
}

#[expect(unsafe_code, reason = "nix does not support real-time signals")]
fn next_signal() -> Option<i32> {
    let mut signal = 0;
    // SAFETY: reads a valid signal set and writes one integer.
    let waited = unsafe { libc::sigwait(SigSet::all().as_ref(), &raw mut signal) };
    (waited == 0).then_some(signal)
}

#[expect(unsafe_code, reason = "nix does not support real-time signals")]
fn forward_signal(program: Pid, signal: i32) {
    // SAFETY: takes only integers. The result is ignored because the program may have exited.
    unsafe { libc::kill(program.as_raw(), signal) };
}

/// Reaps all zombie children. Returns the program's shell-style exit code if it has exited.
#[expect(unsafe_code, reason = "nix's waitpid reaps the child and then fails on real-time signals")]
fn reap(program: Pid) -> Option<i32> {
    loop {
        let mut status = 0;
        // SAFETY: writes one integer.
        let pid = unsafe { libc::waitpid(-1, &raw mut status, libc::WNOHANG) };
        if pid <= 0 {
            return None;
        }
        if pid == program.as_raw() && libc::WIFEXITED(status) {
            return Some(libc::WEXITSTATUS(status));
        }
        if pid == program.as_raw() && libc::WIFSIGNALED(status) {
            return Some(128 + libc::WTERMSIG(status));
        }
    }
}
