//! Converts published ports, and decides who can reach them.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use stead_model::exposure::is_public;
use stead_model::port_binding::{Binding, EXACT_PORTS_META, is_route};

use super::hcl::{Block, Value};
use super::network::Mode;
use super::{Access, Context, PublishedPort, isolation};
use crate::Location;
use crate::project::{Port, Project, Protocol, Service};

/// The ports of the ingress. They are public by default.
const WEB_PORTS: [u16; 2] = [80, 443];
/// Key in the long form of a port that makes it public.
const PUBLIC_KEY: &str = "x-stead-public";
/// Maximum number of ports of a group.
const MAX_PORTS: usize = 4096;
/// The address of Docker's default bridge, which stead provides without a link.
const DOCKER_BRIDGE: IpAddr = IpAddr::V4(Ipv4Addr::new(172, 17, 0, 1));

#[derive(Debug)]
struct Entry {
    label: String,
    host: Option<u16>,
    target: u16,
    binding: Binding,
    access: Access,
    service: String,
}

/// The ports of one group.
#[derive(Debug)]
pub(super) struct Ports {
    pub(super) mode: Mode,
    count: u32,
    /// Whether a port is published only for its protocol and address.
    is_exact: bool,
    entries: Vec<Entry>,
}

/// A project from 0.2.0 keeps both protocols and all addresses of its ports, so that an upgrade
/// replaces nothing, unless it uses a host port in two ways.
fn is_exact(project: &Project) -> bool {
    let mut uses = BTreeMap::new();
    isolation::choice(project).is_some()
        || project.services.iter().any(|service| {
            let is_fixed = |first, last| {
                first > 0 && (first == last || service.deploy.replicas.unwrap_or(1) <= 1)
            };
            service.ports.iter().any(|port| {
                let own = (&service.name, port.target);
                let fixed = port.published.filter(|it| is_fixed(it.first, it.last));
                fixed.is_some_and(|it| *uses.entry(it.first).or_insert(own) != own)
            })
        })
}

fn range(port: &Port) -> Option<(u16, u16)> {
    port.published.filter(|it| it.first > 0 && it.last > it.first).map(|it| (it.first, it.last))
}

/// Whether the service takes a port from a range. A second instance would get another one.
pub(super) fn has_range(project: &Project, service: &Service) -> bool {
    service.ports.iter().any(|port| range(port).is_some()) && is_exact(project)
}

/// Returns the number by which `-public` names a port.
fn public_number(label: &str, host: Option<u16>, target: u16) -> u16 {
    host.or_else(|| Some(Binding::of(label)?.range?.0)).unwrap_or(target)
}

/// Returns the only address of a port, or `None` if its host network selects the addresses.
fn only_address(project: &Project, port: &Port, access: Access) -> Option<IpAddr> {
    let address = port.host_ip?.to_canonical();
    let number = |port: &Port| port.published.map(|range| range.first);
    let is_rival = |other: &Port| number(other) == number(port) && other.host_ip != port.host_ip;
    let is_exact = if address == Ipv4Addr::LOCALHOST {
        project.services.iter().flat_map(|service| &service.ports).any(is_rival)
    } else {
        !address.is_unspecified() && address != DOCKER_BRIDGE
    };
    (is_exact && is_public(address) == (access == Access::Public)).then_some(address)
}

fn access(cx: &Context<'_>, service: &Service, port: &Port, host: Option<u16>) -> Access {
    let number = host.or_else(|| Some(range(port)?.0)).unwrap_or(port.target);
    let is_marked = port.extensions.get(PUBLIC_KEY).is_some_and(|flag| flag.value == true)
        || cx.options.public.iter().any(|public| public.matches(&service.name, number));
    let address = port.host_ip.filter(|address| !address.is_unspecified());
    let is_private = address.is_some_and(stead_model::exposure::is_private);
    match address {
        _ if is_marked => Access::Public,
        Some(address) if address.is_loopback() => Access::Loopback,
        _ if !is_private && host.is_some_and(|host| WEB_PORTS.contains(&host)) => Access::Public,
        _ => Access::Private,
    }
}

impl Ports {
    pub(super) fn new(mode: Mode, count: u32) -> Self {
        Self { mode, count, is_exact: false, entries: Vec::new() }
    }

