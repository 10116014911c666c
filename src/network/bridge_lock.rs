//! ◇ One owner of a bridge and its table per network namespace.
//!
//! A second agent on the machine would take what the first one made for leftovers. So the owner listens on an
//! abstract socket named after the bridge: such names belong to a network namespace, and vanish with the process.

use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};

use nix::sys::socket::getsockopt;
use nix::sys::socket::sockopt::PeerCredentials;
use nix::unistd::geteuid;

/// Who owns the bridge.
#[derive(Debug)]
pub(crate) enum Claim {
    /// This room, as long as the value lives.
    Ours(#[expect(dead_code, reason = "kept for its name")] UnixListener),
    /// Nobody can: the name was taken by a process that has no right to it, and is ignored.
    Ignored,
    /// Another process.
    Theirs {
        /// Its id.
        pid: i32,
    },
}

/// ◆ Whether a process has `CAP_NET_ADMIN`, by its `status` (`proc_pid_status(5)`).
fn can_make_links(status: &str) -> bool {
    const NET_ADMIN: u32 = 12;
    let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let effective = effective.and_then(|hex| u64::from_str_radix(hex.trim(), 16).ok());
    effective.is_some_and(|set| set >> NET_ADMIN & 1 == 1)
}

/// Claims the bridge of this name in the calling thread's network namespace.
pub(crate) fn claim(bridge: &str) -> io::Result<Claim> {
    let address = SocketAddr::from_abstract_name(format!("stead-network:{bridge}"))?;
    // The owner may end between the two calls.
    for _ in 0..3 {
        match UnixListener::bind_addr(&address) {
            Ok(listener) => return Ok(Claim::Ours(listener)),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            Err(error) => return Err(error),
        }
        if let Ok(owner) = UnixStream::connect_addr(&address) {
            let owner = getsockopt(&owner, PeerCredentials)?;
            // Anybody can take a name, also a task that has the host's network. Who cannot make links does not own any.
            let is_owner = owner.uid() == 0 || owner.uid() == geteuid().as_raw();
            let status = match owner.pid() {
                // One of another PID namespace, which is not seen from here.
                0 => None,
                pid => match std::fs::read_to_string(format!("/proc/{pid}/status")) {
                    Ok(status) => Some(status),
                    // It has just ended.
                    Err(_) => continue,
                },
            };
            let may = is_owner && status.is_none_or(|status| can_make_links(&status));
            return Ok(if may { Claim::Theirs { pid: owner.pid() } } else { Claim::Ignored });
        }
    }
    Ok(Claim::Ignored)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_in_a_container_makes_no_links() {
        // Docker's capabilities, and all.
        let status = |set: &str| format!("Name:\tperl\nCapPrm:\t{set}\nCapEff:\t{set}\n");
        assert!(!can_make_links(&status("00000000a80425fb")));
        assert!(can_make_links(&status("000001ffffffffff")));
        assert!(!can_make_links(""));
    }
}
