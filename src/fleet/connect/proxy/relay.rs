//! The two ends of a connection between services.
//!
//! After the handshake, the destination checks the intentions, connects to its task, and sends one
//! byte with the result. The source reads nothing from its own task before that byte, so it can try
//! another instance without losing or repeating data. A native task neither sends nor gets the byte.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use socket2::{SockRef, Socket, TcpKeepalive};
use stead_sys::clock;
use tokio::io::{
    AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, copy_bidirectional_with_sizes,
};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;
use tokio_rustls::{LazyConfigAcceptor, server};

use super::allocation::Endpoint;
use super::tls::{ALPN, Identity};
use crate::catalog::ServiceId;
use crate::intentions;
use crate::plan::Target;

const ACCEPTED: u8 = 1;
const DENIED: u8 = 2;
/// The destination's task does not accept connections.
const UNAVAILABLE: u8 = 3;
const DENIAL: &str = "an intention denies the connection";

/// Allows for one lost SYN.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(2500);
/// Timeout of the handshake and the result.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of instances that one connection tries.
const MAX_ATTEMPTS: usize = 5;
/// The payload of a TLS record. A connection has one buffer for each direction.
const BUFFER_BYTES: usize = 16 << 10;
/// Connections have no idle timeout, so only keepalive probes find a vanished peer.
const KEEPALIVE_TIME: Duration = Duration::from_mins(1);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);

/// Sets the options of all TCP connections.
pub(super) fn set_options(socket: &Socket) -> io::Result<()> {
    socket.set_tcp_nodelay(true)?;
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_TIME).with_interval(KEEPALIVE_INTERVAL);
    socket.set_tcp_keepalive(&keepalive)
}

/// Completes the handshake with the certificate that the kind of the client needs.
async fn accept(
    identity: &Identity,
    stream: TcpStream,
) -> io::Result<server::TlsStream<TcpStream>> {
    let start = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
    let is_proxy = start.client_hello().alpn().is_some_and(|mut all| all.any(|it| it == ALPN));
    let settings = identity.native.as_ref().filter(|_| !is_proxy).unwrap_or(&identity.proxied);
    start.into_stream(Arc::clone(&settings.server)).await
}

/// Serves a connection of another proxy or a native task to the task at `local`.
pub(super) async fn inbound(endpoint: &Endpoint, stream: TcpStream, local: Option<SocketAddr>) {
    let (scope, identity) = (&endpoint.scope, &endpoint.identity);
    let handshake = timeout(HANDSHAKE_TIMEOUT, Box::pin(accept(identity, stream)));
    let Ok(Ok(mut remote)) = handshake.await else { return };
    let Some(source) = identity.of_peer(remote.get_ref().1) else { return };
    let mut rules = scope.shared.intentions.subscribe();
    let is_allowed = intentions::allows(&rules.borrow(), &source, &identity.id);
    let task = match local {
        _ if !is_allowed => Err(DENIED),
        Some(local) => endpoint.connect_local(local).await.map_err(|_| UNAVAILABLE),
        None => Err(UNAVAILABLE),
    };
    scope.status().denied += u64::from(!is_allowed);
    let result = task.as_ref().err().copied().unwrap_or(ACCEPTED);
    let is_native = remote.get_ref().1.alpn_protocol().is_none();
    let is_sent =
        is_native || (remote.write_u8(result).await.is_ok() && remote.flush().await.is_ok());
    let (true, Ok(mut task)) = (is_sent, task) else { return };
    let denied = async {
        drop(rules.wait_for(|rules| !intentions::allows(rules, &source, &identity.id)).await);
    };
    let is_complete = tokio::select! {
        is_complete = copy(&mut task, &mut remote) => is_complete,
        () = denied => false,
    };
    if !is_complete {
        reset(&task);
    }
}

