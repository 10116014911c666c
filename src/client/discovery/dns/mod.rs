//! DNS server for services, used by the node's tasks and by the host.
//!
//! ```text
//!  packet ──parse──▶ service name ──ServiceLookup──▶ instances ──answer──▶ packet
//!               └──▶ other name ──forward──▶ the host's resolvers ──▶ packet, unchanged
//! ```
//!
//! | Name | Records |
//! |---|---|
//! | `<service>.<namespace>.service.<domain>` | A, AAAA and SRV of the healthy instances |
//! | `<service>.service.<domain>` | the same, in the namespace of the querying task |
//! | `<hexadecimal>.addr.<domain>` | the encoded address; SRV records point to these names |
//!
//! Answers have a TTL of 0, because lookups are served from memory and instances can change at any
//! time. A service without healthy instances returns NXDOMAIN, so that resolvers continue with
//! their search list. An instance whose address is a hostname has no address record of its own.
//!
//! The server listens only on loopback, so it is not an open resolver. nftables rules redirect the
//! queries that tasks send to their gateway. The client starts the server and implements
//! [`ServiceLookup`].

pub mod alias;
pub mod answer;
mod forward;
pub mod question;
mod server;

#[cfg(test)]
mod tests;

use std::fmt::Debug;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use futures::future::BoxFuture;
pub use question::Domain;
use server::Responder;
use stead_sys::tasks::TaskSet;
use tokio::net::{TcpListener, UdpSocket};

/// Address of a service instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instance {
    /// IP address or hostname.
    pub address: String,
    /// Port number.
    pub port: u16,
}

/// Data source of the DNS server.
pub trait ServiceLookup: Debug + Send + Sync {
    /// Returns the default namespace for queries from this address.
    fn namespace(&self, client: IpAddr) -> String;

    /// Returns the healthy instances of a service, matching its name case-insensitively. Returns
    /// `None` if the servers are unreachable.
    fn instances(&self, service: String, namespace: String)
    -> BoxFuture<'_, Option<Vec<Instance>>>;

    /// Returns the aliases of containers that `client` can resolve.
    fn aliases(&self, _client: IpAddr) -> Vec<alias::Alias> {
        Vec::new()
    }

    /// Returns the upstream resolvers for other names, in order of preference.
    fn resolvers(&self) -> Vec<SocketAddr>;

    /// Returns the upstream resolvers for a query from `client`.
    fn resolvers_for(&self, _client: IpAddr) -> Vec<SocketAddr> {
        self.resolvers()
    }
}

/// Transport of a query, which limits the size of the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// UDP.
    Udp,
    /// TCP.
    Tcp,
}

/// Bound UDP and TCP sockets.
#[derive(Debug)]
pub struct Listener {
    udp: UdpSocket,
    tcp: TcpListener,
    port: u16,
}

impl Listener {
    /// Binds `port` on loopback for both transports. 0 picks a free port.
    pub async fn bind(port: u16) -> io::Result<Self> {
        Self::bind_at((Ipv4Addr::LOCALHOST, port).into()).await
    }

    pub(crate) async fn bind_at(address: SocketAddr) -> io::Result<Self> {
        let udp = UdpSocket::bind(address).await?;
        let address = udp.local_addr()?;
        Ok(Self { udp, tcp: TcpListener::bind(address).await?, port: address.port() })
    }

    /// Adopts non-blocking sockets that are bound to the same port.
    pub(crate) fn from_std(
        udp: std::net::UdpSocket,
        tcp: std::net::TcpListener,
    ) -> io::Result<Self> {
        let port = udp.local_addr()?.port();
        Ok(Self { udp: UdpSocket::from_std(udp)?, tcp: TcpListener::from_std(tcp)?, port })
    }

    /// Returns the bound port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Serves queries until `tasks` is stopped.
    pub fn serve(self, domain: Domain, lookup: Arc<dyn ServiceLookup>, tasks: &TaskSet) {
        let responder = Arc::new(Responder { domain, lookup });
        let stop = tasks.stop_token();
        tasks.spawn("dns over udp", server::udp(Arc::clone(&responder), self.udp, stop));
        tasks.spawn("dns over tcp", server::tcp(responder, self.tcp, tasks.clone()));
    }
}
