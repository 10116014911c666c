//! The entry point of `stead __ingress`: detaches from the agent and drops privileges.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::ExitCode;

use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::sys::prctl;
use nix::sys::stat::Mode;
use nix::unistd::{Gid, Uid, chown, geteuid, setgid, setgroups, setsid, setuid};
use stead_sys::open_files;
use tokio::signal::unix::{SignalKind, signal};

use super::{Options, worker};
use crate::limits::Limits;

/// User and group of the proxy. Neither Debian nor systemd assigns this ID, and unlike `nobody` no
/// task has it by default.
pub const USER_ID: u32 = 65_521;
/// Descriptors per client connection: its own, one to an instance, and a share of the pools.
const FILES_PER_CONNECTION: u64 = 3;

/// Runs the proxy. The arguments are the path of the control socket, which is open as standard
/// input, and the identity of the binary.
pub fn main(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let Err(error) = run(arguments) else { return ExitCode::SUCCESS };
    writeln!(io::stderr(), "failed to run the ingress proxy: {error}").unwrap_or_default();
    ExitCode::FAILURE
}

fn run(mut arguments: impl Iterator<Item = OsString>) -> io::Result<()> {
    let (Some(socket), Some(build)) = (arguments.next(), arguments.next()) else {
        return Err(io::Error::other("only an agent can start it"));
    };
    let mut limits = Limits::default();
    let affordable = open_files::raise_limit()? / FILES_PER_CONNECTION;
    limits.connections = limits.connections.min(affordable.try_into().unwrap_or(usize::MAX));
    let options = Options {
        control: io::stdin().as_fd().try_clone_to_owned()?.into(),
        socket_file: open_socket_file(Path::new(&socket))?,
        build: build.to_string_lossy().into_owned(),
        log_dir: ".".into(),
        limits,
    };
    setsid()?;
    prctl::set_name(c"stead-ingress")?;
    // The agent's protection would let a flood of connections get the tasks killed instead.
    std::fs::write("/proc/self/oom_score_adj", "0").unwrap_or_default();
    drop_privileges()?;
    let runtime = worker::runtime()?;
    let result = runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        super::run(options, terminate.recv()).await
    });
    runtime.shutdown_background();
    result
}

pub(crate) fn open_socket_file(path: &Path) -> io::Result<File> {
    Ok(open(path, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty())?.into())
}

fn drop_privileges() -> io::Result<()> {
    if geteuid().is_root() {
        let (user, group) = (Uid::from_raw(USER_ID), Gid::from_raw(USER_ID));
        // `EINVAL` means a user namespace without this ID, whose root has no other user to become.
        // Other errors, as on a file system without owners, only affect the access log.
        if chown(".", Some(user), Some(group)) != Err(Errno::EINVAL) {
            setgroups(&[])?;
            setgid(group)?;
            setuid(user)?;
        }
    }
    // Keeps private keys out of core dumps.
    prctl::set_dumpable(false)?;
    Ok(prctl::set_no_new_privs()?)
}
