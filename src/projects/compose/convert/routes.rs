//! Converts `-domain` options and Traefik's labels to the tags of a service, by container port.

use std::collections::{BTreeMap, BTreeSet};

use stead_routes::spelling::resembles_restriction;

use super::hcl::Value;
use super::network::Mode;
use super::ports::Ports;
use super::values::require_plain;
use super::{Context, Domain, Options};
use crate::catalog::LOGIN_KEY;
use crate::load::UNREAD_RESTRICTION;
use crate::project::{Extension, Project, Protocol, Service, Text};

/// Common HTTP ports, in order of preference.
const HTTP_PORTS: [u16; 7] = [80, 8080, 3000, 8000, 5000, 9000, 8081];
const HTTPS_PORTS: [u16; 3] = [443, 8443, 9443];
const PORT_SUFFIX: &str = ".loadbalancer.server.port";
/// Labels that become tags of all routes of their service.
pub(crate) const OPTION_LABELS: [&str; 5] = [
    "ingress.client_cert",
    "ingress.keep_slashes",
    "ingress.login",
    "ingress.private",
    "ingress.public",
];

/// The routes to one port of a container.
#[derive(Debug, Default)]
pub(super) struct Route {
    /// Label of the group's port.
    pub(super) label: String,
    pub(super) tags: Vec<Value>,
    /// The `-domain` options.
    pub(super) domains: Vec<String>,
    /// Whether requests reach the port. A router may instead lead to a service inside Traefik.
    pub(super) is_used: bool,
}

/// Whether a label is one of Traefik's.
pub(crate) fn is_traefik_label(key: &str) -> bool {
    key.get(..8).is_some_and(|start| start.eq_ignore_ascii_case("traefik."))
}

/// A label of Traefik, such as `traefik.http.routers.web.rule`.
struct Label<'a> {
    key: &'a str,
    lower: String,
    value: &'a Text,
}

impl Label<'_> {
    /// Returns the protocol, the kind and the name, such as `http`, `routers` and `web`.
    fn subject(&self) -> [&str; 3] {
        let mut parts = self.lower.split('.').skip(1);
        std::array::from_fn(|_| parts.next().unwrap_or_default())
    }

    fn port(&self) -> Option<u16> {
        let port = self.value.as_str().trim().parse().ok();
        port.filter(|port| *port > 0 && self.lower.ends_with(PORT_SUFFIX))
    }
}

fn all_traefik_labels(service: &Service) -> Vec<Label<'_>> {
    let all = service.labels.iter().chain(&service.deploy.labels);
    all.filter(|(key, _)| is_traefik_label(key))
        .map(|(key, value)| Label { key, lower: key.to_ascii_lowercase(), value })
        .collect()
}

/// Returns the labels that define routes, or none if the service is disabled for Traefik.
fn traefik_labels(service: &Service) -> Vec<Label<'_>> {
    let mut labels = all_traefik_labels(service);
    let disables = |label: &Label<'_>| {
        label.lower == "traefik.enable" && !label.value.as_str().eq_ignore_ascii_case("true")
    };
    let is_enabled = !labels.iter().any(disables);
    // A misspelt label stays, so that the ingress refuses the route that it should have protected.
    labels
        .retain(|label| is_enabled && !matches!(label.subject()[0], "enable" | "docker" | "swarm"));
    if !labels.iter().any(|label| matches!(label.subject()[0], "http" | "tcp" | "udp")) {
        labels.clear();
    }
    labels
}

/// Whether Traefik's labels become tags, which show their values.
pub(crate) fn has_traefik_tags(service: &Service) -> bool {
    !traefik_labels(service).is_empty()
}

/// Whether a service has a route whose port only the `EXPOSE` of its image can give.
pub(crate) fn needs_image_port(service: &Service, options: &Options) -> bool {
    let labels = traefik_labels(service);
    let is_open = |domain: &Domain| domain.service == service.name && domain.port.is_none();
    let published = service.ports.iter().map(|port| port.protocol);
    let mut known = published.chain(service.expose.iter().map(|(_, protocol)| *protocol));
    (!labels.is_empty() || options.domains.iter().any(is_open))
        && labels.iter().all(|label| label.port().is_none())
        && known.all(|protocol| protocol != Protocol::Tcp)
}

