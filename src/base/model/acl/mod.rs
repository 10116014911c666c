//! Access control. Policies grant capabilities, and tokens and roles link to policies.
//!
//! ```text
//! secret ──▶ token ──▶ policies ──▶ Acl ──check(Permission)──▶ allowed, or the missing permission
//!              └──▶ roles ──▶ policies
//! ```
//!
//! - [`rules`]: the policy language and the expansion of its shorthands.
//! - [`access`]: the only place where authorization is decided.
//! - [`login`]: auth methods, binding rules and one-time tokens.
//!
//! All types serialize to Nomad's JSON.
//!
//! Pure: no I/O, clock or randomness.

pub mod access;
pub mod login;
pub mod rules;
pub mod user;

use std::hint::black_box;
use std::sync::Arc;

pub use access::{Acl, Denied, Permission, WorkloadScope};
pub use rules::{Capability, Level, Rules};
use serde::{Deserialize, Serialize};

use super::{Index, Timestamp, go_json, time};

/// Name of the policy that applies to requests without a token.
pub const ANONYMOUS: &str = "anonymous";

/// The reserved namespace of the variables in which the ingress stores its keys and certificates.
pub const INGRESS_NAMESPACE: &str = "_ingress";

/// The reserved namespace of the variables that hold the settings and records of backups, image
/// updates, alerts, moves, the mesh, Connect and the autoscaler.
pub const MAINTENANCE_NAMESPACE: &str = "_maintenance";

/// Whether the variables of `namespace` are the servers' own secrets, which no caller can access.
pub fn is_reserved_namespace(namespace: &str) -> bool {
    [
        crate::csi::SECRETS_NAMESPACE,
        login::SECRETS_NAMESPACE,
        INGRESS_NAMESPACE,
        MAINTENANCE_NAMESPACE,
    ]
    .contains(&namespace)
}

/// A token's secret. Hidden from `Debug` output and compared in constant time.
#[derive(Clone, Default, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(Arc<str>);

impl Secret {
    /// Returns the secret in plaintext.
    pub fn reveal(&self) -> &str {
        &self.0
    }

    /// Compares the secret with `text` in constant time.
    pub fn is(&self, text: &str) -> bool {
        let (own, other) = (self.0.as_bytes(), text.as_bytes());
        let differing = own.iter().zip(other).fold(0, |bits, (a, b)| black_box(bits | (a ^ b)));
        own.len() == other.len() && differing == 0
    }
}

impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        self.is(&other.0)
    }
}

stead_sys::redacted_debug!(Secret = "Secret");

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

/// An ACL policy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclPolicy {
    /// Policy name.
    pub name: String,
    /// Free-form description.
    pub description: String,
    /// The rules as submitted.
    #[serde(rename = "Rules")]
    pub source: String,
    /// The parsed rules.
    #[serde(rename = "RulesJSON")]
    pub rules: Rules,
    /// The workloads to which the policy is attached.
    #[serde(rename = "JobACL")]
    pub job_acl: Option<JobAcl>,
    /// Content hash.
    pub hash: String,
    /// Raft index at creation.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

/// Selects the workloads that a policy is attached to. An empty job, group or task matches all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JobAcl {
    /// Namespace of the job.
    pub namespace: String,
    /// ID of the job.
    #[serde(rename = "JobID")]
    pub job_id: String,
    /// Group name.
    pub group: String,
    /// Task name.
    pub task: String,
}

impl JobAcl {
    /// Whether the selector matches this task.
    pub fn has(&self, namespace: &str, [job, group, task]: [&str; 3]) -> bool {
        let is = |selector: &str, name| selector.is_empty() || selector == name;
        self.namespace == namespace
            && is(&self.job_id, job)
            && is(&self.group, group)
            && is(&self.task, task)
    }
}

/// A named set of policies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclRole {
    /// UUID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Role name.
    pub name: String,
    /// Free-form description.
    pub description: String,
    /// The policies.
    pub policies: Vec<PolicyLink>,
    /// Content hash.
    pub hash: String,
    /// Raft index at creation.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

/// A reference to a policy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PolicyLink {
    /// Policy name.
    pub name: String,
}

/// A reference to a role.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RoleLink {
    /// Role ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Role name.
    pub name: String,
}

/// Type of an ACL token.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TokenType {
    /// Limited to its policies and roles.
    #[default]
    Client,
    /// Unrestricted.
    Management,
}

/// An ACL token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclToken {
    /// Public identifier of the token.
    #[serde(rename = "AccessorID")]
    pub accessor_id: String,
    /// The bearer secret.
    #[serde(rename = "SecretID")]
    pub secret_id: Secret,
    /// Human-readable name.
    pub name: String,
    /// Token type.
    #[serde(rename = "Type")]
    pub kind: TokenType,
    /// Policy names. A policy need not exist yet.
    #[serde(with = "go_json")]
    pub policies: Vec<String>,
    /// Linked roles.
    #[serde(with = "go_json")]
    pub roles: Vec<RoleLink>,
    /// Whether the token is replicated to other regions.
    pub global: bool,
    /// Content hash.
    pub hash: Option<String>,
    /// Creation time.
    #[serde(with = "time::rfc3339")]
    pub create_time: Timestamp,
    /// Expiry time, or "never".
    #[serde(with = "time::rfc3339_or_null")]
    pub expiration_time: Timestamp,
    /// Requested lifetime, in Go's duration syntax.
    #[serde(rename = "ExpirationTTL")]
    pub expiration_ttl: String,
    /// Raft index at creation.
    pub create_index: Index,
    /// Raft index of the last change.
    pub modify_index: Index,
}

impl AclToken {
    /// Whether the token has expired.
    pub fn is_over(&self, now: Timestamp) -> bool {
        !self.expiration_time.is_never() && self.expiration_time <= now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_never_printed() {
        let secret = Secret::from("c23993c5".to_owned());
        let token = AclToken { secret_id: secret.clone(), ..AclToken::default() };
        assert!(!format!("{token:?}").contains("c23993c5"));
        assert!(secret.is("c23993c5") && !secret.is("c23993c") && !secret.is("c23993c6"));
    }

    #[test]
    fn job_acl_matches_all_tasks_of_the_job() {
        let of = |job: &str, group: &str| JobAcl {
            namespace: "team".into(),
            job_id: job.into(),
            group: group.into(),
            task: String::new(),
        };
        assert!(of("", "").has("team", ["web", "app", "server"]));
        assert!(of("web", "").has("team", ["web", "app", "server"]));
        assert!(!of("web", "db").has("team", ["web", "app", "server"]));
        assert!(!of("", "").has("default", ["web", "app", "server"]));
    }
}