    /// Adds the `ports` of a service.
    pub(super) fn publish(&mut self, cx: &mut Context<'_>, service: &Service) {
        self.is_exact |= !service.ports.is_empty() && is_exact(cx.project);
        let has_domain = cx.options.domains.iter().any(|domain| domain.service == service.name);
        for port in service.ports.iter().take(MAX_PORTS + 1) {
            let host = match self.mode {
                Mode::Host => Some(port.target),
                Mode::Bridge | Mode::None => self.host_port(cx, port),
            };
            let is_web = host.is_some_and(|host| WEB_PORTS.contains(&host));
            if self.mode == Mode::None || port.protocol == Protocol::Sctp {
                let message = "this port is not published";
                cx.warn(
                    &port.location,
                    message,
                    "use TCP or UDP and a network, or remove the port",
                );
            } else if !(has_domain && is_web && self.mode == Mode::Bridge) {
                // With a domain, the ingress serves the web ports.
                self.add(cx, service, port, host);
            }
        }
        if Mode::of(service) == Mode::Host {
            self.add_unlisted(cx, service);
        }
        if self.entries.len() >= MAX_PORTS || service.ports.len() >= MAX_PORTS {
            let message = format!("a service must publish fewer than {MAX_PORTS} ports");
            cx.error(service.location_of("ports"), message, "use `network_mode: host`");
        }
    }

    /// In the host's network, `-public SERVICE:PORT` needs no entry in `ports`. A range does.
    fn add_unlisted(&mut self, cx: &mut Context<'_>, service: &Service) {
        let options = cx.options;
        let named = options.public.iter().filter(|it| it.service.as_ref() == Some(&service.name));
        let numbers = named.filter(|it| it.first == it.last).map(|it| it.first);
        let is_unlisted = |number: &u16| service.ports.iter().all(|port| port.target != *number);
        for target in numbers.filter(is_unlisted).take(MAX_PORTS) {
            let port = Port { location: service.location.clone(), target, ..Port::default() };
            self.add(cx, service, &port, Some(target));
        }
    }

    /// Returns the static port, or `None` for a dynamic one.
    fn host_port(&self, cx: &mut Context<'_>, port: &Port) -> Option<u16> {
        let range = port.published.filter(|range| range.first > 0)?;
        if range.last > range.first && self.is_exact {
            return None;
        }
        if range.last > range.first && self.count > 1 {
            let message = "each replica gets a dynamic port instead of one from this range";
            cx.warn(&port.location, message, "remove the range, and use `-domain`");
            return None;
        }
        Some(range.first)
    }

    fn add(&mut self, cx: &mut Context<'_>, service: &Service, port: &Port, host: Option<u16>) {
        let is_bound = self.is_exact && self.mode == Mode::Bridge;
        let range = range(port).filter(|_| is_bound);
        let (access, target) = (access(cx, service, port, host), port.target);
        let address = only_address(cx.project, port, access).filter(|_| is_bound);
        let binding =
            Binding { is_udp: self.is_exact && port.protocol == Protocol::Udp, address, range };
        if range.is_some_and(|(first, last)| u32::from(last - first) + 1 < self.count) {
            cx.error(
                &port.location,
                "this range has fewer ports than the service has replicas",
                "widen the range",
            );
        }
        if access == Access::Private
            && address.is_none()
            && port.host_ip.is_some_and(|ip| !ip.is_unspecified())
        {
            let message = "this port answers on all private addresses of the host, not on one";
            cx.warn(&port.location, message, "for a public address, add `-public PORT`");
        }
        if host.is_some() && self.count > 1 {
            let hint = "remove the host port, and reach the replicas with `-domain` or by name";
            cx.error(&port.location, "several replicas cannot share a port of the host", hint);
        }
        // A port is published for both address families.
        let is_same = |one: &&mut Entry| {
            (one.host, one.binding) == (host, binding) && (host.is_some() || one.target == target)
        };
        match self.entries.iter_mut().find(is_same) {
            Some(same) if same.target == target => same.access = same.access.max(access),
            Some(_) => {
                let message = "this host port already leads to another port of the container";
                cx.error(&port.location, message, "choose another host port, protocol or address");
            }
            None => {
                let label = self.unique(binding.label(host.unwrap_or(target)));
                let service = service.name.clone();
                self.entries.push(Entry { label, host, target, binding, access, service });
            }
        }
    }

    fn unique(&self, mut label: String) -> String {
        while self.entries.iter().any(|entry| entry.label == label) {
            label.push('_');
        }
        label
    }

