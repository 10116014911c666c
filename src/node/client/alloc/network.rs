//! Converts an allocation into a network request, and the resulting network into the status
//! reported to the servers. Pure: no I/O, clock or randomness.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use stead_model::allocation::{AllocNetworkStatus, TaskState};
use stead_model::exposure::{Audience, Filtering, NodeExposure, is_private, is_public};
use stead_model::network::DnsConfig;
use stead_model::resources::AllocatedPort;
use stead_model::task_network::Bridging;
use stead_model::{Allocation, NetworkResource, Node, TaskGroup, container, port_binding, project};
use stead_network::types::{Attachment, Dns, PortBindings};
use stead_network::{Mode, NetworkPlan, NetworkRequest, NetworkStatus, PortRequest, Protocols};

use crate::task::interpolate::Interpolator;

/// Invalid network settings of an allocation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The network mode is not supported.
    #[error("unsupported network mode `{0}`: expected `host`, `bridge` or `none`")]
    Mode(String),
    /// A port's host address is not an IP address.
    #[error("port `{label}`: host address `{host_ip}` is not an IP address")]
    HostIp {
        /// Label of the port.
        label: String,
        /// Address assigned by the scheduler.
        host_ip: String,
    },
}

/// Builds the network request for `alloc`.
pub fn request(
    alloc: &Allocation,
    interpolator: &Interpolator<'_>,
) -> Result<NetworkRequest, RequestError> {
    let group_network = group_network(alloc);
    let mode = match group_network.map(|network| network.mode.as_str()) {
        _ if is_bridged(alloc) => Mode::Bridge,
        None | Some("" | "host") => Mode::Host,
        Some("bridge") => Mode::Bridge,
        Some("none") => Mode::None,
        Some(other) => return Err(RequestError::Mode(other.to_owned())),
    };
    let hostname = group_network.map(|network| interpolator.fill(&network.hostname));
    let ports = &alloc.allocated_resources.shared.ports;
    // In host mode, tasks bind their own ports. A port with `ignore_collision` is shared, so it
    // cannot be reserved.
    let is_reserved = |port: &&AllocatedPort| mode != Mode::Host || !port.ignore_collision;
    let ports: Result<Vec<PortRequest>, RequestError> = ports
        .iter()
        .filter(is_reserved)
        .map(|port| {
            let host_ip = match port.host_ip.as_str() {
                "" => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
                text => text.parse().map_err(|_| RequestError::HostIp {
                    label: port.label.clone(),
                    host_ip: text.to_owned(),
                })?,
            };
            Ok(PortRequest {
                label: port.label.clone(),
                host_ip,
                host_port: port.value,
                to: port.to,
                protocols: match alloc.group().map(|it| port_binding::protocols(it, &port.label)) {
                    Some(["tcp"]) => Protocols::Tcp,
                    Some(["udp"]) => Protocols::Udp,
                    Some(_) | None => Protocols::Both,
                },
            })
        })
        .collect();
    Ok(NetworkRequest {
        alloc_id: alloc.id.to_string(),
        mode,
        hostname: hostname.filter(|name| !name.is_empty()).or_else(|| project_hostname(alloc)),
        dns: group_network
            .and_then(|network| network.dns.as_ref())
            .map(|dns| self::dns(dns, interpolator)),
        ports: ports?,
    })
}

/// Returns the short ID of a project's container, as under Docker. A short allocation ID can consist
/// of digits, which resolvers read as an IPv4 address.
fn project_hostname(alloc: &Allocation) -> Option<String> {
    alloc.job.as_deref().filter(|job| project::is_project(job))?;
    let id = container::id(alloc, &alloc.group()?.tasks.first()?.name, &TaskState::default());
    Some(id.chars().take(12).collect())
}

/// Returns whether all tasks are containers that default to bridge mode, whatever the group's mode
/// is.
pub fn is_bridged(alloc: &Allocation) -> bool {
    let mode = group_network(alloc).map_or("", |network| network.mode.as_str());
    matches!(mode, "" | "host") && bridging(alloc) == Bridging::All
}

fn bridging(alloc: &Allocation) -> Bridging {
    alloc.group().map_or(Bridging::None, TaskGroup::bridging)
}

