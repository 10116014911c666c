//! Maps the path of a query to a secret, as Vault's mounts and consul-template do.
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

use super::Query;

/// Mounts that Vault itself provides.
const SYSTEM_MOUNTS: [&str; 4] = ["auth", "cubbyhole", "identity", "sys"];
/// Default mount names of the engines other than KV, separated by spaces.
const ENGINES: &str = "ad alicloud aws azure consul database gcp gcpkms kubernetes ldap \
    mongodbatlas nomad openldap pki rabbitmq ssh terraform totp transit";
/// First path segments below the mounts of those engines, separated by spaces.
const OPERATIONS: &str = "ca ca_chain cert certs code config crl datakey decrypt encrypt export \
    hmac impersonated-account issuer issuers key keys library public_key random role roles roleset \
    sign static-account static-cred token verify";
/// First path segments that indicate such an engine under any mount name.
const CREDENTIAL_OPERATIONS: [&str; 4] = ["creds", "issue", "static-creds", "sts"];

/// A mount of a secrets engine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Mount {
    /// Path without leading and trailing slashes. It can have several segments.
    pub path: String,
    /// Type of the engine. The built-in store serves only `kv`.
    #[serde(rename = "Type")]
    pub engine: String,
    /// Version of a KV engine: 1 or 2.
    pub version: u8,
}

impl Default for Mount {
    fn default() -> Self {
        Self { path: String::new(), engine: "kv".to_owned(), version: 1 }
    }
}

/// Shape of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum View {
    /// KV v1: the values.
    Values,
    /// KV v2: the values below `data`, beside `metadata`.
    Data,
    /// KV v2: only the metadata.
    Metadata,
}

/// The secret or folder that a query refers to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    /// `<mount>/<path>`, without the `data/` or `metadata/` of KV v2.
    pub path: String,
    /// Shape of the response.
    pub view: View,
}

/// Returns `path` without empty segments, or an error if it cannot be the path of a secret.
pub fn clean_path(path: &str) -> Result<String, String> {
    let segments: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();
    let has_dots = segments.iter().any(|segment| matches!(*segment, "." | ".."));
    if segments.is_empty() || has_dots || path.contains(char::is_control) {
        return Err(format!(
            "invalid secret path {path:?}: expected `<mount>/<path>` without `.`, `..` and control \
             characters"
        ));
    }
    Ok(segments.join("/"))
}

impl Mount {
    /// Guesses the mount of a query with a clean `path`. `has_secrets` is whether secrets are
    /// stored below the first segment, which makes it a KV mount.
    pub fn infer(query: &Query, path: &str, has_secrets: bool) -> Self {
        let mut segments = path.split('/');
        let name = segments.next().unwrap_or_default();
        let operation = segments.next().unwrap_or_default();
        let is_v2 = match query {
            Query::List { .. } => operation == "metadata",
            Query::Read { .. } | Query::Write { .. } => {
                matches!(operation, "data" | "metadata") && segments.next().is_some()
            }
        };
        // Such as `pki_int`.
        let family = name.split(['-', '_']).next().unwrap_or_default();
        let is_in = |words: &str, word: &str| words.split(' ').any(|one| one == word);
        let is_dynamic = SYSTEM_MOUNTS.contains(&name)
            || (is_in(ENGINES, family) && is_in(OPERATIONS, operation))
            || (CREDENTIAL_OPERATIONS.contains(&operation)
                && !matches!(family, "kv" | "secret" | "secrets"));
        let engine = if is_dynamic && !has_secrets { family } else { "kv" };
        Self { path: name.to_owned(), engine: engine.to_owned(), version: 1 + u8::from(is_v2) }
    }

    /// Returns whether the engine is KV.
    pub fn is_kv(&self) -> bool {
        matches!(self.engine.as_str(), "kv" | "generic")
    }

