//! A table in the form that requests are matched against. All workers share it.

pub(crate) mod certificates;
mod failures;
pub(crate) mod forwarded;

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use certificates::Certificates;
use http::HeaderValue;
use ipnet::IpNet;
use stead_routes::extensions::{ExtendedTable, RouteOptions, TableExtensions};
use stead_routes::middleware::Middleware;
use stead_routes::rule::{self, Rule};
use stead_routes::settings::private_ranges;
use stead_routes::table::{self, Challenge, TcpTls};
use stead_routes::udp::Usage;

use crate::client_auth::{self, ClientCheck, Policies, Policy};
use crate::front::distrust::Distrusted;
use crate::front::{Front, is_listed};
use crate::middleware::Chain;
use crate::observe::{Observer, Recorder};
use crate::upstream::instance::{Instance, Registry, Service};
use crate::wake::Gates;

const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";

/// One compiled table.
#[derive(Debug)]
pub(crate) struct Router {
    entries: Vec<Entry>,
    /// HTTP routes by name.
    routes: HashMap<String, Arc<Route>>,
    /// Services refer to these by position.
    pub(crate) instances: Vec<Arc<Instance>>,
    /// `None` if no job may sleep.
    pub(crate) gates: Option<Arc<Gates>>,
    pub(crate) certificates: Certificates,
    /// Responses by token.
    http_challenges: HashMap<String, String>,
    has_challenges: bool,
    private_ranges: Vec<IpNet>,
    /// Records the requests that no route matches.
    pub(crate) unmatched: Recorder,
    pub(crate) problems: BTreeMap<String, String>,
    pub(crate) policies: Policies,
    distrusted: Arc<Distrusted>,
    reloaded_at: Option<i64>,
}

/// An HTTP route.
#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) name: String,
    /// Position in the table. The lowest that matches wins.
    pub(crate) rank: usize,
    rule: Rule,
    /// Whether its rule, middlewares or TLS options select the clients.
    is_restricted: bool,
    /// `None` if the middlewares cannot be used.
    pub(crate) chain: Option<Chain>,
    pub(crate) service: Service,
    pub(crate) recorder: Recorder,
    pub(crate) options: RouteOptions,
    pub(crate) client_check: Option<ClientCheck>,
}

/// A TCP route.
#[derive(Debug)]
pub(crate) struct TcpRoute {
    pub(crate) name: String,
    pub(crate) tls: TcpTls,
    rule: Rule,
    /// Whether the rule matches only the server names that it lists.
    names_hosts: bool,
    allow_lists: Vec<Vec<IpNet>>,
    pub(crate) service: Service,
    pub(crate) recorder: Recorder,
    pub(crate) options: RouteOptions,
    pub(crate) client_check: Option<ClientCheck>,
}

/// An entry point with its routes.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) name: String,
    address: SocketAddr,
    is_private: bool,
    pub(crate) front: Front,
    /// Set if the entry point serves HTTP/3.
    alt_svc: Option<HeaderValue>,
    plain: Index,
    tls: Index,
    pub(crate) tcp: Vec<Arc<TcpRoute>>,
    /// Whether an HTTP route has TLS options.
    pub(crate) has_tls_options: bool,
}

/// HTTP routes by the hosts that they can match, each list in the table's order.
#[derive(Debug, Default)]
struct Index {
    exact: HashMap<String, Vec<Arc<Route>>>,
    /// By the parent of the name.
    wildcard: HashMap<String, Vec<Arc<Route>>>,
    other: Vec<Arc<Route>>,
}

/// Returns whether one of `ranges` contains `address`.
pub(crate) fn contains(ranges: &[IpNet], address: IpAddr) -> bool {
    ranges.iter().any(|range| range.contains(&address))
}

impl Router {
    /// Returns a router that serves nothing.
    pub(crate) fn empty(observer: &mut Observer) -> Result<Self, rustls::Error> {
        Ok(Self::with_certificates(Certificates::empty()?, observer))
    }

    fn with_certificates(certificates: Certificates, observer: &mut Observer) -> Self {
        Self {
            entries: Vec::new(),
            routes: HashMap::new(),
            instances: Vec::new(),
            gates: None,
            certificates,
            http_challenges: HashMap::new(),
            has_challenges: false,
            private_ranges: private_ranges(),
            unmatched: observer.route(""),
            problems: BTreeMap::new(),
            policies: Policies::new(),
            distrusted: Arc::default(),
            reloaded_at: None,
        }
    }

