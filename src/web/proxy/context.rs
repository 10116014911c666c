//! Facts about a request that are not in its headers.

use std::cell::Cell;
use std::net::{IpAddr, SocketAddr};

/// The origin of one request. IPv4 addresses are never in their IPv6 form.
#[derive(Debug)]
pub struct Context<'a> {
    /// The other end of the connection, or the source in its PROXY header.
    pub peer: SocketAddr,
    /// The peer, or the last address in `X-Forwarded-For` that is not a trusted proxy.
    /// 0.0.0.0 if the client is unknown.
    pub client: IpAddr,
    /// Whether the peer is a trusted proxy, whose forwarding headers were kept.
    pub is_trusted: bool,
    /// Whether the client uses TLS, to this proxy or to a trusted one in front.
    pub tls: bool,
    /// Name of the entry point.
    pub entry_point: &'a str,
    /// The requested host name in lower case, without a port or a final dot.
    pub host: &'a str,
    /// The instance that was tried last, once the request is forwarded.
    pub backend: Cell<Option<SocketAddr>>,
    /// The cause of a response that the proxy generated, such as `connection refused`.
    pub failure: Cell<Option<&'static str>>,
}
