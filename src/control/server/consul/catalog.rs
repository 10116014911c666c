//! Derives Consul's catalog from a state snapshot: the services of tasks whose provider is
//! `consul`, external services, and the agents' own services `nomad`, `nomad-client` and `consul`.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use stead_model::address_scope::is_usable;
use stead_model::consul::{
    API_PORT_ATTRIBUTE, AgentService, CatalogNode, ExternalNode, HealthCheck, NodeServices,
    ServiceAddress, ServiceEntry,
};
use stead_model::exposure::is_public;
use stead_model::{Node, NodeStatus, Timestamp};
use stead_raft::MemberStatus;
use stead_state::State;
use stead_sys::sort::{CollectMap as _, Order as _};

use super::{Caller, DEFAULT_DATACENTER, external_nodes, instance};

/// The port that Consul's own service has.
const CONSUL_SERVER_PORT: u16 = 8300;

/// The catalog as one agent sees it.
pub(super) struct Catalog<'a> {
    state: &'a State,
    caller: Caller<'a>,
    /// All nodes, by name in lower case.
    hosts: BTreeMap<String, Host>,
    /// Datacenter of the caller.
    pub(super) datacenter: String,
    /// Time at which the next TTL of an external check expires.
    pub(super) next_expiry: Option<Timestamp>,
}

/// A node with the services that belong to no task.
#[derive(Default)]
struct Host {
    node: CatalogNode,
    services: Vec<AgentService>,
    /// The checks of the node and of these services.
    checks: Vec<HealthCheck>,
}

impl Host {
    fn of_agent(node: CatalogNode, status: NodeStatus) -> Self {
        Self { checks: vec![instance::serf_health(&node, status)], node, services: Vec::new() }
    }

    fn entry(&self, service: AgentService, own: Vec<HealthCheck>) -> ServiceEntry {
        let of_node = self.checks.iter().filter(|check| check.service_id.is_empty()).cloned();
        let own = own.into_iter().map(|one| instance::of_service(one, &self.node.node, &service));
        ServiceEntry { checks: of_node.chain(own).collect(), node: self.node.clone(), service }
    }

    /// Adds a service of the node's agent. Only that agent's node can reach a loopback address.
    fn add_agent_service(&mut self, caller: Caller<'_>, name: &str, tag: &str, address: &str) {
        let at = ServiceAddress::parse(address);
        let is_loopback = at.address.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        if at.port == 0 || (is_loopback && self.node.id != caller.node.as_str()) {
            return;
        }
        let role = if name == "nomad" { "nomad-server" } else { name };
        let mut service =
            instance::agent_service(format!("_{role}-{}-{tag}", self.node.node), name, &at);
        service.tags.push(tag.to_owned());
        service.meta.insert("external-source".to_owned(), "nomad".to_owned());
        self.services.push(service);
    }

    fn add_consul(&mut self, port: u16) {
        let at = ServiceAddress { address: String::new(), port };
        self.services.push(instance::agent_service("consul".to_owned(), "consul", &at));
    }
}

/// Returns the port of the node's Consul-compatible listener.
fn api_port(node: &Node) -> Option<u16> {
    node.attributes.get(API_PORT_ATTRIBUTE)?.parse().ok()
}

impl<'a> Catalog<'a> {
    pub(super) fn new(
        state: &'a State,
        caller: Caller<'a>,
        servers: &[MemberStatus],
        now: Timestamp,
    ) -> Self {
        let own = state.node(caller.node).or_else(|| state.nodes().next());
        let datacenter = own.map_or(DEFAULT_DATACENTER, |node| &node.datacenter).to_owned();
        let (external, next_expiry) = external_nodes(state, now);
        let mut catalog = Self { state, caller, hosts: BTreeMap::new(), datacenter, next_expiry };
        // A reinstalled host registers again under its name. The live and newest node wins.
        let mut nodes: Vec<&Node> = state.nodes().map(|node| &**node).collect();
        nodes.order_by_key(|node| (node.status == NodeStatus::Ready, node.create_index));
        for node in nodes {
            catalog.add_client(node);
        }
        catalog.add_servers(servers);
        for node in external {
            catalog.add_external(node);
        }
        catalog
    }

    fn add_client(&mut self, node: &Node) {
        let mut host = Host::of_agent(instance::node(node), node.status);
        host.add_agent_service(self.caller, "nomad-client", "http", &node.http_addr);
        // A listener drops what another node sends to its public address.
        let has_own = self.state.node(self.caller.node).is_some_and(|own| api_port(own).is_some());
        let is_unreachable =
            node.id != *self.caller.node && host.node.address.parse().is_ok_and(is_public);
        if let Some(port) = api_port(node).filter(|_| !(has_own && is_unreachable)) {
            host.add_consul(port);
        }
        self.hosts.insert(node.name.to_ascii_lowercase(), host);
    }

