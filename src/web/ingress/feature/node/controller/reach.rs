//! Selects the address at which one node's proxy dials an instance.
//!
//! An instance on the proxy's own node is dialled on the bridge. That avoids address translation,
//! and a static port, which two allocations share during a handover. An instance on another node is
//! dialled at its published port, because bridges are local to a node.
//!
//! Pure: no I/O, clock or randomness.

use std::net::{IpAddr, SocketAddr};

use stead_model::NodeId;
use stead_routes::table::{Backend, EntryPoint};

use crate::feature::feed::{HostPort, Placement};

/// The reason why a proxy does not dial an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unreachable {
    #[error("the service has no port; hint: set its `port`")]
    NoPort,
    #[error(
        "only its own node reaches it, because the port is not published; hint: declare the port \
         in the group's `network`"
    )]
    NotPublished,
    #[error("only its own node reaches it, because the address is a loopback address")]
    Loopback,
    #[error(
        "only its own node reaches it, because the address is in a network of that node; hint: \
         publish the port, in a CNI network with the `portmap` plugin"
    )]
    NodeLocal,
    #[error(
        "the ingress does not dial this address for a job; hint: remove the service's `address`, \
         and use a port of the group's `network`"
    )]
    Forbidden,
    #[error("the port is an entry point of the ingress itself; hint: use a port label")]
    Loop,
}

/// The node whose proxy dials.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Viewpoint<'a> {
    pub node: &'a NodeId,
    pub entry_points: &'a [EntryPoint],
    /// The addresses of the node's interfaces.
    pub addresses: &'a [IpAddr],
}

impl Viewpoint<'_> {
    /// Returns the backend for an instance that is registered as `backend`.
    pub(crate) fn reach(&self, backend: &Backend, at: &Placement) -> Result<Backend, Unreachable> {
        let (ip, port) = (backend.address.ip().to_canonical(), backend.address.port());
        let is_local = at.node == *self.node;
        let dial = |ip: IpAddr, port: u16| {
            Ok(Backend { address: SocketAddr::new(ip, port), alloc: backend.alloc.clone() })
        };
        if port == 0 {
            return Err(Unreachable::NoPort);
        }
        let is_inside = at.bridge.contains(&ip);
        if is_inside && is_local {
            return dial(ip, port);
        }
        if !is_inside && !ip.is_loopback() && at.unusable.contains(&(ip, self.node.clone())) {
            let is_mapped = |own: &&HostPort| own.to == Some(port) && !own.address.is_loopback();
            let own = at.ports.iter().find(is_mapped).filter(|_| at.cni.contains(&ip));
            return own.map_or(Err(Unreachable::NodeLocal), |own| dial(own.address, own.port));
        }
        // A published port also answers at the node's other addresses.
        let is_alias = is_local && self.addresses.contains(&ip);
        let published =
            at.ports.iter().find(|own| is_alias && own.port == port && own.to.is_some());
        let Some(own) = own_port(at, ip, port).or(published) else {
            if is_inside {
                return Err(Unreachable::NotPublished);
            }
            self.check_foreign(at, ip, port)?;
            return dial(ip, port);
        };
        let inside = at.bridge.first().zip(own.to).filter(|_| own.address.is_ipv4());
        match inside {
            Some((bridge, to)) if is_local => dial(*bridge, to),
            _ if !is_local && own.address.is_loopback() => Err(Unreachable::Loopback),
            _ => {
                // Connections must be counted for, and closed with, the allocation that gets them.
                let alloc = at.predecessor.as_ref().filter(|_| own.is_static);
                let alloc = alloc.unwrap_or(&backend.alloc).clone();
                Ok(Backend { address: SocketAddr::new(own.address, own.port), alloc })
            }
        }
    }

    /// Checks an address that is not allocated to the instance. A job must not publish what its
    /// tasks cannot reach themselves, such as the agent's API, or send the proxy to itself.
    fn check_foreign(&self, at: &Placement, ip: IpAddr, port: u16) -> Result<(), Unreachable> {
        let is_link_local = match ip {
            IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast() || ip.octets()[0] == 0,
            IpAddr::V6(ip) => ip.is_unicast_link_local() || ip.is_unspecified(),
        };
        let is_entry_point = self.entry_points.iter().any(|entry| entry.address.port() == port);
        let is_host = ip.is_loopback()
            || at.node_address == Some(ip)
            || self.addresses.contains(&ip)
            || self.entry_points.iter().any(|entry| entry.address.ip() == ip);
        if is_link_local || ip.is_multicast() || (is_host && !at.uses_host_network) {
            Err(Unreachable::Forbidden)
        } else if is_entry_point && is_host {
            Err(Unreachable::Loop)
        } else if ip.is_loopback() && at.node != *self.node {
            Err(Unreachable::Loopback)
        } else {
            Ok(())
        }
    }
}

