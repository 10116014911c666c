//! Forwards queries for other domains to the host's resolvers. Queries and responses pass through
//! unchanged.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use stead_network::endpoint::{Assignment, sockets};
use stead_network::etc_files::is_resolved_stub;
use stead_network::{cni, dns};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};

use super::Transport;
use super::peer::Upstream;

/// Timeout per resolver. Most clients give up after five seconds.
const RESOLVER_TIMEOUT: Duration = Duration::from_millis(1500);
/// Timeout of systemd-resolved, which tries its own servers in turn.
const STUB_TIMEOUT: Duration = Duration::from_millis(4500);
/// Number of resolvers tried, as in resolv.conf(5).
const MAX_RESOLVERS: usize = 3;

/// Returns the first usable response, or else the last one received.
///
/// systemd-resolved is skipped only if it does not listen. After its failure, another resolver
/// would deny that a name of a private domain exists.
pub(super) async fn query(
    resolvers: &[SocketAddr],
    packet: &[u8],
    transport: Transport,
) -> Option<Vec<u8>> {
    let routes: Vec<_> = resolvers.iter().map(|resolver| (*resolver, None)).collect();
    query_from(&routes, packet, transport).await
}

/// Like [`query`], from a container's namespace, so that its routes and its firewall apply.
///
/// Only the host reaches a resolver on its own loopback or link. Such a resolver is skipped once the
/// container has changed its route to the internet.
pub(super) async fn query_inside(
    upstream: &Upstream,
    assigned: &Assignment,
    mut of_host: Vec<SocketAddr>,
    packet: &[u8],
    transport: Transport,
) -> Option<Vec<u8>> {
    let netns = Some(upstream.netns.as_path());
    let needs_host = |resolver: &SocketAddr| {
        resolver.ip().is_loopback() || matches!(resolver, SocketAddr::V6(v6) if v6.scope_id() != 0)
    };
    let routes: Vec<_> = if let Some(servers) = &upstream.servers {
        servers.iter().map(|server| (SocketAddr::new(*server, dns::PORT), netns)).collect()
    } else {
        if of_host.iter().any(needs_host) {
            let source = sockets::outbound_address(upstream.netns.clone()).await;
            let is_direct = source.is_ok_and(|source| assigned.addresses().any(|it| it == source));
            of_host.retain(|resolver| is_direct || !needs_host(resolver));
        }
        of_host
            .iter()
            .map(|resolver| (*resolver, netns.filter(|_| !needs_host(resolver))))
            .collect()
    };
    query_from(&routes, packet, transport).await
}

/// Each resolver comes with the namespace to query it from, or `None` for the host's.
async fn query_from(
    routes: &[(SocketAddr, Option<&Path>)],
    packet: &[u8],
    transport: Transport,
) -> Option<Vec<u8>> {
    let mut last = None;
    for (resolver, netns) in routes.iter().take(MAX_RESOLVERS) {
        let attempt = async {
            match transport {
                Transport::Udp => udp(*resolver, *netns, packet).await,
                Transport::Tcp => tcp(*resolver, *netns, packet).await,
            }
        };
        let is_stub = is_resolved_stub(resolver.ip());
        let timeout = if is_stub { STUB_TIMEOUT } else { RESOLVER_TIMEOUT };
        match tokio::time::timeout(timeout, attempt).await {
            Ok(Ok(answer)) if is_stub || is_final(&answer) => return Some(answer),
            Err(_) if is_stub => return None,
            Ok(Ok(answer)) => last = Some(answer),
            Ok(Err(error)) => {
                tracing::debug!(%resolver, %error, "dns: failed to query the upstream resolver");
            }
            Err(_) => tracing::debug!(%resolver, "dns: upstream resolver timed out"),
        }
    }
    last
}

/// Returns whether the response is final: not SERVFAIL (2), NOTIMP (4) or REFUSED (5).
fn is_final(answer: &[u8]) -> bool {
    answer.get(3).is_some_and(|flags| !matches!(flags & 0x0f, 2 | 4 | 5))
}

/// Uses a new ephemeral port for each query. Together with the query ID, that makes responses hard
/// to spoof.
async fn udp(resolver: SocketAddr, netns: Option<&Path>, packet: &[u8]) -> io::Result<Vec<u8>> {
    let any: IpAddr = match resolver {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = match netns {
        Some(netns) => sockets::udp(netns.to_owned(), any).await?,
        None => UdpSocket::bind((any, 0)).await?,
    };
    socket.connect(resolver).await?;
    socket.send(packet).await?;
    let mut answer = vec![0; usize::from(u16::MAX)];
    loop {
        let length = socket.recv(&mut answer).await?;
        let is_answer = answer.get(2).is_some_and(|flags| flags & 0x80 != 0);
        if length >= 12 && is_answer && answer.get(..2) == packet.get(..2) {
            answer.truncate(length);
            return Ok(answer);
        }
    }
}

async fn tcp(resolver: SocketAddr, netns: Option<&Path>, packet: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = match netns {
        Some(netns) => {
            cni::tcp_socket(netns.to_owned(), resolver.is_ipv4()).await?.connect(resolver).await?
        }
        None => TcpStream::connect(resolver).await?,
    };
    send(&mut stream, packet).await?;
    receive(&mut stream).await
}

/// Sends a length-prefixed message over TCP.
pub(super) async fn send(stream: &mut TcpStream, packet: &[u8]) -> io::Result<()> {
    let length = u16::try_from(packet.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), packet].concat()).await
}

/// Receives a length-prefixed message over TCP.
pub(super) async fn receive(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let length = stream.read_u16().await?;
    let mut packet = vec![0; usize::from(length)];
    stream.read_exact(&mut packet).await?;
    Ok(packet)
}
