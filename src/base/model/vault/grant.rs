//! Grants of ACL policies to jobs, and the ACL policies that stand in for Vault's.
//! Pure: no I/O, clock or randomness.

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};
use sha2::Digest as _;
use stead_sys::escape::{HclString, ShellWord};

use super::SECRET_PREFIX;

/// Lets the tasks of a job read secrets through a policy, if their `vault` block names it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Grant {
    /// Name of the ACL policy.
    pub policy: String,
    /// Namespace of the job.
    pub namespace: String,
    /// ID of the job, which covers its periodic and dispatched children. Empty for all jobs of the
    /// namespace.
    #[serde(rename = "JobID")]
    pub job_id: String,
}

impl Grant {
    /// Returns the key of the record. Only the job ID can contain a slash.
    pub fn key(&self) -> String {
        format!("{}/{}/{}", self.namespace, self.policy, self.job_id)
    }
}

/// Replicated settings of the built-in store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct StoreConfig {
    /// Role of a `vault` block that names none, like `default_role` of Vault's JWT auth method.
    pub default_role: String,
}

/// Returns the name of the ACL policy or role that stands in for Vault's policy or role `name`.
///
/// The prefix keeps it apart from Nomad's policies, including `anonymous`. A name that had to be
/// altered gets a hash as its suffix, so that `a_b` and `a-b` stay different.
pub fn acl_name(name: &str) -> String {
    const MAX_CHARS: usize = 100;
    let allowed = |c: char| if c.is_ascii_alphanumeric() { c } else { '-' };
    let altered: String = name.chars().map(allowed).take(MAX_CHARS).collect();
    let mut result = format!("vault-{altered}");
    if altered != name {
        result.push('-');
        for byte in sha2::Sha256::digest(name).iter().take(8) {
            // Writing to a `String` cannot fail.
            write!(result, "{byte:02x}").unwrap_or_default();
        }
    }
    result
}

/// Returns the name of the ACL policy that holds the paths which the role or policy `name` covers
/// for one job only. Many jobs can then share a role without sharing their secrets.
pub fn job_acl_name(name: &str, namespace: &str, job_id: &str) -> String {
    acl_name(&format!("{name}\0{namespace}\0{job_id}"))
}

/// Returns the rules of an ACL policy that can read and list the secrets at `paths`. A path is
/// `<mount>/<path>`, without `data/`, and `*` matches any text.
pub fn read_policy<'a>(paths: impl IntoIterator<Item = &'a str>) -> String {
    let mut rules = "namespace \"default\" {\n  variables {\n".to_owned();
    for path in paths {
        let path = format!("{SECRET_PREFIX}{}", path.trim_matches('/'));
        let block = "{\n      capabilities = [\"read\", \"list\"]\n    }";
        // Writing to a `String` cannot fail.
        writeln!(rules, "    path {} {block}", HclString(&path)).unwrap_or_default();
    }
    rules + "  }\n}\n"
}

/// Quotes `word` for a POSIX shell if necessary, for a command in a hint.
pub fn shell_word(word: &str) -> String {
    ShellWord(word).to_string()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn acl_names_are_valid_and_distinct(a in "[ab_.ä-]{0,4}|.{120}", b in "[ab_.ä-]{0,4}") {
            let name = acl_name(&a);
            prop_assert!(name.len() <= 128);
            prop_assert!(name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-'));
            prop_assert_eq!(name == acl_name(&b), a == b);
        }
    }

    #[test]
    fn plain_names_and_words_are_kept() {
        assert_eq!(acl_name("nomad-workloads"), "vault-nomad-workloads");
        assert_eq!(shell_word("kv/app"), "kv/app");
        assert_eq!(shell_word("a'; b"), r"'a'\''; b'");
    }
}
