//! Decides from a connection's first bytes whether it is HTTP, TLS or belongs to a TCP route.

use std::cell::Cell;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use rustls::server::{Accepted, Acceptor};
use stead_routes::table::TcpTls;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::server::StartHandshake;

use crate::client_auth::{self, ClientCheck, Revocation};
use crate::context::Context;
use crate::front::warnings::Warning;
use crate::front::{UNKNOWN, proxy_protocol};
use crate::routing::certificates::{ACME_ALPN, Alpn};
use crate::routing::{Entry, TcpRoute};
use crate::server::accept::Permit;
use crate::server::worker::{View, Worker};
use crate::stream::Stream;
use crate::{protocol, tunnel, upstream};

/// First byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 22;
/// The fatal alert `unrecognized_name`.
const UNKNOWN_NAME_ALERT: [u8; 7] = [21, 3, 3, 0, 2, 2, 112];
const MAX_HELLO_BYTES: usize = 64 << 10;
/// A Postgres client sends this, and starts TLS after the reply `S`.
const POSTGRES_SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
/// After this silence, a client of a shared port is assumed to wait for the server's greeting.
const GREETING_DELAY: Duration = Duration::from_secs(2);

/// An accepted connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Origin {
    /// The address of the entry point, as the table has it.
    pub(crate) listener: SocketAddr,
    /// The other end, or the source in its PROXY header.
    pub(crate) peer: SocketAddr,
    /// The address that the client connected to.
    pub(crate) local: Option<SocketAddr>,
    /// Whether a PROXY header reports that its sender has terminated TLS.
    pub(crate) had_tls: bool,
}

enum Destination {
    Http1(Stream),
    Http2(Stream),
    Tcp(Tunnel),
}

struct Tunnel {
    stream: Stream,
    route: String,
    server_name: String,
    /// The bytes that were read to find the route.
    early: Vec<u8>,
    /// Whether the instance expects [`POSTGRES_SSL_REQUEST`] before the TLS handshake.
    needs_ssl_request: bool,
}

/// Serves a connection until it closes.
pub(crate) async fn serve(
    worker: Rc<Worker>,
    mut socket: TcpStream,
    mut origin: Origin,
    mut permit: Permit,
) {
    let view = worker.view();
    let Some(entry) = view.router.entry(origin.listener) else { return };
    // Boxed, so that a connection holds the memory of only one stage.
    let classified = Box::pin(async {
        origin.local = socket.local_addr().ok();
        if entry.front.expects_header(origin.peer.ip()) {
            Box::pin(read_header(entry, &mut socket, &mut origin)).await?;
            let peer = origin.peer.ip();
            let is_known = view.router.is_private(peer) || entry.front.is_proxy(peer);
            if !(view.router.accepts(entry, peer) && (is_known || permit.assign(peer))) {
                return Err(io::Error::from(io::ErrorKind::ConnectionRefused));
            }
        }
        classify(&view, entry, socket, origin.peer.ip()).await
    });
    let Ok(Ok(destination)) = timeout(worker.limits.get().head, classified).await else { return };
    let (Destination::Http1(stream)
    | Destination::Http2(stream)
    | Destination::Tcp(Tunnel { stream, .. })) = &destination;
    let revocation = Revocation::of(stream, &view.router.policies);
    drop(view);
    let Some(mut revocation) = revocation else { return run(worker, destination, origin).await };
    tokio::select! {
        biased;
        () = Box::pin(revocation.wait(&worker)) => {}
        () = run(Rc::clone(&worker), destination, origin) => {}
    }
}

fn run(
    worker: Rc<Worker>,
    destination: Destination,
    origin: Origin,
) -> Pin<Box<dyn Future<Output = ()>>> {
    match destination {
        Destination::Http1(stream) => Box::pin(protocol::http1(worker, stream, origin)),
        Destination::Http2(stream) => Box::pin(protocol::http2(worker, stream, origin)),
        // The status reports an instance that cannot be reached.
        Destination::Tcp(tunnel) => Box::pin(async move {
            relay(&worker, tunnel, origin).await.unwrap_or(());
        }),
    }
}

