//! Identifies the local process at the other end of a loopback TCP connection.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use tokio::net::TcpStream;

/// The peer and local addresses of a connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ConnAddrs {
    peer: SocketAddr,
    own: SocketAddr,
}

impl ConnAddrs {
    pub(crate) fn from_stream(stream: &TcpStream) -> Option<Self> {
        let (peer, own) = (stream.peer_addr().ok()?, stream.local_addr().ok()?);
        Some(Self { peer, own })
    }

    pub(crate) fn address(&self) -> IpAddr {
        self.peer.ip()
    }

    /// Returns whether the peer is root on this host, and not in a container that shares the host
    /// network. The socket's owner comes from `/proc/net/tcp`; see proc(5).
    pub(crate) fn is_root(&self) -> bool {
        if !self.peer.ip().is_loopback() {
            return false;
        }
        let file = if self.peer.is_ipv4() { "/proc/net/tcp" } else { "/proc/net/tcp6" };
        let table = std::fs::read_to_string(file).unwrap_or_default();
        let owner = owner(&table, self.peer, self.own);
        owner.is_some_and(|owner| owner.uid == 0 && is_open_in_own_pid_namespace(owner.inode))
    }
}

/// The owner and inode of a socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Owner {
    uid: u32,
    inode: u64,
}

/// Finds the socket with these addresses in a `/proc/net/tcp` table.
fn owner(table: &str, local: SocketAddr, remote: SocketAddr) -> Option<Owner> {
    let (local, remote) = (proc_address(local), proc_address(remote));
    table.lines().find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let is_match = fields.get(1..3)? == [local.as_str(), remote.as_str()];
        let owner = || {
            Some(Owner { uid: fields.get(7)?.parse().ok()?, inode: fields.get(9)?.parse().ok()? })
        };
        is_match.then(owner).flatten()
    })
}

/// Returns whether a process in this agent's PID namespace has the socket open.
fn is_open_in_own_pid_namespace(socket: u64) -> bool {
    let own = namespace(Path::new("/proc/self"));
    let name = PathBuf::from(format!("socket:[{socket}]"));
    let has_socket = |process: &Path| {
        let open = std::fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
        open.map(|entry| entry.path())
            .any(|path| std::fs::read_link(path).ok().as_ref() == Some(&name))
    };
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut processes = processes.map(|entry| entry.path()).filter(|path| has_socket(path));
    own.is_some() && processes.any(|process| namespace(&process) == own)
}

fn namespace(process: &Path) -> Option<PathBuf> {
    std::fs::read_link(process.join("ns/pid")).ok()
}

/// Formats an address as in `/proc/net/tcp`: 32-bit words in native byte order.
fn proc_address(address: SocketAddr) -> String {
    let word = |bytes: &[u8]| {
        let bytes = bytes.try_into().unwrap_or_default();
        format!("{:08X}", u32::from_ne_bytes(bytes))
    };
    let ip: String = match address {
        SocketAddr::V4(v4) => word(&v4.ip().octets()),
        SocketAddr::V6(v6) => v6.ip().octets().chunks(4).map(word).collect(),
    };
    format!("{ip}:{:04X}", address.port())
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn finds_the_owner_of_a_loopback_socket() {
        for (ip, file) in [("127.0.0.1:0", "/proc/net/tcp"), ("[::1]:0", "/proc/net/tcp6")] {
            let Ok(listener) = TcpListener::bind(ip) else { continue };
            let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (local, remote) = (stream.local_addr().unwrap(), stream.peer_addr().unwrap());
            let table = std::fs::read_to_string(file).unwrap();
            let own = nix::unistd::getuid().as_raw();
            let found = owner(&table, local, remote).unwrap();
            assert_eq!(found.uid, own, "{ip}");
            assert!(
                is_open_in_own_pid_namespace(found.inode)
                    && !is_open_in_own_pid_namespace(u64::MAX)
            );
            assert_eq!(owner(&table, local, local), None);
        }
    }
}
