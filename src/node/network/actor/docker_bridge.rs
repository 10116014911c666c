//! Keeps the rules of [`crate::docker_bridge`] current: follows the host's routes, the allocations
//! that serve port 53, and those that use the address from the host's network.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};

use stead_sys::clock;

use super::dns::DnsReachability;
use super::{Actor, log};
use crate::docker_bridge::{self, ADDRESS, Alias, DnsRedirect, Rule};
use crate::error::NetworkError;
use crate::filter::{Chain, Set, SetId, Step};
use crate::rules::{Expression, ForwardingMode, Table};
use crate::types::{BindScope, NetworkPlan, PlannedPort};
use crate::{dns, etc_files};

/// Facts about the host, and the installed rules.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct DockerBridge {
    /// Docker, a LAN or a VPN uses the address.
    is_taken: bool,
    /// The gateway is a name server of the host, so the agent forwards queries to it.
    is_gateway_upstream: bool,
    /// A program on the host listens on port 53 of the gateway.
    has_host_dns: bool,
    /// Allocations that name the address or the gateway in the host's network.
    pub(super) host_users: BTreeSet<String>,
    installed: Option<Alias>,
    installed_dns: Option<DnsRedirect>,
}

impl DockerBridge {
    /// Keeps ports for the host's loopback closed to tasks. The filter runs before DNAT, so it
    /// would take the alias for another host.
    pub(super) fn guard(&self, chains: &mut [Chain], bridge: &str) {
        let Some(ports) = chains.iter_mut().find(|chain| chain.name == "ports") else { return };
        if !self.is_taken {
            let to_alias = docker_bridge::from_tasks(bridge).into_iter().map(Step::Plain);
            let verdict = [Step::In(SetId(Set::HostLoopback, None)), Step::Plain(Expression::Drop)];
            ports.rules.push(to_alias.chain(verdict).collect());
        }
    }
}

/// Returns the port 53 of `plan`, unless it is only on loopback.
fn dns_port(plan: &NetworkPlan) -> Option<&PlannedPort> {
    plan.ports.iter().filter(|port| port.host_port == dns::PORT).find(|port| match &port.scope {
        BindScope::Every => true,
        BindScope::At(addresses) => addresses.iter().any(|address| !address.is_loopback()),
    })
}

impl Actor {
    /// Creates the bridge, and applies the alias in the host's network until the allocation's
    /// teardown.
    pub(super) fn serve_host(&mut self, alloc_id: String) -> Result<(), NetworkError> {
        self.docker_bridge.host_users.insert(alloc_id);
        self.ensure_bridge()?;
        self.probe_host_dns();
        self.sync_docker_bridge();
        Ok(())
    }

    /// Finds out whether the host has its own use for the address.
    pub(super) fn survey_docker_bridge(&mut self) {
        let read = |path| std::fs::read_to_string(path).unwrap_or_default();
        let texts: Vec<String> = self.config.resolv_confs.iter().map(read).collect();
        let servers = etc_files::nameservers(&texts.iter().map(String::as_str).collect::<Vec<_>>());
        let is_upstream = |address: Ipv4Addr| servers.contains(&address.to_string().as_str());
        let gateway = self.config.settings.subnet_v4.gateway();
        self.docker_bridge.is_gateway_upstream = is_upstream(gateway);
        let claims = |to, prefix| match to {
            std::net::IpAddr::V4(to) => docker_bridge::is_claimed_by(to, prefix),
            std::net::IpAddr::V6(_) => false,
        };
        let is_routed =
            self.links.has_route(ADDRESS.into(), None, claims).unwrap_or_else(|error| {
                tracing::warn!(%error, "network: failed to list the host's routes");
                true
            });
        let is_taken = is_routed || is_upstream(ADDRESS);
        if std::mem::replace(&mut self.docker_bridge.is_taken, is_taken) != is_taken {
            tracing::info!(address = %ADDRESS, is_alias = !is_taken, "network: use of Docker's bridge address changed");
            self.sync_filter(None).unwrap_or_else(|error| log(&error));
        }
    }