/// Applies the PROXY header to `origin`. Without a source, the peer remains the balancer, whose
/// client is unknown.
async fn read_header(entry: &Entry, socket: &mut TcpStream, origin: &mut Origin) -> io::Result<()> {
    let header = proxy_protocol::read(socket).await.inspect_err(|error| {
        // A health check may close the connection without sending anything.
        if error.kind() == io::ErrorKind::InvalidData {
            entry.front.warnings.record(Warning::MissingHeader, origin.peer.ip());
        }
    })?;
    origin.had_tls = header.had_tls;
    if let Some((source, destination)) = header.addresses {
        (origin.peer, origin.local) = (source, Some(destination));
    }
    Ok(())
}

async fn classify(
    view: &View,
    entry: &Entry,
    mut socket: TcpStream,
    peer: IpAddr,
) -> io::Result<Destination> {
    let client = entry.front.connection_client(peer);
    let plain = entry.plain_route(client);
    let mut first = [0; 8];
    let length = match plain {
        None => socket.peek(&mut first).await?,
        Some(_) if entry.has_only_plain_tcp() => 0,
        Some(_) => timeout(GREETING_DELAY, socket.peek(&mut first)).await.unwrap_or(Ok(0))?,
    };
    let first = &first[..length];
    let is_postgres = first == POSTGRES_SSL_REQUEST && entry.has_tls_tcp();
    if is_postgres {
        socket.read_u64().await?;
        socket.write_all(b"S").await?;
    }
    if is_postgres || first.first() == Some(&TLS_HANDSHAKE) {
        return classify_tls(view, entry, socket, client, is_postgres).await;
    }
    let stream = Stream::Plain(socket);
    Ok(match plain {
        Some(route) if !(entry.has_plain_http() && is_method(first)) => {
            Destination::Tcp(Tunnel::new(stream, route, String::new()))
        }
        _ if proxy_protocol::is_header(first) => {
            // The status must not suggest trusting a stranger.
            if entry.front.is_private(peer) || entry.front.is_proxy(peer) {
                entry.front.warnings.record(Warning::UnexpectedHeader, peer);
            }
            return Err(io::ErrorKind::InvalidData.into());
        }
        _ if first.starts_with(b"PRI ") => Destination::Http2(stream),
        _ => Destination::Http1(stream),
    })
}

/// Returns whether `first` can be the start of an HTTP request.
fn is_method(first: &[u8]) -> bool {
    let word = first.split(|byte| *byte == b' ').next().unwrap_or_default();
    word.len() >= 3 && word.iter().all(u8::is_ascii_uppercase)
}

async fn classify_tls(
    view: &View,
    entry: &Entry,
    mut socket: TcpStream,
    client: IpAddr,
    is_postgres: bool,
) -> io::Result<Destination> {
    let (accepted, early) = read_hello(&mut socket).await?;
    let (hello, certificates) = (accepted.client_hello(), &view.router.certificates);
    let name = match hello.server_name() {
        Some(name) => name.trim_end_matches('.').to_ascii_lowercase(),
        None => String::new(),
    };
    let offers = |wanted: &[u8]| hello.alpn().is_some_and(|mut all| all.any(|one| one == wanted));
    if let Some(config) = certificates.challenge(&name).filter(|_| offers(ACME_ALPN)) {
        StartHandshake::from_parts(accepted, socket).into_stream(config).await?.shutdown().await?;
        return Err(io::ErrorKind::ConnectionAborted.into());
    }
    let route = entry.tls_route(&name, client);
    let alpn = match route {
        Some(route) if route.tls != TcpTls::Terminate => {
            let tunnel = Tunnel::new(Stream::Plain(socket), route, name);
            return Ok(Destination::Tcp(Tunnel {
                early,
                needs_ssl_request: is_postgres,
                ..tunnel
            }));
        }
        Some(_) if offers(b"postgresql") => Alpn::Postgres,
        Some(_) => Alpn::None,
        None => Alpn::Http,
    };
    let config_for = |name: &str| {
        let base = certificates.config(name, alpn)?;
        match route {
            Some(route) => client_auth::configure(
                base,
                route.client_check.iter().filter_map(ClientCheck::policy),
            ),
            None => client_auth::configure(base, entry.policies(name)),
        }
    };
    // A client that dials an address sends no name.
    let config = if name.is_empty() {
        config_for(&socket.local_addr()?.ip().to_canonical().to_string())
    } else {
        config_for(&name)
    };
    let Some(config) = config else {
        socket.write_all(&UNKNOWN_NAME_ALERT).await?;
        return Err(io::ErrorKind::NotFound.into());
    };
    let tls = StartHandshake::from_parts(accepted, socket).into_stream(config).await?;
    let is_http2 = tls.get_ref().1.alpn_protocol().is_some_and(|protocol| protocol == b"h2");
    let stream = Stream::Tls(Box::new(tls.into()));
    Ok(match route {
        Some(route) => Destination::Tcp(Tunnel::new(stream, route, name)),
        None if is_http2 => Destination::Http2(stream),
        None => Destination::Http1(stream),
    })
}

