//! The restrictions that come from an agent's settings and not from tags. A node that lacks one of
//! the leader's would be a way around it, so it closes the affected routes.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use stead_routes::extensions::{ExtendedRoutes, ExtendedSettings};
use stead_routes::middleware::Middleware;
use stead_routes::settings::{WEB, WEBSECURE};
use stead_routes::table::TcpTls;
use stead_routes::tls_options::{ClientAuth, DEFAULT};

/// The restrictions of one agent. Their details, such as address ranges, may differ between agents.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Guards {
    /// The TLS options that require a client certificate.
    tls_options: BTreeSet<String>,
    /// The entry points whose middlewares restrict access.
    entry_points: BTreeSet<String>,
}

/// Returns the name that a route shares with its copies and its companion without TLS.
fn family(route: &str) -> &str {
    route.split_once('+').map_or(route, |(name, _)| name)
}

impl Guards {
    pub(crate) fn of(settings: &ExtendedSettings) -> Self {
        let options = settings.extensions.tls_options.iter();
        let required = options.filter(|(_, it)| it.client_auth == ClientAuth::Required);
        let names = settings.extensions.entry_defaults.keys();
        Self {
            tls_options: required.map(|(name, _)| name.clone()).collect(),
            entry_points: names.filter(|name| settings.restricts(name)).cloned().collect(),
        }
    }

    /// Returns whether one applies to routes whose tags do not show it.
    pub(crate) fn has_implicit(&self) -> bool {
        self.tls_options.contains(DEFAULT) || !self.entry_points.is_empty()
    }

    /// Returns whether these restrict `entry_point`, and `other` does not.
    pub(crate) fn exceeds(&self, other: &Self, entry_point: &str) -> bool {
        self.entry_points.contains(entry_point) && !other.entry_points.contains(entry_point)
    }

    /// Refuses all clients on the routes that these restrict, and `own` does not.
    pub(super) fn close(&self, own: &Self, routes: &mut ExtendedRoutes) {
        if self == own {
            return;
        }
        let http = routes.http.iter().filter(|it| it.tls).map(|it| &it.name);
        let tcp = routes.tcp.iter().filter(|it| it.tls == TcpTls::Terminate).map(|it| &it.name);
        let unchecked = http.chain(tcp).filter(|route| {
            let options = routes.extensions.routes.get(*route);
            let name = options.and_then(|it| it.tls_options.as_deref()).unwrap_or(DEFAULT);
            self.tls_options.contains(name) && !own.tls_options.contains(name)
        });
        let unchecked: BTreeSet<String> = unchecked.map(|name| family(name).to_owned()).collect();
        let is_open = |route: &str, entry_points: &[String]| {
            unchecked.contains(family(route)) || entry_points.iter().any(|it| self.exceeds(own, it))
        };
        for route in &mut routes.base.http {
            // TLS on `web` gets the middlewares of `websecure`.
            let inherits = route.tls && route.entry_points.iter().any(|name| name == WEB);
            if is_open(&route.name, &route.entry_points) || inherits && self.exceeds(own, WEBSECURE)
            {
                route.middlewares.insert(0, Middleware::IpAllowList(Vec::new()));
            }
        }
        for route in routes.base.tcp.iter_mut().filter(|it| is_open(&it.name, &it.entry_points)) {
            route.allow_lists.push(Vec::new());
        }
        for route in &mut routes.extensions.udp {
            if is_open(&route.name, &route.entry_points) {
                route.allow_lists.push(Vec::new());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use stead_routes::routes::Source;

    use super::super::Feed;
    use super::*;

    fn is_closed(leader: &ExtendedSettings, node: &ExtendedSettings) -> bool {
        let tags = vec!["ingress=a.test".to_owned()];
        let sources = vec![Source { namespace: "default".to_owned(), tags, ..Source::default() }];
        let feed = Feed { sources, guards: Guards::of(leader), ..Feed::default() };
        let routes = feed.routes(node);
        let route = routes.http.iter().find(|route| route.tls).unwrap();
        route.middlewares.first() == Some(&Middleware::IpAllowList(Vec::new()))
    }

    #[test]
    fn a_node_without_the_leaders_restriction_closes_the_route() {
        let open = ExtendedSettings::default();
        let (mut certificates, mut listed) = (open.clone(), open.clone());
        let options = certificates.extensions.tls_options.entry(DEFAULT.to_owned()).or_default();
        options.client_auth = ClientAuth::Required;
        let steps = vec![Middleware::IpAllowList(open.private_ranges.clone())];
        listed.base.middlewares.insert("lan".to_owned(), steps);
        let defaults = listed.extensions.entry_defaults.entry(WEBSECURE.to_owned()).or_default();
        defaults.middlewares.push("lan".to_owned());
        for strict in [&certificates, &listed] {
            assert!(Guards::of(strict).has_implicit() && is_closed(strict, &open));
            assert!(!is_closed(strict, strict) && !is_closed(&open, strict));
        }
    }
}
