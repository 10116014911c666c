//! TLS connections and certificate verification for health checks.

use std::net::IpAddr;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;
use rustls_platform_verifier::Verifier;
use stead_sys::insecure_tls::NoSignatureVerifier;
use stead_sys::openssl_stream::OpensslStream;
use tokio::net::TcpStream;
use tokio::sync::OnceCell;
use tokio_rustls::TlsConnector;

use super::probe::Duplex;

/// TLS settings of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tls {
    /// Whether to accept any certificate.
    pub skip_verify: bool,
    /// Server name to verify. Empty uses the host of the address.
    pub name: String,
    /// ALPN protocol.
    pub protocol: &'static str,
}

impl Tls {
    fn server_name<'a>(&'a self, address: &'a str) -> &'a str {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        if self.name.is_empty() { host.trim_matches(['[', ']']) } else { &self.name }
    }

    /// Connects to a server with old ciphers, as the ingress does. Verifies no certificate.
    pub(super) async fn handshake_with_openssl(
        &self,
        stream: TcpStream,
        address: &str,
    ) -> Option<Box<dyn Duplex>> {
        let name = self.server_name(address);
        let sni = if name.parse::<IpAddr>().is_ok() { "" } else { name };
        let secured = OpensslStream::connect(stream, sni, self.protocol.as_bytes()).await.ok()?;
        Some(Box::new(secured))
    }
}

/// The host's trusted CA certificates, loaded on first use. Cheap to clone; clones share state.
#[derive(Debug, Clone, Default)]
pub struct RootStore {
    system_verifier: Arc<OnceCell<Arc<dyn ServerCertVerifier>>>,
}

impl RootStore {
    pub(super) async fn handshake(
        &self,
        stream: TcpStream,
        address: &str,
        tls: &Tls,
    ) -> Result<Box<dyn Duplex>, String> {
        let failed = |error: &dyn std::fmt::Display| format!("{address}: TLS: {error}");
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier: Arc<dyn ServerCertVerifier> = if tls.skip_verify {
            Arc::new(NoSignatureVerifier(Arc::clone(&provider)))
        } else {
            self.system_verifier(&provider).await.map_err(|error| failed(&error))?
        };
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| failed(&error))?
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_no_client_auth();
        config.alpn_protocols = vec![tls.protocol.as_bytes().to_vec()];
        let name = tls.server_name(address);
        let name = ServerName::try_from(name.to_owned()).map_err(|error| failed(&error))?;
        let secured = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
        Ok(Box::new(secured.map_err(|error| failed(&error))?))
    }

    async fn system_verifier(
        &self,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Arc<dyn ServerCertVerifier>, String> {
        let read = || async {
            let provider = Arc::clone(provider);
            // Loading the certificates blocks for about 100 ms.
            let read = stead_sys::tasks::spawn_blocking(move || Verifier::new(provider)).await;
            let verifier = read.map_err(|error| error.to_string())?;
            let verifier = verifier.map_err(|error| error.to_string())?;
            Ok(Arc::new(verifier) as Arc<dyn ServerCertVerifier>)
        };
        self.system_verifier.get_or_try_init(read).await.cloned()
    }
}
