//! Derives the sockets that the proxy opens in an allocation's network from its job.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};
use stead_model::Allocation;
use stead_model::connect::{self, Proxy, TransparentProxy, Upstream};
use stead_model::resources::AllocatedPort;

/// Default of a transparent proxy's `outbound_port`, as in Consul.
const OUTBOUND_PORT: u16 = 15_001;
/// Default of `local_bind_socket_mode`. The tasks of a group may run as different users.
const SOCKET_MODE: u32 = 0o666;
/// Maximum number of listeners of an allocation. One message passes all of their descriptors.
pub const MAX_LISTENERS: usize = 240;

/// The proxy's part in one allocation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// The sockets, each with another address.
    pub listeners: Vec<Listener>,
    /// Set if the allocation has a transparent proxy.
    pub redirect: Option<Redirect>,
}

/// The packet filter of a transparent proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Redirect {
    /// The loopback port that receives the connections to virtual addresses.
    pub port: u16,
    /// The TCP ports that can be reached from outside the allocation.
    pub open_ports: Vec<u16>,
}

/// A listening socket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listener {
    /// The service whose identity its connections use.
    pub service: String,
    /// Its address.
    pub bind: Bind,
    /// The treatment of its connections.
    pub role: Role,
}

/// The address of a listener.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Bind {
    /// An address in the allocation's network. `0.0.0.0` includes IPv6.
    Tcp(SocketAddr),
    /// A Unix socket.
    Unix {
        /// Its path, relative to the directory that the tasks share.
        path: PathBuf,
        /// Its permissions.
        mode: u32,
    },
}

impl fmt::Display for Bind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => address.fmt(f),
            Self::Unix { path, .. } => write!(f, "/alloc/{}", path.display()),
        }
    }
}

/// The treatment of a listener's connections.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// Accepts mutual TLS, and connects to the service at this address, if it has one.
    Inbound(Option<SocketAddr>),
    /// Connects to an instance of another service.
    Upstream(Target),
    /// Connects to the service whose virtual address was the original destination.
    Transparent,
    /// Serves these paths over plain HTTP.
    Expose(Vec<Exposed>),
}

/// The name by which a job refers to a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// Its namespace, if the job names one.
    pub namespace: Option<String>,
    /// Its name.
    pub name: String,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.namespace {
            Some(namespace) => write!(f, "{namespace}/{}", self.name),
            None => f.write_str(&self.name),
        }
    }
}

/// A path that is served without mutual TLS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exposed {
    /// The path, without a query.
    pub path: String,
    /// The address in the allocation's network that serves it.
    pub local: SocketAddr,
    /// Whether that server expects HTTP/2.
    pub is_http2: bool,
}

impl Plan {
    /// Plans the proxies of `alloc`. `fill` interpolates a string of its job.
    pub fn of(alloc: &Allocation, fill: &dyn Fn(&str) -> String) -> Result<Self, String> {
        let mut planner = Planner { alloc, fill, plan: Self::default() };
        for proxy in alloc.group().map(connect::proxies).unwrap_or_default() {
            let added = planner.add(&proxy);
            added.map_err(|reason| format!("service {:?}: {reason}", proxy.service.name))?;
        }
        planner.finish()
    }

    /// Returns the services that need a certificate.
    pub fn services(&self) -> BTreeSet<&str> {
        self.listeners.iter().map(|listener| listener.service.as_str()).collect()
    }
}

struct Planner<'a> {
    alloc: &'a Allocation,
    fill: &'a dyn Fn(&str) -> String,
    plan: Plan,
}

