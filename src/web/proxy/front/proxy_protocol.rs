//! The PROXY protocol, from load balancers and to instances.
//!
//! A listed peer must send the header, and no other peer may. If it were optional, a client could
//! send its own through a balancer that sends none.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use proxy_header::{Error, ParseConfig, ProxiedAddress, ProxyHeader};
use stead_routes::front::ProxyProtocol;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

use super::UNKNOWN;
use crate::context::Context;

const MAX_HEADER_BYTES: usize = 16 << 10;

/// The contents of a received header.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Header {
    /// Source and destination, or `None` for `LOCAL`, `UNKNOWN` and Unix sockets.
    pub(crate) addresses: Option<(SocketAddr, SocketAddr)>,
    /// Whether the sender has terminated the client's TLS.
    pub(crate) had_tls: bool,
    pub(crate) length: usize,
}

/// The address that the client connected to, as an extension of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LocalAddress(pub(crate) SocketAddr);

/// Whether the first bytes of a connection are those of a header.
pub(crate) fn is_header(first: &[u8]) -> bool {
    first.starts_with(b"PROXY ") || first.starts_with(b"\r\n\r\n\0")
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Parses the header at the start of `bytes`. Returns `None` if it is incomplete.
pub(crate) fn parse(bytes: &[u8]) -> io::Result<Option<Header>> {
    match ProxyHeader::parse(bytes, ParseConfig::default()) {
        Ok((header, length)) => {
            let addresses =
                header.proxied_address().map(|it| (canonical(it.source), it.destination));
            let addresses = addresses.filter(|(source, _)| !source.ip().is_unspecified());
            let had_tls = header.ssl().is_some_and(|ssl| ssl.client_ssl());
            Ok(Some(Header { addresses, had_tls, length }))
        }
        Err(Error::BufferTooShort) if bytes.len() < MAX_HEADER_BYTES => Ok(None),
        Err(_) => Err(io::ErrorKind::InvalidData.into()),
    }
}

/// Reads the header, and leaves the following bytes in the socket.
pub(crate) async fn read(socket: &mut TcpStream) -> io::Result<Header> {
    let (mut bytes, mut chunk) = (Vec::new(), [0; 512]);
    loop {
        let (consumed, peeked) = (bytes.len(), socket.peek(&mut chunk).await?);
        if peeked == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        bytes.extend_from_slice(&chunk[..peeked]);
        let header = parse(&bytes)?;
        let own = header.as_ref().map_or(peeked, |it| it.length.saturating_sub(consumed));
        socket.read_exact(&mut chunk[..own]).await?;
        if let Some(header) = header {
            return Ok(header);
        }
    }
}

/// Returns the bytes that start a connection to an instance: a header, or nothing.
///
/// An unknown client is sent as 0.0.0.0. After `UNKNOWN`, the instance would use the private
/// address of this proxy.
pub(crate) fn preamble(
    version: Option<ProxyProtocol>,
    context: &Context<'_>,
    local: impl FnOnce() -> Option<SocketAddr>,
) -> Box<[u8]> {
    let Some(version) = version else { return Box::default() };
    let port = if context.client == context.peer.ip() { context.peer.port() } else { 0 };
    let local = local().map_or_else(|| SocketAddr::new(UNKNOWN, 0), canonical);
    encode(version, SocketAddr::new(context.client, port), local).into()
}

pub(crate) fn encode(version: ProxyProtocol, source: SocketAddr, local: SocketAddr) -> Vec<u8> {
    let address = match (source.ip(), local.ip()) {
        (IpAddr::V6(_), IpAddr::V4(address)) => IpAddr::V6(address.to_ipv6_mapped()),
        (IpAddr::V4(_), IpAddr::V6(_)) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        (_, address) => address,
    };
    let destination = SocketAddr::new(address, local.port());
    let header = ProxyHeader::with_address(ProxiedAddress::stream(source, destination));
    let mut bytes = Vec::new();
    let encoded = match version {
        ProxyProtocol::V1 => header.encode_v1(&mut bytes),
        ProxyProtocol::V2 => header.encode_v2(&mut bytes),
    };
    debug_assert!(encoded.is_ok(), "the addresses have one family, and there are no TLVs");
    bytes
}
