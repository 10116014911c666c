//! Mutual TLS between agents. Both ends present a certificate from the cluster's CA that names
//! their role.
//!
//! As in Nomad and `tls cert create`, a server's certificate has the name `server.<region>.nomad`
//! and a client's has `client.<region>.nomad`. Certificates contain no address or node ID. An
//! address is not an identity, and a node authenticates with its secret.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, verify_server_name};
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{AlertDescription, CertificateError, ClientConfig, RootCertStore, ServerConfig};
use stead_sys::error::{Error, ErrorKind};
use stead_sys::text_file;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::region_trust::{self, KeyPossession};
use super::reload::Reloading;
use crate::{ALPN_CALLBACK, ALPN_FORWARD, ALPN_REGION, ALPN_REVERSE, RpcError};

/// Paths of the PEM files for mutual TLS between agents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// Certificate of the cluster's CA.
    pub ca: PathBuf,
    /// Certificate of this agent.
    pub cert: PathBuf,
    /// Private key of this agent.
    pub key: PathBuf,
    /// Whether stead generates the files itself, in the data directory.
    pub is_own: bool,
}

impl TlsFiles {
    /// Returns the paths of the generated files in `dir`.
    pub fn own(dir: &Path) -> Self {
        let [ca, cert, key] = ["ca.pem", "cert.pem", "key.pem"].map(|name| dir.join(name));
        Self { ca, cert, key, is_own: true }
    }
}

/// Failure to load the TLS configuration.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file is unreadable or lacks the expected PEM section.
    #[error("tls: `{}`: failed to read {what} in PEM format", path.display())]
    File {
        path: PathBuf,
        /// The expected content.
        what: &'static str,
        #[source]
        source: pem::Error,
    },
    /// A file contains no certificate.
    #[error("tls: `{}` contains no PEM certificate", .0.display())]
    Empty(PathBuf),
    /// The CA certificate is invalid.
    #[error("tls: `{}` is not a valid CA certificate", .0.display())]
    Authority(PathBuf, #[source] rustls::Error),
    /// The certificate and key do not match or are unsupported.
    #[error("tls: failed to use certificate `{}` with key `{}`", cert.display(), key.display())]
    Certificate {
        cert: PathBuf,
        key: PathBuf,
        #[source]
        source: rustls::Error,
    },
    /// No client certificate verifier can be built from the CA.
    #[error("tls: failed to build a certificate verifier from the CA")]
    Verifier(#[source] rustls::server::VerifierBuilderError),
    /// The region is not valid in a DNS name.
    #[error("tls: invalid region `{0}`: expected only letters, digits and `-`")]
    Region(String),
    /// This agent's certificate is for another role or region.
    #[error("tls: `{}`: {names}, but this agent is a {role} in region `{region}`; hint: issue a \
     certificate for `{role}.{region}.nomad`, or start the agent once with `-join-token` and \
     a token from `stead operator join-token`", path.display())]
    Role {
        path: PathBuf,
        /// Description of the names in the certificate.
        names: String,
        /// The agent's role.
        role: &'static str,
        region: String,
    },
}

/// The role that a certificate grants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// May make every call.
    Server,
    /// May make node calls and forward API requests, which are subject to ACLs if those are
    /// enabled.
    Client,
}

/// This agent's TLS configuration for RPC.
#[derive(Clone)]
pub struct Tls {
    configs: Arc<Reloading<TlsConfigs>>,
    names: RoleNames,
    files: Arc<TlsFiles>,
    target: Target,
}

/// The servers that outbound connections go to.
#[derive(Clone)]
enum Target {
    /// Those of this cluster.
    Cluster,
    /// Those of a federated region. Without a verifier, they have this cluster's CA.
    Region(Option<Arc<dyn ServerCertVerifier>>),
}

/// Acceptor and connectors built from one version of the files.
#[derive(Clone)]
struct TlsConfigs {
    acceptor: TlsAcceptor,
    forward: TlsConnector,
    reverse: TlsConnector,
    /// The CA certificates, encoded for other regions.
    authorities: Arc<[String]>,
}

