//! Probes the ingress of every node.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use http::Method;
use stead_feature::calls::{json_body, read_json};
use stead_feature::{Context, Store};
use stead_model::{Node, NodeStatus};
use stead_sys::clock;
use stead_sys::sort::Order as _;

use crate::feature::address::node::Report;
use crate::feature::address::plan::Peer;

const TIMEOUT: Duration = Duration::from_secs(2);
/// Node metadata with the addresses under which a node behind NAT is reached.
const PUBLIC_ADDRESS: &str = "stead_public_address";
const MAX_NODE_ADDRESSES: usize = 64;

/// The result of one probe of all nodes.
#[derive(Debug, Default)]
pub(in crate::feature::address) struct Round {
    /// The floating IPs that the nodes were sent.
    pub floating: Vec<IpAddr>,
    pub peers: Vec<Peer>,
    /// Whether every node has responded.
    pub is_complete: bool,
}

#[derive(Debug)]
struct History {
    is_up: bool,
    since: Instant,
    addresses: Vec<IpAddr>,
}

/// The results of earlier probes, by node ID.
#[derive(Debug, Default)]
pub(in crate::feature::address) struct Prober(BTreeMap<String, History>);

impl Prober {
    pub(in crate::feature::address) async fn round(
        &mut self,
        cx: &Context,
        store: &Store,
        floating: Vec<IpAddr>,
    ) -> Round {
        let nodes: Vec<Arc<Node>> = store.0.state().nodes().cloned().collect();
        let started = clock::monotonic();
        let probes: Vec<_> = nodes.iter().map(|node| probe(cx, node, &floating)).collect();
        let reports = join_all(probes).await;
        let is_complete = reports.iter().all(Result::is_ok);
        self.0.retain(|id, _| nodes.iter().any(|node| node.id.as_str() == id));
        let mut peers = Vec::new();
        for (node, report) in nodes.iter().zip(reports) {
            let failed = |error| Report { problem: Some(error), ..Report::default() };
            peers.push(self.record(node, report.unwrap_or_else(failed), started));
        }
        remove_shared_addresses(&mut peers);
        peers.order_by(|a, b| a.name.cmp(&b.name));
        Round { floating, peers, is_complete }
    }

    fn record(&mut self, node: &Node, report: Report, now: Instant) -> Peer {
        let (id, is_up) = (node.id.to_string(), report.problem.is_none());
        let first = || History { is_up, since: now, addresses: registered(node) };
        let history = self.0.entry(id.clone()).or_insert_with(first);
        if history.is_up != is_up {
            (history.is_up, history.since) = (is_up, now);
        }
        if !report.addresses.is_empty() {
            history.addresses = report.addresses;
        }
        let stated = node.meta.get(PUBLIC_ADDRESS).into_iter().flat_map(|text| text.split(','));
        let stated = stated.filter_map(|text| text.trim().parse::<IpAddr>().ok());
        // The operator may forward a stated address to the entry points.
        let mut closed = report.closed;
        closed.retain(|address| !stated.clone().any(|it| it == *address));
        Peer {
            id,
            name: node.name.clone(),
            create_index: node.create_index,
            is_draining: node.drain_strategy.is_some()
                || node.last_drain.is_some()
                    && node.status == NodeStatus::Ready
                    && !node.is_ready(),
            problem: report.problem,
            streak: now.saturating_duration_since(history.since),
            addresses: stated.chain(history.addresses.clone()).take(MAX_NODE_ADDRESSES).collect(),
            closed,
            floating: report.floating,
        }
    }
}

/// Returns the addresses that a node had at its registration.
fn registered(node: &Node) -> Vec<IpAddr> {
    let all = node.node_resources.node_networks.iter().flat_map(|network| &network.addresses);
    all.filter_map(|it| it.address.parse::<IpAddr>().ok()).filter(|it| !it.is_loopback()).collect()
}

/// An address that several healthy nodes have, such as that of Docker's bridge, identifies none.
fn remove_shared_addresses(peers: &mut [Peer]) {
    let (mut owners, mut shared) = (BTreeMap::new(), Vec::new());
    for (position, peer) in peers.iter().enumerate().filter(|(_, peer)| peer.is_up()) {
        for address in &peer.addresses {
            if *owners.entry(*address).or_insert(position) != position {
                shared.push(*address);
            }
        }
    }
    for peer in peers {
        peer.addresses.retain(|address| !shared.contains(address));
    }
}

async fn probe(cx: &Context, node: &Arc<Node>, floating: &[IpAddr]) -> Result<Report, String> {
    if node.status == NodeStatus::Down {
        return Err("it is down".to_owned());
    }
    let call = async {
        let sent =
            cx.call_node(node, Method::PUT, "client/ingress/addresses", json_body(&floating));
        read_json::<Report>(sent.await?).await
    };
    let result = tokio::time::timeout(TIMEOUT, Box::pin(call)).await;
    result.map_err(|_| "it does not respond".to_owned())?.map_err(|error| error.text)
}
