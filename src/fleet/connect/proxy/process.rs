//! The entry point of `stead __connect`: detaches from the agent, starts the privileged child, and
//! drops privileges.

use std::ffi::OsString;
use std::io;
use std::os::fd::AsFd as _;
use std::process::ExitCode;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use stead_sys::daemon::{self, Started};
use stead_sys::{open_files, tasks};
use tokio::signal::unix::{SignalKind, signal};

use super::{server, sockets};

/// User and group of the proxy. Neither Debian nor systemd assigns this ID.
pub const USER_ID: u32 = 65_520;

/// Runs the proxy, or its child. The arguments follow the verb.
pub fn main(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let mut arguments = arguments.peekable();
    let is_child = arguments.peek().is_some_and(|word| word == sockets::ARGUMENT);
    let Err(error) = (if is_child { sockets::main() } else { run(arguments) }) else {
        return ExitCode::SUCCESS;
    };
    stead_sys::journal::error(&format!("failed to run the Connect proxy: {error}"));
    ExitCode::FAILURE
}

fn run(arguments: impl Iterator<Item = OsString>) -> io::Result<()> {
    let started = Started::take(arguments)?;
    open_files::raise_limit()?;
    daemon::detach(c"stead-connect")?;
    // The agent connects after it has moved this process to its scope, which the child inherits.
    let limit = PollTimeout::try_from(server::START_TIMEOUT).map_err(io::Error::other)?;
    poll(&mut [PollFd::new(started.control.as_fd(), PollFlags::POLLIN)], limit)?;
    let (mut child, channel) = sockets::spawn()?;
    daemon::drop_privileges(USER_ID)?;
    let runtime = tasks::runtime()?;
    let result = runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            result = server::run(started, channel) => result,
            _ = terminate.recv() => Ok(()),
        }
    });
    runtime.shutdown_background();
    // The child exits because its channel has closed.
    child.wait()?;
    result
}