    /// Compiles the table that follows this one.
    pub(crate) fn next(
        &self,
        table: ExtendedTable,
        registry: &mut Registry,
        observer: &mut Observer,
    ) -> Self {
        let mut problems = BTreeMap::new();
        let certificates = self.certificates.next(&table, &mut problems);
        let mut next = Self { problems, ..Self::with_certificates(certificates, observer) };
        let ExtendedTable { base: table, extensions } = table;
        let options = |route: &str| extensions.routes.get(route).cloned().unwrap_or_default();
        next.entries =
            table.entry_points.into_iter().map(|it| Entry::new(it, &extensions)).collect();
        next.inherit_fronts(self, extensions.reloaded_at);
        next.policies = client_auth::compile(&extensions.tls_options, &self.policies);
        next.has_challenges = !table.challenges.is_empty();
        for challenge in table.challenges {
            if let Challenge::Http { token, response } = challenge {
                next.http_challenges.insert(token, response);
            }
        }
        for (rank, route) in table.http.into_iter().enumerate() {
            let previous = self.route(&route.name);
            let chain = Chain::new(&route, previous.and_then(|route| route.chain.as_ref()));
            next.problems.extend(chain.as_ref().err().map(|it| (route.name.clone(), it.clone())));
            let options = options(&route.name);
            let client_check = next.client_check(&route.name, &options, &route.middlewares);
            let policy = client_check.as_ref().and_then(ClientCheck::policy);
            let compiled = Arc::new(Route {
                is_restricted: route.rule.checks_client()
                    || route.middlewares.iter().any(Middleware::restricts)
                    || policy.is_some_and(Policy::asks),
                client_check,
                rank,
                chain: chain.ok(),
                service: registry.service(
                    route.service,
                    previous.map(|route| &route.service),
                    &options,
                ),
                recorder: observer.route(&route.name),
                options,
                rule: route.rule,
                name: route.name,
            });
            for entry in next.entries.iter_mut().filter(|it| route.entry_points.contains(&it.name))
            {
                let index = if route.tls { &mut entry.tls } else { &mut entry.plain };
                index.add(&compiled);
                entry.has_tls_options |= compiled.options.tls_options.is_some();
            }
            next.routes.insert(compiled.name.clone(), compiled);
        }
        for route in table.tcp {
            let service = table::Service { backends: route.backends, ..Default::default() };
            let names_hosts = route.rule.hosts().is_some();
            let options = options(&route.name);
            let compiled = Arc::new(TcpRoute {
                client_check: next.client_check(&route.name, &options, &[]),
                tls: route.tls,
                names_hosts,
                allow_lists: route.allow_lists,
                service: registry.service(service, None, &options),
                recorder: observer.route(&route.name),
                options,
                rule: route.rule,
                name: route.name,
            });
            for entry in next.entries.iter_mut().filter(|it| route.entry_points.contains(&it.name))
            {
                entry.tcp.push(Arc::clone(&compiled));
            }
        }
        next.instances = registry.finish();
        next.gates = Gates::next(self.gates.as_deref(), &extensions.sleepers);
        next
    }

    fn client_check(
        &mut self,
        route: &str,
        options: &RouteOptions,
        steps: &[Middleware],
    ) -> Option<ClientCheck> {
        let check = ClientCheck::new(options, steps, &self.policies)?;
        self.problems.extend(check.problem().map(|problem| (route.to_owned(), problem)));
        Some(check)
    }

    pub(crate) fn entry(&self, address: SocketAddr) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.address == address)
    }

    pub(crate) fn route(&self, name: &str) -> Option<&Route> {
        self.routes.get(name).map(Arc::as_ref)
    }

    pub(crate) fn is_private(&self, address: IpAddr) -> bool {
        contains(&self.private_ranges, address)
    }

    /// Returns whether `client` may use the routes of `entry`.
    pub(crate) fn admits(&self, entry: &Entry, client: IpAddr) -> bool {
        !entry.is_private || self.is_private(client)
    }

    /// Returns whether a connection from `peer` can be of any use.
    pub(crate) fn accepts(&self, entry: &Entry, peer: IpAddr) -> bool {
        self.admits(entry, peer) || self.has_challenges || entry.front.is_proxy(peer)
    }

    /// Returns the response to a pending HTTP-01 challenge.
    pub(crate) fn challenge(&self, path: &str) -> Option<&String> {
        self.http_challenges.get(path.strip_prefix(CHALLENGE_PATH)?)
    }
}

fn alt_svc(address: SocketAddr, extensions: &TableExtensions) -> Option<HeaderValue> {
    let udp = extensions.udp_entry_points.iter().find(|it| it.base.address == address)?;
    let Usage::Http3 { advertised_port } = udp.usage else { return None };
    HeaderValue::try_from(format!("h3=\":{advertised_port}\"; ma=86400")).ok()
}

