//! Records how the running containers behave in Docker, for `compare`.
//!
//! It leaves out anything that fails in Docker too, and the changes that the plan has reported.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use futures::StreamExt as _;
use stead_api_client::v1;
use stead_client::volume::host::imported::reaches;
use stead_compose::Project;
use stead_compose::project::Service;
use stead_model::docker_socket::is_socket_path;
use stead_network::port_owner::listening;
use stead_network::types::Protocol;
use stead_routes::rule::{Rule, parse_http};
use stead_routes::settings::is_private;

use super::compare::{Fact, MAX_CONCURRENT, Observed};
use super::container::{Container, environment};
use super::host_ports::{FIRST_EPHEMERAL, pids};
use super::probe::{self, Reply, Request};
use super::survey::Plan;
use super::{Context, drift, traefik, volumes};

/// DNS, syslog, LPD, MQTT, `PostgreSQL`, Redis and printers log or print an HTTP request.
const NOT_HTTP: [u16; 8] = [53, 514, 515, 1883, 5432, 6379, 8883, 9100];

/// A port of the host that leads to a container.
struct Port {
    address: SocketAddr,
    target: u16,
    is_udp: bool,
    /// Whether Docker has chosen the host's port.
    is_dynamic: bool,
}

/// The host names of routes, each with a path.
type Sites = BTreeSet<(String, String)>;

pub(super) async fn record(cx: &Context<'_>, plan: &Plan) -> Vec<Observed> {
    let (mut running, mut found, mut sites) = (Vec::new(), Vec::new(), Sites::new());
    for source in &plan.sources {
        for service in &source.loaded.project.services {
            let replicas =
                (1..).zip(source.containers.iter().filter(|it| it.service() == service.name));
            running.extend(
                replicas
                    .filter(|it| it.1.is_running())
                    .map(|(replica, it)| (source, service, replica, it)),
            );
        }
    }
    let mut listed = BTreeSet::new();
    for (source, service, _, container) in &running {
        sites.extend(sites_of(container));
        let labels = container.config.labels.keys().filter(|key| service.labels.contains_key(*key));
        listed.extend(super::compare::entries(source.name(), &service.name, labels));
    }
    let host = host_address(cx).await;
    for (source, service, replica, container) in running {
        let (project, pid) = (&source.loaded.project, container.state.pid);
        let mut facts = mounts(plan, project, service, container);
        let networks = container.networks().filter(|it| drift::has_network(project, service, it.0));
        facts.extend(networks.map(|it| Fact::Network(it.0.clone())));
        let sockets = container
            .binds()
            .filter(|it| is_socket_path(&it.source) && drift::has_mount(project, service, it));
        let sockets = sockets.filter(|it| {
            !keeps_docker(service) && probe::sees(pid, it.destination.as_ref(), it.source.as_ref())
        });
        facts.extend(sockets.map(|it| Fact::Socket {
            target: it.destination.clone().into(),
            listed: listed.clone(),
        }));
        let mut ports = ports(cx, container, host).await;
        ports.retain(|it| {
            it.is_dynamic
                || container.host.network_mode == "host"
                || drift::has_port(service, it.address.port())
        });
        facts.extend(requests(container, &ports, &sites).await);
        found.push(Observed {
            name: container.name().to_owned(),
            project: project.name.clone(),
            service: service.name.clone(),
            replica,
            facts,
        });
    }
    if let Some(proxy) = &plan.replaced_proxy {
        let mut facts = requests(proxy, &ports(cx, proxy, host).await, &sites).await;
        facts.retain(|it| matches!(it, Fact::Reply { request, .. } if !request.host.is_empty()));
        found.push(Observed { name: "the ingress".to_owned(), facts, ..Observed::default() });
    }
    found
}

/// Whether the service gets the socket of the host's Docker instead of stead's.
pub(super) fn keeps_docker(service: &Service) -> bool {
    service.extensions.get("x-stead-docker-socket").is_some_and(|it| it.value == "host")
}

/// Prefers the node's private address, because each engine hides loopback behind its own gateway.
async fn host_address(cx: &Context<'_>) -> IpAddr {
    let node = cx.stead.find(v1::node(&cx.places.node)).await;
    let own = node
        .and_then(|it| it.attributes.get("unique.network.ip-address")?.parse::<Ipv4Addr>().ok());
    own.filter(|it| is_private((*it).into())).unwrap_or(Ipv4Addr::LOCALHOST).into()
}

fn mounts(plan: &Plan, project: &Project, service: &Service, container: &Container) -> Vec<Fact> {
    let mut facts = Vec::new();
    let mut add = |target: PathBuf, before: &Path, source: PathBuf| {
        if probe::sees(container.state.pid, &target, before) {
            facts.push(Fact::Data { target, source });
        }
    };
    let declared = stead_compose::convert::mounts_of(project, service, 0);
    for mount in container.mounts.iter().filter(|it| drift::has_mount(project, service, it)) {
        let (source, target) = (volumes::real(&mount.source), Path::new(&mount.destination));
        // Secrets and configs are bind mounts only in Docker.
        let is_bind =
            mount.kind == "bind" && declared.iter().any(|it| Path::new(&it.0.target) == target);
        let is_system = ["/dev", "/proc", "/sys"].iter().any(|it| source.starts_with(it));
        let mut is_in_place = is_bind
            && !is_system
            && !is_socket_path(&mount.source)
            && !source.starts_with(&plan.docker_volumes);
        for (dir, to) in plan.moved.iter().filter(|(dir, _)| reaches(&source, dir)) {
            if let Ok(rest) = source.strip_prefix(dir) {
                add(target.to_owned(), &source, to.join(rest));
                is_in_place = false;
            } else if let Ok(rest) = dir.strip_prefix(&source) {
                add(target.join(rest), dir, to.clone());
            }
        }
        if is_in_place {
            add(target.to_owned(), &source, mount.source.clone().into());
        }
    }
    facts
}

