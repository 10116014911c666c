//! ◇ Who may speak: certificates of the cluster's own authority, on both sides, with the agent's role in them.
//!
//! Nomad: a server's certificate carries the name `server.<region>.nomad` and a client's `client.<region>.nomad`, as
//! `tls cert create` makes them. Neither address nor node is in a certificate: an address is no identity, and a node
//! proves itself by its secret.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::verify_server_name;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, ClientConfig, RootCertStore, ServerConfig};
use stead_sys::error::Kind;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::reload::Renewed;
use crate::agent::config::TlsFiles;
use crate::cluster::{FORWARD, REVERSE, RpcError};

/// Why there is no TLS.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TlsError {
    /// A file cannot be read, or holds no PEM of that kind.
    #[error("tls: `{}`: read {what} in PEM", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What was looked for.
        what: &'static str,
        /// Why.
        #[source]
        source: rustls::pki_types::pem::Error,
    },
    /// A file holds none.
    #[error("tls: `{}`: it holds no certificate in PEM", .0.display())]
    Empty(PathBuf),
    /// The authority's certificate is none.
    #[error("tls: `{}`: use as certificate authority", .0.display())]
    Authority(PathBuf, #[source] rustls::Error),
    /// Certificate and key do not belong together, or cannot be used.
    #[error("tls: use certificate `{}` with key `{}`", cert.display(), key.display())]
    Certificate {
        /// The certificate's file.
        cert: PathBuf,
        /// The key's file.
        key: PathBuf,
        /// Why not.
        #[source]
        source: rustls::Error,
    },
    /// The authority cannot check the other side.
    #[error("tls: check the other side by the certificate authority")]
    Verifier(#[source] rustls::server::VerifierBuilderError),
    /// The region makes no name.
    #[error("tls: region `{0}` makes no host name; use letters, digits and `-`")]
    Region(String),
    /// Our own certificate is for something else.
    #[error("tls: `{}`: {names}, but this agent is a {role} of region `{region}`: make it one with the name `{role}.{region}.nomad`, or start it once with `-join-token` and a token of `stead operator join-token`", path.display())]
    Role {
        /// The file.
        path: PathBuf,
        /// What it is for.
        names: String,
        /// What the agent is.
        role: &'static str,
        /// Where.
        region: String,
    },
}

/// What the holder of a certificate may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cluster) enum Role {
    /// Everything.
    Server,
    /// What nodes do, and whatever the API lets those do who ask it: with a token, or all of it while there are none.
    Client,
}

/// TLS of this agent.
#[derive(Clone)]
pub(crate) struct Tls {
    sides: Arc<Renewed<Sides>>,
    names: Names,
    files: Arc<TlsFiles>,
}

/// How connections are secured, by the files as they were at one time.
#[derive(Clone)]
struct Sides {
    acceptor: TlsAcceptor,
    forward: TlsConnector,
    reverse: TlsConnector,
}

impl Sides {
    fn read(files: &TlsFiles) -> Result<Self, TlsError> {
        let roots = Arc::new(authorities(&files.ca)?);
        let own = Arc::new(SingleCertAndKey::from(certified_key(&files.cert, &files.key)?));
        let unusable = |source| TlsError::Certificate {
            cert: files.cert.clone(),
            key: files.key.clone(),
            source,
        };
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider));
        // Who is about to join has no certificate yet, and may do nothing but ask for one.
        let verifier = if files.is_own { verifier.allow_unauthenticated() } else { verifier };
        let verifier = verifier.build().map_err(TlsError::Verifier)?;
        let mut acceptor = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(unusable)?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::<SingleCertAndKey>::clone(&own));
        acceptor.alpn_protocols = vec![FORWARD.to_vec(), REVERSE.to_vec()];
        let mut forward = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(unusable)?
            .with_root_certificates(roots)
            .with_client_cert_resolver(own);
        forward.alpn_protocols = vec![FORWARD.to_vec()];
        let mut reverse = forward.clone();
        reverse.alpn_protocols = vec![REVERSE.to_vec()];
        Ok(Self {
            acceptor: Arc::new(acceptor).into(),
            forward: Arc::new(forward).into(),
            reverse: Arc::new(reverse).into(),
        })
    }
}

/// The names of a region's certificates.
#[derive(Debug, Clone)]
struct Names {
    server: ServerName<'static>,
    client: ServerName<'static>,
}

impl Names {
    fn of(region: &str) -> Result<Self, TlsError> {
        let name = |role: &str| {
            ServerName::try_from(format!("{role}.{region}.nomad"))
                .map_err(|_| TlsError::Region(region.to_owned()))
        };
        Ok(Self { server: name("server")?, client: name("client")? })
    }

