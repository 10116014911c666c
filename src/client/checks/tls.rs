//! TLS connections and certificate verification for health checks.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;
use rustls_platform_verifier::Verifier;
use stead_sys::insecure_tls::NoSignatureVerifier;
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
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let name = if tls.name.is_empty() { host.trim_matches(['[', ']']) } else { &tls.name };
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
            let read = tokio::task::spawn_blocking(move || Verifier::new(provider)).await;
            let verifier = read.map_err(|error| error.to_string())?;
            let verifier = verifier.map_err(|error| error.to_string())?;
            Ok(Arc::new(verifier) as Arc<dyn ServerCertVerifier>)
        };
        self.system_verifier.get_or_try_init(read).await.cloned()
    }
}