impl Planner<'_> {
    fn add(&mut self, proxy: &Proxy<'_>) -> Result<(), String> {
        let service = (self.fill)(&proxy.service.name);
        let local_ip = self.address("local_service_address", &proxy.local_address)?;
        let local_port = match proxy.local_port_in(&self.alloc.allocated_resources.shared.ports) {
            0 => self.port(&proxy.service.port_label).unwrap_or_default(),
            port => port,
        };
        let everywhere = |port: u16| Bind::Tcp((Ipv4Addr::UNSPECIFIED, port).into());
        let mut listeners = Vec::new();
        if let Some(label) = &proxy.inbound_label {
            let local = (local_port != 0).then_some(SocketAddr::new(local_ip, local_port));
            listeners.push((everywhere(self.port(label)?), Role::Inbound(local)));
        }
        for upstream in &proxy.upstreams {
            let namespace = (self.fill)(&upstream.destination_namespace);
            let namespace = Some(namespace).filter(|namespace| !namespace.is_empty());
            let target = Target { namespace, name: (self.fill)(&upstream.destination_name) };
            let bind = self.bind(upstream);
            let bind = bind.map_err(|reason| format!("upstream {:?}: {reason}", target.name))?;
            listeners.push((bind, Role::Upstream(target)));
        }
        let mut exposed: BTreeMap<u16, Vec<Exposed>> = BTreeMap::new();
        for block in &proxy.expose {
            let path = (self.fill)(&block.path);
            let path = path.split('?').next().unwrap_or_default().trim_start_matches('/');
            let port = if block.local_path_port == 0 { local_port } else { block.local_path_port };
            let protocol = block.protocol.to_ascii_lowercase();
            exposed.entry(self.port(&block.listener_port)?).or_default().push(Exposed {
                path: format!("/{path}"),
                local: SocketAddr::new(local_ip, port),
                is_http2: matches!(protocol.as_str(), "http2" | "grpc"),
            });
        }
        // A published port that leads to the task's own port is served by the task, as in Nomad.
        exposed.retain(|port, paths| {
            *port != local_port && paths.iter().all(|path| path.local.port() != *port)
        });
        let exposed = exposed.into_iter();
        listeners.extend(exposed.map(|(port, paths)| (everywhere(port), Role::Expose(paths))));
        if let Some(block) = proxy.transparent.as_ref().filter(|_| self.plan.redirect.is_none()) {
            let redirect = self.redirect(block)?;
            let address = (Ipv4Addr::LOCALHOST, redirect.port).into();
            listeners.push((Bind::Tcp(address), Role::Transparent));
            self.plan.redirect = Some(redirect);
        }
        let listener = |(bind, role)| Listener { service: service.clone(), bind, role };
        self.plan.listeners.extend(listeners.into_iter().map(listener));
        Ok(())
    }

    /// Returns the port inside the allocation that a label or a number stands for.
    fn port(&self, label: &str) -> Result<u16, String> {
        let filled = (self.fill)(label);
        let mut ports = self.alloc.allocated_resources.shared.ports.iter();
        let assigned = ports.find(|port| port.label == label || port.label == filled);
        let port = assigned.map(inner_port).or_else(|| filled.parse().ok());
        port.filter(|port| *port != 0).ok_or_else(|| {
            format!("invalid port {filled:?}: expected a port label of the group or a number")
        })
    }

    fn address(&self, field: &str, text: &str) -> Result<IpAddr, String> {
        let text = (self.fill)(text);
        if text == "localhost" {
            return Ok(Ipv4Addr::LOCALHOST.into());
        }
        text.parse().map_err(|_| format!("invalid {field} {text:?}: expected an IP address"))
    }

    fn bind(&self, upstream: &Upstream) -> Result<Bind, String> {
        let path = (self.fill)(&upstream.local_bind_socket_path);
        if path.is_empty() {
            if upstream.local_bind_port == 0 {
                return Err("`local_bind_port` is missing".to_owned());
            }
            let address = self.address("local_bind_address", &upstream.local_bind_address)?;
            return Ok(Bind::Tcp(SocketAddr::new(address, upstream.local_bind_port)));
        }
        let is_plain = |part: Component<'_>| matches!(part, Component::Normal(_));
        let relative = path.trim_start_matches('/').strip_prefix("alloc/").map(Path::new);
        let relative =
            relative.filter(|it| it.file_name().is_some() && it.components().all(is_plain));
        let relative = relative.ok_or_else(|| {
            format!("invalid local_bind_socket_path {path:?}: expected a path below /alloc")
        })?;
        let mode =
            match upstream.local_bind_socket_mode.as_str() {
                "" => SOCKET_MODE,
                text => u32::from_str_radix(text, 8).ok().filter(|it| *it <= 0o777).ok_or_else(
                    || format!("invalid local_bind_socket_mode {text:?}: expected an octal mode"),
                )?,
            };
        Ok(Bind::Unix { path: relative.to_owned(), mode })
    }

    /// As in Nomad, static ports bypass the proxy.
    fn redirect(&self, block: &TransparentProxy) -> Result<Redirect, String> {
        let excluded = block.exclude_inbound_ports.iter().map(|label| self.port(label));
        let mut open_ports = excluded.collect::<Result<Vec<u16>, String>>()?;
        open_ports.extend(self.alloc.static_ports().map(inner_port));
        let port = if block.outbound_port == 0 { OUTBOUND_PORT } else { block.outbound_port };
        Ok(Redirect { port, open_ports })
    }

    fn finish(self) -> Result<Plan, String> {
        let mut plan = self.plan;
        if plan.listeners.len() > MAX_LISTENERS {
            return Err(format!("the group's proxies have more than {MAX_LISTENERS} listeners"));
        }
        let binds: Vec<Bind> = plan.listeners.iter().map(|it| it.bind.clone()).collect();
        for (at, bind) in binds.iter().enumerate() {
            if binds[..at].iter().any(|earlier| overlaps(earlier, bind)) {
                return Err(format!(
                    "the group's proxies listen on {bind} twice; hint: give each upstream, \
                     sidecar and `listener_port` a port of its own"
                ));
            }
        }
        // A connection to the proxy's own listener could loop.
        let is_own = |local: SocketAddr| binds.iter().any(|it| overlaps(it, &Bind::Tcp(local)));
        for listener in &mut plan.listeners {
            match &mut listener.role {
                Role::Inbound(local) => *local = local.filter(|local| !is_own(*local)),
                Role::Expose(paths) => paths.retain(|exposed| !is_own(exposed.local)),
                Role::Upstream(_) | Role::Transparent => continue,
            }
            if let Some(redirect) = &mut plan.redirect {
                redirect.open_ports.extend(listener.bind.port());
            }
        }
        Ok(plan)
    }
}

