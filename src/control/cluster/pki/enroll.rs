//! Enrollment: an agent exchanges a join token for its first certificate.
//!
//! The agent sends the token only to a server whose chain contains the CA pinned in the token. The
//! agent's private key never leaves the host.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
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
use stead_model::exposure::{Filtering, PortPolicy};
use stead_sys::cluster_clock;
use stead_sys::error::{self, ErrorKind};
use stead_sys::tasks::TaskSet;
use tokio_rustls::TlsConnector;

use super::ca::{self, CertificateAuthority, PemBundle};
use super::tls::{Role, TlsFiles};
use crate::rpc::connection::{DIAL_TIMEOUT, connect, with_timeout};
use crate::rpc::node_endpoint::{decode, encode};
use crate::{ALPN_FORWARD, ErrorBody, RpcError, full_body};

pub(crate) const ENROLL_PATH: &str = "/join";
const CLOSED_PORTS_FILE: &str = "closed-web-ports";
/// Size limit of the request and the response.
pub(crate) const MAX_MESSAGE_BYTES: usize = 64 * 1024;

/// Request for a first certificate.
#[derive(Serialize, Deserialize)]
struct EnrollRequest {
    token: String,
    /// DER, encoded in Base64.
    public_key: String,
    is_server: bool,
    region: String,
    /// The ID that the host already has. The token undoes a removal of that node.
    #[serde(default)]
    node: Option<String>,
}

/// The issued certificate and the CA certificate, in PEM.
#[derive(Serialize, Deserialize)]
struct EnrollResponse {
    authority: String,
    certificate: String,
    /// Sent only to servers, which also sign certificates.
    authority_key: Option<String>,
    /// See [`has_closed_web_ports`].
    #[serde(default)]
    closes_web_ports: bool,
}

/// Whether the oldest node had no public ports when this agent joined its cluster.
#[doc(hidden)]
pub fn has_closed_web_ports(files: &TlsFiles) -> bool {
    files.ca.with_file_name(CLOSED_PORTS_FILE).exists()
}

fn store_closed_web_ports(files: &TlsFiles) -> std::io::Result<()> {
    std::fs::create_dir_all(files.ca.with_file_name(""))?;
    let text = b"`client.public_ports` is empty by default, as on the cluster's oldest node.\n";
    stead_sys::fs::write_atomic(&files.ca.with_file_name(CLOSED_PORTS_FILE), text, 0o644)
}

/// Handles an `EnrollRequest`. Returns the response, and the node that the token readmits.
pub(crate) fn handle(
    authority: Option<&CertificateAuthority>,
    state: &stead_state::State,
    body: &[u8],
) -> Result<(Bytes, Option<String>), RpcError> {
    let authority = authority.ok_or_else(no_ca_error)?;
    let request: EnrollRequest = decode(body)?;
    let now = Timestamp(cluster_clock::now());
    let denied = |error: ca::CaError| RpcError::new(ErrorKind::Denied, error::chain(&error));
    let role = authority.check(&request.token, now).map_err(denied)?;
    if request.is_server && role != Role::Server {
        let text = "the join token is for clients only; hint: create a server token with `stead operator \
         join-token`, without -client";
        return Err(RpcError::new(ErrorKind::Denied, text));
    }
    let role = if request.is_server { Role::Server } else { Role::Client };
    let public_key = STANDARD.decode(&request.public_key).unwrap_or_default();
    let certificate = authority.sign(&public_key, role, &request.region).map_err(denied)?;
    tracing::info!(role = ca::name(role), "issued a certificate to a joining agent");
    let oldest = state.nodes().min_by_key(|it| it.create_index);
    let policy = oldest.map(|it| PortPolicy::from_attributes(&it.attributes)).unwrap_or_default();
    let response = EnrollResponse {
        closes_web_ports: policy.filtering == Filtering::All && policy.public_ports.is_empty(),
        authority: authority.certificate().to_owned(),
        certificate,
        authority_key: request.is_server.then(|| authority.key().to_owned()),
    };
    Ok((encode(&response)?, request.node))
}

pub(crate) fn no_ca_error() -> RpcError {
    let text = "this server uses operator-supplied certificates and cannot issue new ones";
    RpcError::new(ErrorKind::Invalid, text)
}

/// The certificate that an agent requests, and the join token that authorizes it.
#[derive(Clone, Copy)]
pub struct Enrollment<'a> {
    pub token: &'a str,
    pub is_server: bool,
    pub region: &'a str,
}

