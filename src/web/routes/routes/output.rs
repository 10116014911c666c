//! Writes the selected routes as the proxy's routes, their descriptions and their certificates.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv6Addr;

use super::candidate::{Candidate, avoids_web};
use super::claims::Claims;
use super::variant::Variant;
use super::{RouteInfo, Routes, UI_ROUTE, WantedName, steps};
use crate::extensions::{ExtendedRoutes, ExtendedSettings, RouteOptions, TableExtensions};
use crate::middleware::Middleware;
use crate::rule::{Rule, covers};
use crate::settings::{UiHost, WEB, WEBSECURE};
use crate::table::{HttpRoute, Service, TcpRoute, TcpTls};
use crate::tags::{Kind, Tls};
use crate::{external, tls_options};

/// Collects routes in the order of their priority.
pub(super) struct Output<'a> {
    settings: &'a ExtendedSettings,
    claims: &'a Claims,
    routes: Routes,
    extensions: TableExtensions,
    /// The routes that Traefik would not have, which yield to all others.
    fallbacks: Vec<HttpRoute>,
    certificates: BTreeMap<String, WantedName>,
    /// The names in use, each with the last number that was appended to it.
    names: BTreeMap<String, usize>,
}

impl<'a> Output<'a> {
    pub(super) fn new(settings: &'a ExtendedSettings, claims: &'a Claims) -> Self {
        Self {
            settings,
            claims,
            routes: Routes::default(),
            extensions: TableExtensions::default(),
            fallbacks: Vec::new(),
            certificates: BTreeMap::new(),
            names: BTreeMap::new(),
        }
    }

