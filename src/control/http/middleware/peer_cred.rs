//! Identifies the local process at the other end of a loopback TCP connection.
//!
//! stead connects as root to addresses that jobs choose: for checks, artifacts, repositories and
//! published ports. No such connection counts as root's, whichever code has opened it.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use axum::http::Request;
use tokio::net::TcpStream;

use crate::forwarder::Hop;

/// Headers by which a reverse proxy on this host shows that it relays another caller's request.
const PROXY_HEADERS: [&str; 5] =
    ["forwarded", "via", "x-forwarded-for", "x-forwarded-host", "x-real-ip"];
/// Maximum number of ancestors of a process that are examined.
const MAX_ANCESTORS: usize = 256;

/// Returns whether the peer sends the request for another caller.
pub(crate) fn is_relayed<T>(request: &Request<T>) -> bool {
    request.extensions().get::<Hop>().is_some_and(|hop| *hop > Hop::First)
        || PROXY_HEADERS.iter().any(|name| request.headers().contains_key(*name))
}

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

    /// Returns whether the peer is a program that root runs on this host. The socket's owner comes
    /// from `/proc/net/tcp`; see proc(5).
    pub(crate) fn is_root(&self) -> bool {
        if !self.peer.ip().is_loopback() {
            return false;
        }
        let file = if self.peer.is_ipv4() { "/proc/net/tcp" } else { "/proc/net/tcp6" };
        let table = std::fs::read_to_string(file).unwrap_or_default();
        let owner = owner(&table, self.peer, self.own);
        let holders =
            owner.filter(|it| it.uid == 0).map(|it| holders(it.inode)).unwrap_or_default();
        !holders.is_empty() && holders.iter().all(|process| is_independent(process) == Some(true))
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

/// Returns the directories in `/proc` of the processes that have the socket open.
fn holders(socket: u64) -> Vec<PathBuf> {
    let name = PathBuf::from(format!("socket:[{socket}]"));
    let has_socket = |process: &Path| {
        let open = std::fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
        open.map(|entry| entry.path())
            .any(|path| std::fs::read_link(path).ok().as_ref() == Some(&name))
    };
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    processes.map(|entry| entry.path()).filter(|path| has_socket(path)).collect()
}

/// Returns whether a process is not an agent, was not started by stead, and is not in a container.
/// `None` if that cannot be determined.
fn is_independent(process: &Path) -> Option<bool> {
    let own = Path::new("/proc/self");
    let namespace = |process: &Path| std::fs::read_link(process.join("ns/pid")).ok();
    // This includes a second agent on the host, and Consul's, which runs the checks of jobs too.
    let arguments = std::fs::read(process.join("cmdline")).ok()?;
    let is_agent = arguments.split(|byte| *byte == 0).nth(1) == Some(b"agent");
    if is_agent || process == own || namespace(process)? != namespace(own)? {
        return Some(false);
    }
    let (stead, mut ancestor) = (program(own)?, process.to_owned());
    for _ in 0..MAX_ANCESTORS {
        let status = std::fs::read(ancestor.join("status")).ok()?;
        let status = String::from_utf8_lossy(&status);
        match status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim() {
            "0" => return Some(true),
            parent => ancestor = Path::new("/proc").join(parent),
        }
        if program(&ancestor).as_ref() == Some(&stead) {
            return Some(false);
        }
    }
    None
}

/// Returns the file name of a process's program. Shims outlive the file that an upgrade replaces.
fn program(process: &Path) -> Option<String> {
    let path = std::fs::read_link(process.join("exe")).ok()?;
    Some(path.file_name()?.to_string_lossy().trim_end_matches(" (deleted)").to_owned())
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
            assert!(holders(found.inode).contains(&PathBuf::from("/proc/self")));
            assert!(holders(u64::MAX).is_empty());
            assert!(!ConnAddrs { peer: local, own: remote }.is_root());
            assert_eq!(owner(&table, local, local), None);
        }
    }

    #[test]
    fn a_child_is_not_independent_but_the_parent_is() {
        let of = |pid: u32| is_independent(&Path::new("/proc").join(pid.to_string()));
        let mut child = stead_sys::command::command("sleep").arg("60").spawn().unwrap();
        let found = of(child.id());
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!((found, of(child.id())), (Some(false), None));
        assert_eq!(of(std::os::unix::process::parent_id()), Some(true));
    }
}
