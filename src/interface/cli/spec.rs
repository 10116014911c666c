//! Reads specification files for namespaces, node pools and variables, in HCL or API JSON.

use std::io::Write as _;
use std::path::Path;

use serde_json::{Map, Value, json};
use stead_jobspec::{LocalHost, Source};

use super::exit::Failure;
use super::input;

/// Reads the file at `path` (`-` for stdin) as API JSON. For HCL, `convert` maps the parsed
/// document to API JSON.
pub(super) fn read(
    path: &str,
    is_json: bool,
    convert: fn(&Value) -> Result<Value, String>,
) -> Result<Value, Failure> {
    let text = input::text(path)?;
    let context = format!("Error parsing {path}");
    if text.trim().is_empty() {
        return Err(Failure::new(format!("{context}: the file is empty")));
    }
    if is_json {
        return stead_sys::json::from_str(&text)
            .map_err(|error| Failure::with_context(&context, &error));
    }
    let source = Source::new(path, text);
    let document = stead_jobspec::parse_plain(&source, &LocalHost).map_err(|error| {
        Failure::new(format!("{context}:\n{}", stead_jobspec::format_error(&error)))
    })?;
    convert(&document).map_err(|text| Failure::new(format!("{context}: {text}")))
}

/// Writes an example specification to a file that must not exist.
pub(super) fn write_example(file: &Path, text: &str) -> Result<(), Failure> {
    let name = file.display();
    let created = std::fs::OpenOptions::new().write(true).create_new(true).open(file);
    let written = created.and_then(|mut created| created.write_all(text.as_bytes()));
    written.map_err(|error| match error.kind() {
        std::io::ErrorKind::AlreadyExists => {
            Failure::new(format!("File \"{name}\" already exists"))
        }
        _ => Failure::with_context(&format!("Failed to write \"{name}\""), &error),
    })
}

/// Converts a namespace specification, whose attributes are at the top level.
pub(super) fn namespace(document: &Value) -> Result<Value, String> {
    let lists = [
        ("enabled_task_drivers", "EnabledTaskDrivers"),
        ("disabled_task_drivers", "DisabledTaskDrivers"),
        ("enabled_network_modes", "EnabledNetworkModes"),
        ("disabled_network_modes", "DisabledNetworkModes"),
    ];
    let mut namespace = renamed(
        document,
        &[
            ("name", "Name"),
            ("description", "Description"),
            ("quota", "Quota"),
            ("meta", "Meta"),
            ("capabilities", "Capabilities"),
        ],
    )?;
    if !namespace["Capabilities"].is_null() {
        namespace["Capabilities"] = renamed(&namespace["Capabilities"], &lists)?;
    }
    Ok(namespace)
}

/// Converts a node pool specification: `node_pool "name" { … }`.
pub(super) fn node_pool(document: &Value) -> Result<Value, String> {
    let block = document["node_pool"][0].as_object().and_then(|pools| pools.iter().next());
    let Some((name, body)) = block else {
        return Err("missing `node_pool \"name\"` block".to_owned());
    };
    let names = [
        ("description", "Description"),
        ("meta", "Meta"),
        ("node_identity_ttl", "NodeIdentityTTL"),
    ];
    let mut pool = renamed(&body[0], &names)?;
    pool["Name"] = json!(name);
    Ok(pool)
}

/// Converts a variable specification, whose attributes are at the top level. `items` may be a block
/// or a map.
pub(super) fn variable(document: &Value) -> Result<Value, String> {
    let mut variable = renamed(
        document,
        &[
            ("namespace", "Namespace"),
            ("path", "Path"),
            ("create_index", "CreateIndex"),
            ("modify_index", "ModifyIndex"),
            ("create_time", "CreateTime"),
            ("modify_time", "ModifyTime"),
            ("items", "Items"),
        ],
    )?;
    let items = variable.get_mut("Items").and_then(Value::as_object_mut);
    for (name, value) in items.into_iter().flatten() {
        match value {
            Value::String(_) => {}
            Value::Number(_) | Value::Bool(_) => *value = value.to_string().into(),
            Value::Null | Value::Array(_) | Value::Object(_) => {
                return Err(format!("invalid item `{name}`: expected a string, number or boolean"));
            }
        }
    }
    Ok(variable)
}

/// Maps HCL keys to API field names. Blocks are parsed as lists, so the first element is taken.
fn renamed(document: &Value, names: &[(&str, &str)]) -> Result<Value, String> {
    let mut out = Map::new();
    for (key, value) in document.as_object().into_iter().flatten() {
        let Some((_, name)) = names.iter().find(|(known, _)| known == key) else {
            return Err(format!("unknown attribute or block `{key}`"));
        };
        let value = match value {
            Value::Array(list) if list.first().is_some_and(Value::is_object) => list[0].clone(),
            other => other.clone(),
        };
        out.insert((*name).to_owned(), value);
    }
    Ok(Value::Object(out))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hcl_blocks_convert_to_api_json() {
        let document = json!({ "name": "team", "meta": [{ "owner": "me" }] });
        assert_eq!(namespace(&document), Ok(json!({ "Name": "team", "Meta": { "owner": "me" } })));
        let document = json!({ "node_pool": [{ "gpu": [{ "description": "fast" }] }] });
        assert_eq!(node_pool(&document), Ok(json!({ "Description": "fast", "Name": "gpu" })));
        assert_eq!(namespace(&json!({ "x": 1 })), Err("unknown attribute or block `x`".to_owned()));
    }
}
