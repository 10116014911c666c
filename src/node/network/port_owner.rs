//! Finds the process that has bound a port, using the socket tables in `/proc`.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;

use stead_sys::sort::Order as _;

use super::types::Protocol;

/// A process that has bound a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortOwner {
    /// Process name, as `ps` shows it.
    pub name: String,
    /// Process ID.
    pub pid: i32,
    /// The systemd unit it belongs to.
    pub unit: Option<String>,
}

/// Result of looking up a port's owner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PortOwnerInfo {
    /// The owning process was found.
    Process(PortOwner),
    /// No visible process owns the socket. It belongs to the kernel (NFS, for example) or to
    /// another PID namespace.
    Unseen,
}

impl PortOwnerInfo {
    /// Returns whether the owner is the current process.
    pub fn is_own(&self) -> bool {
        let own = i32::try_from(std::process::id()).ok();
        matches!(self, Self::Process(owner) if Some(owner.pid) == own)
    }
}

impl fmt::Display for PortOwnerInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Process(PortOwner { name, pid, unit: Some(unit) }) => {
                write!(f, "{name} (pid {pid}, {unit})")
            }
            Self::Process(PortOwner { name, pid, unit: None }) => write!(f, "{name} (pid {pid})"),
            Self::Unseen => f.write_str("an unknown process"),
        }
    }
}

/// Finds the process that prevents binding `port` on `address` in this thread's network namespace.
pub fn find(protocol: Protocol, address: IpAddr, port: u16) -> PortOwnerInfo {
    let tables: [&str; 2] = match protocol {
        Protocol::Tcp => ["tcp", "tcp6"],
        Protocol::Udp => ["udp", "udp6"],
    };
    let mut inodes = Vec::new();
    for table in tables {
        // `/proc/net` would be the main thread's namespace.
        let path = Path::new("/proc/thread-self/net").join(table);
        let text = std::fs::read_to_string(path).unwrap_or_default();
        inodes.extend(text.lines().filter_map(|line| {
            let row = Row::parse(line)?;
            row.conflicts_with(address, port).then_some(row)
        }));
    }
    // A listener always conflicts and other sockets only sometimes, so try listeners first.
    inodes.order_by_key(|row| !row.listens);
    let found = inodes.iter().find_map(|row| process_with(row.inode));
    found.map_or(PortOwnerInfo::Unseen, PortOwnerInfo::Process)
}

/// Returns the addresses and ports on which these processes listen in this thread's network namespace.
pub fn listening(protocol: Protocol, pids: &[u32]) -> Vec<(IpAddr, u16)> {
    let dirs = pids.iter().filter_map(|pid| std::fs::read_dir(format!("/proc/{pid}/fd")).ok());
    let open: BTreeSet<_> =
        dirs.flatten().flatten().filter_map(|file| std::fs::read_link(file.path()).ok()).collect();
    let is_open = |row: &Row| open.contains(Path::new(&format!("socket:[{}]", row.inode)));
    listeners(protocol).into_iter().filter(is_open).map(|row| (row.address, row.port)).collect()
}

/// Returns each listening TCP socket or unconnected UDP socket.
pub(crate) fn listeners(protocol: Protocol) -> Vec<Row> {
    let state = match protocol {
        Protocol::Tcp => "0A",
        Protocol::Udp => "07",
    };
    let mut found = Vec::new();
    for family in ["", "6"] {
        let path = format!("/proc/thread-self/net/{protocol}{family}");
        let text = std::fs::read_to_string(path).unwrap_or_default();
        let lines = text.lines().filter(|line| line.split_whitespace().nth(3) == Some(state));
        found.extend(lines.filter_map(Row::parse));
    }
    found
}

/// A row of `/proc/net/{tcp,udp}{,6}` (see `proc_net_tcp.txt` in the kernel documentation).
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) address: IpAddr,
    pub(crate) port: u16,
    pub(crate) listens: bool,
    pub(crate) inode: u64,
}

