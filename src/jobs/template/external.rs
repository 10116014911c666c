//! Queries of Consul and Vault, and their results. Pure: no I/O, clock or randomness.

use stead_model::{consul, vault};

/// Data from Consul or Vault that the caller watches. Calls that differ only in a filter, such as a
/// tag, share a query.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ExternalQuery {
    /// A read of the catalog or the key-value store.
    Consul(consul::Request),
    /// A read, list or write in Vault.
    Vault(vault::Query),
}

/// Result of an [`ExternalQuery`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExternalData {
    /// Result of [`ExternalQuery::Consul`].
    Consul(consul::Response),
    /// Result of [`ExternalQuery::Vault`].
    Vault(vault::Response),
}

impl ExternalQuery {
    /// Returns whether the result may contain secrets.
    pub fn is_secret(&self) -> bool {
        match self {
            Self::Consul(request) => {
                matches!(request.query, consul::Query::Key(_) | consul::Query::Tree(_))
            }
            Self::Vault(_) => true,
        }
    }
}

/// A query that a render depended on.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ExternalDependency {
    /// The query.
    pub query: ExternalQuery,
    /// Its name in Nomad's task events, such as `health.service(web|passing)`.
    pub name: String,
}

/// A call of a Consul or Vault function in a template's text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalCall {
    /// Name of the function.
    pub function: String,
    /// The query, unless the path is computed or invalid. A write lacks its computed fields.
    pub query: Option<ExternalQuery>,
    /// The first argument if it is literal, or else the literal start of its `printf` or `print`.
    pub path_prefix: String,
    /// Validation error of the literal arguments.
    pub error: Option<String>,
    /// Whether the call is in an `if` or `else` branch, or depends on `and` or `or`.
    pub is_conditional: bool,
}

impl ExternalCall {
    /// Returns whether the function reads from Vault.
    pub fn is_vault(&self) -> bool {
        matches!(self.function.as_str(), "secret" | "secrets" | "pkiCert")
    }
}
