//! Turns a network request into a plan with all names, addresses and ports resolved.
//! Pure: no I/O, clock or randomness.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::ipam::{Pool, Subnet4, Subnet6};
use super::ports::Ports;
use super::types::{
    Attachment, BindScope, Mode, NetworkPlan, NetworkRequest, PlannedPort, PortBindings,
    PortRequest, Protocol,
};

/// Network settings from the node's configuration.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The bridge's IPv4 subnet.
    pub subnet_v4: Subnet4,
    /// The bridge's IPv6 subnet. `None` disables IPv6.
    pub subnet_v6: Option<Subnet6>,
    /// Groups of related addresses, such as the IPv4 and IPv6 addresses of one interface. A port
    /// published on one address is published on its whole group.
    pub host_networks: Vec<Vec<IpAddr>>,
}

/// Error from planning a network.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// The allocation ID is not usable as a file and link name.
    #[error("invalid alloc ID `{0}`: expected 1 to 64 letters, digits or `-`")]
    AllocId(String),
    /// The hostname is not valid for resolvers or `sethostname`.
    #[error(
        "invalid hostname `{0}`: expected dot-separated labels of letters, digits and `-`, at \
         most 63 characters"
    )]
    Hostname(String),
    /// The host port is 0.
    #[error("port `{0}`: the host port must not be 0")]
    PortZero(String),
    /// The request contains the same port twice.
    #[error("port `{label}`: {port}/{protocol} is requested twice")]
    PortTwice {
        /// Label of the second port.
        label: String,
        /// Host port.
        port: u16,
        /// TCP or UDP.
        protocol: Protocol,
    },
    /// Another allocation on this node publishes the port.
    #[error("port `{label}`: {port}/{protocol} is taken by alloc {owner}")]
    PortTaken {
        /// Port label in the job file.
        label: String,
        /// Host port.
        port: u16,
        /// TCP or UDP.
        protocol: Protocol,
        /// ID of the allocation that publishes it.
        owner: String,
    },
    /// The subnet has no free address.
    #[error("subnet {0} has no free addresses; hint: set a larger `bridge_network_subnet`")]
    SubnetFull(Subnet4),
}

/// Addresses and ports in use. The actor keeps them in sync with the active plans.
#[derive(Debug, Clone)]
pub struct Leases {
    /// Leased addresses.
    pub pool: Pool,
    /// Published ports.
    pub ports: Ports,
}

impl Leases {
    /// Creates an empty set of leases.
    pub fn new(settings: &Settings) -> Self {
        Self { pool: Pool::new(settings.subnet_v4, settings.subnet_v6), ports: Ports::default() }
    }

    /// Leases the address and ports of `plan`. Returns `false` without changes if the address is
    /// already leased or no longer in the subnet.
    pub fn take(&mut self, plan: &NetworkPlan) -> bool {
        if let Attachment::Bridge { offset, v4, v6, .. } = &plan.attachment
            && (self.pool.addresses(*offset) != (*v4, *v6) || !self.pool.take(*offset))
        {
            return false;
        }
        self.ports.claim(plan);
        true
    }

    /// Releases the address and ports of `plan`.
    pub fn release(&mut self, plan: &NetworkPlan) {
        if let Attachment::Bridge { offset, .. } = plan.attachment {
            self.pool.release(offset);
        }
        self.ports.release(&plan.alloc_id);
    }
}

