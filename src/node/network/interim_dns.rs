//! Redirects tasks' DNS queries to an interim server while no agent runs.
//!
//! The interim process owns a table that ranks between the agent's and the main table (see
//! [`dns`]), so queries pass from one agent to that process and on to the next agent without a gap.

use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::nftables::Nftables;
use super::{NetworkConfig, actor, conntrack, dns, docker_bridge, netns, rules};

/// Address of the interim server. It has the agent's port, which host firewalls already allow.
pub const ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// The bridge whose tasks the interim process serves.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Bridge {
    name: String,
    gateway: Ipv4Addr,
    netns_dir: PathBuf,
}

/// An installed redirect. The kernel removes it when this value is dropped or the process exits.
#[derive(Debug)]
pub struct Redirect {
    _owner: Nftables,
}

impl Bridge {
    /// Returns the bridge of `config`.
    pub fn of(config: &NetworkConfig) -> Self {
        let gateway = config.settings.subnet_v4.gateway();
        Self { name: config.bridge.clone(), gateway, netns_dir: config.netns_dir() }
    }

    /// Redirects queries to the server on [`ADDRESS`] and `port`. Fails without a change if that
    /// server does not respond to a query from a task's namespace, as behind a host firewall.
    pub async fn redirect(&self, port: u16) -> io::Result<Redirect> {
        let name = format!("standby-{}", dns::own_table_name(&self.name));
        let mut table = dns::own_table(&self.name);
        for chain in &mut table.chains {
            chain.priority += 1;
        }
        let mut nftables = Nftables::open(name.clone())?;
        let from = |own: u16| dns::redirect((self.gateway, own), (ADDRESS, port));
        nftables.replace_owned(&name, &table, &from(rules::PROBE_PORT))?;
        if !actor::is_dns_answered(&self.probe_socket()?).await {
            return Err(io::Error::other("queries from tasks do not arrive"));
        }
        let mut elements = from(dns::PORT).to_vec();
        // The agent still runs, and its table shows whether it serves Docker's bridge address.
        let of_agent = Nftables::open(docker_bridge::dns_table_name(&self.name))?.redirects()?;
        if of_agent.iter().any(|element| element.address == Some(docker_bridge::ADDRESS.into())) {
            elements.extend(dns::redirect((docker_bridge::ADDRESS, dns::PORT), (ADDRESS, port)));
        }
        nftables.replace_owned(&name, &table, &elements)?;
        Ok(Redirect { _owner: nftables })
    }

    /// Returns a socket in the first namespace that has a route to the gateway.
    fn probe_socket(&self) -> io::Result<tokio::net::UdpSocket> {
        let gateway = self.gateway;
        let connect = |name: &String| {
            netns::inside(netns::open(&netns::path(&self.netns_dir, name))?, move || {
                let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
                socket.connect((gateway, rules::PROBE_PORT))?;
                socket.set_nonblocking(true)?;
                Ok(socket)
            })
        };
        let found = netns::names(&self.netns_dir)?.iter().find_map(|name| connect(name).ok());
        found
            .ok_or_else(|| io::Error::other("no task uses the bridge"))
            .and_then(tokio::net::UdpSocket::from_std)
    }
}

/// Deletes the conntrack entries of DNS flows. A client that reuses its source port would otherwise
/// keep sending to the previous server. Blocks for about 15 ms.
pub fn flush_flows() -> io::Result<()> {
    conntrack::flush_udp_flows(&[dns::PORT].into())
}
