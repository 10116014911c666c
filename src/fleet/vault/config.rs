//! Settings for a Vault server. Pure: no I/O, clock or randomness.

use std::path::PathBuf;
use std::time::Duration;

use reqwest::Url;
use stead_sys::http_client::ApiTls;

use crate::Error;

/// Address and TLS settings of a Vault server.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Connection {
    /// An `http://`, `https://` or `unix://` URL.
    pub address: String,
    /// Vault namespace, or empty for the root namespace.
    pub namespace: String,
    /// PEM file with CA certificates to trust in addition to the system's.
    pub ca_file: Option<PathBuf>,
    /// Directory of such files.
    pub ca_path: Option<PathBuf>,
    /// Client certificate and verification.
    pub tls: ApiTls,
}

impl Connection {
    /// Checks the syntax of the address.
    pub fn validate(&self) -> Result<(), Error> {
        self.endpoint().map(drop)
    }

    /// Returns the URL of the server, and its socket if it has no TCP address.
    pub(crate) fn endpoint(&self) -> Result<(Url, Option<PathBuf>), Error> {
        let socket = self.address.strip_prefix("unix://").map(PathBuf::from);
        let address = if socket.is_some() { "http://localhost" } else { &self.address };
        let is_valid = |url: &Url| {
            matches!(url.scheme(), "http" | "https")
                && url.username().is_empty()
                && url.password().is_none()
        };
        Ok((Url::parse(address).ok().filter(is_valid).ok_or(Error::Address)?, socket))
    }
}

/// Settings of a node whose tasks use a Vault server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeSettings {
    /// The server.
    pub connection: Connection,
    /// Mount of the JWT auth method, below `auth/`.
    pub auth_path: String,
    /// Role of a task that names none. If it is empty too, the auth method's default applies.
    pub default_role: String,
    /// Lease assumed for a secret that has none, which determines how often it is read again.
    pub default_lease: Duration,
}
