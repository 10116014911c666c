//! Lists the routes that admit clients by their address alone, and so may admit other apps.

use std::collections::BTreeMap;
use std::net::IpAddr;

use stead_routes::IpNet;
use stead_routes::middleware::Middleware;
use stead_routes::rule::Rule;
use stead_routes::settings::private_ranges;
use stead_state::State;
use stead_sys::sort::CollectMap as _;

use crate::feature::Ingress;
use crate::feature::feed::{Query, scan};

/// A route that is private or has an allow-list, and needs no credential.
#[derive(Debug)]
#[non_exhaustive]
pub struct PrivateRoute {
    /// Namespace of its job.
    pub namespace: String,
    /// ID of its job.
    pub job: String,
    allow_lists: Vec<Vec<IpNet>>,
    rule: Rule,
}

impl PrivateRoute {
    /// Returns whether the route may serve a request from `client`.
    pub fn admits(&self, client: IpAddr) -> bool {
        self.allow_lists.iter().all(|list| list.iter().any(|range| range.contains(&client)))
            && may_match(&self.rule, client)
    }
}

fn may_match(rule: &Rule, client: IpAddr) -> bool {
    match rule {
        Rule::ClientIp(range) => range.contains(&client),
        Rule::And(rules) => rules.iter().all(|rule| may_match(rule, client)),
        Rule::Or(rules) => rules.iter().any(|rule| may_match(rule, client)),
        _ => true,
    }
}

impl Ingress {
    /// Returns the private routes that have instances, under this agent's settings.
    pub fn private_routes(&self, state: &State) -> Vec<PrivateRoute> {
        let (settings, mut found) = (self.settings(), Vec::new());
        let routes = scan(state, &Query::of(&settings), None).unwrap_or_default().routes(&settings);
        let owners: BTreeMap<_, _> =
            routes.info.iter().map(|it| (it.name.as_str(), it)).collect_map();
        let mut add = |name: &str, mut allow_lists: Vec<Vec<IpNet>>, rule: &Rule| {
            let Some(info) = owners.get(name.split_once('+').map_or(name, |it| it.0)) else {
                return;
            };
            if info.private && allow_lists.is_empty() {
                allow_lists.push(private_ranges());
            }
            let is_private = !allow_lists.is_empty() || rule.checks_client();
            if is_private && !routes.extensions.requires_certificate(name) {
                let (namespace, job) = (info.namespace.clone(), info.job.clone());
                found.push(PrivateRoute { namespace, job, allow_lists, rule: rule.clone() });
            }
        };
        for route in routes.http.iter().filter(|it| !it.service.backends.is_empty()) {
            let lists =
                route.middlewares.iter().filter(|it| it.restricts()).map(|step| match step {
                    Middleware::IpAllowList(ranges) => Some(ranges.clone()),
                    _ => None,
                });
            if let Some(lists) = lists.collect() {
                add(&route.name, lists, &route.rule);
            }
        }
        for route in routes.tcp.iter().filter(|it| !it.backends.is_empty()) {
            add(&route.name, route.allow_lists.clone(), &route.rule);
        }
        for route in routes.extensions.udp.iter().filter(|it| !it.backends.is_empty()) {
            add(&route.name, route.allow_lists.clone(), &Rule::Any);
        }
        found
    }
}
