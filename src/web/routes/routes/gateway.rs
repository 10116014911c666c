//! The routes of Connect's ingress gateways. Each listener of each allocation is an entry point of
//! its own, and its routes lead to the upstreams of that allocation.
//!
//! Pure: no I/O, clock or randomness.

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};
use stead_model::connect::gateway::{Gateway, Listener, Target};

use super::{RouteInfo, Routes, WantedName};
use crate::middleware::{Headers, Middleware};
use crate::rule::{Pattern, Rule, covers};
use crate::settings::{Settings, WEB};
use crate::table::{Backend, EntryPoint, HttpRoute, Protocol, Service, TcpRoute, TcpTls};

/// A running ingress gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewaySource {
    /// Namespace of the job.
    pub namespace: String,
    /// ID of the job.
    pub job: String,
    /// Name of the gateway's service.
    pub name: String,
    /// ID of the allocation.
    pub alloc: String,
    /// The allocation's address on its node's bridge.
    pub address: IpAddr,
    /// The listeners.
    pub gateway: Gateway,
}

impl GatewaySource {
    /// Returns the entry points. Their sockets belong into the allocation's network.
    pub fn entry_points(&self) -> impl Iterator<Item = EntryPoint> {
        self.gateway.listeners.iter().map(|listener| EntryPoint {
            name: self.entry_name(listener),
            address: SocketAddr::new(self.address, listener.port),
            private: false,
            trusted_proxies: Vec::new(),
        })
    }

    fn entry_name(&self, listener: &Listener) -> String {
        format!("gateway-{}:{}", self.alloc.get(..8).unwrap_or(&self.alloc), listener.port)
    }

    /// Adds the routes, and the names that need a certificate.
    pub fn add_to(&self, routes: &mut Routes, settings: &Settings) {
        for listener in self.gateway.listeners.iter().filter(|_| settings.enabled) {
            let mut targets: Vec<(usize, &Target)> = listener.services.iter().enumerate().collect();
            // A service for all hosts gets only the requests that no other service matches.
            targets.sort_by_key(|(_, target)| target.hosts.iter().any(|host| host == "*"));
            for (at, target) in targets {
                let is_repeated = listener.services[..at].iter().any(|it| it.name == target.name);
                let suffix = if is_repeated { format!("#{at}") } else { String::new() };
                let entry = self.entry_name(listener);
                let name = format!("{}/{}{suffix}@{entry}", self.namespace, target.name);
                self.add_route(routes, listener, target, name);
                for host in hosts(target).into_iter().filter(|_| listener.tls) {
                    self.want(routes, settings, host);
                }
            }
        }
    }

    fn add_route(&self, routes: &mut Routes, listener: &Listener, target: &Target, name: String) {
        let is_tcp = listener.protocol == "tcp";
        let rule = if is_tcp { Rule::Any } else { rule(target) };
        routes.info.push(RouteInfo {
            name: name.clone(),
            namespace: self.namespace.clone(),
            job: self.job.clone(),
            service: self.name.clone(),
            rule: rule.to_string(),
            hosts: if is_tcp && !listener.tls { Vec::new() } else { hosts(target) },
            tls: listener.tls,
            ..RouteInfo::default()
        });
        let address = SocketAddr::new(self.address, target.upstream_port);
        let backends = vec![Backend { address, alloc: self.alloc.clone() }];
        let entry_points = vec![self.entry_name(listener)];
        if is_tcp {
            let tls = if listener.tls { TcpTls::Terminate } else { TcpTls::None };
            let allow_lists = Vec::new();
            routes.tcp.push(TcpRoute { name, entry_points, tls, rule, allow_lists, backends });
            return;
        }
        let (request, response) = (target.request_headers.clone(), target.response_headers.clone());
        let headers = Headers { request, response, ..Headers::default() };
        let headers = (headers != Headers::default()).then(|| Box::new(headers));
        let protocol = if listener.protocol == "http" { Protocol::Http } else { Protocol::H2c };
        routes.http.push(HttpRoute {
            name,
            entry_points,
            tls: listener.tls,
            rule,
            middlewares: headers.map(Middleware::Headers).into_iter().collect(),
            service: Service { backends, protocol, reconnects: true, ..Service::default() },
        });
    }

    /// Requests a certificate, unless the name belongs to another namespace.
    fn want(&self, routes: &mut Routes, settings: &Settings, name: String) {
        let mut foreign = routes.claims.iter().filter(|claim| claim.namespace != self.namespace);
        if foreign.any(|claim| claim.host == name || covers(&claim.host, &name)) {
            return;
        }
        let Err(at) = routes.certificates.binary_search_by(|it| it.name.cmp(&name)) else { return };
        let has_web = routes.entry_points.iter().any(|entry| entry.name == WEB);
        if !has_web && settings.acme.needs_http_challenge(&name) {
            routes.entry_points.extend(settings.entry_point(WEB).cloned());
        }
        let (namespace, job) = (self.namespace.clone(), self.job.clone());
        routes.certificates.insert(at, WantedName { name, namespace, job, covers: Vec::new() });
    }
}

/// Returns the names of a service without their ports, or its name in Consul's DNS.
fn hosts(target: &Target) -> Vec<String> {
    let named = target.hosts.iter().filter_map(|host| host.split(':').next());
    let mut names: Vec<_> = named.filter(|host| *host != "*").map(str::to_lowercase).collect();
    names.sort();
    names.dedup();
    if names.is_empty() {
        names.push(format!("{}.ingress.consul", target.name.to_lowercase()));
    }
    names
}

fn rule(target: &Target) -> Rule {
    if target.hosts.iter().any(|host| host == "*") {
        return Rule::Any;
    }
    let name = target.name.to_lowercase();
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if target.hosts.is_empty()
        && is_plain
        && let Ok(pattern) = Pattern::new(&format!("^{name}\\.ingress\\."))
    {
        return Rule::HostRegexp(pattern);
    }
    Rule::Or(hosts(target).into_iter().map(Rule::Host).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::Claim;

    #[test]
    fn each_service_gets_a_route_to_its_upstream_and_only_free_names_a_certificate() {
        let target = |name: &str, hosts: &[&str], upstream_port| Target {
            name: name.to_owned(),
            hosts: hosts.iter().map(|host| (*host).to_owned()).collect(),
            upstream_port,
            ..Target::default()
        };
        let services = vec![
            target("rest", &["*"], 1),
            target("web", &["Web.example.com:8443", "taken.example.com"], 2),
            target("api", &[], 3),
        ];
        let listener = Listener { port: 8443, protocol: "http".to_owned(), tls: true, services };
        let source = GatewaySource {
            namespace: "default".to_owned(),
            job: "edge".to_owned(),
            name: "edge".to_owned(),
            alloc: "0123456789".to_owned(),
            address: [172, 26, 64, 2].into(),
            gateway: Gateway { listeners: vec![listener] },
        };
        let (host, namespace) = ("taken.example.com".to_owned(), "other".to_owned());
        let claims = vec![Claim { host, namespace, job: String::new() }];
        let mut routes = Routes { claims, ..Routes::default() };
        source.add_to(&mut routes, &Settings::default());
        let ports = routes.http.iter().map(|route| route.service.backends[0].address.port());
        assert_eq!(ports.collect::<Vec<_>>(), [2, 3, 1]);
        assert_eq!(routes.http[0].name, "default/web@gateway-01234567:8443");
        let names: Vec<_> = routes.certificates.iter().map(|it| it.name.as_str()).collect();
        assert_eq!(names, ["api.ingress.consul", "rest.ingress.consul", "web.example.com"]);
    }
}
