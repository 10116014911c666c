//! The agent's `tls_options` blocks: client certificates and the lowest TLS version.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use crate::extensions::TableExtensions;

/// Name of the options of the TLS routes that name none.
pub const DEFAULT: &str = "default";

/// The demand for a client certificate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ClientAuth {
    /// No certificate is requested.
    #[default]
    None,
    /// A certificate must be valid if the client sends one.
    Optional,
    /// Every client needs a valid certificate.
    Required,
}

/// One block.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct TlsOptions {
    /// The demand for a client certificate.
    pub client_auth: ClientAuth,
    /// The CAs of client certificates.
    pub authorities: Vec<PemFile>,
    /// Their revocation lists.
    pub revocations: Vec<PemFile>,
    /// Whether TLS 1.2 is refused.
    pub needs_tls13: bool,
}

/// A file that the agent reads for the proxy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PemFile {
    /// Absolute.
    pub path: String,
    /// The text, or the reason why it is missing, which closes the routes.
    pub contents: Result<String, String>,
}

impl PemFile {
    /// Returns a file that has yet to be read.
    pub fn new(path: String) -> Self {
        Self { path, contents: Err("the file was not read".to_owned()) }
    }
}

impl TableExtensions {
    /// Returns whether the route serves only clients with a certificate.
    pub fn requires_certificate(&self, route: &str) -> bool {
        let name = self.routes.get(route).and_then(|options| options.tls_options.as_ref());
        let options = name.and_then(|name| self.tls_options.get(name));
        options.is_some_and(|options| options.client_auth == ClientAuth::Required)
    }
}
