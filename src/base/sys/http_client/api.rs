//! Clients of one API server, such as Consul or Vault, which may require a client certificate.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use reqwest::ClientBuilder;
use reqwest::redirect::Policy;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};

use super::{ClientBuildError, HttpClientConfig};
use crate::insecure_tls::NoCertVerifier;
use crate::{self_signed, text_file};

/// Detects a server that disappeared during a blocking query.
const TCP_KEEPALIVE: Duration = Duration::from_secs(15);

/// TLS settings of an API client. The CAs are those of the [`HttpClientConfig`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ApiTls {
    /// PEM file with the client certificate and its chain.
    pub cert_file: Option<PathBuf>,
    /// PEM file with the certificate's private key. Defaults to `cert_file`.
    pub key_file: Option<PathBuf>,
    /// Name that the server's certificate must have, instead of the host of the URL.
    pub server_name: Option<String>,
    /// Whether any server certificate is accepted.
    pub skips_verify: bool,
}

impl HttpClientConfig {
    /// Returns the builder of a client that follows no redirects and has no read timeout, so that
    /// each request can set its own. With `tls` as `None` the client is for plain HTTP only, and
    /// no certificates are loaded.
    pub async fn api_client(
        &self,
        tls: Option<&ApiTls>,
    ) -> Result<ClientBuilder, ClientBuildError> {
        let (config, tls) = (self.clone(), tls.cloned());
        let load = move || config.tls_config(tls.as_ref());
        let loaded = crate::tasks::spawn_blocking(load).await.map_err(rejected)?;
        let builder = self.builder()?.redirect(Policy::none()).tcp_keepalive(TCP_KEEPALIVE);
        Ok(builder.tls_backend_preconfigured(loaded?))
    }

    fn tls_config(&self, tls: Option<&ApiTls>) -> Result<ClientConfig, ClientBuildError> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(rejected)?;
        let Some(tls) = tls else {
            return Ok(builder
                .with_root_certificates(RootCertStore::empty())
                .with_no_client_auth());
        };
        let mut verifier: Arc<dyn ServerCertVerifier> = if tls.skips_verify {
            Arc::new(NoCertVerifier(provider))
        } else {
            self_signed::verifier(self.trusted_certificates()?, &provider).map_err(rejected)?
        };
        if let Some(name) = &tls.server_name {
            let name = ServerName::try_from(name.clone()).map_err(rejected)?;
            verifier = Arc::new(NamedVerifier { inner: verifier, name });
        }
        let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
        let mut config = match &tls.cert_file {
            Some(cert_file) => {
                let chain = read(cert_file, |pem| {
                    CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>()
                })?;
                let key_file = tls.key_file.as_ref().unwrap_or(cert_file);
                let key = read(key_file, PrivateKeyDer::from_pem_slice)?;
                builder.with_client_auth_cert(chain, key).map_err(rejected)?
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(config)
    }
}

fn rejected(error: impl std::fmt::Display) -> ClientBuildError {
    ClientBuildError::Ended(format!("{error}"))
}

fn read<T>(
    path: &Path,
    parse: impl FnOnce(&[u8]) -> Result<T, rustls::pki_types::pem::Error>,
) -> Result<T, ClientBuildError> {
    let failed = |source| ClientBuildError::File { path: path.to_owned(), source };
    let pem = text_file::read_pem(path).map_err(failed)?;
    parse(&pem).map_err(|error| failed(io::Error::other(error)))
}

/// Verifies the server's certificate for a fixed name.
#[derive(Debug)]
struct NamedVerifier {
    inner: Arc<dyn ServerCertVerifier>,
    name: ServerName<'static>,
}

impl ServerCertVerifier for NamedVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.inner.verify_server_cert(end_entity, intermediates, &self.name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner.verify_tls12_signature(message, cert, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner.verify_tls13_signature(message, cert, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}
