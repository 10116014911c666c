//! The addresses of allocations' ports: who can reach them, and how this browser can.
//!
//! Allocations must have their resources: use full ones, or list them with `resources=true`.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use maud::{Markup, html};
use stead_api_client::v1;
use stead_model::TaskGroup;
use stead_model::exposure::Reach;
use stead_view::{Allocation, Node, maps_ports, published_ports};

use super::reachability::{self, Browser, Route};
use crate::context::Context;
use crate::html::{Icon, command, copy, external_link, format};

/// Maximum number of nodes whose settings are read for one page.
const MAX_NODES: usize = 16;

/// The settings of the nodes that a page's allocations run on.
#[derive(Debug)]
pub(crate) struct Addresses {
    nodes: BTreeMap<String, Node>,
    browser: Browser,
}

/// One published port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Address {
    /// The port's label in the job.
    pub(crate) label: String,
    /// The address to use: a public one if the port is public.
    pub(crate) socket: SocketAddr,
    /// The port inside the allocation, if it differs.
    pub(crate) to: Option<u16>,
    /// `None` if the token cannot read the node, or if the port is not mapped to the host.
    pub(crate) reach: Option<Reach>,
    /// Completes the sentence "Reachable from …". Empty if that is unknown.
    pub(crate) audience: String,
    /// Set if the port seems to serve HTTP, and this browser can probably reach it.
    pub(crate) url: Option<String>,
    /// The SSH command that forwards a private port, and the local address that it opens.
    pub(crate) tunnel: Option<(String, String)>,
}

impl Addresses {
    /// Reads each node that runs one of `allocs` with ports, once.
    pub(crate) async fn load<A: Borrow<Allocation> + Sync>(cx: &Context, allocs: &[A]) -> Self {
        let mut ids = BTreeSet::new();
        for alloc in allocs {
            let alloc: &Allocation = alloc.borrow();
            if alloc.is_active() && !alloc.allocated_resources.shared.ports.is_empty() {
                ids.insert(alloc.node_id.clone());
            }
        }
        let (api, mut nodes) = (cx.api.unwatched(), BTreeMap::new());
        for id in ids.into_iter().take(MAX_NODES) {
            if let Ok(node) = api.call(v1::node(&id)).await {
                nodes.insert(id, node);
            }
        }
        Self { nodes, browser: Browser::from_host(cx.host()) }
    }

    /// Returns the ports of an allocation, or none if it has stopped.
    pub(crate) fn of(&self, alloc: &Allocation) -> Vec<Address> {
        self.of_group(alloc, None)
    }

    /// Like [`Self::of`]. The group makes the result exact for ports that a node does not filter.
    pub(crate) fn of_group(&self, alloc: &Allocation, group: Option<&TaskGroup>) -> Vec<Address> {
        if !alloc.is_active() {
            return Vec::new();
        }
        let shared = &alloc.allocated_resources.shared;
        let mode = shared.networks.first().map_or("", |network| &network.mode);
        let is_bridged = group.map_or(mode == "bridge", maps_ports);
        let node = self.nodes.get(&alloc.node_id);
        let mut addresses = Vec::new();
        for (port, number) in published_ports(shared.networks.iter()) {
            let Some(given) = shared.ports.iter().find(|given| given.label == port.label) else {
                continue;
            };
            let Ok(ip) = given.host_ip.parse::<IpAddr>() else { continue };
            let mut address = Address {
                label: port.label.clone(),
                socket: SocketAddr::new(ip, given.value),
                to: Some(given.to).filter(|to| ![0, given.value].contains(to)),
                reach: None,
                audience: String::new(),
                url: None,
                tunnel: None,
            };
            if let Some(node) = node {
                let reach = node.exposure().reach(&port.host_network, number, is_bridged);
                address.audience = node.describe_reach(reach, mode, group);
                address.reach = node.has_host_ports(mode, group).then_some(reach);
            }
            if node.is_none() || address.reach.is_some() {
                self.add_route(&mut address, node, &port.host_network);
            }
            addresses.push(address);
        }
        addresses
    }