stead_sys::redacted_debug!(Enrollment<'_>, region);

/// Obtains a certificate from the server at `address` and stores it in `files`.
pub async fn enroll(
    files: &TlsFiles,
    address: &str,
    enrollment: Enrollment<'_>,
    tasks: &TaskSet,
) -> Result<(), RpcError> {
    let (key, response) = request(address, enrollment, None, tasks).await?;
    // A host that only replaces its certificate keeps serving what it has served.
    if response.closes_web_ports && !files.cert.exists() {
        store_closed_web_ports(files).map_err(|error| failed(&error))?;
    }
    let bundle = PemBundle {
        ca_cert: &response.authority,
        ca_key: response.authority_key.as_deref(),
        cert: &response.certificate,
        key: &key.serialize_pem(),
    };
    ca::store(files, &bundle).map_err(|error| failed(&error))
}

/// Fails as [`enroll`] would, but stores nothing. `Denied` means that the token's own cluster has
/// rejected it.
pub async fn check(
    address: &str,
    enrollment: Enrollment<'_>,
    tasks: &TaskSet,
) -> Result<(), RpcError> {
    readmit(address, enrollment, None, tasks).await
}

/// Like [`check`], and also undoes a removal of the node with the ID `node`.
#[doc(hidden)]
pub async fn readmit(
    address: &str,
    enrollment: Enrollment<'_>,
    node: Option<&str>,
    tasks: &TaskSet,
) -> Result<(), RpcError> {
    request(address, enrollment, node, tasks).await.map(drop)
}

fn failed(error: &(dyn std::error::Error + 'static)) -> RpcError {
    RpcError::new(ErrorKind::Internal, error::chain(error))
}

async fn request(
    address: &str,
    Enrollment { token, is_server, region }: Enrollment<'_>,
    node: Option<&str>,
    tasks: &TaskSet,
) -> Result<(KeyPair, EnrollResponse), RpcError> {
    let key = KeyPair::generate().map_err(|error| failed(&error))?;
    let request = EnrollRequest {
        token: token.to_owned(),
        public_key: STANDARD.encode(key.der_bytes()),
        is_server,
        region: region.to_owned(),
        node: node.map(str::to_owned),
    };
    let payload = serde_json::to_vec(&request).map_err(|error| failed(&error))?;
    let body = send(address, token, region, payload, tasks).await?;
    Ok((key, stead_sys::json::from_slice(&body).map_err(|error| failed(&error))?))
}

/// Explains a failed handshake. Only a broken connection is worth a retry.
fn handshake_error(remote: &str, error: &std::io::Error) -> RpcError {
    let advice = match error.get_ref().and_then(|cause| cause.downcast_ref::<Error>()) {
        Some(Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. })) => {
            "the server is in another region; hint: set its `region` in this host's configuration"
        }
        Some(Error::InvalidCertificate(CertificateError::ExpiredContext { .. })) => {
            "hint: check the clocks of both hosts"
        }
        Some(Error::InvalidCertificate(_)) => {
            "the join token is not from this server's cluster; hint: check the address, or run \
             `stead operator join-token` on that server"
        }
        Some(Error::InvalidMessage(_)) => {
            "this is not the RPC port of a server; hint: the default port is 4647"
        }
        _ => return RpcError::unavailable(format!("{remote}: {error}")),
    };
    RpcError::new(ErrorKind::Invalid, format!("{remote}: {error}; {advice}"))
}

async fn send(
    address: &str,
    token: &str,
    region: &str,
    payload: Vec<u8>,
    tasks: &TaskSet,
) -> Result<Vec<u8>, RpcError> {
    let remote = format!("server at {address}");
    let unavailable =
        |error: &dyn std::fmt::Display| RpcError::unavailable(format!("{remote}: {error}"));
    let invalid = |text: &str| RpcError::new(ErrorKind::Invalid, text);
    let authority =
        ca::token_ca_hash(token).ok_or_else(|| invalid("the join token is malformed"))?;
    let name = ServerName::try_from(format!("server.{region}.nomad"));
    let name = name.map_err(|_| invalid("the region is not valid in a host name"))?;
    let tls_stream = connector(authority)?.connect(name, connect(address).await?);
    let tls_stream = with_timeout(&remote, DIAL_TIMEOUT, tls_stream).await?;
    let tls_stream = tls_stream.map_err(|error| handshake_error(&remote, &error))?;
    let connected = http2::handshake(TokioExecutor::new(), TokioIo::new(tls_stream)).await;
    let (mut sender, connection) = connected.map_err(|error| unavailable(&error))?;
    tasks.spawn("enroll", async move {
        // Connection errors reach the caller through the pending request.
        drop(connection.await);
    });
    let request = Request::post(format!("https://agent{ENROLL_PATH}")).body(full_body(payload));
    let request = request.map_err(|error| unavailable(&error))?;
    let exchange = async {
        let response = sender.send_request(request).await.map_err(|error| unavailable(&error))?;
        let is_success = response.status().is_success();
        let body = Limited::new(response.into_body(), MAX_MESSAGE_BYTES).collect().await;
        let body = body.map_err(|error| unavailable(&error))?.to_bytes().to_vec();
        if is_success {
            return Ok(body);
        }
        let error_body =
            stead_sys::json::from_slice::<ErrorBody>(&body).map_err(|error| unavailable(&error))?;
        Err(error_body.into())
    };
    with_timeout(&remote, DIAL_TIMEOUT, exchange).await?
}

fn connector(authority: [u8; 32]) -> Result<TlsConnector, RpcError> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = Arc::new(PinnedCaVerifier { authority, provider: Arc::clone(&provider) });
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(RpcError::unavailable)?;
    let mut config =
        config.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
    config.alpn_protocols = vec![ALPN_FORWARD.to_vec()];
    Ok(TlsConnector::from(Arc::new(config)))
}

/// Trusts servers whose certificate chain contains the CA with this hash.
#[derive(Debug)]
struct PinnedCaVerifier {
    authority: [u8; 32],
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for PinnedCaVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let unknown = || Error::InvalidCertificate(CertificateError::UnknownIssuer);
        let authority =
            intermediates.iter().find(|certificate| ca::fingerprint(certificate) == self.authority);
        let mut roots = RootCertStore::empty();
        roots.add(authority.ok_or_else(unknown)?.clone().into_owned())?;
        let provider = Arc::clone(&self.provider);
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider);
        let verifier = verifier.build().map_err(|error| Error::General(error.to_string()))?;
        verifier.verify_server_cert(end_entity, intermediates, name, ocsp, now)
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