    pub(super) fn add_ui(&mut self, ui: &UiHost, all: &[Variant<'_>]) {
        let private = Middleware::IpAllowList(self.settings.private_ranges.clone());
        let mut middlewares: Vec<_> = ui.private.then_some(private).into_iter().collect();
        let mut error = None;
        for name in &ui.middlewares {
            match steps::of_agent(self.settings, all, name) {
                Ok(steps) => middlewares.extend(steps),
                Err(reason) => {
                    middlewares.push(Middleware::IpAllowList(Vec::new()));
                    error = Some(reason);
                }
            }
        }
        middlewares.push(Middleware::WebUi);
        if self.settings.extensions.tls_options.contains_key(tls_options::DEFAULT) {
            let options = self.extensions.routes.entry(UI_ROUTE.to_owned()).or_default();
            options.tls_options = Some(tls_options::DEFAULT.to_owned());
        }
        let rule = Rule::Host(ui.host.clone());
        self.routes.info.push(RouteInfo {
            name: UI_ROUTE.to_owned(),
            rule: rule.to_string(),
            hosts: vec![ui.host.clone()],
            urls: self.urls(&rule, "https", WEBSECURE),
            tls: true,
            private: ui.private,
            middlewares: ui.middlewares.clone(),
            error,
            ..RouteInfo::default()
        });
        let redirect = self.redirect(format!("{UI_ROUTE}+http"), &[WEB.to_owned()], &rule);
        let secure = HttpRoute {
            name: UI_ROUTE.to_owned(),
            entry_points: vec![WEBSECURE.to_owned()],
            tls: true,
            rule,
            middlewares,
            service: Service::default(),
        };
        self.routes.http.extend([secure, redirect]);
        self.want(&ui.host, "", "");
    }

    pub(super) fn add(&mut self, route: &Candidate<'_>) {
        // Two jobs, or two versions of one, can give one name to different rules.
        let mut name = route.name();
        let mut count = self.names.get(&name).copied().unwrap_or(1);
        while self.names.contains_key(&name) {
            count += 1;
            name = format!("{}#{count}", route.name());
        }
        self.names.extend([(name.clone(), 1), (route.name(), count)]);
        let mut info = self.info(route, &name);
        if route.router.kind == Kind::Udp {
            self.extensions.udp.push(super::udp::route(self.settings, route, &mut info));
            return self.routes.info.push(info);
        }
        self.routes.info.push(info);
        let Some(rule) = &route.rule else { return };
        if route.router.kind == Kind::Tcp {
            self.add_tcp(route, name, rule);
        } else {
            self.add_http(route, &name, rule);
        }
        if !route.entry.secure.is_empty() && route.router.tls != Tls::Passthrough {
            self.add_certificates(route, rule);
        }
    }

    fn add_http(&mut self, route: &Candidate<'_>, name: &str, rule: &Rule) {
        let entry = &route.entry;
        let mut names = ["", "+http", "+redirect"].into_iter().map(|end| format!("{name}{end}"));
        for (entry_points, tls) in [(&entry.secure, true), (&entry.plain, false)] {
            if !entry_points.is_empty() {
                let name = names.next().unwrap_or_default();
                self.add_options(&name, route);
                let yields = tls && only_redirects(route);
                let list = if yields { &mut self.fallbacks } else { &mut self.routes.http };
                list.push(HttpRoute {
                    name,
                    entry_points: entry_points.clone(),
                    tls,
                    rule: rule.clone(),
                    middlewares: route.steps.clone(),
                    service: route.service.clone(),
                });
            }
        }
        if !entry.redirect.is_empty() {
            let redirect = self.redirect(names.next().unwrap_or_default(), &entry.redirect, rule);
            let guard = &route.router.guard;
            if route.router.kind == Kind::Own
                || guard.private
                || guard.login.is_some()
                || guard.client_cert.is_some()
                || avoids_web(self.settings, route.router)
            {
                self.routes.http.push(redirect);
            } else {
                self.fallbacks.push(redirect);
            }
        }
    }

    fn add_options(&mut self, name: &str, route: &Candidate<'_>) {
        if route.options != RouteOptions::default() {
            self.extensions.routes.insert(name.to_owned(), route.options.clone());
        }
    }

    fn port(&self, entry_point: &str, default: u16) -> Option<u16> {
        let port = self.settings.entry_point(entry_point)?.address.port();
        (port != default).then_some(port)
    }

    fn redirect(&self, name: String, entry_points: &[String], rule: &Rule) -> HttpRoute {
        let (scheme, port) = ("https".to_owned(), self.port(WEBSECURE, 443));
        HttpRoute {
            name,
            entry_points: entry_points.to_vec(),
            tls: false,
            rule: rule.clone(),
            middlewares: vec![Middleware::RedirectScheme { scheme, port, permanent: true }],
            service: Service::default(),
        }
    }

    fn add_tcp(&mut self, route: &Candidate<'_>, mut name: String, rule: &Rule) {
        let allow_list = |step: &Middleware| match step {
            Middleware::IpAllowList(ranges) => ranges.clone(),
            _ => Vec::new(),
        };
        let is_passed = route.router.tls == Tls::Passthrough;
        let secure = if is_passed { TcpTls::Passthrough } else { TcpTls::Terminate };
        for (list, tls) in [(&route.entry.secure, secure), (&route.entry.plain, TcpTls::None)] {
            if !list.is_empty() {
                self.add_options(&name, route);
                self.routes.tcp.push(TcpRoute {
                    name: name.clone(),
                    entry_points: list.clone(),
                    tls,
                    rule: rule.clone(),
                    allow_lists: route.steps.iter().map(allow_list).collect(),
                    backends: route.service.backends.clone(),
                });
                name.push_str("+plain");
            }
        }
    }

    fn want(&mut self, name: &str, namespace: &str, job: &str) -> &mut WantedName {
        let namespace = if namespace == external::NAMESPACE { "" } else { namespace };
        self.certificates.entry(name.to_owned()).or_insert_with(|| WantedName {
            name: name.to_owned(),
            namespace: namespace.to_owned(),
            job: job.to_owned(),
            covers: Vec::new(),
        })
    }

    fn add_certificates(&mut self, route: &Candidate<'_>, rule: &Rule) {
        let (claims, namespace, job) = (self.claims, route.namespace(), route.job());
        let is_own = |name: &&str| !claims.is_foreign(name, namespace);
        let domains = || route.router.domains.iter().map(String::as_str).filter(is_own);
        let is_implicit = route.router.kind != Kind::Own && route.router.tls == Tls::Unset;
        for host in rule.named_hosts().into_iter().filter(is_own) {
            match domains().find(|domain| *domain != host && covers(domain, host)) {
                Some(wildcard) => self.want(wildcard, namespace, job).covers.push(host.to_owned()),
                // Traefik's default rule gives every service such a name.
                None if is_implicit && !host.contains('.') => {}
                None => _ = self.want(host, namespace, job),
            }
        }
        // Only `tls.domains` lists the names that a pattern stands for.
        if rule.hosts().is_none() {
            for domain in domains() {
                self.want(domain, namespace, job);
            }
        }
    }

    fn info(&self, route: &Candidate<'_>, name: &str) -> RouteInfo {
        let (router, entry) = (route.router, &route.entry);
        let preferred = entry.secure.iter().find(|name| *name == WEBSECURE);
        let secure = preferred.or_else(|| entry.secure.first()).map(|name| ("https", name));
        let listener = secure.or_else(|| entry.plain.first().map(|name| ("http", name)));
        let served = route.rule.as_ref().filter(|_| router.kind != Kind::Tcp).zip(listener);
        let mut urls =
            served.map_or_else(Vec::new, |(rule, (scheme, at))| self.urls(rule, scheme, at));
        let hosts = router.rule.as_ref().map(Rule::named_hosts).unwrap_or_default();
        let hosts = hosts.iter().copied();
        let foreign: Vec<&str> =
            hosts.clone().filter(|host| self.claims.is_foreign(host, route.namespace())).collect();
        urls.retain(|url| {
            !url.split(['/', ':']).nth(3).is_some_and(|host| foreign.contains(&host))
        });
        let is_private =
            |name: &String| self.settings.entry_point(name).is_some_and(|it| it.private);
        let mut listeners = entry.secure.iter().chain(&entry.plain).peekable();
        let login = router.guard.login.as_ref().map(|_| "login".to_owned());
        let inherited = router.inherited.iter().map(|(name, _)| name.clone());
        RouteInfo {
            name: name.to_owned(),
            namespace: route.namespace().to_owned(),
            job: route.job().to_owned(),
            service: route.variant.source.name.clone(),
            rule: router.text.clone(),
            hosts: hosts.map(str::to_owned).collect(),
            urls,
            tls: !entry.secure.is_empty(),
            private: router.guard.private
                || route.steps.iter().any(|step| steps::admits_only_private(self.settings, step))
                || listeners.peek().is_some() && listeners.all(is_private),
            middlewares: login
                .into_iter()
                .chain(inherited)
                .chain(router.middlewares.iter().cloned())
                .collect(),
            error: route.error.clone().filter(|error| !route.variant.is_unresolved(error)),
        }
    }

    fn urls(&self, rule: &Rule, scheme: &str, entry_point: &str) -> Vec<String> {
        let port = self.port(entry_point, if scheme == "https" { 443 } else { 80 });
        let port = port.map_or_else(String::new, |port| format!(":{port}"));
        let path = path_of(rule).filter(|path| *path != "/").unwrap_or_default();
        let path = path.replace(' ', "%20");
        let hosts = rule.named_hosts().into_iter();
        let hosts =
            hosts.filter(|host| !host.starts_with('*') && host.parse::<Ipv6Addr>().is_err());
        hosts.map(|host| format!("{scheme}://{host}{port}{path}")).collect()
    }

    pub(super) fn finish(self) -> ExtendedRoutes {
        let (mut routes, mut extensions) = (self.routes, self.extensions);
        extensions.tls_options.clone_from(&self.settings.extensions.tls_options);
        extensions.entry_points.clone_from(&self.settings.extensions.entry_points);
        routes.http.extend(self.fallbacks);
        routes.info.sort_by(|a, b| a.name.cmp(&b.name));
        routes.certificates = self.certificates.into_values().collect();
        for wanted in &mut routes.certificates {
            wanted.covers.sort();
            wanted.covers.dedup();
        }
        let http = routes.http.iter().flat_map(|route| &route.entry_points);
        let tcp = routes.tcp.iter().flat_map(|route| &route.entry_points);
        let used: BTreeSet<&String> = http.chain(tcp).collect();
        let acme = &self.settings.acme;
        let has_http_challenge =
            routes.certificates.iter().any(|wanted| acme.needs_http_challenge(&wanted.name));
        let all = self.settings.entry_points.iter();
        let open = all.filter(|it| used.contains(&it.name) || has_http_challenge && it.name == WEB);
        routes.entry_points = open.cloned().collect();
        extensions.udp_entry_points =
            super::udp::entry_points(self.settings, &routes, &extensions.udp);
        ExtendedRoutes { base: routes, extensions }
    }
}

/// Whether a router without `tls` exists to send clients to HTTPS. There it must not hide the
/// router that protects the service.
fn only_redirects(route: &Candidate<'_>) -> bool {
    let redirects = |step: &Middleware| match step {
        Middleware::RedirectScheme { .. } => true,
        Middleware::RedirectRegex { regex, .. } => regex.as_str().contains("http:"),
        _ => false,
    };
    let is_open =
        |step: &Middleware| matches!(step, Middleware::Headers(_) | Middleware::Compress(_));
    (route.router.kind, route.router.tls) == (Kind::Http, Tls::Unset)
        && route.steps.iter().any(redirects)
        && route.steps.iter().all(|step| redirects(step) || is_open(step))
}

/// Returns a path that the rule asks for.
fn path_of(rule: &Rule) -> Option<&str> {
    match rule {
        Rule::Path(path) | Rule::PathPrefix(path) => Some(path),
        Rule::And(rules) => rules.iter().find_map(path_of),
        Rule::Or(rules) => path_of(rules.first()?),
        _ => None,
    }
}
