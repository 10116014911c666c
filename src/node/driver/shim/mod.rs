//! The shim: one single-threaded process per task, between the agent and the task.
//!
//! libcontainer clones with raw clone3, allocates in the child, changes directory and writes to the
//! caller's own /proc entries. In a multi-threaded process that can deadlock, so the agent never
//! calls it. Instead it runs this same binary as `stead __shim …`, which `main()` dispatches before
//! any runtime exists. Shims are forked from one such process, the [`spawner`].
//!
//! ```text
//!  agent ──spawn──► shim run ──start──► task                (files in the state directory)
//!    │                │ reads task.json ◄────────────── written by the agent
//!    │◄──one line─────┤ writes run.json: PIDs with start times, boot ID
//!    │                │ drains stdout.fifo and stderr.fifo into rotated logs
//!    │                │ task exits: kills remaining processes, drains, counts OOM kills,
//!    │                │ writes exit.json (fsync), removes the cgroup
//!    │◄──pidfd────────┘ exits
//!
//!  shim killed: the agent finds no exit.json ──spawn──► shim adopt: resumes at "drains"
//! ```
//!
//! Apart from [`attach`], the shim has no socket. The agent signals the task through a pidfd, kills
//! it through its cgroup, runs commands in it through a separate helper process ([`exec`]), and
//! detects its exit through the shim's pidfd and `exit.json`. All of that works whether or not the
//! original shim or agent is alive. The shim does enforce the kill timeout of a stopping task
//! (`deadline.json`), because the agent may have exited by then.
//!
//! Output goes through FIFOs that the task also holds open for reading. Without a shim, the task
//! blocks on a full pipe instead of dying of SIGPIPE, and the next shim continues where the last
//! one stopped. The agent holds the FIFOs open too, so buffered output survives if the task and its
//! shim die together.
//!
//! The exit status is exact as long as the shim or the agent is alive. The agent is a subreaper, so
//! a killed shim's task becomes its child, and the zombie holds the status until the adopting shim
//! has read it. If both were gone, Linux 6.15 and later can still report it (see `process.rs`).
//! On older kernels it is recorded as unknown.

pub(crate) mod attach;
mod built_in;
mod diagnosis;
mod exec;
pub mod launch;
pub(crate) mod orphans;
mod processes;
mod relay;
mod run;
pub(crate) mod spawn;
mod spawner;
pub(crate) mod state_files;
pub(crate) mod streams;
mod supervise;
pub(crate) mod wire;

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use nix::sys::signal::{Signal, kill};

/// Entry point of the internal `stead __shim …` command. Takes the arguments after `__shim`.
///
/// Must be called before any thread is spawned.
#[must_use]
pub fn main(mut args: impl Iterator<Item = OsString>) -> ExitCode {
    let (verb, dir) = (args.next().unwrap_or_default(), args.next().map(PathBuf::from));
    let result = match (verb.to_str(), dir) {
        (Some("run"), Some(dir)) => run::run(&dir),
        (Some("adopt"), Some(dir)) => run::adopt(&dir),
        (Some("exec"), Some(dir)) => exec::exec(&dir),
        (Some("self-test"), None) => self_test(),
        (Some(crate::fence::VERB), Some(dir)) => run::detach()
            .and_then(|()| run::ignore_signals())
            .and_then(|()| crate::fence::watch(&dir)),
        (Some(spawner::VERB), Some(_)) => match spawner::serve() {
            Ok(Some(args)) => return main(args.into_iter()),
            other => other.map(drop),
        },
        _ => return ExitCode::from(64),
    };
    if result.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The program of `doctor`'s test container. AppArmor checks a signal to the sender like one to any
/// other process of the container.
fn self_test() -> io::Result<()> {
    let Err(errno) = kill(nix::unistd::getpid(), Signal::SIGCONT) else { return Ok(()) };
    writeln!(io::stderr(), "AppArmor or SELinux denies signals within a container: {errno}")?;
    Err(errno.into())
}
