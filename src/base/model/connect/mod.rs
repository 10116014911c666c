//! Consul Connect as the scheduler and the client see it: the tasks that the node's proxy replaces,
//! and the typed form of a service's `connect` block.
//!
//! A job is stored as in Nomad, with a task for each Envoy. Such a task is built in: it needs no
//! driver and no resources, and starts no process.
//!
//! Pure: no I/O, clock or randomness.

pub mod block;
pub mod gateway;
pub mod virtual_address;

use serde_json::Value;

use super::constraint::Constraint;
use super::group::TaskGroup;
use super::job::Job;
use super::network::NetworkResource;
use super::service::Service;
use super::task::Task;

/// Attribute of the nodes that can run the Connect proxy. Its value is `1`.
pub const ATTRIBUTE: &str = "stead.connect";
/// Attribute of the nodes that serve Connect-native tasks. Its value is `1`.
pub const NATIVE_ATTRIBUTE: &str = "stead.connect.native";
/// Prefix of the kind of a sidecar's task. The service's name follows.
pub const SIDECAR_KIND: &str = "connect-proxy:";
/// Prefix of the kind of an ingress gateway's task. The service's name follows.
pub const INGRESS_KIND: &str = "connect-ingress:";
/// The implied constraint of a transparent proxy, whose plugin is built in.
const CNI_PLUGIN: &str = "${attr.plugins.cni.version.consul-cni}";
const LOOPBACK: &str = "127.0.0.1";

impl Task {
    /// Returns whether the node's Connect proxy takes the place of this task.
    pub fn is_built_in(&self) -> bool {
        self.kind.starts_with(SIDECAR_KIND) || self.kind.starts_with(INGRESS_KIND)
    }
}

/// Returns whether the node's Connect proxy takes the place of `task`.
pub fn is_built_in(task: &Task) -> bool {
    task.is_built_in()
}

/// Returns the constraints of a group, without those that only Envoy needs.
pub fn constraints<'a>(job: &'a Job, group: &'a TaskGroup) -> impl Iterator<Item = &'a Constraint> {
    let tasks = group.tasks.iter().filter(|task| !task.is_built_in());
    let of_group = group.constraints.iter().filter(|one| one.left != CNI_PLUGIN);
    job.constraints.iter().chain(of_group).chain(tasks.flat_map(|task| &task.constraints))
}

/// A sidecar, or the outgoing side of an ingress gateway. Its strings are not interpolated.
#[derive(Debug, Clone, PartialEq)]
pub struct Proxy<'a> {
    /// The service whose identity the proxy has.
    pub service: &'a Service,
    /// Label of the port that accepts mutual TLS. A gateway has none.
    pub inbound_label: Option<String>,
    /// Address of the service in the allocation's network.
    pub local_address: String,
    /// Port of the service in the allocation's network. 0 if only the allocation knows it: see
    /// [`Proxy::local_port_in`].
    pub local_port: u16,
    /// Services that answer in the allocation's network.
    pub upstreams: Vec<Upstream>,
    /// Paths that are served without mutual TLS.
    pub expose: Vec<ExposePath>,
    /// Set if the allocation's traffic is redirected to the proxy.
    pub transparent: Option<TransparentProxy>,
}

/// An `upstreams` block.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Upstream {
    /// Name of the service.
    pub destination_name: String,
    /// Its namespace, or empty.
    pub destination_namespace: String,
    /// The address to listen on.
    pub local_bind_address: String,
    /// The port to listen on, or 0 with a socket path.
    pub local_bind_port: u16,
    /// Path of a Unix socket to listen on, or empty.
    pub local_bind_socket_path: String,
    /// Octal permissions of that socket, or empty.
    pub local_bind_socket_mode: String,
}

/// A `path` block of `expose`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExposePath {
    /// The only path that is served.
    pub path: String,
    /// `http`, `http2` or empty.
    pub protocol: String,
    /// The port that serves the path, or 0 for the service's.
    pub local_path_port: u16,
    /// Label of the port to listen on.
    pub listener_port: String,
}

/// A `transparent_proxy` block.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TransparentProxy {
    /// The port to which outgoing connections are redirected, or 0 for the default.
    pub outbound_port: u16,
    /// Numbers or labels of ports that are reached without the proxy.
    pub exclude_inbound_ports: Vec<String>,
    /// Destination ports that are not redirected.
    pub exclude_outbound_ports: Vec<u16>,
    /// Destination ranges that are not redirected.
    pub exclude_outbound_cidrs: Vec<String>,
    /// Users whose connections are not redirected.
    pub exclude_uids: Vec<String>,
    /// Whether the allocation keeps its name servers.
    pub no_dns: bool,
}

