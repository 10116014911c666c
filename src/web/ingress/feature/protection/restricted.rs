//! Finds the routes that do not serve every client, and the ports that lead to their instances.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use stead_model::endpoint::IpNet;
use stead_model::port_binding::{Binding, is_route};
use stead_model::project::is_project;
use stead_model::resources::AllocatedPort;
use stead_model::{Allocation, Node, TaskGroup};
use stead_routes::extensions::{ExtendedRoutes, ExtendedSettings, TableExtensions};
use stead_routes::middleware::Middleware;
use stead_routes::routes::{Instance, Source};
use stead_routes::rule::Rule;
use stead_routes::settings::has_traefik_tag;
use stead_routes::table::{Backend, HttpRoute, TcpRoute};

use crate::feature::feed::{blocks, interpolate_for, may_route};

/// The clients that a route serves, from the most to the fewest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Clients {
    All,
    Private,
    /// Those with a login, a certificate or a listed address.
    Selected,
}

/// A route with its companions on other entry points.
#[derive(Debug)]
pub(crate) struct Restricted<'a> {
    pub(super) clients: Clients,
    pub(super) backends: &'a [Backend],
}

/// Returns the restricted routes that have instances, by name.
pub(crate) fn restricted<'a>(
    settings: &ExtendedSettings,
    http: &'a [HttpRoute],
    tcp: &'a [TcpRoute],
    extensions: &'a TableExtensions,
) -> BTreeMap<&'a str, Restricted<'a>> {
    let of_list = |ranges: &Vec<IpNet>| {
        if ranges.iter().any(|it| it.prefix_len() == 0 && it.addr().is_ipv4()) {
            Clients::All
        } else if *ranges == settings.private_ranges {
            Clients::Private
        } else {
            Clients::Selected
        }
    };
    let of_step = |step: &Middleware| match step {
        Middleware::IpAllowList(ranges) => of_list(ranges),
        _ if step.checks_client() => Clients::Selected,
        _ => Clients::All,
    };
    let is_private = |name: &String| {
        let udp = settings.extensions.udp.iter().map(|it| &it.base);
        settings.entry_points.iter().chain(udp).any(|it| it.name == *name && it.private)
    };
    let (mut found, mut public) = (BTreeMap::new(), BTreeSet::new());
    let mut add = |name: &'a str,
                   entry_points: &[String],
                   clients: Option<Clients>,
                   backends: &'a [Backend]| {
        if backends.is_empty() {
            return;
        }
        let certified = extensions.requires_certificate(name).then_some(Clients::Selected);
        let clients = certified.or(clients).unwrap_or(Clients::All);
        let name = name.split_once('+').map_or(name, |(main, _)| main);
        let route = found.entry(name).or_insert(Restricted { clients, backends });
        route.clients = route.clients.max(clients);
        public.extend((!entry_points.iter().all(is_private)).then_some(name));
    };
    for route in http {
        let clients = route.middlewares.iter().map(of_step).chain(of_rule(&route.rule)).max();
        add(&route.name, &route.entry_points, clients, &route.service.backends);
    }
    for route in tcp {
        let clients = route.allow_lists.iter().map(of_list).chain(of_rule(&route.rule)).max();
        add(&route.name, &route.entry_points, clients, &route.backends);
    }
    for route in &extensions.udp {
        let clients = route.allow_lists.iter().map(of_list).max();
        add(&route.name, &route.entry_points, clients, &route.backends);
    }
    found.retain(|name, route| {
        if !public.contains(name) {
            route.clients = route.clients.max(Clients::Private);
        }
        route.clients != Clients::All
    });
    found
}

fn of_rule(rule: &Rule) -> Option<Clients> {
    rule.checks_client().then_some(Clients::Selected)
}

/// Returns whether `alloc` has ports, and tags that may define a route.
pub(crate) fn is_candidate(alloc: &Allocation) -> bool {
    let mut services = alloc.group().into_iter().flat_map(TaskGroup::all_services);
    !alloc.allocated_resources.shared.ports.is_empty()
        && services.any(|it| may_route(&it.tags, true) || may_route(&it.canary_tags, true))
}