    fn add_route(&self, address: &mut Address, node: Option<&Node>, host_network: &str) {
        let networks = node.iter().flat_map(|node| &node.node_resources.node_networks);
        let node_ips: Vec<IpAddr> = (networks.flat_map(|network| &network.addresses))
            .filter_map(|one| one.address.parse().ok())
            .collect();
        let port = reachability::Port {
            ip: address.socket.ip(),
            reach: address.reach,
            is_on_all_private: matches!(host_network, "" | "default" | "private"),
            node_ips: &node_ips,
        };
        let number = address.socket.port();
        let scheme = reachability::scheme(&address.label, address.to.unwrap_or(number));
        match reachability::route(&port, self.browser) {
            Route::Direct(ip) => {
                address.socket.set_ip(ip);
                address.url = scheme.map(|scheme| format!("{scheme}://{}", address.socket));
            }
            Route::Tunnel(host) => {
                // Binding a lower port needs root.
                let local = if number < 1_024 { number + 8_000 } else { number };
                let host = host.map_or_else(|| "HOST".to_owned(), |ip| ip.to_string());
                let forward = match address.socket {
                    SocketAddr::V4(socket) => format!("{local}:{socket}"),
                    SocketAddr::V6(socket) => format!("'{local}:{socket}'"),
                };
                let prefix = scheme.map(|scheme| format!("{scheme}://")).unwrap_or_default();
                address.tunnel = Some((
                    format!("ssh -N -L {forward} root@{host}"),
                    format!("{prefix}localhost:{local}"),
                ));
            }
        }
    }
}

impl Address {
    /// Returns the address, as a link if there is one.
    pub(crate) fn link(&self) -> Markup {
        let text = self.socket.to_string();
        html! {
            span.mono {
                @if let Some(url) = &self.url { (external_link(url, &text)) } @else { (text) }
            }
        }
    }

    /// Returns one word for who can reach the port, with the details as a tooltip.
    pub(crate) fn tag(&self) -> Markup {
        let Some(reach) = self.reach else { return Markup::default() };
        let (icon, label) = match reach {
            Reach::Internet => (Icon::SERVICES, "Public"),
            Reach::AllNetworks => (Icon::SERVICES, "All networks"),
            Reach::Private => (Icon::LOCK, "Private"),
            Reach::Cluster => (Icon::LOCK, "Cluster only"),
            Reach::Host => (Icon::LOCK, "Host only"),
        };
        html! {
            span.address-reach.public[reach == Reach::Internet] title={ "Reachable from " (self.audience) } {
                (icon) (label)
            }
        }
    }

    /// Returns the label, the address and the reach on one line, for a card or a table cell.
    pub(crate) fn line(&self) -> Markup {
        html! {
            .address { span.address-label { (format::truncate(&self.label, 40)) } (self.link()) (self.tag()) }
        }
    }

    /// Returns the address with its audience in words, and the tunnel command if one is needed.
    pub(crate) fn details(&self) -> Markup {
        html! {
            .address {
                strong { (format::truncate(&self.label, 80)) }
                (self.link())
                (copy(&self.socket.to_string()))
                (self.tag())
            }
            p.muted {
                small {
                    @if !self.audience.is_empty() { "Reachable from " (self.audience) ". " }
                    @if let Some(to) = self.to { "The service listens on port " (to) "." }
                }
            }
            @if let Some((ssh, local)) = &self.tunnel {
                details.address-tunnel {
                    summary { "Connect through an SSH tunnel" }
                    (command(ssh))
                    p.muted { small { "Run this on your computer, then connect to " (external_link(local, local)) "." } }
                }
            }
        }
    }
}

/// Returns the [`Address::details`] of each address, as the body of a card.
pub(crate) fn list(addresses: &[Address]) -> Markup {
    html! { ul.rows { @for address in addresses { li { (address.details()) } } } }
}
