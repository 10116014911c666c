//! Ensures that only one agent per network namespace owns a bridge and its table.
//!
//! A second agent would treat the first one's links as orphans and remove them. The owner therefore
//! listens on an abstract socket named after the bridge. Such names are scoped to the network
//! namespace and are released when the process exits.

use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};

use nix::sys::socket::getsockopt;
use nix::sys::socket::sockopt::PeerCredentials;
use nix::unistd::geteuid;

/// Result of locking a bridge.
#[derive(Debug)]
pub(crate) enum BridgeLock {
    /// This process holds the lock until the value is dropped.
    Acquired(#[expect(dead_code, reason = "held only to keep the socket name bound")] UnixListener),
    /// An unprivileged process has bound the name. The agent proceeds without a lock.
    Ignored,
    /// Another agent holds the lock.
    HeldByOther { pid: i32 },
}

/// Returns whether a process has `CAP_NET_ADMIN`, given its `status` file (`proc_pid_status(5)`).
fn has_net_admin(status: &str) -> bool {
    const NET_ADMIN: u32 = 12;
    let effective = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    let effective = effective.and_then(|hex| u64::from_str_radix(hex.trim(), 16).ok());
    effective.is_some_and(|set| set >> NET_ADMIN & 1 == 1)
}

/// Locks the named bridge in the calling thread's network namespace.
pub(crate) fn acquire(bridge: &str) -> io::Result<BridgeLock> {
    let address = address(bridge)?;
    // Retry, because the owner can exit between the bind and the connect.
    for _ in 0..3 {
        match UnixListener::bind_addr(&address) {
            Ok(listener) => return Ok(BridgeLock::Acquired(listener)),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            Err(error) => return Err(error),
        }
        if let Some(lock) = holder(&address)? {
            return Ok(lock);
        }
    }
    Ok(BridgeLock::Ignored)
}

/// Returns whether an agent holds the lock.
pub(crate) fn is_held(bridge: &str) -> bool {
    let lock = address(bridge).and_then(|address| holder(&address));
    matches!(lock, Ok(Some(BridgeLock::HeldByOther { .. })))
}

fn address(bridge: &str) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("stead-network:{bridge}"))
}

/// Returns `None` if no process listens on `address`.
fn holder(address: &SocketAddr) -> io::Result<Option<BridgeLock>> {
    let Ok(owner) = UnixStream::connect_addr(address) else { return Ok(None) };
    let owner = getsockopt(&owner, PeerCredentials)?;
    // Any process can bind the name, including a task on the host network. Only one that can create
    // links counts as an owner.
    let is_owner = owner.uid() == 0 || owner.uid() == geteuid().as_raw();
    let status = match owner.pid() {
        // The peer is in another PID namespace.
        0 => None,
        pid => match std::fs::read_to_string(format!("/proc/{pid}/status")) {
            Ok(status) => Some(status),
            // The peer has just exited.
            Err(_) => return Ok(None),
        },
    };
    let is_privileged = is_owner && status.is_none_or(|status| has_net_admin(&status));
    Ok(Some(if is_privileged {
        BridgeLock::HeldByOther { pid: owner.pid() }
    } else {
        BridgeLock::Ignored
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_root_lacks_net_admin() {
        // Docker's default capabilities, then the full set.
        let status = |set: &str| format!("Name:\tperl\nCapPrm:\t{set}\nCapEff:\t{set}\n");
        assert!(!has_net_admin(&status("00000000a80425fb")));
        assert!(has_net_admin(&status("000001ffffffffff")));
        assert!(!has_net_admin(""));
    }
}