    /// Returns whether the clean `path` is the mount or is below it.
    pub fn contains(&self, path: &str) -> bool {
        path.strip_prefix(&self.path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Splits a path of this mount into its shape and the part below the mount.
    fn split<'a>(&self, query: &Query, path: &'a str) -> (View, &'a str) {
        let rest = path.strip_prefix(&self.path).unwrap_or(path).trim_start_matches('/');
        if !self.is_kv() || self.version != 2 {
            return (View::Values, rest);
        }
        match (query, rest.split_once('/')) {
            (Query::List { .. }, _) if rest == "metadata" => (View::Metadata, ""),
            (_, Some(("metadata", below))) => (View::Metadata, below),
            (Query::List { .. }, _) => (View::Metadata, rest),
            (_, Some(("data", below))) => (View::Data, below),
            _ => (View::Data, rest),
        }
    }

    /// Returns what `query` refers to. `path` is its clean path, and is below this mount.
    pub fn locate(&self, query: &Query, path: &str) -> Location {
        let (view, rest) = self.split(query, path);
        Location { path: format!("{}/{rest}", self.path).trim_end_matches('/').to_owned(), view }
    }

    /// Returns the path in Vault's API, with the `data/` or `metadata/` that a job may leave out.
    pub fn api_path(&self, query: &Query, path: &str) -> String {
        let (view, rest) = self.split(query, path);
        let infix = match view {
            View::Values => return path.to_owned(),
            View::Data if rest.starts_with("subkeys/") => return path.to_owned(),
            View::Data => "data",
            View::Metadata => "metadata",
        };
        format!("{}/{infix}/{rest}", self.path).trim_end_matches('/').to_owned()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn read(path: &str) -> Query {
        Query::Read { path: path.to_owned(), parameters: BTreeMap::new() }
    }

    fn list(path: &str) -> Query {
        Query::List { path: path.to_owned() }
    }

    #[test]
    fn a_v2_mount_adds_the_missing_segment() {
        let mount = Mount { path: "team/kv".to_owned(), version: 2, ..Mount::default() };
        for (query, api, secret) in [
            (read("team/kv/a/b"), "team/kv/data/a/b", "team/kv/a/b"),
            (read("team/kv/data/a"), "team/kv/data/a", "team/kv/a"),
            (read("team/kv/data"), "team/kv/data/data", "team/kv/data"),
            (read("team/kv/database/a"), "team/kv/data/database/a", "team/kv/database/a"),
            (read("team/kv/metadata/a"), "team/kv/metadata/a", "team/kv/a"),
            (list("team/kv"), "team/kv/metadata", "team/kv"),
            (list("team/kv/metadata"), "team/kv/metadata", "team/kv"),
            (list("team/kv/data/a"), "team/kv/metadata/data/a", "team/kv/data/a"),
        ] {
            assert_eq!(mount.api_path(&query, query.path()), api);
            assert_eq!(mount.locate(&query, query.path()).path, secret);
        }
        assert!(mount.contains("team/kv/a") && !mount.contains("team/kv2/a"));
    }

    #[test]
    fn an_unknown_mount_is_inferred_from_the_path() {
        for (path, engine, version) in [
            ("secret/app", "kv", 1),
            ("secret/creds/app", "kv", 1),
            ("kv/data/app", "kv", 2),
            ("nomad/data/app", "kv", 2),
            ("nomad/grafana", "kv", 1),
            ("nomad/creds/deploy", "nomad", 1),
            ("postgres/creds/app", "postgres", 1),
            ("pki_int/cert/ca", "pki", 1),
            ("auth/token/lookup-self", "auth", 1),
        ] {
            let mount = Mount::infer(&read(path), path, false);
            assert_eq!((mount.engine.as_str(), mount.version), (engine, version), "{path}");
            assert!(Mount::infer(&read(path), path, true).is_kv(), "{path}");
        }
    }

    proptest! {
        #[test]
        fn a_location_stays_below_its_mount(path in r"(kv|data|metadata|\.|/|a){0,8}") {
            let Ok(path) = clean_path(&path) else { return Ok(()) };
            for query in [read(&path), list(&path)] {
                let mount = Mount::infer(&query, &path, false);
                let found = mount.locate(&query, &path).path;
                prop_assert!(mount.contains(&found) && clean_path(&found) == Ok(found.clone()));
            }
        }
    }
}
