//! Lists the ports that the internet can reach.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use stead_client::{closed_ports, journal, undeclared_ports};
use stead_config::Config;
use stead_model::exposure::is_public;
use stead_model::port_binding::is_route;
use stead_network::audit::{self, PublicPort};
use stead_network::port_owner::{self, PortOwnerInfo};
use stead_network::types::Protocol;

use super::checks::{Finding, good, warning};

const CHECK: &str = "internet";

/// Returns one finding for each port that answers on a public address.
pub(super) fn findings(config: &Config) -> Vec<Finding> {
    let public = audit::public_addresses().unwrap_or_default();
    if public.is_empty() {
        return vec![good(
            CHECK,
            "this host has no public address; a port forward or a provider's NAT can still expose \
             its private ports",
        )];
    }
    let node = config.client.as_ref().map(|client| &client.node);
    let network = node.and_then(|node| node.network.clone());
    let network = network.unwrap_or_else(|| stead_network::NetworkConfig::new("/run/stead".into()));
    let (mut ports, undeclared) = match undeclared_ports::public_ports(node, &network, &public) {
        Ok(ports) => (ports.all, ports.undeclared),
        Err(error) => {
            let found = format!("failed to list the public ports: {error}");
            return vec![warning(
                CHECK,
                found,
                "run `sudo stead doctor` on a kernel with nftables",
            )];
        }
    };
    ports.retain(|number, port| !is_private_listener(config, *number, port));
    let own = agent_ports(config, &public, &mut ports);
    let jobs = job_ports(config, |_| true);
    let mut findings: Vec<Finding> = Vec::new();
    for (number, port) in &ports {
        let (text, owner) = (describe(*number, port), own.get(number).or_else(|| jobs.get(number)));
        let task = undeclared.get(number);
        let owner = task.map(|task| &task.owner).or(owner);
        let owner = owner.cloned().unwrap_or_else(|| other_owner(config, *number, port));
        let found = format!("{text} is public: {owner}");
        let is_api = *number == config.http_port && own.contains_key(number);
        findings.push(if is_api && (config.acl.is_none() || config.https.is_none()) {
            let hint = "set `addresses { http = \"127.0.0.1\" }`, or enable ACLs and HTTPS";
            warning(CHECK, found, hint)
        } else if let Some(hint) = task.and_then(|task| task.hint.as_deref()) {
            warning(CHECK, found, hint)
        } else if jobs.contains_key(number) && !config.safe_defaults {
            let hint =
                "set `safe_defaults = true` to keep ports private; see docs/guides/upgrade.md";
            warning(CHECK, found, hint)
        } else {
            good(CHECK, found)
        });
    }
    findings.extend(closed(config, &ports));
    let mut addresses = join(&public);
    let jobs = node.map(undeclared_ports::bypassing_jobs).unwrap_or_default();
    if !jobs.is_empty() {
        let jobs = Vec::from_iter(jobs).join("`, `");
        addresses = format!(
            "{addresses}, unless `{}` opens one with NET_ADMIN or NET_RAW in the host's network, \
             which stead cannot filter",
            jobs.escape_debug()
        );
    }
    let found = match ports.len() {
        0 => format!("no port answers on {addresses}"),
        _ => format!("no other port answers on {addresses}; a firewall may close the ports above"),
    };
    findings.push(good(CHECK, found));
    findings
}

/// Describes the ports of jobs that are not `public`. Only a web server's are a warning, because
/// most others are meant for a private network.
fn closed(config: &Config, public: &BTreeMap<u16, PublicPort>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (task, ports) in config.client.iter().flat_map(|it| closed_ports::of_node(&it.node)) {
        let found = format!("{task}: {}", ports.text);
        findings.push(if ports.is_web_server {
            warning(CHECK, found, &ports.hint)
        } else {
            good(CHECK, format!("{found}; {}", ports.hint))
        });
    }
    // The port of a route is only for the ingress.
    let declared = job_ports(config, |label| !is_route(label));
    let private = declared.iter().filter(|(number, _)| !public.contains_key(number));
    let private: Vec<&str> = private.map(|(_, name)| name.as_str()).collect();
    if !private.is_empty() {
        let hint = "`host_network = \"public\"` in a port's block opens it";
        findings
            .push(good(CHECK, format!("closed to the internet: {}; {hint}", private.join(", "))));
    }
    findings
}

