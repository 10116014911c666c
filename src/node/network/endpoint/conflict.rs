//! Checks a project's subnets and addresses against the host and the other projects.

use std::io;

use stead_model::endpoint::{IpNet, Planned, Subnet, overlap};

use super::ledger::Ledger;
use super::{Assignment, EndpointRequest, Lease, Replica};
use crate::NetworkConfig;
use crate::link::RouteSocket;

/// Routes up to this prefix length cover whole address blocks, and do not count as an overlap.
const BROAD_ROUTE_PREFIX: u8 = 8;
const HINT: &str = "hint: choose another subnet";

pub(crate) fn node_subnet(config: &NetworkConfig) -> Subnet {
    let subnet = config.settings.subnet_v4;
    Subnet::new(IpNet::new_assert(subnet.network().into(), subnet.prefix()))
}

/// Returns the reason why a group would not start once the job's current allocations have stopped.
/// Blocks, and changes nothing.
pub fn predict(config: &NetworkConfig, planned: Planned) -> io::Result<Option<String>> {
    let Planned { namespace, job_id, endpoints } = planned;
    let (current, mut others) = (super::load(config), super::load(config));
    others.allocs.retain(|_, it| it.replica.namespace != namespace || it.replica.job_id != job_id);
    others.kept.clear();
    let replica = Replica { namespace, job_id, name: String::new() };
    let mut request = EndpointRequest { replica, ..EndpointRequest::default() };
    let (mut links, subnet) = (RouteSocket::open()?, node_subnet(config));
    for endpoint in endpoints {
        request.endpoint = endpoint;
        let found = match others.plan(&request, Lease::new(&subnet, subnet.gateway, subnet.gateway))
        {
            Ok(assigned) => with_host(config, &mut links, &current, &assigned)?,
            Err(reason) => Some(reason),
        };
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

/// Returns the reason why the host's links and routes do not allow `assigned`.
pub(crate) fn with_host(
    config: &NetworkConfig,
    links: &mut RouteSocket,
    ledger: &Ledger,
    assigned: &Assignment,
) -> io::Result<Option<String>> {
    let v6 = config.settings.subnet_v6;
    let v6 = v6.map(|v6| IpNet::new_assert(v6.network().into(), v6.prefix()));
    for lease in &assigned.others {
        let (subnet, mut of_node) =
            (lease.subnet, v6.into_iter().chain([node_subnet(config).cidr]));
        let found = if let Some(own) = of_node.find(|own| overlap(*own, subnet)) {
            Some(format!("subnet {subnet} overlaps with the node's {own}; {HINT}"))
        } else if let Some(link) = &lease.lan {
            on_lan(links, lease, &link.lan.parent)?
        } else if ledger.gateways().contains(&(lease.gateway, subnet.prefix_len())) {
            None
        } else {
            on_bridge(links, subnet, &config.bridge)?
        };
        if let Some(reason) = found {
            return Ok(Some(format!("network `{}`: {reason}", lease.network)));
        }
    }
    Ok(None)
}

fn on_lan(links: &mut RouteSocket, lease: &Lease, parent: &str) -> io::Result<Option<String>> {
    if links.addresses()?.iter().any(|own| own.address == lease.kept) {
        let hint = "hint: set `ip_range` or `ipv4_address` to free addresses of the LAN";
        return Ok(Some(format!("{} is an address of the host; {hint}", lease.kept)));
    }
    let missing =
        || format!("the host has no link `{parent}`; hint: create it, or change `parent`");
    Ok(links.find(parent)?.is_none().then(missing))
}

fn on_bridge(links: &mut RouteSocket, subnet: IpNet, bridge: &str) -> io::Result<Option<String>> {
    let bridge = links.find(bridge)?.map(|link| link.index);
    let overlaps =
        |address, prefix| IpNet::new(address, prefix).is_ok_and(|it| overlap(it, subnet));
    let mut others = links.addresses()?.into_iter().filter(|own| Some(own.index) != bridge);
    if let Some(own) = others.find(|own| overlaps(own.address, own.prefix)) {
        let all = links.all()?;
        let name = all.iter().find(|it| it.index == own.index).map_or("", |it| &it.name);
        return Ok(Some(format!(
            "subnet {subnet} overlaps with {}/{} of the host's link `{name}`; {HINT}, or run \
             `docker network rm` if the link is Docker's",
            own.address, own.prefix
        )));
    }
    let is_routed = links.has_route(subnet.addr(), bridge, |to, prefix| {
        prefix > BROAD_ROUTE_PREFIX && overlaps(to, prefix)
    })?;
    Ok(is_routed.then(|| format!("subnet {subnet} overlaps with a route of the host; {HINT}")))
}
