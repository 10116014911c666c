//! The TLS settings of a service: TLS 1.3 with certificates on both sides, and no resumption.
//!
//! A handshake verifies the peer's chain. The caller then reads its identity with
//! [`Identity::of_peer`], before it sends any data.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{
    ClientConfig, CommonState, DigitallySignedStruct, Error, PeerIncompatible, RootCertStore,
    ServerConfig, SignatureScheme,
};
use tokio_rustls::TlsConnector;

use super::protocol::Credentials;
use crate::catalog::ServiceId;
use crate::identity;

/// Names the protocol of `relay`, so that a later release can offer another.
pub(super) const ALPN: &[u8] = b"stead-connect/1";

/// A service of this node, with its certificate.
pub(super) struct Identity {
    pub(super) id: ServiceId,
    /// The settings for other proxies.
    pub(super) proxied: Settings,
    /// The settings for native tasks: the certificate in Consul's form, and no protocol name.
    pub(super) native: Option<Settings>,
    trust_domain: String,
}

/// Both sides of TLS with one certificate.
pub(super) struct Settings {
    pub(super) server: Arc<ServerConfig>,
    pub(super) connector: TlsConnector,
}

impl Settings {
    fn new(
        credentials: &Credentials,
        roots: &[String],
        alpn: Option<&[u8]>,
    ) -> Result<Self, Error> {
        // The parser's message could quote the key.
        let invalid = |_| Error::General("invalid PEM".to_owned());
        let mut store = RootCertStore::empty();
        for root in roots {
            store.add(CertificateDer::from_pem_slice(root.as_bytes()).map_err(invalid)?)?;
        }
        let chain = CertificateDer::pem_slice_iter(credentials.certificate.as_bytes());
        let chain = chain.collect::<Result<Vec<_>, _>>().map_err(invalid)?;
        let key = PrivateKeyDer::from_pem_slice(credentials.key.as_bytes()).map_err(invalid)?;
        let (roots, provider) =
            (Arc::new(store), Arc::new(rustls::crypto::ring::default_provider()));

        let clients =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider));
        let clients = clients.build().map_err(|error| Error::General(error.to_string()))?;
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(clients)
            .with_single_cert(chain.clone(), key.clone_key())?;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        server.alpn_protocols.extend(alpn.map(<[u8]>::to_vec));

        let algorithms = provider.signature_verification_algorithms;
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(ChainVerifier { roots, algorithms }))
            .with_client_auth_cert(chain, key)?;
        client.resumption = Resumption::disabled();
        client.alpn_protocols.extend(alpn.map(<[u8]>::to_vec));

        Ok(Self { server: Arc::new(server), connector: Arc::new(client).into() })
    }
}

impl Identity {
    pub(super) fn new(
        id: ServiceId,
        credentials: &Credentials,
        for_consul: Option<&Credentials>,
        trust_domain: &str,
        roots: &[String],
    ) -> Result<Self, Error> {
        Ok(Self {
            id,
            proxied: Settings::new(credentials, roots, Some(ALPN))?,
            native: for_consul.map(|it| Settings::new(it, roots, None)).transpose()?,
            trust_domain: trust_domain.to_owned(),
        })
    }

    /// Returns the service at the other end of a completed handshake.
    pub(super) fn of_peer(&self, connection: &CommonState) -> Option<ServiceId> {
        identity::of_certificate(connection.peer_certificates()?.first()?, &self.trust_domain)
    }
}

/// Verifies everything but the server's name: a service's certificate has only a URI.
#[derive(Debug)]
struct ChainVerifier {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ChainVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (leaf, all) = (ParsedCertificate::try_from(leaf)?, self.algorithms.all);
        verify_server_cert_signed_by_trust_anchor(&leaf, &self.roots, intermediates, now, all)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
