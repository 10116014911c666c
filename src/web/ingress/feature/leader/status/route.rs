//! Describes one route, and explains the first reason why a request would fail.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::net::IpAddr;

use stead_acme::status::State;
use stead_acme::stored::Stored;
use stead_model::NodeId;
use stead_routes::extensions::{ExtendedRoutes, ExtendedSettings};
use stead_routes::middleware::Middleware;
use stead_routes::routes::{Instance, Problem, RouteInfo, UI_ROUTE, original_name};
use stead_routes::table::{Backend, TcpTls};
use stead_routes::udp::{HTTP3_SUFFIX, failure_key};
use stead_sys::escape::ShellWord;
use stead_view::{IngressBackend, IngressCertificate, IngressRoute};

use crate::feature::feed::{Feed, LanLink, Placement};
use crate::feature::node::controller::reach::Viewpoint;
use crate::feature::node::lan;
use crate::feature::node::login::{NEEDS_ACLS, needs_acls};
use crate::feature::report::{NodeReport, Report};

/// Everything that the description of a route is derived from.
pub(super) struct Facts<'a> {
    pub settings: &'a ExtendedSettings,
    pub has_acl: bool,
    pub feed: &'a Feed,
    pub routes: &'a ExtendedRoutes,
    pub stored: &'a Stored,
    /// `None` if the nodes were not queried.
    pub reports: Option<&'a [NodeReport]>,
    /// Whether the caller may see the jobs of a namespace, or with `None` the hosts' processes.
    pub can_see: &'a dyn Fn(Option<&str>) -> bool,
    /// Whether the allocation with an ID sleeps.
    pub is_sleeping: &'a dyn Fn(&str) -> bool,
    /// Whether the job with a namespace and an ID is an app.
    pub is_app: &'a dyn Fn(&str, &str) -> bool,
    /// Unix seconds.
    pub now: i64,
}

