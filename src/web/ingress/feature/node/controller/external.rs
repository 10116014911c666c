//! Selects the addresses at which one node's proxy dials hosts outside the cluster.
//!
//! A job's URL passes the same checks as a service's `address`. A `service` block of the agent may
//! also name the host itself.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use stead_model::address_scope::is_usable;
use stead_model::{Allocation, Node};
use stead_routes::extensions::ExtendedTable;
use stead_routes::external::Host;
use stead_routes::table::Backend;

use super::names::Names;
use super::reach::{Unreachable, Viewpoint};
use crate::feature::feed::{Feed, Placement};

/// By route: the backends, or the reason why there is none.
pub(crate) type Selection = BTreeMap<String, Result<Vec<Backend>, String>>;

/// Returns the names that the routes of `table` lead to.
pub(super) fn names(table: &ExtendedTable) -> BTreeSet<String> {
    table.extensions.routes.values().filter_map(|it| it.external.as_ref()?.name.clone()).collect()
}

/// The inputs of the selection.
pub(super) struct Selector<'a> {
    pub feed: &'a Feed,
    pub from: &'a Viewpoint<'a>,
    pub node: &'a Node,
    pub names: &'a Names,
}

impl Selector<'_> {
    /// Selects the backends of the external routes, in a table that still has the URLs' addresses.
    pub(super) fn select(&self, table: &ExtendedTable) -> Selection {
        let http = table.http.iter().map(|route| (&route.name, &route.service.backends));
        let tcp = table.tcp.iter().map(|route| (&route.name, &route.backends));
        let select = |(name, declared): (&String, &Vec<Backend>)| {
            let host = table.extensions.routes.get(name)?.external.as_ref()?;
            Some((name.clone(), self.backends(host, declared)))
        };
        http.chain(tcp).filter_map(select).collect()
    }

    fn backends(&self, host: &Host, declared: &[Backend]) -> Result<Vec<Backend>, String> {
        let resolved = host.name.as_ref().map(|name| self.names.addresses(name)).transpose()?;
        let (mut found, mut refusal) = (Vec::new(), None);
        for Backend { address, alloc } in declared {
            for ip in resolved.clone().unwrap_or_else(|| vec![address.ip()]) {
                let address = SocketAddr::new(ip, address.port());
                match self.reach(&Backend { address, alloc: alloc.clone() }) {
                    Ok(backend) => found.push(backend),
                    Err(Unreachable::Loop) => {
                        refusal = Some(format!(
                            "{address} is the ingress itself; hint: use the host's own address"
                        ));
                    }
                    Err(_) => {
                        refusal = Some(format!(
                            "the route may not lead to {address}; hint: only the `tags` of a `service` \
                             in the agent's `ingress` block can publish a node's own addresses, and no \
                             route a link-local one"
                        ));
                    }
                }
            }
        }
        refusal.filter(|_| found.is_empty()).map_or(Ok(found), Err)
    }

    fn reach(&self, backend: &Backend) -> Result<Backend, Unreachable> {
        let (own, ip) = (self.from.node.clone(), backend.address.ip());
        if backend.alloc.is_empty() {
            let host = Placement { node: own, uses_host_network: true, ..Placement::default() };
            return self.from.reach(backend, &host);
        }
        let mut at = self.feed.allocs.get(&backend.alloc).ok_or(Unreachable::Forbidden)?.clone();
        let host = Node { id: at.node.clone(), ..Node::default() };
        if at.node_address != Some(ip)
            && !is_usable(&ip.to_string(), &Allocation::default(), &host, self.node)
        {
            at.unusable.insert((ip, own));
        }
        self.from.reach(backend, &at)
    }
}

/// Replaces the backends of the selected routes.
pub(super) fn install(table: &mut ExtendedTable, selection: &Selection) {
    let http = table.base.http.iter_mut().map(|route| (&route.name, &mut route.service.backends));
    let tcp = table.base.tcp.iter_mut().map(|route| (&route.name, &mut route.backends));
    for (name, backends) in http.chain(tcp) {
        if let Some(selected) = selection.get(name) {
            *backends = selected.clone().unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use stead_model::address_scope::BRIDGE_SUBNET;

    use super::*;

    #[test]
    fn a_url_gives_a_job_no_more_reach_than_an_address() {
        let mut node = Node { id: "a".into(), ..Node::default() };
        node.attributes.insert(BRIDGE_SUBNET.to_owned(), "172.26.64.0/20".to_owned());
        let at = Placement { node: "b".into(), ..Placement::default() };
        let feed = &Feed { allocs: [("job".to_owned(), at)].into(), ..Feed::default() };
        let entry_points = &stead_routes::Settings::default().entry_points;
        let from = &Viewpoint { node: &node.id, entry_points, addresses: &[[10, 0, 0, 1].into()] };
        let selector = Selector { feed, from, node: &node, names: &Names::default() };
        // Whether a job and the agent's configuration may name the address.
        for (address, expected) in [
            ("192.168.1.5:443", [true, true]),
            ("127.0.0.1:9", [false, true]),
            ("10.0.0.1:9", [false, true]),
            ("172.26.64.7:9", [false, true]),
            ("10.0.0.1:443", [false, false]),
            ("169.254.1.1:9", [false, false]),
            ("0.0.0.0:9", [false, false]),
        ] {
            let backend =
                |alloc: &str| Backend { address: address.parse().unwrap(), alloc: alloc.into() };
            assert_eq!(
                ["job", ""].map(|it| selector.reach(&backend(it)).is_ok()),
                expected,
                "{address}"
            );
        }
    }
}
