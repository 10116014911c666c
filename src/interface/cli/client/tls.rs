//! TLS settings and handshake of the API client.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::client::{WantsClientCert, WebPkiServerVerifier};
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};
use rustls_platform_verifier::Verifier;
use stead_sys::insecure_tls::NoCertVerifier;
use stead_sys::text_file;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Server verification and client certificate settings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsConfig {
    /// PEM file of the CA that signed the agent's certificate. `None` uses the system's root store.
    pub ca_cert: Option<PathBuf>,
    /// PEM files of the client certificate and its private key, for mutual TLS.
    pub client: Option<(PathBuf, PathBuf)>,
    /// Name expected in the agent's certificate. Empty uses the host of the address.
    pub server_name: String,
    /// Accepts any server certificate.
    pub skip_verify: bool,
}

/// Performs the TLS handshake with `host` over `stream`.
pub(super) async fn connect(
    stream: TcpStream,
    host: &str,
    config: &TlsConfig,
) -> Result<TlsStream<TcpStream>, BoxError> {
    let name = if config.server_name.is_empty() { host } else { &config.server_name };
    let name = ServerName::try_from(name.to_owned())?;
    let config = rustls_config(config)?;
    Ok(TlsConnector::from(Arc::new(config)).connect(name, stream).await?)
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, BoxError> {
    let failed = |error| format!("failed to read certificates from {}: {error}", path.display());
    let text = text_file::read_pem(path).map_err(pem::Error::Io).map_err(failed)?;
    Ok(CertificateDer::pem_slice_iter(&text).collect::<Result<Vec<_>, _>>().map_err(failed)?)
}

fn rustls_config(config: &TlsConfig) -> Result<ClientConfig, BoxError> {
    let builder = builder_with_verifier(config)?;
    let Some((cert, key)) = &config.client else {
        return Ok(builder.with_no_client_auth());
    };
    let secret = text_file::read_pem(key)
        .map_err(pem::Error::Io)
        .and_then(|text| PrivateKeyDer::from_pem_slice(&text))
        .map_err(|error| format!("failed to read private key {}: {error}", key.display()))?;
    Ok(builder.with_client_auth_cert(certificates(cert)?, secret)?)
}

fn builder_with_verifier(
    config: &TlsConfig,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, BoxError> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()?;
    let verifier: Arc<dyn ServerCertVerifier> = match &config.ca_cert {
        _ if config.skip_verify => Arc::new(NoCertVerifier(provider)),
        None => Arc::new(Verifier::new(provider)?),
        Some(path) => {
            let mut roots = RootCertStore::empty();
            for ca in certificates(path)? {
                roots.add(ca)?;
            }
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build()?
        }
    };
    Ok(builder.dangerous().with_custom_certificate_verifier(verifier))
}