    /// Returns the label of a port at which the proxy of any node reaches `target`. On the bridge
    /// it is dynamic, so that two versions of the service have different ones.
    pub(super) fn for_route(&mut self, service: &Service, target: u16) -> String {
        let host = (self.mode == Mode::Host).then_some(target);
        let is_usable = |entry: &&Entry| {
            (entry.host, entry.target) == (host, target)
                && entry.binding == Binding::default()
                && (host.is_some() || entry.access == Access::Private)
        };
        if let Some(entry) = self.entries.iter().find(is_usable) {
            return entry.label.clone();
        }
        let label = self.unique(format!("route_{target}"));
        let (access, service) = (Access::Private, service.name.clone());
        self.entries.push(Entry {
            label: label.clone(),
            host,
            target,
            binding: Binding::default(),
            access,
            service,
        });
        label
    }

    /// Returns the labels of a service's ports.
    pub(super) fn labels<'a>(&'a self, service: &'a Service) -> impl Iterator<Item = &'a str> {
        let own = self.entries.iter().filter(|entry| entry.service == service.name);
        own.map(|entry| entry.label.as_str())
    }

    /// Returns the `-public` options that apply to a service, separated by spaces.
    pub(super) fn public_options(&self, cx: &Context<'_>, service: &Service) -> String {
        let own = || self.entries.iter().filter(|entry| entry.service == service.name);
        let used = cx.options.public.iter().filter(|public| {
            own().any(|entry| {
                public.matches(&service.name, public_number(&entry.label, entry.host, entry.target))
            })
        });
        let named = |public: &super::PublicPort| {
            super::PublicPort { service: Some(service.name.clone()), ..*public }.to_string()
        };
        let words: std::collections::BTreeSet<String> = used.map(named).collect();
        Vec::from_iter(words).join(" ")
    }

    /// Returns the key for the group's `meta`.
    pub(super) fn meta(&self) -> Option<(String, Value)> {
        self.is_exact.then(|| (EXACT_PORTS_META.to_owned(), "true".into()))
    }

    /// Returns the group's `network` block, and records the published ports.
    pub(super) fn finish(self, cx: &mut Context<'_>) -> Block {
        let mut network = Block::new("network");
        network.set("mode", self.mode.as_str());
        for Entry { label, host, target, binding, access, service } in self.entries {
            let mut block = Block::labelled("port", &label);
            block.set_some("static", host.map(u64::from));
            block.set_some("to", (self.mode == Mode::Bridge).then_some(u64::from(target)));
            let is_web = host.is_some_and(|host| WEB_PORTS.contains(&host));
            let host_network = match access {
                Access::Loopback => Some("loopback"),
                Access::Private => is_web.then_some("private"),
                Access::Public => (!is_web || binding.address.is_some()).then_some("public"),
            };
            block.set_some("host_network", host_network);
            network.comment(&format!("Reachable from {}.", access.describe())).push(block);
            let is_for_route = is_route(&label);
            cx.out.ports.push(PublishedPort { service, label, host, target, access, is_for_route });
        }
        network
    }
}

/// Reports the conflicts between the ports of all services, and the options that match none.
pub(super) fn report(cx: &mut Context<'_>) {
    let (project, options, mut ports) = (cx.project, cx.options, cx.out.ports.clone());
    ports.retain(|port| !port.is_for_route);
    let mut owners: BTreeMap<u16, Vec<(Binding, &String)>> = BTreeMap::new();
    for port in &ports {
        let (Some(host), Some(service)) = (port.host, project.service(&port.service)) else {
            continue;
        };
        let location = service.location_of("ports");
        let (binding, others) =
            (Binding::of(&port.label).unwrap_or_default(), owners.entry(host).or_default());
        if let Some((_, other)) = others.iter().find(|(other, _)| other.overlaps(binding)) {
            let message = format!("`{other}` also publishes port {host}");
            cx.error(location, message, "choose another host port, protocol or address");
        }
        others.push((binding, &port.service));
        if WEB_PORTS.contains(&host) && !options.domains.is_empty() {
            let message = format!("the ingress needs port {host} for `-domain`");
            cx.error(location, message, "remove the port, or give this service the domain");
        }
    }
    for public in &options.public {
        let matches = |port: &PublishedPort| {
            public.matches(&port.service, public_number(&port.label, port.host, port.target))
        };
        if !ports.iter().any(matches) {
            let message = format!("`-public {public}` matches no published port");
            cx.error(&Location::default(), message, "add the port to the service's `ports`");
        }
    }
}
