//! The objects that regions replicate.
//!
//! Pure: no I/O, clock or randomness.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use stead_model::Timestamp;
use stead_model::acl::{AclPolicy, AclRole, AclToken};

/// The type of an object. Objects link only to earlier kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    /// A namespace.
    Namespace,
    /// A node pool.
    NodePool,
    /// An ACL policy.
    Policy,
    /// An ACL role.
    Role,
    /// An ACL token.
    Token,
}

impl Kind {
    /// Returns the name in messages and in the keys of marks.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Namespace => "namespace",
            Self::NodePool => "node pool",
            Self::Policy => "policy",
            Self::Role => "role",
            Self::Token => "token",
        }
    }
}

/// Identifies an object in all regions.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Key {
    /// The type.
    pub kind: Kind,
    /// The ID of a role, the accessor ID of a token, and otherwise the name.
    pub id: String,
}

impl Key {
    /// Creates a key.
    pub fn new(kind: Kind, id: &str) -> Self {
        Self { kind, id: id.to_owned() }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?}", self.kind.as_str(), self.id)
    }
}

/// An object as a region stores it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Object {
    /// The JSON row of a namespace.
    Namespace(Value),
    /// The JSON row of a node pool.
    NodePool(Value),
    /// An ACL policy.
    Policy(Box<AclPolicy>),
    /// An ACL role.
    Role(AclRole),
    /// An ACL token, with its secret.
    Token(AclToken),
}

impl Object {
    /// Returns the object's key.
    pub fn key(&self) -> Key {
        let named = |kind, row: &Value| Key::new(kind, row["Name"].as_str().unwrap_or_default());
        match self {
            Self::Namespace(row) => named(Kind::Namespace, row),
            Self::NodePool(row) => named(Kind::NodePool, row),
            Self::Policy(policy) => Key::new(Kind::Policy, &policy.name),
            Self::Role(role) => Key::new(Kind::Role, &role.id),
            Self::Token(token) => Key::new(Kind::Token, &token.accessor_id),
        }
    }

    /// Returns the type and name for messages, without any secret.
    pub fn label(&self) -> String {
        match self {
            Self::Role(role) => format!("role {:?}", role.name),
            _ => self.key().to_string(),
        }
    }

    /// Returns whether other regions copy the object. Each region has its own built-in namespace
    /// and node pools.
    pub fn is_replicated(&self, now: Timestamp) -> bool {
        match self {
            Self::Namespace(_) => !matches!(&*self.key().id, "" | "default"),
            Self::NodePool(_) => !matches!(&*self.key().id, "" | "default" | "all"),
            Self::Policy(_) | Self::Role(_) => true,
            Self::Token(token) => token.global && !token.is_over(now),
        }
    }

    /// Returns the policies and roles that the object links to.
    pub(super) fn links(&self) -> Vec<Key> {
        match self {
            Self::Namespace(_) | Self::NodePool(_) | Self::Policy(_) => Vec::new(),
            Self::Role(role) => {
                role.policies.iter().map(|link| Key::new(Kind::Policy, &link.name)).collect()
            }
            Self::Token(token) => {
                let policies = token.policies.iter().map(|name| Key::new(Kind::Policy, name));
                let roles = token.roles.iter().map(|link| Key::new(Kind::Role, &link.id));
                policies.chain(roles).collect()
            }
        }
    }

    /// Returns the object without its links to deleted objects, which a write would reject. A token
    /// may name a policy that does not exist.
    pub(super) fn without_links(&self, is_deleted: impl Fn(&Key) -> bool) -> Self {
        let mut object = self.clone();
        match &mut object {
            Self::Namespace(_) | Self::NodePool(_) | Self::Policy(_) => {}
            Self::Role(role) => {
                role.policies.retain(|link| !is_deleted(&Key::new(Kind::Policy, &link.name)));
            }
            Self::Token(token) => {
                token.roles.retain(|link| !is_deleted(&Key::new(Kind::Role, &link.id)));
            }
        }
        object
    }

    /// Compares two objects with the same key, without their indexes, hashes and creation times.
    pub(super) fn is_equivalent(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Namespace(a), Self::Namespace(b)) | (Self::NodePool(a), Self::NodePool(b)) => {
                content(a) == content(b)
            }
            (Self::Policy(a), Self::Policy(b)) => {
                (&a.source, &a.description, &a.job_acl) == (&b.source, &b.description, &b.job_acl)
            }
            (Self::Role(a), Self::Role(b)) => {
                (&a.name, &a.description, &a.policies) == (&b.name, &b.description, &b.policies)
            }
            (Self::Token(a), Self::Token(b)) => {
                (&a.name, a.kind, a.global) == (&b.name, b.kind, b.global)
                    && self.links() == other.links()
                    && self.can_become(other)
            }
            _ => false,
        }
    }

    /// Returns whether an update can turn this object into `new`.
    pub(super) fn can_become(&self, new: &Self) -> bool {
        match (self, new) {
            (Self::Token(a), Self::Token(b)) => {
                a.secret_id == b.secret_id && a.expiration_time == b.expiration_time
            }
            _ => true,
        }
    }

    /// Returns the value besides the key that no other object may have.
    pub(super) fn unique_value(&self) -> Option<(Kind, &str)> {
        match self {
            Self::Namespace(_) | Self::NodePool(_) | Self::Policy(_) => None,
            Self::Role(role) => Some((Kind::Role, &role.name)),
            Self::Token(token) => Some((Kind::Token, token.secret_id.reveal())),
        }
    }
}

/// Returns the fields of a row that the operator sets.
fn content(row: &Value) -> Vec<(&String, &Value)> {
    let is_set = |(name, value): &(&String, &Value)| {
        !value.is_null() && !matches!(name.as_str(), "Hash" | "CreateIndex" | "ModifyIndex")
    };
    let mut fields: Vec<_> = row.as_object().into_iter().flatten().filter(is_set).collect();
    fields.sort_by_key(|(name, _)| *name);
    fields
}
