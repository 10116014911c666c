//! ◇ The last steps of a process in the container before its program runs.
//!
//! Here it gets its seccomp filter, ready made ([`super::filter`]); libcontainer 0.7 would give none to a process that
//! joins the container later. And with `init`, the container's first process is this one, which runs the program as
//! its child, passes signals on and reaps.

use libcontainer::oci_spec::runtime::Spec;
use libcontainer::workload::{Executor, ExecutorError, ExecutorValidationError};
use nix::errno::Errno;
use nix::sys::signal::{SigSet, SigmaskHow, sigprocmask};
use nix::unistd::{ForkResult, Pid, fork};

use super::entrypoint;

#[derive(Clone, Default)]
pub(super) struct Last {
    /// This process stays and the program is its child.
    pub init: bool,
    /// A seccomp filter that libcontainer has not set.
    pub filter: Option<Vec<u8>>,
    /// Of the terminal, known to the program from its first moment. Columns and rows.
    pub size: Option<(u16, u16)>,
}

impl Executor for Last {
    fn exec(&self, spec: &Spec) -> Result<(), ExecutorError> {
        if let Some((columns, rows)) = self.size {
            set_size(columns, rows);
        }
        if let Some(filter) = &self.filter {
            super::seccomp_bpf::load(filter).map_err(|error| {
                ExecutorError::Other(format!("set its seccomp filter: {error}"))
            })?;
        }
        if self.init { init(spec) } else { entrypoint::run(spec) }
    }

    fn validate(&self, spec: &Spec) -> Result<(), ExecutorValidationError> {
        entrypoint::find(spec).map(drop).map_err(ExecutorValidationError::ArgValidationError)
    }
}

#[expect(unsafe_code, reason = "TIOCSWINSZ is an ioctl")]
fn set_size(columns: u16, rows: u16) {
    let size = libc::winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
    // SAFETY: the kernel reads one struct; a standard input that is no terminal refuses it.
    unsafe { libc::ioctl(0, libc::TIOCSWINSZ, &raw const size) };
}

#[expect(unsafe_code, reason = "fork(2)")]
fn init(spec: &Spec) -> Result<(), ExecutorError> {
    let failed =
        |errno: Errno| ExecutorError::Other(format!("become the container's init: {errno}"));
    let mut before = SigSet::empty();
    sigprocmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::all()), Some(&mut before))
        .map_err(failed)?;
    // SAFETY: this process has one thread, so the child may do all its parent may.
    match unsafe { fork() }.map_err(failed)? {
        ForkResult::Child => {
            before.thread_set_mask().map_err(failed)?;
            entrypoint::run(spec)
        }
        ForkResult::Parent { child } => {
            rename();
            // What the runtime still had open is not for a process that stays.
            // SAFETY: no object of this process uses a descriptor above 2 any more.
            unsafe { libc::close_range(3, libc::c_uint::MAX, 0) };
            let code = serve(child);
            // SAFETY: ends the process without running destructors of a runtime that is not in use.
            unsafe { libc::_exit(code) }
        }
    }
}

/// Is called `init` from now on. The arguments with which the runtime was started name places of the host.
#[expect(unsafe_code, reason = "a process has no other way to change its own arguments")]
fn rename() {
    // Costs nothing but a name.
    let _ = nix::sys::prctl::set_name(c"init");
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let after = stat.rsplit_once(") ").map_or("", |(_, after)| after);
    // `arg_start` and `arg_end` are the fields 48 and 49 of proc_pid_stat(5); the third comes after the name.
    let mut places = after.split(' ').skip(45).filter_map(|field| field.parse::<usize>().ok());
    let (Some(start), Some(end)) = (places.next(), places.next()) else { return };
    if end <= start {
        return;
    }
    let arguments = std::ptr::with_exposed_provenance_mut::<u8>(start);
    // SAFETY: the kernel put the arguments there when the program was started, nobody moved them, and no thread reads them now.
    let arguments = unsafe { std::slice::from_raw_parts_mut(arguments, end - start) };
    arguments.fill(0);
    arguments.iter_mut().zip(b"init").for_each(|(place, letter)| *place = *letter);
}

/// Passes signals on to the program and reaps orphans until the program ends.
fn serve(program: Pid) -> i32 {
    loop {
        match next_signal() {
            Some(libc::SIGCHLD) => {
                if let Some(code) = reap(program) {
                    return code;
                }
            }
            Some(signal) => pass_on(program, signal),
            None => {}
        }
    }
}

#[expect(unsafe_code, reason = "nix knows no real-time signals")]
fn next_signal() -> Option<i32> {
    let mut signal = 0;
    // SAFETY: reads a set and writes a number.
    let waited = unsafe { libc::sigwait(SigSet::all().as_ref(), &raw mut signal) };
    (waited == 0).then_some(signal)
}

#[expect(unsafe_code, reason = "nix knows no real-time signals")]
fn pass_on(program: Pid, signal: i32) {
    // SAFETY: takes two numbers. One that has ended needs no signal.
    unsafe { libc::kill(program.as_raw(), signal) };
}

/// Takes every dead child away. Returns how the program ended, if it has, as a shell says it.
#[expect(
    unsafe_code,
    reason = "waitpid of nix refuses real-time signals, after it took the child away"
)]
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
