//! ◆ Access control: policies say what may be done, tokens and roles say who may.
//!
//! ```text
//! secret ──▶ token ──▶ policies ──▶ Access ──check(Right)──▶ yes, or why not
//!              └──▶ roles ──▶ policies
//! ```
//!
//! - [`rules`]: the words of a policy, and what the short ones stand for.
//! - [`access`]: the decision. Nothing else decides whether somebody may do something.
//!
//! The JSON is Nomad's, as that of every noun is.

pub mod access;
pub mod rules;

use std::fmt;
use std::hint::black_box;
use std::sync::Arc;

pub use access::{Access, Denied, Own, Right};
pub use rules::{Capability, Level, Rules};
use serde::{Deserialize, Serialize};

use super::{Index, Timestamp, go_json, time};

/// The policy that holds for whoever shows no token.
pub const ANONYMOUS: &str = "anonymous";

/// What only the holder of a token knows. It is never printed, and how long it takes to compare tells nothing of it.
#[derive(Clone, Default, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(Arc<str>);

impl Secret {
    /// The text, for whoever may see it.
    pub fn reveal(&self) -> &str {
        &self.0
    }

    /// Whether it is `text`.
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

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

/// A policy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclPolicy {
    /// Its name.
    pub name: String,
    /// What it is for.
    pub description: String,
    /// As somebody wrote it.
    #[serde(rename = "Rules")]
    pub source: String,
    /// What that says.
    #[serde(rename = "RulesJSON")]
    pub rules: Rules,
    /// The tasks that have it without a token of their own.
    #[serde(rename = "JobACL")]
    pub job_acl: Option<JobAcl>,
    /// Tells contents apart.
    pub hash: String,
    /// When it was made.
    pub create_index: Index,
    /// When it last changed.
    pub modify_index: Index,
}

/// Tasks, by where they belong; what is empty stands for all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JobAcl {
    /// Their namespace.
    pub namespace: String,
    /// Their job.
    #[serde(rename = "JobID")]
    pub job_id: String,
    /// Their group.
    pub group: String,
    /// The task.
    pub task: String,
}

impl JobAcl {
    /// Whether a task is meant.
    pub fn has(&self, namespace: &str, [job, group, task]: [&str; 3]) -> bool {
        let is = |meant: &str, name| meant.is_empty() || meant == name;
        self.namespace == namespace
            && is(&self.job_id, job)
            && is(&self.group, group)
            && is(&self.task, task)
    }
}

/// Policies under one name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclRole {
    /// Its id.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its name.
    pub name: String,
    /// What it is for.
    pub description: String,
    /// The policies.
    pub policies: Vec<PolicyLink>,
    /// Tells contents apart.
    pub hash: String,
    /// When it was made.
    pub create_index: Index,
    /// When it last changed.
    pub modify_index: Index,
}

/// A policy that something has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PolicyLink {
    /// Its name.
    pub name: String,
}

/// A role that something has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RoleLink {
    /// Its id.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its name.
    pub name: String,
}

/// What a token is good for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TokenType {
    /// What its policies and roles allow.
    #[default]
    Client,
    /// Everything.
    Management,
}

/// A token: who knows its secret may do what it allows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AclToken {
    /// What it is called without telling its secret.
    #[serde(rename = "AccessorID")]
    pub accessor_id: String,
    /// The secret.
    #[serde(rename = "SecretID")]
    pub secret_id: Secret,
    /// What it is for.
    pub name: String,
    /// What it is good for.
    #[serde(rename = "Type")]
    pub kind: TokenType,
    /// Its policies; one that is not there may be made later.
    #[serde(with = "go_json")]
    pub policies: Vec<String>,
    /// Its roles.
    #[serde(with = "go_json")]
    pub roles: Vec<RoleLink>,
    /// Whether other regions know it.
    pub global: bool,
    /// Tells contents apart.
    pub hash: Option<String>,
    /// When it was made.
    #[serde(with = "time::rfc3339")]
    pub create_time: Timestamp,
    /// When it ends, if it does.
    #[serde(with = "time::rfc3339_or_null")]
    pub expiration_time: Timestamp,
    /// How long it was made for, as Go writes durations.
    #[serde(rename = "ExpirationTTL")]
    pub expiration_ttl: String,
    /// When it was made.
    pub create_index: Index,
    /// When it last changed.
    pub modify_index: Index,
}

impl AclToken {
    /// Whether it has ended.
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
    fn a_policy_of_a_job_is_for_all_its_tasks() {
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
