//! Binds the listeners of this node's ingress gateways. A listener's socket is created in the
//! network namespace of the gateway's allocation, so its port is published like any other.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::PathBuf;

use stead_model::NodeId;
use stead_network::cni::tcp_socket;
use stead_routes::table::Table;

use super::ports::{Blocker, Listener};
use crate::feature::Ingress;
use crate::feature::feed::Feed;

const BACKLOG: u32 = 4096;

/// Adds the gateways' entry points to `table` and their state to `listeners`. Returns whether the
/// proxy has yet to receive one of the sockets.
pub(super) async fn bind(
    ingress: &Ingress,
    feed: &Feed,
    node: &NodeId,
    table: &mut Table,
    listeners: &mut Vec<Listener>,
) -> bool {
    let mut has_new_socket = false;
    for source in &feed.gateways {
        let is_own = feed.allocs.get(&source.alloc).is_some_and(|at| at.node == *node);
        let client = ingress.node.as_ref().filter(|_| is_own);
        let Some(netns) = client.and_then(|client| client.netns(&source.alloc)) else { continue };
        for entry in source.entry_points() {
            // An address can pass to another allocation, so only the namespace shows whether the
            // proxy's socket is current: then the port is in use there.
            let blocker = match listen(netns.clone(), entry.address.port()).await {
                Ok(socket) => {
                    ingress.proxy.provide(entry.address, socket).await;
                    has_new_socket = true;
                    None
                }
                Err(error) => {
                    let is_bound = error.kind() == io::ErrorKind::AddrInUse
                        && ingress.proxy.has_socket(entry.address).await;
                    (!is_bound).then(|| Blocker::Failure(error.kind().to_string()))
                }
            };
            let (name, address) = (entry.name.clone(), entry.address);
            table.entry_points.extend(blocker.is_none().then_some(entry));
            listeners.push(Listener { name, address, blocker, is_udp: false });
        }
    }
    has_new_socket
}

async fn listen(netns: PathBuf, port: u16) -> io::Result<TcpListener> {
    let (socket, any): (_, IpAddr) = match tcp_socket(netns.clone(), false).await {
        Ok(socket) => (socket, Ipv6Addr::UNSPECIFIED.into()),
        Err(_) => (tcp_socket(netns, true).await?, Ipv4Addr::UNSPECIFIED.into()),
    };
    socket.set_reuseaddr(true)?;
    // Accepted connections inherit these options.
    socket.set_nodelay(true)?;
    socket.set_keepalive(true)?;
    socket.bind(SocketAddr::new(any, port))?;
    socket.listen(BACKLOG)?.into_std()
}
