//! HTTPS listener for the API. The handshake runs in the task that serves the connection, so a slow
//! client does not block the accept loop.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use ::http::Extensions;
use rustls::ServerConfig;
use rustls::server::WebPkiClientVerifier;
use rustls::sign::SingleCertAndKey;
use stead_cluster::pki::reload::Reloading;
use stead_cluster::pki::tls::{TlsError, certified_key, load_ca_roots};
use stead_config::{Config, HttpsFiles};
use stead_http::Listener;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::server::TlsStream;
use tokio_rustls::{Accept, TlsAcceptor};

/// Loads the configured files, if any, into an acceptor that reloads when they change.
pub(super) fn acceptor(config: &Config) -> Result<Option<Arc<Reloading<TlsAcceptor>>>, TlsError> {
    let Some(files) = &config.https else { return Ok(None) };
    let (owned, requires_tls13) = (files.clone(), config.process.requires_tls13);
    let paths = [&files.cert, &files.key].into_iter().chain(&files.clients);
    Ok(Some(Arc::new(Reloading::open(paths, move || read(&owned, requires_tls13))?)))
}

fn read(files: &HttpsFiles, requires_tls13: bool) -> Result<TlsAcceptor, TlsError> {
    let tls13 = [&rustls::version::TLS13];
    let versions = if requires_tls13 { &tls13[..] } else { rustls::DEFAULT_VERSIONS };
    let resolver = Arc::new(SingleCertAndKey::from(certified_key(&files.cert, &files.key)?));
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(versions)
        .map_err(|source| TlsError::Certificate {
            cert: files.cert.clone(),
            key: files.key.clone(),
            source,
        })?;
    let config = match &files.clients {
        None => config.with_no_client_auth(),
        Some(path) => {
            let roots = load_ca_roots(path)?;
            let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider);
            config.with_client_cert_verifier(verifier.build().map_err(TlsError::Verifier)?)
        }
    };
    let mut config = config.with_cert_resolver(resolver);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(TlsAcceptor::from(Arc::new(config)))
}

/// TCP listener that wraps each connection in TLS.
pub(crate) struct TlsListener(pub(crate) TcpListener, pub(crate) Arc<Reloading<TlsAcceptor>>);

impl Listener for TlsListener {
    type Stream = Connection;

    async fn next(&self) -> io::Result<Connection> {
        let stream = Listener::next(&self.0).await?;
        Ok(Connection::Handshaking(Box::new(self.1.current().accept(stream))))
    }

    fn mark(connection: &Connection) -> Extensions {
        match connection {
            Connection::Handshaking(accept) => accept.get_ref().map(TcpListener::mark),
            Connection::Open(stream) => Some(TcpListener::mark(stream.get_ref().0)),
        }
        .unwrap_or_default()
    }
}

/// TLS connection that performs its handshake on the first read or write.
pub(crate) enum Connection {
    Handshaking(Box<Accept<TcpStream>>),
    Open(Box<TlsStream<TcpStream>>),
}

impl Connection {
    fn open(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Pin<&mut TlsStream<TcpStream>>>> {
        if let Self::Handshaking(accept) = self {
            let stream = ready!(Pin::new(accept).poll(cx))?;
            *self = Self::Open(Box::new(stream));
        }
        match self {
            Self::Open(stream) => Poll::Ready(Ok(Pin::new(stream))),
            Self::Handshaking(_) => Poll::Pending,
        }
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.get_mut().open(cx))?.poll_read(cx, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.get_mut().open(cx))?.poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Open(stream) => Pin::new(stream).poll_flush(cx),
            Self::Handshaking(_) => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Open(stream) => Pin::new(stream).poll_shutdown(cx),
            // No application data was sent, and dropping the stream closes it.
            Self::Handshaking(_) => Poll::Ready(Ok(())),
        }
    }
}