/// Returns the port that serves HTTP, and warns if it is a guess.
fn default_port(cx: &mut Context<'_>, service: &Service, hint: &str) -> u16 {
    let published = service.ports.iter().filter(|port| port.protocol == Protocol::Tcp);
    let on_80 = published.clone().find(|port| port.published.is_some_and(|it| it.first == 80));
    let exposed = service.expose.iter().filter(|(_, protocol)| *protocol == Protocol::Tcp);
    let known: Vec<u16> =
        published.map(|port| port.target).chain(exposed.map(|(range, _)| range.first)).collect();
    let common = HTTP_PORTS.into_iter().find(|port| known.contains(port));
    let port = on_80.map(|port| port.target).or(common).or_else(|| known.first().copied());
    let port = port.unwrap_or(80);
    if on_80.is_none() && (known.is_empty() || known.iter().any(|other| *other != port)) {
        let amount = if known.is_empty() { "no port" } else { "several ports" };
        let message = format!("`{}` has {amount}; requests go to port {port}", service.name);
        cx.warn(&service.location, message, hint);
    }
    port
}

/// Returns the lowest UDP port, for a UDP router without a port.
fn udp_port(service: &Service) -> Option<u16> {
    let published = service.ports.iter().map(|port| (port.target, port.protocol));
    let exposed = service.expose.iter().map(|(range, protocol)| (range.first, *protocol));
    published.chain(exposed).filter(|it| it.1 == Protocol::Udp).map(|it| it.0).min()
}

/// Returns the routes of a service, by container port.
pub(super) fn convert(
    cx: &mut Context<'_>,
    service: &Service,
    ports: &mut Ports,
) -> BTreeMap<u16, Route> {
    let labels = traefik_labels(service);
    let mut domains: Vec<&Domain> =
        cx.options.domains.iter().filter(|domain| domain.service == service.name).collect();
    domains.sort();
    domains.dedup();
    let mut routes = BTreeMap::new();
    if ports.mode == Mode::None && !(labels.is_empty() && domains.is_empty()) {
        let message = "a service without a network cannot have a route";
        cx.error(service.location_of("network_mode"), message, "remove `network_mode`");
        return routes;
    }
    let mut default = labels.iter().filter(|it| it.subject()[0] == "http").find_map(Label::port);
    for domain in domains {
        let hint = format!("name the port: `-domain {}:PORT={}`", service.name, domain.host);
        let port = domain
            .port
            .unwrap_or_else(|| *default.get_or_insert_with(|| default_port(cx, service, &hint)));
        if ports.mode == Mode::Host && matches!(port, 80 | 443) {
            let message = format!("the ingress needs port {port} of the host for `-domain`");
            cx.error(service.location_of("network_mode"), message, "remove `network_mode`");
        }
        let scheme = if HTTPS_PORTS.contains(&port) { " scheme=https" } else { "" };
        let route = entry(&mut routes, ports, service, port);
        route.tags.push(format!("ingress={}{scheme}", domain.host).into());
        route.domains.push(domain.to_string());
        route.is_used = true;
        cx.out.urls.push((service.name.clone(), format!("https://{}", domain.host)));
    }
    let switch = service.labels.get("traefik.enable").filter(|text| text.as_str() == "true");
    let mut labelled = BTreeSet::new();
    if !labels.is_empty() {
        labelled.extend(add_labels(cx, service, &labels, ports, &mut routes));
    } else if let Some(switch) = switch.filter(|_| routes.is_empty()) {
        let hint = format!("add a router's `rule`, or `-domain {}=HOST`", service.name);
        cx.warn(&switch.location, "`traefik.enable` alone creates no route", &hint);
    }
    for (_, route) in routes.iter_mut().filter(|(port, _)| !labelled.contains(*port)) {
        route.tags.extend(disabled_tags(cx, service).into_iter().map(Value::from));
    }
    if let Some(key) = cx.project.extensions.get(UNREAD_RESTRICTION).filter(|_| !routes.is_empty())
    {
        let message = format!("the routes of `{}` would lack this restriction", service.name);
        cx.error(&key.location, message, &format!("write `{LOGIN_KEY}: true`, or remove the key"));
    }
    add_guards(cx, service, &mut routes);
    routes
}

fn add_guards(cx: &mut Context<'_>, service: &Service, routes: &mut BTreeMap<u16, Route>) {
    let mut own = if routes.is_empty() { Vec::new() } else { option_tags(cx, service) };
    own.extend(login_tag(cx, service));
    for (port, route) in routes {
        cx.covered.insert(service.name.clone());
        let tags = super::guards::of_route(cx, service, *port, &own);
        route.tags.extend(tags.into_iter().map(Value::from));
    }
}

