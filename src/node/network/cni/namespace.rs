//! Opens sockets inside the namespace of an attachment. The host often has no route to it, as with
//! macvlan, so service DNS and health checks enter the namespace instead.

use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::path::PathBuf;

use stead_sys::tasks::blocking;
use tokio::io::unix::AsyncFd;
use tokio::net::TcpSocket;

use super::Runtime;
use super::attachment::Attachment;
use crate::link::RouteSocket;
use crate::nfnetlink::Notifications;
use crate::nftables::Nftables;
use crate::rules::{Chain, Expression as E, Hook, Map, Table};
use crate::{dns, netns, watcher};

/// Loopback port of the agent inside a namespace. Port 53 stays free for the tasks. It is fixed, so
/// that a client's tracked flow also reaches the next agent.
const DNS_PORT: u16 = 4653;
const DNS_TABLE: &str = "dns-stead";

/// Sockets that receive the DNS queries of an allocation. Both are non-blocking.
#[derive(Debug)]
pub struct DnsSockets {
    /// The UDP socket.
    pub udp: UdpSocket,
    /// The TCP listener.
    pub tcp: TcpListener,
    /// The rules that lead to them.
    pub redirect: DnsRedirect,
}

/// Rules inside a namespace. The kernel removes them when this is dropped or the agent is killed,
/// and queries then go to the name server itself.
#[derive(Debug)]
pub struct DnsRedirect {
    _owner: Nftables,
}

pub(crate) async fn inside<T: Send + 'static>(
    path: PathBuf,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    blocking(move || netns::inside(netns::open(&path)?, work)).await
}

/// Creates an unconnected TCP socket inside the namespace at `path`.
pub async fn tcp_socket(path: PathBuf, is_ipv4: bool) -> io::Result<TcpSocket> {
    inside(path, move || if is_ipv4 { TcpSocket::new_v4() } else { TcpSocket::new_v6() }).await
}

impl Runtime {
    /// Returns whether the namespace exists and still has the interface that ADD reported.
    pub async fn is_intact(&self, attachment: &Attachment) -> io::Result<bool> {
        let assigned = attachment.assigned();
        let has_link = move || {
            let is_unaddressed = assigned.v4.is_none() && assigned.v6.is_none();
            // A later plugin may have renamed the link, so any link besides loopback counts.
            Ok(is_unaddressed || RouteSocket::open()?.all()?.len() > 1)
        };
        match inside(self.netns(&attachment.alloc_id), has_link).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            found => found,
        }
    }

    /// Redirects the queries that an allocation sends to `nameserver` to new sockets.
    pub async fn intercept_dns(
        &self,
        alloc_id: &str,
        nameserver: Ipv4Addr,
    ) -> io::Result<DnsSockets> {
        inside(self.netns(alloc_id), move || {
            let local = (Ipv4Addr::LOCALHOST, DNS_PORT);
            let (udp, tcp) = (UdpSocket::bind(local)?, TcpListener::bind(local)?);
            udp.set_nonblocking(true)?;
            tcp.set_nonblocking(true)?;
            let elements = dns::redirect((nameserver, dns::PORT), local);
            let maps: Vec<Map> = elements.iter().map(|element| element.map).collect();
            let rule = |map: &Map| {
                vec![E::Family(map.family), E::Protocol(map.protocol), E::Redirect(*map)]
            };
            let rules = maps.iter().map(rule).collect();
            let chain = Chain { name: "dns", hook: Hook::Output, priority: -102, nat: true, rules };
            let table = Table { counters: Vec::new(), maps, chains: vec![chain] };
            let mut owner = Nftables::open(DNS_TABLE.to_owned())?;
            owner.replace_owned(DNS_TABLE, &table, &elements)?;
            Ok(DnsSockets { udp, tcp, redirect: DnsRedirect { _owner: owner } })
        })
        .await
    }
}

/// Watches the addresses of the host.
#[derive(Debug)]
pub struct AddressWatch(AsyncFd<Notifications>);

impl AddressWatch {
    /// Starts watching the calling thread's namespace.
    pub fn new() -> io::Result<Self> {
        watcher::readable(Notifications::addresses()?).map(Self)
    }

    /// Completes when an address has changed since the last call. Cancel safe.
    pub async fn changed(&self) -> io::Result<()> {
        self.0.readable().await?.clear_ready();
        // The caller lists the addresses itself, so truncated and lost notifications do no harm.
        let is_transient =
            |error: io::Error| matches!(error.raw_os_error(), Some(libc::ENOBUFS | libc::EINTR));
        while self.0.get_ref().next(&mut [0; 16]).map_or_else(is_transient, |next| next.is_some()) {
        }
        Ok(())
    }
}
