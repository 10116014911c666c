//! Accepts QUIC connections within the limits, and completes their handshakes on the workers.

use std::cell::RefCell;
use std::io::{self, Write as _};
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use h3::error::Code;
use quinn::crypto::rustls::QuicServerConfig;
use quinn::{Endpoint, EndpointConfig, Incoming, ServerConfig, TransportConfig, VarInt};
use rustls::crypto::ring::{Ticketer, default_provider};
use rustls::server::{ClientHello, ResolvesServerCert, ResolvesServerCertUsingSni};
use rustls::sign::CertifiedKey;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::Host;
use super::shared::{SharedSocket, random};
use crate::connection::Origin;
use crate::limits::{CONNECTION_WINDOW_BYTES, MAX_STREAMS, STREAM_WINDOW_BYTES};
use crate::protocol;
use crate::routing::Router;
use crate::routing::certificates::Alpn;
use crate::server::accept::Permit;
use crate::server::worker::{Message, Worker};

/// Handshakes whose source may be forged. Further clients first prove their address with a Retry.
const MAX_UNPROVEN: usize = 64;
/// Connection attempts that wait for a worker, and the packets that each may queue.
const MAX_INCOMING: usize = 1024;
const MAX_INCOMING_BYTES: u64 = 16 << 10;
/// HTTP/3 needs three unidirectional streams, and clients add some of reserved types.
const MAX_CONTROL_STREAMS: u32 = 8;
/// A client that acknowledges no ping for this long has vanished.
const SILENCE_TIMEOUT_MS: u32 = 60_000;
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// Time for the workers to notify their clients before the port is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);
const RESET_KEY_FILE: &str = "quic.key";

/// The HTTP/3 port of one entry point.
pub(super) struct Listener {
    pub(super) socket: Arc<SharedSocket>,
    pub(super) router: RefCell<Option<Arc<Router>>>,
    address: SocketAddr,
    endpoint: Endpoint,
    configs: Arc<Configs>,
}

/// The settings of a connection, except for its certificate.
#[derive(Debug)]
struct Configs {
    tls: rustls::ServerConfig,
    quic: ServerConfig,
}

impl Configs {
    /// rustls accepts no 0-RTT data by default, so no request can be replayed.
    fn new() -> Result<Self, crate::body::BoxError> {
        let mut tls = rustls::ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(ResolvesServerCertUsingSni::new()));
        tls.alpn_protocols = vec![b"h3".to_vec()];
        tls.ticketer = Ticketer::new()?;
        let mut transport = TransportConfig::default();
        transport
            .max_concurrent_bidi_streams(MAX_STREAMS.into())
            .max_concurrent_uni_streams(MAX_CONTROL_STREAMS.into())
            .stream_receive_window(STREAM_WINDOW_BYTES.into())
            .receive_window(CONNECTION_WINDOW_BYTES.into())
            .send_window(CONNECTION_WINDOW_BYTES.into())
            .datagram_receive_buffer_size(None)
            .max_idle_timeout(Some(VarInt::from_u32(SILENCE_TIMEOUT_MS).into()))
            .keep_alive_interval(Some(PING_INTERVAL));
        let mut quic =
            ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls.clone())?));
        quic.transport_config(Arc::new(transport))
            .max_incoming(MAX_INCOMING)
            .incoming_buffer_size(MAX_INCOMING_BYTES);
        Ok(Self { tls, quic })
    }
}

/// Returns the key of stateless resets. It is stored, so that after a crash the next process can
/// make the clients reconnect at once. If that fails, they time out.
fn reset_key(dir: &Path, address: SocketAddr) -> ring::hmac::Key {
    use ring::hmac::{HMAC_SHA256, Key, sign};
    let path = dir.join(RESET_KEY_FILE);
    let stored = std::fs::read(&path).ok().and_then(|bytes| <[u8; 32]>::try_from(bytes).ok());
    let secret = stored.unwrap_or_else(|| {
        let secret: [u8; 32] = random();
        let file =
            std::fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(path);
        file.and_then(|mut file| file.write_all(&secret)).unwrap_or_default();
        secret
    });
    // One port must not reveal the resets of another's connections.
    Key::new(
        HMAC_SHA256,
        sign(&Key::new(HMAC_SHA256, &secret), address.to_string().as_bytes()).as_ref(),
    )
}

