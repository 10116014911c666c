//! Names the paths on which hosts outside the cluster still reach a restricted route's instances.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use stead_model::Node;
use stead_model::exposure::{NodeExposure, Reach, is_public};
use stead_view::IngressRoute;

use super::restricted::{Clients, Restricted};
use crate::feature::feed::{Feed, HostPort, LanLink, Placement};
use crate::feature::report::{NodeReport, Report};

/// Adds a warning to `routes` for each such path on the nodes that have sent a report.
pub(in crate::feature) fn warn(
    routes: &mut [IngressRoute],
    restricted: &BTreeMap<&str, Restricted<'_>>,
    feed: &Feed,
    reports: &[NodeReport],
) {
    for route in routes {
        let Some(Restricted { clients, backends }) = restricted.get(route.name.as_str()) else {
            continue;
        };
        let mut found = BTreeSet::new();
        for backend in *backends {
            if let Some(at) = feed.allocs.get(&backend.alloc)
                && let Some(NodeReport { node, report: Ok(report) }) =
                    reports.iter().find(|it| it.node.id == at.node)
            {
                found.extend(of_instance(backend.address, *clients, at, node, report));
            }
        }
        route.warnings.extend(found);
    }
}

fn of_instance(
    address: SocketAddr,
    clients: Clients,
    at: &Placement,
    node: &Node,
    report: &Report,
) -> Vec<String> {
    let mut found = Vec::new();
    let mut add = |path: &str, hint: &str| {
        let name = &node.name;
        found.push(format!(
            "other hosts bypass the route's restrictions at {path} on node {name}; hint: {hint}"
        ));
    };
    // A private route admits the hosts of private networks anyway.
    let (is_selective, exposure) = (clients == Clients::Selected, NodeExposure::of(node));
    if at.lan.is_some() && (is_selective || at.cni.iter().copied().any(is_public)) {
        add("the instance's macvlan or ipvlan address", "use the bridge, or the app's own login");
    }
    if at.lan == Some(LanLink::Only) {
        return found;
    }
    let target = |own: &HostPort| own.to.unwrap_or(own.port);
    let port = at
        .ports
        .iter()
        .find(|own| own.port == address.port())
        .map_or_else(|| address.port(), target);
    let ports: Vec<&HostPort> = at.ports.iter().filter(|own| target(own) == port).collect();
    let is_on_host = at.uses_host_network
        && !address.ip().is_loopback()
        && report.addresses.contains(&address.ip());
    if ports.is_empty() && is_on_host && (is_selective || exposure.has_public_address()) {
        add(&format!("the undeclared port {port}"), "use a dynamic port of the group's `network`");
    }
    for own in ports.into_iter().filter(|own| !own.address.is_loopback()) {
        let reach =
            exposure.reach(&own.network, own.is_static.then_some(own.port), own.to.is_some());
        let is_open = reach == Reach::Internet || (is_selective && reach > Reach::Host);
        if let Some(hint) = fix(own, report).filter(|_| is_open) {
            add(&format!("port {}", own.port), hint);
        }
    }
    found
}

/// Returns `None` for a port that is protected.
fn fix(port: &HostPort, report: &Report) -> Option<&'static str> {
    Some(match &report.protection {
        _ if port.is_static || port.is_published => {
            "remove `static` from the port, or in Compose its entry of `ports` or `network_mode: host`"
        }
        None => "upgrade the node, and set `ingress { protect_ports = true }` there",
        Some(status) if status.ports.contains(&port.port) => return None,
        Some(_) if !report.enabled => {
            "set `enabled` and `protect_ports` in the node's `ingress` block"
        }
        Some(status) if !status.is_enabled => {
            "set `ingress { protect_ports = true }` on the node, and reload its agent"
        }
        Some(_) => "run the node's agent as root, with nftables and the servers' `ingress` block",
    })
}