/// Returns Traefik's labels for a domain whose port has no router, if they may restrict access. They
/// define no route there, but the ingress gives the domain their restrictions.
fn disabled_tags(cx: &mut Context<'_>, service: &Service) -> Vec<String> {
    let mut labels = all_traefik_labels(service);
    labels.retain(|it| {
        !matches!(it.subject(), ["enable" | "docker" | "swarm", ..] | [_, "services", _])
    });
    if !labels
        .iter()
        .any(|it| resembles_restriction(it.key) || it.value.as_str().contains("ClientIP"))
    {
        return Vec::new();
    }
    let tags = labels.iter().filter_map(|label| tag(cx, label, &labels));
    tags.chain(["traefik.enable=false".to_owned()]).collect()
}

/// Returns the tags for [`OPTION_LABELS`], and for misspelled restrictions, with which the ingress
/// refuses the routes. Other labels below `ingress` may belong to other programs.
pub(super) fn option_tags(cx: &mut Context<'_>, service: &Service) -> Vec<String> {
    let mut tags = Vec::new();
    let hint = format!("use `{}`, or the key `{LOGIN_KEY}`", OPTION_LABELS.join("`, `"));
    for (key, text) in service.labels.iter().chain(&service.deploy.labels) {
        let is_misplaced = key == "ingress" && matches!(text.as_str(), "private" | "login");
        if is_misplaced || OPTION_LABELS.iter().any(|it| it.eq_ignore_ascii_case(key)) {
            require_plain(cx, key, text);
            let value = if text.as_str().is_empty() { "true" } else { text.as_str() };
            tags.push(format!("{key}={value}"));
        } else if !is_traefik_label(key) && resembles_restriction(key) {
            let message =
                format!("unknown label `{key}` may be a restriction, so the routes stay closed");
            cx.warn(&text.location, message, &hint);
            tags.push(key.clone());
        } else if key.split('.').next().is_some_and(|it| it.eq_ignore_ascii_case("ingress")) {
            let message = format!("label `{key}` has no effect on routes");
            cx.warn(&text.location, message, &hint);
        }
    }
    tags.sort();
    tags
}

/// Returns the `x-stead-login` of a service, or else of its project, unless the service names
/// policies in a label.
pub(crate) fn login_key<'a>(project: &'a Project, service: &'a Service) -> Option<&'a Extension> {
    let has_label = service
        .labels
        .get("ingress.login")
        .is_some_and(|it| !matches!(it.as_str(), "" | "true" | "false"));
    let of_project = || project.extensions.get(LOGIN_KEY).filter(|_| !has_label);
    service.extensions.get(LOGIN_KEY).or_else(of_project)
}

pub(super) fn login_tag(cx: &mut Context<'_>, service: &Service) -> Option<String> {
    let key = login_key(cx.project, service)?;
    let value = key.value.as_str().unwrap_or_default();
    let is_name = |name: &str| {
        !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_:".contains(c))
    };
    if !value.split(',').all(is_name) {
        let hint = "expected `true`, `false`, or names of policies such as `family,friends`";
        cx.error(&key.location, format!("invalid value of `{LOGIN_KEY}`"), hint);
    }
    (value != "false").then(|| format!("ingress.login={value}"))
}

fn entry<'a>(
    routes: &'a mut BTreeMap<u16, Route>,
    ports: &mut Ports,
    service: &Service,
    port: u16,
) -> &'a mut Route {
    let new = || Route { label: ports.for_route(service, port), ..Route::default() };
    routes.entry(port).or_insert_with(new)
}

/// The container ports of a service's routers and of its Traefik services.
struct Targets<'a> {
    /// Ports by protocol and name of the Traefik service.
    ports: BTreeMap<(&'a str, &'a str), u16>,
    /// The `service` options by protocol and name of the router.
    services: BTreeMap<(&'a str, &'a str), String>,
}

