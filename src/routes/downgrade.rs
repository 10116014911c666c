//! The table for a proxy of a release that ignores the extensions. Such a process serves its last
//! connections after an upgrade, or all of them if its successor fails to start.
//!
//! Pure: no I/O, clock or randomness.

use crate::extensions::{EntryOptions, ExtendedTable, RouteOptions};
use crate::middleware::client_cert;
use crate::table::{Service, Table};

impl ExtendedTable {
    /// Returns the table without what is safe only with the extensions. A closed route keeps its
    /// place, so that its requests get a 503 and do not reach a broader route.
    pub fn downgraded(&self) -> Table {
        let (mut table, extensions) = (self.base.clone(), &self.extensions);
        let is_closed = |name: &str| extensions.routes.get(name).is_some_and(protects_route);
        for route in &mut table.http {
            if is_closed(&route.name) || !client_cert::fields(&route.middlewares).is_empty() {
                (route.middlewares, route.service) = (Vec::new(), Service::default());
            }
        }
        for route in table.tcp.iter_mut().filter(|route| is_closed(&route.name)) {
            route.backends.clear();
        }
        let entry_points = &mut table.entry_points;
        entry_points
            .retain(|it| !extensions.entry_points.get(&it.name).is_some_and(protects_entry));
        table
    }
}

/// Without the proxy's PROXY header, an instance would accept one from the client.
fn protects_route(options: &RouteOptions) -> bool {
    options.tls_options.is_some()
        || options.proxy_protocol.is_some()
        || options.external.as_ref().is_some_and(|host| host.is_verified)
}

/// A load balancer's private address would count as the client's.
fn protects_entry(options: &EntryOptions) -> bool {
    !options.front.proxy_protocol_from.is_empty() || !options.front.tcp_proxies.is_empty()
}