    /// Adds the servers. They stand for `consul` too, unless a node has the listener.
    fn add_servers(&mut self, servers: &[MemberStatus]) {
        let mut services = self.hosts.values().flat_map(|host| &host.services);
        let has_listener = services.any(|one| one.service == "consul");
        for MemberStatus { member, .. } in servers {
            let host = self.hosts.entry(member.name.to_ascii_lowercase()).or_insert_with(|| {
                let address = ServiceAddress::parse(&member.address).address;
                let node = instance::agent_node(&member.name, &address, &self.datacenter);
                Host::of_agent(node, NodeStatus::Ready)
            });
            host.add_agent_service(self.caller, "nomad", "http", &member.http_address);
            host.add_agent_service(self.caller, "nomad", "rpc", &member.address);
            if !has_listener {
                host.add_consul(CONSUL_SERVER_PORT);
            }
        }
    }

    fn add_external(&mut self, external: ExternalNode) {
        let ExternalNode { mut node, services, checks } = external;
        node.datacenter.clone_from(&self.datacenter);
        let name = node.node.to_ascii_lowercase();
        let host = self.hosts.entry(name).or_insert_with(|| Host { node, ..Host::default() });
        host.services.extend(services.into_values());
        for one in checks.into_values() {
            host.checks.push(HealthCheck { node: host.node.node.clone(), ..one.check });
        }
    }

    pub(super) fn nodes(&self) -> Vec<CatalogNode> {
        self.hosts.values().map(|host| host.node.clone()).collect()
    }

    /// Returns a node by name or ID, or the caller's for an empty name.
    pub(super) fn node(&self, name: &str) -> Option<NodeServices> {
        let id = if name.is_empty() { self.caller.node.as_str() } else { name };
        let by_id = || self.hosts.values().find(|host| !id.is_empty() && host.node.id == id);
        let node = self.hosts.get(&name.to_ascii_lowercase()).or_else(by_id)?.node.clone();
        let own = self.entries(None).into_iter().filter(|entry| entry.node.node == node.node);
        let services = own.map(|entry| (entry.service.id.clone(), entry.service)).collect();
        Some(NodeServices { node, services })
    }

    pub(super) fn services(&self) -> BTreeMap<String, Vec<String>> {
        let mut names: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for ServiceEntry { service, .. } in self.entries(None) {
            names.entry(service.service).or_default().extend(service.tags);
        }
        names.into_iter().map(|(name, tags)| (name, tags.into_iter().collect())).collect_map()
    }

    /// Returns all checks. Unlike in Consul, an instance without checks has a passing one here:
    /// proxies watch only this list and the service names, and would miss that it comes and goes.
    pub(super) fn checks(&self) -> Vec<HealthCheck> {
        let of_hosts = self.hosts.values().flat_map(|host| &host.checks);
        let mut all: Vec<_> = of_hosts.filter(|one| one.service_id.is_empty()).cloned().collect();
        for ServiceEntry { node, service, mut checks } in self.entries(None) {
            checks.retain(|check| !check.service_id.is_empty());
            if checks.is_empty() {
                let check = HealthCheck {
                    check_id: format!("service:{}", service.id),
                    name: "Service is registered".to_owned(),
                    create_index: service.create_index,
                    modify_index: service.modify_index,
                    ..HealthCheck::default()
                };
                checks.push(instance::of_service(check, &node.node, &service));
            }
            all.extend(checks);
        }
        all.order_by(|a, b| (&a.node, &a.check_id).cmp(&(&b.node, &b.check_id)));
        all
    }

    /// Returns the instances of a service, or of all, sorted by node and ID. As in Consul, the name
    /// is case-insensitive.
    pub(super) fn entries(&self, name: Option<&str>) -> Vec<ServiceEntry> {
        let is_wanted = |other: &str| name.is_none_or(|name| name.eq_ignore_ascii_case(other));
        let mut entries = self.task_entries(&is_wanted);
        for host in self.hosts.values() {
            for service in host.services.iter().filter(|one| is_wanted(&one.service)) {
                let own = host.checks.iter().filter(|check| check.service_id == service.id);
                entries.push(host.entry(service.clone(), own.cloned().collect()));
            }
        }
        entries.order_by(|a, b| (&a.node.node, &a.service.id).cmp(&(&b.node.node, &b.service.id)));
        entries
    }

    fn task_entries(&self, is_wanted: &dyn Fn(&str) -> bool) -> Vec<ServiceEntry> {
        let mut entries = Vec::new();
        for (key, alloc) in self.state.services().filter(|(key, _)| is_wanted(&key.name)) {
            let node = self.state.node(&alloc.node_id).filter(|_| instance::uses_consul(alloc));
            let Some(node) = node else { continue };
            let host = Host::of_agent(instance::node(node), node.status);
            let is_ambiguous = |address: &str| {
                let from = self.state.node(self.caller.node);
                let is_on_bridge = address.parse().is_ok_and(self.caller.is_on_bridge);
                (node.id != *self.caller.node && is_on_bridge)
                    || from.is_some_and(|from| !is_usable(address, alloc, node, from))
            };
            for registration in &alloc.services {
                let is_listed = !registration.withdrawn && registration.name == *key.name;
                if is_listed && !is_ambiguous(&registration.address) {
                    let details = alloc.service_details.get(&registration.id);
                    let checks = instance::checks(registration, details);
                    entries.push(host.entry(instance::service(registration, details), checks));
                }
            }
        }
        entries
    }
}