impl<'a> Targets<'a> {
    fn of(labels: &'a [Label<'_>]) -> Self {
        let (mut ports, mut services) = (BTreeMap::new(), BTreeMap::new());
        for label in labels {
            let [protocol, _, name] = label.subject();
            ports.extend(label.port().map(|port| ((protocol, name), port)));
            if label.lower == format!("traefik.{protocol}.routers.{name}.service") {
                let target = label.value.as_str().to_ascii_lowercase();
                services.insert((protocol, name), target.trim_end_matches("@docker").to_owned());
            }
        }
        Self { ports, services }
    }

    /// Returns the service that a router's label leads to, if the router names one.
    fn service(&self, label: &'a Label<'_>) -> Option<&str> {
        let [protocol, kind, name] = label.subject();
        self.services.get(&(protocol, name)).filter(|_| kind == "routers").map(String::as_str)
    }

    fn port(&self, label: &'a Label<'_>) -> Option<u16> {
        let [protocol, _, name] = label.subject();
        let named = self.ports.get(&(protocol, self.service(label).unwrap_or(name)));
        let first = || self.ports.iter().find(|((own, _), _)| *own == protocol);
        named.or_else(|| first().map(|(_, port)| port)).copied()
    }
}

/// Gives each router the port of its Traefik service. Middlewares go to the port of the first.
/// Returns the ports that got labels.
fn add_labels(
    cx: &mut Context<'_>,
    service: &Service,
    labels: &[Label<'_>],
    ports: &mut Ports,
    routes: &mut BTreeMap<u16, Route>,
) -> BTreeSet<u16> {
    cx.need(service, "ingress { traefik_tags = true }");
    let mut targets = Targets::of(labels);
    if targets.ports.keys().all(|(protocol, _)| *protocol != "udp") {
        targets.ports.extend(udp_port(service).map(|port| (("udp", ""), port)));
    }
    let hint = "add the label `traefik.http.services.NAME.loadbalancer.server.port`";
    let is_udp = labels.iter().all(|label| label.subject()[0] == "udp");
    let alike = targets.ports.iter().filter(|((protocol, _), _)| (*protocol == "udp") == is_udp);
    let default = alike.map(|(_, port)| port).chain(routes.keys()).next().copied();
    let default = default.unwrap_or_else(|| default_port(cx, service, hint));
    // Tags without a router get a default one, which would publish the port without middlewares.
    let routers = labels.iter().filter(|label| label.subject()[1] == "routers");
    let routed: BTreeSet<u16> = routers.map(|it| targets.port(it).unwrap_or(default)).collect();
    let first = routed.first().copied().unwrap_or(default);
    let mut enabled = BTreeSet::new();
    for label in labels {
        let [protocol, kind, _] = label.subject();
        let is_bound = matches!(kind, "routers" | "services");
        let port = if is_bound { targets.port(label).unwrap_or(default) } else { first };
        if port != first && !routed.contains(&port) {
            let message =
                format!("`{}` is ignored, because no router leads to its port", label.key);
            cx.warn(&label.value.location, message, "name the service in a router's `service`");
            continue;
        }
        let route = entry(routes, ports, service, port);
        if enabled.insert(port) {
            route.tags.push("traefik.enable=true".into());
        }
        let is_elsewhere = targets.service(label).is_some_and(|name| name.contains('@'));
        route.is_used |= kind == "routers" && protocol != "udp" && !is_elsewhere;
        route.tags.extend(tag(cx, label, labels).map(Value::from));
    }
    enabled
}

fn tag(cx: &mut Context<'_>, label: &Label<'_>, all: &[Label<'_>]) -> Option<String> {
    let [protocol, kind, name] = label.subject();
    if label.port().is_some() {
        // The port is that of the `service` block. A default option keeps the name defined.
        let is_defined =
            |other: &Label<'_>| other.subject() == label.subject() && other.port().is_none();
        let option = match protocol {
            _ if all.iter().any(is_defined) => return None,
            "http" => "passhostheader=true",
            "tcp" => "terminationdelay=100",
            // A UDP service has no other option. The ingress maps the port.
            "udp" => return Some(format!("{}={}", label.key, label.port()?)),
            _ => return None,
        };
        let name = label.key.split('.').nth(3).unwrap_or(name);
        return Some(format!("traefik.{protocol}.services.{name}.loadbalancer.{option}"));
    }
    require_plain(cx, label.key, label.value);
    if label.value.has_variables() && kind == "middlewares" {
        let message = format!("the value of `{}` is stored unencrypted", label.key);
        let hint = "if it is a password, use `x-stead-login: true` instead";
        cx.warn(&label.value.location, message, hint);
    }
    // The tags of one provider refer to each other without a suffix.
    let is_reference = matches!(label.lower.rsplit('.').next(), Some("middlewares" | "service"));
    let value = label.value.as_str();
    let value = if is_reference { value.replace("@docker", "") } else { value.to_owned() };
    Some(format!("{}={value}", label.key))
}