async fn ports(cx: &Context<'_>, container: &Container, host: IpAddr) -> Vec<Port> {
    let at = |ip: IpAddr, port| SocketAddr::new(if ip.is_unspecified() { host } else { ip }, port);
    let mut found = Vec::new();
    for (key, bindings) in &container.network_settings.ports {
        found.extend(bindings.iter().flatten().filter_map(|bound| {
            let (target, protocol) = key.split_once('/')?;
            Some(Port {
                address: at(bound.host_ip.parse().ok()?, bound.host_port.parse().ok()?),
                target: target.parse().ok()?,
                is_udp: protocol == "udp",
                is_dynamic: container.bindings().all(|(_, it)| it.host_port != bound.host_port),
            })
        }));
    }
    if container.host.network_mode == "host" {
        let pids = pids(cx, container).await.unwrap_or_default();
        // Programs choose higher ports at random, and other addresses may be on Docker's bridges.
        for (protocol, end) in [(Protocol::Tcp, FIRST_EPHEMERAL), (Protocol::Udp, 1024)] {
            for (ip, target) in listening(protocol, &pids) {
                let (address, is_udp) = (at(ip, target), protocol == Protocol::Udp);
                if target < end && (ip.is_loopback() || address.ip() == host) {
                    found.push(Port { address, target, is_udp, is_dynamic: false });
                }
            }
        }
    }
    found.dedup_by_key(|it| (it.address, it.is_udp));
    found
}

async fn requests(container: &Container, ports: &[Port], sites: &Sites) -> Vec<Fact> {
    let probes = ports.iter().map(|port| Box::pin(of_port(container, port, sites)));
    futures::stream::iter(probes).buffered(MAX_CONCURRENT).concat().await
}

async fn of_port(container: &Container, port: &Port, sites: &Sites) -> Vec<Fact> {
    if port.is_udp {
        let is_bound = probe::has_udp_port(container.state.pid, port.target);
        // The ports of a range are bound only during a call or a game.
        let is_range = [port.target.wrapping_sub(2), port.target.wrapping_add(2)]
            .iter()
            .any(|it| container.host.port_bindings.contains_key(&format!("{it}/udp")));
        return Vec::from_iter((is_bound && !is_range).then_some(Fact::UdpPort(port.target)));
    }
    let Some(plain) = Request::detect(port.address, !NOT_HTTP.contains(&port.target)).await else {
        return Vec::new();
    };
    let mut all = vec![plain.clone()];
    let is_web = matches!(port.address.port(), 80 | 443);
    if is_web || (plain.scheme != "tcp" && (container.is_traefik() || container.has_socket())) {
        // One port of Traefik serves both schemes.
        for scheme in ["http", "https"] {
            all.extend(sites.iter().cloned().map(|(host, path)| Request {
                scheme: scheme.to_owned(),
                address: port.address,
                host,
                path,
            }));
        }
    }
    let replies: Vec<Reply> =
        futures::stream::iter(&all).map(Request::send).buffered(MAX_CONCURRENT).collect().await;
    let fact = |(request, reply): (Request, Reply)| match reply {
        Reply::None | Reply::Status(429 | 500..) => None,
        Reply::Status(400) if !request.host.is_empty() => None,
        _ => Some(Fact::Reply {
            request,
            reply,
            dynamic_target: port.is_dynamic.then_some(port.target),
        }),
    };
    all.into_iter().zip(replies).filter_map(fact).collect()
}

/// Returns the sites that a container defines for Traefik, nginx-proxy or caddy-docker-proxy.
fn sites_of(container: &Container) -> Sites {
    let (labels, mut sites) = (&container.config.labels, Sites::new());
    let own = if container.is_traefik() {
        traefik::read(container)
    } else {
        stead_traefik::Traefik::default()
    };
    let rules = labels.iter().filter(|(key, _)| {
        key.starts_with("traefik.http.routers.") && key.rsplit('.').next() == Some("rule")
    });
    for rule in
        rules.map(|it| it.1.as_str()).chain(own.rules()).filter_map(|it| parse_http(it).ok())
    {
        let hosts = Some(rule.named_hosts()).filter(|it| !it.is_empty());
        let (hosts, path) =
            (hosts.unwrap_or_else(|| ["localhost"].into()), path_of(&rule).unwrap_or("/"));
        sites.extend(hosts.into_iter().map(|host| (host.to_owned(), path.to_owned())));
    }
    let lists = [
        environment(&container.config).remove("VIRTUAL_HOST"),
        labels.get("caddy").map(String::as_str),
    ];
    let hosts = lists.into_iter().flatten().flat_map(|it| it.split([',', ' ']));
    sites.extend(
        hosts.filter_map(|it| it.rsplit('/').next()).map(|it| (it.to_owned(), "/".to_owned())),
    );
    sites.retain(|(host, path)| {
        !host.is_empty() && host.bytes().chain(path.bytes()).all(|it| it.is_ascii_graphic())
    });
    sites
}

fn path_of(rule: &Rule) -> Option<&str> {
    match rule {
        Rule::Path(path) | Rule::PathPrefix(path) => Some(path),
        Rule::And(rules) | Rule::Or(rules) => rules.iter().find_map(path_of),
        _ => None,
    }
}