    /// Finds out whether a program other than an allocation serves port 53 of the gateway. The
    /// probe could make an allocation's own bind fail, so it is skipped if one has the port.
    pub(super) fn probe_host_dns(&mut self) {
        let mut ports = self.allocs.values().flat_map(|alloc| &alloc.plan.ports);
        let address = (self.config.settings.subnet_v4.gateway(), dns::PORT);
        self.docker_bridge.has_host_dns = !ports.any(|port| port.host_port == dns::PORT)
            && UdpSocket::bind(address).is_err_and(|e| e.kind() == io::ErrorKind::AddrInUse);
    }

    fn dns_server(&self) -> Option<SocketAddrV4> {
        let on_host = SocketAddrV4::new(self.config.settings.subnet_v4.gateway(), dns::PORT);
        let of_alloc = self.allocs.values().find_map(|alloc| {
            let port = dns_port(&alloc.plan)?;
            Some(alloc.plan.address().map_or(on_host, |own| SocketAddrV4::new(own, port.to)))
        });
        of_alloc.or_else(|| self.docker_bridge.has_host_dns.then_some(on_host))
    }

    fn alias(&self) -> Option<Alias> {
        (!self.docker_bridge.is_taken).then(|| Alias {
            gateway: self.config.settings.subnet_v4.gateway(),
            serves_host: !self.docker_bridge.host_users.is_empty(),
            is_forwarded: self.firewall.probed != ForwardingMode::Proxied,
            dns_server: self.dns_server(),
        })
    }

    /// Adds the alias to the main table, which the caller installs with the returned rules.
    pub(super) fn add_docker_bridge(&mut self, table: &mut Table) -> Vec<Rule> {
        let alias = self.alias();
        self.docker_bridge.installed = alias;
        alias.map(|alias| alias.add_to(table, &self.config.bridge)).unwrap_or_default()
    }

    fn dns_redirect(&self) -> Option<DnsRedirect> {
        let state = &self.docker_bridge;
        let from_bridge = self.dns == DnsReachability::Reachable;
        let from_host = !state.host_users.is_empty();
        let alias = (!state.is_taken && self.dns_server().is_none()).then_some(ADDRESS);
        let gateway = self.config.settings.subnet_v4.gateway();
        let gateway = (from_host && !state.is_gateway_upstream).then_some(gateway);
        let addresses: Vec<Ipv4Addr> = alias.into_iter().chain(gateway).collect();
        let is_needed = !addresses.is_empty() && (from_bridge || from_host);
        let agent_port = self.config.dns_port.filter(|_| is_needed)?;
        Some(DnsRedirect { addresses, agent_port, from_bridge, from_host })
    }

    /// Updates the rules if their inputs have changed. Does nothing without the bridge.
    pub(super) fn sync_docker_bridge(&mut self) {
        if self.watching.is_none() {
            return;
        }
        if self.alias() != self.docker_bridge.installed {
            self.replace_table(None).unwrap_or_else(|error| log(&error));
            // A client that reuses its source port would otherwise keep the previous server.
            self.changed_ports.schedule(std::iter::once(dns::PORT), clock::monotonic());
        }
        self.set_dns_redirect(self.dns_redirect());
    }

    /// Installs the table of the redirect, or deletes it.
    pub(super) fn set_dns_redirect(&mut self, redirect: Option<DnsRedirect>) {
        if redirect == self.docker_bridge.installed_dns {
            return;
        }
        let name = docker_bridge::dns_table_name(&self.config.bridge);
        let changed = match redirect.as_ref().map(|redirect| redirect.table(&self.config.bridge)) {
            Some((table, elements)) => self.nftables.replace_owned(&name, &table, &elements),
            None => self.nftables.delete(&name),
        };
        self.docker_bridge.installed_dns = redirect;
        if let Err(source) = changed {
            log(&NetworkError::Rules { table: name, action: "update", source });
        }
    }
}