/// Moves the allocation's ports to addresses that the node currently has. The addresses may have
/// changed since scheduling, for example through DHCP after a reboot.
pub fn with_node_addresses(alloc: Arc<Allocation>, node: &Node) -> Arc<Allocation> {
    let exposure = NodeExposure::of(node);
    let addresses = || node.node_resources.node_networks.iter().flat_map(|one| &one.addresses);
    let has_bridge =
        is_bridged(&alloc) || group_network(&alloc).is_some_and(|n| n.mode == "bridge");
    let moved = |port: &AllocatedPort| {
        if port_binding::address(&port.label).is_some() {
            return None;
        }
        let old: IpAddr = port.host_ip.parse().ok()?;
        let network = host_network(&alloc, &port.label)?;
        let current = exposure.addresses(network);
        // A task in the host's network may listen on the old address only.
        let is_bound = !has_bridge && addresses().any(|one| one.address == port.host_ip);
        if old.is_unspecified() || current.contains(&old) || (is_bound && !old.is_loopback()) {
            return None;
        }
        // While the interface is still down, only loopback or a public address is left. Do not move
        // to either.
        let stays_private =
            is_private(old) && exposure.audience(network, None) == Audience::Private;
        current.into_iter().find(|new| {
            let is_exposed = stays_private && is_public(*new);
            new.is_ipv4() == old.is_ipv4() && !new.is_loopback() && !is_exposed
        })
    };
    let ports = &alloc.allocated_resources.shared.ports;
    let moved: Vec<Option<IpAddr>> = ports.iter().map(moved).collect();
    if moved.iter().all(Option::is_none) {
        return alloc;
    }
    let mut alloc = Arc::unwrap_or_clone(alloc);
    for (port, address) in alloc.allocated_resources.shared.ports.iter_mut().zip(moved) {
        if let Some(address) = address {
            port.host_ip = address.to_string();
        }
    }
    Arc::new(alloc)
}

/// Returns the host address of each port of an allocation.
pub fn port_bindings(alloc: &Allocation) -> PortBindings {
    let ports = alloc.allocated_resources.shared.ports.iter();
    let ports = ports.filter_map(|port| Some((port.label.clone(), port.host_ip.parse().ok()?)));
    PortBindings { alloc_id: alloc.id.to_string(), ports: ports.collect() }
}

/// Returns the name of the host network that the job requests for the port `label`.
pub fn host_network<'a>(alloc: &'a Allocation, label: &str) -> Option<&'a str> {
    let requested = alloc.group().into_iter().flat_map(|group| &group.networks);
    let networks = alloc.allocated_resources.shared.networks.iter().chain(requested);
    let port = networks.flat_map(NetworkResource::ports).find(|port| port.label == label)?;
    Some(port.host_network.as_str())
}

/// Returns the addresses that unfiltered ports share, grouped by interface.
pub fn host_networks(node: &Node) -> Vec<Vec<IpAddr>> {
    let exposure = NodeExposure::of(node);
    if exposure.policy().filtering == Filtering::All {
        return Vec::new();
    }
    exposure.interface_groups()
}

/// Returns the status directly if the request needs no setup: host mode without ports.
pub fn without_setup(request: &NetworkRequest) -> Option<NetworkStatus> {
    if request.mode != Mode::Host || !request.ports.is_empty() {
        return None;
    }
    let plan = NetworkPlan {
        alloc_id: request.alloc_id.clone(),
        attachment: Attachment::Host,
        hostname: request.hostname.clone().unwrap_or_default(),
        dns: request.dns.clone(),
        ports: Vec::new(),
    };
    Some(NetworkStatus {
        plan,
        interface: None,
        address: None,
        address_v6: None,
        netns: None,
        is_new: false,
    })
}

/// Returns the plan of an allocation in the host's network whose ports are all shared. Such a plan
/// is not journaled, but its ports are filtered.
pub(crate) fn shared_ports_plan(alloc: &Allocation) -> Option<NetworkPlan> {
    let ports = &alloc.allocated_resources.shared.ports;
    let is_host = bridging(alloc) == Bridging::None
        && matches!(group_network(alloc)?.mode.as_str(), "" | "host");
    (is_host && !ports.is_empty() && ports.iter().all(|port| port.ignore_collision)).then(|| {
        let (alloc_id, attachment) = (alloc.id.to_string(), Attachment::Host);
        NetworkPlan { alloc_id, attachment, hostname: String::new(), dns: None, ports: Vec::new() }
    })
}

/// Returns the group's network as assigned by the scheduler, or else as requested in the job.
fn group_network(alloc: &Allocation) -> Option<&NetworkResource> {
    let assigned = alloc.allocated_resources.shared.networks.first();
    assigned.or_else(|| alloc.group()?.networks.first())
}

fn dns(dns: &DnsConfig, interpolator: &Interpolator<'_>) -> Dns {
    let fill = |texts: &[String]| texts.iter().map(|text| interpolator.fill(text)).collect();
    Dns { servers: fill(&dns.servers), searches: fill(&dns.searches), options: fill(&dns.options) }
}

