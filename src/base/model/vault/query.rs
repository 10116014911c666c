//! Queries of secrets, and their results. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A request that a task makes with its own permissions. Paths are as the job wrote them, without
/// leading and trailing slashes. The backend adds `data/` or `metadata/` for a KV v2 mount.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Query {
    /// Reads a secret.
    Read {
        /// Path of the secret.
        path: String,
        /// Query parameters, such as `version`.
        parameters: BTreeMap<String, String>,
    },
    /// Lists the names below a path.
    List {
        /// Path of the folder.
        path: String,
    },
    /// Writes to a path that returns a secret, such as `pki/issue/web`.
    Write {
        /// Path of the endpoint.
        path: String,
        /// Fields of the request body, which can be secret.
        data: BTreeMap<String, String>,
    },
}

impl Query {
    /// Returns the query of a `secret` block, if its provider is `vault`.
    pub fn of_secret_block(block: &Value) -> Option<Self> {
        let block = crate::task::Secret::of(block);
        let text = (block.provider == "vault").then_some(block.path.trim())?;
        let (path, parameters) = text.split_once('?').unwrap_or((text, ""));
        let parameters = parameters.split('&').filter_map(|pair| pair.split_once('='));
        Some(Self::Read {
            path: path.trim_matches('/').to_owned(),
            parameters: parameters.map(|(name, value)| (name.into(), value.into())).collect(),
        })
    }

    /// Returns the path.
    pub fn path(&self) -> &str {
        match self {
            Self::Read { path, .. } | Self::List { path } | Self::Write { path, .. } => path,
        }
    }
}

impl fmt::Display for Query {
    /// Formats as in Nomad's task events, such as `vault.read(kv/data/app)`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self {
            Self::Read { .. } => "read",
            Self::List { .. } => "list",
            Self::Write { .. } => "write",
        };
        write!(f, "vault.{verb}({})", self.path())
    }
}

impl fmt::Debug for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Result of a [`Query`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// Result of a read or a write. `None` if no secret exists at the path.
    Secret(Option<Box<Secret>>),
    /// Sorted names. Those of folders end with `/`.
    List(Vec<String>),
}

/// A secret. The `Debug` output hides its content.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Secret {
    /// ID of the request. Always empty in the built-in store.
    pub request_id: String,
    /// ID of the lease, or empty for a static secret.
    pub lease_id: String,
    /// Lifetime of the lease, in seconds.
    pub lease_duration: u64,
    /// Whether the lease can be renewed.
    pub renewable: bool,
    /// The values. For KV v2, they are below `data`, beside `metadata`.
    pub data: Map<String, Value>,
    /// Warnings from the server.
    pub warnings: Vec<String>,
    /// The token, if the request created one.
    pub auth: Option<SecretAuth>,
}

stead_sys::redacted_debug!(Secret);

/// A token in a response. The `Debug` output hides it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SecretAuth {
    /// The token.
    pub client_token: String,
    /// Accessor of the token.
    pub accessor: String,
    /// Names of the token's policies.
    pub policies: Vec<String>,
    /// Free-form metadata.
    pub metadata: BTreeMap<String, String>,
    /// Lifetime of the token, in seconds.
    pub lease_duration: u64,
    /// Whether the token can be renewed.
    pub renewable: bool,
}

stead_sys::redacted_debug!(SecretAuth);
