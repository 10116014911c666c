//! Certificates of other regions' servers. Each region's CA is trusted for that region only.
//!
//! The trusted regions change while a connection is open, and a joining region is not trusted yet.
//! The listener's handshake therefore only proves that the peer holds its certificate's key, and
//! [`PeerChain`] verifies the certificate for each request.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CommonState, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
};

use super::ca;

/// Encodes a CA certificate for a region's record.
pub(super) fn encode(certificate: &CertificateDer<'_>) -> String {
    STANDARD.encode(certificate)
}

/// Returns a verifier that trusts exactly these encoded CA certificates.
pub(crate) fn verifier(authorities: &[String]) -> Option<Arc<dyn ServerCertVerifier>> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots.add(STANDARD.decode(authority).ok()?.into()).ok()?;
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier: Arc<dyn ServerCertVerifier> =
        WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build().ok()?;
    Some(verifier)
}

/// The unverified certificates of a peer that holds the key of the first.
#[derive(Debug, Clone)]
pub(crate) struct PeerChain(Vec<CertificateDer<'static>>);

impl PeerChain {
    /// Returns the chain of a completed handshake.
    pub(crate) fn of(connection: &CommonState) -> Self {
        Self(connection.peer_certificates().unwrap_or_default().to_vec())
    }

    /// Returns whether one of `authorities` certifies the peer as a server of `region`.
    pub(crate) fn is_server_of(&self, region: &str, authorities: &[String]) -> bool {
        let verified = || {
            let (leaf, intermediates) = self.0.split_first()?;
            let name = ServerName::try_from(format!("server.{region}.nomad")).ok()?;
            // The name is cheaper to check than the signatures.
            verify_server_name(&ParsedCertificate::try_from(leaf).ok()?, &name).ok()?;
            let verifier = verifier(authorities)?;
            verifier.verify_server_cert(leaf, intermediates, &name, &[], UnixTime::now()).ok()
        };
        verified().is_some()
    }

    /// Returns the encoded CA certificate whose hash is in a join token, if the peer sent it.
    pub(crate) fn authority_with_hash(&self, hash: [u8; 32]) -> Option<String> {
        self.0.iter().skip(1).find(|it| ca::fingerprint(it) == hash).map(encode)
    }
}

/// Checks only that the peer holds its certificate's key. Nothing may be trusted or disclosed
/// before [`PeerChain::is_server_of`] has succeeded.
#[derive(Debug)]
pub(crate) struct KeyPossession(WebPkiSupportedAlgorithms);

impl KeyPossession {
    pub(crate) fn new() -> Self {
        Self(rustls::crypto::ring::default_provider().signature_verification_algorithms)
    }
}

fn needs_tls13() -> Error {
    Error::General("connections between regions require TLS 1.3".to_owned())
}

impl ServerCertVerifier for KeyPossession {
    fn verify_server_cert(
        &self,
        _leaf: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(needs_tls13())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

impl ClientCertVerifier for KeyPossession {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _leaf: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(needs_tls13())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{KeyPair, PublicKeyData as _};
    use rustls::pki_types::pem::PemObject as _;

    use super::super::ca::CertificateAuthority;
    use super::super::tls::{Role, TlsFiles};
    use super::*;

    #[test]
    fn a_ca_certifies_only_servers_of_the_named_region() {
        let [eu, us] = ["eu", "us"].map(|region| {
            let dir = tempfile::tempdir().unwrap();
            let files = TlsFiles::own(dir.path());
            CertificateAuthority::create(&files, region).unwrap();
            CertificateAuthority::open(&files).unwrap().unwrap()
        });
        let decode = |pem: &str| -> Vec<CertificateDer<'static>> {
            CertificateDer::pem_slice_iter(pem.as_bytes()).map(Result::unwrap).collect()
        };
        let trusted = [encode(&decode(eu.certificate())[0])];
        let is_trusted = |issuer: &CertificateAuthority, role, region| {
            let key = KeyPair::generate().unwrap();
            let chain = PeerChain(decode(&issuer.sign(key.der_bytes(), role, region).unwrap()));
            chain.is_server_of("eu", &trusted)
        };
        assert!(is_trusted(&eu, Role::Server, "eu"));
        assert!(!is_trusted(&eu, Role::Client, "eu") && !is_trusted(&eu, Role::Server, "us"));
        assert!(!is_trusted(&us, Role::Server, "eu"));
        assert!(!PeerChain(Vec::new()).is_server_of("eu", &trusted));
    }
}
