//! Decides who reaches each address of a job, from the routes that the proxies get and the nodes'
//! port filters. Plans, `app status`, `doctor` and the web UI all show this result.

use std::collections::BTreeSet;

use stead_model::exposure::{NodeExposure, PUBLIC_NETWORK, Reach};
use stead_model::{Job, JobKey, Node, NodeStatus, Port, TaskGroup, port_binding, project};
use stead_routes::extensions::{ExtendedRoutes, ExtendedSettings};
use stead_routes::middleware::Middleware;
use stead_routes::routes::{RouteInfo, original_name};
use stead_routes::rule::Rule;
use stead_routes::settings::{Traefik, has_ingress_tag};
use stead_routes::table::HttpRoute;
use stead_state::State;
use stead_view::access::{Address, Audience};
use stead_view::{maps_ports, published_ports};

use super::status::restrictions;
use super::tag_warnings::has_traefik;
use crate::feature::Ingress;
use crate::feature::feed::{self, Feed, job_sources, may_route};
use crate::feature::node::login::{NEEDS_ACLS, needs_acls};

/// The restriction that needs no credential.
pub(super) const LISTED: &str = "with a listed address";
/// Number of ports of one job that are listed.
const MAX_PORTS: usize = 100;

/// The inputs that all jobs share.
pub(super) struct Survey<'a> {
    pub state: &'a State,
    /// The result of [`Ingress::widest_settings`].
    pub settings: &'a ExtendedSettings,
    pub routes: &'a ExtendedRoutes,
    pub has_acl: bool,
}

impl Ingress {
    /// Returns the addresses that `job` would have in place of its stored version.
    pub(crate) fn addresses_with(&self, job: &Job) -> Vec<Address> {
        let Some(server) = self.server.as_ref().filter(|_| !job.stop) else { return Vec::new() };
        let (state, settings) = (server.state(), self.widest_settings());
        let mut tags = job.task_groups.iter().flat_map(TaskGroup::all_services).map(|it| &it.tags);
        let routes = if tags.any(|it| may_route(it, settings.traefik.is_some())) {
            feed::routes_with(server, &state, &settings, job)
        } else {
            ExtendedRoutes::default()
        };
        Survey { state: &state, settings: &settings, routes: &routes, has_acl: self.has_acl() }
            .of_job(job)
    }
}