/// Chooses the names, addresses and ports for `request`. Call [`Leases::take`] to lease them.
pub fn plan(
    request: &NetworkRequest,
    leases: &Leases,
    settings: &Settings,
) -> Result<NetworkPlan, PlanError> {
    let alloc_id = checked_id(&request.alloc_id)?;
    let hostname = match &request.hostname {
        Some(name) => checked_hostname(name)?,
        None => alloc_id.chars().take(8).collect(),
    };
    let attachment = match request.mode {
        Mode::Host => Attachment::Host,
        Mode::None => Attachment::None { netns: alloc_id.clone() },
        Mode::Bridge => {
            let offset = leases.pool.free().ok_or(PlanError::SubnetFull(settings.subnet_v4))?;
            let (v4, v6) = leases.pool.addresses(offset);
            Attachment::Bridge {
                netns: alloc_id.clone(),
                veth: veth_name(&alloc_id),
                offset,
                v4,
                v6,
            }
        }
    };
    let mut plan =
        NetworkPlan { alloc_id, attachment, hostname, dns: request.dns.clone(), ports: Vec::new() };
    // As in Nomad, mode `none` ignores ports because it has no link to carry them.
    if request.mode != Mode::None {
        let mut own = Ports::default();
        for port in &request.ports {
            let planned = planned_port(port, request.mode, [&own, &leases.ports], settings)?;
            check_conflicts(&planned, &own, &leases.ports)?;
            plan.ports.push(planned);
            own = Ports::default();
            own.claim(&plan);
        }
    }
    Ok(plan)
}

/// Resolves one more port for the bridged `plan`. The caller checks it against `leases`.
pub(crate) fn additional_port(
    port: &PortRequest,
    plan: &NetworkPlan,
    leases: &Leases,
    settings: &Settings,
) -> Result<PlannedPort, PlanError> {
    let mut own = Ports::default();
    own.claim(plan);
    planned_port(port, Mode::Bridge, [&own, &leases.ports], settings)
}

pub(crate) fn checked_id(id: &str) -> Result<String, PlanError> {
    let valid_shape = (1..=64).contains(&id.len()) && !id.starts_with('-');
    if valid_shape && id.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-') {
        Ok(id.to_owned())
    } else {
        Err(PlanError::AllocId(id.chars().take(80).collect()))
    }
}

fn checked_hostname(name: &str) -> Result<String, PlanError> {
    let label = |l: &str| {
        !l.is_empty()
            && l.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
            && !l.starts_with('-')
            && !l.ends_with('-')
    };
    // sethostname(2) accepts 64 bytes. One is left free for the NUL that some libcs need.
    if name.len() <= 63 && name.split('.').all(label) {
        Ok(name.to_owned())
    } else {
        Err(PlanError::Hostname(name.chars().take(80).collect()))
    }
}

/// Returns the name of the veth's host end: `vs` plus the first twelve characters of the ID without
/// dashes. That is 14 of the 15 characters allowed. The udev rules in `systemd/` match this
/// pattern.
pub(crate) fn veth_name(alloc_id: &str) -> String {
    let short = alloc_id.chars().filter(|c| *c != '-').take(12);
    std::iter::once('v').chain(std::iter::once('s')).chain(short).collect()
}

fn planned_port(
    port: &PortRequest,
    mode: Mode,
    taken: [&Ports; 2],
    settings: &Settings,
) -> Result<PlannedPort, PlanError> {
    if port.host_port == 0 {
        return Err(PlanError::PortZero(port.label.clone()));
    }
    let to = if port.to == 0 { port.host_port } else { port.to };
    let scope = match mode {
        Mode::Host if !port.host_ip.is_unspecified() => BindScope::At(vec![port.host_ip]),
        Mode::Host | Mode::None => BindScope::Every,
        Mode::Bridge => published_scope(port, taken, settings),
    };
    Ok(PlannedPort {
        label: port.label.clone(),
        scope,
        host_port: port.host_port,
        to,
        protocols: port.protocols,
    })
}

impl NetworkPlan {
    /// Splits the plan into one plan per port and address, so that each can be bound independently.
    pub fn each_address(&self) -> Vec<Self> {
        let mut each = Vec::new();
        for port in &self.ports {
            let scopes = match &port.scope {
                BindScope::At(addresses) => {
                    addresses.iter().map(|candidate| BindScope::At(vec![*candidate])).collect()
                }
                BindScope::Every => vec![BindScope::Every],
            };
            for scope in scopes {
                let port = PlannedPort { scope, ..port.clone() };
                each.push(Self { ports: vec![port], ..self.clone() });
            }
        }
        each
    }

