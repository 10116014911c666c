//! Makes the standard streams of a container process usable, also when they are reopened as
//! `/dev/stdin`, `/dev/stdout` or `/dev/stderr`. Runs inside the container.
//!
//! The shim sets the mode of the pipes and FIFOs, which it creates.

use std::io;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};

use nix::fcntl::{OFlag, open};
use nix::sys::stat::{Mode, fchmod, fstat};
use nix::unistd::{Gid, dup2_stderr, dup2_stdin, dup2_stdout, fchown, geteuid};
use oci_spec::runtime::Process;

use super::executor::Role;
use crate::shim::wire::TerminalSize;

/// `root_group` is the host's ID of the container's group 0.
pub(super) fn prepare(process: &Process, role: Role, root_group: Gid) -> io::Result<()> {
    if process.terminal() != Some(true) {
        adopt(io::stdin().as_fd(), root_group, dup2_stdin)?;
        adopt(io::stdout().as_fd(), root_group, dup2_stdout)?;
        return adopt(io::stderr().as_fd(), root_group, dup2_stderr);
    }
    let mode = match role {
        Role::Main | Role::Init => 0o666,
        // Other users of the container must not read what the operator types.
        Role::Exec(_) => 0o622,
    };
    let terminal = io::stdin();
    fchown(terminal.as_fd(), Some(geteuid()), None)?;
    fchmod(terminal.as_fd(), Mode::from_bits_truncate(mode))?;
    if let Role::Exec(Some(size)) = role {
        set_size(size);
    }
    Ok(())
}

/// Gives a stream to the container, whose entrypoint may change its owner and mode.
fn adopt(
    stream: BorrowedFd<'_>,
    group: Gid,
    replace: fn(OwnedFd) -> nix::Result<()>,
) -> io::Result<()> {
    if fstat(stream)?.st_mode & libc::S_IFMT == libc::S_IFIFO {
        // As in runc, a file system that refuses the owner does not prevent the start.
        fchown(stream, Some(geteuid()), Some(group)).unwrap_or_default();
        return Ok(());
    }
    // Any other stream is `/dev/null`. It is the host's, or libcontainer 0.7 has reopened it
    // read-only, so that every write would fail with EBADF. A task can have replaced its own.
    let flags = OFlag::O_RDWR | OFlag::O_CLOEXEC | OFlag::O_NOFOLLOW | OFlag::O_NOCTTY;
    match open("/dev/null", flags, Mode::empty()) {
        Ok(null) if fstat(&null)?.st_rdev == fstat(stream)?.st_rdev => Ok(replace(null)?),
        Ok(_) | Err(_) => Ok(()),
    }
}

#[expect(unsafe_code, reason = "TIOCSWINSZ is an ioctl")]
fn set_size(size: TerminalSize) {
    let size =
        libc::winsize { ws_row: size.height, ws_col: size.width, ws_xpixel: 0, ws_ypixel: 0 };
    // SAFETY: the kernel reads one struct. The call fails harmlessly if stdin is not a terminal.
    unsafe { libc::ioctl(0, libc::TIOCSWINSZ, &raw const size) };
}