/// Returns the agent's listeners on public addresses by port. Adds them to `ports`, because the
/// agent may not be running yet.
fn agent_ports(
    config: &Config,
    public: &[IpAddr],
    ports: &mut BTreeMap<u16, PublicPort>,
) -> BTreeMap<u16, String> {
    let acl = if config.acl.is_some() { "with ACLs" } else { "WITHOUT ACLs" };
    let tls = if config.https.is_some() { "over TLS" } else { "unencrypted" };
    let api = format!("the agent's HTTP API, {acl}, {tls}");
    let http = config.http_bind.iter().map(|bind| (*bind, config.http_port, api.clone()));
    let rpc = crate::agent::build::rpc_address(config)
        .map(|bind| (bind, config.rpc_port, "the agent's RPC, with mutual TLS".to_owned()));
    let mut own = BTreeMap::new();
    for (bind, number, name) in http.chain(rpc) {
        let is_wildcard = |ip: &IpAddr| bind.is_unspecified() && (bind.is_ipv6() || ip.is_ipv4());
        for address in
            public.iter().filter(|ip| (is_public(bind) && bind == **ip) || is_wildcard(ip))
        {
            let port = ports.entry(number).or_default();
            port.protocols.insert(Protocol::Tcp);
            port.addresses.insert(*address);
            own.insert(number, name.clone());
        }
    }
    own
}

/// Whether the agent has the port for one of its listeners of Consul's protocols, which drop the
/// packets of public peers. A real Consul may have that port instead.
fn is_private_listener(config: &Config, number: u16, port: &PublicPort) -> bool {
    let is_stead = |(protocol, address): (&Protocol, &IpAddr)| {
        let owner = port_owner::find(*protocol, *address, number);
        matches!(owner, PortOwnerInfo::Process(owner) if owner.name.starts_with("stead"))
    };
    [config.consul.builtin_api, config.consul.builtin_dns].contains(&Some(number))
        && !port.is_published
        && port.protocols.first().zip(port.addresses.first()).is_some_and(is_stead)
}

/// Returns the job and label of each selected host port of the node's running allocations.
pub(super) fn job_ports(config: &Config, keep: fn(&str) -> bool) -> BTreeMap<u16, String> {
    let journal = config.client.as_ref().map(|client| client.node.state_dir.join("client.db"));
    let recovered = journal.and_then(|path| journal::inspect(&path)).unwrap_or_default();
    let mut ports: BTreeMap<u16, BTreeSet<String>> = BTreeMap::new();
    for (row, _) in recovered.allocs.values().filter(|(row, _)| !row.ended) {
        for port in row.alloc.allocated_resources.shared.ports.iter().filter(|it| keep(&it.label)) {
            let name = format!("port `{}` of job `{}`", port.label, row.alloc.job_id);
            // Jobs can use the same number in different host networks.
            ports.entry(port.value).or_default().insert(name);
        }
    }
    let either = |names: BTreeSet<String>| names.into_iter().collect::<Vec<_>>().join(" or ");
    ports.into_iter().map(|(number, names)| (number, either(names))).collect()
}

fn other_owner(config: &Config, number: u16, port: &PublicPort) -> String {
    match (port.protocols.first(), port.addresses.first()) {
        _ if super::ingress::has_port(config, number) => "the ingress".to_owned(),
        (Some(Protocol::Udp), _) if number == config.mesh.port && !port.is_published => {
            "the mesh, which responds only to the keys of other nodes".to_owned()
        }
        (Some(protocol), Some(address)) if !port.is_published => {
            port_owner::find(*protocol, *address, number).to_string()
        }
        _ => "a published port of a job".to_owned(),
    }
}

fn describe(number: u16, port: &PublicPort) -> String {
    let protocols: Vec<String> = port.protocols.iter().map(ToString::to_string).collect();
    format!("{number}/{} on {}", protocols.join("+"), join(&port.addresses))
}

fn join<'a>(addresses: impl IntoIterator<Item = &'a IpAddr>) -> String {
    addresses.into_iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