impl Bind {
    fn port(&self) -> Option<u16> {
        match self {
            Self::Tcp(address) => Some(address.port()),
            Self::Unix { .. } => None,
        }
    }
}

fn inner_port(port: &AllocatedPort) -> u16 {
    if port.to > 0 { port.to } else { port.value }
}

fn overlaps(one: &Bind, other: &Bind) -> bool {
    match (one, other) {
        (Bind::Tcp(one), Bind::Tcp(other)) => {
            let is_wildcard = one.ip().is_unspecified() || other.ip().is_unspecified();
            one.port() == other.port() && (is_wildcard || one.ip() == other.ip())
        }
        (Bind::Unix { path: one, .. }, Bind::Unix { path: other, .. }) => one == other,
        (Bind::Tcp(_), Bind::Unix { .. }) | (Bind::Unix { .. }, Bind::Tcp(_)) => false,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use serde_json::{Value, json};
    use stead_model::{Job, TaskGroup};

    use super::*;

    /// Plans the service `web` on port 80, whose sidecar has these proxy settings.
    fn plan(proxy: &Value) -> Result<Plan, String> {
        let group: TaskGroup = serde_json::from_value(json!({
            "Name": "app",
            "Networks": [{"Mode": "bridge", "ReservedPorts": [{"Label": "admin", "Value": 81}]}],
            "Services": [{"Name": "web", "PortLabel": "80",
                "Connect": {"SidecarService": {"Port": "", "Proxy": proxy}}}],
        }))
        .unwrap();
        let mut alloc = Allocation { task_group: "app".to_owned(), ..Allocation::default() };
        alloc.allocated_resources.shared.networks.clone_from(&group.networks);
        alloc.job = Some(Arc::new(Job { task_groups: vec![group].into(), ..Job::default() }));
        for (label, value) in [("connect-proxy-web", 20_001), ("health", 20_002), ("admin", 81)] {
            let port = AllocatedPort { label: label.to_owned(), value, ..AllocatedPort::default() };
            alloc.allocated_resources.shared.ports.push(port);
        }
        Plan::of(&alloc, &|text| text.replace("${NOMAD_ALLOC_DIR}", "/alloc"))
    }

    fn upstream(port: u16, path: &str) -> Value {
        json!({"DestinationName": "db", "LocalBindPort": port, "LocalBindSocketPath": path})
    }

    #[test]
    fn each_block_gets_a_listener_and_only_those_for_outside_clients_stay_open() {
        let path = |path: &str| json!({"Path": path, "ListenerPort": "health"});
        let found = plan(&json!({
            "Upstreams": [upstream(5432, ""), upstream(0, "${NOMAD_ALLOC_DIR}/tmp/db.sock")],
            "Expose": {"Paths": [path("/health?full=1"), path("metrics")]},
            "TransparentProxy": {"ExcludeInboundPorts": ["9000"]},
        }))
        .unwrap();
        let binds: Vec<String> = found.listeners.iter().map(|it| it.bind.to_string()).collect();
        assert_eq!(
            binds.join(" "),
            "0.0.0.0:20001 127.0.0.1:5432 /alloc/tmp/db.sock 0.0.0.0:20002 127.0.0.1:15001"
        );
        let local: SocketAddr = "127.0.0.1:80".parse().unwrap();
        assert_eq!(found.listeners[0].role, Role::Inbound(Some(local)));
        let exposed = |path: &str| Exposed { path: path.to_owned(), local, is_http2: false };
        let paths = vec![exposed("/health"), exposed("/metrics")];
        assert_eq!(found.listeners[3].role, Role::Expose(paths));
        assert_eq!(found.redirect.unwrap().open_ports, [9000, 81, 20_001, 20_002]);
    }

    #[test]
    fn a_sidecar_never_connects_to_an_upstream_of_its_allocation() {
        let found = plan(&json!({"Upstreams": [upstream(80, "")]})).unwrap();
        assert_eq!(found.listeners[0].role, Role::Inbound(None));
    }

    #[test]
    fn an_exposed_path_leaves_the_port_of_a_task_free() {
        for path in
            [json!({"ListenerPort": "80"}), json!({"ListenerPort": "9", "LocalPathPort": 9})]
        {
            assert_eq!(plan(&json!({"Expose": {"Paths": [path]}})).unwrap().listeners.len(), 1);
        }
    }

    #[test]
    fn invalid_settings_are_named() {
        for (proxy, expected) in [
            (json!({"Upstreams": [upstream(1, ""), upstream(1, "")]}), "127.0.0.1:1 twice"),
            (json!({"Upstreams": [upstream(20_001, "")]}), "twice"),
            (json!({"Upstreams": [upstream(0, "")]}), "`local_bind_port` is missing"),
            (json!({"Upstreams": [upstream(0, "/run/db.sock")]}), "below /alloc"),
            (json!({"LocalServiceAddress": "db.example"}), "invalid local_service_address"),
            (json!({"Expose": {"Paths": [{"ListenerPort": "none"}]}}), "invalid port \"none\""),
        ] {
            let error = plan(&proxy).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn socket_paths_stay_in_the_shared_directory(path in "/?alloc(/(\\.\\.|\\.|a|)){0,4}") {
            if let Ok(found) = plan(&json!({"Upstreams": [upstream(0, &path)]})) {
                let Bind::Unix { path, .. } = &found.listeners[1].bind else { unreachable!() };
                prop_assert!(path.is_relative() && path.ends_with("a"));
                prop_assert!(path.iter().all(|part| part == "a"));
            }
        }
    }
}