impl Listener {
    pub(super) fn new(address: SocketAddr, socket: UdpSocket, dir: &Path) -> io::Result<Self> {
        let configs = Arc::new(Configs::new().map_err(io::Error::other)?);
        let socket = Arc::new(SharedSocket::new(socket, dir)?);
        let (mut config, tag) =
            (EndpointConfig::new(Arc::new(reset_key(dir, address))), socket.tag);
        config.cid_generator(move || Box::new(tag));
        let endpoint = Endpoint::new_with_abstract_socket(
            config,
            Some(configs.quic.clone()),
            Arc::<SharedSocket>::clone(&socket),
            Arc::new(quinn::TokioRuntime),
        )?;
        Ok(Self { socket, router: RefCell::new(None), address, endpoint, configs })
    }

    /// Accepts until the listener is closed.
    pub(super) async fn run(self: Rc<Self>, host: Rc<Host>) {
        let unproven = Arc::new(Semaphore::new(MAX_UNPROVEN));
        while let Some(incoming) = self.endpoint.accept().await {
            let remote = incoming.remote_address();
            let peer = SocketAddr::new(remote.ip().to_canonical(), remote.port());
            let router = self.router.borrow().clone();
            let permit =
                router.and_then(|it| host.connections.admit_at(&it, self.address, peer.ip()));
            let Some(permit) = permit else {
                incoming.refuse();
                continue;
            };
            let slot = Arc::clone(&unproven).try_acquire_owned().ok();
            if slot.is_none() && !incoming.remote_address_validated() {
                incoming.retry().unwrap_or_default();
                continue;
            }
            let local = incoming
                .local_ip()
                .map(|ip| SocketAddr::new(ip.to_canonical(), self.address.port()));
            let origin = Origin { listener: self.address, peer, local, had_tls: false };
            let (worker, configs) = (&host.workers[permit.worker], Arc::clone(&self.configs));
            let attempt = Attempt { incoming, origin, configs, slot, permit };
            // Dropping the attempt refuses it.
            worker.try_send(Message::Quic(Box::new(attempt))).unwrap_or_default();
        }
    }

    /// Closes the connections, and frees the port.
    pub(super) async fn close(&self) {
        self.endpoint.close(VarInt::from_u64(Code::H3_NO_ERROR.value()).unwrap_or_default(), b"");
        timeout(CLOSE_TIMEOUT, self.endpoint.wait_idle()).await.unwrap_or_default();
        self.socket.close();
    }
}

/// An admitted connection before its handshake.
#[derive(Debug)]
pub(crate) struct Attempt {
    incoming: Incoming,
    origin: Origin,
    configs: Arc<Configs>,
    slot: Option<OwnedSemaphorePermit>,
    permit: Permit,
}

impl Attempt {
    /// Serves the connection until it closes.
    pub(crate) async fn serve(self: Box<Self>, worker: Rc<Worker>) -> Option<()> {
        let Self { incoming, origin, configs, slot, permit } = *self;
        let router = Arc::clone(&worker.view().router);
        let (mut tls, mut config) = (configs.tls.clone(), configs.quic.clone());
        tls.cert_resolver = Arc::new(Resolver { router: Arc::downgrade(&router), origin });
        config.crypto = Arc::new(QuicServerConfig::try_from(tls).ok()?);
        let handshake = incoming.accept_with(Arc::new(config)).ok()?;
        let connection = timeout(worker.limits.get().head, handshake).await.ok()?.ok()?;
        drop((slot, router));
        Box::pin(protocol::http3(worker, connection, origin)).await;
        drop(permit);
        Some(())
    }
}

/// Chooses the certificate of one handshake. The connection keeps this, but must not keep the table.
#[derive(Debug)]
struct Resolver {
    router: Weak<Router>,
    origin: Origin,
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let router = self.router.upgrade()?;
        let name = match hello.server_name() {
            Some(name) => name.trim_end_matches('.').to_ascii_lowercase(),
            None => self.origin.local?.ip().to_string(),
        };
        router.entry(self.origin.listener)?.alt_svc(&name, self.origin.peer.ip())?;
        router.certificates.config(&name, Alpn::Http)?.cert_resolver.resolve(hello)
    }
}
