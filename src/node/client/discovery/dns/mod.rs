//! DNS server for services, used by the node's tasks and by the host.
//!
//! ```text
//!  packet ──parse──▶ service name ──ServiceLookup──▶ instances ──answer──▶ packet
//!               ├──▶ name in Consul's catalog ──consul──▶ packet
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
//! A listener that forwards is only on loopback, so it is not an open resolver. nftables rules
//! redirect the queries that tasks send to their gateway. The client starts the server and
//! implements [`ServiceLookup`].

pub mod alias;
pub mod answer;
pub mod consul;
mod forward;
mod other_names;
pub mod peer;
pub(crate) mod private_port;
pub mod project;
pub mod question;
mod reverse;
mod server;
mod virtual_name;

#[cfg(test)]
mod tests;

use std::fmt::Debug;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use futures::future::BoxFuture;
pub use question::Domain;
use server::Responder;
use stead_model::AllocId;
use stead_model::consul::{Request, Response};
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

/// Reason why Consul's catalog has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CatalogMiss {
    /// The catalog does not have the name or the datacenter.
    Unknown,
    /// The catalog is unreachable.
    Unavailable,
}

/// Result of a query of Consul's catalog.
pub type CatalogResult = Result<Arc<Response>, CatalogMiss>;

/// The names that a listener resolves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Aliases, the service domain and Consul's names. Others are forwarded.
    All,
    /// Consul's names. Others are forwarded, so they resolve as on the host.
    ConsulAndForward,
    /// Consul's names. Nothing is forwarded, so the host's resolver can forward here without a loop.
    ConsulOnly,
}

/// Data source of the DNS server.
pub trait ServiceLookup: Debug + Send + Sync {
    /// Returns the default namespace for queries from this address.
    fn namespace(&self, client: IpAddr) -> String;

    /// Returns the healthy instances of a service, matching its name case-insensitively. Returns
    /// `None` if the servers are unreachable.
    fn instances(&self, service: String, namespace: String)
    -> BoxFuture<'_, Option<Vec<Instance>>>;

    /// Like [`Self::instances`], and [wakes](Self::wake) them.
    #[doc(hidden)]
    fn instances_for(
        &self,
        _client: IpAddr,
        service: String,
        namespace: String,
    ) -> BoxFuture<'_, Option<Vec<Instance>>> {
        self.instances(service, namespace)
    }

    /// Wakes the sleeping ones of the allocations whose addresses `client` is about to get.
    #[doc(hidden)]
    fn wake(&self, _client: IpAddr, _allocs: Vec<AllocId>) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Queries Consul's catalog.
    fn consul(&self, _request: Request) -> BoxFuture<'_, CatalogResult> {
        Box::pin(std::future::ready(Err(CatalogMiss::Unknown)))
    }

    /// Returns the aliases of containers that `client` can resolve.
    fn aliases(&self, _client: IpAddr) -> Vec<alias::Alias> {
        Vec::new()
    }

    /// Returns the allocations whose aliases resolve only in their networks.
    fn members(&self) -> Arc<Vec<project::Member>> {
        Arc::default()
    }

    /// Like [`Self::members`], with the settings of projects.
    fn peers(&self) -> Arc<Vec<peer::Peer>> {
        Arc::new(self.members().iter().cloned().map(peer::Peer::from).collect())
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
        self.serve_in(Scope::All, domain, lookup, tasks);
    }

    /// Like [`Self::serve`], for the names of `scope`.
    pub(crate) fn serve_in(
        self,
        scope: Scope,
        domain: Domain,
        lookup: Arc<dyn ServiceLookup>,
        tasks: &TaskSet,
    ) {
        self.spawn(Responder { scope, client: None, domain, lookup }, tasks);
    }

    /// Serves `peer` inside its namespace, if its queries do not go to the gateway.
    pub(crate) async fn serve_peer(
        peer: &peer::Peer,
        domain: Domain,
        lookup: Arc<dyn ServiceLookup>,
        tasks: &TaskSet,
    ) -> io::Result<()> {
        let Some(upstream) = &peer.upstream else { return Ok(()) };
        let (udp, tcp) = stead_network::endpoint::sockets::listen(upstream.netns.clone()).await?;
        let client = Some(peer.member.address.into());
        Self::from_std(udp, tcp)?
            .spawn(Responder { scope: Scope::All, client, domain, lookup }, tasks);
        Ok(())
    }

    fn spawn(self, responder: Responder, tasks: &TaskSet) {
        let responder = Arc::new(responder);
        let stop = tasks.stop_token();
        tasks.spawn("dns over udp", server::udp(Arc::clone(&responder), self.udp, stop));
        tasks.spawn("dns over tcp", server::tcp(responder, self.tcp, tasks.clone()));
    }
}