/// Returns the sidecars and ingress gateways of `group`.
pub fn proxies(group: &TaskGroup) -> Vec<Proxy<'_>> {
    group.services.iter().filter_map(|service| Proxy::of(group, service)).collect()
}

/// Returns whether a service has a sidecar.
pub fn has_sidecar(service: &Service) -> bool {
    service.connect.as_ref().is_some_and(|connect| !connect["SidecarService"].is_null())
}

/// Returns the services of `group` whose task uses mutual TLS itself.
pub fn native_services(group: &TaskGroup) -> impl Iterator<Item = &Service> {
    group.services.iter().filter(|it| it.is_connect_native())
}

/// Returns whether `task` provides a Connect-native service of `group`.
pub fn is_native_task(group: &TaskGroup, task: &Task) -> bool {
    native_services(group).any(|service| service.task_name == task.name)
}

/// Returns the label of the port on which the sidecar of `service` accepts mutual TLS.
pub fn inbound_label(service: &Service) -> Option<String> {
    Some(text_or(service.sidecar()?.port, &format!("connect-proxy-{}", service.name)))
}

/// Returns the port inside the group's network that a label or number stands for, or 0 if it is
/// dynamic or unknown.
pub fn inner_port(group: &TaskGroup, label: &str) -> u16 {
    let mut ports = group.networks.iter().flat_map(NetworkResource::ports);
    match ports.find(|port| port.label == label) {
        Some(port) => u16::try_from(if port.to > 0 { port.to } else { port.value }).unwrap_or(0),
        None => label.parse().unwrap_or(0),
    }
}

impl<'a> Proxy<'a> {
    /// Returns the proxy of a group's service, if it has one.
    pub fn of(group: &TaskGroup, service: &'a Service) -> Option<Self> {
        let mut found = Self {
            service,
            inbound_label: inbound_label(service),
            local_address: LOOPBACK.to_owned(),
            local_port: 0,
            upstreams: Vec::new(),
            expose: Vec::new(),
            transparent: None,
        };
        if found.inbound_label.is_none() {
            found.upstreams = gateway::Gateway::of(group, service)?.upstreams();
            return Some(found);
        }
        let proxy = service.sidecar()?.proxy.unwrap_or_default();
        found.local_address = text_or(proxy.local_service_address, LOOPBACK);
        found.local_port = match port(proxy.local_service_port) {
            0 => inner_port(group, &service.port_label),
            port => port,
        };
        found.upstreams = proxy.upstreams.into_iter().flatten().map(upstream).collect();
        let paths = proxy.expose.and_then(|expose| expose.paths);
        found.expose = paths.into_iter().flatten().map(expose_path).collect();
        found.transparent = proxy.transparent_proxy.map(transparent);
        Some(found)
    }

    /// Returns the service's port in the network of an allocation with these ports, or 0.
    pub fn local_port_in(&self, ports: &[super::resources::AllocatedPort]) -> u16 {
        let label = &self.service.port_label;
        let assigned = ports.iter().find(|port| self.local_port == 0 && port.label == *label);
        assigned.map_or(self.local_port, |port| if port.to > 0 { port.to } else { port.value })
    }
}

fn upstream(block: block::Upstream) -> Upstream {
    Upstream {
        destination_name: block.destination_name,
        destination_namespace: block.destination_namespace,
        local_bind_address: text_or(block.local_bind_address, LOOPBACK),
        local_bind_port: port(block.local_bind_port),
        local_bind_socket_path: block.local_bind_socket_path,
        local_bind_socket_mode: block.local_bind_socket_mode,
    }
}

fn expose_path(block: block::ExposePath) -> ExposePath {
    ExposePath {
        path: block.path,
        protocol: block.protocol,
        local_path_port: port(block.local_path_port),
        listener_port: block.listener_port,
    }
}

fn transparent(block: block::TransparentProxy) -> TransparentProxy {
    TransparentProxy {
        outbound_port: block.outbound_port,
        exclude_inbound_ports: block.exclude_inbound_ports.unwrap_or_default(),
        exclude_outbound_ports: block.exclude_outbound_ports.unwrap_or_default(),
        exclude_outbound_cidrs: block.exclude_outbound_cidrs.unwrap_or_default(),
        exclude_uids: block.exclude_uids.unwrap_or_default(),
        no_dns: block.no_dns,
    }
}

/// Returns the items of a JSON array, or none for any other value.
pub fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text_or(text: String, default: &str) -> String {
    if text.is_empty() { default.to_owned() } else { text }
}

/// Returns 0 for a value that is not a port number.
fn port(number: i64) -> u16 {
    u16::try_from(number).unwrap_or(0)
}
