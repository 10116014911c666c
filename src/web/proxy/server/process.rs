//! The entry point of `stead __ingress`: detaches from the agent and drops privileges.

use std::ffi::OsString;
use std::io;
use std::process::ExitCode;

use stead_sys::daemon::{self, Started};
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
    stead_sys::journal::error(&format!("failed to run the ingress proxy: {error}"));
    ExitCode::FAILURE
}

fn run(arguments: impl Iterator<Item = OsString>) -> io::Result<()> {
    let Started { control, socket_file, build } = Started::take(arguments)?;
    let mut limits = Limits::default();
    let affordable = open_files::raise_limit()? / FILES_PER_CONNECTION;
    limits.connections = limits.connections.min(affordable.try_into().unwrap_or(usize::MAX));
    let options = Options { control, socket_file, build, log_dir: ".".into(), limits };
    daemon::detach(c"stead-ingress")?;
    daemon::drop_privileges(USER_ID)?;
    let runtime = worker::runtime()?;
    let result = runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        super::run(options, terminate.recv()).await
    });
    runtime.shutdown_background();
    result
}