impl TlsConfigs {
    fn read(files: &TlsFiles) -> Result<Self, TlsError> {
        let roots = Arc::new(load_ca_roots(&files.ca)?);
        let own = Arc::new(SingleCertAndKey::from(certified_key(&files.cert, &files.key)?));
        let unusable = |source| TlsError::Certificate {
            cert: files.cert.clone(),
            key: files.key.clone(),
            source,
        };
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider));
        // An enrolling agent has no certificate yet. It may only request one.
        let verifier = if files.is_own { verifier.allow_unauthenticated() } else { verifier };
        let verifier = verifier.build().map_err(TlsError::Verifier)?;
        let mut acceptor = ServerConfig::builder_with_provider(Arc::clone(&provider))
            // Every version of stead negotiates TLS 1.3, so any `tls_min_version` is met.
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(unusable)?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::<SingleCertAndKey>::clone(&own));
        acceptor.alpn_protocols =
            vec![ALPN_FORWARD.to_vec(), ALPN_REVERSE.to_vec(), ALPN_CALLBACK.to_vec()];
        let mut forward = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(unusable)?
            .with_root_certificates(roots)
            .with_client_cert_resolver(own);
        forward.alpn_protocols = vec![ALPN_FORWARD.to_vec()];
        let mut reverse = forward.clone();
        reverse.alpn_protocols = vec![ALPN_REVERSE.to_vec()];
        Ok(Self {
            acceptor: Arc::new(acceptor).into(),
            forward: Arc::new(forward).into(),
            reverse: Arc::new(reverse).into(),
            authorities: certificates(&files.ca)?.iter().map(region_trust::encode).collect(),
        })
    }
}

/// Certificate names of a region.
#[derive(Debug, Clone)]
struct RoleNames {
    server: ServerName<'static>,
    client: ServerName<'static>,
}

impl RoleNames {
    fn for_region(region: &str) -> Result<Self, TlsError> {
        let name = |role: &str| {
            ServerName::try_from(format!("{role}.{region}.nomad"))
                .map_err(|_| TlsError::Region(region.to_owned()))
        };
        Ok(Self { server: name("server")?, client: name("client")? })
    }

