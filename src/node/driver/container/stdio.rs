//! Makes the standard streams of a container process usable, also when they are reopened as
//! `/dev/stdin`, `/dev/stdout` or `/dev/stderr`. Runs inside the container.
//!
//! Pipes and FIFOs are prepared by the shim, which creates them.

use std::io;
use std::os::fd::AsFd as _;

use nix::fcntl::{FcntlArg, OFlag, fcntl, open};
use nix::sys::stat::{Mode, fchmod};
use nix::unistd::{dup2_stderr, dup2_stdout, fchown, geteuid};
use oci_spec::runtime::Process;

use super::executor::Role;
use crate::shim::wire::TerminalSize;

pub(super) fn prepare(process: &Process, role: Role) -> io::Result<()> {
    if process.terminal() != Some(true) {
        return make_null_writable();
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

/// With logs disabled, the output streams are `/dev/null`, which libcontainer 0.7 reopens
/// read-only. Every write would fail with EBADF.
fn make_null_writable() -> io::Result<()> {
    let flags = OFlag::from_bits_retain(fcntl(io::stdout().as_fd(), FcntlArg::F_GETFL)?);
    if flags & OFlag::O_ACCMODE == OFlag::O_RDONLY {
        let null = open("/dev/null", OFlag::O_RDWR | OFlag::O_CLOEXEC, Mode::empty())?;
        dup2_stdout(&null)?;
        dup2_stderr(&null)?;
    }
    Ok(())
}

#[expect(unsafe_code, reason = "TIOCSWINSZ is an ioctl")]
fn set_size(size: TerminalSize) {
    let size =
        libc::winsize { ws_row: size.height, ws_col: size.width, ws_xpixel: 0, ws_ypixel: 0 };
    // SAFETY: the kernel reads one struct. The call fails harmlessly if stdin is not a terminal.
    unsafe { libc::ioctl(0, libc::TIOCSWINSZ, &raw const size) };
}
