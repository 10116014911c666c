//! Replays a task's login to Vault's JWT auth method: bound claims and templated policies.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde_json::Value;
use stead_model::vault::{Block, IDENTITY};
use stead_model::{Job, Task, glob};
use stead_sys::sort::CollectMap as _;

use super::rules::Rules;
use crate::api;
use crate::source::vault::Role;

/// The claims of the identity that Nomad gives a task for Vault.
#[derive(Debug, Clone, Default)]
pub(super) struct Claims {
    values: BTreeMap<&'static str, String>,
    /// The audience, if the job sets it.
    audience: Option<Vec<String>>,
}

impl Claims {
    pub(super) fn new(job: &Job, group: &str, task: &Task, block: &Block) -> Self {
        let subject = [&job.region, &job.namespace, &job.id, group, &task.name, IDENTITY].join(":");
        let values = [
            ("nomad_namespace", job.namespace.clone()),
            ("nomad_job_id", job.id.clone()),
            ("nomad_task", task.name.clone()),
            ("vault_role", block.role.clone()),
            ("vault_namespace", block.namespace.clone()),
            ("sub", subject),
        ];
        let identity = task.identities.iter().find(|identity| identity.name == IDENTITY);
        Self {
            values: values.into_iter().filter(|(_, value)| !value.is_empty()).collect(),
            audience: identity.map(|identity| identity.audience.clone()),
        }
    }

    /// Returns a claim by its name or JSON pointer.
    fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name.strip_prefix('/').unwrap_or(name)).map(String::as_str)
    }

    /// Fails with the reason why `role` would reject the login.
    pub(super) fn check(&self, role: &Role) -> Result<(), String> {
        if role.kind != "jwt" {
            return Err("it is not of type `jwt`".to_owned());
        }
        let (subject, audiences) = (role.bound_subject.as_str(), &role.bound_audiences);
        if !subject.is_empty() && self.get("sub") != Some(subject) {
            return Err("its `bound_subject` does not match".to_owned());
        }
        let is_foreign = |own: &Vec<String>| !own.iter().any(|one| audiences.contains(one));
        if self.audience.as_ref().is_some_and(is_foreign) {
            return Err("its `bound_audiences` do not match".to_owned());
        }
        for (name, bound) in &role.bound_claims {
            let Some(claim) = self.get(name) else {
                return Err(format!("it binds the claim {name:?}, whose value is unknown"));
            };
            // Vault's only wildcard is `*`.
            let is_glob = |wanted: &str| role.bound_claims_type == "glob" && !wanted.contains('?');
            let matches =
                |wanted: &str| wanted == claim || (is_glob(wanted) && glob::matches(wanted, claim));
            if !api::items(bound).iter().chain([bound]).filter_map(Value::as_str).any(matches) {
                return Err(format!("its bound claim {name:?} does not match"));
            }
        }
        Ok(())
    }

    /// Returns the values of the templates in policies, after a login with `role` at the auth
    /// method with `accessor`.
    pub(super) fn template_values(&self, role: &Role, accessor: &str) -> BTreeMap<String, String> {
        let fields = role.claim_mappings.iter().map(|(it, key)| (format!("metadata.{key}"), it));
        let fields = fields.chain([("name".to_owned(), &role.user_claim)]);
        let values = fields.filter_map(|(field, claim)| {
            let name = format!("identity.entity.aliases.{accessor}.{field}");
            Some((name, self.get(claim)?.to_owned()))
        });
        values.collect_map()
    }
}

/// Returns the names of the policies that a login with `role` gets.
pub(super) fn policies_of(role: &Role) -> Vec<String> {
    let mut names = [&role.token_policies[..], &role.policies].concat();
    names.extend((!role.token_no_default_policy).then(|| "default".to_owned()));
    names.sort();
    names.dedup();
    names
}

/// Adds the rules of `policy` to `rules`, with their templates replaced. A rule with a template that
/// has no value is left out if it allows reads. Otherwise it could restrict them, which is an error.
pub(super) fn expand(
    policy: &Rules,
    values: &BTreeMap<String, String>,
    rules: &mut Rules,
) -> Result<(), String> {
    for (pattern, capabilities) in &policy.0 {
        match substitute(pattern, values) {
            Some(pattern) => rules.add(&pattern, *capabilities),
            None if capabilities.reads() || capabilities.lists() => {}
            None => return Err(format!("the template in its rule {pattern:?} has no known value")),
        }
    }
    Ok(())
}

fn substitute(pattern: &str, values: &BTreeMap<String, String>) -> Option<String> {
    let mut parts = pattern.split("{{");
    let mut result = parts.next()?.to_owned();
    for part in parts {
        let (name, rest) = part.split_once("}}")?;
        // The name of a job must not act as a wildcard.
        result += values.get(name.trim()).filter(|value| !value.contains(['*', '+']))?;
        result += rest;
    }
    Some(result)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn claims(id: &str) -> Claims {
        let job = Job { id: id.to_owned(), namespace: "media".to_owned(), ..Job::default() };
        Claims::new(&job, "g", &Task::default(), &Block::default())
    }

    #[test]
    fn every_bound_claim_must_match() {
        let admits = |kind: &str, bound: Value| {
            let role =
                json!({ "role_type": "jwt", "bound_claims_type": kind, "bound_claims": bound });
            claims("films").check(&api::decode(role).unwrap()).is_ok()
        };
        assert!(admits(
            "glob",
            json!({ "nomad_job_id": "film*", "/nomad_namespace": ["a", "media"] })
        ));
        assert!(admits("string", json!(null)));
        assert!(!admits("string", json!({ "nomad_job_id": "film*" })));
        assert!(!admits("glob", json!({ "nomad_job_id": "film?" })));
        assert!(!admits("glob", json!({ "nomad_job_id": "*", "nomad_namespace": "default" })));
        assert!(!admits("glob", json!({ "extra_claims": "*" })));
    }

    #[test]
    fn templates_expand_only_to_literal_text() {
        let role = api::decode(json!({ "claim_mappings": { "nomad_job_id": "job" } })).unwrap();
        let expanded = |id: &str, capability: &str| {
            let policy = Rules::parse(&format!(
                "path \"kv/{{{{identity.entity.aliases.x.metadata.job}}}}/*\" {{ capabilities = \
                 [{capability:?}] }}"
            ));
            let mut rules = Rules::default();
            expand(&policy.unwrap(), &claims(id).template_values(&role, "x"), &mut rules)
                .map(|()| rules.0.into_keys().collect::<Vec<_>>())
        };
        assert_eq!(expanded("web", "read").unwrap(), ["kv/web/*"]);
        assert_eq!(expanded("+", "read").unwrap(), [""; 0]);
        assert!(expanded("+", "deny").is_err());
    }
}