/// A status other than ready, with its cause and fix.
struct Verdict(&'static str, String, String);

/// Returns whether a problem is shown with the route.
pub(super) fn concerns(problem: &Problem, info: &RouteInfo) -> bool {
    let is_own = (&problem.namespace, &problem.job) == (&info.namespace, &info.job);
    is_own
        && (problem.route == info.name
            || problem.route.is_empty() && problem.service == info.service)
}

pub(crate) fn restrictions(routes: &ExtendedRoutes, info: &RouteInfo) -> Vec<String> {
    let restriction = |middleware: &Middleware| match middleware {
        Middleware::Login(_) | Middleware::WebUi => Some("with a login"),
        Middleware::BasicAuth(_) => Some("with a password"),
        Middleware::ForwardAuth(_) => Some("with the approval of an authentication server"),
        Middleware::IpAllowList(ranges)
            if !info.private && ranges.iter().all(|range| range.prefix_len() > 0) =>
        {
            Some(crate::feature::leader::access::LISTED)
        }
        _ => None,
    };
    // Entry points can have different middlewares, and a client can choose the weakest.
    let copies = routes.http.iter().filter(|route| {
        let redirects = |it: &Middleware| matches!(it, Middleware::RedirectScheme { .. });
        let serves = route.tls || !route.middlewares.iter().any(redirects);
        route.name == info.name
            || serves && route.name.split('+').next() == Some(info.name.as_str())
    });
    let lists = copies.map(|route| route.middlewares.iter().filter_map(restriction));
    let all = lists.min_by_key(|list| list.clone().count()).into_iter().flatten();
    let certificate = routes.extensions.requires_certificate(&info.name);
    let all = all.chain(certificate.then_some("with a client certificate"));
    all.collect::<BTreeSet<_>>().into_iter().map(str::to_owned).collect()
}

impl Facts<'_> {
    /// Returns whether a node refuses the route because it cannot restrict it as the leader does.
    fn lacks_guard(&self, report: &Report, route: &IngressRoute) -> bool {
        let leader = &self.feed.guards;
        let is_weaker = match &report.guards {
            Some(own) => route.entry_points.iter().any(|name| {
                leader.exceeds(own, name) && report.listeners.iter().any(|it| it.name == *name)
            }),
            None => leader.has_implicit(),
        };
        let is_unchecked = self.routes.extensions.requires_certificate(&route.name)
            && !report.with_client_certs.contains(&route.name);
        report.is_current && report.error.is_none() && (is_weaker || is_unchecked)
    }

    pub(super) fn describe(&self, info: &RouteInfo) -> IngressRoute {
        let http = self.routes.http.iter().find(|route| route.name == info.name);
        let tcp = self.routes.tcp.iter().find(|route| route.name == info.name);
        let udp = self.routes.extensions.udp.iter().find(|route| route.name == info.name);
        let (protocol, entry_points, backends) = match (http, tcp, udp) {
            (_, _, Some(route)) => ("udp", route.entry_points.clone(), route.backends.as_slice()),
            (None, Some(route), _) => {
                let protocol = if route.tls == TcpTls::None { "tcp" } else { "tls" };
                (protocol, route.entry_points.clone(), route.backends.as_slice())
            }
            _ => (
                if info.tls { "https" } else { "http" },
                http.map(|route| route.entry_points.clone()).unwrap_or_default(),
                http.map(|route| route.service.backends.as_slice()).unwrap_or_default(),
            ),
        };
        let is_passthrough = tcp.is_some_and(|route| route.tls == TcpTls::Passthrough);
        let has_certificates = info.tls && !is_passthrough && info.error.is_none();
        let hosts = info.hosts.iter().filter(|_| has_certificates);
        let mut route = IngressRoute {
            name: info.name.clone(),
            namespace: info.namespace.clone(),
            job_id: info.job.clone(),
            service: info.service.clone(),
            protocol: protocol.to_owned(),
            rule: info.rule.clone(),
            hosts: info.hosts.clone(),
            urls: if info.error.is_none() { info.urls.clone() } else { Vec::new() },
            entry_points,
            private: info.private,
            middlewares: info.middlewares.clone(),
            backends: self.backends(info, backends),
            certificates: hosts.filter_map(|host| self.certificate(host)).collect(),
            ..IngressRoute::default()
        };
        route.entry_points.extend(self.entry_points_of_copies(&info.name));
        self.count_requests(&mut route);
        let lacks_acls = !self.has_acl && http.is_some_and(needs_acls);
        let error = info.error.clone().or_else(|| lacks_acls.then(|| NEEDS_ACLS.to_owned()));
        let verdict = error.map(|it| Verdict(IngressRoute::FAILED, it, String::new()));
        let verdict = verdict
            .or_else(|| self.proxy_verdict(&route))
            .or_else(|| certificate_verdict(&route, &[State::Failed, State::Expired]))
            .or_else(|| backend_verdict(&route, (self.is_app)(&info.namespace, &info.job)))
            .or_else(|| certificate_verdict(&route, &[State::Pending]))
            .or_else(|| self.sleep_verdict(&route));
        let Verdict(status, explanation, hint) =
            verdict.unwrap_or_else(|| Verdict(IngressRoute::READY, String::new(), String::new()));
        let mut warnings = self.warnings(info, &route);
        warnings.retain(|warning| explanation.is_empty() || !warning.contains(&explanation));
        for backend in route.backends.iter_mut().filter(|it| it.healthy && it.note.is_empty()) {
            if (self.is_sleeping)(&backend.alloc_id) {
                backend.note.push_str("sleeping until the next request");
            }
        }
        IngressRoute { status: status.to_owned(), explanation, hint, warnings, ..route }
    }

    fn sleep_verdict(&self, route: &IngressRoute) -> Option<Verdict> {
        let mut serving = route.backends.iter().filter(|backend| backend.healthy).peekable();
        let sleeps = serving.peek().is_some() && serving.all(|it| (self.is_sleeping)(&it.alloc_id));
        sleeps.then(|| Verdict(IngressRoute::SLEEPING, String::new(), String::new()))
    }

    /// Returns the reports of the nodes that have the ingress enabled.
    fn proxies(&self) -> impl Iterator<Item = (&NodeReport, &Report)> {
        let reports = self.reports.unwrap_or_default().iter();
        reports.filter_map(|node| Some((node, node.report.as_ref().ok().filter(|it| it.enabled)?)))
    }

    fn entry_points_of_copies(&self, route: &str) -> Vec<String> {
        let http = self.routes.http.iter().map(|it| (it.name.as_str(), &it.entry_points));
        let tcp = self.routes.tcp.iter().map(|it| (it.name.as_str(), &it.entry_points));
        let copies = http.chain(tcp).filter(|(it, _)| *it != route && original_name(it) == route);
        copies.flat_map(|(_, names)| names.clone()).collect()
    }

    fn count_requests(&self, route: &mut IngressRoute) {
        for (_, report) in self.proxies() {
            let all = report.proxy.statistics.routes.iter();
            for (_, counted) in all.filter(|(name, _)| original_name(name) == route.name) {
                route.requests += counted.requests() + counted.connections;
                route.server_errors += counted.server_errors();
                route.open += counted.open;
            }
        }
    }

    /// Lists the instances in `served`, and the other instances of the route's service.
    fn backends(&self, info: &RouteInfo, served: &[Backend]) -> Vec<IngressBackend> {
        let host =
            self.routes.extensions.routes.get(&info.name).and_then(|it| it.external.as_ref());
        if let Some(host) = host.filter(|_| !served.is_empty()) {
            return vec![super::external::backend(&info.name, host, served, self.proxies())];
        }
        let own = self.feed.sources.iter().filter(|source| {
            (&source.namespace, &source.job, &source.name)
                == (&info.namespace, &info.job, &info.service)
        });
        let is_idle = |instance: &&Instance| served.iter().all(|it| it.alloc != instance.alloc);
        let idle = own.filter_map(|source| source.instance.as_ref()).filter(is_idle);
        let idle = idle.filter_map(|instance| {
            let at = self.feed.allocs.get(&instance.alloc)?;
            let note = match instance {
                _ if at.is_waiting => "it waits to replace the previous allocation".to_owned(),
                Instance { address, .. } if address.port() == 0 => {
                    "the service has no port".to_owned()
                }
                Instance { healthy: false, .. } => {
                    failing_checks(instance, at, (self.is_app)(&info.namespace, &info.job))
                }
                _ if info.error.is_some() => "the route is not served".to_owned(),
                _ => "its tags do not define this route".to_owned(),
            };
            Some(IngressBackend {
                alloc_id: instance.alloc.clone(),
                node_name: at.node_name.clone(),
                address: instance.address.to_string(),
                healthy: false,
                note,
            })
        });
        let is_udp = self.routes.extensions.udp.iter().any(|route| route.name == info.name);
        let serving = served.iter().filter_map(|backend| {
            Some(self.serving_backend(backend, self.feed.allocs.get(&backend.alloc)?, is_udp))
        });
        serving.chain(idle).collect()
    }

    fn serving_backend(&self, backend: &Backend, at: &Placement, is_udp: bool) -> IngressBackend {
        let udp: Vec<_> =
            self.routes.extensions.udp_entry_points.iter().map(|it| it.base.clone()).collect();
        let entry_points = if is_udp { &udp } else { &self.settings.entry_points };
        let reach = |node: &NodeId, addresses: &[IpAddr]| {
            Viewpoint { node, entry_points, addresses }.reach(backend, at)
        };
        let local = reach(&at.node, &[]);
        let is_gateway = self.feed.gateways.iter().any(|it| it.alloc == backend.alloc);
        let problem_of =
            |node: &NodeReport, report: &Report| match reach(&node.node.id, &report.addresses) {
                Err(reason) => Some(reason.to_string()),
                Ok(_) if (self.is_sleeping)(&backend.alloc) => None,
                Ok(dialled) => {
                    let mut failed = report.proxy.failed_backends.iter();
                    let error = if is_udp {
                        report.proxy.problems.get(&failure_key(dialled.address))?
                    } else {
                        &failed.find(|failed| failed.address == dialled.address)?.error
                    };
                    let on_lan = lan::hint(at, dialled.address).filter(|_| node.node.id == at.node);
                    let hint = if let Some(hint) = &on_lan {
                        hint.as_str()
                    } else if stead_proxy::is_handshake_failure(error) {
                        "check that the port speaks TLS, or remove the scheme `https`"
                    } else if is_gateway {
                        "run `stead connect status`"
                    } else if node.node.id == at.node {
                        "make the task listen on all addresses at the service's port"
                    } else {
                        "check that the task listens, and that no firewall is between the nodes"
                    };
                    Some(format!("node {} cannot connect: {error}; hint: {hint}", node.node.name))
                }
            };
        // A failure on the instance's own node is not caused by the network, so it affects all nodes.
        // The exception is an address on the LAN, which only other nodes may reach.
        let has_other_path = at.lan == Some(LanLink::Only)
            && at.cni.contains(&backend.address.ip())
            && self.proxies().any(|(node, report)| problem_of(node, report).is_none());
        let mut own = self.proxies().filter(|(node, _)| node.node.id == at.node && !has_other_path);
        let fault = local.err().map(|reason| reason.to_string());
        let fault = fault.or_else(|| own.find_map(|(node, report)| problem_of(node, report)));
        // Only its own node serves a gateway.
        let mut others = self.proxies().filter(|_| !is_gateway);
        let elsewhere = || others.find_map(|(node, report)| problem_of(node, report));
        IngressBackend {
            alloc_id: backend.alloc.clone(),
            node_name: at.node_name.clone(),
            address: backend.address.to_string(),
            healthy: fault.is_none(),
            note: fault.or_else(elsewhere).unwrap_or_default(),
        }
    }

    /// Returns `None` for a name that has no certificate and gets none.
    fn certificate(&self, host: &String) -> Option<IngressCertificate> {
        let status = self.stored.status(host, self.now);
        let mut wanted = self.routes.certificates.iter();
        if status.source.is_none() && !wanted.any(|it| it.name == *host || it.covers.contains(host))
        {
            return None;
        }
        let (explanation, hint) =
            status.problem.map(|it| (it.message, it.hint)).unwrap_or_default();
        Some(IngressCertificate {
            name: host.clone(),
            status: status.state.as_str().to_owned(),
            source: status.source.map(|source| source.as_str().to_owned()).unwrap_or_default(),
            issuer: status.issuer,
            serial: status.serial,
            not_after: status.not_after.unwrap_or(0),
            renew_at: status.renew_at.unwrap_or(0),
            retry_at: status.retry_at.unwrap_or(0),
            explanation,
            hint,
        })
    }

    /// Returns the causes and fixes for the entry points of `names` on which a node does not serve.
    fn outages(&self, names: &[String]) -> Vec<(String, String)> {
        let mut found = Vec::new();
        for (node, report) in self.proxies() {
            let located = |text: &str| format!("on node {}, {text}", node.node.name);
            found.extend(report.error.as_deref().map(|error| (located(error), String::new())));
            for listener in report.listeners.iter().filter(|it| names.contains(&it.name)) {
                let problem = listener.problem(self.can_see);
                found.extend(problem.map(|problem| (located(&problem), listener.hint())));
            }
        }
        found
    }

    fn proxy_verdict(&self, route: &IngressRoute) -> Option<Verdict> {
        let reports = self.reports?;
        let failed = |text: String, hint: String| Some(Verdict(IngressRoute::FAILED, text, hint));
        let mut problems = self.proxies().filter_map(|(_, it)| it.proxy.problems.get(&route.name));
        if let Some(problem) = problems.next() {
            return failed(problem.clone(), String::new());
        }
        if let Some((node, _)) = self.proxies().find(|(_, it)| self.lacks_guard(it, route)) {
            let text = format!("node {} lacks the leader's access restrictions", node.node.name);
            let hint =
                "give all agents the same release, `tls_options` and entry point middlewares";
            return failed(text, hint.to_owned());
        }
        let serves = |report: &Report| {
            let mut bound = report.listeners.iter().filter(|it| it.blocker.is_none());
            report.is_current
                && report.error.is_none()
                && bound.any(|listener| route.entry_points.contains(&listener.name))
        };
        if self.proxies().any(|(_, report)| serves(report)) {
            return None;
        }
        if let Some((text, hint)) = self.outages(&route.entry_points).into_iter().next() {
            return failed(text, hint);
        }
        if !reports.is_empty()
            && reports.iter().all(|it| it.report.as_ref().is_ok_and(|it| !it.enabled))
        {
            let hint = "set `ingress { enabled = true }` on a node".to_owned();
            return failed("no node has the ingress enabled".to_owned(), hint);
        }
        let text = "no node's proxy serves the route yet".to_owned();
        Some(Verdict(IngressRoute::PENDING, text, String::new()))
    }

    fn warnings(&self, info: &RouteInfo, route: &IngressRoute) -> Vec<String> {
        let join = |text: &str, hint: &str| {
            if hint.is_empty() { text.to_owned() } else { format!("{text}; hint: {hint}") }
        };
        let problems = self.routes.problems.iter().filter(|problem| concerns(problem, info));
        let mut found: Vec<String> = problems.map(|problem| problem.message.clone()).collect();
        let plain = format!("{}+http", info.name);
        let plain = self.routes.http.iter().filter(|companion| companion.name == plain);
        let names = plain.flat_map(|companion| &companion.entry_points).chain(&route.entry_points);
        let secure = route.entry_points.iter().filter(|_| route.protocol == "https");
        let http3 = secure.map(|name| format!("{name}{HTTP3_SUFFIX}"));
        let names: Vec<String> = names.cloned().chain(http3).collect();
        found.extend(self.outages(&names).iter().map(|(text, hint)| join(text, hint)));
        for backend in route.backends.iter().filter(|it| it.healthy && !it.note.is_empty()) {
            found.push(format!("backend {}: {}", backend.address, backend.note));
        }
        for certificate in route.certificates.iter().filter(|it| !it.explanation.is_empty()) {
            found.push(join(&certificate_problem(certificate), &certificate.hint));
        }
        found.dedup();
        found
    }
}

