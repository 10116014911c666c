//! The TCP sockets of a task, from procfs. They are found by inode, so that tasks in a shared
//! network namespace or in the host's are distinguished.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use stead_driver::TaskHandle;
use stead_sys::tasks::blocking;
use tokio::net::TcpStream;

const ESTABLISHED: &str = "01";
const LISTEN: &str = "0A";
const MAX_LISTENERS: usize = 256;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Sockets {
    pub listening: Vec<SocketAddr>,
    /// The source ports of the connections to those addresses.
    pub inbound: BTreeSet<u16>,
    /// The source ports of the task's other connections.
    pub outbound: BTreeSet<u16>,
}

pub(crate) async fn of(handle: TaskHandle) -> io::Result<Sockets> {
    blocking(move || {
        let Some(main) = handle.process().map(|it| it.pid) else { return Ok(Sockets::default()) };
        let mut inodes: BTreeSet<String> = inodes_of(main).collect();
        for pid in handle.stats().map_err(io::Error::other)?.pids {
            inodes.extend(inodes_of(pid));
        }
        let v4 = fs::read_to_string(format!("/proc/{main}/net/tcp"))?;
        // The table is missing without IPv6.
        let v6 = fs::read_to_string(format!("/proc/{main}/net/tcp6")).unwrap_or_default();
        Ok(classify(&(v4 + &v6), &inodes))
    })
    .await
}

/// Returns nothing for a process that has exited.
fn inodes_of(pid: impl std::fmt::Display) -> impl Iterator<Item = String> {
    fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().filter_map(|entry| {
        let target = fs::read_link(entry.ok()?.path()).ok()?;
        Some(target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.to_owned())
    })
}

/// Parses an address, which consists of 32-bit words in native byte order.
fn address(text: &str) -> Option<SocketAddr> {
    let (ip, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..ip.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(ip.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(bytes) {
        Ok(v4) => IpAddr::from(v4),
        Err(bytes) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    Some(SocketAddr::new(ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

fn classify(table: &str, inodes: &BTreeSet<String>) -> Sockets {
    let rows = |state: &'static str| {
        table.lines().filter_map(move |line| {
            let mut fields = line.split_whitespace();
            let (local, remote) = (fields.nth(1)?, fields.next()?);
            fields.next().filter(|it| *it == state)?;
            Some((address(local)?, address(remote)?, inodes.contains(fields.nth(5)?)))
        })
    };
    let own = rows(LISTEN).filter_map(|(local, _, is_own)| is_own.then_some(local));
    let own: BTreeSet<SocketAddr> = own.collect();
    let ports: BTreeSet<u16> = own.iter().map(SocketAddr::port).collect();
    let listening = own.into_iter().take(MAX_LISTENERS).collect();
    let mut sockets = Sockets { listening, ..Sockets::default() };
    for (local, remote, is_own) in rows(ESTABLISHED) {
        // A connection has no inode until it is accepted.
        if ports.contains(&local.port()) {
            sockets.inbound.insert(remote.port());
        } else if is_own {
            sockets.outbound.insert(local.port());
        }
    }
    sockets
}

/// Whether the listener at `address` accepts a connection in the task's network namespace.
pub(crate) async fn accepts(handle: &TaskHandle, address: SocketAddr) -> bool {
    let Some(process) = handle.process() else { return false };
    let netns = PathBuf::from(format!("/proc/{}/ns/net", process.pid));
    let is_on_host = fs::read_link(&netns).ok() == fs::read_link("/proc/self/ns/net").ok();
    let loopback = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];
    let hosts = match address.ip() {
        ip if !ip.is_unspecified() => vec![ip],
        IpAddr::V4(_) => loopback[..1].to_vec(),
        IpAddr::V6(_) => loopback.to_vec(),
    };
    for host in hosts {
        let target = SocketAddr::new(host, address.port());
        let connect = async {
            if is_on_host {
                return TcpStream::connect(target).await;
            }
            let socket = stead_network::cni::tcp_socket(netns.clone(), host.is_ipv4()).await?;
            socket.connect(target).await
        };
        if matches!(tokio::time::timeout(CONNECT_TIMEOUT, connect).await, Ok(Ok(_))) {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_ends_of_a_connection_have_the_same_source_port() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let target = listener.local_addr().unwrap();
        let client = std::net::TcpStream::connect(target).unwrap();
        let (_server, source) = listener.accept().unwrap();
        // A read can skip rows while other processes close sockets.
        let read = |_| fs::read_to_string("/proc/thread-self/net/tcp").unwrap();
        let table: String = (0..5).map(read).collect();
        let found = classify(&table, &inodes_of("self").collect());
        assert!(found.listening.contains(&target));
        assert!(found.inbound.contains(&source.port()) && found.outbound.contains(&source.port()));
        assert_eq!(classify(&table, &BTreeSet::new()), Sockets::default());
        drop(client);
    }
}