impl Survey<'_> {
    pub(super) fn of_job(&self, job: &Job) -> Vec<Address> {
        let own =
            self.routes.info.iter().filter(|it| it.namespace == job.namespace && it.job == job.id);
        let mut all: Vec<Address> = own.flat_map(|it| self.of_route(it)).collect();
        self.add_unserved(job, &mut all);
        for address in &mut all {
            address.service = service_of(job, address).unwrap_or(&address.service).to_owned();
        }
        all.extend(self.ports(job));
        let mut seen = BTreeSet::new();
        all.retain(|it| seen.insert((it.address.clone(), it.service.clone(), it.describe())));
        all
    }

    /// Like [`Self::of_job`], with the wider ports of earlier versions that still run.
    pub(super) fn of_running(&self, job: &Job) -> Vec<Address> {
        let (mut all, mut versions) = (self.of_job(job), BTreeSet::from([job.version]));
        for alloc in self.state.allocs_by_job_non_terminal(&job.key()) {
            let Some(old) = alloc.job.as_deref().filter(|it| versions.insert(it.version)) else {
                continue;
            };
            let runs = |group: &str| {
                let mut own = self.state.allocs_by_job_non_terminal(&job.key());
                own.any(|it| it.task_group == group && it.version() == old.version)
            };
            for port in self.ports(old).into_iter().filter(|it| runs(&it.service)) {
                if all.iter().all(|it| it.address != port.address || it.audience < port.audience) {
                    all.retain(|it| it.address != port.address);
                    all.push(port);
                }
            }
        }
        all
    }

    pub(super) fn of_route(&self, info: &RouteInfo) -> Vec<Address> {
        let is_own = |name: &str| original_name(name) == info.name;
        let http: Vec<_> = self.routes.http.iter().filter(|it| is_own(&it.name)).collect();
        let only_redirects = |route: &&HttpRoute| {
            let redirects = |it: &Middleware| matches!(it, Middleware::RedirectScheme { .. });
            !route.tls && route.middlewares.iter().any(redirects)
        };
        if !http.is_empty() && http.iter().all(only_redirects) {
            return Vec::new();
        }
        let tcp = self.routes.tcp.iter().filter(|it| is_own(&it.name));
        let udp = self.routes.extensions.udp.iter().filter(|it| is_own(&it.name));
        let mut lists =
            tcp.map(|it| &it.allow_lists).chain(udp.map(|it| &it.allow_lists)).peekable();
        let is_listed = lists.peek().is_some()
            && lists.all(|all| all.iter().any(|list| list.iter().all(|it| it.prefix_len() > 0)));
        let mut conditions = restrictions(self.routes, info);
        if !info.private && (is_listed || http.first().is_some_and(|it| selects_clients(&it.rule)))
        {
            conditions.push(LISTED.to_owned());
        }
        let (clients, with) = (
            if info.private { "private networks," } else { "only clients" },
            conditions.join(" and "),
        );
        let (audience, detail) = match &info.error {
            Some(error) => (Audience::NotServed, error.clone()),
            None if !self.has_acl && http.iter().any(|it| needs_acls(it)) => {
                (Audience::NotServed, NEEDS_ACLS.to_owned())
            }
            None if conditions.iter().any(|it| it != LISTED) => {
                (Audience::Login, format!("{clients} {with}{}", policies(&http)))
            }
            None if !conditions.is_empty() => (Audience::Private, format!("{clients} {with}")),
            None if info.private => (Audience::Private, "private networks".to_owned()),
            None => (Audience::Public, "everyone, without a login".to_owned()),
        };
        addresses(info, audience, &detail)
    }

    /// Adds the addresses in the tags that the ingress does not read.
    fn add_unserved(&self, job: &Job, all: &mut Vec<Address>) {
        let mut sources = job_sources(job);
        sources.retain(|it| may_route(&it.tags, true) && !self.settings.reads(&it.tags));
        for source in sources {
            let (audience, detail) = if !self.settings.enabled && has_ingress_tag(&source.tags) {
                (Audience::NotServed, "the ingress is disabled")
            } else if !self.settings.enabled || has_traefik(self.state, job) {
                (Audience::Unknown, "Traefik decides")
            } else {
                (Audience::NotServed, "no Traefik runs in the cluster, and `traefik_tags` is off")
            };
            let mut settings = self.settings.clone();
            (settings.enabled, settings.ui) = (true, None);
            settings.traefik.get_or_insert_with(Traefik::default);
            settings.extensions.services.clear();
            let routes = Feed { sources: vec![source], ..Feed::default() }.routes(&settings);
            all.extend(routes.info.iter().flat_map(|it| addresses(it, audience, detail)));
        }
    }

    fn ports(&self, job: &Job) -> Vec<Address> {
        let mut found = Vec::new();
        for group in &job.task_groups {
            let of_tasks = group.tasks.iter().flat_map(|it| &it.resources.networks);
            let mut ports = published_ports(group.networks.iter().chain(of_tasks));
            ports.retain(|(port, _)| !port_binding::is_route(&port.label));
            ports.truncate(MAX_PORTS - found.len());
            let nodes = if ports.is_empty() { Vec::new() } else { self.nodes(job) };
            for (port, number) in ports {
                let all = nodes.iter().map(|node| reach(node, group, port, number));
                let Some(reach) = all.max() else { continue };
                let is_open = matches!(reach, Reach::Internet | Reach::AllNetworks);
                let is_udp = port_binding::Binding::of(&port.label).is_some_and(|it| it.is_udp);
                found.push(Address {
                    namespace: job.namespace.clone(),
                    job_id: job.id.clone(),
                    service: group.name.clone(),
                    address: match number {
                        Some(number) => {
                            format!("port {number}{}", if is_udp { "/udp" } else { "" })
                        }
                        None if port.to > 0 => {
                            format!("the port for {} of {}", port.to, group.name)
                        }
                        None => format!("the port {} of {}", port.label, group.name),
                    },
                    audience: if is_open { Audience::Public } else { Audience::Private },
                    detail: if reach == Reach::Internet {
                        "the internet".into()
                    } else {
                        reach.to_string()
                    },
                });
            }
        }
        found
    }

    /// Returns the node to which a job is tied, or those that run it, or else all that are ready.
    fn nodes(&self, job: &Job) -> Vec<&Node> {
        let key = JobKey::new(&job.namespace, job.id.as_str());
        let pins = job.constraints.iter().filter(|it| {
            it.left == "${node.unique.id}" && matches!(it.operator.as_str(), "=" | "==" | "is")
        });
        let mut ids: BTreeSet<&str> = pins.map(|it| it.right.as_str()).collect();
        if ids.is_empty() {
            ids.extend(self.state.allocs_by_job_non_terminal(&key).map(|it| it.node_id.as_str()));
        }
        let is_candidate = |it: &&Node| {
            ids.contains(it.id.as_str()) || ids.is_empty() && it.status == NodeStatus::Ready
        };
        self.state.nodes().map(|it| &**it).filter(is_candidate).collect()
    }
}

