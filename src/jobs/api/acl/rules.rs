//! Converts the parsed source of an ACL policy into rules. A block is a list in HCL and may be an
//! object in JSON. Pure: no I/O, clock or randomness.

use serde_json::{Map, Value};
use stead_model::acl::rules::{
    Capability, HostVolumeCapability, LevelRule, NamespaceRule, NodePoolCapability,
    OperatorCapability, OperatorRule, PathRule, Rule, VariableCapability, VariablesRule,
    host_volume_policy, implied, namespace_policy, node_pool_policy, operator_policy,
};
use stead_model::acl::{Level, Rules};

type Body = Map<String, Value>;

/// Returns the rules of a parsed policy, or the first error.
pub fn rules(parsed: &Value) -> Result<Rules, String> {
    const BLOCKS: [&str; 8] =
        ["namespace", "node_pool", "host_volume", "agent", "node", "operator", "quota", "plugin"];
    let mut rules = Rules::default();
    for body in bodies(parsed) {
        check_keys("policy", body, &BLOCKS)?;
        for (kind, value) in body {
            match kind.as_str() {
                "namespace" => rules.namespaces = labelled_blocks(kind, value, namespace)?,
                "node_pool" => rules.node_pools = labelled_blocks(kind, value, node_pool)?,
                "host_volume" => rules.host_volumes = labelled_blocks(kind, value, host_volume)?,
                "operator" => rules.operator = Some(operator(value)?),
                "agent" => rules.agent = Some(level(kind, value)?),
                "node" => rules.node = Some(level(kind, value)?),
                "quota" => rules.quota = Some(level(kind, value)?),
                _ => rules.plugin = Some(level(kind, value)?),
            }
        }
    }
    Ok(rules)
}

fn bodies(value: &Value) -> Vec<&Body> {
    match value {
        Value::Array(list) => list.iter().filter_map(Value::as_object).collect(),
        other => other.as_object().into_iter().collect(),
    }
}

fn check_keys(context: &str, body: &Body, known: &[&str]) -> Result<(), String> {
    match body.keys().find(|key| !known.contains(&key.as_str())) {
        Some(key) => {
            Err(format!("{context}: unknown key `{key}`: expected one of {}", quoted_list(known)))
        }
        None => Ok(()),
    }
}

fn quoted_list(words: &[&str]) -> String {
    words.iter().map(|word| format!("`{word}`")).collect::<Vec<_>>().join(", ")
}

/// Decodes labelled blocks. Duplicate labels are rejected, because one of the blocks would be
/// ignored.
fn labelled_blocks<R>(
    kind: &str,
    value: &Value,
    read: fn(&str, &str, &Body) -> Result<R, String>,
) -> Result<Vec<R>, String> {
    let mut names = Vec::new();
    let mut found = Vec::new();
    for labelled in bodies(value) {
        for (name, inner) in labelled {
            let inner = bodies(inner);
            if names.contains(&name) || inner.len() > 1 {
                return Err(format!("duplicate {kind} block \"{name}\""));
            }
            let Some(body) = inner.first() else {
                return Err(format!("{kind} block needs a name: {kind} \"…\" {{ … }}"));
            };
            names.push(name);
            found.push(read(&format!("{kind} \"{name}\""), name, body)?);
        }
    }
    Ok(found)
}

/// The policy shorthands and capabilities of one resource type.
struct Vocabulary<C: 'static> {
    /// Valid values of `policy`.
    shorthands: &'static [&'static str],
    /// Expands a `policy` value into capabilities.
    expand: fn(&str) -> Option<Vec<C>>,
    all: &'static [C],
    word: fn(C) -> &'static str,
}

const LEVELS: &[&str] = &["read", "write", "deny"];

