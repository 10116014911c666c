//! Works out who can reach a port, from the settings of its node.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::cni::{self, NetworkInfo};
use stead_model::exposure::{NodeExposure, Reach};
use stead_model::task_network::Bridging;
use stead_model::{NetworkResource, Port, TaskGroup};

use super::Node;

impl Node {
    /// Returns the node's port policy and addresses.
    pub fn exposure(&self) -> NodeExposure<'_> {
        let networks = &self.node_resources.node_networks;
        NodeExposure::new(&self.attributes, networks, |name| self.host_networks.contains_key(name))
    }

    /// Describes the reach of a port, given that of its host port. In a CNI network, the allocation
    /// also has an address of its own, and may have no host port.
    pub fn describe_reach(&self, reach: Reach, mode: &str, group: Option<&TaskGroup>) -> String {
        let Some(name) = cni::network_name(mode) else { return reach.to_string() };
        let Some(info) = NetworkInfo::from_attributes(&self.attributes, name) else {
            return format!("unknown (CNI network {name:?} is not defined)");
        };
        let own = if info.is_routed {
            format!("CNI network {name:?}")
        } else {
            format!("anyone who reaches CNI network {name:?} (not filtered)")
        };
        match (self.has_host_ports(mode, group), info.is_routed) {
            (true, _) => format!("{reach}, and {own}"),
            (false, true) => format!("{own}; no host port"),
            (false, false) => own,
        }
    }

    /// Returns false for a CNI network that does not map ports to the host.
    pub fn has_host_ports(&self, mode: &str, group: Option<&TaskGroup>) -> bool {
        cni::network_name(mode).is_none_or(|name| {
            let info = NetworkInfo::from_attributes(&self.attributes, name);
            info.is_some_and(|info| info.maps_ports) || group.is_some_and(cni::has_host_task)
        })
    }
}

/// Returns each published port, with its number if it is static.
pub fn published_ports<'a>(
    networks: impl Iterator<Item = &'a NetworkResource>,
) -> Vec<(&'a Port, Option<u16>)> {
    let mut ports = Vec::new();
    for network in networks.filter(|network| network.mode != "none") {
        let fixed = network.reserved_ports.iter();
        ports.extend(fixed.map(|port| (port, u16::try_from(port.value).ok())));
        ports.extend(network.dynamic_ports.iter().map(|port| (port, None)));
    }
    ports
}

/// Returns whether the node forwards the group's ports. Matters only for ports that are not
/// filtered. A node with such ports runs a mixed group in the host's network.
pub fn maps_ports(group: &TaskGroup) -> bool {
    matches!(group.bridging(), Bridging::All | Bridging::Partial)
        || (cni::network_name(group.network_mode()).is_some() && !cni::has_host_task(group))
}
