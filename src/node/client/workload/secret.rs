//! Resolves `secret` blocks and `${secret.<name>.<key>}` references.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde_json::Value;
use stead_model::named_volume::mount_options;
use stead_model::task::{self, secret_references};
use stead_model::vault::{self, Query};
use stead_model::{Items, Task, VariableKey};

/// A `secret` block, which names a variable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Secret {
    /// Label of the block.
    pub name: String,
    /// Namespace and path of the variable.
    pub variable: VariableKey,
}

/// A `secret` block with the provider `vault`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct VaultSecret {
    /// Label of the block.
    pub name: String,
    pub query: Query,
    /// Whether the block has `engine = "kv_v2"`.
    is_v2: bool,
}

impl VaultSecret {
    /// Returns the values of the secret. A block for KV v2 also accepts the shape of v1, which the
    /// built-in store uses for a path of an unknown mount.
    pub(super) fn items(&self, secret: &vault::Secret) -> Items {
        let nested = secret.data.get("data").and_then(Value::as_object).filter(|_| self.is_v2);
        vault::text_items(nested.unwrap_or(&secret.data))
    }
}

/// Returns the task's `secret` blocks with the provider `vault`.
pub(super) fn vault_secrets(task: &Task) -> Vec<VaultSecret> {
    let secret = |block: &Value| {
        let (query, block) = (Query::of_secret_block(block)?, task::Secret::of(block));
        let is_v2 = block.option("engine") == Some("kv_v2");
        Some(VaultSecret { name: block.name, query, is_v2 })
    };
    task.secrets.iter().filter_map(secret).collect()
}

/// Parses the task's `secret` blocks, except those with the provider `vault`. Their namespace
/// defaults to `namespace`.
pub fn secrets(task: &Task, namespace: &str) -> Result<Vec<Secret>, String> {
    let secret = |block: task::Secret| {
        let (name, provider) = (block.name.clone(), &block.provider);
        if provider != "nomad" {
            return Err(format!(
                "secret `{name}`: unsupported provider `{provider}`: expected `nomad` or `vault`"
            ));
        }
        let namespace = block.option("namespace").filter(|it| !it.is_empty()).unwrap_or(namespace);
        Ok(Secret { name, variable: VariableKey::new(namespace, block.path.as_str()) })
    };
    let blocks = task.secrets.iter().map(task::Secret::of);
    blocks.filter(|block| block.provider != "vault").map(secret).collect()
}

/// Returns the items of a secret's variable under their reference names.
pub fn values(secret: &Secret, items: Items) -> impl Iterator<Item = (String, String)> {
    named_values(&secret.name, items)
}

/// Like [`values`], for the block with the label `name`.
pub(super) fn named_values(name: &str, items: Items) -> impl Iterator<Item = (String, String)> {
    items.0.into_iter().map(move |(key, value)| (format!("secret.{name}.{key}"), value))
}

/// Returns the task's `${secret.…}` references in the fields that support them: `env`, registry
/// credentials, mount options, and artifact headers and options. Most other fields are visible in
/// process and container listings.
fn references(task: &Task) -> Vec<String> {
    let auth = task.config.as_ref().and_then(|config| config.get("auth"));
    let credentials = auth.map(Value::to_string).unwrap_or_default();
    let artifacts = task.artifacts.iter();
    let artifacts =
        artifacts.flat_map(|one| one.getter_headers.values().chain(one.getter_options.values()));
    let texts = task.env.values().chain(artifacts).map(String::as_str);
    let options = mount_options(task);
    let texts = texts.chain([credentials.as_str()]).chain(options.iter().map(String::as_str));
    texts.flat_map(secret_references).map(ToOwned::to_owned).collect()
}

/// Returns the first key that the task references but the variable lacks.
pub fn missing(task: &Task, secret: &Secret, items: &Items) -> Option<String> {
    missing_key(task, &secret.name, items)
}

/// Like [`missing`], for the block with the label `name`.
pub(super) fn missing_key(task: &Task, name: &str, items: &Items) -> Option<String> {
    let prefix = format!("secret.{name}.");
    let needed = references(task).into_iter();
    let mut keys = needed.filter_map(|name| name.strip_prefix(&prefix).map(ToOwned::to_owned));
    keys.find(|key| !items.0.contains_key(key))
}

/// Returns the first reference that has no value.
pub fn unknown(task: &Task, values: &BTreeMap<String, String>) -> Option<String> {
    references(task).into_iter().find(|name| !values.contains_key(name))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn secret_references_resolve_to_variable_items() {
        let task = |secret: Value| Task { secrets: vec![secret], ..Task::default() };
        let block =
            json!({ "Name": "db", "Provider": "nomad", "Path": "nomad/jobs/a", "Config": null });
        let found = secrets(&task(block), "team").unwrap();
        let variable = VariableKey::new("team", "nomad/jobs/a");
        let secret = Secret { name: "db".into(), variable };
        assert_eq!(found, std::slice::from_ref(&secret));
        let vault = json!({ "Name": "db", "Provider": "vault", "Path": "x" });
        assert_eq!(secrets(&task(vault.clone()), "team"), Ok(Vec::new()));
        assert_eq!(vault_secrets(&task(vault))[0].query.path(), "x");
        let plugin = json!({ "Name": "db", "Provider": "aws", "Path": "x" });
        assert!(secrets(&task(plugin), "team").unwrap_err().contains("`aws`"));

        let items = Items([("password".to_owned(), "p".to_owned())].into());
        let values: BTreeMap<_, _> = values(&secret, items.clone()).collect();
        let task = |env: &str, password: &str| Task {
            env: [("A".to_owned(), env.to_owned())].into(),
            config: json!({ "auth": { "password": password } }).as_object().cloned(),
            ..Task::default()
        };
        let found = |task: Task| (missing(&task, &secret, &items), unknown(&task, &values));
        assert_eq!(found(task("${HOME}", "${secret.db.password}")), (None, None));
        let user = (Some("user".to_owned()), Some("secret.db.user".to_owned()));
        assert_eq!(found(task("x${ secret.db.user }", "")), user);
        assert_eq!(found(task("", "${secret.b.c}")), (None, Some("secret.b.c".to_owned())));
    }
}
