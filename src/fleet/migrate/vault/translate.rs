//! Translates Vault's rules into the rules of a stead ACL policy.
//!
//! The result never allows a read that Vault denies, and for the secrets that exist it allows
//! exactly Vault's reads. stead has no `+`, so such a rule is widened if it denies and left out if
//! it allows. Each existing secret for which this changes the outcome then gets a rule of its own.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use stead_model::VariableKey;
use stead_model::acl::rules::{NamespaceRule, PathRule, VariableCapability, VariablesRule};
use stead_model::acl::{self, Acl, AclPolicy, Permission};
use stead_model::vault::{Mount, SECRET_PREFIX};
use stead_sys::sort::Order as _;
use stead_traefik::hcl_string;

use super::rules::{Capabilities, Rules, below, plus_segments, priority, split_glob};

/// A KV mount, with the paths of its secrets below it.
#[derive(Debug, Clone)]
pub(super) struct Store {
    pub(super) mount: Mount,
    pub(super) secrets: Vec<String>,
}

impl Store {
    /// Returns the API path below which secrets are read.
    pub(super) fn read_root(&self) -> String {
        format!("{}/{}", self.mount.path, if self.mount.version == 2 { "data/" } else { "" })
    }

    /// Returns the API path below which secrets are listed.
    pub(super) fn list_root(&self) -> String {
        format!("{}/{}", self.mount.path, if self.mount.version == 2 { "metadata/" } else { "" })
    }

    /// Returns whether a pattern, which may have templates, can match a path of the mount.
    pub(super) fn is_touched_by(&self, pattern: &str) -> bool {
        let widened = pattern.split_once("{{").map(|(start, _)| format!("{start}*"));
        below(widened.as_deref().unwrap_or(pattern), &format!("{}/", self.mount.path)).is_some()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Access {
    Deny,
    List,
    Read,
}

impl Access {
    fn new(reads: bool, lists: impl FnOnce() -> bool) -> Self {
        if reads {
            return Self::Read;
        }
        if lists() { Self::List } else { Self::Deny }
    }

    fn capabilities(self) -> Vec<VariableCapability> {
        match self {
            Self::Deny => vec![VariableCapability::Deny],
            Self::List => vec![VariableCapability::List],
            Self::Read => vec![VariableCapability::Read, VariableCapability::List],
        }
    }
}

/// The rules of an ACL policy, by the pattern of `<mount>/<path>`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Translation {
    rules: BTreeMap<String, Access>,
    /// Whether a rule that allows reads covers only the secrets that exist.
    pub(super) is_partial: bool,
}

impl Translation {
    pub(super) fn new(rules: &Rules, stores: &[Store]) -> Self {
        let mut translation = Self::default();
        for store in stores {
            translation.add_patterns(rules, store);
        }
        let acl = translation.acl();
        for store in stores {
            let (read_root, list_root) = (store.read_root(), store.list_root());
            for secret in &store.secrets {
                let folder = secret.trim_end_matches(|c: char| c != '/');
                let lists = || rules.lists(&format!("{list_root}{folder}"));
                let wanted = Access::new(rules.reads(&format!("{read_root}{secret}")), lists);
                let path = format!("{}/{secret}", store.mount.path);
                // A `*` in the path would be a wildcard.
                if access(&acl, &path) != wanted && (wanted == Access::Deny || !path.contains('*'))
                {
                    translation.rules.insert(path, wanted);
                }
            }
        }
        translation
    }

    fn add_patterns(&mut self, rules: &Rules, store: &Store) {
        let (reads, is_partial) = patterns(rules, &store.read_root(), Capabilities::reads);
        let (mut lists, _) = patterns(rules, &store.list_root(), Capabilities::lists);
        // The other rules are about a folder, and not about the secrets below it.
        lists.retain(|pattern, _| pattern.ends_with('*'));
        self.is_partial |= is_partial;
        for pattern in reads.keys().chain(lists.keys()) {
            let access = Access::new(allows(&reads, pattern), || allows(&lists, pattern));
            self.rules.insert(format!("{}/{pattern}", store.mount.path), access);
        }
    }

