//! Network requests from the client, and the plans derived from them.
//! Pure: no I/O, clock or randomness.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};

/// Network mode of an allocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// A network namespace with only a loopback interface.
    None,
    /// The host's namespace. Ports are checked for conflicts, and nothing is created.
    Host,
    /// A network namespace with a veth link to the bridge.
    Bridge,
}

/// Transport protocol of a published port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// TCP
    Tcp,
    /// UDP
    Udp,
}

impl std::fmt::Display for Protocol {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        })
    }
}

/// Protocols that a port is published for. Nomad's `port` block always publishes both.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocols {
    /// TCP only.
    Tcp,
    /// UDP only.
    Udp,
    /// TCP and UDP.
    #[default]
    Both,
}

impl Protocols {
    /// Returns the individual protocols.
    pub fn each(self) -> &'static [Protocol] {
        match self {
            Self::Tcp => &[Protocol::Tcp],
            Self::Udp => &[Protocol::Udp],
            Self::Both => &[Protocol::Tcp, Protocol::Udp],
        }
    }
}

/// A port that the scheduler assigned to the allocation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortRequest {
    /// Port label in the job file.
    pub label: String,
    /// Host address to publish on. The unspecified address of either family selects all addresses
    /// of both. An address in one of the [host networks](super::plan::Settings) selects all
    /// addresses of that network.
    pub host_ip: IpAddr,
    /// Host port. Never 0.
    pub host_port: u16,
    /// Port inside the allocation's namespace. 0 means the same as `host_port`.
    pub to: u16,
    /// Protocols to publish.
    #[serde(default)]
    pub protocols: Protocols,
}

/// The `dns` block.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Dns {
    /// Nameserver addresses.
    pub servers: Vec<String>,
    /// Search domains.
    pub searches: Vec<String>,
    /// Resolver options, such as `ndots:2`.
    pub options: Vec<String>,
}

/// The network that an allocation requires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkRequest {
    /// Allocation ID. The namespace and link names are derived from it.
    pub alloc_id: String,
    /// Network mode.
    pub mode: Mode,
    /// Hostname inside the namespace. `None` means the short allocation ID.
    pub hostname: Option<String>,
    /// The `dns` block, if any.
    pub dns: Option<Dns>,
    /// Ports, with their host side already assigned.
    pub ports: Vec<PortRequest>,
}

/// Current host addresses of an allocation's ports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortBindings {
    /// Allocation ID.
    pub alloc_id: String,
    /// Port label and host address pairs.
    pub ports: Vec<(String, IpAddr)>,
}

/// Host addresses that a port is published on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BindScope {
    /// All addresses of both families.
    Every,
    /// Only the listed addresses.
    At(Vec<IpAddr>),
}

/// A fully resolved port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedPort {
    /// Port label in the job file.
    pub label: String,
    /// Host addresses that it is published on.
    pub scope: BindScope,
    /// Host port.
    pub host_port: u16,
    /// Port inside the namespace.
    pub to: u16,
    /// Protocols to publish.
    pub protocols: Protocols,
}

/// An IPv4 address in the bridge's subnet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Address4 {
    /// The allocation's address.
    pub address: Ipv4Addr,
    /// Prefix length.
    pub prefix: u8,
    /// The bridge's address.
    pub gateway: Ipv4Addr,
}

/// An IPv6 address in the bridge's subnet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Address6 {
    /// The allocation's address.
    pub address: Ipv6Addr,
    /// Prefix length.
    pub prefix: u8,
    /// The bridge's address.
    pub gateway: Ipv6Addr,
}

/// An allocation's network mode, with all names and addresses resolved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "mode", rename_all = "lowercase")]
pub enum Attachment {
    /// Host networking.
    Host,
    /// A namespace with only a loopback interface.
    None {
        /// File name in the namespace directory.
        netns: String,
    },
    /// A namespace with a veth link to the bridge.
    Bridge {
        /// File name in the namespace directory.
        netns: String,
        /// Name of the veth pair's host end.
        veth: String,
        /// Leased offset in the subnets.
        offset: u32,
        /// IPv4 configuration.
        v4: Address4,
        /// IPv6 configuration, if the node has IPv6.
        v6: Option<Address6>,
    },
}

/// Everything that setup creates and teardown removes. The client persists it across restarts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkPlan {
    /// Allocation ID.
    pub alloc_id: String,
    /// Mode, names and addresses.
    pub attachment: Attachment,
    /// Hostname inside the namespace.
    pub hostname: String,
    /// The `dns` block.
    pub dns: Option<Dns>,
    /// Published ports in bridge mode, or the ports that the tasks bind themselves in host mode.
    pub ports: Vec<PlannedPort>,
}

impl NetworkPlan {
    /// Returns the namespace name, or `None` in host mode.
    pub fn netns(&self) -> Option<&str> {
        match &self.attachment {
            Attachment::Host => None,
            Attachment::None { netns } | Attachment::Bridge { netns, .. } => Some(netns),
        }
    }

    /// Returns the allocation's IPv4 address, in bridge mode.
    pub fn address(&self) -> Option<Ipv4Addr> {
        match &self.attachment {
            Attachment::Host | Attachment::None { .. } => None,
            Attachment::Bridge { v4, .. } => Some(v4.address),
        }
    }

    /// Returns the allocation's IPv6 address, in bridge mode on a node with IPv6.
    pub fn address_v6(&self) -> Option<Ipv6Addr> {
        match &self.attachment {
            Attachment::Host | Attachment::None { .. } => None,
            Attachment::Bridge { v6, .. } => v6.map(|v6| v6.address),
        }
    }
}
