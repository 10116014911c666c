//! The final steps of a container process before it executes the task's program.
//!
//! The process loads the precompiled seccomp filter here, because libcontainer 0.7 does not apply
//! one to processes that join the container later. With `init`, this process stays as PID 1, runs
//! the program as its child, forwards signals and reaps orphans.

use libcontainer::workload::{Executor, ExecutorError, ExecutorValidationError};
use nix::errno::Errno;
use nix::sys::signal::{SigSet, SigmaskHow, sigprocmask};
use nix::unistd::{ForkResult, Pid, fork};
use oci_spec::runtime::Spec;

use super::entrypoint;
use crate::shim::wire::TerminalSize;

#[derive(Clone, Default)]
pub(super) struct ContainerExecutor {
    /// Stays as PID 1 and runs the program as a child.
    pub init: bool,
    /// Seccomp filter to load, if libcontainer has not applied one.
    pub filter: Option<Vec<u8>>,
    /// Terminal size, set before the program starts.
    pub size: Option<TerminalSize>,
}

impl Executor for ContainerExecutor {
    fn exec(&self, spec: &Spec) -> Result<(), ExecutorError> {
        if let Some(size) = self.size {
            set_size(size);
        }
        if let Some(filter) = &self.filter {
            super::seccomp_bpf::load(filter).map_err(|error| {
                ExecutorError::Other(format!("failed to load the seccomp filter: {error}"))
            })?;
        }
        if self.init { init(spec) } else { entrypoint::run(spec) }
    }

    fn validate(&self, spec: &Spec) -> Result<(), ExecutorValidationError> {
        entrypoint::find(spec).map(drop).map_err(ExecutorValidationError::ArgValidationError)
    }
}

#[expect(unsafe_code, reason = "TIOCSWINSZ is an ioctl")]
fn set_size(size: TerminalSize) {
    let size =
        libc::winsize { ws_row: size.height, ws_col: size.width, ws_xpixel: 0, ws_ypixel: 0 };
    // SAFETY: the kernel reads one struct. The call fails harmlessly if stdin is not a terminal.
    unsafe { libc::ioctl(0, libc::TIOCSWINSZ, &raw const size) };
}

#[expect(unsafe_code, reason = "fork(2)")]
fn init(spec: &Spec) -> Result<(), ExecutorError> {
    let failed = |errno: Errno| {
        ExecutorError::Other(format!("failed to start the container's init: {errno}"))
    };
    let mut before = SigSet::empty();
    sigprocmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::all()), Some(&mut before))
        .map_err(failed)?;
    // SAFETY: this process is single-threaded, so the child is not limited to async-signal-safe
    // calls.
    match unsafe { fork() }.map_err(failed)? {
        ForkResult::Child => {
            before.thread_set_mask().map_err(failed)?;
            entrypoint::run(spec)
        }
        ForkResult::Parent { child } => {
            set_process_title();
            // A long-lived init must not hold the runtime's descriptors.
            //
            // SAFETY: nothing in this process uses a descriptor above 2 from here on.
            unsafe { libc::close_range(3, libc::c_uint::MAX, 0) };
            let code = supervise(child);
            // SAFETY: exits without running the destructors of the runtime, which is no longer in
            // use.
            unsafe { libc::_exit(code) }
        }
    }
}

/// Sets the process name and command line to `init`. The original arguments would reveal host
/// paths.
#[expect(unsafe_code, reason = "a process can change its command line only by overwriting it")]
fn set_process_title() {
    // A failure is only cosmetic.
    let _ = nix::sys::prctl::set_name(c"init");
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let after = stat.rsplit_once(") ").map_or("", |(_, after)| after);
    // `arg_start` and `arg_end` are fields 48 and 49 in proc_pid_stat(5). Field 3 is the first
    // after the name.
    let mut addresses = after.split(' ').skip(45).filter_map(|field| field.parse::<usize>().ok());
    let (Some(start), Some(end)) = (addresses.next(), addresses.next()) else { return };
    if end <= start {
        return;
    }
    let arguments = std::ptr::with_exposed_provenance_mut::<u8>(start);
    // SAFETY: the kernel placed the arguments in this range at exec, they have not moved, and no
    // other thread exists to read them.
    let arguments = unsafe { std::slice::from_raw_parts_mut(arguments, end - start) };
    arguments.fill(0);
    arguments.iter_mut().zip(b"init").for_each(|(byte, letter)| *byte = *letter);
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