    /// Stops publishing port `number` on a loopback `address`, if it is also published on another
    /// address. Returns whether anything changed.
    pub fn leave_loopback(&mut self, number: u16, address: IpAddr) -> bool {
        let mut changed = false;
        for port in self.ports.iter_mut().filter(|port| port.host_port == number) {
            let BindScope::At(addresses) = &mut port.scope else { continue };
            if address.is_loopback() && addresses.iter().any(|candidate| !candidate.is_loopback()) {
                let before = addresses.len();
                addresses.retain(|candidate| *candidate != address);
                changed |= addresses.len() < before;
            }
        }
        changed
    }

    /// Moves address-specific ports to the node's current addresses. Returns a plan with only the
    /// added addresses, or `None` if nothing changed.
    pub fn follow(&mut self, published: &PortBindings, settings: &Settings) -> Option<Self> {
        self.address()?;
        let (mut is_new, mut added) = (false, Vec::new());
        for port in &mut self.ports {
            let now = published.ports.iter().find(|(label, _)| *label == port.label);
            let (BindScope::At(before), Some((_, host_ip))) = (&port.scope, now) else { continue };
            if host_ip.is_unspecified() || stead_model::port_binding::address(&port.label).is_some()
            {
                continue;
            }
            let mut addresses = host_network_addresses(*host_ip, settings);
            // Keep the same loopback addresses, which exclude those that were in use at setup.
            let loopback = before.iter().filter(|address| address.is_loopback());
            for address in loopback {
                if !addresses.contains(address) {
                    addresses.push(*address);
                }
            }
            let fresh: Vec<IpAddr> =
                addresses.iter().filter(|address| !before.contains(address)).copied().collect();
            is_new |= addresses != *before;
            if !fresh.is_empty() {
                added.push(PlannedPort { scope: BindScope::At(fresh), ..port.clone() });
            }
            port.scope = BindScope::At(addresses);
        }
        is_new.then(|| Self { ports: added, ..self.clone() })
    }
}

/// Returns the addresses in the same host network as `host_ip`.
fn host_network_addresses(host_ip: IpAddr, settings: &Settings) -> Vec<IpAddr> {
    let network = settings.host_networks.iter().find(|network| network.contains(&host_ip));
    let mut addresses = network.cloned().unwrap_or_else(|| vec![host_ip]);
    if settings.subnet_v6.is_none() {
        addresses.retain(|address| address.is_ipv4() || *address == host_ip);
    }
    addresses
}

/// Returns the addresses to publish a bridge port on: its host network plus loopback, so that a
/// port reachable from the LAN is also reachable locally. Loopback is skipped if another allocation
/// already publishes the same port there.
fn published_scope(port: &PortRequest, taken: [&Ports; 2], settings: &Settings) -> BindScope {
    const LOOPBACK: [IpAddr; 2] =
        [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];
    if port.host_ip.is_unspecified() {
        return BindScope::Every;
    }
    if let Some(only) = stead_model::port_binding::address(&port.label) {
        return BindScope::At(vec![only]);
    }
    let mut addresses = host_network_addresses(port.host_ip, settings);
    for loopback in LOOPBACK {
        let loopback_scope = BindScope::At(vec![loopback]);
        let is_taken = port.protocols.each().iter().any(|protocol| {
            taken.iter().any(|t| t.owner(*protocol, port.host_port, &loopback_scope).is_some())
        });
        if !addresses.contains(&loopback) && (!is_taken || port.host_ip.is_loopback()) {
            addresses.push(loopback);
        }
    }
    if settings.subnet_v6.is_none() {
        addresses.retain(|address| address.is_ipv4() || *address == port.host_ip);
    }
    BindScope::At(addresses)
}

fn check_conflicts(port: &PlannedPort, own: &Ports, others: &Ports) -> Result<(), PlanError> {
    for protocol in port.protocols.each() {
        if own.owner(*protocol, port.host_port, &port.scope).is_some() {
            return Err(PlanError::PortTwice {
                label: port.label.clone(),
                port: port.host_port,
                protocol: *protocol,
            });
        }
        if let Some(owner) = others.owner(*protocol, port.host_port, &port.scope) {
            return Err(PlanError::PortTaken {
                label: port.label.clone(),
                port: port.host_port,
                protocol: *protocol,
                owner: owner.to_owned(),
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