/// Returns the client's first TLS message, and all bytes that were read.
async fn read_hello(socket: &mut TcpStream) -> io::Result<(Accepted, Vec<u8>)> {
    let (mut acceptor, mut bytes) = (Acceptor::default(), Vec::new());
    while bytes.len() < MAX_HELLO_BYTES {
        let start = bytes.len();
        bytes.reserve(2048);
        if socket.read_buf(&mut bytes).await? == 0 {
            break;
        }
        let mut rest = &bytes[start..];
        while !rest.is_empty() && acceptor.read_tls(&mut rest)? > 0 {}
        match acceptor.accept() {
            Ok(Some(accepted)) => return Ok((accepted, bytes)),
            Ok(None) => {}
            Err((_, mut alert)) => {
                let mut encoded = Vec::new();
                alert.write_all(&mut encoded)?;
                socket.write_all(&encoded).await?;
                break;
            }
        }
    }
    Err(io::ErrorKind::InvalidData.into())
}

impl Tunnel {
    fn new(stream: Stream, route: &TcpRoute, server_name: String) -> Self {
        let route = route.name.clone();
        Self { stream, route, server_name, early: Vec::new(), needs_ssl_request: false }
    }
}

async fn relay(worker: &Worker, tunnel: Tunnel, origin: Origin) -> Option<()> {
    // The table may have changed during the handshake.
    let view = worker.view();
    let (entry, peer) = (view.router.entry(origin.listener)?, origin.peer.ip());
    let client = entry.front.connection_client(peer);
    let route = entry.tcp.iter().find(|route| route.name == tunnel.route)?;
    if !route.allows(client) || !view.router.admits(entry, client) {
        return None;
    }
    if route.client_check.as_ref().is_some_and(|check| !check.admits(&tunnel.stream)) {
        return None;
    }
    if client == UNKNOWN && !view.router.is_certain(entry, route, &tunnel.server_name, peer) {
        return None;
    }
    let context = Context {
        peer: origin.peer,
        client,
        is_trusted: false,
        tls: route.tls != TcpTls::None,
        entry_point: &entry.name,
        host: &tunnel.server_name,
        backend: Cell::new(None),
        failure: Cell::new(None),
    };
    let preamble =
        proxy_protocol::preamble(route.options.proxy_protocol, &context, || origin.local);
    let mut exchange = route.recorder.connection(&context);
    let opened = upstream::open(&view, &route.service, &context).await;
    exchange.describe(&context);
    let (mut instance, _lease) = opened?;
    drop(view);
    instance.write_all(&preamble).await.ok()?;
    if tunnel.needs_ssl_request {
        instance.write_all(&POSTGRES_SSL_REQUEST).await.ok()?;
        let reply = timeout(worker.limits.get().head, instance.read_u8()).await.ok()?;
        reply.ok().filter(|reply| *reply == b'S')?;
    }
    tunnel::run(tunnel.stream, &tunnel.early, instance, &mut exchange).await;
    Some(())
}
