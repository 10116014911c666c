//! Hands the standard streams of a container with the option `attach` to one session.
//!
//! Until the session connects, the shim neither reads the output nor reports the exit, so nothing is
//! lost. Output that the session does not take, because it disconnects or never comes, is logged.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixListener;
use std::path::Path;

use nix::poll::{PollFd, PollFlags, poll};
use stead_sys::fs::listen_in;

use super::relay::{Command, Relay, relay};
use super::supervise::Supervised;
use super::wire::{FrameHeader, FrameType};

/// Name of the socket in the state directory.
pub(crate) const SOCKET: &str = "attach.sock";
const CONNECT_TIMEOUT_MS: u16 = 60_000;

pub(super) fn listen(dir: &Path) -> io::Result<UnixListener> {
    listen_in(File::open(dir)?, SOCKET)
}

/// Returns when the container exits or the session ends. Closes the container's stdin.
pub(super) fn serve(listener: UnixListener, supervised: &mut Supervised) -> io::Result<()> {
    let stdin = supervised.streams.stdin_writer.take();
    let ready = poll(&mut [PollFd::new(listener.as_fd(), PollFlags::POLLIN)], CONNECT_TIMEOUT_MS);
    fs::remove_file(supervised.state_dir.path(SOCKET))?;
    if ready? == 0 {
        return Ok(());
    }
    let (mut socket, _) = listener.accept()?;
    drop(listener);
    let mut outputs = supervised.streams.pumps.iter().map(|pump| pump.fd().try_clone_to_owned());
    let stdout = outputs.next().ok_or(io::ErrorKind::NotFound)??;
    let (stderr, is_terminal) = (outputs.next().transpose()?, stdin.is_none());
    let stdin = stdin.map_or_else(|| stdout.try_clone(), Ok)?;
    let command = Command { pid: supervised.running.task.pid, stdin, stdout, stderr };
    socket.write_all(&FrameHeader::frame(FrameType::Started, &[]))?;
    relay(Relay::new(socket, command, is_terminal)?.attached())
}
