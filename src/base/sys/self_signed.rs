//! Trusts a self-signed server certificate that the operator listed as a CA.
//!
//! `openssl req -x509` marks its certificate as a CA. Go and OpenSSL accept it as a server
//! certificate if it is in the trust store, but webpki never does.

use std::io;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, SignatureScheme};
use rustls_platform_verifier::Verifier;

/// Returns a TLS configuration that trusts the system's CAs and `trusted`.
pub(crate) fn client_config(
    trusted: Vec<CertificateDer<'static>>,
) -> Result<ClientConfig, rustls::Error> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = verifier(trusted, &provider)?;
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

/// Verifies the DER certificates that `host` presented, against the system's CAs and the PEM text
/// `trusted`. It is for TLS clients that accept no verifier. Blocks for about 100 ms.
pub fn verify_chain(chain: Vec<Vec<u8>>, host: &str, trusted: &str) -> io::Result<()> {
    let trusted = CertificateDer::pem_slice_iter(trusted.as_bytes()).collect::<Result<_, _>>();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = verifier(trusted.map_err(io::Error::other)?, &provider);
    let name = ServerName::try_from(host).map_err(io::Error::other)?;
    let chain: Vec<_> = chain.into_iter().map(CertificateDer::from).collect();
    let verified = verifier.and_then(|verifier| {
        let (own, issuers) = chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
        verifier.verify_server_cert(own, issuers, &name, &[], UnixTime::now())
    });
    verified.map(drop).map_err(io::Error::other)
}

/// Returns a verifier that trusts the system's CAs and `trusted`.
pub(crate) fn verifier(
    trusted: Vec<CertificateDer<'static>>,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<dyn ServerCertVerifier>, rustls::Error> {
    let chains = Verifier::new_with_extra_roots(trusted.clone(), Arc::clone(provider))?;
    Ok(Arc::new(SelfSignedVerifier { chains, trusted }))
}

#[derive(Debug)]
struct SelfSignedVerifier {
    chains: Verifier,
    trusted: Vec<CertificateDer<'static>>,
}

/// Whether webpki rejected a server certificate for being a CA. It checks the validity period
/// first, so such a certificate has not expired. rustls has no variant for this error.
fn is_ca_as_server(error: &rustls::Error) -> bool {
    matches!(error, rustls::Error::InvalidCertificate(CertificateError::Other(other))
        if format!("{other:?}").contains("CaUsedAsEndEntity"))
}

impl ServerCertVerifier for SelfSignedVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let is_trusted = || self.trusted.iter().any(|cert| cert.as_ref() == end_entity.as_ref());
        match self.chains.verify_server_cert(end_entity, intermediates, name, ocsp, now) {
            Err(error) if is_ca_as_server(&error) && is_trusted() => {
                verify_server_name(&ParsedCertificate::try_from(end_entity)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.chains.verify_tls12_signature(message, cert, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.chains.verify_tls13_signature(message, cert, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}