/// Returns the network status to report to the servers, or `None` in host mode.
pub fn reported_status(alloc: &Allocation, status: &NetworkStatus) -> Option<AllocNetworkStatus> {
    let address = status.address?;
    Some(AllocNetworkStatus {
        interface_name: status.interface.clone().unwrap_or_default(),
        address: address.to_string(),
        address_ipv6: status.address_v6.map(|address| address.to_string()).unwrap_or_default(),
        dns: group_network(alloc).and_then(|network| network.dns.clone()),
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;
    use stead_model::network::Port;
    use stead_model::node::{NodeAddress, NodeNetwork};
    use stead_model::{Job, Task};

    use super::*;

    fn request_for(mode: &str, host_ip: &str) -> Result<NetworkRequest, RequestError> {
        let mut alloc = Allocation { id: "a1".into(), ..Allocation::default() };
        let network = NetworkResource {
            mode: mode.to_owned(),
            hostname: "web-${node.region}".to_owned(),
            ..NetworkResource::default()
        };
        alloc.allocated_resources.shared.networks.push(network);
        alloc.allocated_resources.shared.ports.push(AllocatedPort {
            label: "http".to_owned(),
            value: 8080,
            to: 80,
            host_ip: host_ip.to_owned(),
            ignore_collision: false,
        });
        let (node, env) = (Node::default(), BTreeMap::new());
        request(&alloc, &Interpolator { node: &node, region: "global", env: &env })
    }

    #[test]
    fn request_has_the_ports_and_the_interpolated_hostname() {
        let requested = request_for("bridge", "192.0.2.7").unwrap();
        assert_eq!(
            (requested.mode, requested.hostname.as_deref()),
            (Mode::Bridge, Some("web-global"))
        );
        let port = requested.ports.first().unwrap();
        assert_eq!((port.host_port, port.to), (8080, 80));
        assert_eq!(request_for("", "").unwrap().mode, Mode::Host);
    }

    fn with_task(driver: &str, mode: &str, config: serde_json::Value) -> Allocation {
        let config = match config {
            serde_json::Value::Object(config) => Some(config),
            _ => None,
        };
        let task = Task { driver: driver.to_owned(), config, ..Task::default() };
        let network = NetworkResource {
            mode: mode.to_owned(),
            dynamic_ports: vec![Port { label: "http".to_owned(), ..Port::default() }],
            ..NetworkResource::default()
        };
        let group = TaskGroup {
            name: "web".to_owned(),
            tasks: vec![task],
            networks: vec![network],
            ..TaskGroup::default()
        };
        let job = Job { task_groups: vec![group].into(), ..Job::default() };
        let mut alloc = Allocation {
            task_group: "web".to_owned(),
            job: Some(Arc::new(job)),
            ..Allocation::default()
        };
        let port = AllocatedPort {
            label: "http".to_owned(),
            host_ip: "192.0.2.7".to_owned(),
            ..AllocatedPort::default()
        };
        alloc.allocated_resources.shared.ports.push(port);
        alloc
    }

    #[test]
    fn containers_default_to_bridge_mode() {
        let is = |driver, mode, config| is_bridged(&with_task(driver, mode, config));
        assert!(is("docker", "", json!({})) && is("docker", "host", json!({})));
        assert!(is("container", "", json!({ "network_mode": "bridge" })));
        assert!(!is("container", "host", json!({})));
        assert!(!is("docker", "", json!({ "network_mode": "host" })));
        assert!(!is("raw_exec", "", json!({})));
    }

    #[test]
    fn ports_follow_the_node_to_its_new_address() {
        let node = |address: &str| {
            let address = NodeAddress {
                alias: "default".to_owned(),
                address: address.to_owned(),
                ..NodeAddress::default()
            };
            let network = NodeNetwork { addresses: vec![address], ..NodeNetwork::default() };
            let mut node = Node::default();
            node.node_resources.node_networks.push(network);
            node
        };
        let alloc = Arc::new(with_task("docker", "bridge", json!({})));
        let at = |address| {
            let alloc = with_node_addresses(Arc::clone(&alloc), &node(address));
            alloc.allocated_resources.shared.ports[0].host_ip.clone()
        };
        assert_eq!(at("192.0.2.7"), "192.0.2.7");
        assert_eq!(at("192.0.2.99"), "192.0.2.99");
        // The interface is not up yet.
        assert_eq!(at("127.0.0.1"), "192.0.2.7");
    }

    #[test]
    fn unsupported_mode_and_invalid_host_address_are_rejected() {
        assert_eq!(request_for("cni/x", "").unwrap_err(), RequestError::Mode("cni/x".to_owned()));
        assert!(matches!(request_for("bridge", "eth0"), Err(RequestError::HostIp { .. })));
    }
}
