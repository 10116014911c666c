//! Forwards queries for other domains to the host's resolvers. Queries and responses pass through
//! unchanged.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use stead_network::etc_files::is_resolved_stub;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};

use super::Transport;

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
    let mut last = None;
    for resolver in resolvers.iter().take(MAX_RESOLVERS) {
        let attempt = async {
            match transport {
                Transport::Udp => udp(*resolver, packet).await,
                Transport::Tcp => tcp(*resolver, packet).await,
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
async fn udp(resolver: SocketAddr, packet: &[u8]) -> io::Result<Vec<u8>> {
    let any: IpAddr = match resolver {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).await?;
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

async fn tcp(resolver: SocketAddr, packet: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(resolver).await?;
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