/// Finds the allocated port that an address stands for. Traefik's `server.port` may pair the host's
/// address with the port inside the container.
fn own_port(at: &Placement, ip: IpAddr, port: u16) -> Option<&HostPort> {
    let on_host = at.ports.iter().find(|own| (own.address, own.port) == (ip, port));
    on_host.or_else(|| {
        let is_own = |own: &HostPort| own.address == ip || at.bridge.contains(&ip);
        at.ports.iter().find(|own| own.to == Some(port) && is_own(own))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn placement() -> Placement {
        let port = |port, to, is_static| HostPort {
            address: [10, 0, 0, 1].into(),
            port,
            to: Some(to),
            is_static,
            is_published: false,
            network: String::new(),
        };
        Placement {
            node: "a".into(),
            node_address: Some([10, 0, 0, 1].into()),
            bridge: vec![[172, 26, 64, 2].into()],
            ports: vec![port(20001, 3000, false), port(8080, 8000, true)],
            ..Placement::default()
        }
    }

    fn reach(from: &str, address: &str, at: &Placement) -> Result<String, Unreachable> {
        let entry_points = &stead_routes::Settings::default().entry_points;
        let backend = Backend { address: address.parse().unwrap(), alloc: "new".to_owned() };
        let addresses: &[IpAddr] = &[[172, 26, 64, 1].into()];
        let found =
            Viewpoint { node: &from.into(), entry_points, addresses }.reach(&backend, at)?;
        Ok(format!("{} {}", found.address, found.alloc))
    }

    #[test]
    fn own_node_dials_the_bridge_and_others_the_published_port() {
        let at = placement();
        for registered in ["10.0.0.1:20001", "172.26.64.2:3000", "10.0.0.1:3000"] {
            assert_eq!(reach("a", registered, &at).unwrap(), "172.26.64.2:3000 new");
            assert_eq!(reach("b", registered, &at).unwrap(), "10.0.0.1:20001 new");
        }
        assert_eq!(reach("a", "172.26.64.1:20001", &at).unwrap(), "172.26.64.2:3000 new");
        assert_eq!(reach("a", "172.26.64.2:9", &at).unwrap(), "172.26.64.2:9 new");
        assert_eq!(reach("b", "172.26.64.2:9", &at), Err(Unreachable::NotPublished));
        assert_eq!(reach("b", "192.168.1.5:443", &at).unwrap(), "192.168.1.5:443 new");
    }

    #[test]
    fn an_address_of_a_nodes_own_network_is_replaced_by_the_published_port() {
        let [own, foreign] = [2, 3].map(|last| IpAddr::from([10, 89, 0, last]));
        let unusable = [(own, "b".into()), (foreign, "b".into())].into();
        let at = Placement { bridge: Vec::new(), cni: vec![own], unusable, ..placement() };
        assert_eq!(reach("a", "10.89.0.2:3000", &at).unwrap(), "10.89.0.2:3000 new");
        assert_eq!(reach("b", "10.89.0.2:3000", &at).unwrap(), "10.0.0.1:20001 new");
        assert_eq!(reach("b", "10.89.0.2:9", &at), Err(Unreachable::NodeLocal));
        assert_eq!(reach("b", "10.89.0.3:3000", &at), Err(Unreachable::NodeLocal));
    }

    #[test]
    fn static_port_counts_for_the_predecessor_until_it_has_moved() {
        let at = Placement { predecessor: Some("old".to_owned()), ..placement() };
        assert_eq!(reach("b", "10.0.0.1:8080", &at).unwrap(), "10.0.0.1:8080 old");
        assert_eq!(reach("b", "10.0.0.1:20001", &at).unwrap(), "10.0.0.1:20001 new");
        assert_eq!(reach("a", "10.0.0.1:8080", &at).unwrap(), "172.26.64.2:8000 new");
    }

    #[test]
    fn a_job_cannot_publish_the_hosts_own_addresses() {
        let at = placement();
        let addresses = [
            "127.0.0.1:9",
            "[::1]:9",
            "[::ffff:127.0.0.1]:9",
            "0.0.0.0:9",
            "[::]:9",
            "169.254.1.1:9",
            "10.0.0.1:4646",
            "172.26.64.1:4646",
        ];
        for address in addresses {
            assert_eq!(reach("a", address, &at), Err(Unreachable::Forbidden), "{address}");
        }
        assert_eq!(reach("a", "10.0.0.1:0", &at), Err(Unreachable::NoPort));
        let on_host = Placement { uses_host_network: true, ..at };
        for address in ["10.0.0.1:443", "172.26.64.1:80", "127.0.0.1:80"] {
            assert_eq!(reach("a", address, &on_host), Err(Unreachable::Loop), "{address}");
        }
        assert_eq!(reach("a", "127.0.0.1:9", &on_host).unwrap(), "127.0.0.1:9 new");
        assert_eq!(reach("b", "127.0.0.1:9", &on_host), Err(Unreachable::Loopback));
    }
}
