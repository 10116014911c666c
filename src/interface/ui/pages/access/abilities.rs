//! Summarizes a caller's permissions in plain words.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_model::VariableKey;
use stead_model::acl::rules::{NamespaceRule, VariableCapability};
use stead_model::acl::{Acl, Capability, Level, Permission};

use crate::html::format;

/// Something that a caller may be able to do.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Ability {
    pub(super) label: &'static str,
    /// Where it is allowed, which is empty if it applies to the cluster. `None` if it is denied.
    pub(super) scope: Option<String>,
}

/// Any of the capabilities grants the ability.
const IN_NAMESPACES: [(&str, &[Capability]); 6] = [
    ("See apps", &[Capability::ListJobs, Capability::ReadJob]),
    ("Run apps", &[Capability::SubmitJob, Capability::RegisterJob]),
    ("Restart services", &[Capability::AllocLifecycle]),
    ("Read logs", &[Capability::ReadLogs, Capability::ReadFs]),
    ("Browse files", &[Capability::ReadFs]),
    ("Open a terminal", &[Capability::AllocExec]),
];
const ON_VARIABLES: [(&str, VariableCapability); 2] =
    [("Read variables", VariableCapability::Read), ("Change variables", VariableCapability::Write)];
const ON_CLUSTER: [(&str, Permission<'static>); 5] = [
    ("See nodes", Permission::Node(Level::Read)),
    ("Drain nodes", Permission::Node(Level::Write)),
    ("See Raft details", Permission::Operator(Level::Read)),
    ("Change cluster settings", Permission::Operator(Level::Write)),
    ("Manage tokens and policies", Permission::Management),
];

/// Returns the abilities of a caller whose access is limited.
pub(super) fn abilities(acl: &Acl) -> Vec<Ability> {
    let rules: Vec<&NamespaceRule> = match acl {
        Acl::Everything => Vec::new(),
        Acl::Limited { policies, .. } => {
            policies.iter().flat_map(|it| &it.rules.namespaces).collect()
        }
    };
    // A pattern is checked as a name, which only the same pattern and wider ones match.
    let names: BTreeSet<&str> = rules.iter().map(|rule| rule.name.as_str()).collect();
    let in_namespaces = IN_NAMESPACES.into_iter().map(|(label, capabilities)| {
        let check =
            |name: &&str| ((*name).to_owned(), acl.allows(Permission::In(name, capabilities)));
        Ability { label, scope: scope(names.iter().map(check)) }
    });
    let paths = rules.iter().flat_map(|rule| {
        let paths = rule.variables.iter().flat_map(|variables| &variables.paths);
        paths.map(|path| (rule.name.as_str(), path.path_spec.as_str()))
    });
    let paths: BTreeSet<(&str, &str)> = paths.collect();
    let on_variables = ON_VARIABLES.into_iter().map(|(label, capability)| {
        let check = |(namespace, path): &(&str, &str)| {
            let key = VariableKey::new(*namespace, *path);
            (key.to_string(), acl.allows(Permission::Variable(&key, capability)))
        };
        Ability { label, scope: scope(paths.iter().map(check)) }
    });
    let on_cluster = ON_CLUSTER.into_iter().map(|(label, permission)| Ability {
        label,
        scope: acl.allows(permission).then(String::new),
    });
    in_namespaces.chain(on_variables).chain(on_cluster).collect()
}

/// Describes the allowed names. A denied name is an exception only next to an allowed pattern.
fn scope(checked: impl Iterator<Item = (String, bool)>) -> Option<String> {
    let (allowed, denied): (Vec<_>, Vec<_>) = checked.partition(|(_, is_allowed)| *is_allowed);
    let join = |names: &[&str]| format::truncate(&names.join(", "), 200);
    let allowed: Vec<&str> = allowed.iter().map(|(name, _)| name.as_str()).collect();
    let is_covered = |name: &&str| {
        let prefixes = allowed.iter().filter_map(|pattern| pattern.split_once('*'));
        prefixes.into_iter().any(|(prefix, _)| name.starts_with(prefix))
    };
    let denied: Vec<&str> =
        denied.iter().map(|(name, _)| name.as_str()).filter(is_covered).collect();
    let text = match allowed.as_slice() {
        [] => return None,
        names if names.contains(&"*") => "All namespaces".to_owned(),
        names => join(names),
    };
    Some(if denied.is_empty() { text } else { format!("{text}, except {}", join(&denied)) })
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use stead_model::acl::AclPolicy;

    use super::*;

    #[test]
    fn a_narrower_rule_is_an_exception() {
        let source = json!({
            "namespace": {
                "*": { "policy": "read" },
                "secret": { "policy": "deny" },
                "team": { "policy": "write", "variables": { "path": { "app/*": { "capabilities": ["read"] } } } },
            },
            "node": { "policy": "read" },
        });
        let policy =
            AclPolicy { rules: stead_api::acl::rules(&source).unwrap(), ..AclPolicy::default() };
        let found = abilities(&Acl::Limited { policies: vec![policy.into()], own: None });
        let scope = |label| found.iter().find(|it| it.label == label).unwrap().scope.as_deref();
        assert_eq!(scope("See apps"), Some("All namespaces, except secret"));
        assert_eq!(scope("Run apps"), Some("team"));
        assert_eq!(scope("Read variables"), Some("team/app/*"));
        assert_eq!((scope("See nodes"), scope("Drain nodes")), (Some(""), None));
    }
}