    /// Returns the certificate's role, or a description of the names it has instead.
    fn role(&self, certificate: &CertificateDer<'_>) -> Result<Role, String> {
        let parsed = ParsedCertificate::try_from(certificate).map_err(|error| error.to_string())?;
        if verify_server_name(&parsed, &self.server).is_ok() {
            return Ok(Role::Server);
        }
        match verify_server_name(&parsed, &self.client) {
            Ok(()) => Ok(Role::Client),
            Err(rustls::Error::InvalidCertificate(error)) => Err(describe_names(&error)),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// Describes a certificate name mismatch.
fn describe_names(error: &CertificateError) -> String {
    match error {
        CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => {
            "the certificate has no subject alternative name (the common name is ignored)"
                .to_owned()
        }
        CertificateError::NotValidForNameContext { presented, .. } => {
            let names: Vec<_> = presented.iter().map(|name| display_name(name)).collect();
            format!("the certificate is for {}", names.join(", "))
        }
        remote => remote.to_string(),
    }
}

/// Unwraps rustls's `DnsName("x")` to `x`. The name is untrusted, so it is truncated and control
/// characters are replaced.
fn display_name(name: &str) -> String {
    let inner = name.split_once("(\"").and_then(|(_, rest)| rest.strip_suffix("\")"));
    let shown =
        inner.unwrap_or(name).chars().take(253).map(|c| if c.is_control() { '?' } else { c });
    format!("`{}`", shown.collect::<String>())
}

stead_sys::redacted_debug!(Tls, files);

impl Tls {
    /// Loads the files and checks that the certificate matches the agent's region and role.
    pub fn load(files: &TlsFiles, region: &str, is_server: bool) -> Result<Self, TlsError> {
        let own = certificates(&files.cert)?;
        check_role(&RoleNames::for_region(region)?, &own, files, region, is_server)?;
        Self::unchecked(files, region)
    }

    /// Loads the files without checking the certificate's names.
    pub(crate) fn unchecked(files: &TlsFiles, region: &str) -> Result<Self, TlsError> {
        let names = RoleNames::for_region(region)?;
        let files = Arc::new(files.clone());
        let read = Arc::clone(&files);
        let configs =
            Reloading::open([&files.ca, &files.cert, &files.key], move || TlsConfigs::read(&read))?;
        Ok(Self { configs: Arc::new(configs), names, files, target: Target::Cluster })
    }

    /// Uses the files of `other` for new connections.
    pub fn replace(&self, other: &Self) {
        self.configs.replace(&other.configs);
    }

    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        self.configs.current().acceptor
    }

    /// Returns the acceptor for connections from other regions, which leaves the verification of
    /// the certificate to the caller.
    pub(crate) fn region_acceptor(&self) -> Result<TlsAcceptor, rustls::Error> {
        let own = Arc::clone(&self.acceptor().config().cert_resolver);
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_client_cert_verifier(Arc::new(KeyPossession::new()))
            .with_cert_resolver(own);
        config.alpn_protocols = vec![ALPN_REGION.to_vec()];
        Ok(Arc::new(config).into())
    }

    /// Returns a configuration whose outbound calls go to the servers of a federated region. They
    /// are verified by `verifier`, or else with this cluster's CA.
    pub(crate) fn for_region(
        &self,
        region: &str,
        verifier: Option<Arc<dyn ServerCertVerifier>>,
    ) -> Result<Self, TlsError> {
        let names = RoleNames::for_region(region)?;
        Ok(Self { names, target: Target::Region(verifier), ..self.clone() })
    }

    /// Returns this cluster's CA certificates, encoded for other regions.
    pub(crate) fn authorities(&self) -> Vec<String> {
        self.configs.current().authorities.to_vec()
    }

    /// Returns the connector for outbound calls.
    pub(crate) fn forward(&self) -> TlsConnector {
        let connector = self.configs.current().forward;
        let Target::Region(verifier) = &self.target else { return connector };
        let mut config = ClientConfig::clone(connector.config());
        config.alpn_protocols = vec![ALPN_REGION.to_vec()];
        // A resumed session would skip the verifier.
        config.resumption = Resumption::disabled();
        if let Some(verifier) = verifier {
            config.dangerous().set_certificate_verifier(Arc::clone(verifier));
        }
        Arc::new(config).into()
    }

    /// Returns the connector for reverse connections.
    pub(crate) fn reverse(&self) -> TlsConnector {
        self.configs.current().reverse
    }

    /// Returns the connector for callback connections.
    pub(crate) fn callback(&self) -> TlsConnector {
        let mut config = ClientConfig::clone(self.reverse().config());
        config.alpn_protocols = vec![ALPN_CALLBACK.to_vec()];
        Arc::new(config).into()
    }

    /// Returns the name in every server certificate.
    pub(crate) fn server_name(&self) -> ServerName<'static> {
        self.names.server.clone()
    }

    /// Returns the role of a peer whose certificate the handshake has verified.
    pub(crate) fn role(&self, certificate: Option<&CertificateDer<'_>>) -> Result<Role, RpcError> {
        let role = match certificate {
            Some(certificate) => self.names.role(certificate),
            None => Err("no client certificate was presented".to_owned()),
        };
        role.map_err(|names| {
            let (server, client) = (self.names.server.to_str(), self.names.client.to_str());
            let reason = format!("{names}; expected `{client}` or `{server}`");
            RpcError::new(ErrorKind::Denied, reason)
        })
    }

    /// Explains a failed handshake with `remote`.
    pub(crate) fn handshake_error(&self, remote: &str, error: &std::io::Error) -> RpcError {
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
        let denied =
            |text: String| RpcError::new(ErrorKind::Denied, format!("{remote}: TLS: {text}"));
        match cause {
            Some(rustls::Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            )) if matches!(self.target, Target::Region(Some(_))) => denied(
                "its certificate was not issued by the CA of its region; hint: if the region was \
                 rebuilt, run `stead operator region remove` and join it again"
                    .to_owned(),
            ),
            Some(rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol))
                if matches!(self.target, Target::Region(_)) =>
            {
                denied("it does not support regions; hint: upgrade stead there".to_owned())
            }
            Some(rustls::Error::InvalidCertificate(
                // A different CA with the same subject name shows up as a bad signature.
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            )) => denied(format!(
                "its certificate was not issued by this agent's CA, `{}`",
                self.files.ca.display()
            )),
            Some(rustls::Error::InvalidCertificate(
                error @ CertificateError::NotValidForNameContext { .. },
            )) => denied(format!(
                "{}; expected `{}` for a server in this region",
                describe_names(error),
                self.names.server.to_str()
            )),
            Some(rustls::Error::InvalidCertificate(error)) => {
                denied(format!("invalid certificate: {error}"))
            }
            Some(rustls::Error::NoCertificatesPresented) => {
                denied("it presented no certificate".to_owned())
            }
            Some(rustls::Error::AlertReceived(_)) => self.close_error(remote, &error.to_string()),
            Some(rustls::Error::InvalidMessage(_)) => denied(
                "the remote end does not use TLS; expected the RPC port (4647) of an agent \
                 with `tls { rpc = true }`"
                    .to_owned(),
            ),
            Some(_) | None => RpcError::unavailable(format!("{remote}: TLS: {error}")),
        }
    }

    /// Explains why a connection to `remote` closed. TLS 1.3 rejects a client certificate only
    /// after the client has finished the handshake, and HTTP/2 preserves only the alert's text.
    pub(crate) fn close_error(&self, remote: &str, text: &str) -> RpcError {
        if !text.contains("received fatal alert") {
            return RpcError::unavailable(format!("{remote}: {text}"));
        }
        let (cert, authority) = (self.files.cert.display(), self.files.ca.display());
        let text = format!("{remote}: it rejected this agent's certificate, `{cert}`: {text}");
        let hint = format!(
            "all agents need certificates from the same CA, and this agent's CA is `{authority}`"
        );
        Error::new(ErrorKind::Denied, text).hint(hint).into()
    }
}