    /// Returns whether there is no rule.
    pub(super) fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// Returns whether any rule allows something.
    pub(super) fn allows_anything(&self) -> bool {
        self.rules.values().any(|access| *access != Access::Deny)
    }

    /// Returns whether all rules allow reads, so that they cannot restrict another policy.
    pub(super) fn is_additive(&self) -> bool {
        self.rules.values().all(|access| *access == Access::Read)
    }

    /// Returns the text of the ACL policy.
    pub(super) fn hcl(&self) -> String {
        let mut text = "namespace \"default\" {\n  variables {\n".to_owned();
        for (pattern, access) in &self.rules {
            let path = hcl_string(&format!("{SECRET_PREFIX}{pattern}"));
            let words: Vec<_> = access.capabilities().iter().map(|one| one.word()).collect();
            // Writing to a `String` cannot fail.
            writeln!(text, "    path {path} {{\n      capabilities = {words:?}\n    }}")
                .unwrap_or_default();
        }
        text + "  }\n}\n"
    }

    fn acl(&self) -> Acl {
        let paths = self.rules.iter().map(|(pattern, access)| PathRule {
            path_spec: format!("{SECRET_PREFIX}{pattern}"),
            capabilities: access.capabilities(),
        });
        let namespace = NamespaceRule {
            name: "default".to_owned(),
            policy: String::new(),
            capabilities: Vec::new(),
            variables: Some(VariablesRule { paths: paths.collect() }),
        };
        let rules = acl::Rules { namespaces: vec![namespace], ..acl::Rules::default() };
        let policy = AclPolicy { rules, ..AclPolicy::default() };
        Acl::Limited { policies: vec![Arc::new(policy)], own: None }
    }
}

fn access(acl: &Acl, path: &str) -> Access {
    let key = VariableKey::new("default", format!("{SECRET_PREFIX}{path}"));
    let has = |capability| acl.allows(Permission::Variable(&key, capability));
    Access::new(has(VariableCapability::Read), || has(VariableCapability::List))
}

/// Returns stead's patterns below `root`, each with whether it allows. Also returns whether a rule
/// that allows was left out.
fn patterns(
    rules: &Rules,
    root: &str,
    is_allowed: fn(Capabilities) -> bool,
) -> (BTreeMap<String, bool>, bool) {
    let applying = rules.0.iter().filter_map(|(pattern, capabilities)| {
        let rest = below(pattern, root).filter(|rest| !rest.is_empty())?;
        Some((pattern.as_str(), rest, is_allowed(*capabilities)))
    });
    let mut applying: Vec<_> = applying.collect();
    applying.order_by_key(|&(pattern, ..)| priority(pattern));
    let (mut found, mut is_partial) = (BTreeMap::new(), false);
    for (at, &(pattern, rest, allows)) in applying.iter().enumerate() {
        let widened = rest.split('/').map(|segment| if segment == "+" { "*" } else { segment });
        let widened = widened.collect::<Vec<_>>().join("/");
        // stead ranks by the rest alone, which says nothing about a `+` in the root.
        let is_outranked = || {
            let mut higher = applying.iter().skip(at + 1);
            higher.any(|(_, other, allows)| !allows && may_overlap(rest, other))
        };
        let is_exact = plus_segments(rest) == 0 && is_simple(rest);
        if allows && (!is_exact || (plus_segments(pattern) > 0 && is_outranked())) {
            is_partial = true;
        } else {
            found.insert(widened, allows);
        }
    }
    (found, is_partial)
}

/// Returns whether a pattern has no `*` except at its end.
fn is_simple(pattern: &str) -> bool {
    !split_glob(pattern).0.contains('*')
}

/// Returns the text before a pattern's first wildcard.
fn literal_start(pattern: &str) -> &str {
    pattern.split(['*', '+']).next().unwrap_or_default()
}

fn may_overlap(a: &str, b: &str) -> bool {
    let (a, b) = (literal_start(a), literal_start(b));
    a.starts_with(b) || b.starts_with(a)
}

/// Returns whether `table` allows the paths for which `pattern` is the closest one.
fn allows(table: &BTreeMap<String, bool>, pattern: &str) -> bool {
    if let Some(allows) = table.get(pattern) {
        return *allows;
    }
    let is_uncertain = |other: &String| !is_simple(other) && may_overlap(other, pattern);
    let covering = table.iter().filter(|(other, _)| {
        other.strip_suffix('*').is_some_and(|start| split_glob(pattern).0.starts_with(start))
    });
    is_simple(pattern)
        && !table.keys().any(is_uncertain)
        && covering.max_by_key(|(other, _)| other.len()).is_some_and(|(_, allows)| *allows)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn store(version: u8, secrets: Vec<String>) -> Store {
        Store { mount: Mount { path: "kv".to_owned(), version, ..Mount::default() }, secrets }
    }

    /// Returns the ACL that a server derives from the text of the policy.
    fn stored(translation: &Translation) -> Acl {
        let parsed = stead_jobspec::parse_policy(&translation.hcl()).unwrap();
        let rules = stead_api::acl::rules(&parsed).unwrap();
        Acl::Limited {
            policies: vec![Arc::new(AclPolicy { rules, ..AclPolicy::default() })],
            own: None,
        }
    }

    const PATH: &str = "(a|b|ab)(/(a|b|ab)){0,2}";
    const PATTERN: &str =
        r"\*|(kv|\+)/((data|metadata|\+)/)?((a|b|\+)/){0,2}(a|ab|\+|\*|a\*|da\*|)";

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(1000))]
        #[test]
        fn reads_are_never_more_and_are_exact_for_existing_secrets(
            written in prop::collection::vec((PATTERN, 0..5u8), 1..6),
            existing in prop::collection::vec(PATH, 0..4),
            later in prop::collection::vec(PATH, 12),
            version in 1..=2u8,
        ) {
            let mut rules = Rules::default();
            for (pattern, kind) in written {
                rules.add(&pattern, Capabilities { read: kind < 2, list: kind % 2 == 1, deny: kind == 4 });
            }
            let stores = [store(version, existing.clone())];
            let translation = Translation::new(&rules, &stores);
            prop_assume!(!translation.is_empty());
            let acl = stored(&translation);
            for path in existing.iter().chain(&later) {
                let in_vault = rules.reads(&format!("{}{path}", stores[0].read_root()));
                let in_stead = access(&acl, &format!("kv/{path}")) == Access::Read;
                prop_assert!(in_vault || !in_stead, "{} is exposed by {:?}", path, translation);
                prop_assert!(in_stead == in_vault || !existing.contains(path), "{} is lost", path);
            }
        }
    }

    #[test]
    fn data_and_metadata_become_one_path() {
        let rules = Rules::parse(
            r#"path "kv/+/app/*" { capabilities = ["read", "list"] }
            path "kv/metadata/*" { capabilities = ["list"] }
            path "kv/data/team/+/${x}" { capabilities = ["read"] }"#,
        );
        let secrets = ["team/a/${x}", "team/a/b/${x}"].map(str::to_owned).to_vec();
        let translation = Translation::new(&rules.unwrap(), &[store(2, secrets)]);
        let found: Vec<_> =
            translation.rules.iter().map(|(path, it)| (path.as_str(), *it)).collect();
        let expected =
            [("kv/*", Access::List), ("kv/app/*", Access::Read), ("kv/team/a/${x}", Access::Read)];
        assert_eq!(found, expected);
        assert!(translation.is_partial);
        assert_eq!(access(&stored(&translation), "kv/team/a/${x}"), Access::Read);
    }
}