impl Entry {
    fn new(entry_point: table::EntryPoint, extensions: &TableExtensions) -> Self {
        let options = extensions.entry_points.get(&entry_point.name).cloned().unwrap_or_default();
        Self {
            front: Front::new(entry_point.trusted_proxies, options.front),
            name: entry_point.name,
            address: entry_point.address,
            is_private: entry_point.private,
            has_tls_options: false,
            alt_svc: alt_svc(entry_point.address, extensions),
            plain: Index::default(),
            tls: Index::default(),
            tcp: Vec::new(),
        }
    }

    pub(crate) fn http_route(&self, tls: bool, request: &rule::Request<'_>) -> Option<&Route> {
        let index = if tls { &self.tls } else { &self.plain };
        let lists = [index.exact(request.host), index.wildcard(request.host), &index.other[..]];
        let mut best: Option<&Route> = None;
        for list in lists {
            let limit = best.map_or(usize::MAX, |route| route.rank);
            let mut better = list.iter().take_while(|route| route.rank < limit);
            best = better.find(|route| route.rule.matches(request)).map(Arc::as_ref).or(best);
        }
        best
    }

    /// Returns the TLS options of the HTTP routes that a request for `name` can reach.
    pub(crate) fn policies(&self, name: &str) -> impl Iterator<Item = &Policy> {
        let mut routes: Vec<&Arc<Route>> = Vec::new();
        if self.has_tls_options {
            routes.extend(
                self.tls.exact(name).iter().chain(self.tls.wildcard(name)).chain(&self.tls.other),
            );
            routes.retain(|route| route.rule.matches_host(name) != Some(false));
            let total = routes.iter().filter(|route| route.rule.matches_host(name) == Some(true));
            let last = total.map(|route| route.rank).min().unwrap_or(usize::MAX);
            routes.retain(|route| route.rank <= last);
        }
        routes.into_iter().filter_map(|route| route.client_check.as_ref()?.policy())
    }

    /// Returns the TCP route of a TLS connection. A route that names the host beats one that does
    /// not, and among equals HTTP wins.
    pub(crate) fn tls_route(&self, name: &str, client: IpAddr) -> Option<&TcpRoute> {
        if !self.tls.exact(name).is_empty() {
            return None;
        }
        let routes = self.tcp.iter().map(Arc::as_ref).filter(|route| route.tls != TcpTls::None);
        let mut matching = routes.filter(|route| route.rule.matches_connection(name, client));
        match matching.clone().find(|route| route.names_hosts) {
            Some(route) => Some(route),
            None if !self.tls.wildcard(name).is_empty() => None,
            None => {
                matching.next().or_else(|| self.plain_route(client).filter(|_| self.tls.is_empty()))
            }
        }
    }

    /// Returns the TCP route of a connection without TLS.
    pub(crate) fn plain_route(&self, client: IpAddr) -> Option<&TcpRoute> {
        let mut routes = self.tcp.iter().map(Arc::as_ref);
        routes.find(|route| route.tls == TcpTls::None && route.rule.matches_connection("", client))
    }

    /// Returns the value of `Alt-Svc` if `host` is served over HTTP/3.
    pub(crate) fn alt_svc(&self, host: &str, client: IpAddr) -> Option<&HeaderValue> {
        self.alt_svc
            .as_ref()
            .filter(|_| self.tls_route(host, client).is_none() && !self.asks_for_certificate(host))
    }

    pub(crate) fn has_plain_http(&self) -> bool {
        !self.plain.is_empty()
    }

    pub(crate) fn has_tls_tcp(&self) -> bool {
        self.tcp.iter().any(|route| route.tls != TcpTls::None)
    }

    pub(crate) fn has_only_plain_tcp(&self) -> bool {
        self.plain.is_empty() && self.tls.is_empty() && !self.has_tls_tcp()
    }
}

impl TcpRoute {
    pub(crate) fn allows(&self, client: IpAddr) -> bool {
        self.allow_lists.iter().all(|ranges| is_listed(ranges, client))
    }
}

impl Index {
    fn add(&mut self, route: &Arc<Route>) {
        let Some(hosts) = route.rule.hosts() else { return self.other.push(Arc::clone(route)) };
        for host in hosts {
            let list = match host.strip_prefix("*.") {
                Some(parent) => self.wildcard.entry(parent.to_owned()),
                None => self.exact.entry(host.to_owned()),
            };
            list.or_default().push(Arc::clone(route));
        }
    }

    fn exact(&self, host: &str) -> &[Arc<Route>] {
        self.exact.get(host).map(Vec::as_slice).unwrap_or_default()
    }

    fn wildcard(&self, host: &str) -> &[Arc<Route>] {
        if self.wildcard.is_empty() {
            return &[];
        }
        let routes = host.split_once('.').and_then(|(_, parent)| self.wildcard.get(parent));
        routes.map(Vec::as_slice).unwrap_or_default()
    }

    fn is_empty(&self) -> bool {
        self.exact.is_empty() && self.wildcard.is_empty() && self.other.is_empty()
    }
}
