//! Leads the DNS queries of tasks in the host's network to the agent.
//!
//! ```text
//! task ──► 127.53.x.y:53 ──┬─► the agent          table `dns-host-…`, deleted when the agent exits
//!                          ├─► an interim server  table `standby-dns-host-…`, between two agents
//!                          └─► refused            the task continues with its next resolver
//! ```
//!
//! `resolv.conf` has no port numbers. The address is redirected instead of bound, so that port 53
//! stays free for the operator's own DNS server. No program of the host uses the address.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};

use tokio::net::UdpSocket;

use super::nftables::Nftables;
use super::rules::{Chain, Expression as E, Hook, Map, Table};
use super::{actor, dns};

/// The process that serves the queries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Server {
    /// The agent, whose redirect has priority.
    Agent,
    /// The interim process.
    Standby,
}

/// An installed redirect. The kernel removes it when this value is dropped or the process exits.
#[derive(Debug)]
pub struct Redirect {
    _owner: Nftables,
}

/// Returns the resolver address of a node. It depends on `seed`, because agents may share a host.
pub fn nameserver(seed: u64) -> Ipv4Addr {
    let [x, y, ..] = seed.to_le_bytes();
    Ipv4Addr::new(127, 53, x, y.clamp(1, 254))
}

impl Server {
    /// Returns the address on which this process listens for the queries to `nameserver`.
    pub fn address(self, nameserver: Ipv4Addr, port: u16) -> SocketAddrV4 {
        let [_, _, x, y] = nameserver.octets();
        let network = if self == Self::Agent { 53 } else { 54 };
        SocketAddrV4::new(Ipv4Addr::new(127, network, x, y), port)
    }

    /// Redirects the queries to `nameserver` to [`Self::address`]. Fails without a change if they
    /// get no response, as behind a firewall.
    pub async fn redirect(self, nameserver: Ipv4Addr, port: u16) -> io::Result<Redirect> {
        let [_, _, x, y] = nameserver.octets();
        let (prefix, priority) = if self == Self::Agent { ("", -102) } else { ("standby-", -101) };
        let name = format!("{prefix}dns-host-{x}-{y}-stead");
        let target = *self.address(nameserver, port).ip();
        let elements = dns::redirect((nameserver, dns::PORT), (target, port));
        let maps: Vec<Map> = elements.iter().map(|element| element.map).collect();
        let rule =
            |map: &Map| vec![E::Family(map.family), E::Protocol(map.protocol), E::Redirect(*map)];
        let rules = maps.iter().map(rule).collect();
        let chain = Chain { name: "dns", hook: Hook::Output, priority, nat: true, rules };
        let table = Table { counters: Vec::new(), maps, chains: vec![chain] };
        let mut owner = Nftables::open(name.clone())?;
        owner.replace_owned(&name, &table, &elements)?;
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        socket.connect((nameserver, dns::PORT)).await?;
        if !actor::is_dns_answered(&socket).await {
            return Err(io::Error::other("queries do not arrive"));
        }
        Ok(Redirect { _owner: owner })
    }
}
