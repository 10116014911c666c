//! Instances whose only link is a macvlan or ipvlan. The kernel passes no traffic between such a
//! link and its parent, while the checks, which run inside the allocation, pass.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use stead_model::NodeId;
use stead_proxy::FailedBackend;
use stead_routes::table::{Backend, Table};
use tokio::net::TcpStream;

use crate::feature::feed::{Feed, LanLink, Placement};

const PROBE_TIMEOUT: Duration = Duration::from_millis(400);
const MAX_PROBES: usize = 64;

/// Returns the addresses of such instances on `node`.
pub(super) fn backends(table: &Table, feed: &Feed, node: &NodeId) -> BTreeSet<SocketAddr> {
    let http = table.http.iter().flat_map(|route| &route.service.backends);
    let all = http.chain(table.tcp.iter().flat_map(|route| &route.backends));
    let is_on_lan = |backend: &&Backend| {
        let at = feed.allocs.get(&backend.alloc);
        at.is_some_and(|at| at.node == *node && at.lan == Some(LanLink::Only))
    };
    all.filter(is_on_lan).map(|backend| backend.address).collect()
}

/// Returns the `backends` that this host does not reach. It may have a macvlan link of its own.
pub(crate) async fn probe(backends: BTreeSet<SocketAddr>) -> Vec<FailedBackend> {
    let probe = |address: SocketAddr| async move {
        let kind = match tokio::time::timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await {
            Ok(result) => result.err()?.kind(),
            Err(_) => ErrorKind::TimedOut,
        };
        // A refusal by the instance shows that it is reachable; it may be asleep.
        let is_reached = kind == ErrorKind::ConnectionRefused
            && !stead_network::local_peer::host_addresses().contains(&address.ip());
        (!is_reached).then(|| FailedBackend { address, error: kind.to_string() })
    };
    let probes: Vec<_> = backends.into_iter().take(MAX_PROBES).map(probe).collect();
    join_all(probes).await.into_iter().flatten().collect()
}

/// Returns the fix for such an instance that its own node cannot reach at `address`.
pub(crate) fn hint(at: &Placement, address: SocketAddr) -> Option<String> {
    let ip = address.ip();
    if at.lan != Some(LanLink::Only) {
        return None;
    }
    Some(if at.cni.contains(&ip) {
        format!(
            "a host reaches its macvlan or ipvlan containers only through a link of the same type; \
             use `mode = \"bridge\"`, or run `ip link add lan-host up link PARENT type macvlan mode \
             bridge; ip addr add FREE_ADDRESS dev lan-host; ip route add {ip} dev lan-host` there"
        )
    } else {
        "in a macvlan or ipvlan network, give the service `address_mode = \"alloc\"`".to_owned()
    })
}