fn reach(node: &Node, group: &TaskGroup, port: &Port, number: Option<u16>) -> Reach {
    match port_binding::address(&port.label) {
        Some(_) if port.host_network == PUBLIC_NETWORK => Reach::Internet,
        Some(address) if address.is_loopback() => Reach::Host,
        Some(_) => Reach::Private,
        None => NodeExposure::of(node).reach(&port.host_network, number, maps_ports(group)),
    }
}

/// Whether a rule matches only requests from certain addresses.
fn selects_clients(rule: &Rule) -> bool {
    match rule {
        Rule::ClientIp(range) => range.prefix_len() > 0,
        Rule::And(rules) => rules.iter().any(selects_clients),
        Rule::Or(rules) => rules.iter().all(selects_clients),
        _ => false,
    }
}

/// Names the policies and roles of a route's login, if it has any.
fn policies(routes: &[&HttpRoute]) -> String {
    let logins = routes.iter().flat_map(|it| &it.middlewares).filter_map(|it| match it {
        Middleware::Login(login) => Some(&login.access),
        _ => None,
    });
    let names: BTreeSet<_> =
        logins.flat_map(|it| it.policies.iter().chain(&it.roles)).cloned().collect();
    if names.is_empty() {
        String::new()
    } else {
        format!(" for {}", Vec::from_iter(names).join(", "))
    }
}

fn addresses(info: &RouteInfo, audience: Audience, detail: &str) -> Vec<Address> {
    let names = if !info.urls.is_empty() {
        info.urls.clone()
    } else if info.error.is_some() && !info.hosts.is_empty() {
        info.hosts.iter().map(|host| format!("https://{host}")).collect()
    } else {
        vec![if info.rule.is_empty() { &info.name } else { &info.rule }.clone()]
    };
    let address = |address| Address {
        namespace: info.namespace.clone(),
        job_id: info.job.clone(),
        service: info.service.clone(),
        address,
        audience,
        detail: detail.to_owned(),
    };
    names.into_iter().map(address).collect()
}

/// Returns the Compose service behind the `service` block that `address` names.
fn service_of<'a>(job: &'a Job, address: &Address) -> Option<&'a str> {
    job.task_groups.iter().filter(|_| project::is_project(job)).find_map(|group| {
        let block = group.all_services().find(|it| it.name == address.service)?;
        let domain = block.meta.get("stead_domains").and_then(|it| it.split([':', '=']).next());
        Some(domain.unwrap_or(&group.name))
    })
}