const NAMESPACES: Vocabulary<Capability> = Vocabulary {
    shorthands: &["read", "write", "scale", "deny"],
    expand: namespace_policy,
    all: Capability::ALL,
    word: Capability::word,
};
const VARIABLES: Vocabulary<VariableCapability> = Vocabulary {
    shorthands: &[],
    expand: |_| None,
    all: VariableCapability::ALL,
    word: VariableCapability::word,
};
const NODE_POOLS: Vocabulary<NodePoolCapability> = Vocabulary {
    shorthands: LEVELS,
    expand: node_pool_policy,
    all: NodePoolCapability::ALL,
    word: NodePoolCapability::word,
};
const HOST_VOLUMES: Vocabulary<HostVolumeCapability> = Vocabulary {
    shorthands: LEVELS,
    expand: host_volume_policy,
    all: HostVolumeCapability::ALL,
    word: HostVolumeCapability::word,
};
const OPERATOR: Vocabulary<OperatorCapability> = Vocabulary {
    shorthands: LEVELS,
    expand: operator_policy,
    all: OperatorCapability::ALL,
    word: OperatorCapability::word,
};

impl<C: PartialEq + Copy> Vocabulary<C> {
    /// Returns the block's `policy` and its capabilities, those implied by `policy` first.
    fn read(&self, context: &str, body: &Body) -> Result<(String, Vec<C>), String> {
        let policy = match body.get("policy") {
            None | Some(Value::Null) => "",
            Some(policy) => {
                policy.as_str().ok_or_else(|| format!("{context}: `policy` must be a string"))?
            }
        };
        let mut capabilities = match (policy, (self.expand)(policy)) {
            ("", _) => Vec::new(),
            (_, Some(capabilities)) => capabilities,
            (_, None) => {
                let shorthands = quoted_list(self.shorthands);
                return Err(format!(
                    "{context}: invalid policy `{policy}`: expected one of {shorthands}"
                ));
            }
        };
        let written = match body.get("capabilities") {
            None | Some(Value::Null) => &[],
            Some(Value::Array(list)) => list.as_slice(),
            Some(_) => return Err(format!("{context}: `capabilities` must be a list")),
        };
        for word in written {
            let word = word.as_str().unwrap_or_default();
            let Some(capability) = self.all.iter().find(|one| (self.word)(**one) == word) else {
                let all: Vec<&str> = self.all.iter().map(|one| (self.word)(*one)).collect();
                let all = quoted_list(&all);
                return Err(format!(
                    "{context}: invalid capability `{word}`: expected one of {all}"
                ));
            };
            if !capabilities.contains(capability) {
                capabilities.push(*capability);
            }
        }
        Ok((policy.to_owned(), capabilities))
    }
}

/// Rejects a pattern that no name can match. In a `deny` rule such a typo would silently grant
/// access.
fn check_pattern(context: &str, name: &str, extra: char) -> Result<(), String> {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '*') || c == extra;
    if (1..=128).contains(&name.len()) && name.chars().all(is_valid) {
        return Ok(());
    }
    Err(format!(
        "{context}: invalid name pattern: expected 1 to 128 letters, digits, `-` or the wildcard `*`"
    ))
}

fn namespace(context: &str, name: &str, body: &Body) -> Result<NamespaceRule, String> {
    check_pattern(context, name, '-')?;
    check_keys(context, body, &["policy", "capabilities", "variables"])?;
    let (policy, mut capabilities) = NAMESPACES.read(context, body)?;
    for capability in capabilities.clone() {
        for implied in implied(capability) {
            if !capabilities.contains(implied) {
                capabilities.push(*implied);
            }
        }
    }
    let mut variables = None;
    for body in body.get("variables").map(bodies).into_iter().flatten() {
        check_keys(&format!("{context}: variables"), body, &["path"])?;
        let rule = variables.get_or_insert_with(VariablesRule::default);
        if let Some(paths) = body.get("path") {
            rule.paths.extend(labelled_blocks("path", paths, path)?);
        }
    }
    Ok(NamespaceRule { name: name.to_owned(), policy, capabilities, variables })
}

fn path(context: &str, name: &str, body: &Body) -> Result<PathRule, String> {
    check_keys(context, body, &["capabilities"])?;
    let (_, capabilities) = VARIABLES.read(context, body)?;
    if capabilities.is_empty() {
        return Err(format!("{context}: missing `capabilities`"));
    }
    Ok(PathRule { path_spec: name.trim_start_matches('/').to_owned(), capabilities })
}

