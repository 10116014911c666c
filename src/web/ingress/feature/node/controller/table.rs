//! Assembles the table of one node.

use std::net::SocketAddr;

use stead_feature::now;
use stead_model::NodeId;
use stead_network::local_peer::host_addresses;
use stead_routes::extensions::{ExtendedSettings, ExtendedTable};
use stead_routes::middleware::Middleware;
use stead_routes::table::{Backend, Table};

use super::external::{self, Selector};
use super::reach::Viewpoint;
use super::sleepers::sleepers;
use crate::feature::Ingress;
use crate::feature::feed::Feed;

/// Returns the table with all entry points that routes need, and the next expiry of a certificate
/// in Unix seconds. Another certificate may then be preferred.
pub(super) fn build(
    ingress: &Ingress,
    feed: &Feed,
    settings: &ExtendedSettings,
    node: &NodeId,
) -> (ExtendedTable, Option<i64>) {
    let (routes, stored, now) = (feed.routes(settings), feed.stored(), now());
    let (routes, extensions) = (routes.base, routes.extensions);
    let base = Table {
        entry_points: routes.entry_points,
        http: routes.http,
        tcp: routes.tcp,
        certificates: stored.key_pairs(now).into_iter().chain(stored.placeholders()).collect(),
        challenges: stored.challenges(),
        access_log: settings.access_log,
    };
    let mut table = ExtendedTable { base, extensions };
    ingress.complete_logins(&mut table, feed);
    let (entry_points, addresses) = (&settings.entry_points, &host_addresses());
    let from = Viewpoint { node, entry_points, addresses };
    let own = ingress.node.as_ref().map(stead_client::ClientEndpoint::node).unwrap_or_default();
    let selection =
        Selector { feed, from: &from, node: &own, names: &ingress.names }.select(&table);
    localize(&mut table, feed, &from);
    external::install(&mut table, &selection);
    ingress.applied.send_modify(|applied| applied.external = selection);
    table.extensions.sleepers = sleepers(&table, &routes.info, feed, &from);
    if !table.extensions.sleepers.instances.is_empty() {
        ingress.has_sleepers.cancel();
    }
    let expiries = stored.certificates().map(|certificate| certificate.not_after);
    (table, expiries.filter(|at| *at > now).min())
}

/// Replaces the registered addresses with those that lead to the instances from this node, and
/// removes the instances that it cannot reach.
fn localize(table: &mut ExtendedTable, feed: &Feed, from: &Viewpoint<'_>) {
    let reach = |backend: &Backend| from.reach(backend, feed.allocs.get(&backend.alloc)?).ok();
    let reach_address = |address: &SocketAddr| {
        let instances = feed.sources.iter().filter_map(|source| source.instance.as_ref());
        let mut registered = instances.filter(|instance| instance.address == *address);
        let found = registered
            .find_map(|it| reach(&Backend { address: it.address, alloc: it.alloc.clone() }));
        found.map(|backend| backend.address)
    };
    for route in &mut table.base.http {
        route.service.backends = route.service.backends.iter().filter_map(reach).collect();
        for middleware in &mut route.middlewares {
            if let Middleware::ForwardAuth(auth) = middleware
                && let Some(addresses) = &mut auth.backends
            {
                *addresses = addresses.iter().filter_map(reach_address).collect();
            }
        }
    }
    let udp: Vec<_> = table.extensions.udp_entry_points.iter().map(|it| it.base.clone()).collect();
    let over_udp = Viewpoint { entry_points: &udp, ..*from };
    for route in &mut table.extensions.udp {
        let reach = |it: &Backend| over_udp.reach(it, feed.allocs.get(&it.alloc)?).ok();
        route.backends = route.backends.iter().filter_map(reach).collect();
    }
    for route in &mut table.base.tcp {
        route.backends = route.backends.iter().filter_map(reach).collect();
    }
}
