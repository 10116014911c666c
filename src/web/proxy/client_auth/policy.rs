//! One compiled `tls_options` block.

use std::collections::BTreeMap;
use std::sync::Arc;

use rustls::crypto::ring::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, RootCertStore};
use stead_routes::tls_options::{ClientAuth, PemFile, TlsOptions};
use x509_parser::x509::X509Version;

const VERSION1: &str = "the client certificate has X.509 version 1; hint: issue it again with the \
                        extension `extendedKeyUsage=clientAuth`";

/// The policies of a table by name.
pub(crate) type Policies = BTreeMap<String, Arc<Policy>>;

/// The demands on a client's connection.
#[derive(Debug)]
pub(crate) struct Policy {
    pub(super) options: TlsOptions,
    /// `None` if no certificate is requested. An error closes the routes.
    pub(super) verifier: Result<Option<Arc<dyn ClientCertVerifier>>, String>,
}

/// Compiles the blocks. An unchanged one keeps its identity, and so the verdicts of connections.
pub(crate) fn compile(all: &BTreeMap<String, TlsOptions>, previous: &Policies) -> Policies {
    let compile = |(name, options): (&String, &TlsOptions)| {
        let kept = previous.get(name).filter(|policy| policy.options == *options).cloned();
        let new = || {
            let verifier = verifier(options).map_err(|reason| {
                format!("invalid TLS options {name:?}: {reason}; hint: fix the file, and reload the agent")
            });
            Arc::new(Policy { options: options.clone(), verifier })
        };
        (name.clone(), kept.unwrap_or_else(new))
    };
    all.iter().map(compile).collect()
}

/// Returns a message for each block whose files are unusable. The proxy closes its routes.
pub fn tls_problems(all: &BTreeMap<String, TlsOptions>) -> Vec<String> {
    let policies = compile(all, &Policies::new());
    policies.values().filter_map(|policy| policy.verifier.as_ref().err().cloned()).collect()
}

fn parse<T: PemObject>(file: &PemFile, kind: &str) -> Result<Vec<T>, String> {
    let path = &file.path;
    let text = file.contents.as_ref().map_err(|cause| format!("failed to read {path}: {cause}"))?;
    let items: Option<Vec<T>> = T::pem_slice_iter(text.as_bytes()).map(Result::ok).collect();
    items.filter(|items| !items.is_empty()).ok_or_else(|| format!("{path} is not a PEM {kind}"))
}

fn verifier(options: &TlsOptions) -> Result<Option<Arc<dyn ClientCertVerifier>>, String> {
    if options.client_auth == ClientAuth::None {
        return Ok(None);
    }
    let mut roots = RootCertStore::empty();
    for file in &options.authorities {
        for certificate in parse::<CertificateDer<'static>>(file, "certificate")? {
            roots.add(certificate).map_err(|error| format!("{}: {error}", file.path))?;
        }
    }
    let mut builder =
        WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::new(default_provider()));
    for file in &options.revocations {
        builder = builder.with_crls(parse::<CertificateRevocationListDer<'static>>(file, "CRL")?);
    }
    // Only some of the CAs may have a list.
    builder
        .allow_unknown_revocation_status()
        .build()
        .map(Some)
        .map_err(|error| format!("expected CRLs of version 2: {error}"))
}

/// `openssl x509 -req` creates such certificates before OpenSSL 3.2. rustls cannot verify them.
pub(super) fn is_version1(der: &[u8]) -> bool {
    x509_parser::parse_x509_certificate(der).is_ok_and(|(_, it)| it.version() == X509Version::V1)
}

impl Policy {
    /// Returns the policy for a name that the table lacks.
    pub(super) fn missing() -> Self {
        Self { options: TlsOptions::default(), verifier: Err("unknown TLS options".to_owned()) }
    }

    pub(crate) fn asks(&self) -> bool {
        self.options.client_auth != ClientAuth::None
    }

    /// Checks a chain whose key the client has proved to hold.
    pub(super) fn verify(
        &self,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), &'static str> {
        let (Ok(Some(verifier)), [leaf, issuers @ ..]) = (&self.verifier, chain) else {
            return Err("a client certificate is required");
        };
        if is_version1(leaf) {
            return Err(VERSION1);
        }
        verifier.verify_client_cert(leaf, issuers, now).map(drop).map_err(|error| match error {
            rustls::Error::InvalidCertificate(
                CertificateError::Expired | CertificateError::ExpiredContext { .. },
            ) => "the client certificate has expired",
            rustls::Error::InvalidCertificate(CertificateError::Revoked) => {
                "the client certificate is revoked"
            }
            rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
                "the client certificate is from another CA"
            }
            _ => "the client certificate is not valid",
        })
    }
}