fn node_pool(context: &str, name: &str, body: &Body) -> Result<Rule<NodePoolCapability>, String> {
    check_pattern(context, name, '_')?;
    check_keys(context, body, &["policy", "capabilities"])?;
    let (policy, capabilities) = NODE_POOLS.read(context, body)?;
    Ok(Rule { name: name.to_owned(), policy, capabilities })
}

fn host_volume(
    context: &str,
    name: &str,
    body: &Body,
) -> Result<Rule<HostVolumeCapability>, String> {
    check_keys(context, body, &["policy", "capabilities"])?;
    let (policy, capabilities) = HOST_VOLUMES.read(context, body)?;
    Ok(Rule { name: name.to_owned(), policy, capabilities })
}

fn single_block<'a>(kind: &str, value: &'a Value) -> Result<&'a Body, String> {
    match bodies(value).as_slice() {
        [body] => Ok(body),
        [] => Err(format!("{kind}: expected a block")),
        _ => Err(format!("duplicate {kind} block")),
    }
}

fn operator(value: &Value) -> Result<OperatorRule, String> {
    let body = single_block("operator", value)?;
    check_keys("operator", body, &["policy", "capabilities"])?;
    let (policy, capabilities) = OPERATOR.read("operator", body)?;
    Ok(OperatorRule { policy, capabilities })
}

fn level(kind: &str, value: &Value) -> Result<LevelRule, String> {
    let body = single_block(kind, value)?;
    check_keys(kind, body, &["policy"])?;
    let word = body.get("policy").and_then(Value::as_str).unwrap_or_default();
    let known: &[&str] = if kind == "plugin" { &["list", "read", "write", "deny"] } else { LEVELS };
    match Level::named(word).filter(|_| known.contains(&word)) {
        Some(policy) => Ok(LevelRule { policy }),
        None => {
            Err(format!("{kind}: invalid policy `{word}`: expected one of {}", quoted_list(known)))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn shorthand_expands_and_merges_with_capabilities() {
        let parsed = json!({ "namespace": [
            { "default": [{ "policy": "scale", "capabilities": ["host-volume-write", "read-job"] }] },
            { "team-*": [{ "variables": [{ "path": [{ "/a/*": [{ "capabilities": ["read"] }] }] }] }] },
        ], "plugin": { "policy": "list" }, "operator": [{ "policy": "read" }] });
        let rules = rules(&parsed).unwrap();
        let default = &rules.namespaces[0];
        assert!(default.capabilities.contains(&Capability::ScaleJob));
        assert!(default.capabilities.contains(&Capability::HostVolumeRegister));
        let reads = default.capabilities.iter().filter(|one| **one == Capability::ReadJob);
        assert_eq!(reads.count(), 1);
        let path = &rules.namespaces[1].variables.as_ref().unwrap().paths[0];
        assert_eq!((path.path_spec.as_str(), path.capabilities.len()), ("a/*", 1));
        assert_eq!(rules.plugin.unwrap().policy, Level::List);
        assert!(rules.operator.unwrap().capabilities.contains(&OperatorCapability::KeyringRead));
    }

    #[test]
    fn unknown_values_are_rejected_with_the_valid_ones() {
        let error_of = |parsed: Value| rules(&parsed).unwrap_err();
        assert_eq!(
            error_of(json!({ "namespace": { "x": { "policy": "maybe" } } })),
            "namespace \"x\": invalid policy `maybe`: expected one of `read`, `write`, \
             `scale`, `deny`"
        );
        let fly = json!({ "namespace": { "x": { "capabilities": ["fly"] } } });
        assert!(
            error_of(fly).contains("invalid capability `fly`: expected one of `deny`, `list-jobs`")
        );
        assert!(
            error_of(json!({ "node": { "policy": "list" } })).contains("invalid policy `list`")
        );
        assert!(error_of(json!({ "nodes": {} })).contains("unknown key `nodes`"));
        let spaced = json!({ "namespace": { "a b": { "policy": "deny" } } });
        assert!(error_of(spaced).contains("invalid name pattern"));
        let twice = json!({ "namespace": [{ "x": [{ "policy": "read" }] }, { "x": [{}] }] });
        assert_eq!(error_of(twice), "duplicate namespace block \"x\"");
        assert!(error_of(json!({ "namespace": [{ "policy": "read" }] })).contains("needs a name"));
    }
}