    /// The role in a certificate, or what it is for.
    fn role(&self, certificate: &CertificateDer<'_>) -> Result<Role, String> {
        let parsed = ParsedCertificate::try_from(certificate).map_err(|error| error.to_string())?;
        if verify_server_name(&parsed, &self.server).is_ok() {
            return Ok(Role::Server);
        }
        match verify_server_name(&parsed, &self.client) {
            Ok(()) => Ok(Role::Client),
            Err(rustls::Error::InvalidCertificate(error)) => Err(valid_for(&error)),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// What is wrong with a certificate.
fn valid_for(error: &CertificateError) -> String {
    match error {
        CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => {
            "the certificate has no name (a common name does not count, only alternative names do)"
                .to_owned()
        }
        CertificateError::NotValidForNameContext { presented, .. } => {
            let names: Vec<_> = presented.iter().map(|name| bare(name)).collect();
            format!("the certificate is for {}", names.join(", "))
        }
        other => other.to_string(),
    }
}

/// `DnsName("x")` is what rustls says of a name; people say x. The name may come from anybody.
fn bare(name: &str) -> String {
    let inner = name.split_once("(\"").and_then(|(_, rest)| rest.strip_suffix("\")"));
    let shown =
        inner.unwrap_or(name).chars().take(253).map(|c| if c.is_control() { '?' } else { c });
    format!("`{}`", shown.collect::<String>())
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tls").field("files", &self.files).finish_non_exhaustive()
    }
}

impl Tls {
    /// Reads the files, and checks that they are for an agent of this `region` that is a server, or is not.
    pub(crate) fn load(files: &TlsFiles, region: &str, is_server: bool) -> Result<Self, TlsError> {
        let own = certificates(&files.cert)?;
        check_own(&Names::of(region)?, &own, files, region, is_server)?;
        Self::unchecked(files, region)
    }

    /// Reads the files, whatever the certificate is for.
    pub(in crate::cluster) fn unchecked(files: &TlsFiles, region: &str) -> Result<Self, TlsError> {
        let names = Names::of(region)?;
        let files = Arc::new(files.clone());
        let read = Arc::clone(&files);
        let sides =
            Renewed::open([&files.ca, &files.cert, &files.key], move || Sides::read(&read))?;
        Ok(Self { sides: Arc::new(sides), names, files })
    }

    pub(in crate::cluster) fn acceptor(&self) -> TlsAcceptor {
        self.sides.newest().acceptor
    }

    /// To make calls.
    pub(in crate::cluster) fn forward(&self) -> TlsConnector {
        self.sides.newest().forward
    }

    /// To be called on.
    pub(in crate::cluster) fn reverse(&self) -> TlsConnector {
        self.sides.newest().reverse
    }

    /// The name every server's certificate has.
    pub(in crate::cluster) fn server_name(&self) -> ServerName<'static> {
        self.names.server.clone()
    }

    /// What the one who holds this certificate, which is of our authority, may do.
    pub(in crate::cluster) fn role(
        &self,
        certificate: Option<&CertificateDer<'_>>,
    ) -> Result<Role, RpcError> {
        let role = match certificate {
            Some(certificate) => self.names.role(certificate),
            None => Err("there is no certificate".to_owned()),
        };
        role.map_err(|names| {
            let (server, client) = (self.names.server.to_str(), self.names.client.to_str());
            let reason = format!("{names}; agents of this region have `{client}` or `{server}`");
            RpcError::new(Kind::Denied, reason)
        })
    }

    /// Why a connection to `other` was not made secure, and what to do.
    pub(in crate::cluster) fn failed(&self, other: &str, error: &std::io::Error) -> RpcError {
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
        let denied = |text: String| RpcError::new(Kind::Denied, format!("{other}: TLS: {text}"));
        match cause {
            Some(rustls::Error::InvalidCertificate(
                // Two authorities of the same name differ in what they sign only.
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            )) => denied(format!(
                "its certificate is not of our authority, `{}`",
                self.files.ca.display()
            )),
            Some(rustls::Error::InvalidCertificate(
                error @ CertificateError::NotValidForNameContext { .. },
            )) => denied(format!(
                "{}; a server of this region has `{}`",
                valid_for(error),
                self.names.server.to_str()
            )),
            Some(rustls::Error::InvalidCertificate(error)) => {
                denied(format!("its certificate: {error}"))
            }
            Some(rustls::Error::NoCertificatesPresented) => {
                denied("it shows no certificate".to_owned())
            }
            Some(rustls::Error::AlertReceived(_)) => self.ended(other, &error.to_string()),
            Some(rustls::Error::InvalidMessage(_)) => denied(
                "it does not speak TLS; the RPC port (4647) of an agent with `tls { rpc = true }` does"
                    .to_owned(),
            ),
            Some(_) | None => RpcError::away(format!("{other}: TLS: {error}")),
        }
    }

    /// Why a secure connection to `other` ended, and what to do. In TLS 1.3 a certificate is refused only after the
    /// one who showed it has finished, and HTTP/2 keeps of that no more than the text.
    pub(in crate::cluster) fn ended(&self, other: &str, text: &str) -> RpcError {
        if !text.contains("received fatal alert") {
            return RpcError::away(format!("{other}: {text}"));
        }
        let (cert, authority) = (self.files.cert.display(), self.files.ca.display());
        let reason = format!(
            "{other}: it refuses our certificate, `{cert}`: {text}; all agents need certificates of one authority, ours is `{authority}`"
        );
        RpcError::new(Kind::Denied, reason)
    }
}

/// A certificate that others would refuse is refused here, where its owner sees it.
fn check_own(
    names: &Names,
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

/// The certificate in one file with the key in another.
pub(crate) fn certified_key(cert: &Path, key: &Path) -> Result<CertifiedKey, TlsError> {
    let secret = PrivateKeyDer::from_pem_file(key).map_err(|source| TlsError::File {
        path: key.to_owned(),
        what: "a private key",
        source,
    })?;
    let provider = rustls::crypto::ring::default_provider();
    CertifiedKey::from_der(certificates(cert)?, secret, &provider).map_err(|source| {
        TlsError::Certificate { cert: cert.to_owned(), key: key.to_owned(), source }
    })
}

/// All authorities in a file: there are two while one takes the place of another.
pub(crate) fn authorities(path: &Path) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path)? {
        roots.add(certificate).map_err(|error| TlsError::Authority(path.to_owned(), error))?;
    }
    Ok(roots)
}

pub(in crate::cluster) fn certificates(
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let failed = |source| TlsError::File { path: path.to_owned(), what: "certificates", source };
    let found = CertificateDer::pem_file_iter(path)
        .map_err(failed)?
        .collect::<Result<Vec<_>, _>>()
        .map_err(failed)?;
    if found.is_empty() { Err(TlsError::Empty(path.to_owned())) } else { Ok(found) }
}
