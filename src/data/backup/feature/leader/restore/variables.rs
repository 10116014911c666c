//! Decides which variables the restore of a job writes.
//!
//! The values of a Compose project are part of its definition, and are replaced. Any other variable
//! only regains the items that it has lost, because it may hold a credential that was rotated since.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};
use stead_model::{Items, Job, JobKey, VariableKey};

/// The item that marks the values of a project.
const SALT_ITEM: &str = "stead_salt";

/// Returns the variables that a job names, each with whether it cannot start without it.
pub(super) fn references(job: &Job) -> BTreeMap<VariableKey, bool> {
    let mut found = BTreeMap::new();
    let mut add = |path: &str, namespace: Option<&str>, is_required: bool| {
        let key = VariableKey::new(namespace.unwrap_or(&job.namespace), path.trim_matches('/'));
        if !key.to_string().contains("${") {
            *found.entry(key).or_insert(false) |= is_required;
        }
    };
    for group in &job.task_groups {
        let secrets = group.tasks.iter().flat_map(|task| &task.secrets);
        for secret in secrets.filter(|secret| secret["Provider"] == "nomad") {
            let path = secret["Path"].as_str().unwrap_or_default();
            add(path, secret["Config"]["namespace"].as_str(), group.count > 0);
        }
        for template in group.tasks.iter().flat_map(|task| &task.templates) {
            let text = &template.embedded_tmpl;
            let may_skip = ["if ", "else", "range ", "/*"].iter().any(|word| text.contains(word));
            let calls = text.split("nomadVar ").skip(1);
            for name in calls.filter_map(|it| it.trim_start().strip_prefix('"')?.split('"').next())
            {
                let (path, namespace) = name.split_once('@').unzip();
                add(path.unwrap_or(name), namespace, group.count > 0 && !may_skip);
            }
        }
    }
    found
}

/// Returns whether a variable is at or below the job's own path.
pub(super) fn is_own(job: &Job, key: &VariableKey) -> bool {
    let rest = key.path.strip_prefix("nomad/jobs/").and_then(|it| it.strip_prefix(&job.id));
    *key.namespace == *job.namespace && rest.is_some_and(|it| it.is_empty() || it.starts_with('/'))
}

/// Returns the items that a variable has after the restore.
pub(super) fn merge(saved: &Items, current: Option<&Items>) -> Items {
    let is_project = |items: &Items| items.0.contains_key(SALT_ITEM);
    let mut merged = saved.clone();
    if let Some(current) = current.filter(|current| !(is_project(current) && is_project(saved))) {
        merged.0.extend(current.0.clone());
    }
    merged
}

/// Returns the variable that keeps the `current` values if `merged` lacks one. The replaced data may
/// need them. It has no salt, so that `compose up` and `down` leave it alone.
pub(super) fn superseded(
    job: &JobKey,
    current: Option<&Items>,
    merged: &Items,
) -> Option<(VariableKey, Items)> {
    let mut items = current?.clone();
    // With the salt, the path reveals nothing about the values.
    let hash = Sha256::digest(serde_json::to_vec(&items).ok()?);
    let id = data_encoding::HEXLOWER.encode(&hash[..4]);
    let key = VariableKey::new(&*job.namespace, format!("nomad/jobs/{}/replaced-{id}", job.id));
    items.0.remove(SALT_ITEM);
    let loses_value = items.0.iter().any(|(name, value)| merged.0.get(name) != Some(value));
    loses_value.then_some((key, items))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn only_the_values_of_a_project_are_replaced() {
        let merged = |saved: Value, current: Value| {
            json!(merge(&from_value(saved).unwrap(), Some(&from_value(current).unwrap())))
        };
        let rotated = merged(json!({"a": "1", "b": "1"}), json!({"a": "2", "c": "2"}));
        assert_eq!(rotated, json!({"a": "2", "b": "1", "c": "2"}));
        let project = json!({"a": "1", "stead_salt": "s"});
        assert_eq!(merged(project.clone(), json!({"a": "2", "stead_salt": "t"})), project);
    }

    #[test]
    fn secrets_and_unconditional_templates_require_their_variables() {
        let job: Job = from_value(json!({"ID": "j", "Namespace": "n", "TaskGroups": [{
            "Count": 1,
            "Tasks": [{
                "Secrets": [{"Provider": "nomad", "Path": "a"}, {"Provider": "vault", "Path": "v"}],
                "Templates": [
                    {"EmbeddedTmpl": r#"{{ with nomadVar "b@other" }}{{ nomadVar $x }}{{ end }}"#},
                    {"EmbeddedTmpl": r#"{{ if nomadVarExists "c" }}{{ nomadVar "c" }}{{ end }}"#},
                ],
            }],
        }]}))
        .unwrap();
        let found: Vec<_> =
            references(&job).iter().map(|(key, it)| format!("{key} {it}")).collect();
        assert_eq!(found, ["n/a true", "n/c false", "other/b true"]);
        assert!(is_own(&job, &VariableKey::new("n", "nomad/jobs/j/g")));
        assert!(!is_own(&job, &VariableKey::new("n", "nomad/jobs/j2")));
    }
}
