//! The result of the controller's last table, for those that wait for it or report it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use stead_model::Index;
use stead_model::handover::MAX_DRAIN_TIMEOUT;
use stead_routes::extensions::ExtendedTable;

use super::Listener;
use super::external::Selection;

/// The state of a node's proxy.
#[derive(Debug, Clone, Default)]
pub(crate) struct Applied {
    /// Raft index of the table's feed. 0 before the first, and the maximum if none will come.
    pub index: Index,
    /// Names of the routes that lead to each allocation.
    routes: BTreeMap<String, BTreeSet<String>>,
    /// The allocations that have left the table within the longest drain timeout.
    pub departures: BTreeMap<String, Departure>,
    /// The backends that [`probe`](crate::feature::node::lan::probe) checks.
    pub on_lan: BTreeSet<std::net::SocketAddr>,
    pub listeners: Vec<Listener>,
    /// The reason why the last table could not be applied.
    pub error: Option<String>,
    pub external: Selection,
    /// The routes that require a client certificate.
    pub with_client_certs: Vec<String>,
}

/// The removal of an allocation from the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Departure {
    pub at: Instant,
    /// Whether none of its routes had another instance.
    pub is_outage: bool,
}

impl Applied {
    /// Returns the state of a node without a controller.
    pub(crate) fn off() -> Self {
        Self { index: Index::MAX, ..Self::default() }
    }

    pub(crate) fn routes_to(&self, alloc: &str) -> bool {
        self.routes.contains_key(alloc)
    }

    pub(crate) fn has_served(&self, alloc: &str) -> bool {
        self.routes_to(alloc) || self.departures.contains_key(alloc)
    }

    /// Records that the proxy serves `table` since `now`.
    pub(super) fn record(&mut self, table: &ExtendedTable, index: Index, now: Instant) {
        let http = table.http.iter().map(|route| (&route.name, &route.service.backends));
        let tcp = table.tcp.iter().map(|route| (&route.name, &route.backends));
        let udp = table.extensions.udp.iter().map(|route| (&route.name, &route.backends));
        let mut routes: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (name, backends) in http.chain(tcp).chain(udp) {
            for backend in backends {
                routes.entry(backend.alloc.clone()).or_default().insert(name.clone());
            }
        }
        let served: BTreeSet<&String> = routes.values().flatten().collect();
        for (alloc, names) in &self.routes {
            let is_outage = !names.iter().any(|name| served.contains(name));
            self.departures.insert(alloc.clone(), Departure { at: now, is_outage });
        }
        self.departures.retain(|alloc, departure| {
            !routes.contains_key(alloc)
                && now.saturating_duration_since(departure.at) <= MAX_DRAIN_TIMEOUT.to_std()
        });
        (self.routes, self.index) = (routes, index.max(1));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use stead_routes::rule::Rule;
    use stead_routes::table::{Backend, HttpRoute, Service, Table};

    use super::*;

    fn table(allocs: &[&str]) -> ExtendedTable {
        let backend = |alloc: &&str| Backend {
            address: ([10, 0, 0, 1], 80).into(),
            alloc: (*alloc).to_owned(),
        };
        let route = HttpRoute {
            name: "default/app".to_owned(),
            entry_points: Vec::new(),
            tls: true,
            rule: Rule::Host("app.internal".to_owned()),
            middlewares: Vec::new(),
            service: Service {
                backends: allocs.iter().map(backend).collect(),
                ..Service::default()
            },
        };
        Table { http: vec![route], ..Table::default() }.into()
    }

    #[test]
    fn a_departure_keeps_its_time_until_the_longest_drain_has_passed() {
        let (mut applied, start) = (Applied::default(), stead_sys::clock::monotonic());
        let at = |seconds| start + Duration::from_secs(seconds);
        applied.record(&table(&["a", "b"]), 1, at(0));
        applied.record(&table(&["b"]), 2, at(1));
        assert!(!applied.routes_to("a") && applied.has_served("a") && applied.routes_to("b"));
        applied.record(&table(&[]), 3, at(2));
        assert_eq!(applied.departures["a"], Departure { at: at(1), is_outage: false });
        assert_eq!(applied.departures["b"], Departure { at: at(2), is_outage: true });
        applied.record(&table(&["b"]), 4, at(2) + MAX_DRAIN_TIMEOUT.to_std());
        assert!(applied.departures.is_empty());
    }
}
