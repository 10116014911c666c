//! Typed IDs and keys, so that one kind of ID cannot be passed for another.
//! Pure: no I/O, clock or randomness.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::sync::{Arc, LazyLock};

use serde::{Deserialize, Serialize};

macro_rules! id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Wraps `text` without validating it.
            pub fn new(text: impl Into<Arc<str>>) -> Self {
                Self(text.into())
            }

            /// Returns the ID as a string.
            pub fn as_str(&self) -> &str {
                &self.0
            }

            /// Whether the ID is unset.
            pub fn is_empty(&self) -> bool {
                self.0.is_empty()
            }

            /// Returns the first eight characters, for display.
            pub fn short(&self) -> &str {
                self.0.get(..8).unwrap_or(&self.0)
            }
        }

        impl Default for $name {
            fn default() -> Self {
                // `Arc::default` does not allocate, and new objects have many unset IDs.
                Self(Arc::default())
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}({})", stringify!($name), self.0)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                Self(Arc::from(text))
            }
        }

        impl From<String> for $name {
            fn from(text: String) -> Self {
                Self(Arc::from(text))
            }
        }

        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }
    };
}

id!(
    /// An allocation's UUID.
    AllocId
);
id!(
    /// An evaluation's UUID.
    EvalId
);
id!(
    /// A node's UUID. Stored in the node's data directory, independent of its address and never
    /// reused.
    NodeId
);
id!(
    /// A deployment's UUID.
    DeploymentId
);
id!(
    /// A root key's UUID, or the fingerprint of the key-encryption key.
    KeyId
);

/// Primary key of a job: its namespace and user-chosen ID.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct JobKey {
    /// The namespace.
    pub namespace: Arc<str>,
    /// The job's ID.
    pub id: Arc<str>,
}

impl JobKey {
    /// Creates the key of job `id` in `namespace`.
    pub fn new(namespace: impl AsRef<str>, id: impl Into<Arc<str>>) -> Self {
        // Most keys are in the default namespace. Sharing it avoids an allocation and allows
        // comparison by pointer.
        static DEFAULT: LazyLock<Arc<str>> = LazyLock::new(|| "default".into());
        let namespace = match namespace.as_ref() {
            "default" => Arc::clone(&DEFAULT),
            other => other.into(),
        };
        Self { namespace, id: id.into() }
    }
}

impl Ord for JobKey {
    fn cmp(&self, other: &Self) -> Ordering {
        if Arc::ptr_eq(&self.namespace, &other.namespace) {
            return self.id.cmp(&other.id);
        }
        (&self.namespace, &self.id).cmp(&(&other.namespace, &other.id))
    }
}

impl PartialOrd for JobKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Key of a service in the catalog: its namespace and name.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ServiceKey {
    /// The namespace.
    pub namespace: Arc<str>,
    /// The service's name.
    pub name: Arc<str>,
}

impl ServiceKey {
    /// Creates the key of service `name` in `namespace`.
    pub fn new(namespace: impl Into<Arc<str>>, name: impl Into<Arc<str>>) -> Self {
        Self { namespace: namespace.into(), name: name.into() }
    }
}

impl fmt::Display for JobKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.id)
    }
}

/// Primary key of a variable: its namespace and path.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct VariableKey {
    /// The namespace.
    pub namespace: Arc<str>,
    /// The path, without leading slashes. Only a Consul key may have trailing ones.
    pub path: Arc<str>,
}

impl VariableKey {
    /// Creates the key of the variable at `path` in `namespace`.
    pub fn new(namespace: impl Into<Arc<str>>, path: impl Into<Arc<str>>) -> Self {
        Self { namespace: namespace.into(), path: path.into() }
    }
}

impl fmt::Display for VariableKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.path)
    }
}
