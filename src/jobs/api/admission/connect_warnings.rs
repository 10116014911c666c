//! Warnings for the Connect settings that need Envoy or Consul.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use serde_json::Value;
use stead_model::connect::gateway::Gateway;
use stead_model::connect::{inner_port, list, proxies};
use stead_model::{Job, NetworkResource, Service, TaskGroup};

use super::connect_checks::is_declared;
use super::errors::MultiError;

const NO_ENVOY: &str = "the built-in proxy replaces Envoy; hint: remove it";
const NO_PEERS: &str = "the upstream connects to the service in this cluster; hint: remove it";
const NO_ENTRY: &str = "a sidecar has no catalog entry; hint: set it on the service";
const OWN_TLS: &str = "the built-in ingress chooses the TLS settings; hint: remove it";
const NO_LIMITS: &str = "the built-in ingress has no such limit; hint: remove it";

/// The JSON pointer of a setting, its name in a job file, and the cause with the fix.
type Row = (&'static str, &'static str, &'static str);

const OF_CONNECT: [Row; 12] = [
    ("/SidecarTask", "`sidecar_task`", NO_ENVOY),
    ("/SidecarService/Proxy/Config", "the proxy's `config`", NO_ENVOY),
    ("/SidecarService/Tags", "`sidecar_service.tags`", NO_ENTRY),
    ("/SidecarService/Meta", "`sidecar_service.meta`", NO_ENTRY),
    ("/SidecarService/Proxy/TransparentProxy/UID", "`transparent_proxy.uid`", NO_ENVOY),
    (
        "/SidecarService/Proxy/TransparentProxy/NoDNS",
        "`no_dns`",
        "the node's DNS always serves the virtual names; hint: remove it",
    ),
    ("/Gateway/Proxy/ConnectTimeout", "`connect_timeout`", NO_ENVOY),
    (
        "/Gateway/Proxy/EnvoyGatewayBindTaggedAddresses",
        "`envoy_gateway_bind_tagged_addresses`",
        NO_ENVOY,
    ),
    (
        "/Gateway/Proxy/EnvoyGatewayBindAddresses",
        "`envoy_gateway_bind_addresses`",
        "a listener is published like any port; hint: set the port's `host_network`",
    ),
    ("/Gateway/Proxy/EnvoyDNSDiscoveryType", "`envoy_dns_discovery_type`", NO_ENVOY),
    ("/Gateway/Proxy/EnvoyGatewayNoDefaultBind", "`envoy_gateway_no_default_bind`", NO_ENVOY),
    ("/Gateway/Proxy/Config", "the proxy's `config`", NO_ENVOY),
];

const OF_UPSTREAM: [Row; 4] = [
    ("/Config", "an upstream's `config`", NO_ENVOY),
    ("/DestinationPeer", "`destination_peer`", NO_PEERS),
    ("/DestinationPartition", "`destination_partition`", NO_PEERS),
    ("/MeshGateway/Mode", "`mesh_gateway`", NO_PEERS),
];

/// Settings of a gateway, and of a service behind its listeners.
const OF_GATEWAY: [Row; 7] = [
    ("/TLS/TLSMinVersion", "`tls_min_version`", OWN_TLS),
    ("/TLS/TLSMaxVersion", "`tls_max_version`", OWN_TLS),
    ("/TLS/CipherSuites", "`cipher_suites`", OWN_TLS),
    ("/TLS/SDS", "`sds`", OWN_TLS),
    ("/MaxConnections", "`max_connections`", NO_LIMITS),
    ("/MaxPendingRequests", "`max_pending_requests`", NO_LIMITS),
    ("/MaxConcurrentRequests", "`max_concurrent_requests`", NO_LIMITS),
];

/// Adds a warning for each Connect setting of `group` that has no effect.
pub(super) fn warnings(job: &Job, group: &TaskGroup, warnings: &mut MultiError) {
    for service in &group.services {
        let Some(connect) = &service.connect else { continue };
        for (option, reason) in ignored(job, connect) {
            warnings.push(format!("service {:?}: {option} has no effect: {reason}", service.name));
        }
        for port in unpublished(group, service) {
            warnings.push(format!(
                "service {:?}: only tasks reach listener {port}, because it is not published; \
                 hint: declare `port \"in\" {{ static = {port} }}` in the group's `network`",
                service.name
            ));
        }
    }
    // Nomad accepts such a job.
    for proxy in proxies(group) {
        let labels = proxy.expose.iter().map(|path| &path.listener_port);
        for label in labels.filter(|it| !is_declared(group, it) && it.parse::<u16>().is_err()) {
            warnings.push(format!(
                "service {:?}: the proxy cannot start, because listener_port {label:?} is not \
                 declared; hint: add that port to the group's `network`",
                proxy.service.name
            ));
        }
    }
}

fn ignored(job: &Job, connect: &Value) -> BTreeSet<(&'static str, &'static str)> {
    let mut found = BTreeSet::from_iter(used(connect, &OF_CONNECT));

    for upstream in list(&connect["SidecarService"]["Proxy"]["Upstreams"]) {
        found.extend(used(upstream, &OF_UPSTREAM));
        let datacenter = &upstream["Datacenter"];
        if is_set(datacenter) && job.datacenters.iter().all(|own| datacenter != own) {
            found.insert(("an upstream's `datacenter`", NO_PEERS));
        }
        if is_set(&upstream["DestinationType"]) && upstream["DestinationType"] != "service" {
            let reason = "there are no prepared queries; hint: name a service";
            found.insert(("`destination_type`", reason));
        }
    }
    let ingress = &connect["Gateway"]["Ingress"];
    found.extend(used(ingress, &OF_GATEWAY));
    for target in list(&ingress["Listeners"]).iter().flat_map(|it| list(&it["Services"])) {
        found.extend(used(target, &OF_GATEWAY));
        if target["Name"] == "*" {
            let reason = "a listener serves only named services; hint: add a block for each";
            found.insert(("the listener's service `*`", reason));
        }
    }
    found
}

fn used(block: &Value, rows: &[Row]) -> Vec<(&'static str, &'static str)> {
    let rows = rows.iter().filter(|(pointer, ..)| block.pointer(pointer).is_some_and(is_set));
    rows.map(|(_, option, reason)| (*option, *reason)).collect()
}

fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(flag) => *flag,
        Value::Number(_) => *value != 0,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => fields.values().any(is_set),
    }
}

/// Returns the ports of a gateway's listeners that the group's network lacks.
fn unpublished(group: &TaskGroup, service: &Service) -> Vec<u16> {
    let declared = group.networks.iter().flat_map(NetworkResource::ports);
    let declared: BTreeSet<u16> = declared.map(|port| inner_port(group, &port.label)).collect();
    let listeners = Gateway::of(group, service).unwrap_or_default().listeners;
    listeners.iter().map(|listener| listener.port).filter(|it| !declared.contains(it)).collect()
}
