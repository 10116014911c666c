//! The handshake for a server name whose routes have TLS options.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::version::{TLS12, TLS13};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme,
};

use super::policy::{Policy, is_version1};

/// Longest chain of a client.
const MAX_CERTIFICATES: usize = 8;
/// With more CAs, none is named to the client: the list must fit into one handshake message.
const MAX_HINTS: usize = 64;

/// Returns `base`, with the demands of `policies`.
pub(crate) fn configure<'a>(
    base: Arc<ServerConfig>,
    policies: impl Iterator<Item = &'a Policy>,
) -> Option<Arc<ServerConfig>> {
    let (mut needs_tls13, mut asks) = (false, false);
    let mut hints: Vec<DistinguishedName> = Vec::new();
    for policy in policies {
        needs_tls13 |= policy.options.needs_tls13;
        asks |= policy.asks();
        for hint in policy.verifier.iter().flatten().flat_map(|it| it.root_hint_subjects()) {
            if hints.iter().all(|known| known.as_ref() != hint.as_ref()) {
                hints.push(hint.clone());
            }
        }
    }
    if !needs_tls13 && !asks {
        return Some(base);
    }
    if hints.len() > MAX_HINTS {
        hints.clear();
    }
    let provider = Arc::clone(base.crypto_provider());
    let algorithms = provider.signature_verification_algorithms;
    let versions = [&TLS12, &TLS13];
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&versions[usize::from(needs_tls13)..])
        .ok()?
        .with_client_cert_verifier(Arc::new(KeyProof { asks, hints, algorithms }))
        .with_cert_resolver(Arc::clone(&base.cert_resolver));
    config.alpn_protocols.clone_from(&base.alpn_protocols);
    config.session_storage = Arc::new(NoServerSessionStorage {});
    // A resumed session would skip the request for a certificate.
    if !asks {
        config.ticketer = Arc::clone(&base.ticketer);
    }
    Some(Arc::new(config))
}

/// Checks only that the client holds the key of its certificate. One of version 1 passes unchecked,
/// so that [`Policy::verify`] can refuse it with a hint.
#[derive(Debug)]
struct KeyProof {
    asks: bool,
    hints: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientCertVerifier for KeyProof {
    fn offer_client_auth(&self) -> bool {
        self.asks
    }

    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if issuers.len() >= MAX_CERTIFICATES {
            return Err(CertificateError::UnknownIssuer.into());
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if is_version1(certificate) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if is_version1(certificate) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