/// Serves a connection that the packet filter has redirected from a virtual address.
pub(super) async fn redirected(endpoint: &Endpoint, task: TcpStream) {
    let original = SockRef::from(&task).original_dst_v4().ok().and_then(|it| it.as_socket_ipv4());
    let target = original.and_then(|it| endpoint.scope.shared.routes.borrow().target_at(*it.ip()));
    match target {
        Some(target) => outbound(endpoint, task, &target).await,
        None => reset(&task),
    }
}

/// Serves a connection of a task to another service.
pub(super) async fn outbound<S>(endpoint: &Endpoint, mut task: S, target: &Target)
where
    S: AsyncRead + AsyncWrite + AsFd + Unpin,
{
    let dialed = Box::pin(dial(endpoint, target)).await;
    let mut remote = match dialed {
        Ok(remote) => remote,
        Err(cause) => {
            endpoint.scope.status().errors.insert(target.to_string(), cause);
            return reset(&task);
        }
    };
    endpoint.scope.status().errors.remove(&target.to_string());
    if !copy(&mut task, &mut remote).await {
        reset(&task);
    }
}

/// Connects to an instance that accepts. Returns the last cause otherwise.
async fn dial(endpoint: &Endpoint, target: &Target) -> Result<TlsStream<TcpStream>, String> {
    let (routes, identity) = (endpoint.scope.shared.routes.borrow().clone(), &endpoint.identity);
    let service = routes.find(target, &identity.id.namespace);
    let service = service.ok_or("no service with a sidecar has this name")?;
    let mut cause = "the service has no healthy instance".to_owned();
    for instance in service.candidates(clock::steady_nanos()).into_iter().take(MAX_ATTEMPTS) {
        let address = instance.address;
        let is_native = routes.native.contains(&address);
        // A native task reports no result, and might not check the intentions.
        let rules = &endpoint.scope.shared.intentions;
        if is_native && !intentions::allows(&rules.borrow(), &identity.id, &service.id) {
            return Err(DENIAL.to_owned());
        }
        cause = match attempt(identity, address, &service.id, is_native).await {
            Ok((remote, ACCEPTED)) => return Ok(remote),
            Ok((_, DENIED)) => return Err(DENIAL.to_owned()),
            Ok(_) => format!("the task behind {address} does not accept connections"),
            Err(error) => format!("failed to connect to {address}: {error}"),
        };
        instance.avoid(clock::steady_nanos());
    }
    Err(cause)
}

/// Connects to one instance of `expected`, and returns its result.
async fn attempt(
    identity: &Identity,
    address: SocketAddr,
    expected: &ServiceId,
    is_native: bool,
) -> io::Result<(TlsStream<TcpStream>, u8)> {
    let settings = identity.native.as_ref().filter(|_| is_native).unwrap_or(&identity.proxied);
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
    set_options(&SockRef::from(&stream))?;
    let handshake = async {
        // An address is not sent in the handshake, unlike a name.
        let name = ServerName::IpAddress(address.ip().into());
        let mut remote = settings.connector.connect(name, stream).await?;
        let is_expected = identity.of_peer(remote.get_ref().1).is_some_and(|peer| {
            peer.namespace == expected.namespace && peer.name.eq_ignore_ascii_case(&expected.name)
        });
        if !is_expected {
            return Err(io::Error::other("the certificate is that of another service"));
        }
        let result = if is_native { ACCEPTED } else { remote.read_u8().await? };
        Ok((remote, result))
    };
    timeout(HANDSHAKE_TIMEOUT, handshake).await?
}

/// Copies in both directions, and returns whether both were closed in order.
async fn copy(
    task: &mut (impl AsyncRead + AsyncWrite + Unpin),
    remote: &mut (impl AsyncRead + AsyncWrite + Unpin),
) -> bool {
    copy_bidirectional_with_sizes(task, remote, BUFFER_BYTES, BUFFER_BYTES).await.is_ok()
}

/// Makes the close of a socket send a reset, so that its task does not take a part of a stream for
/// the whole.
fn reset(socket: &impl AsFd) {
    SockRef::from(socket).set_linger(Some(Duration::ZERO)).unwrap_or_default();
}