/// Names the port inside the container, since a wrong one is the usual cause.
fn failing_checks(instance: &Instance, at: &Placement, is_app: bool) -> String {
    let registered = instance.address.port();
    let published = at.ports.iter().find(|own| own.port == registered);
    let port = published.and_then(|own| own.to).unwrap_or(registered);
    if is_app {
        return format!(
            "its checks do not pass; hint: check that the service listens on port {port}"
        );
    }
    let id = instance.alloc.get(..8).unwrap_or(&instance.alloc);
    format!(
        "its checks do not pass; hint: check that the task listens on port {port}, and run `stead \
         alloc checks {id}` for their output"
    )
}

fn certificate_problem(certificate: &IngressCertificate) -> String {
    let IngressCertificate { name, status, explanation, .. } = certificate;
    match (status.as_str(), explanation.as_str()) {
        ("pending", _) => format!("waiting for the certificate for {name}"),
        ("expired", "") => format!("the certificate for {name} has expired"),
        ("expired", cause) => format!("the certificate for {name} has expired: {cause}"),
        ("failed", cause) => format!("no certificate for {name}: {cause}"),
        (_, cause) => format!("the certificate for {name} needs renewal: {cause}"),
    }
}

fn certificate_verdict(route: &IngressRoute, states: &[State]) -> Option<Verdict> {
    let has_state =
        |it: &&IngressCertificate| states.iter().any(|state| state.as_str() == it.status);
    let certificate = route.certificates.iter().find(has_state)?;
    let is_pending = certificate.status == State::Pending.as_str();
    let status = if is_pending { IngressRoute::PENDING } else { IngressRoute::FAILED };
    Some(Verdict(status, certificate_problem(certificate), certificate.hint.clone()))
}

fn backend_verdict(route: &IngressRoute, is_app: bool) -> Option<Verdict> {
    if route.name == UI_ROUTE || route.backends.iter().any(|backend| backend.healthy) {
        return None;
    }
    let text = match route.backends.first() {
        Some(backend) => format!("no instance gets traffic: {}", backend.note),
        None => format!("service {:?} has no running instance", route.service),
    };
    let (noun, name) = (if is_app { "app" } else { "job" }, ShellWord(&route.job_id));
    let hint = match route.namespace.as_str() {
        "default" => format!("run `stead {noun} status {name}`"),
        other => format!("run `stead {noun} status -namespace {other} {name}`"),
    };
    let hint = if stead_sys::error::split_hint(&text).1.is_some() { String::new() } else { hint };
    Some(Verdict(IngressRoute::UNAVAILABLE, text, hint))
}
