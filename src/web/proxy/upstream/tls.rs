//! TLS to an instance or an authentication server.
//!
//! If rustls fails with a server whose certificate is not verified, a second connection uses OpenSSL,
//! which also has CBC ciphers, RSA key exchange, P-521 and TLS 1.0. Forcing that fallback gains an
//! attacker nothing, since any certificate is accepted.

use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rustls::ClientConfig;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::ServerName;
use stead_sys::insecure_tls::NoSignatureVerifier;
use stead_sys::openssl::Incomplete;
use stead_sys::openssl_stream::OpensslStream;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::pool::Cause;
use crate::stream::Stream;

const ALERT_TIMEOUT: Duration = Duration::from_millis(150);
const FAILED: Cause = "TLS handshake failed";
const NO_OPENSSL: Cause = "TLS handshake failed, and the host has no libssl.so.3 for older ciphers";
const UNTRUSTED: Cause = "TLS handshake failed: the certificate is not valid for the system's CAs";

/// A failed handshake, inside an [`io::Error`].
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct HandshakeError(Cause);

/// Returns the cause of an error of [`Client::connect`], if it is the handshake.
pub(super) fn cause(error: &io::Error) -> Option<Cause> {
    error.get_ref()?.downcast_ref::<HandshakeError>().map(|error| error.0)
}

/// Returns whether the error of a [`FailedBackend`](crate::FailedBackend) is a TLS handshake.
pub fn is_handshake_failure(error: &str) -> bool {
    [FAILED, NO_OPENSSL, UNTRUSTED].contains(&error)
}

/// Waits briefly for an alert. With TLS 1.3, a server that wants a client certificate refuses only
/// after the client has completed its part of the handshake.
pub(super) async fn confirm(mut stream: Stream) -> io::Result<()> {
    if !matches!(stream, Stream::Plain(_))
        && let Ok(Err(_)) = timeout(ALERT_TIMEOUT, stream.read(&mut [0])).await
    {
        return Err(io::Error::other(HandshakeError(FAILED)));
    }
    Ok(())
}

/// The TLS settings for one server.
#[derive(Debug)]
pub(crate) struct Client {
    /// A DNS name or an IP address.
    name: String,
    is_verified: bool,
    /// Whether the last handshake needed OpenSSL.
    is_old: AtomicBool,
}

impl Client {
    pub(crate) fn new(name: String, is_verified: bool) -> Self {
        Self { name, is_verified, is_old: AtomicBool::new(false) }
    }

    /// Completes a handshake on a connection from `dial`, which is called once or twice.
    pub(crate) async fn connect(
        &self,
        dial: impl AsyncFn() -> io::Result<TcpStream>,
        alpn: &[u8],
    ) -> io::Result<Stream> {
        let failed = |cause| io::Error::other(HandshakeError(cause));
        let name = ServerName::try_from(self.name.clone()).map_err(|_| failed(FAILED))?;
        let sni = if matches!(name, ServerName::DnsName(_)) { self.name.as_str() } else { "" };
        if !self.is_old.load(Relaxed) {
            let config = self.config(alpn).map_err(|_| failed(UNTRUSTED))?;
            match TlsConnector::from(Arc::new(config)).connect(name, dial().await?).await {
                Ok(tls) => return Ok(Stream::Tls(Box::new(tls.into()))),
                Err(error) if self.is_verified => {
                    let is_untrusted =
                        matches!(error.downcast(), Ok(rustls::Error::InvalidCertificate(_)));
                    return Err(failed(if is_untrusted { UNTRUSTED } else { FAILED }));
                }
                Err(_) => {}
            }
        }
        let connected = OpensslStream::connect(dial().await?, sni, alpn).await;
        self.is_old.store(connected.is_ok(), Relaxed);
        match connected {
            Ok(stream) => Ok(Stream::Openssl(Box::new(stream))),
            Err(Incomplete::NotInstalled) => Err(failed(NO_OPENSSL)),
            Err(_) => Err(failed(FAILED)),
        }
    }

    /// Returns the settings of rustls. Fails if the system's CAs are needed, and there are none.
    pub(crate) fn config(&self, alpn: &[u8]) -> Result<ClientConfig, rustls::Error> {
        static SYSTEM: OnceLock<Arc<dyn ServerCertVerifier>> = OnceLock::new();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier: Arc<dyn ServerCertVerifier> = match SYSTEM.get() {
            _ if !self.is_verified => Arc::new(NoSignatureVerifier(Arc::clone(&provider))),
            Some(verifier) => Arc::clone(verifier),
            None => {
                let verifier = rustls_platform_verifier::Verifier::new(Arc::clone(&provider))?;
                Arc::clone(SYSTEM.get_or_init(|| Arc::new(verifier)))
            }
        };
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_no_client_auth();
        config.alpn_protocols.extend((!alpn.is_empty()).then(|| alpn.to_vec()));
        config.resumption = rustls::client::Resumption::disabled();
        Ok(config)
    }
}