impl Row {
    pub(crate) fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split_whitespace();
        let (address, port) = fields.nth(1)?.split_once(':')?;
        let state = fields.nth(1)?;
        let inode = fields.nth(5)?.parse().ok()?;
        let address = parse_address(address)?;
        Some(Self {
            address,
            port: u16::from_str_radix(port, 16).ok()?,
            listens: state == "0A",
            inode,
        })
    }

    fn conflicts_with(&self, address: IpAddr, port: u16) -> bool {
        let is_wildcard = |a: IpAddr| a.is_unspecified();
        // `::` also covers IPv4 unless `IPV6_V6ONLY` is set, which the table does not show.
        let same = self.address == address
            || (is_wildcard(self.address) && (self.address.is_ipv6() || address.is_ipv4()))
            || (is_wildcard(address) && (address.is_ipv6() || self.address.is_ipv4()));
        self.port == port && self.inode != 0 && same
    }
}

/// Parses an address printed as 32-bit hexadecimal words in host byte order.
fn parse_address(hex: &str) -> Option<IpAddr> {
    let word = |at: usize| u32::from_str_radix(hex.get(at..at + 8)?, 16).ok().map(u32::to_ne_bytes);
    match hex.len() {
        8 => Some(Ipv4Addr::from(word(0)?).into()),
        32 => {
            let words = [word(0)?, word(8)?, word(16)?, word(24)?];
            let bytes: [u8; 16] = words.concat().try_into().ok()?;
            let v6 = Ipv6Addr::from(bytes);
            Some(v6.to_ipv4_mapped().map_or_else(|| v6.into(), IpAddr::V4))
        }
        _ => None,
    }
}

fn process_with(inode: u64) -> Option<PortOwner> {
    let socket_link = format!("socket:[{inode}]");
    let processes = std::fs::read_dir("/proc").ok()?.flatten();
    let mut pids = processes.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    let pid = pids.find(|pid| {
        let Ok(files) = std::fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
        files.flatten().any(|file| {
            std::fs::read_link(file.path())
                .is_ok_and(|link| link.as_os_str() == socket_link.as_str())
        })
    })?;
    let name = std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    let groups = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
    Some(PortOwner { name: printable(name.trim_end()), pid, unit: unit(&groups) })
}

/// Replaces control characters, because a process chooses its own name.
fn printable(name: &str) -> String {
    name.chars().map(|c| if c.is_control() { '?' } else { c }).collect()
}

fn unit(groups: &str) -> Option<String> {
    let mut parts = groups.lines().flat_map(|line| line.split('/'));
    parts.rfind(|part| part.ends_with(".service")).map(printable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_the_table_is_read() {
        let line = "   0: 0100007F:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 2021 1 x";
        let row = Row::parse(line).unwrap();
        let address = IpAddr::from([127, 0, 0, 1]);
        assert_eq!(row, Row { address, port: 8080, listens: true, inode: 2021 });
        assert!(row.conflicts_with(IpAddr::from([0, 0, 0, 0]), 8080));
        assert!(!row.conflicts_with(IpAddr::from([10, 0, 0, 1]), 8080));
        assert_eq!(Row::parse("  sl  local_address rem_address   st"), None);
    }

    #[test]
    fn wildcard_ipv6_socket_conflicts_with_ipv4() {
        let zero = "0".repeat(32);
        let line = format!(" 0: {zero}:0050 {zero}:0000 0A 0:0 0:0 0 0 0 77 1");
        assert!(Row::parse(&line).unwrap().conflicts_with(IpAddr::from([10, 0, 0, 1]), 80));
    }

    #[test]
    fn the_unit_is_the_innermost_service() {
        let groups =
            "3:cpu:/\n1:name=systemd:/system.slice/nginx.service\n0::/system.slice/nginx.service";
        assert_eq!(unit(groups).as_deref(), Some("nginx.service"));
        assert_eq!(unit("0::/user.slice/session-1.scope"), None);
        assert_eq!(printable("a\u{1b}[31mb"), "a?[31mb");
    }
}