/// Returns the services of `alloc` that may have a route, as if they were registered and healthy.
pub(super) fn sources(settings: &ExtendedSettings, alloc: &Allocation, node: &Node) -> Vec<Source> {
    let mut found = Vec::new();
    let Some((job, group)) = alloc.job.as_deref().zip(alloc.group()) else { return found };
    for (task, service) in blocks(group) {
        let fill = |texts: &[String]| interpolate_for(alloc, node, job, group, task, texts);
        for tags in [&service.tags, &service.canary_tags] {
            if !may_route(tags, settings.traefik.is_some()) {
                continue;
            }
            let label = fill(std::slice::from_ref(&service.port_label)).concat();
            let own = alloc.allocated_resources.shared.ports.iter().find(|it| it.label == label);
            let port = own.map_or_else(|| label.parse().unwrap_or(0), |it| it.value);
            let address = (Ipv4Addr::LOCALHOST, port).into();
            found.push(Source {
                namespace: job.namespace.clone(),
                job: job.id.clone(),
                name: fill(std::slice::from_ref(&service.name)).concat(),
                tags: fill(tags),
                instance: Some(Instance { address, alloc: alloc.id.to_string(), healthy: true }),
                ..Source::default()
            });
        }
    }
    found
}

/// Returns the ports, of the host or the allocation, that its `own` [`sources`] restrict. A route
/// with an error counts, because it may lack its login, or use a middleware of another job.
pub(super) fn of_own_tags(settings: &ExtendedSettings, own: &[Source]) -> BTreeSet<u16> {
    if stead_routes::routes::costs(settings, own).highest() == usize::MAX {
        return own.iter().filter_map(|it| Some(it.instance.as_ref()?.address.port())).collect();
    }
    let mut found = BTreeSet::new();
    for source in own {
        let routes = stead_routes::extended_routes(settings, std::slice::from_ref(source), &[]);
        found.extend(restricted_backends(settings, &routes).iter().map(|it| it.address.port()));
        if routes.info.iter().any(|it| it.job == source.job && it.error.is_some()) {
            found.extend(source.instance.as_ref().map(|it| it.address.port()));
        }
    }
    found
}

/// Returns the backends that restricted routes would have if all `own` [`sources`] were healthy, or
/// none if they are in `known`. Only Traefik's routers lead to another service.
pub(super) fn once_healthy<'a>(
    settings: &ExtendedSettings,
    known: &[Source],
    own: impl Iterator<Item = &'a Source>,
) -> Vec<Backend> {
    fn key(source: &Source) -> Option<(&str, &str)> {
        let instance = source.instance.as_ref().filter(|it| it.healthy)?;
        Some((instance.alloc.as_str(), source.name.as_str()))
    }
    let healthy: BTreeSet<_> = known.iter().map(key).collect();
    let waiting = own.filter(|it| has_traefik_tag(&it.tags) && !healthy.contains(&key(it)));
    let mut all: Vec<Source> = waiting.cloned().collect();
    if all.is_empty() || known.is_empty() {
        return Vec::new();
    }
    all.extend_from_slice(known);
    restricted_backends(settings, &stead_routes::extended_routes(settings, &all, &[]))
}

fn restricted_backends(settings: &ExtendedSettings, routes: &ExtendedRoutes) -> Vec<Backend> {
    let all = restricted(settings, &routes.http, &routes.tcp, &routes.extensions);
    all.values().flat_map(|it| it.backends).filter(|it| !it.alloc.is_empty()).cloned().collect()
}

/// Returns the host ports that a project has only for its routes, and that its file did not ask for.
pub(crate) fn route_ports(alloc: &Allocation) -> impl Iterator<Item = u16> {
    let all = alloc.allocated_resources.shared.ports.iter();
    all.filter(|it| is_route(&it.label) && alloc.job.as_deref().is_some_and(is_project))
        .map(|it| it.value)
}

/// Whether `port` is an entry of `ports` in a Compose file. Like a static port, it stays open.
pub(crate) fn is_published(alloc: &Allocation, port: &AllocatedPort) -> bool {
    alloc.job.as_deref().is_some_and(is_project) && Binding::of(&port.label).is_some()
}

/// Returns the dynamic host ports of `alloc` that lead to the same socket as one of `ports`.
pub(super) fn dynamic_ports(alloc: &Allocation, ports: &BTreeSet<u16>) -> BTreeSet<u16> {
    let all = &alloc.allocated_resources.shared.ports;
    let target = |port: &AllocatedPort| if port.to > 0 { port.to } else { port.value };
    let mut targets = ports.clone();
    targets.extend(all.iter().filter(|it| ports.contains(&it.value)).map(target));
    let dynamic = all
        .iter()
        .filter(|it| alloc.static_ports().all(|other| other != *it) && !is_published(alloc, it));
    dynamic.filter(|it| targets.contains(&target(it))).map(|it| it.value).collect()
}
