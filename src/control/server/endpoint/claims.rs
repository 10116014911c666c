//! Extra workload identity claims from the namespace: required ones always, and optional ones when
//! the identity lists them. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde_json::Value;
use stead_model::task::WorkloadIdentity;
use stead_model::vault::Block;
use stead_model::{Allocation, Node};
use stead_sys::sort::CollectMap as _;

use crate::secrets::implicit_acl;

/// Registered claims that a namespace must not override.
const RESERVED_CLAIMS: [&str; 7] = ["aud", "exp", "iat", "iss", "jti", "nbf", "sub"];

/// Returns the claims that the namespace row adds to a token of `task`.
pub(super) fn extra_claims(
    namespace: &Value,
    identity: &WorkloadIdentity,
    alloc: &Allocation,
    task: &str,
    node: Option<&Node>,
) -> BTreeMap<String, String> {
    let of = |field: &str| namespace[field].as_object().into_iter().flatten();
    let requested =
        of("OptionalExtraClaims").filter(|(name, _)| identity.extra_claims.contains(*name));
    of("RequiredExtraClaims")
        .chain(requested)
        .filter(|(name, _)| is_free(name))
        .filter_map(|(name, text)| {
            let lookup = |name: &str| value(name, alloc, task, node);
            Some((name.clone(), interpolate(text.as_str()?, lookup)))
        })
        .collect_map()
}

fn is_free(name: &str) -> bool {
    !RESERVED_CLAIMS.contains(&name) && !name.starts_with("nomad_")
}

/// Returns the claims of the identity with which a task logs in to Vault: its role and namespace,
/// and the `extra_claims` of the agent's `default_identity`.
pub(super) fn vault_claims(
    configured: &BTreeMap<String, String>,
    block: &Block,
    alloc: &Allocation,
    task: &str,
    node: Option<&Node>,
) -> BTreeMap<String, String> {
    let lookup = |name: &str| match name {
        "vault.cluster" => Some("default".to_owned()),
        "vault.namespace" => Some(block.namespace.clone()),
        "vault.role" => Some(block.role.clone()),
        "job.id" => alloc.job.as_deref().map(|job| implicit_acl::owner(job).to_owned()),
        _ => value(name, alloc, task, node),
    };
    let own = [("vault_role", &block.role), ("vault_namespace", &block.namespace)];
    let own = own.into_iter().filter(|(_, value)| !value.is_empty());
    let configured = configured.iter().filter(|(name, _)| is_free(name));
    configured
        .map(|(name, text)| (name.clone(), interpolate(text, lookup)))
        .chain(own.map(|(name, value)| (name.to_owned(), value.clone())))
        .collect_map()
}

/// Replaces each `${name}` in `text`. Unknown names become empty.
fn interpolate(text: &str, value: impl Fn(&str) -> Option<String>) -> String {
    let (mut done, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("${") {
        let Some((name, left)) = after.split_once('}') else { break };
        done.push_str(before);
        done.push_str(&value(name.trim()).unwrap_or_default());
        rest = left;
    }
    done + rest
}

/// Resolves the same variables as Nomad.
fn value(name: &str, alloc: &Allocation, task: &str, node: Option<&Node>) -> Option<String> {
    let job = alloc.job.as_deref()?;
    if let Some(key) = name.strip_prefix("job.meta.") {
        return job.meta.get(key).cloned();
    }
    Some(match name {
        "job.region" => job.region.clone(),
        "job.namespace" => alloc.namespace.clone(),
        "job.id" => job.id.clone(),
        "job.node_pool" => job.node_pool.clone(),
        "group.name" => alloc.task_group.clone(),
        "alloc.id" => alloc.id.to_string(),
        "task.name" => task.to_owned(),
        "node.id" => alloc.node_id.to_string(),
        "node.datacenter" => node?.datacenter.clone(),
        "node.pool" => node?.node_pool.clone(),
        "node.class" => node?.node_class.clone(),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;
    use stead_model::Job;

    use super::*;

    #[test]
    fn namespace_adds_required_and_requested_claims() {
        let namespace = json!({
            "RequiredExtraClaims": { "team": "a-${job.meta.team}", "sub": "root", "nomad_task": "x" },
            "OptionalExtraClaims": { "where": "${node.id}/${task.name}${what}", "more": "1" },
        });
        let meta = [("team".to_owned(), "web".to_owned())].into();
        let alloc = Allocation {
            node_id: "n1".into(),
            job: Some(Arc::new(Job { meta, ..Job::default() })),
            ..Allocation::default()
        };
        let identity =
            WorkloadIdentity { extra_claims: vec!["where".into()], ..WorkloadIdentity::default() };
        let claims = extra_claims(&namespace, &identity, &alloc, "main", None);
        let pairs: Vec<_> = claims.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect();
        assert_eq!(pairs, [("team", "a-web"), ("where", "n1/main")]);
        assert_eq!(interpolate("a ${b", |_| None), "a ${b");
    }
}