/// Rejects at startup a certificate that peers would reject, so that the error appears on the
/// misconfigured agent.
fn check_role(
    names: &RoleNames,
    chain: &[CertificateDer<'static>],
    files: &TlsFiles,
    region: &str,
    is_server: bool,
) -> Result<(), TlsError> {
    let Some(own) = chain.first() else { return Err(TlsError::Empty(files.cert.clone())) };
    let names = match names.role(own) {
        Ok(Role::Server) => return Ok(()),
        Ok(Role::Client) if !is_server => return Ok(()),
        Ok(Role::Client) => format!("the certificate is for `{}`", names.client.to_str()),
        Err(names) => names,
    };
    let role = if is_server { "server" } else { "client" };
    Err(TlsError::Role { path: files.cert.clone(), names, role, region: region.to_owned() })
}

/// Loads a certificate chain and its private key.
pub fn certified_key(cert: &Path, key: &Path) -> Result<CertifiedKey, TlsError> {
    let text = text_file::read_pem(key).map_err(pem::Error::Io);
    let secret = text
        .and_then(|text| PrivateKeyDer::from_pem_slice(&text))
        .map_err(|source| TlsError::File { path: key.to_owned(), what: "a private key", source })?;
    let provider = rustls::crypto::ring::default_provider();
    CertifiedKey::from_der(certificates(cert)?, secret, &provider).map_err(|source| {
        TlsError::Certificate { cert: cert.to_owned(), key: key.to_owned(), source }
    })
}

/// Loads all CA certificates in a file. There are two during a CA rotation.
pub fn load_ca_roots(path: &Path) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path)? {
        roots.add(certificate).map_err(|error| TlsError::Authority(path.to_owned(), error))?;
    }
    Ok(roots)
}

pub(crate) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let handshake_error =
        |source| TlsError::File { path: path.to_owned(), what: "certificates", source };
    let text = text_file::read_pem(path).map_err(pem::Error::Io).map_err(handshake_error)?;
    let found = CertificateDer::pem_slice_iter(&text)
        .collect::<Result<Vec<_>, _>>()
        .map_err(handshake_error)?;
    if found.is_empty() { Err(TlsError::Empty(path.to_owned())) } else { Ok(found) }
}
