//! Removes secrets from stored rows and Raft commands, so that they can be attached to a bug report.
//!
//! Only strings change, so a redacted row still decodes. Ciphertext is removed too, because its key
//! may leak later. Names, metadata and the arguments of tasks are kept.
//!
//! Pure: no I/O, clock or randomness.

use serde_json::{Map, Value};

/// Replaces each secret. It is also valid base64, which some fields must be.
pub(super) const MASK: &str = "redacted";

/// Fields whose whole value is secret, or commonly holds secrets.
const SECRET_FIELDS: [&str; 13] = [
    "EmbeddedTmpl",
    "Env",
    "GetterHeaders",
    "GetterOptions",
    "GetterSource",
    "Header",
    "OIDCClientSecret",
    "Payload",
    "Release",
    "Renew",
    "SecretID",
    "VariableFlags",
    "lock_id",
];

/// Fields of a driver's `config` that hold credentials.
const SECRET_OPTIONS: [&str; 3] = ["auth", "password", "volume_options"];

/// Masks the secrets in `value`, at any depth.
pub(super) fn redact(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(redact),
        Value::Object(fields) => redact_fields(fields),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

fn redact_fields(fields: &mut Map<String, Value>) {
    let (is_sealed, is_named) = (fields.contains_key("KeyID"), fields.contains_key("Name"));
    for (name, value) in fields {
        match name.as_str() {
            name if SECRET_FIELDS.contains(&name) => mask(value),
            "Data" if is_sealed => mask(value),
            // The job file of a submission. A volume also has a source, and always a name.
            "Source" | "Variables" if value.is_string() && !is_named => mask(value),
            "Lock" | "lock" => value.get_mut("ID").into_iter().for_each(mask),
            "Config" => {
                redact_options(value);
                redact(value);
            }
            _ => redact(value),
        }
    }
}

fn redact_options(config: &mut Value) {
    match config {
        Value::Array(items) => items.iter_mut().for_each(redact_options),
        Value::Object(options) => {
            for (name, value) in options {
                if SECRET_OPTIONS.contains(&name.as_str()) {
                    mask(value);
                } else {
                    redact_options(value);
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

fn mask(value: &mut Value) {
    match value {
        Value::String(text) if !text.is_empty() => MASK.clone_into(text),
        Value::Array(items) => items.iter_mut().for_each(mask),
        Value::Object(fields) => fields.values_mut().for_each(mask),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn secrets_are_masked_and_everything_else_is_kept() {
        let example = |secret: &str| {
            let task = json!({
                "Name": "auth",
                "Env": { "PASSWORD": secret },
                "Templates": [{ "DestPath": "secrets/env", "EmbeddedTmpl": secret }],
                "Config": { "image": "app", "auth": [{ "password": secret }] },
            });
            json!([
                { "job": { "Tasks": [task], "Volumes": { "v": { "Name": "v", "Source": "data" } } } },
                { "submission": { "Source": secret, "Variables": secret, "Format": "hcl2" } },
                { "AddToken": { "AccessorID": "a", "SecretID": secret } },
                ["variables", "k", { "KeyID": "k", "Data": secret, "Lock": { "ID": secret } }],
                { "TaskStates": { "auth": { "State": "running" } }, "SecretID": "" },
            ])
        };
        let mut value = example("hunter2");
        redact(&mut value);
        assert_eq!(value, example(MASK));
    }
}
