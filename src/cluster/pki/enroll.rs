//! Enrollment: an agent exchanges a join token for its first certificate.
//!
//! The agent sends the token only to a server whose chain contains the CA pinned in the token. The
//! agent's private key never leaves the host.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http_body_util::{BodyExt as _, Limited};
use hyper::Request;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rcgen::{KeyPair, PublicKeyData as _};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use serde::{Deserialize, Serialize};
use stead_model::Timestamp;
use stead_sys::clock;
use stead_sys::error::{self, Kind};
use stead_sys::tasks::Tasks;
use tokio_rustls::TlsConnector;

use super::ca::{self, Authority};
use super::tls::Role;
use crate::agent::config::TlsFiles;
use crate::cluster::rpc::connection::{DIAL, connect, within};
use crate::cluster::{FORWARD, Refusal, RpcError, whole};

pub(in crate::cluster) const JOIN: &str = "/join";
/// Size limit of the request and the response.
pub(in crate::cluster) const LONGEST: usize = 64 * 1024;

/// Request for a first certificate.
#[derive(Serialize, Deserialize)]
struct Ask {
    token: String,
    /// DER, encoded in Base64.
    public_key: String,
    is_server: bool,
    region: String,
}

/// The issued certificate and the CA certificate, in PEM.
#[derive(Serialize, Deserialize)]
struct Given {
    authority: String,
    certificate: String,
    /// Sent only to servers, which also sign certificates.
    authority_key: Option<String>,
}

/// Handles an `EnrollRequest`.
pub(in crate::cluster) fn answer(
    authority: Option<&Authority>,
    body: &[u8],
) -> Result<Vec<u8>, RpcError> {
    let refused = |kind, reason: String| RpcError::new(kind, reason);
    let authority = authority.ok_or_else(signs_nothing)?;
    let ask: Ask =
        serde_json::from_slice(body).map_err(|e| refused(Kind::Invalid, e.to_string()))?;
    let now = Timestamp(clock::unix_nanos());
    let denied = |error: ca::AuthorityError| refused(Kind::Denied, error::chain(&error));
    let role = authority.check(&ask.token, now).map_err(denied)?;
    if ask.is_server && role != Role::Server {
        let text = "the join token is for clients only; hint: create a server token with `stead operator \
         join-token`, without -client";
        return Err(refused(Kind::Denied, text.to_owned()));
    }
    let role = if ask.is_server { Role::Server } else { Role::Client };
    let public_key = STANDARD.decode(&ask.public_key).unwrap_or_default();
    let certificate = authority.sign(&public_key, role, &ask.region).map_err(denied)?;
    tracing::info!(role = ca::name(role), "issued a certificate to a joining agent");
    let given = Given {
        authority: authority.certificate().to_owned(),
        certificate,
        authority_key: ask.is_server.then(|| authority.key().to_owned()),
    };
    serde_json::to_vec(&given).map_err(|e| refused(Kind::Internal, e.to_string()))
}

pub(in crate::cluster) fn signs_nothing() -> RpcError {
    let text = "this server uses operator-supplied certificates and cannot issue new ones";
    RpcError::new(Kind::Invalid, text)
}

/// Obtains a certificate from the server at `address` and stores it in `files`.
pub(crate) async fn join(
    files: &TlsFiles,
    (address, token): (&str, &str),
    (is_server, region): (bool, &str),
    tasks: &Tasks,
) -> Result<(), RpcError> {
    let failed = |error: &(dyn std::error::Error + 'static)| {
        RpcError::new(Kind::Internal, error::chain(error))
    };
    let key = KeyPair::generate().map_err(|error| failed(&error))?;
    let ask = Ask {
        token: token.to_owned(),
        public_key: STANDARD.encode(key.der_bytes()),
        is_server,
        region: region.to_owned(),
    };
    let question = serde_json::to_vec(&ask).map_err(|error| failed(&error))?;
    let answer = send(address, token, region, question, tasks).await?;
    let given: Given = serde_json::from_slice(&answer).map_err(|error| failed(&error))?;
    let all = (given.authority.as_str(), given.certificate.as_str(), key.serialize_pem());
    ca::keep(files, all, given.authority_key.as_deref()).map_err(|error| failed(&error))
}

async fn send(
    address: &str,
    token: &str,
    region: &str,
    question: Vec<u8>,
    tasks: &Tasks,
) -> Result<Vec<u8>, RpcError> {
    let other = format!("server at {address}");
    let away = |error: &dyn std::fmt::Display| RpcError::away(format!("{other}: {error}"));
    let wrong = |text: &str| RpcError::new(Kind::Invalid, text);
    let authority = ca::named_by(token).ok_or_else(|| wrong("the join token is malformed"))?;
    let name = ServerName::try_from(format!("server.{region}.nomad"));
    let name = name.map_err(|_| wrong("the region is not valid in a host name"))?;
    let secured = connector(authority)?.connect(name, connect(address).await?);
    let secured = within(&other, DIAL, secured).await?.map_err(|error| {
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
        if matches!(cause, Some(Error::InvalidCertificate(_))) {
            // The server is reachable but does not have the pinned CA, so retrying is pointless.
            RpcError::new(Kind::Denied, format!("{other}: {error}"))
        } else {
            away(&error)
        }
    })?;
    let shaken = http2::handshake(TokioExecutor::new(), TokioIo::new(secured)).await;
    let (mut sender, connection) = shaken.map_err(|error| away(&error))?;
    tasks.spawn("join", async move {
        // Connection errors reach the caller through the pending request.
        drop(connection.await);
    });
    let request = Request::post(format!("https://agent{JOIN}")).body(whole(question));
    let request = request.map_err(|error| away(&error))?;
    let answered = async {
        let response = sender.send_request(request).await.map_err(|error| away(&error))?;
        let is_answer = response.status().is_success();
        let body = Limited::new(response.into_body(), LONGEST).collect().await;
        let body = body.map_err(|error| away(&error))?.to_bytes().to_vec();
        if is_answer {
            return Ok(body);
        }
        let refusal = serde_json::from_slice::<Refusal>(&body).map_err(|error| away(&error))?;
        Err(refusal.into())
    };
    within(&other, DIAL, answered).await?
}

fn connector(authority: [u8; 32]) -> Result<TlsConnector, RpcError> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = Arc::new(Named { authority, provider: Arc::clone(&provider) });
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(RpcError::away)?;
    let mut config =
        config.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
    config.alpn_protocols = vec![FORWARD.to_vec()];
    Ok(TlsConnector::from(Arc::new(config)))
}

/// Trusts servers whose certificate chain contains the CA with this hash.
#[derive(Debug)]
struct Named {
    authority: [u8; 32],
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for Named {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let unknown = || Error::InvalidCertificate(CertificateError::UnknownIssuer);
        let authority = others.iter().find(|one| ca::hash_of(one) == self.authority);
        let mut roots = RootCertStore::empty();
        roots.add(authority.ok_or_else(unknown)?.clone().into_owned())?;
        let provider = Arc::clone(&self.provider);
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider);
        let verifier = verifier.build().map_err(|error| Error::General(error.to_string()))?;
        verifier.verify_server_cert(own, others, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
